//! Checks whether this machine provides what recording and replay need.
//!
//! Most checks try the feature and undo the change at once.

use relive_confinement::Support;
use relive_processes::launch::Runtime;
use relive_processes::launch::loading::loader_error;
use relive_processes::maps;
use relive_processes::program::Program;
use relive_processes::restrictions::{self, AddressSpaceLimit, Restriction};
use relive_processes::syscalls::{ADDR_NO_RANDOMIZE, QUERY_PERSONALITY, personality};
use rustix::fs::{Access, MemfdFlags};
use rustix::thread::MembarrierCommand;
use schemars::JsonSchema;
use serde::Serialize;
use std::env;
use std::fs;
use std::path::Path;

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The feature works.
    Fine,
    /// Recording works, but something is slower or unavailable.
    Lacking,
    /// Recording with the default options doesn't work, at least for some programs.
    Broken,
}

/// One check of the machine.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Check {
    /// A stable identifier of the check.
    pub name: &'static str,
    /// The result.
    pub state: State,
    /// What was found, in one line.
    pub found: String,
}

/// Runs all checks of the machine. `traces` is the folder for traces, if one is known.
pub fn check_host(traces: Option<&Path>) -> Vec<Check> {
    vec![
        kernel(),
        processors(),
        shared_memory(),
        processes(),
        membarrier(),
        addresses(),
        dispatch(),
        patching(),
        translator(),
        address_space(),
        confinement(),
        debugger(),
        folder(traces),
    ]
}

/// Checks that the system's dynamic loader can preload the runtime. `runtime` holds the runtime's files, or the reason
/// why they could not be unpacked.
pub fn check_runtime(runtime: Result<Runtime, String>) -> Check {
    // Do not probe with the program under examination: it names its own loader, and this check would execute that
    // loader.
    let probe = Program::find(&["/bin/sh".into()]).ok();
    let loaded = runtime.and_then(|Runtime { library, .. }| {
        probe.and_then(|probe| loader_error(&probe, &library)).map_or(Ok(library), Err)
    });
    match loaded {
        Ok(library) => {
            check("runtime", State::Fine, format!("loads from {}", library.parent().unwrap_or(&library).display()))
        }
        Err(why) => check("runtime", State::Broken, why),
    }
}

fn check(name: &'static str, state: State, found: impl Into<String>) -> Check {
    Check { name, state, found: found.into() }
}

fn kernel() -> Check {
    let system = rustix::system::uname();
    let (release, machine) = (system.release().to_string_lossy(), system.machine().to_string_lossy());
    // Linux 4.14 added `MADV_WIPEONFORK`. Without it a fork child would write into its parent's chunk.
    let state = if machine == "x86_64" && at_least(&release, (4, 14)) { State::Fine } else { State::Broken };
    // Distributions add features to old releases, so the check `dispatch` decides about those.
    let (state, remedy) = match state {
        State::Fine if !at_least(&release, (5, 11)) => (State::Lacking, "; recording inputs needs Linux 5.11 or later"),
        State::Fine => (state, ""),
        _ => (state, "; Linux 5.11 or later on x86-64 is needed"),
    };
    check("kernel", state, format!("{} {release} {machine}{remedy}", system.sysname().to_string_lossy()))
}

/// Whether a kernel release such as `6.1.0-18-amd64` is at least `wanted`. An unparsable release counts as new enough.
fn at_least(release: &str, wanted: (u32, u32)) -> bool {
    let mut parts = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    match (parts.next(), parts.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) >= wanted,
        _ => true,
    }
}

fn confinement() -> Check {
    let (state, found) = match relive_confinement::support() {
        Ok(Support::Full) => (State::Fine, "the kernel confines replays".to_owned()),
        Ok(Support::ExceptSignals) => {
            let found = "the kernel confines replays, but a hostile trace can signal your processes before Linux 6.12";
            (State::Lacking, found.to_owned())
        }
        Err(why) => {
            (State::Lacking, format!("{why}, so replays are not confined; a packed trace needs --allow-unconfined"))
        }
    };
    check("confinement", state, found)
}

fn processors() -> Check {
    match std::thread::available_parallelism() {
        Ok(count) => check("processors", State::Fine, format!("{count} can be used")),
        Err(error) => check("processors", State::Lacking, format!("their number is unknown: {error}")),
    }
}

fn shared_memory() -> Check {
    match rustix::fs::memfd_create(c"relive-doctor", MemfdFlags::CLOEXEC) {
        Ok(_) => check("memfd", State::Fine, "memory can be shared with the program"),
        Err(error) => check("memfd", State::Broken, format!("memfd_create: {error}; allow this system call")),
    }
}

