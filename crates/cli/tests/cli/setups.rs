//! Tests that relive's verdict is true on unusual set-ups: odd cache directories, low limits, and system calls that its
//! table lacks or denies.

mod caches;
mod calls;
mod partial;

use relive_testing::needs;
use relive_testing::sandbox::{Run, Sandbox};
use std::path::Path;

/// A sandbox with the program built from `guests/verdicts/setups/NAME.c`.
fn sandbox_with(name: &str) -> Sandbox {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../guests/verdicts/setups/{name}.c"));
    let sandbox = Sandbox::new();
    sandbox.build_with(name, &std::fs::read_to_string(source).unwrap(), &["-D_GNU_SOURCE", "-Wall", "-Werror"]);
    sandbox
}

/// Checks the exit status, and that stdout and stderr together contain each of `words`.
#[track_caller]
fn expect(run: &Run, status: i32, words: &[&str]) {
    // Reports wrap their lines.
    let text = format!("{} {}", run.stdout, run.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(run.status, Some(status), "{text}");
    for word in words {
        assert!(text.contains(word), "no {word:?} in: {text}");
    }
}

#[test(full)]
fn recorded_variables_reach_gdb_without_appearing_on_a_command_line() {
    const VALUE: &str = "hunter2 'ü' \"$x\" \\ #\nnext line";
    needs::GDB.require();
    let sandbox = Sandbox::new();
    sandbox.build("show", "#include <stdio.h>\nint main(int c, char **v, char **e) { while (*e) puts(*e++); }");
    std::fs::write(sandbox.path("value"), VALUE).unwrap();
    for level in ["", "--order-only"] {
        let record = format!(
            "env -i XDG_CACHE_HOME=$XDG_CACHE_HOME \"A.TOKEN=$(cat value)\" $RELIVE record -q {level} -o t ./show"
        );
        expect(&sandbox.shell(&format!("rm -rf t; {record}")), 0, &["hunter2"]);
        let look = "shell cat /proc/$PPID/cmdline > line";
        let commands = ["--gdb-command", look, "--gdb-command", "run"];
        let debugged = sandbox.relive(["replay", "t", "--gdb", "--gdb-batch"].into_iter().chain(commands));
        expect(&debugged, 0, &["exited normally"]);
        assert!(debugged.stdout.contains(&format!("A.TOKEN={VALUE}\n")), "{}", debugged.stdout);
        assert!(!debugged.stdout.contains("RELIVE_ENTRY_"), "{}", debugged.stdout);
        let line = std::fs::read_to_string(sandbox.path("line")).unwrap();
        assert!(line.contains("-ex\0run") && !line.contains("hunter2"), "{line}");
    }
}
