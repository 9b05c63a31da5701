//! Stops in intercepted functions, in the unwinder, at system calls and under conditions.

use super::{HUNT, PARALLEL, PRELOADED, SERIAL, debug, debug_with, expect, recorded};

const PENDING: &str = "set breakpoint pending on";

#[test(full)]
fn a_breakpoint_on_an_intercepted_function_is_hit_once_for_each_call_in_both_directions() {
    for recorder in [PARALLEL, PRELOADED] {
        let sandbox = recorded("debugger/locked.c", recorder);
        let [_, _, first, stack, _, _, _, count, _, _, last, caller] = debug(
            &sandbox,
            [
                PENDING,
                "break pthread_mutex_lock",
                "run",
                "bt",
                "ignore 1 100",
                "break locked.c:32",
                "continue",
                "info breakpoints 1",
                "ignore 1 0",
                "reverse-continue",
                "info symbol $rdi",
                "finish",
            ],
        );
        expect(&first, &["Breakpoint 1", "pthread_mutex_lock"]);
        expect(&stack, &["#1 ", "in add (amount=", "locked.c:11"]);
        expect(&count, &["hit 10 times"]);
        expect(&last, &["mutex in section"]);
        expect(&caller, &["total = total * 3"]);
    }
}

#[test(full)]
fn no_hit_is_lost_when_threads_switch_during_the_step_over_a_breakpoint() {
    for recorder in [PARALLEL, SERIAL] {
        let sandbox = recorded("debugger/meeting.c", recorder);
        let [.., forwards, _, both_ways] = debug(
            &sandbox,
            [
                "break main",
                "break meeting.c:23",
                "run",
                "break pthread_barrier_wait",
                "break meeting.c:10",
                "ignore 3 100",
                "ignore 4 100",
                "continue",
                "info breakpoints",
                "reverse-continue",
                "info breakpoints",
            ],
        );
        assert_eq!(forwards.matches("hit 12 times").count(), 2, "{forwards}");
        assert_eq!(both_ways.matches("hit 24 times").count(), 2, "{both_ways}");
    }
}

#[test(full)]
fn a_program_that_was_killed_in_an_endless_loop_stops_there_and_goes_back() {
    for (recorder, ending) in [(PARALLEL, "the recording ends here"), (SERIAL, "received signal SIGTERM")] {
        let killed =
            format!("{{ {recorder} > out & until [ -s out ]; do sleep 0.02; done; sleep 0.3; kill $!; wait; }}");
        let sandbox = recorded("debugger/endless.c", &killed);
        let [end, threads, _, back] = debug(&sandbox, ["run", "info threads", "watch rounds", "reverse-continue"]);
        expect(&end, &[ending]);
        expect(&threads, &["count (unused"]);
        expect(&back, &["Old value", "rounds++"]);
    }
}

#[test(full)]
fn exceptions_and_the_unwinder_can_be_caught() {
    let sandbox = recorded("debugger/thrown.cpp", PARALLEL);
    let [_, _, thrown, _, _, first, _, _, _, back, refused] = debug(
        &sandbox,
        [
            PENDING,
            "catch throw",
            "run",
            "break _Unwind_RaiseException",
            "continue",
            "bt",
            "continue",
            "reverse-continue",
            "break _dl_deallocate_tls",
            "bt",
            "continue",
        ],
    );
    expect(&thrown, &["exception thrown"]);
    for stack in [first, back] {
        expect(&stack, &["_Unwind_RaiseException", "(code=1)"]);
    }
    expect(&refused, &["relive: the replay cannot stop at"]);
}

#[test(full)]
fn system_calls_are_caught_and_a_signal_has_its_details() {
    let sandbox = recorded("debugger/closed_twice.c", HUNT);
    let [_, info, _, returned, result, entered, stack, again] = debug(
        &sandbox,
        [
            "run",
            "p $_siginfo.si_signo",
            "catch syscall close",
            "reverse-continue",
            "p $rax",
            "reverse-continue",
            "bt",
            "continue",
        ],
    );
    expect(&info, &["= 6"]);
    expect(&returned, &["returned from syscall close"]);
    expect(&result, &["$2 = 0"]);
    expect(&entered, &["call to syscall close"]);
    expect(&stack, &["closed_twice.c:"]);
    expect(&again, &["returned from syscall close"]);
}

#[test(full)]
fn conditions_and_loops_within_a_line_need_few_packets() {
    let sandbox = recorded("debugger/rounds.c", PARALLEL);
    let [_, _, _, forwards, after, backwards, before, _, found] = debug(
        &sandbox,
        [
            "tbreak 15",
            "run",
            "set debug remote 1",
            "next",
            "p total",
            "reverse-next",
            "p total",
            "break add if id == 195000",
            "reverse-continue",
        ],
    );
    expect(&after, &["= 200000"]);
    expect(&before, &["$2 = 0"]);
    expect(&found, &["195000"]);
    for log in [forwards, backwards, found] {
        assert!((1..2000).contains(&log.matches("Sending packet").count()), "{log}");
    }
}

#[test(full)]
fn x87_registers_and_real_time_signals_are_shown() {
    let sandbox = recorded("debugger/rounds.c", PARALLEL);
    let [_, _, value, stack, signal] = debug(&sandbox, ["break half", "run", "finish", "info float", "continue"]);
    expect(&value, &["Value returned is $1 = 2.5"]);
    expect(&stack, &["=>R7: Valid", "R6: Empty", "0x037f"]);
    expect(&signal, &["SIG36"]);
}

#[test(full)]
fn a_flag_that_is_set_against_the_timestamps_does_not_hang() {
    let sandbox = recorded("debugger/late_flag.c", "$RELIVE record -q --level sync -o trace ./program");
    let run = sandbox.relive(["replay", "trace", "--one-at-a-time"]);
    assert_eq!(run.status, Some(0), "{run:?}");
    expect(&debug(&sandbox, ["run"])[0], &["exited normally"]);
}

#[test(full)]
fn a_race_of_a_parallel_recording_can_be_left_backwards() {
    let sandbox = recorded("debugger/racing.c", "$RELIVE record -q --level sync -o trace ./program");
    let [second, _, back] = debug_with(&sandbox, "--at-race 1", ["continue", "break main", "reverse-continue"]);
    expect(&second, &["the second access of race 1"]);
    expect(&back, &["Breakpoint 1, main"]);
}

#[test(full)]
fn breakpoints_and_watchpoints_work_in_generated_code_that_has_already_run() {
    let sandbox = recorded("debugger/generated.c", SERIAL);
    let [.., hit, count] = debug(&sandbox, ["break between", "run", "break *increment", "continue", "print counter"]);
    expect(&hit, &["Breakpoint 2"]);
    expect(&count, &["= 1"]);
    let [.., changed, place] =
        debug(&sandbox, ["break between", "run", "watch counter", "continue", "print $pc - (long)increment"]);
    expect(&changed, &["Old value = 1", "New value = 2"]);
    expect(&place, &["0x2"]);
}
