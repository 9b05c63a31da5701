//! Breakpoints, steps and watchpoints in the usual direction, and what gdb sees of the process.

use super::{PARALLEL, PRELOADED, SERIAL, SERVE, connect, debug, debug_with, expect, recorded};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

#[test(full)]
fn gdb_sees_no_symbol_and_no_frame_of_relive() {
    for recorder in [PARALLEL, SERIAL] {
        let sandbox = recorded("debugger/locked.c", recorder);
        let [set, hit, stacks] = debug(&sandbox, ["break add", "run", "thread apply all bt"]);
        expect(&set, &["locked.c, line 11"]);
        expect(&hit, &["hit Breakpoint 1, add (amount="]);
        expect(&stacks, &[" in work (", " main () at "]);
        // A clone is usually called relive, and the guest's source is in it.
        let stacks = stacks.replace(env!("CARGO_MANIFEST_DIR"), "");
        assert!(!stacks.contains("relive") && !stacks.contains("??"), "{stacks}");
    }
}

#[test(full)]
fn a_step_passes_over_an_intercepted_call() {
    for recorder in [PARALLEL, PRELOADED] {
        let sandbox = recorded("debugger/locked.c", recorder);
        let [_, _, lock, _, _, print, end] =
            debug(&sandbox, ["tbreak add", "run", "step", "tbreak locked.c:32", "continue", "step", "continue"]);
        expect(&lock, &["12\t    total = total"]);
        expect(&print, &["33\t    return 0;"]);
        expect(&end, &["exited normally"]);
    }
}

#[test(full)]
fn a_second_run_repeats_the_first() {
    for recorder in [PARALLEL, SERIAL] {
        let sandbox = recorded("debugger/locked.c", recorder);
        let output = sandbox.relive(["replay", "trace"]).stdout;
        for run in debug(&sandbox, ["run", "run", "run"]) {
            expect(&run, &[&output, "exited normally"]);
        }
    }
}

#[test(full)]
fn a_breakpoint_has_a_condition_and_is_hit_once_for_each_call_of_a_parallel_recording() {
    let sandbox = recorded("debugger/locked.c", "$RELIVE record -q --level sync -o trace ./program");
    let [.., end, counts] =
        connect(&sandbox, ["break add if amount == 2", "ignore 1 100", "continue", "info breakpoints"]);
    expect(&end, &["exited normally"]);
    expect(&counts, &["already hit 5 times"]);
}

#[test(full)]
fn the_program_behind_a_wrapper_and_a_selected_process_can_be_debugged() {
    let sandbox = recorded("debugger/locked.c", "$RELIVE record -q -o trace sh -c 'exec ./program'");
    expect(&debug(&sandbox, ["break work", "run"])[1], &["hit Breakpoint 1, work ("]);
    let sandbox = recorded("debugger/locked.c", "$RELIVE record -q --level serial -o trace sh -c './program; true'");
    expect(&debug_with(&sandbox, "--process 1", ["break work", "continue"])[1], &["hit Breakpoint 1, work ("]);
}

