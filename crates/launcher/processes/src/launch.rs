//! Starts a program with the runtime library preloaded.
//!
//! Recording and replay both start the program through this module, so they use the same loader and get the same
//! address layout.

pub mod confined;
pub mod gdb;
pub mod inherited;
pub mod loading;
pub mod prelink;
pub mod run_dbi;
pub mod signals;
pub mod starter;
pub mod supervise;

use crate::syscalls::{ADDR_NO_RANDOMIZE, QUERY_PERSONALITY, personality};
use relive_trace::control::{ENV_CONTROL, ENV_LINK};
use starter::{StackLimit, Start};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The variable that names preloaded libraries.
pub const ENV_PRELOAD: &str = "LD_PRELOAD";

/// The paths of relive's own files that run inside a recorded program.
#[derive(Clone, Debug)]
pub struct Runtime {
    /// The library to preload.
    pub library: PathBuf,
    /// The stage-0 loader, which maps the program at fixed addresses.
    pub starter: PathBuf,
}

impl Runtime {
    /// The hash of the library's contents, which its name has before the first dot.
    pub fn hash(&self) -> String {
        let name = self.library.file_prefix().unwrap_or_default().to_string_lossy();
        name.rsplit('-').next().unwrap_or_default().to_owned()
    }

    /// The user's cache, which holds these files.
    pub fn cache(&self) -> &Path {
        self.library.parent().unwrap_or(Path::new(""))
    }
}

/// What to start.
#[derive(Clone, Debug)]
pub struct Launch<'a> {
    /// The file to execute.
    pub path: &'a Path,
    /// `argv`.
    pub command: &'a [OsString],
    /// The program's complete environment; `None` to inherit the launcher's.
    pub environment: Option<&'a [(OsString, OsString)]>,
    /// The working directory; `None` to inherit the launcher's.
    pub folder: Option<&'a Path>,
    /// The library to preload.
    pub library: &'a Path,
    /// The path of the control block.
    pub control: &'a Path,
    /// Capture the program's standard output through a pipe.
    pub capture: bool,
    /// The file that gets its standard output and standard error.
    pub output: Option<&'a std::fs::File>,
    /// Discard the program's standard error.
    pub silent: bool,
    /// How the stage-0 loader should lay out the program; `None` to leave that to the kernel.
    pub start: Option<Start<'a>>,
    /// The description of the confinement that the program enters before any of its code runs.
    pub confinement: Option<BorrowedFd<'a>>,
}

/// A started program.
#[derive(Debug)]
pub struct Started {
    /// The process.
    pub child: Child,
    /// The address layout is not randomised.
    pub fixed_layout: bool,
}

impl Launch<'_> {
    /// Starts the program.
    ///
    /// # Errors
    /// Any error from `fork` or `execve`.
    pub fn start(&self) -> io::Result<Started> {
        self.spawn(self.prepared()?)
    }

    /// Like [`Self::start`], but the program is killed if the calling thread is.
    ///
    /// # Errors
    /// Any error from `fork` or `execve`.
    pub fn start_tied(&self) -> io::Result<Started> {
        let mut command = self.prepared()?;
        crate::wrapper::tie(&mut command);
        self.spawn(command)
    }

    fn prepared(&self) -> io::Result<Command> {
        let mut command = if let Some(start) = &self.start {
            start.command(self.confinement, self.path, self.command)
        } else {
            let mut command = Command::new(self.path);
            if let [name, arguments @ ..] = self.command {
                command.arg0(name).args(arguments);
            }
            if let Some(description) = self.confinement {
                confined::enter_before_exec(&mut command, description);
            }
            command
        };
        let preloaded = match self.environment {
            Some(environment) => {
                command.env_clear().envs(environment.iter().map(|(name, value)| (name, value)));
                environment.iter().find(|(name, _)| name == ENV_PRELOAD).map(|(_, value)| value.clone())
            }
            None => std::env::var_os(ENV_PRELOAD),
        };
        command.env_remove(ENV_LINK);
        command.env(ENV_PRELOAD, self.preload_value(preloaded.as_deref())).env(ENV_CONTROL, self.control);
        if let Some(folder) = self.folder {
            command.current_dir(folder);
        }
        if self.capture {
            command.stdout(Stdio::piped());
        }
        if let Some(file) = self.output {
            command.stdout(file.try_clone()?).stderr(file.try_clone()?);
        }
        if self.silent {
            command.stderr(Stdio::null());
        }
        Ok(command)
    }

    fn spawn(&self, mut command: Command) -> io::Result<Started> {
        if let Some(start) = &self.start {
            let _limit = StackLimit::enter(start.stack);
            return Ok(Started { child: command.spawn()?, fixed_layout: true });
        }
        let layout = FixedLayout::enter();
        let child = command.spawn()?;
        Ok(Started { child, fixed_layout: layout.is_fixed() })
    }

    /// Returns the value of [`ENV_PRELOAD`]: the runtime library, followed by the user's `existing` value.
    ///
    /// With the stage-0 loader, the library's path is padded to the same length on every machine. The dynamic loader
    /// keeps the path in memory, so its length affects other addresses.
    pub fn preload_value(&self, existing: Option<&OsStr>) -> OsString {
        const LENGTH: usize = 255;
        if self.start.is_none() {
            return preload_value(self.library, existing);
        }
        let name = self.library.as_os_str();
        let mut long = OsString::from("/".repeat(LENGTH.saturating_sub(name.len())));
        long.push(name);
        preload_value(Path::new(&long), existing)
    }
}

