//! Tests `relive replay --gdb --at-race`: gdb stops just before each access of a reported race, at the very execution
//! of the instruction that raced.
//!
//! `crates/cli/tests/races/command.rs` tests race reports without a debugger.

use relive_testing::needs;
use relive_testing::sandbox::{Run, Sandbox};

/// One instruction runs in every iteration of a loop, and races only in iteration 57.
const ROUND: &str = "#include <pthread.h>
static long cells[2][100], shared;
static void *worker(void *argument) {
    long *own = argument;
    for (volatile int round = 0; round < 100; round++) {
        long *cell = round == 57 ? &shared : &own[round];
        __asm__ volatile(\"\" : \"+r\"(cell));
        *cell += 1;
    }
    return argument;
}
int main(void) {
    pthread_t threads[2];
    for (int n = 0; n < 2; n++) pthread_create(&threads[n], NULL, worker, cells[n]);
    for (int n = 0; n < 2; n++) pthread_join(threads[n], NULL);
    return 0;
}
";
/// Four threads call `memcpy`, and two of them also copy to the same destination.
const COPY: &str = "#include <pthread.h>
#include <string.h>
struct block { char bytes[4096]; };
static struct block shared, own[4], from;
static volatile unsigned long bytes = 31;
static __attribute__((noinline)) void put(struct block *to) { memcpy(to, &from, bytes); }
static void *worker(void *argument) {
    struct block *mine = argument;
    for (int round = 0; round < 20; round++) put(mine);
    if (mine == &own[1] || mine == &own[3]) put(&shared);
    return argument;
}
int main(void) {
    pthread_t threads[4];
    for (int n = 0; n < 4; n++) pthread_create(&threads[n], NULL, worker, &own[n]);
    for (int n = 0; n < 4; n++) pthread_join(threads[n], NULL);
    return 0;
}
";
/// Two threads write to the same destination with `rep stosb`.
const REP_STRING: &str = "#include <pthread.h>
static char shared[64], own[2][64];
static void fill(char *to, int value) {
    long count = 50;
    __asm__ volatile(\"rep stosb\" : \"+D\"(to), \"+c\"(count) : \"a\"(value) : \"memory\");
}
static void *worker(void *argument) {
    for (volatile int round = 0; round < 9; round++) fill(round == 7 ? shared : argument, round);
    return argument;
}
int main(void) {
    pthread_t threads[2];
    for (int n = 0; n < 2; n++) pthread_create(&threads[n], NULL, worker, own[n]);
    for (int n = 0; n < 2; n++) pthread_join(threads[n], NULL);
    return 0;
}
";
/// A signal handler in the main thread races with another thread.
const HANDLER: &str = "#include <pthread.h>
#include <signal.h>
static volatile int state;
static void handler(int number) { state = number; }
static void *worker(void *argument) {
    state = 1;
    return argument;
}
int main(void) {
    pthread_t thread;
    signal(SIGUSR1, handler);
    pthread_create(&thread, NULL, worker, NULL);
    raise(SIGUSR1);
    pthread_join(thread, NULL);
    return 0;
}
";
/// One thread frees a block while another writes to it.
const FREED: &str = "#include <pthread.h>
#include <stdlib.h>
static volatile long *blocks[10];
static void *user(void *argument) {
    for (int n = 0; n < 10; n++) *blocks[n] = n;
    return argument;
}
static void *other(void *argument) {
    free((void *)blocks[7]);
    return argument;
}
int main(void) {
    pthread_t threads[2];
    for (int n = 0; n < 10; n++) blocks[n] = malloc(sizeof(long));
    pthread_create(&threads[0], NULL, user, NULL);
    pthread_create(&threads[1], NULL, other, NULL);
    for (int n = 0; n < 2; n++) pthread_join(threads[n], NULL);
    return 0;
}
";
/// Two threads of a fork child race.
const CHILD: &str = "#include <pthread.h>
#include <sys/wait.h>
#include <unistd.h>
static volatile long total;
static void *worker(void *argument) {
    for (long n = 0; n < 10; n++) total = n;
    return argument;
}
int main(void) {
    int status = 0;
    if (fork() == 0) {
        pthread_t threads[2];
        for (int n = 0; n < 2; n++) pthread_create(&threads[n], NULL, worker, NULL);
        for (int n = 0; n < 2; n++) pthread_join(threads[n], NULL);
        return 0;
    }
    wait(&status);
    return status;
}
";
/// Each thread runs `BEFORE` once, then `WITHIN` in each iteration. The first thread races in iteration `EARLY`, the
/// second in iteration `LATE`.
const LONG: &str = "#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <unistd.h>
static long cells[2], shared;
static pthread_barrier_t barrier;
static __thread sigjmp_buf back;
static void handler(int number) { if (number == SIGILL) siglongjmp(back, 1); }
static void *worker(void *own) {
    long last = own == cells ? EARLY : LATE;
    BEFORE;
    for (volatile long round = 0; round < last + 9; round++) {
        WITHIN;
        long *cell = round == last ? &shared : own;
        __asm__ volatile(\"\" : \"+r\"(cell));
        *cell += 1;
    }
    return own;
}
int main(void) {
    pthread_t threads[2];
    signal(SIGILL, handler);
    pthread_barrier_init(&barrier, NULL, 2);
    for (int n = 0; n < 2; n++) pthread_create(&threads[n], NULL, worker, &cells[n]);
    for (int n = 0; n < 2; n++) pthread_join(threads[n], NULL);
    return 0;
}
";

/// Records `source` and returns gdb's output for `commands` at each of the two accesses of race 1.
fn gdb_output_at_both_accesses(sandbox: &Sandbox, source: &str, commands: &[&str]) -> [String; 2] {
    gdb_output_with_flags(sandbox, source, &[], commands)
}

/// The same with further `flags` for `relive replay`.
fn gdb_output_with_flags(sandbox: &Sandbox, source: &str, flags: &[&str], commands: &[&str]) -> [String; 2] {
    let said = gdb_output(sandbox, source, "--level=sync", flags, commands);
    let (first, rest) =
        split_at_message(&said, "relive: right before the first access of race 1; continue leads to the second\n");
    let (between, second) = split_at_message(rest, "relive: right before the second access of race 1\n");
    assert!(!first.contains("the second access") && !said.contains("gdb is counting"), "{said}");
    [between.to_owned(), second.to_owned()]
}

/// All that gdb prints for a trace of this `level`.
fn gdb_output(sandbox: &Sandbox, source: &str, level: &str, flags: &[&str], commands: &[&str]) -> String {
    needs::GDB.require();
    sandbox.build("program", source);
    sandbox.relive(["record", "-q", level, "--", "./program"]);
    let found = sandbox.relive(["races", "-q"]);
    assert_eq!(found.status, Some(66), "{found:?}");
    let mut arguments = vec!["replay", "--gdb", "--gdb-batch", "--at-race", "1"];
    arguments.extend(flags);
    let all = [commands, &["continue"], commands].concat();
    arguments.extend(all.iter().flat_map(|command| ["--gdb-command", command]));
    sandbox.relive(arguments).stdout
}

fn split_at_message<'a>(said: &'a str, words: &str) -> (&'a str, &'a str) {
    said.split_once(words).unwrap_or_else(|| panic!("gdb did not print `{words}`: {said}"))
}

fn assert_contains(said: &str, words: &str) {
    assert!(said.contains(words), "`{words}` is not in {said}");
}

#[test(full)]
fn gdb_stops_in_the_loop_iteration_that_races() {
    let sandbox = Sandbox::new();
    let stops =
        gdb_output_at_both_accesses(&sandbox, ROUND, &["print round", "print cell == &shared", "bt", "info threads"]);
    for said in &stops {
        assert_contains(said, " = 57\n");
        assert_contains(said, " = 1\n");
        // The backtrace shows the thread's own stack, down to its outermost frame.
        assert_contains(said, "#0  worker (argument=");
        assert_contains(said, "start_thread (");
    }
    let listed = |said: &str| said.lines().filter(|line| line.contains("    Thread ")).count();
    assert!(listed(&stops[0]) >= 2, "gdb must list all threads: {}", stops[0]);
}

/// The trace has no event for a lock, so the hits must not be counted from one.
#[test(full)]
fn gdb_stops_in_that_iteration_at_the_syscall_level() {
    let locks = "static pthread_mutex_t own_locks[2]; pthread_mutex_t *lock = &own_locks[own == cells[0]];
        pthread_mutex_lock(lock); pthread_mutex_unlock(lock); *cell += 1;";
    let source = ROUND.replace("*cell += 1;", locks);
    let said = gdb_output(&Sandbox::new(), &source, "--level=syscall", &[], &["print round"]);
    assert_eq!(said.matches(" = 57\n").count(), 2, "{said}");
    let uses_mutex = "pthread_mutex_trylock((void *)blocks[k])";
    for call in ["free((void *)blocks[k])", uses_mutex, "fwrite((void *)blocks[k], 1, 1, stderr)"] {
        let source = FREED.replace("free((void *)blocks[7])", &format!("for (int k = 0; k < 10; k++) {call}"));
        let source = source.replace("for (int n = 0; n < 10; n++) *blocks[n] = n", "*blocks[7] = 0");
        let source = format!("#include <stdio.h>\n{}", source.replace("malloc(sizeof(long))", "calloc(1, 64)"));
        assert_contains(&gdb_output(&Sandbox::new(), &source, "--level=syscall", &[], &["bt -full 2"]), "k = 7");
    }
}

/// Checks that gdb stops both threads of [`LONG`] in their racing iterations, without counting breakpoint hits itself.
fn check_long(flags: &[&str], early: u32, before: &str, within: &str) {
    const LATE: u32 = 2_000_000;
    let source =
        format!("#define EARLY {early}\n#define LATE {LATE}\n#define BEFORE {before}\n#define WITHIN {within}\n{LONG}");
    let stops = gdb_output_with_flags(&Sandbox::new(), &source, flags, &["print round", "print cell == &shared", "bt"]);
    for said in &stops {
        assert_contains(said, " = 1\n");
        assert_contains(said, "start_thread (");
    }
    for round in [early, LATE] {
        assert_contains(&stops.concat(), &format!(" = {round}\n"));
    }
}

#[test(long)]
fn gdb_reaches_a_race_after_millions_of_iterations() {
    check_long(&[], 1_900_000, "", "");
}

/// Without the server, only the thread's own counting keeps gdb from stopping at each iteration.
#[test(full)]
fn gdb_reaches_a_race_after_millions_of_iterations_by_ptrace() {
    check_long(&["--ptrace"], 1_900_000, "", "");
}

#[test(full)]
fn one_threads_breakpoint_does_not_stop_hit_counting_in_others() {
    check_long(&[], 300, "pthread_barrier_wait(&barrier)", "");
}

#[test(long)]
fn hit_counting_continues_across_syscalls_traps_and_handlers() {
    let within = "if (round == 5) { getppid(); __builtin_ia32_rdtsc(); if (!sigsetjmp(back, 1)) __asm__(\"ud2\"); }";
    check_long(&[], 1_900_000, "signal(SIGUSR2, handler); raise(SIGUSR2); usleep(10)", within);
}

#[test(full)]
fn gdb_stops_at_a_racing_syscall_in_the_right_iteration() {
    needs::GDB.require();
    let sandbox = Sandbox::new();
    let asks = ROUND.replace("*cell += 1;", "getresuid((uid_t *)cell, (uid_t *)own, (uid_t *)own);");
    sandbox.build("program", &format!("#include <unistd.h>\nint getresuid(uid_t *, uid_t *, uid_t *);\n{asks}"));
    for (level, side) in [("serial", "before"), ("sync", "after")] {
        sandbox.relive(["record", "-q", "--level", level, "--", "./program"]);
        let debugged = sandbox.relive(["replay", "--gdb", "--gdb-batch", "--at-race", "1", "--gdb-command", "bt full"]);
        assert_contains(&format!("{}{}", debugged.stdout, debugged.stderr), &format!("right {side} the first access"));
        assert_contains(&debugged.stdout, "round = 57");
    }
}

#[test(full)]
fn gdb_picks_the_racing_thread_among_several_in_one_libc_function() {
    let sandbox = Sandbox::new();
    let stops = gdb_output_at_both_accesses(&sandbox, COPY, &["bt", "thread apply 1 -q bt"]);
    for said in &stops {
        assert_contains(said, "put (to=");
        assert_contains(said.split_once("#2").map_or(said, |(inner, _)| inner), "<shared>");
        // The other threads can be inspected too.
        assert_contains(said, "main () at ");
    }
}

#[test(full)]
fn gdb_stops_at_the_start_of_a_rep_instruction() {
    let sandbox = Sandbox::new();
    for said in gdb_output_at_both_accesses(
        &sandbox,
        REP_STRING,
        &["print $rcx", "print (char *)$rdi == shared", "info locals", "x/i $pc"],
    ) {
        assert_contains(&said, " = 50\n");
        assert_contains(&said, " = 1\n");
        assert_contains(&said, "rep stos");
    }
}

#[test(full)]
fn a_handler_races_with_a_thread() {
    let sandbox = Sandbox::new();
    let stops = gdb_output_at_both_accesses(&sandbox, HANDLER, &["bt", "x/i $pc"]);
    let both = stops.concat();
    assert_contains(&both, "#0  handler (number=10)");
    assert_contains(&both, "<signal handler called>");
    assert_contains(&both, "#0  worker (argument=");
    assert_eq!(both.matches("<state>").count(), 2, "{both}");
}

#[test(full)]
fn gdb_stops_at_the_call_site_of_a_racing_free() {
    let sandbox = Sandbox::new();
    let both = gdb_output_at_both_accesses(&sandbox, FREED, &["bt 1", "x/i $pc", "info locals"]).concat();
    assert_contains(&both, "n = 7");
    assert_contains(&both, "free@plt");
}

#[test(full)]
fn gdb_stops_at_a_race_in_a_child_process() {
    let sandbox = Sandbox::new();
    for said in gdb_output_at_both_accesses(&sandbox, CHILD, &["bt 1", "x/i $pc"]) {
        assert_contains(&said, "worker (argument=");
        assert_contains(&said, "<total>");
    }
}

#[test(full)]
fn gdb_stops_at_a_race_in_a_packed_trace_without_the_program() {
    needs::GDB.require();
    let sandbox = Sandbox::new();
    let program = sandbox.build("program", ROUND);
    sandbox.relive(["record", "-q", "--", "./program"]);
    assert_eq!(sandbox.relive(["pack", "-q", "-o", "program.relive"]).status, Some(0));
    std::fs::remove_file(program).unwrap();
    let command = ["replay", "-q", "--gdb", "--gdb-batch", "--at-race", "1", "--gdb-command", "print round"];
    let debugged = sandbox.relive(command.into_iter().chain(["program.relive"]));
    assert_contains(&debugged.stdout, "$1 = 57");
}

#[test(full)]
fn at_race_runs_the_analysis_if_needed_and_rejects_unknown_races() {
    needs::GDB.require();
    let sandbox = Sandbox::new();
    sandbox.build("program", ROUND);
    sandbox.relive(["record", "-q", "--", "./program"]);
    let asked = |options: &[&str]| -> Run {
        sandbox.relive([&["replay", "--gdb", "--gdb-batch", "--gdb-command", "print round"], options].concat())
    };
    let searched = asked(&["--at-race", "1"]);
    assert_contains(&searched.stdout, "$1 = 57");
    for words in [
        "first replay, to find the racing bytes",
        "second replay, to find accesses",
        "going to race 1: replaying once more",
    ] {
        assert_contains(&searched.stderr, words);
    }
    // The result is now saved, and the race can also be selected by its fingerprint.
    let json = sandbox.relive(["races", "-q", "--format", "json"]).stdout;
    let report: serde_json::Value = serde_json::from_str(&json).unwrap();
    let fingerprint = report["races"][0]["fingerprint"].as_str().unwrap().to_owned();
    let known = asked(&["-q", "--at-race", &fingerprint]);
    assert_contains(&known.stdout, "$1 = 57");
    assert!(!known.stderr.contains("first replay"), "{}", known.stderr);
    let other = asked(&["--at-race", "2"]);
    assert_eq!(other.status, Some(125));
    assert_contains(&other.stderr, "there is no race 2 among the 1 that `relive races` lists");
    let usage = sandbox.relive(["replay", "--at-race", "1"]);
    assert_eq!(usage.status, Some(125));
    assert_contains(&usage.stderr, "--gdb");
    sandbox.relive(["record", "--order-only", "-q", "--", "./program"]);
    assert_contains(&asked(&["--at-race", "1"]).stderr, "record it without --order-only");
}
