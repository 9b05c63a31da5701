//! A wrapped test keeps its verdict on a small disk that it shares with its trace.

use super::KEEP;
use relive_testing::needs;
use relive_testing::site::Site;

/// Runs `script` in a folder on a file system of `size`, which also has the traces, and returns relive's messages.
fn passes_on(size: &str, site: &Site, script: &str) -> String {
    needs::NAMESPACES.require();
    let start =
        "set -e; mkdir -p small; mount -t tmpfs -o size=$1 none small; cd small; export RELIVE_TRACE_DIR=$PWD/store";
    site.write("script", &format!("{start}\n{script}"));
    site.run(&format!("unshare -rm sh script {size}")).expect_code(0).stderr
}

#[test(full)]
fn large_inputs_leave_space_for_the_test() {
    for level in ["serial", "sync"] {
        let test = "dd if=/dev/urandom of=/dev/null bs=64K count=1024 status=none && fallocate -l 32M result";
        let said = passes_on("48m", &Site::new(), &format!("{KEEP} --level {level} -- sh -c '{test}'"));
        assert!(said.contains("no space left for the trace"), "{said}");
    }
}

#[test(full)]
fn many_processes_leave_space_for_the_test() {
    let test =
        "for n in $(seq 30); do sleep 100 & all=\"$all $!\"; done; fallocate -l 12M result; s=$?; kill $all; exit $s";
    passes_on("24m", &Site::new(), &format!("{KEEP} -- sh -c '{test}'"));
}

#[test(full)]
fn the_copy_of_a_new_program_leaves_space_for_the_test() {
    let test = "cp /bin/true built && fallocate -l 20M built && ./built && fallocate -l 20M result";
    passes_on("48m", &Site::new(), &format!("{KEEP} -- sh -c '{test}'"));
}

#[test(full)]
fn a_test_runs_unrecorded_on_a_disk_that_is_nearly_full() {
    let said = passes_on("4m", &Site::new(), &format!("{KEEP} -- fallocate -l 4000K result"));
    assert!(said.contains("the test runs unrecorded") && said.contains("nearly full"), "{said}");
}

#[test(full)]
fn a_small_trace_is_kept_on_a_small_disk() {
    let script = format!("! {KEEP} -- sh -c 'echo out; false'; test \"$(relive replay)\" = out");
    assert!(!passes_on("48m", &Site::new(), &script).contains("space"));
}
