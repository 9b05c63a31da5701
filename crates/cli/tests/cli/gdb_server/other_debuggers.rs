//! conda-forge's gdb, lldb, and gdb as an editor's debug adapter.

use super::scripts::GLOBALS;
use super::{PARALLEL, SERIAL, SERVE, SYSCALL, expect, recorded};
use relive_testing::needs;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn with_newer_debuggers(recorder: &str, script: &str) -> String {
    needs::NEWER_DEBUGGERS.require();
    let sandbox = recorded("debugger/locked.c", recorder);
    let run = sandbox.shell(&format!("PATH='{ROOT}/target/tools/conda/bin':$PATH\n{script}"));
    assert_eq!(run.status, Some(0), "{run:?}");
    run.stdout
}

#[test(full)]
fn a_gdb_without_xml_goes_back() {
    let commands = "-ex 'break 32' -ex run -ex 'watch total' -ex reverse-continue";
    let said = with_newer_debuggers(PARALLEL, &format!("$RELIVE replay trace --gdb -- -batch {commands}"));
    expect(&said, &["Old value", "total = total * 3"]);
}

#[test(full)]
fn lldb_stops_only_at_its_breakpoints_in_both_directions() {
    let commands = "-o 'b locked.c:32' -o continue -o 'b add' -o 'process continue -R' -o bt -o 'breakpoint delete -f' -o 'process continue -F'";
    let said = with_newer_debuggers(SERIAL, &format!("$RELIVE replay trace --lldb -- --batch {commands}"));
    let (_, running) = said.split_once("(lldb) continue").expect(&said);
    expect(
        running,
        &["stop reason = breakpoint 1.1", "stop reason = breakpoint 2.1", "program`work(", "exited with status = 0"],
    );
    assert!(!running.contains("SIGTRAP"), "{said}");
}

#[test(full)]
fn lldb_does_not_stop_at_a_fork() {
    let children = format!("gcc -D_GNU_SOURCE '{ROOT}/guests/debugger/children.c' -o program && {SYSCALL}");
    let said = with_newer_debuggers(&children, "$RELIVE replay trace --lldb -- --batch -o continue");
    expect(&said, &["exited with status = 0"]);
}

#[test(full)]
fn the_debug_adapter_steps_back() {
    let editor = format!("/usr/bin/python3 '{ROOT}/guests/debugger/editor.py' '{ROOT}/editors'");
    let said = with_newer_debuggers(PARALLEL, &format!("{SERVE}\n{editor} && wait $server"));
    assert_eq!(said, "supportsStepBack True\ncontinue 11\nnext 12\nnext 13\nstepBack 12\nreverseContinue 11\n");
}

#[test(full)]
fn the_debug_adapters_script_leaves_no_name_in_gdbs_python() {
    let script = format!("-ex 'python __import__(\"gdb.dap\")' -x '{ROOT}/editors/gdb_step_back.py'");
    let said = with_newer_debuggers(PARALLEL, &format!("gdb -batch -ex '{GLOBALS}' {script} -ex '{GLOBALS}' 2>&1"));
    let lines: Vec<_> = said.lines().collect();
    assert!(lines.len() == 2 && lines[0] == lines[1] && said.contains("'__name__'"), "{said}");
}