#[test(full)]
fn watchpoints_see_system_calls_libc_and_reads_and_are_not_limited_to_four() {
    let sandbox = recorded("debugger/watched.c", &format!("echo text | {SERIAL}"));
    let [_, _, _, call, libc, read] =
        debug(&sandbox, ["watch input", "watch block[3000]", "rwatch block[4000]", "run", "continue", "continue"]);
    expect(&call, &[r#"New value = "text"#]);
    expect(&libc, &["New value = 7", "memset"]);
    expect(&read, &["read watchpoint 3", "Value = 7"]);
    let watches = (0..5).map(|index| format!("watch cells[{index}]\n")).collect::<Vec<_>>().concat();
    std::fs::write(sandbox.path("watches"), watches).unwrap();
    let [.., fifth] = debug(&sandbox, ["source watches", "run", "continue", "continue", "continue", "continue"]);
    expect(&fifth, &["Hardware watchpoint 5: cells[4]", "New value = 5"]);
}

#[test(full)]
fn a_loaded_library_gets_its_breakpoints_and_a_crash_stops_the_process() {
    let sandbox = recorded("debugger/watched.c", &format!("echo text | {SERIAL}"));
    let commands = [
        "set breakpoint pending on",
        "break cbrt",
        "run",
        "finish",
        "print $xmm0.v2_double[0]",
        "continue",
        "bt",
        "continue",
    ];
    let [_, _, hit, _, result, crash, stack, end] = debug(&sandbox, commands);
    expect(&hit, &["Breakpoint 1", "cbrt"]);
    expect(&result, &[" = 2\n"]);
    expect(&crash, &["received signal SIGABRT"]);
    expect(&stack, &["abort", "watched.c:30"]);
    assert!(!crash.contains("relive"), "{crash}");
    expect(&end, &["terminated with signal SIGABRT"]);
}

#[test(full)]
fn gdb_sees_the_original_code_and_its_changes_do_not_reach_the_replay() {
    let sandbox = recorded("debugger/locked.c", SERIAL);
    let commands = [
        "tbreak add",
        "run",
        "disassemble write",
        "set var total = 5",
        "set var $rax = 5",
        "print total + $rax",
        "continue",
    ];
    let [_, _, code, _, _, changed, end] = debug(&sandbox, commands);
    let from_file = sandbox.shell("gdb -batch -ex 'tbreak add' -ex run -ex 'disassemble write' ./program").stdout;
    let calls = |listing: &str| listing.matches("syscall").count();
    assert!(calls(&code) > 0 && calls(&code) == calls(&from_file), "{code}");
    expect(&changed, &[" = 10\n"]);
    expect(&end, &["relive: the changes to the process are discarded"]);
    expect(&end, &[&sandbox.relive(["replay", "trace"]).stdout, "exited normally"]);
}

#[test(full)]
fn each_thread_has_its_own_thread_local_variables() {
    let sandbox = Sandbox::new();
    sandbox.build_with(
        "program",
        "#include <errno.h>\n#include <pthread.h>\n__thread int own = 1;\nvoid here(void) {}\n\
         void *run(void *it) { own = 2; errno = 42; here(); return it; }\n\
         int main(void) { pthread_t id; own = 3; pthread_create(&id, 0, run, 0); return pthread_join(id, 0); }\n",
        &["-g", "-O0"],
    );
    sandbox.shell(SERIAL);
    let [_, _, second, in_libc, first] =
        debug(&sandbox, ["break here", "run", "print own", "print (int)errno", "thread apply 1 print own"]);
    expect(&second, &[" = 2\n"]);
    expect(&in_libc, &[" = 42\n"]);
    expect(&first, &[" = 3\n"]);
}

#[test(full)]
fn an_early_exit_with_the_recorded_status_is_a_divergence() {
    needs::GDB.require();
    let sandbox = Sandbox::new();
    let source = |locks: u32| {
        format!(
            "#include <pthread.h>\n#include <unistd.h>\npthread_mutex_t mutex;\nint main(void) {{\n\
             for (int i = 0; i < {locks}; i++) pthread_mutex_lock(&mutex), pthread_mutex_unlock(&mutex);\n_exit(0); }}\n"
        )
    };
    sandbox.build("program", &source(5));
    sandbox.shell("$RELIVE record -q --level sync -o trace ./program");
    sandbox.build("program", &source(2));
    let serve = SERVE.replace("--serve", "--allow-rebuilt --serve");
    for movement in ["", "-ex 'monitor goto end'", "-ex 'monitor goto 999999999:1'"] {
        let gdb = format!("gdb -batch -ex 'target extended-remote ./socket' {movement} -ex continue");
        let run = sandbox.shell(&format!("rm -f said; {serve}\n{gdb}; wait $server; echo status $?; cat said"));
        expect(&run.stdout, &["diverged: thread 0, it ended after", "status 125\n"]);
    }
}

#[test(full)]
fn a_core_file_has_the_threads_and_the_memory() {
    let sandbox = recorded("debugger/owners.c", PRELOADED);
    let [.., saved] = debug(&sandbox, ["tbreak milestone", "run", "gcore saved"]);
    expect(&saved, &["Saved corefile"]);
    let read =
        sandbox.shell("gdb -batch program saved -ex 'thread apply all bt' -ex 'print recursive.__data.__count' 2>&1");
    expect(&read.stdout, &["milestone ()", " work (", "$1 = 1\n"]);
    assert!(!read.stdout.contains("Thread 3"), "{read:?}");
}

#[test(full)]
fn the_server_opens_no_file_that_the_process_has_not_mapped() {
    let sandbox = recorded("debugger/locked.c", SERIAL);
    let commands = ["remote get trace/manifest.json a", "remote get /proc/1/environ b", "remote put program c"];
    let [other, environment, written] = connect(&sandbox, commands);
    expect(&other, &["No such file"]);
    expect(&environment, &["No such file"]);
    expect(&written, &["Read-only file system"]);
}

#[test(full)]
fn gdb_gets_its_own_options() {
    let sandbox = recorded("debugger/locked.c", SERIAL);
    let commands = r"printf '%s\n' '-break-insert add' -exec-run '-data-evaluate-expression total' -gdb-exit";
    sandbox.relive(["record", "./program"]);
    for trace in ["trace", ""] {
        let run = sandbox.shell(&format!("{commands} | $RELIVE replay {trace} --gdb -- -i=mi"));
        expect(&run.stdout, &[r#"*stopped,reason="breakpoint-hit""#, r#"^done,value="0""#]);
    }
}

#[test(full)]
fn with_ptrace_gdb_stops_in_a_function_that_relive_replaces() {
    let sandbox = recorded("debugger/locked.c", PARALLEL);
    let commands = ["set breakpoint pending on", "break pthread_join", "run", "bt"];
    let [.., stack] = debug_with(&sandbox, "--ptrace", commands);
    expect(&stack, &["pthread_join", "locked.c:31"]);
}
