//! The extension for VS Code: its debug adapter alone, and the packaged extension in a real editor.

use relive_testing::sandbox::Sandbox;
use relive_testing::{REPOSITORY, needs};

fn succeed(script: &str) {
    needs::NEWER_DEBUGGERS.require();
    let run = Sandbox::new().shell(script);
    assert_eq!(run.status, Some(0), "{}\n{}", run.stdout, run.stderr);
}

#[test(full)]
fn a_launch_stops_at_the_failure_or_says_what_is_wrong() {
    needs::PYTHON.require();
    needs::program("node").require();
    succeed(&format!("/usr/bin/python3 '{REPOSITORY}/guests/debugger/launch.py'"));
}

#[test(long)]
fn vs_code_steps_back_from_a_crash() {
    for need in [needs::CODE_SERVER, needs::VSCE, needs::BROWSER, needs::NAMESPACES, needs::program("ip")] {
        need.require();
    }
    // The editor asks for no password, so it gets a loopback interface of its own.
    let isolated = "unshare --net --map-root-user sh -c 'ip link set lo up && exec \"$@\"' sh";
    let script = format!("node '{REPOSITORY}/guests/debugger/vscode.cjs'");
    succeed(&format!("NODE_PATH='{REPOSITORY}/target/web/node_modules' {isolated} {script}"));
}