fn processes() -> Check {
    match maps::own().and_then(|_| fs::read_dir("/proc/self/fd")) {
        Ok(_) => check("proc", State::Fine, "/proc is mounted"),
        Err(error) => check("proc", State::Broken, format!("/proc/self: {error}; mount proc")),
    }
}

fn membarrier() -> Check {
    let supported = rustix::thread::membarrier_query();
    let works = supported.contains_command(MembarrierCommand::GlobalExpedited)
        && rustix::thread::membarrier(MembarrierCommand::RegisterGlobalExpedited).is_ok();
    if works {
        check("membarrier", State::Fine, "allowed, which makes parallel replays faster")
    } else {
        check("membarrier", State::Lacking, "not allowed: parallel replays are slower")
    }
}

fn addresses() -> Check {
    let switched = personality(QUERY_PERSONALITY).and_then(|before| {
        personality(before | ADDR_NO_RANDOMIZE)?;
        personality(before)
    });
    match switched {
        Ok(_) => check("addresses", State::Fine, "address space randomisation can be switched off"),
        Err(error) => {
            let found = format!("personality: {error}; addresses differ between runs, which nothing depends on");
            check("addresses", State::Lacking, found)
        }
    }
}

fn dispatch() -> Check {
    if relive_sys::linux::syscall_dispatch::is_supported() {
        check("dispatch", State::Fine, "relive can intercept system calls, and so record inputs")
    } else {
        let found = "no Syscall User Dispatch: only `record --order-only` works, for programs that use glibc; use Linux \
                     5.11 or later";
        check("dispatch", State::Broken, found)
    }
}

fn patching() -> Check {
    match restrictions::check_patching() {
        Ok(()) => check("patching", State::Fine, "memory can be made executable"),
        Err(cause) => check("patching", State::Broken, cause.to_string()),
    }
}

fn translator() -> Check {
    match restrictions::check_translator() {
        Ok(()) => check("translator", State::Fine, "relive can read the program's code, as `hunt` and `races` need"),
        Err(Restriction::ExecutableMemory(_)) => check("translator", State::Broken, "needs executable memory too"),
        Err(cause) => check("translator", State::Broken, cause.to_string()),
    }
}

fn address_space() -> Check {
    match AddressSpaceLimit::current() {
        None => check("memory", State::Fine, "the address space is not limited"),
        Some(limit) => check("memory", State::Lacking, limit.to_string()),
    }
}

fn debugger() -> Check {
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path)
        .map(|folder| folder.join("gdb"))
        .find(|file| file.is_file() && rustix::fs::access(file, Access::EXEC_OK).is_ok());
    match found {
        Some(file) => check("gdb", State::Fine, file.to_string_lossy()),
        None => check("gdb", State::Lacking, "not found: `relive replay --gdb` needs it; install gdb"),
    }
}

fn folder(traces: Option<&Path>) -> Check {
    let Some(traces) = traces else {
        return check("traces", State::Lacking, "no folder is known for traces; set RELIVE_TRACE_DIR");
    };
    // The first recording creates the folder. Until then its nearest existing ancestor must be writable.
    let there = traces.ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("/"));
    match rustix::fs::access(there, Access::WRITE_OK | Access::EXEC_OK) {
        Ok(()) => check("traces", State::Fine, traces.to_string_lossy()),
        Err(error) => {
            check("traces", State::Lacking, format!("{}: {error}; set RELIVE_TRACE_DIR or use -o", there.display()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{State, at_least, check_host};
    use std::path::Path;

    #[test]
    fn releases_are_compared_by_number() {
        assert!(at_least("6.1.0-18-amd64", (4, 14)) && at_least("4.14", (4, 14)) && at_least("strange", (4, 14)));
        assert!(!at_least("4.9.0-rc1", (4, 14)) && !at_least("3.20", (4, 14)));
    }

    #[test]
    fn a_machine_that_runs_the_tests_can_record() {
        let folder = tempfile::tempdir().unwrap();
        let checks = check_host(Some(&folder.path().join("not/yet/there")));
        assert!(checks.iter().all(|check| check.state != State::Broken), "{checks:#?}");
        assert_eq!(checks.last().map(|check| check.state), Some(State::Fine));
        let nowhere = check_host(Some(Path::new("/proc/self/nowhere")));
        assert_eq!(nowhere.last().map(|check| check.name), Some("traces"));
    }
}
