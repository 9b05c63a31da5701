//! Runs every command on every kind of trace, after the user has edited, deleted and added files. Only a replay that the
//! user has asked for may change a file, or send to the program's socket.

use relive_testing::mpi::Mpi;
use relive_testing::runner::{Test, Tier};
use relive_testing::site::{Site, expect_message};
use relive_testing::timed::{Ended, TOOL_FAILED};
use relive_testing::{RUNS_AGAIN, needs};
use std::os::unix::net::UnixDatagram;

const ABORTED: i32 = 134;

/// What a trace holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holds {
    Inputs,
    /// Only the order, because the user has asked for that.
    OrderByChoice,
    /// Only the order, because relive could not record more.
    Order,
}

/// A name, what the trace holds, and the command that makes the trace `T`.
const PROGRAMS: &[(&str, Holds, &str)] = &[
    ("default", Holds::Inputs, "relive record -o T ./guest"),
    ("order_only", Holds::OrderByChoice, "relive record --order-only -o T ./guest"),
    ("library", Holds::OrderByChoice, "relive record --level library -o T ./guest"),
    ("atomics", Holds::Inputs, "relive record --level atomics -o T ./guest"),
    ("serial", Holds::Inputs, "relive record --level serial -o T ./guest"),
    ("syscall", Holds::Inputs, "relive record --level syscall -o T ./guest"),
    ("keep_last", Holds::Inputs, "relive record --keep-last 1m -o T ./guest"),
    ("hunted", Holds::Inputs, "relive hunt -o T ./guest"),
    ("packed", Holds::Inputs, "relive record -o U ./guest; relive pack U -o T"),
];
const JOBS: &[(&str, Holds, &str)] = &[
    ("job", Holds::Inputs, "relive record -o T $MPIRUN -n 2 ./guest"),
    ("job_with_messages", Holds::Inputs, "relive record --messages -o T $MPIRUN -n 2 ./guest"),
    ("job_hunted", Holds::Inputs, "relive hunt -o T $MPIRUN -n 2 ./guest"),
    ("job_order_only", Holds::OrderByChoice, "relive record --order-only -o T $MPIRUN -n 2 ./guest"),
    ("job_under_a_limit", Holds::Order, "ulimit -v 4000000; relive record -o T $MPIRUN -n 2 ./guest"),
];

/// The commands that replay, and so need the inputs. `$RANK` chooses a rank of a job.
const REPLAYING: &[&str] = &[
    "why T",
    "log T --calls put",
    "races T",
    "locks T",
    "view T -o page.html",
    "export T -o rows.csv",
    "critical-path T",
    "core T $RANK -o core",
    "pack T $RANK -o packed.relive",
];
const REPLAYS: &[&str] =
    &["replay T", "replay -q T", "replay --repeat 2 T", "replay T $RANK --gdb --gdb-batch --gdb-command run"];
/// The others that take a trace. Some refuse most kinds.
const READING: &[&str] = &[
    "stats T",
    "dump T $RANK",
    "ps T $RANK",
    "ls",
    // It replays only a trace that has its inputs.
    "scrub T </dev/null",
    "unpack T V",
    "save T -o S",
    "trim T --keep-last 1ms -o W",
    "rm T",
];
const WITHOUT_TRACE: &[&str] = &["record", "hunt", "doctor", "completions", "man"];

pub(crate) fn tests() -> Vec<Test> {
    let kinds = PROGRAMS.iter().map(|kind| (kind, false)).chain(JOBS.iter().map(|kind| (kind, true)));
    let test = |(&(name, holds, record), is_job): (&'static (&str, Holds, &str), bool)| {
        Test::new(format!("no_effects::{name}"), Tier::Full, move || {
            every_command(&Scene::recorded(record, is_job), name, holds);
            Ok(())
        })
    };
    kinds.map(test).collect()
}

struct Scene {
    site: Site,
    listener: UnixDatagram,
}

impl Scene {
    fn recorded(record: &str, is_job: bool) -> Self {
        let (site, compiler, rank) =
            if is_job { (Mpi::Mpich.site(), "$MPICC -DRANKS", "--rank 0") } else { (Site::new(), "gcc", "") };
        let site = site.with_variable("RANK", rank);
        let sources = "-I \"$REPOSITORY\"/crates/sync/include \"$GUESTS\"/verdicts/effects.c";
        site.run(&format!("mkdir -p work/scratch && {compiler} -g -pthread -o guest {sources}")).expect_code(0);
        let listener = UnixDatagram::bind(site.path("listener")).unwrap();
        listener.set_nonblocking(true).unwrap();
        let scene = Self { site, listener };
        let recorded = scene.site.run(record);
        assert!(scene.arrivals() > 0 && scene.site.path("T").exists(), "{}", recorded.stderr);
        scene
    }

