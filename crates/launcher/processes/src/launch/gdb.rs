//! Builds the gdb command lines for debugging a replay. Only the program gets the preloaded library and the recorded
//! environment; gdb does not.
//!
//! The environment may hold secrets, and any user can read a command line. So each entry travels as the value of a
//! numbered carrier variable in gdb's own environment, and command lines hold only the names of the carriers.

use crate::launch::{ENV_PRELOAD, Launch};
use relive_trace::control::ENV_CONTROL;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::process::Command;

/// Makes gdb pass on the signals through which the runtime intercepts system calls (`SIGSYS`) and nondeterministic
/// instructions (`SIGILL`).
const PASS_RUNTIME_SIGNALS: &str = "handle SIGSYS SIGILL nostop noprint pass";

/// The name of a carrier variable, without its number.
const CARRIER: &str = "RELIVE_ENTRY_";

/// The user's options for running gdb.
#[derive(Clone, Copy, Debug)]
pub struct Debugger<'a> {
    /// gdb commands to run at startup, or once the race is reached.
    pub commands: &'a [String],
    /// Exit gdb after running `commands`.
    pub batch: bool,
    /// Further options for gdb's command line.
    pub options: &'a [OsString],
    /// The trace is packed, so gdb must run none of its files.
    pub is_packed: bool,
}

/// Returns the command that starts gdb on the program of `launch`.
///
/// gdb starts the program through a shell and an exec wrapper, which is `env` or the stage-0 loader. So neither gdb nor
/// the shell has the runtime preloaded, and arguments with spaces stay intact. gdb counts the exec traps up to the
/// program's. The stage-0 loader takes the place of `env`, and raises a trap of its own in place of the program's once
/// everything is mapped.
///
/// The process knows its libraries by their recorded paths. For a packed trace those are found under `root`.
///
/// The stage-0 loader follows `#!` lines itself, so gdb can be given the `executable` that has the symbols.
pub fn command(
    launch: &Launch<'_>,
    executable: &Path,
    root: Option<&Path>,
    script: Option<&Path>,
    debugger: &Debugger<'_>,
) -> Command {
    let mut gdb = Command::new("gdb");
    gdb.arg("-q");
    if let Some(root) = root {
        set_root(&mut gdb, root, launch.library.parent().unwrap_or(Path::new("/")));
    }
    let carriers = carry(&mut gdb, entries(launch));
    let words = match &launch.start {
        Some(start) => start.wrapper(launch, &carriers),
        None => env_wrapper(&carriers),
    };
    set_wrapper(&mut gdb, words);
    gdb.args(["-ex", PASS_RUNTIME_SIGNALS]);
    add_commands(&mut gdb, script, debugger);
    match launch.folder {
        // An empty entry of `PATH` or `PYTHONPATH` would find the trace's files in gdb's working directory.
        Some(folder) if debugger.is_packed => _ = gdb.arg("-iex").arg(set("cwd", folder)),
        Some(folder) => _ = gdb.current_dir(folder),
        None => {}
    }
    let program = if launch.start.is_some() { executable } else { launch.path };
    gdb.arg("--args").arg(program).args(launch.command.iter().skip(1));
    gdb
}

/// Makes gdb look for libraries under `root`, and for the runtime library in the folder `own`.
pub fn set_root(gdb: &mut Command, root: &Path, own: &Path) {
    gdb.arg("-iex").arg(set("sysroot", root)).arg("-iex").arg(set("solib-search-path", own));
}

fn set(name: &str, value: &Path) -> OsString {
    let mut line = OsString::from(format!("set {name} "));
    line.push(value);
    line
}

/// Returns the command that attaches gdb to process `pid`. `program` is passed explicitly, because the kernel reports
/// the stage-0 loader as the executable.
pub fn attach(pid: u32, program: Option<&Path>, script: Option<&Path>, debugger: &Debugger<'_>) -> Command {
    let mut gdb = Command::new("gdb");
    gdb.arg("-q");
    if let Some(program) = program {
        gdb.arg(program);
    }
    gdb.arg("-p").arg(pid.to_string()).args(["-ex", PASS_RUNTIME_SIGNALS]);
    add_commands(&mut gdb, script, debugger);
    gdb
}

