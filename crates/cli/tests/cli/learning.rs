//! Tests which accesses `relive races` and `--learn` select for ordering in later recordings. A program that diverged
//! must then replay, with no more ordered accesses than it needs. Also tests the race reports for programs that
//! synchronise through such accesses, before and after they are ordered.
//!
//! The guests at `--level atomics` are less strict: they accept any selection that makes them replay.

use relive_testing::needs;
use relive_testing::repetitions;
use relive_testing::sandbox::{Run, Sandbox};

const APART: &str = include_str!("learning/apart.c");
const HANDED: &str = include_str!("learning/handed.c");
const LATE: &str = include_str!("learning/late.c");
const STOP: &str = include_str!("learning/stop.c");
const TEAM: &str = include_str!("learning/team.c");
/// The number of instructions in `LATE` that access the flag.
const FLAG_ACCESSES: usize = 4;

fn record(sandbox: &Sandbox) -> String {
    let recorded = sandbox.relive(["record", "-q", "--level", "atomics", "--", "./late"]);
    assert_eq!((recorded.status, &*recorded.stderr), (Some(0), ""));
    recorded.stdout
}

/// The number of accesses that a race analysis reports as newly ordered.
fn newly_ordered_count(run: &Run) -> Option<usize> {
    let line = run.stderr.lines().find(|line| line.contains(" more accesses are ordered in later recordings"))?;
    line.strip_prefix("relive: ")?.split(' ').next()?.parse().ok()
}

#[test(long)]
fn the_accesses_of_a_stuck_spin_loop_get_ordered() {
    let sandbox = Sandbox::new();
    sandbox.build("late", LATE);
    record(&sandbox);
    // The replay diverges: it waits a long time for a flag that is not set.
    let first_analysis = sandbox.relive(["races"]);
    assert!(
        newly_ordered_count(&first_analysis).is_some_and(|count| (1..=FLAG_ACCESSES).contains(&count)),
        "{first_analysis:?}"
    );
    let printed = record(&sandbox);
    for _ in 0..2 {
        assert_eq!(sandbox.relive(["replay"]).stdout, printed);
    }
    let analysis = sandbox.relive(["races"]);
    assert_eq!(analysis.status, Some(66), "ordered accesses must still be reported: {analysis:?}");
    assert_eq!(newly_ordered_count(&analysis), None, "a recording that replays needs no more order");
}

#[test(full)]
fn a_race_is_reported_even_if_replay_diverges_before_its_second_access() {
    let sandbox = Sandbox::new();
    sandbox.build("stop", STOP);
    // A replay diverges only if the worker reads the flag before it is set, which the scheduler decides. The race must
    // be reported either way.
    let has_diverged = |_: &u32| {
        assert_eq!(sandbox.relive(["record", "--level=sync", "-q", "./stop"]).status, Some(0));
        let analysis = sandbox.relive(["races"]);
        let between =
            ["work() stop.c:26 reads stop, main() stop.c:50", "main() stop.c:50 writes stop, work() stop.c:26"];
        assert!(analysis.stdout.starts_with("1 data race\n"), "{analysis:?}");
        assert!(between.iter().any(|places| analysis.stdout.contains(places)), "{analysis:?}");
        assert_eq!(analysis.status, Some(66));
        analysis.stdout.contains("The replay diverged from its recording")
    };
    let wanted = repetitions(1, 3);
    assert_eq!((0..20).filter(has_diverged).take(wanted).count(), wanted);
}

#[test(full)]
fn learn_orders_a_flag_even_if_replay_diverges_before_it_is_set() {
    let sandbox = Sandbox::new();
    sandbox.build("stop", STOP);
    let recorded = sandbox.relive(["record", "-q", "--learn", "./stop"]);
    assert_eq!((recorded.status, &*recorded.stderr), (Some(0), ""));
    for _ in 0..repetitions(2, 3) {
        let replayed = sandbox.relive(["replay"]);
        assert_eq!((replayed.status, &*replayed.stderr), (Some(0), ""));
        assert!(recorded.stdout.ends_with(&replayed.stdout), "{replayed:?}");
    }
}

#[test(full)]
fn learn_orders_a_flag_but_not_the_data_that_it_publishes() {
    let sandbox = Sandbox::new();
    sandbox.build("handed", HANDED);
    let recorded = sandbox.relive(["record", "-q", "--learn", "--learnt", "list", "./handed"]);
    assert_eq!((recorded.status, &*recorded.stderr), (Some(0), ""));
    for _ in 0..2 {
        let replayed = sandbox.relive(["replay"]);
        assert_eq!(replayed.status, Some(0), "{replayed:?}");
        assert!(recorded.stdout.ends_with(&replayed.stdout), "{replayed:?}");
    }
    let list = std::fs::read_to_string(sandbox.path("list")).unwrap();
    let kinds: Vec<_> = list.lines().filter(|line| line.contains("\"kind\"")).collect();
    assert!(kinds.len() > 3 && kinds.iter().all(|kind| kind.contains(" at flag+0x0")), "{list}");
}

#[test(full)]
fn threads_with_many_objects_each_replay_in_relaxed_order() {
    let sandbox = Sandbox::new();
    sandbox.build("apart", APART);
    assert_eq!(sandbox.relive(["record", "-q", "--level", "atomics", "./apart"]).status, Some(0));
    for _ in 0..2 {
        let replayed = sandbox.relive(["replay"]);
        assert_eq!((replayed.status, &*replayed.stdout, &*replayed.stderr), (Some(0), "counted\n", ""));
        assert!(!sandbox.latest().join("derived.refuted").exists());
    }
}

