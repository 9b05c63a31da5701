//! Recording must not change the program: a guest prints the same and ends the same way natively, recorded and
//! replayed.

mod unusual;

use relive_testing::repetitions;
use relive_testing::sandbox;
use relive_testing::sandbox::Sandbox;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const SIGILL: i32 = 4;
const SIGBUS: i32 = 7;
const DIVERGED: i32 = 125;

/// A program from `guests/transparency`, built in its own sandbox.
struct Guest {
    sandbox: Sandbox,
    program: PathBuf,
}

/// What a run printed, and its status as a shell reports it.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    status: i32,
    stdout: String,
}

impl Guest {
    fn build(name: &str) -> Self {
        let sandbox = Sandbox::new();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../guests/transparency/{name}.c"));
        let flags = ["-std=gnu11", "-Wall", "-Wextra", "-Werror", "-D_GNU_SOURCE"];
        let program = sandbox.build_with(name, &format!("#include \"{}\"\n", source.display()), &flags);
        Self { sandbox, program }
    }

    fn record(&self, flags: &[&str], arguments: &[&str]) -> sandbox::Run {
        let program = self.program.to_str().expect("UTF-8");
        self.sandbox.relive([&["record", "-q"], flags, &["--", program], arguments].concat())
    }

    /// Checks that a recording and its replays behave like a native run, and returns the outcome of that run.
    fn check_with(&self, flags: &[&str], arguments: &[&str]) -> Outcome {
        let native = Command::new(&self.program).args(arguments).output().expect("the guest starts");
        let status = native.status.code().or(native.status.signal().map(|signal| 128 + signal));
        let native = Outcome { status: status.expect("a status"), stdout: String::from_utf8(native.stdout).unwrap() };
        let compare = |what: &str, run: sandbox::Run| {
            let differs = run.stdout.lines().zip(native.stdout.lines()).find(|(found, expected)| found != expected);
            let context = format!("{what} of {arguments:?}: {differs:?}\n{}", run.stderr);
            assert_eq!((run.status, &run.stdout), (Some(native.status), &native.stdout), "{context}");
            assert!(!run.stderr.contains("diverged"), "{context}");
        };
        for _ in 0..repetitions(1, 10) {
            compare("recording", self.record(flags, arguments));
            // The first replay derives an order, and the second follows it.
            compare("first replay", self.sandbox.relive(["replay", "--verbose"]));
            compare("second replay", self.sandbox.relive(["replay", "--verbose"]));
        }
        native
    }

    fn check(&self, arguments: &[&str]) -> Outcome {
        self.check_with(&[], arguments)
    }
}

impl Outcome {
    /// Asserts success, and `count` lines that all contain `text`.
    fn assert_lines(&self, count: usize, text: &str) {
        let matching = self.stdout.lines().filter(|line| line.contains(text)).count();
        assert_eq!((self.status, matching), (0, self.stdout.lines().count()), "{}", self.stdout);
        assert!(matching >= count, "{}", self.stdout);
    }

    /// Asserts success, and that the output contains each of `texts`.
    fn assert_has(&self, texts: &[&str]) {
        assert_eq!(self.status, 0, "{}", self.stdout);
        for text in texts {
            assert!(self.stdout.contains(text), "no {text:?} in\n{}", self.stdout);
        }
    }
}

#[test(full)]
fn a_signal_that_a_call_causes_is_handled_before_it_returns() {
    let guest = Guest::build("self_signals");
    guest.check(&[]).assert_lines(32, "): 1");
    for level in ["--level=sync", "--level=serial"] {
        guest.check_with(&[level], &["threaded"]).assert_lines(32, "): 1");
    }
    guest.check_with(&["--order-only"], &["order-only"]).assert_lines(17, "): 1");
}

#[test(full)]
fn real_time_signals_keep_their_order() {
    let guest = Guest::build("queued_in_order");
    for level in ["--level=sync", "--level=serial", "--level=syscall"] {
        guest.check_with(&[level], &[]).assert_lines(4, ": 0 misplaced");
    }
}

