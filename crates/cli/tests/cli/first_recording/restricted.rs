//! On a machine that keeps the runtime from working, relive refuses and names the cause.

use super::{GUESTS, run, sandbox_with};
use relive_testing::needs;
use relive_testing::sandbox::Sandbox;

const EXECMEM: &str = "may not make memory executable";
const READV: &str = "process_vm_readv fails";
const OLD: &str = "no Syscall User Dispatch";

/// A sandbox with `./restricted`, and with a program `./p` that needs the serial level.
fn sandbox() -> Sandbox {
    let sandbox = sandbox_with("stop_flags.c", "-DGLOBAL");
    run(&sandbox, &format!("gcc -o restricted {GUESTS}/../environment/restricted.c"));
    sandbox
}

/// Returns the program's output.
#[track_caller]
fn expect_refusal(sandbox: &Sandbox, restriction: &str, arguments: &str, cause: &str) -> String {
    let refused = sandbox.shell(&format!("./restricted {restriction} \"$RELIVE\" {arguments}"));
    assert_eq!(refused.status, Some(125), "{restriction} {arguments}: {refused:?}");
    assert!(refused.stderr.contains(cause) && refused.stderr.lines().count() == 1, "{arguments}: {refused:?}");
    refused.stdout
}

#[test(full)]
fn hunt_record_replay_and_doctor_name_the_restriction() {
    let sandbox = sandbox();
    run(&sandbox, "relive record -o t ./p");
    for (name, cause) in [("execmem", EXECMEM), ("readv", READV), ("writev", "process_vm_writev fails"), ("old", OLD)] {
        for arguments in ["hunt -n 2 ./p", "record --require-inputs ./p"] {
            assert_eq!(expect_refusal(&sandbox, name, arguments, cause), "");
        }
        let examined = sandbox.shell(&format!("./restricted {name} \"$RELIVE\" doctor"));
        assert_eq!(examined.status, Some(1), "{examined:?}");
        assert!(examined.stdout.contains(cause) && !examined.stdout.contains("can be recorded"), "{examined:?}");
        expect_refusal(&sandbox, name, "replay t", cause);
        run(&sandbox, &format!("./restricted {name} \"$RELIVE\" record --order-only true"));
    }
    expect_refusal(&sandbox, "execmem", "record --level sync ./p", EXECMEM);
}

#[test]
fn without_the_translator_only_a_parallel_program_is_recorded() {
    let sandbox = sandbox();
    assert_eq!(expect_refusal(&sandbox, "readv", "record ./p", READV), "");
    run(&sandbox, "./restricted readv \"$RELIVE\" record --level sync true; ./restricted readv \"$RELIVE\" replay");
}

#[test(full)]
fn a_static_program_is_refused_before_it_runs() {
    needs::STATIC_LIBC.require();
    let sandbox = sandbox();
    super::build(&sandbox, "stop_flags.c", "-static");
    for (name, cause) in [("execmem", EXECMEM), ("readv", READV), ("old", OLD)] {
        assert_eq!(expect_refusal(&sandbox, name, "record ./p", cause), "");
    }
}

#[test(full)]
fn a_run_whose_recording_stops_is_no_pass() {
    let sandbox = Sandbox::new();
    let script = "ulimit -f 40000; \"$RELIVE\" hunt -n 2 -- dd if=/dev/urandom of=/dev/null bs=1M count=50 status=none";
    run(&sandbox, "relive record true");
    let hunted = sandbox.shell(script);
    assert_eq!(hunted.status, Some(125), "{hunted:?}");
    assert!(hunted.stderr.contains("recorded only in part") && hunted.stderr.contains("ulimit -f"), "{hunted:?}");
}