/// Builds `LD_PRELOAD` with the runtime library first, because the user's preloaded libraries may call interposed
/// functions.
pub fn preload_value(library: &Path, existing: Option<&OsStr>) -> OsString {
    let mut value = OsString::from(library);
    if let Some(existing) = existing.filter(|existing| !existing.is_empty()) {
        value.push(":");
        value.push(existing);
    }
    value
}

/// Returns the launcher's environment without relive's own variables. A `relive` that is itself being recorded must not
/// pass those on.
pub fn own_environment() -> Vec<(OsString, OsString)> {
    std::env::vars_os().filter(|(name, _)| name != ENV_CONTROL && name != ENV_LINK).collect()
}

/// Makes `path` absolute without resolving symbolic links, because programs that inspect `argv[0]` must still see the
/// link.
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// A guard that disables address randomisation for the children that this thread starts.
struct FixedLayout {
    before: Option<u32>,
}

impl FixedLayout {
    fn enter() -> Self {
        let before = personality(QUERY_PERSONALITY).ok();
        let fixed = before.and_then(|p| personality(p | ADDR_NO_RANDOMIZE).ok());
        Self { before: fixed.and(before) }
    }

    fn is_fixed(&self) -> bool {
        self.before.is_some()
    }
}

impl Drop for FixedLayout {
    fn drop(&mut self) {
        if let Some(before) = self.before {
            let _ = personality(before);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Launch, preload_value};
    use std::ffi::OsStr;
    use std::io::Read;
    use std::path::Path;

    #[test]
    fn our_library_comes_before_the_users() {
        assert_eq!(preload_value(Path::new("/l.so"), None), "/l.so");
        assert_eq!(preload_value(Path::new("/l.so"), Some(OsStr::new(""))), "/l.so");
        assert_eq!(preload_value(Path::new("/l.so"), Some(OsStr::new("a:b"))), "/l.so:a:b");
    }

    #[test]
    fn the_program_gets_its_environment_and_folder_and_a_fixed_layout_if_allowed() {
        let script = "echo $0 $X $PWD $RELIVE_CONTROL; cat /proc/self/personality 2>/dev/null || echo unknown";
        let started = Launch {
            path: Path::new("/bin/sh"),
            command: &["name".into(), "-c".into(), script.into()],
            environment: Some(&[("X".into(), "y z".into())]),
            folder: Some(Path::new("/")),
            library: Path::new(""),
            control: Path::new("/c"),
            capture: true,
            silent: false,
            output: None,
            start: None,
            confinement: None,
        };
        let mut started = started.start().unwrap();
        let mut output = String::new();
        started.child.stdout.take().unwrap().read_to_string(&mut output).unwrap();
        assert!(started.child.wait().unwrap().success());
        let mut lines = output.lines();
        assert_eq!(lines.next(), Some("name y z / /c"));
        let persona = lines.next().and_then(|line| u32::from_str_radix(line, 16).ok());
        assert!(persona.is_none_or(|persona| !started.fixed_layout || persona & 0x0004_0000 != 0), "{persona:?}");
    }
}
