//! Stops before the program's signal handlers.

use super::{PARALLEL, SERIAL, SYSCALL, debug, expect, recorded};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

const FAULT: &[&str] = &["received signal SIGSEGV", "*(volatile int *)24 = 1"];

fn stops_in_both_directions(recorder: &str) {
    let sandbox = recorded("debugger/handled.c", recorder);
    let [fault, address, call, raised, count, _, timer, stack, back, first, start, again, handler, _, _, end] = debug(
        &sandbox,
        [
            "run",
            "print $_siginfo._sifields._sigfault.si_addr",
            "print twice(21)",
            "continue",
            "print twice(handled)",
            "catch signal SIGALRM",
            "continue",
            "bt",
            "reverse-continue",
            "reverse-continue",
            "reverse-continue",
            "continue",
            "step",
            "continue",
            "delete",
            "continue",
        ],
    );
    for stop in [fault, first, again] {
        expect(&stop, FAULT);
    }
    expect(&address, &["= (void *) 0x18\n"]);
    expect(&call, &["= 42\n"]);
    expect(&raised, &["received signal SIGUSR1"]);
    expect(&count, &["= 2\n"]);
    expect(&timer, &["Catchpoint 1 (signal SIGALRM)"]);
    expect(&stack, &["await_timer ()", "in main ()"]);
    expect(&back, &["received signal SIGUSR1"]);
    expect(&start, &["No more reverse-execution history"]);
    expect(&handler, &["recover (number="]);
    expect(&end, &["handled 3\n", "exited normally"]);
}

#[test(full)]
fn a_handled_signal_stops_a_parallel_recording() {
    stops_in_both_directions(PARALLEL);
}

#[test(full)]
fn a_handled_signal_stops_a_serial_recording() {
    stops_in_both_directions(SERIAL);
    stops_in_both_directions(SYSCALL);
}

#[test(full)]
fn handle_decides_which_signals_stop() {
    let sandbox = recorded("debugger/handled.c", SERIAL);
    let [_, _, _, passed, _, back] = debug(
        &sandbox,
        [
            "handle SIGSEGV noprint",
            "handle SIGUSR1 nostop print",
            "break printf",
            "run",
            "handle SIGSEGV stop",
            "reverse-continue",
        ],
    );
    expect(&passed, &["received signal SIGUSR1", "Breakpoint 1"]);
    assert!(!passed.contains("SIGSEGV") && !passed.contains("SIGALRM"), "{passed}");
    expect(&back, FAULT);
}

#[test(full)]
fn a_signal_that_interrupts_a_wait_is_shown_at_the_programs_call() {
    let sandbox = recorded("debugger/woken.c", PARALLEL);
    let [_, _, stack, call, end] = debug(&sandbox, ["handle SIGALRM stop", "run", "bt", "print twice(21)", "continue"]);
    expect(&stack, &["in main ()"]);
    assert!(!stack.contains("?? ()"), "{stack}");
    expect(&call, &["= 42\n"]);
    expect(&end, &["exited normally"]);
}

#[test(full)]
fn a_nil_pointer_stops_a_go_program() {
    needs::program("go").require();
    let sandbox = Sandbox::new();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../../guests/debugger/nil_pointer.go");
    let cache = concat!(env!("CARGO_TARGET_TMPDIR"), "/go-cache");
    let build = format!("GOCACHE='{cache}' GOPATH=$PWD/go go build -o program '{source}'");
    let run = sandbox.shell(&format!("{build} && $RELIVE record -q -o trace ./program"));
    assert_eq!(run.status, Some(2), "{run:?}");
    let [fault, _, panic, back] = debug(&sandbox, ["run", "break runtime.gopanic", "continue", "reverse-continue"]);
    expect(&panic, &["Breakpoint 1"]);
    for stop in [fault, back] {
        expect(&stop, &["received signal SIGSEGV", "*target = 1"]);
    }
}
