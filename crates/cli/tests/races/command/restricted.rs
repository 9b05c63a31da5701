//! `relive races` and `relive doctor` on machines that restrict the address space or system calls.

use super::{build_tally, races};
use relive_testing::sandbox::{Run, Sandbox};

const NO_VM_READV: &str = include_str!("../../../../../guests/environment/no_vm_readv.c");

fn limited(sandbox: &Sandbox, gib: u64, arguments: &str) -> Run {
    sandbox.shell(&format!("ulimit -v {}; \"$RELIVE\" {arguments}", gib << 20))
}

#[test(full)]
fn an_address_space_limit_is_named_unless_it_is_large_enough() {
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    sandbox.relive(["record", "-q", "--", "./tally"]);
    // The first limit is refused at once. The second leaves no room for the second thread.
    for gib in [8, 40] {
        let cause = format!("the address space is limited to {gib} GiB");
        let failed = limited(&sandbox, gib, "races -q");
        assert_eq!(failed.status, Some(125), "{failed:?}");
        assert!(failed.stderr.contains(&cause) && failed.stderr.ends_with("`ulimit -v unlimited`"), "{failed:?}");
        assert!(limited(&sandbox, gib, "doctor").stdout.contains(&cause));
    }
    // The largest history fits into the second limit, but would leave no room for the three threads.
    for gib in [100, 140] {
        let found = limited(&sandbox, gib, "races -q");
        assert!(races(&found).starts_with("1 data race\n") && found.stderr.is_empty(), "{found:?}");
    }
}

#[test]
fn a_forbidden_process_vm_readv_is_named() {
    let sandbox = Sandbox::new();
    build_tally(&sandbox);
    sandbox.build("no_vm_readv", NO_VM_READV);
    let cause = "process_vm_readv fails (Operation not permitted)";
    let failed = sandbox.shell("./no_vm_readv \"$RELIVE\" races -q --live -- ./tally");
    assert_eq!(failed.status, Some(125), "{failed:?}");
    assert!(failed.stderr.contains(cause), "{failed:?}");
    assert!(sandbox.shell("./no_vm_readv \"$RELIVE\" doctor").stdout.contains(cause));
    assert!(!sandbox.relive(["doctor"]).stdout.contains(cause));
}