/// Adds the commands of `script`, then the user's commands, then `-batch` if requested, then the user's options.
pub fn add_commands(gdb: &mut Command, script: Option<&Path>, debugger: &Debugger<'_>) {
    if debugger.is_packed {
        // Many users trust all folders. This runs after their `.gdbinit`, and before gdb opens a file of the trace.
        gdb.args(["-iex", "set auto-load off"]);
    }
    if let Some(script) = script {
        gdb.arg("-x").arg(script);
    }
    for command in debugger.commands {
        gdb.arg("-ex").arg(command);
    }
    if debugger.batch {
        gdb.arg("-batch");
    }
    gdb.args(debugger.options);
}

/// The program's environment as `NAME=value`, sorted by name as [`Launch::start`] passes it.
fn entries(launch: &Launch<'_>) -> Vec<OsString> {
    let mut variables: BTreeMap<OsString, OsString> = launch.environment.unwrap_or_default().iter().cloned().collect();
    let preloaded = launch.preload_value(variables.get(OsStr::new(ENV_PRELOAD)).map(OsString::as_os_str));
    variables.extend([(ENV_PRELOAD.into(), preloaded), (ENV_CONTROL.into(), launch.control.into())]);
    variables.into_iter().map(|(name, value)| [name, value].join(OsStr::new("="))).collect()
}

/// Puts each `NAME=value` into a carrier variable of gdb's environment. Returns the carriers' names.
pub fn carry(gdb: &mut Command, entries: Vec<OsString>) -> Vec<OsString> {
    let names: Vec<OsString> = (0..entries.len()).map(|index| format!("{CARRIER}{index}").into()).collect();
    gdb.envs(names.iter().zip(entries));
    names
}

/// Returns an exec wrapper that gives the program exactly the carried entries. `env -S` expands each `${NAME}` to one
/// argument inside its own process, before `-i` takes effect.
pub fn env_wrapper(carriers: &[OsString]) -> Vec<OsString> {
    let entries: Vec<String> = carriers.iter().map(|name| format!("${{{}}}", name.display())).collect();
    vec!["env".into(), "-S".into(), format!("-i -- {}", entries.join(" ")).into()]
}

/// Makes gdb start the program through `words`.
pub fn set_wrapper(gdb: &mut Command, words: Vec<OsString>) {
    let mut line = b"set exec-wrapper".to_vec();
    for word in words {
        line.push(b' ');
        quote(word.as_bytes(), &mut line);
    }
    // Force `/bin/sh`, because the user's shell may read startup files that change the environment.
    gdb.arg("-ex").arg(OsString::from_vec(line)).env("SHELL", "/bin/sh");
}

/// Appends `text` to `line` in single quotes for a shell. Only the quote character itself needs escaping.
fn quote(text: &[u8], line: &mut Vec<u8>) {
    line.push(b'\'');
    for &byte in text {
        match byte {
            b'\'' => line.extend_from_slice(b"'\\''"),
            byte => line.push(byte),
        }
    }
    line.push(b'\'');
}

#[cfg(test)]
mod tests {
    use super::{Debugger, PASS_RUNTIME_SIGNALS, command};
    use crate::launch::Launch;
    use std::path::Path;

    #[test]
    fn only_the_program_is_preloaded_and_its_environment_is_on_no_command_line() {
        let environment = [("A".into(), "it's $x".into()), ("LD_PRELOAD".into(), "/m.so".into())];
        let launch = Launch {
            path: Path::new("/p"),
            command: &["p".into(), "a b".into()],
            environment: Some(&environment),
            folder: None,
            library: Path::new("/l.so"),
            control: Path::new("/c"),
            capture: false,
            silent: false,
            output: None,
            start: None,
            confinement: None,
        };
        let debugger = Debugger { commands: &["run".to_owned()], batch: true, options: &[], is_packed: false };
        let gdb = command(&launch, Path::new("/e"), None, None, &debugger);
        let arguments: Vec<_> = gdb.get_args().map(|argument| argument.to_str().unwrap()).collect();
        let wrapper = "set exec-wrapper 'env' '-S' '-i -- ${RELIVE_ENTRY_0} ${RELIVE_ENTRY_1} ${RELIVE_ENTRY_2}'";
        assert_eq!(
            arguments,
            ["-q", "-ex", wrapper, "-ex", PASS_RUNTIME_SIGNALS, "-ex", "run", "-batch", "--args", "/p", "a b"]
        );
        let values: Vec<_> = gdb.get_envs().filter_map(|(_, value)| value?.to_str()).collect();
        assert_eq!(values, ["A=it's $x", "LD_PRELOAD=/l.so:/m.so", "RELIVE_CONTROL=/c", "/bin/sh"]);
        assert!(gdb.get_envs().all(|(name, _)| name != "LD_PRELOAD"));
    }
}