    fn arrivals(&self) -> usize {
        std::iter::from_fn(|| self.listener.recv(&mut [0; 8]).ok()).count()
    }

    fn files(&self) -> String {
        self.site.run("ls -lRi --full-time work && grep -r '' work").expect_code(0).text()
    }

    /// Runs the command after changes by the user. Returns whether it has changed a file, and whether it has sent.
    fn effects_of(&self, command: &str) -> (Ended, [bool; 2]) {
        let edits = "cd work; echo mine >replaced; chmod 644 replaced; rm -f appended renamed; echo new >scratch/later";
        self.site.run(edits).expect_code(0);
        let before = self.files();
        let ended = self.site.run(&format!("relive {command}"));
        (ended, [self.files() != before, self.arrivals() > 0])
    }

    fn expect_none(&self, command: &str) -> Ended {
        let (ended, effects) = self.effects_of(command);
        assert_eq!(effects, [false; 2], "{command}: {}", ended.stderr);
        assert!(!ended.stderr.contains(RUNS_AGAIN), "{command}");
        ended
    }

    /// The command must run the program for real, and say so first.
    fn expect_all(&self, command: &str) -> Ended {
        let (ended, effects) = self.effects_of(command);
        assert_eq!(effects, [true; 2], "{command}: {}", ended.stderr);
        assert!(ended.stderr.lines().take(2).any(|line| line.contains("real")), "{command}: {}", ended.stderr);
        ended
    }
}

fn every_command(scene: &Scene, name: &str, holds: Holds) {
    needs::GDB.require();
    let is_job = name.starts_with("job");
    for command in REPLAYING {
        let ended = scene.expect_none(command);
        if holds != Holds::Inputs {
            let ended = ended.expect_code(TOOL_FAILED);
            let remedies = if is_job { &["add --run-again"][..] } else { &["add --run-again", "record "] };
            assert!(remedies.iter().any(|remedy| ended.stderr.contains(remedy)), "{command}: {}", ended.stderr);
        } else if !(command.starts_with("races") && matches!(name, "syscall" | "keep_last")) {
            assert!(matches!(ended.code, 0 | 66), "{command}: {}", ended.stderr);
        }
    }
    for command in REPLAYS {
        let status = if command.contains("--gdb") { 0 } else { ABORTED };
        match holds {
            Holds::Inputs => drop(scene.expect_none(command).expect_code(status)),
            Holds::OrderByChoice => drop(scene.expect_all(command).expect_code(status)),
            Holds::Order => expect_message(&scene.expect_none(command).expect_code(TOOL_FAILED), &["add --run-again"]),
        }
    }
    let holds_order = is_job && name != "job_with_messages";
    if holds != Holds::Inputs || holds_order {
        scene.expect_all("locks --run-again T").expect_code(0);
    }
    if holds_order {
        let replayed = scene.expect_all("replay -q --run-again T").expect_code(ABORTED);
        expect_message(&replayed, &["/work/replaced"]);
    }
    for command in READING {
        scene.expect_none(command);
    }
}

#[test]
fn the_table_has_every_command() {
    let help = Site::new().run("relive --help").expect_code(0).text();
    let listed = help.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let mut commands: Vec<&str> = listed.filter(|word| !word.starts_with('-')).collect();
    let lines = [REPLAYING, REPLAYS, READING, WITHOUT_TRACE].concat();
    let mut known: Vec<&str> = lines.iter().filter_map(|line| line.split(' ').next()).collect();
    commands.sort_unstable();
    known.sort_unstable();
    known.dedup();
    assert_eq!(commands, known);
}

#[test]
fn a_report_needs_consent_to_run_the_program_and_then_keeps_its_events() {
    let scene = Scene::recorded("relive record --order-only -o T ./guest", false);
    expect_message(&scene.expect_none("locks T").expect_code(TOOL_FAILED), &["add --run-again"]);
    scene.expect_all("locks -q --run-again T").expect_code(0);
    scene.expect_none("critical-path T").expect_code(0);
}

#[test]
fn only_a_job_with_inputs_can_run_again() {
    let scene = Scene::recorded("relive record -o T ./guest", false);
    expect_message(&scene.expect_none("replay --run-again T").expect_code(TOOL_FAILED), &["leave out --run-again"]);
}
