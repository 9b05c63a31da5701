//! Prepares the confinement under which a trace's programs run: a Landlock ruleset for files and other processes, and a
//! seccomp filter for all else. `docs/internals/confinement.md` says what holds on which kernel.
//!
//! The launcher itself is never confined, not even one of its threads, whose memory the program could then open. The new
//! process confines itself, with `relive_sys::linux::confinement::enter`.
#![forbid(unsafe_code)]

mod filter;
pub mod requests;

use landlock::{
    ABI, Access, AccessFs, BitFlags, CompatLevel, Compatible, PathBeneath, Ruleset, RulesetAttr, RulesetCreated,
    RulesetCreatedAttr, RulesetError, Scope, make_bitflags,
};
use linux_raw_sys::general::{CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH, CAP_IPC_LOCK, CAP_SYS_RESOURCE};
use relive_processes::procfs;
use relive_sys::linux::confinement::{self, Header, KEPT_MAX};
use rustix::fs::{FileType, MemfdFlags, Mode, OFlags};
use rustix::io::{Errno, FdFlags};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::LazyLock;

/// The newest version of Landlock whose rights have been reviewed. An older kernel gets those that it has.
const REVIEWED: ABI = ABI::V10;
/// With these, root can still replay what it could without confinement. Landlock and the filter bound each of them.
const CAPABILITIES: u32 = 1 << CAP_DAC_OVERRIDE | 1 << CAP_DAC_READ_SEARCH | 1 << CAP_IPC_LOCK | 1 << CAP_SYS_RESOURCE;

/// Why this machine cannot confine a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// The kernel lacks Landlock, or a seccomp filter hides it.
    #[error("Landlock is not available (it needs Linux 5.13, and `landlock` in the boot option lsm=)")]
    Landlock,
    /// Another call that the confinement needs is refused.
    #[error("the system calls seccomp and close_range are not both allowed")]
    Calls,
}

/// How far this machine can confine a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// In every respect.
    Full,
    /// It can still signal a process of the same user, because Landlock is older than that of Linux 6.12.
    ExceptSignals,
}

/// Asks the kernel, once.
///
/// # Errors
/// If it cannot confine a process.
pub fn support() -> Result<Support, Unavailable> {
    static SUPPORT: LazyLock<Result<Support, Unavailable>> = LazyLock::new(|| {
        let required = || Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
        required().handle_access(AccessFs::from_all(ABI::V1)).map_err(|_| Unavailable::Landlock)?;
        if !confinement::has_other_calls() {
            return Err(Unavailable::Calls);
        }
        Ok(if required().scope(Scope::Signal).is_ok() { Support::Full } else { Support::ExceptSignals })
    });
    *SUPPORT
}

/// What a confined process may do with a file, or with all that is in a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Read it.
    Read,
    /// Read and execute it.
    Execute,
    /// Read, write, create and remove regular files. The launcher opens what it finds there, so a link or a FIFO could
    /// mislead it.
    Write,
}

impl Right {
    fn access(self) -> BitFlags<AccessFs> {
        make_bitflags!(AccessFs::{ReadFile | ReadDir})
            | match self {
                Self::Read => BitFlags::EMPTY,
                Self::Execute => AccessFs::Execute.into(),
                Self::Write => make_bitflags!(AccessFs::{WriteFile | Truncate | MakeReg | RemoveFile}),
            }
    }
}

/// A confinement that is being put together. It starts with only `/proc`, for reading, and the harmless devices.
#[derive(Debug)]
pub struct Rules {
    ruleset: RulesetCreated,
    /// Each descriptor that the process inherits, and the number that it gets there.
    kept: Vec<(OwnedFd, u32)>,
}

/// A finished confinement. Each child inherits its descriptors, so drop it as soon as the process has been started.
#[derive(Debug)]
pub struct Confinement {
    description: File,
    _inherited: Vec<OwnedFd>,
}

/// Opens `path` only to refer to it.
fn place(path: &Path) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
}

/// Keeps the `errno` of a failed call, from which a caller may derive a remedy.
fn io_error(error: RulesetError) -> io::Error {
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source());
    let errno = causes.filter_map(|it| it.downcast_ref::<io::Error>()?.raw_os_error()).last();
    errno.map_or_else(|| io::Error::other(error), io::Error::from_raw_os_error)
}