#[test]
fn a_fault_kills_the_process_if_its_signal_is_blocked() {
    let expected = Outcome { status: 128 + SIGILL, stdout: "blocked: ILL 1 TRAP 1 SYS 1\n".to_owned() };
    assert_eq!(Guest::build("blocked_fault").check(&[]), expected);
}

#[test(full)]
fn the_signals_that_the_runtime_needs_can_be_blocked_ignored_and_handled() {
    let guest = Guest::build("reserved_signals");
    for arguments in [&["4"][..], &["5"], &["31"], &["11", "generated"]] {
        let killed = format!("default_when_unblocked: signal {}\n", arguments[0]);
        guest.check(arguments).assert_has(&[
            &killed,
            "unblocked: handled 1\n",
            "threads: exit 0\n",
            "processes: exit 0\n",
        ]);
    }
}

#[test(full)]
fn a_signal_before_the_first_instruction_of_a_thread_changes_no_mask() {
    let guest = Guest::build("signal_to_new_thread");
    for number in ["4", "10"] {
        guest.check_with(&["--level=serial"], &[number]).assert_has(&["0 wrong masks"]);
    }
}

#[test(full)]
fn a_blocked_sigsys_from_another_thread_does_not_collide_with_a_trapped_call() {
    let guest = Guest::build("sigsys_to_thread");
    for level in ["--level=sync", "--level=serial"] {
        guest.check_with(&[level], &[]).assert_has(&["300 signals taken"]);
    }
}

#[test(full)]
fn a_spawned_child_does_not_reset_the_fault_handlers_of_its_parent() {
    Guest::build("reserved_signals")
        .check(&["11"])
        .assert_has(&["after a spawn: mask 0, pending 0, handler, sa_mask 0, handled 1"]);
}

#[test(full)]
fn every_call_that_waits_for_a_signal_returns_after_its_handler() {
    let guest = Guest::build("signal_waits");
    guest.check(&[]).assert_lines(36, ": EINTR 1, handled 1,");
    guest.check(&["threaded"]).assert_lines(36, ": EINTR 1, handled 1,");
}

#[test]
fn handled_stop_signals_replay() {
    let outcome = Guest::build("stop_signals").check(&[]);
    outcome.assert_has(&["handler of 20\nraise: 0\n"]);
    assert_eq!(outcome.stdout.matches("handler of").count(), 24);
}

#[test(full)]
fn nested_handlers_that_interrupt_sleeps_replay() {
    let guest = Guest::build("nested_sleeps");
    for way in ["nanosleep", "raw", "sleep", "poll"] {
        guest.check(&[way]).assert_has(&["inner sleep: 0\nouter sleep: -1\n", "depth 2\ncomplete 0, invalid -1\n"]);
    }
}

#[test(full)]
fn a_page_past_the_end_of_its_file_raises_sigbus_in_a_replay() {
    let guest = Guest::build("past_eof");
    for sharing in ["private", "shared"] {
        guest.check(&[sharing]).assert_has(&[
            "short: sum 3104",
            "extended: sum 1137",
            "truncated: sum 3104",
            "handler: x",
        ]);
    }
    assert_eq!(guest.check(&["fatal"]), Outcome { status: 128 + SIGBUS, stdout: "first byte: s\n".to_owned() });
}

#[test(full)]
fn a_loop_that_spins_until_two_timers_have_ticked_replays() {
    let ticks = repetitions(25, 50).to_string();
    Guest::build("timer_spin").check_with(&["--level", "sync"], &[&ticks]).assert_lines(1, "done");
}

#[test(full)]
fn a_divergence_names_a_signal_that_could_not_be_placed() {
    let guest = Guest::build("unplaced_signal");
    assert_eq!(guest.record(&["--level", "sync"], &[]).status, Some(0));
    let replayed = guest.sandbox.relive(["replay", "--verbose"]);
    assert_eq!(replayed.status, Some(DIVERGED), "{}", replayed.stderr);
    let cause = "likely cause: an asynchronous signal interrupted a loop without calls";
    assert!(replayed.stderr.contains(cause), "{}", replayed.stderr);
}
