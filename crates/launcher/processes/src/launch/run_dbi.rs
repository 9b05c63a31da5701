//! Runs a program under binary translation, without recording or replaying it.

use crate::launch::{ENV_PRELOAD, Runtime, preload_value};
use crate::program::Program;
use relive_trace::control::{ENV_CONTROL, ENV_LINK, ENV_TRANSLATE};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Replaces this process with the program, which runs under the translator with a tool that inserts no code. So do the
/// programs that inherit its environment. Returns only if `execve` fails.
pub fn become_translated(program: &Program, runtime: &Runtime) -> io::Error {
    let mut command = Command::new(&program.path);
    if let [name, arguments @ ..] = &program.command[..] {
        command.arg0(name).args(arguments);
    }
    let preloaded = preload_value(&runtime.library, std::env::var_os(ENV_PRELOAD).as_deref());
    command.env_remove(ENV_CONTROL).env_remove(ENV_LINK);
    command.env(ENV_PRELOAD, preloaded).env(ENV_TRANSLATE, "1").exec()
}