/// Analyses a default recording of `TEAM`.
fn analyse_team(flags: &[&str]) -> Run {
    let sandbox = Sandbox::new();
    sandbox.build_with("team", TEAM, &[&["-fopenmp"], flags].concat());
    let recorded = sandbox.relive(["record", "-q", "./team"]);
    assert_eq!((recorded.status, &*recorded.stderr), (Some(0), ""));
    sandbox.relive(["races", "--verbose"])
}

#[test(full)]
fn neither_openmp_ordered_data_nor_its_runtime_is_reported_as_racing() {
    let analysis = analyse_team(&[]);
    assert_eq!(analysis.status, Some(0), "{analysis:?}");
    assert!(analysis.stdout.starts_with("no data races\n"), "{analysis:?}");
    assert!(!analysis.stderr.contains("to find accesses to "), "no byte seems to race: {analysis:?}");
}

const HANDED_ARRAY: &str = "#include <pthread.h>
static volatile long numbers[4096];
static int ready;
static void *fill(void *unused) {
    for (int at = 0; at < 4096; at++) numbers[at] = at;
    __sync_fetch_and_add(&ready, 1);
    return unused;
}
int main(void) {
    pthread_t thread;
    long sum = 0;
    pthread_create(&thread, 0, fill, 0);
    while (!__sync_bool_compare_and_swap(&ready, 1, 2)) {}
    for (int at = 0; at < 4096; at++) sum += numbers[at];
    return pthread_join(thread, 0) || sum != 4096 * 4095 / 2;
}";

#[test(full)]
fn an_array_that_ordered_atomics_guard_is_not_watched_byte_by_byte() {
    let sandbox = Sandbox::new();
    sandbox.build_with("handed", HANDED_ARRAY, &[]);
    let recorded = sandbox.relive(["record", "-q", "--level", "atomics", "./handed"]);
    assert_eq!((recorded.status, &*recorded.stderr), (Some(0), ""));
    let analysis = sandbox.relive(["races", "--verbose"]);
    assert_eq!((analysis.status, &*analysis.stdout), (Some(0), "no data races\n"), "{analysis:?}");
    assert!(analysis.stderr.contains("with synchronisation through atomics"), "{analysis:?}");
    assert!(!analysis.stderr.contains("to find accesses to "), "{analysis:?}");
}

#[test(full)]
fn data_that_openmp_does_not_order_is_a_certain_race() {
    let analysis = analyse_team(&["-DRACING"]);
    assert_eq!(analysis.status, Some(66), "{analysis:?}");
    // The compiler also reads the variable before the loop.
    assert!(analysis.stdout.contains(" data race") && !analysis.stdout.contains("after the first"), "{analysis:?}");
    assert!(analysis.stdout.contains("certain: the recording has no race before it"), "{analysis:?}");
    assert!(analysis.stdout.contains("hits: 8 bytes"), "{analysis:?}");
}

/// Ruby's threads use plain flags to signal that they wait. What its garbage collector finds on the stacks decides
/// which objects survive, and so which system calls follow.
const RUBY: &str = "q = Queue.new
threads = (1..3).map { |i| Thread.new { 5.times { |k| q << [i, k]; sleep 0.001 * rand } } }
threads.each(&:join)
puts Array.new(q.size) { q.pop }.inspect";

/// Records Ruby with the option `mode`, and replays that recording twice.
fn check_ruby(mode: &str, script: &str) {
    needs::program("ruby").require();
    let sandbox = Sandbox::new();
    let recorded = sandbox.relive(["record", "-q", mode, "--", "ruby", "-e", script]);
    assert_eq!((recorded.status, &*recorded.stderr), (Some(0), ""));
    for _ in 0..2 {
        assert_eq!(sandbox.relive(["replay"]), recorded);
    }
}

#[test(full)]
fn a_conservative_collector_replays_at_the_atomics_level() {
    check_ruby("--level=atomics", "puts 1");
}

#[test(full)]
fn its_threads_replay_at_the_default_level() {
    check_ruby("--level=serial", RUBY);
}

/// Follows the manual's advice for a runtime whose threads have many paths: `--learn` again while a replay diverges.
/// Only a divergence report is accepted meanwhile.
fn learn_until_it_replays(sandbox: &Sandbox, command: &[&str]) {
    const LEARN_RUNS_MAX: usize = 4;
    for _ in 0..LEARN_RUNS_MAX {
        let [_, recorded] = ["--learn", "--level=atomics"].map(|mode| {
            let mut recorded = sandbox.relive([&["record", "-q", mode, "--"], command].concat());
            // `--learn` may find a racing access that no stub can run, such as a call through memory.
            let has_only_warned = recorded.stderr.lines().all(|line| line.contains("cannot be patched"));
            assert!(recorded.status == Some(0) && has_only_warned, "{recorded:?}");
            recorded.stderr.clear();
            recorded
        });
        let replayed = sandbox.relive(["replay"]);
        if replayed == recorded {
            return;
        }
        assert!(replayed.status == Some(125) && replayed.stderr.contains(" diverged"), "{replayed:?}");
    }
    panic!("{command:?} still diverges after {LEARN_RUNS_MAX} runs of --learn");
}

#[test(long)]
fn repeated_learning_makes_the_threads_of_ruby_replay() {
    needs::program("ruby").require();
    learn_until_it_replays(&Sandbox::new(), &["ruby", "-e", RUBY]);
}

#[test(long)]
fn repeated_learning_makes_an_openmp_team_replay_without_false_races() {
    let sandbox = Sandbox::new();
    sandbox.build_with("team", TEAM, &["-fopenmp"]);
    learn_until_it_replays(&sandbox, &["./team"]);
    // The detector's slower replay may still reach a path that was not learned, and then says so after these words.
    let analysis = sandbox.relive(["races"]);
    assert!(analysis.stdout.starts_with("no data races"), "{analysis:?}");
}
