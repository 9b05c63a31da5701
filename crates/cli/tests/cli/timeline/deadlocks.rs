//! Deadlocks and lock-order inversions of threads and processes.

use super::{at, built, expect_parts, json, record_hang, recorded};
use relive_testing::needs;
use relive_testing::site::Site;

const KILLED: i32 = 128 + 15;

/// Expects that `replay` and `locks` report the deadlock `kind` with these parts, and nothing on its twin. A part that
/// starts with `@` is the line with that comment.
fn check(kind: &str, parts: &[&str]) {
    for (site, level) in at_both_levels("deadlocks.c", kind.len()) {
        check_at(&site, level, kind, parts);
    }
}

/// The guest for the interceptors, and for the syscall level, which observes the functions of any libc. Outside the long tier,
/// that gets only the `first` way to link.
fn at_both_levels(source: &str, first: usize) -> impl Iterator<Item = (Site, &'static str)> {
    needs::program("musl-gcc").require();
    let compilers = ["cc", "cc -static", "musl-gcc", "musl-gcc -static"].into_iter().cycle().skip(first);
    let observed = compilers.take(relive_testing::repetitions(1, 4)).map(|compiler| (compiler, "syscall"));
    [("cc", "sync")].into_iter().chain(observed).map(move |(compiler, level)| {
        let site = Site::new();
        site.run(&format!("{compiler} -O1 -w -g -pthread -o guest \"$GUESTS\"/timeline/{source}")).expect_code(0);
        (site, level)
    })
}

fn check_at(site: &Site, level: &str, kind: &str, parts: &[&str]) {
    let (dots, spinning) = if kind == "rwlock" { (3, 1) } else { (1, 0) };
    assert_eq!(record_hang(site, &format!("--level {level} -o T ./guest {kind}"), dots, spinning), KILLED);
    let line = |part: &&str| part.strip_prefix('@').map_or((*part).to_owned(), |comment| at("deadlocks.c", comment));
    let parts: Vec<String> = parts.iter().map(line).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    expect_parts(&site.run("relive replay T").expect_code(KILLED).stderr, &parts);
    expect_parts(&site.run("relive locks T").expect_code(66).text(), &parts);
    site.run(&format!("relive record --level {level} -o twin ./guest {kind} twin")).expect_code(0);
    assert_eq!(site.run("relive replay twin").expect_code(0).stderr, "");
    let report = json(site, "relive locks --json twin", 0);
    assert!(["blocked", "inversions", "partial"].iter().all(|key| report[key] == serde_json::json!([])), "{report}");
}

#[test(full)]
fn two_mutexes() {
    let cycle = "cycle: thread 0.0 -> B -> thread 0.1 -> A -> thread 0.0";
    let first = ["thread 0.0 waits for mutex B", "@then B", "thread 0.1 holds it", "@first B"];
    let second = ["thread 0.1 waits for mutex A", "@then A", "thread 0.0 holds it", "@first A"];
    check(
        "mutexes",
        &[&["3 threads", cycle][..], &first, &second, &["thread 0 waits to join thread 0.0", "@main joins"]].concat(),
    );
}

#[test(full)]
fn a_rwlock_and_a_spin_lock() {
    check("rwlock", &["cycle", "spin lock spin", "@spins", "rwlock table", "@writes the table", "@reads the table"]);
}

#[test(full)]
fn a_thread_with_itself() {
    check("self", &["cycle: thread 0.0 -> A -> thread 0.0", "@twice", "@once"]);
}

#[test(full)]
fn a_mutex_whose_holder_has_ended() {
    check("abandoned", &["mutex A", "@abandoned", "thread 0.0 has ended without unlocking it", "@never unlocked"]);
}

#[test(full)]
fn a_lost_wake_up() {
    check("condition", &["condition variable queue.filled, which no thread is left to signal", "@lost wake-up"]);
}

#[test(full)]
fn a_semaphore() {
    check("semaphore", &["semaphore tokens, which no thread is left to post", "@no token"]);
}

#[test(full)]
fn a_barrier() {
    check("barrier", &["barrier meeting, which no thread is left to reach", "@alone"]);
}

