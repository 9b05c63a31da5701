//! Builds the command line of the stage-0 loader, which maps a program at fixed addresses, and sets the stack limit
//! that the program starts with.
//!
//! Both the launcher and gdb start programs through this loader.

use super::Launch;
use relive_sys::image::address_map::RECORDED_AUXV;
use relive_sys::linux::confinement;
use relive_trace::manifest;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::process::Command;

/// The suffix of the options word when a debugger starts the loader.
const DEBUGGER: &str = "g";
/// The word that ends the list of carrier variables under a debugger.
const END: &str = "--";

/// How the stage-0 loader lays out a program.
#[derive(Clone, Copy, Debug)]
pub struct Start<'a> {
    /// The path of the stage-0 loader.
    pub starter: &'a Path,
    /// The name by which the program is executed.
    pub name: &'a OsStr,
    /// The program's `AT_RANDOM` bytes, in hexadecimal.
    pub random: &'a str,
    /// The soft stack limit; `None` for unlimited.
    pub stack: Option<u64>,
    /// The signals that are ignored and blocked; `None` to inherit the launcher's.
    pub signals: Option<manifest::Signals>,
}

impl<'a> Start<'a> {
    /// Takes the layout from a manifest.
    pub fn recorded(starter: &'a Path, start: &'a manifest::Start) -> Self {
        Self {
            starter,
            name: start.name.as_os_str(),
            random: &start.random,
            stack: start.stack,
            signals: start.signals,
        }
    }

    /// Encodes the random bytes, the stack limit and the signals as one argument.
    fn options(&self) -> String {
        let signals = self.signals.map(|signals| format!("s{:016x}{:016x}", signals.ignored, signals.blocked));
        format!("{}{}{}", self.random, self.stack.unwrap_or(u64::MAX), signals.unwrap_or_default())
    }

    /// The command that starts the file at `path` with these arguments, in the `confinement` with this description.
    pub fn command(&self, confinement: Option<BorrowedFd<'_>>, path: &Path, arguments: &[OsString]) -> Command {
        let mut command = Command::new(self.starter);
        command.args(confinement.map(confining_word)).arg(self.options()).arg(path).arg(self.name).args(arguments);
        command
    }

    /// Returns the exec wrapper that a debugger puts before its own command line for the program. The loader drops the
    /// first word of that command line. `carriers` names the variables whose values are the entries of the program's
    /// environment.
    pub fn wrapper(&self, launch: &Launch<'_>, carriers: &[OsString]) -> Vec<OsString> {
        let (path, name) = (launch.path, launch.command.first().map_or(launch.path.as_os_str(), OsString::as_os_str));
        let mut words = vec![self.starter.into()];
        words.extend(launch.confinement.map(confining_word));
        words.push(format!("{}{DEBUGGER}", self.options()).into());
        words.extend_from_slice(carriers);
        words.extend([END.into(), path.into(), self.name.into(), name.into()]);
        words
    }
}

fn confining_word(description: BorrowedFd<'_>) -> OsString {
    format!("{}{}", confinement::ARGUMENT, description.as_raw_fd()).into()
}

/// Chooses the layout parameters for a new recording of the program at `path`.
pub fn choose(path: &Path) -> manifest::Start {
    let half = || RandomState::new().hash_one(path);
    let signals = super::inherited::signals();
    manifest::Start {
        signals: Some(manifest::Signals { ignored: signals.ignored, blocked: signals.blocked }),
        name: path.into(),
        random: format!("{:016x}{:016x}", half(), half()),
        stack: getrlimit(Resource::Stack).current,
        auxv: machine_auxv_entries(&fs::read("/proc/self/auxv").unwrap_or_default()),
    }
}

/// Extracts the auxiliary vector entries that describe the machine and the user. A replay gives the program the same
/// values.
fn machine_auxv_entries(auxiliary: &[u8]) -> Vec<(u64, u64)> {
    let words = auxiliary.as_chunks::<8>().0.iter().map(|&word| u64::from_ne_bytes(word));
    let words: Vec<u64> = words.collect();
    let entries = words.as_chunks::<2>().0.iter().map(|&[kind, value]| (kind, value));
    entries.take_while(|&(kind, _)| kind != 0).filter(|(kind, _)| RECORDED_AUXV.contains(kind)).collect()
}

/// A guard that changes `RLIMIT_STACK`, so that children started while it lives inherit the new limit.
pub struct StackLimit(Rlimit);

impl StackLimit {
    /// Sets the soft limit to `wanted`, as far as the hard limit allows. `None` is unlimited.
    pub fn enter(wanted: Option<u64>) -> Self {
        let before = getrlimit(Resource::Stack);
        let current = match (wanted, before.maximum) {
            (Some(wanted), Some(maximum)) => Some(wanted.min(maximum)),
            (wanted, maximum) => wanted.or(maximum),
        };
        let _ = setrlimit(Resource::Stack, Rlimit { current, maximum: before.maximum });
        Self(before)
    }
}

impl Drop for StackLimit {
    fn drop(&mut self) {
        let _ = setrlimit(Resource::Stack, self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::{choose, machine_auxv_entries};
    use std::path::Path;

    #[test]
    fn of_an_auxiliary_vector_only_machine_and_user_are_kept() {
        let words: [u64; 10] = [6, 4096, 16, 7, 9, 0x5555, 51, 3376, 0, 0];
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_ne_bytes()).collect();
        assert_eq!(machine_auxv_entries(&bytes), [(16, 7), (51, 3376)]);
        assert!(choose(Path::new("/p")).auxv.iter().any(|&(kind, _)| kind == 16), "every kernel has AT_HWCAP");
    }
}