impl Rules {
    /// Starts a confinement, on a machine with [`support`].
    ///
    /// # Errors
    /// If the kernel refuses a ruleset.
    pub fn new() -> io::Result<Self> {
        let handled = Ruleset::default().handle_access(AccessFs::from_all(REVIEWED));
        let ruleset = handled.and_then(|it| it.scope(Scope::from_all(REVIEWED))?.create()).map_err(io_error)?;
        let mut rules = Self { ruleset, kept: Vec::new() };
        // Landlock itself hides the memory, environment and descriptors of processes outside the confinement.
        for path in ["/proc", "/dev/zero", "/dev/urandom"] {
            rules.allow(Right::Read, Path::new(path))?;
        }
        rules.allow(Right::Write, Path::new("/dev/null"))?;
        Ok(rules)
    }

    /// Gives the process a `right` to `path`, if that exists.
    ///
    /// # Errors
    /// If it cannot be opened, or the kernel refuses the rule.
    pub fn allow(&mut self, right: Right, path: &Path) -> io::Result<()> {
        match place(path) {
            Err(Errno::NOENT) => Ok(()),
            opened => self.allow_open(right, opened?.as_fd()),
        }
    }

    fn allow_open(&mut self, right: Right, file: BorrowedFd<'_>) -> io::Result<()> {
        let is_folder = FileType::from_raw_mode(rustix::fs::fstat(file)?.st_mode) == FileType::Directory;
        let access = if is_folder { right.access() } else { right.access() & AccessFs::from_file(REVIEWED) };
        match (&mut self.ruleset).add_rule(PathBeneath::new(file, access)).map(drop).map_err(io_error) {
            // A memfd has no path, and Landlock does not restrict it.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::BADFD) => Ok(()),
            added => added,
        }
    }

    /// Lets the process open the launcher's `file` again, as [`procfs::inherited_path`] and only with this `right`.
    ///
    /// # Errors
    /// As [`Self::allow`].
    pub fn share(&mut self, right: Right, file: BorrowedFd<'_>) -> io::Result<()> {
        // The launcher's own descriptor may be open for writing.
        let opened = place(Path::new(&procfs::own_descriptor_path(&file)))?;
        self.allow_open(right, opened.as_fd())?;
        self.kept.push((opened, file.as_raw_fd().cast_unsigned()));
        Ok(())
    }

    /// Hands `descriptor` to the process as it is. Returns its number there.
    pub fn hand_over(&mut self, descriptor: OwnedFd) -> u32 {
        let number = descriptor.as_raw_fd().cast_unsigned();
        self.kept.push((descriptor, number));
        number
    }

    /// Writes the description from which the new process confines itself.
    ///
    /// # Errors
    /// If that cannot be written.
    ///
    /// # Panics
    /// If the process is to keep more than [`KEPT_MAX`] descriptors.
    pub fn finish(mut self) -> io::Result<Confinement> {
        assert!(self.kept.len() <= KEPT_MAX, "the description has room for all descriptors");
        let ruleset = Option::<OwnedFd>::from(self.ruleset).ok_or_else(|| io::Error::other(Unavailable::Landlock))?;
        let mut header =
            Header { ruleset: ruleset.as_raw_fd().cast_unsigned(), capabilities: CAPABILITIES, ..Header::default() };
        self.kept.sort_by_key(|(_, number)| *number);
        for (pair, (descriptor, number)) in header.kept.iter_mut().zip(&self.kept) {
            *pair = [descriptor.as_raw_fd().cast_unsigned(), *number];
        }
        let mut bytes: Vec<u8> = header.words().flat_map(u32::to_ne_bytes).collect();
        bytes.extend(filter::program());
        let mut description = File::from(rustix::fs::memfd_create("relive-confinement", MemfdFlags::empty())?);
        description.write_all(&bytes)?;
        let inherited: Vec<OwnedFd> =
            self.kept.into_iter().map(|(descriptor, _)| descriptor).chain([ruleset]).collect();
        for descriptor in &inherited {
            rustix::io::fcntl_setfd(descriptor, FdFlags::empty())?;
        }
        Ok(Confinement { description, _inherited: inherited })
    }
}

impl Confinement {
    /// The descriptor that names this confinement to a new process.
    pub fn description(&self) -> BorrowedFd<'_> {
        self.description.as_fd()
    }
}