#[test(full)]
fn a_join_with_a_lock_held() {
    check("join", &["cycle: thread 0.0 -> join -> thread 0.0.0 -> A -> thread 0.0", "@joins", "@held over the join"]);
}

#[test(full)]
fn two_processes() {
    check("processes", &["cycle: thread 0 -> shared->locks[]@0x", "thread 0.0 holds it", "@of the other process"]);
}

#[test]
fn threads_that_another_may_still_wake_are_undecided() {
    let site = built("deadlocks.c");
    record_hang(&site, "--level sync -o T ./guest idle", 1, 0);
    let parts = ["can't tell", "system call pause", "thread 0.1 waits on semaphore tokens\n", "Undecided"];
    expect_parts(&site.run("relive locks T").expect_code(0).text(), &parts);
}

#[test(full)]
fn cpp_locks_have_the_programs_lines_and_names_with_and_without_inputs() {
    let site = built("transfers.cpp");
    for (trace, level) in [("inputs", "--level sync"), ("order", "--order-only")] {
        record_hang(&site, &format!("{level} -o {trace} ./guest"), 1, 0);
        let [second, first, joins] = ["second guard", "first guard", "joins"].map(|it| at("transfers.cpp", it));
        let report = site.run(&format!("relive locks --run-again {trace}")).expect_code(66).text();
        expect_parts(&report, &["mutex accounts[1].mutex\n", &second, &first, &joins]);
    }
}

/// As in Python's `Pool.terminate`.
#[test]
fn a_worker_that_its_parent_kills_on_the_way_to_success_is_not_deadlocked() {
    let site = Site::new();
    site.write(
        "pool.c",
        "#include <semaphore.h>\n#include <signal.h>\n#include <sys/mman.h>\n#include <sys/wait.h>\n#include <unistd.h>\n\
        int main(void) { sem_t *s = mmap(0, 4096, 3, MAP_SHARED | MAP_ANONYMOUS, -1, 0); sem_init(s, 1, 0);\n\
        int worker = fork(); if (!worker) return sem_wait(s);\n\
        usleep(200000); kill(worker, SIGTERM); wait(0); }",
    );
    site.run("cc -g -pthread pool.c && relive record -o T ./a.out").expect_code(0);
    let report = site.run("relive locks T").expect_code(0).text();
    assert!(!report.contains("Deadlock:"), "{report}");
}

#[test]
fn hunt_prints_the_report() {
    let site = built("deadlocks.c");
    let hunted = site.run("relive hunt --json -o T ./guest mutexes").expect_code(66);
    expect_parts(&hunted.stderr, &["the program deadlocked", "cycle: thread 0.0 -> B", &at("deadlocks.c", "then B")]);
    let result: serde_json::Value = serde_json::from_slice(&hunted.stdout).unwrap();
    assert_eq!(result["failure"]["locks"]["cycles"][0][1]["object"]["name"], "A");
}

#[test(full)]
fn rust_mutexes_have_holders_and_cycles() {
    let site = Site::new();
    site.run("rustc -g -o guest \"$GUESTS\"/timeline/mutexes.rs").expect_code(0);
    let report = site.run("relive hunt -o T ./guest").expect_code(66).stderr;
    let line = at("mutexes.rs", "second lock");
    expect_parts(&report, &["Deadlock: 2 threads", "cycle: thread 0 -> mutexes::LOCKS[0] -> thread 0.0", &line]);
    assert!(!report.contains("__rust_try"), "{report}");
}

#[test(full)]
fn a_stripped_program_has_offsets_and_advice_and_sarif_has_lines() {
    let site = built("deadlocks.c");
    site.run("strip -o stripped guest").expect_code(0);
    record_hang(&site, "--level sync -o S ./stripped mutexes", 1, 0);
    let parts = ["waits for mutex stripped+0x", "at stripped+0x", "stripped is stripped of its debug information"];
    expect_parts(&site.run("relive locks S").expect_code(66).text(), &parts);
    record_hang(&site, "--level sync -o T ./guest mutexes", 1, 0);
    let sarif = json(&site, "T=$PWD/T; cd \"$GUESTS\"; relive locks --format sarif $T", 66);
    let [result] = &sarif["runs"][0]["results"].as_array().unwrap()[..] else { panic!("{sarif}") };
    let location = &result["locations"][0]["physicalLocation"];
    assert!(location["artifactLocation"]["uri"].as_str().unwrap().ends_with("timeline/deadlocks.c"), "{result}");
    assert_eq!(format!("deadlocks.c:{}", location["region"]["startLine"]), at("deadlocks.c", "then B"));
    assert_eq!((&result["ruleId"], result["relatedLocations"].as_array().unwrap().len()), (&"deadlock".into(), 4));
}

