//! Tests the gdb server with a real gdb: `relive replay --serve`, and `--gdb` on a trace with inputs.

mod backwards;
mod calls;
mod children;
mod clients;
mod core_files;
mod editor;
mod forwards;
mod other_debuggers;
mod printed;
mod processes;
mod scripts;
mod signals;
mod stops;
mod thread_names;
mod time;

use relive_testing::needs;
use relive_testing::sandbox::Sandbox;
use std::path::Path;

/// A sandbox in which the guest `source` is built as `./program`, and `recorder` has made `./trace` of it.
fn recorded(source: &str, recorder: &str) -> Sandbox {
    needs::GDB.require();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../guests").join(source);
    let compiler = match source.extension().and_then(|kind| kind.to_str()) {
        Some("rs") => "rustc --edition 2024",
        Some("cpp") => "g++",
        // gdb 13 makes a reverse step for each column of a line.
        _ => "gcc -gno-column-info -pthread -D_GNU_SOURCE",
    };
    let sandbox = Sandbox::new();
    let run = sandbox.shell(&format!("{compiler} -g '{}' -o program && {recorder}", source.display()));
    assert!(sandbox.path("trace/manifest.json").exists(), "{run:?}");
    sandbox
}

const PRELOADED: &str = "$RELIVE record -q --level preloaded -o trace ./program";
const PARALLEL: &str = "$RELIVE record -q --level sync -o trace ./program";
const HUNT: &str = "$RELIVE hunt --seed 1 -j2 -o trace ./program";
const SERIAL: &str = "$RELIVE record -q --level serial -o trace ./program";
const SYSCALL: &str = "$RELIVE record -q --level syscall -o trace ./program";

/// Shell words with which gdb runs `commands`, and prints a mark before each. `option` introduces a command.
fn marked(option: &str, commands: &[&str]) -> String {
    let words: Vec<_> = commands.iter().map(|command| format!(r"{option} 'echo >>>\n' {option} '{command}'")).collect();
    words.join(" ")
}

/// What each command has printed.
fn answers<const N: usize>(output: &str) -> [String; N] {
    let parts: Vec<String> = output.split(">>>\n").skip(1).map(str::to_owned).collect();
    parts.try_into().unwrap_or_else(|_| panic!("gdb did not run {N} commands:\n{output}"))
}

/// Runs `commands` under `relive replay --gdb` with `flags`.
fn debug_with<const N: usize>(sandbox: &Sandbox, flags: &str, commands: [&str; N]) -> [String; N] {
    needs::GDB.require();
    let commands = marked("--gdb-command", &commands);
    answers(&sandbox.shell(&format!("$RELIVE replay trace {flags} --gdb --gdb-batch {commands} 2>&1")).stdout)
}

fn debug<const N: usize>(sandbox: &Sandbox, commands: [&str; N]) -> [String; N] {
    debug_with(sandbox, "", commands)
}

/// Starts the server on `./socket` in the background, and waits until it is ready.
const SERVE: &str = "$RELIVE replay trace --serve socket 2> said & server=$!
    until grep -qs 'target extended-remote' said; do kill -0 $server || exit; sleep 0.02; done";

/// Runs `commands` in a gdb that connects to `relive replay --serve`.
fn connect<const N: usize>(sandbox: &Sandbox, commands: [&str; N]) -> [String; N] {
    needs::GDB.require();
    let gdb = format!("gdb -batch -ex 'target extended-remote ./socket' {}", marked("-ex", &commands));
    let run = sandbox.shell(&format!("{SERVE}\n{gdb} 2>&1; wait $server"));
    assert_eq!(run.status, Some(0), "{run:?}");
    answers(&run.stdout)
}

#[track_caller]
fn expect(answer: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| answer.contains(part)), "expected {parts:?} in:\n{answer}");
}
