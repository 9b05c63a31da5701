//! Function calls and other changes, which the server throws away.

use super::{HUNT, PARALLEL, SERIAL, debug, debug_with, expect, recorded};

#[test(full)]
fn a_called_function_may_allocate_and_print_and_the_replay_goes_on() {
    for (recorder, flags) in [(PARALLEL, ""), (SERIAL, ""), (SERIAL, "--checkpoint-memory 0")] {
        let sandbox = recorded("debugger/locked.c", recorder);
        let commands = [
            "tbreak 32",
            "run",
            r#"print (int)strlen("abc")"#,
            "print (double)ldexp(1.5, 2)",
            r#"call (int)dprintf(1, "said %d\n", 7)"#,
            "call add(1)",
            "continue",
        ];
        let [_, _, length, real, printed, _, end] = debug_with(&sandbox, flags, commands);
        expect(&length, &[" = 3\n"]);
        expect(&real, &[" = 6\n"]);
        expect(&printed, &["said 7\n"]);
        expect(&end, &[&sandbox.relive(["replay", "trace"]).stdout, "exited normally"]);
        assert!(!end.contains("relive: "), "{end}");
    }
}

#[test(full)]
fn a_call_that_cannot_return_is_undone() {
    let sandbox = recorded("debugger/locked.c", SERIAL);
    let commands = ["tbreak 12", "run", "call add(1)", "call (void)_exit(3)", "bt 1", "continue"];
    let [_, _, blocked, exited, stack, end] = debug(&sandbox, commands);
    expect(&blocked, &["relive: the function waits for another thread"]);
    expect(&exited, &["relive: the function has ended its thread or process"]);
    expect(&stack, &["locked.c:12"]);
    expect(&end, &["exited normally"]);
}

#[test(full)]
fn a_called_function_cannot_change_files() {
    let sandbox = recorded("debugger/locked.c", SERIAL);
    let [.., result] = debug(&sandbox, ["tbreak add", "run", r#"print (int)creat("made", 0600)"#]);
    expect(&result, &[" = -1\n"]);
    assert!(!sandbox.path("made").exists());
}

#[test(full)]
fn functions_can_be_called_at_a_crash_and_in_a_waiting_thread() {
    let sandbox = recorded("demo/eviction.c", HUNT);
    let own = "print (long)pthread_self() == $fs_base";
    let commands = ["run", own, "print (int)strlen((char *)8)", "reverse-stepi", "thread 1", own];
    let [_, crashed, second_crash, back, _, waiting] = debug(&sandbox, commands);
    expect(&crashed, &[" = 1\n"]);
    expect(&second_crash, &["SIGSEGV", "strlen"]);
    expect(&back, &["changes to the process are discarded", "cache[slot]->uses++;"]);
    expect(&waiting, &[" = 1\n"]);
}