#[test(full)]
fn inversions_are_reported_unless_they_cannot_deadlock() {
    at_both_levels("inversions.c", 0).for_each(|(site, level)| check_inversions(&site, level));
}

fn check_inversions(site: &Site, level: &str) {
    site.run(&format!("relive record --level {level} -o T ./guest three")).expect_code(0);
    let [inner, outer] = ["inner", "outer"].map(|comment| at("inversions.c", comment));
    let order = "Lock-order inversion: forks[0] -> forks[1] -> forks[2] -> forks[0]";
    let parts = [order, "thread 0.0 takes mutex forks[1]", &inner, "while it holds forks[0]", &outer, "No deadlock"];
    expect_parts(&site.run("relive locks T").expect_code(66).text(), &parts);
    let unsafe_kinds = ["plain", "half-guarded", "read-guarded"].map(|kind| (kind, 1));
    let safe_kinds =
        ["guarded", "readers", "ordered", "reused", "trylock", "one-thread", "atfork"].map(|kind| (kind, 0));
    for (kind, count) in unsafe_kinds.into_iter().chain(safe_kinds) {
        let line = format!("relive record --level {level} -o {kind} ./guest {kind}; relive locks --format json {kind}");
        let report = json(site, &line, 66 * count);
        assert_eq!(report["inversions"].as_array().unwrap().len() as i32, count, "{kind}");
        assert_eq!(
            report["possible_inversions"].as_array().unwrap().len(),
            usize::from(kind == "one-thread"),
            "{kind}"
        );
    }
}

#[test]
fn a_lock_on_the_stack_is_named_after_the_variable_in_scope() {
    let site = recorded("scopes.c", "");
    let csv = site.run("relive export T --format csv -o -").expect_code(0).text();
    for name in ["early", "late"] {
        let place = at("scopes.c", name).replace(':', ",");
        let row = csv.lines().find(|row| row.starts_with("event,") && row.contains(&place)).expect(&csv);
        assert!(row.split(',').any(|field| field == format!("lock {name}")), "{csv}");
    }
}

#[test]
fn both_orders_in_one_worker_are_a_possible_inversion() {
    let site = recorded("workers.c", "");
    let order = "Possible lock-order inversion: account[0] -> account[1] -> account[0]";
    let parts = [order, &at("workers.c", "inner"), &at("workers.c", "outer"), "; 1 possible inversion."];
    expect_parts(&site.run("relive locks T").expect_code(0).text(), &parts);
    assert_eq!(json(&site, "relive locks --format sarif T", 0)["runs"][0]["results"][0]["level"], "note");
}

/// Takes two mutexes on the heap in both orders. musl puts the first blocks into the last page of the program's data.
const ON_THE_HEAP: &str = "#include <pthread.h>
#include <stdlib.h>
static pthread_mutex_t *pair;
static void *take(void *first) {
    pthread_mutex_lock(&pair[!first]);
    pthread_mutex_lock(&pair[!!first]);
    pthread_mutex_unlock(&pair[0]);
    pthread_mutex_unlock(&pair[1]);
    return 0;
}
int main(void) {
    pthread_t other;
    pair = calloc(2, sizeof *pair);
    take(0);
    pthread_create(&other, 0, take, &other);
    return pthread_join(other, 0);
}
";

#[test(full)]
fn a_mutex_on_the_heap_of_musl_is_not_named_as_a_global() {
    needs::program("musl-gcc").require();
    let site = Site::new();
    site.write("guest.c", ON_THE_HEAP);
    site.run("musl-gcc -g -o guest guest.c && relive record -q -o T ./guest").expect_code(0);
    let report = site.run("relive locks T").expect_code(66).text();
    assert!(report.contains("inversion") && !report.contains("mutex guest+0x"), "{report}");
}
