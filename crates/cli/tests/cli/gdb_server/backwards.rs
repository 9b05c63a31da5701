//! Reverse execution.

use super::{HUNT, PARALLEL, PRELOADED, SERIAL, SYSCALL, connect, debug, expect, recorded};
use relive_testing::repetitions;
use relive_testing::sandbox::Sandbox;

#[test]
fn a_watchpoint_leads_from_a_crash_to_the_guilty_write() {
    let sandbox = recorded("demo/eviction.c", HUNT);
    let [crash, _, write, _, again] =
        debug(&sandbox, ["run", "watch -l cache[slot]", "reverse-continue", "delete", "continue"]);
    expect(&crash, &["received signal SIGSEGV", "cache[slot]->uses++;"]);
    expect(&write, &["Old value = (struct entry *) 0x0", "cache[slot] = NULL;"]);
    expect(&again, &["received signal SIGSEGV", "cache[slot]->uses++;"]);
}

#[test(full)]
fn a_watchpoint_undoes_a_system_call_and_then_reaches_the_start() {
    let sandbox = recorded("debugger/watched.c", &format!("echo text | {SERIAL}"));
    let [_, _, call, stack, start] =
        debug(&sandbox, ["run", "watch input", "reverse-continue", "bt", "reverse-continue"]);
    expect(&call, &[r#"Old value = "text"#, r#"New value = "\000"#]);
    expect(&stack, &["watched.c:22"]);
    expect(&start, &["No more reverse-execution history"]);
}

#[test(full)]
fn lines_and_calls_can_be_undone() {
    let sandbox = recorded("debugger/locked.c", PRELOADED);
    let commands = ["tbreak 13", "run", "print total", "reverse-next", "print total", "reverse-step", "reverse-finish"];
    let [_, _, after, line, before, call, caller] = debug(&sandbox, commands);
    assert!(after.ends_with(" = 1\n") || after.ends_with(" = 2\n"), "{after}");
    expect(&line, &["12\t    total = total"]);
    expect(&before, &[" = 0\n"]);
    expect(&call, &["11\t    pthread_mutex_lock"]);
    expect(&caller, &["19\t        add((long)amount);"]);
}

#[test(full)]
fn a_deadlock_shows_where_each_thread_waits() {
    let sandbox = recorded("hunt/transfer.c", HUNT);
    let [end, threads, _, _, back] =
        debug(&sandbox, ["run", "thread apply all bt", "break transfer.c:29", "thread 2", "reverse-continue"]);
    expect(&end, &["the program deadlocked"]);
    assert_eq!(threads.matches("transfer.c:30").count(), 2, "{threads}");
    expect(&back, &["hit Breakpoint 1, execute ("]);
}

#[test(full)]
fn a_rust_program_runs_backwards() {
    let sandbox = recorded("hunt/lock_table.rs", "$RELIVE record -q -o trace ./program fixed");
    let [.., back] = debug(
        &sandbox,
        ["set breakpoint pending on", "break _exit", "run", "break lock_table::main", "reverse-continue"],
    );
    expect(&back, &["Breakpoint 2, lock_table::main ()"]);
}

#[test(full)]
fn a_watchpoint_leads_from_a_failed_rust_test_to_the_guilty_write() {
    let sandbox = Sandbox::new();
    let source = "use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
        #[unsafe(no_mangle)] static LIMIT: AtomicU32 = AtomicU32::new(7);
        fn guilty() { LIMIT.store(0, SeqCst) }
        #[test] fn the_limit_stays() { std::thread::spawn(guilty).join().unwrap(); assert_eq!(LIMIT.load(SeqCst), 7) }";
    std::fs::write(sandbox.path("limit.rs"), source).unwrap();
    let run = sandbox.shell(&format!("rustc --edition 2024 -g --test limit.rs -o program && {PARALLEL}"));
    assert_eq!(run.status, Some(101), "{run:?}");
    let commands =
        ["tbreak main", "run", "goto end", "set language c", "watch -l *(int *)&LIMIT", "reverse-continue", "bt"];
    let [.., write, stack] = debug(&sandbox, commands);
    expect(&write, &["Old value = 0", "New value = 7"]);
    expect(&stack, &["limit::guilty", "limit.rs:3"]);
}

/// Defines `state`, which prints one line with the thread, all general registers and the top of the stack. The
/// thread pointer names the thread, because gdb gives a new number to one that comes back after its exit.
const STATE: &str = r#"define state
printf "state %lx", $fs_base
printf " %lx %lx %lx %lx %lx %lx %lx %lx %lx", $rip, $rsp, $rbp, $rax, $rbx, $rcx, $rdx, $rsi, $rdi
printf " %lx %lx %lx %lx %lx %lx %lx %lx %x", $r8, $r9, $r10, $r11, $r12, $r13, $r14, $r15, $eflags
printf " %lx %lx %lx %lx\n", ((long *)$rsp)[0], ((long *)$rsp)[1], ((long *)$rsp)[2], (long)counter
end
"#;

/// Commands that make `count` moves, and print the state after each.
fn moves(command: &str, count: usize) -> String {
    format!("set $left = {count}\nwhile $left-- > 0\n{command}\nstate\nend\n")
}

fn states(answer: &str) -> Vec<&str> {
    answer.lines().filter(|line| line.starts_with("state ")).collect()
}

/// The program has a data race, so any shift of a context switch shows in its counter.
#[test(full)]
fn a_racy_program_has_the_same_states_in_both_directions() {
    let count = repetitions(5, 60);
    for level in ["serial", "sync"] {
        let sandbox = recorded("debugger/racing.c", &format!("$RELIVE record -q --level {level} -o trace ./program"));
        let forth =
            format!("{STATE}break milestone\ncontinue\nstate\n{}{}", moves("continue", count), moves("stepi", count));
        std::fs::write(sandbox.path("forth"), forth).unwrap();
        std::fs::write(sandbox.path("back"), moves("reverse-stepi", count) + &moves("reverse-continue", count))
            .unwrap();
        let [forth, back] = connect(&sandbox, ["source forth", "source back"]);
        let mut expected = states(&forth);
        assert_eq!(expected.len(), 2 * count + 1, "{forth}");
        expected.pop();
        expected.reverse();
        assert_eq!(states(&back), expected, "at level {level}");
    }
}

#[test(full)]
fn each_thread_of_a_checkpoint_keeps_its_rights_to_protection_keys() {
    for recorder in [SERIAL, SYSCALL] {
        let sandbox = recorded("debugger/key_rights.c", recorder);
        if sandbox.shell("./program").status != Some(0) {
            relive_testing::runner::skip("needs protection keys");
        }
        // After a change to the process, the server goes on from a checkpoint.
        let commands = ["break midway", "break finished", "run", "print rights = 7", "continue", "print rights"];
        let [.., rights] = debug(&sandbox, commands);
        expect(&rights, &["$2 = 2\n"]);
    }
}
