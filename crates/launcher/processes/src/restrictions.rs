//! Restrictions of this process that the runtime, the translator or the race detector cannot work under. A recorded or
//! replayed program inherits them.

use crate::syscalls::{describe, try_process_vm_readv, try_process_vm_writev};
use memmap2::MmapMut;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use std::fmt;
use std::path::PathBuf;

/// The address space that the detector reserves for each thread: `RESERVE` in `crates/program/accesses/src/layout.rs`.
const THREAD_GIB: u64 = 24;

/// A restriction, whose message names the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Restriction {
    /// The address space is too small for even one thread.
    #[error("{0}")]
    AddressSpace(AddressSpaceLimit),
    /// The translator cannot read the program's code.
    #[error(
        "process_vm_readv fails ({}), but the binary translator reads code with it; allow that system call in the \
         seccomp profile",
        describe(*.0)
    )]
    ReadOwnMemory(Errno),
    /// The runtime cannot write to addresses that the program names.
    #[error(
        "process_vm_writev fails ({}), but the binary translator writes memory with it; allow that system call in the \
         seccomp profile",
        describe(*.0)
    )]
    WriteOwnMemory(Errno),
    /// System calls cannot be answered from a trace.
    #[error("this system has no Syscall User Dispatch; use Linux 5.11 or later")]
    OldKernel,
    /// No instruction can be patched, and none translated.
    #[error(
        "this process may not make memory executable ({}), but relive patches and translates the program's code; lift \
         that restriction (PR_SET_MDWE, MemoryDenyWriteExecute= of systemd, or execmem of SELinux)",
        describe(*.0)
    )]
    ExecutableMemory(Errno),
}

/// A program that cannot be recorded under a restriction.
#[derive(Debug, thiserror::Error)]
#[error("record {}: {cause}", path.display())]
pub struct Restricted {
    /// The program.
    pub path: PathBuf,
    /// The restriction.
    pub cause: Restriction,
}

/// The soft `RLIMIT_AS` of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressSpaceLimit {
    bytes: u64,
}

impl AddressSpaceLimit {
    /// The limit, if there is one.
    pub fn current() -> Option<Self> {
        getrlimit(Resource::As).current.map(|bytes| Self { bytes })
    }
}

impl fmt::Display for AddressSpaceLimit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "the address space is limited to {} GiB, and the race detector reserves {THREAD_GIB} GiB of it for each \
             thread; run `ulimit -v unlimited`",
            self.bytes.div_ceil(1 << 30)
        )
    }
}

/// Checks that this process may execute memory that it has written. Only order traces do without.
///
/// # Errors
/// The restriction that is in the way.
pub fn check_patching() -> Result<(), Restriction> {
    match MmapMut::map_anon(1).and_then(MmapMut::make_exec).map_err(|error| Errno::from_io_error(&error)) {
        Err(Some(errno @ (Errno::ACCESS | Errno::PERM))) => Err(Restriction::ExecutableMemory(errno)),
        _ => Ok(()),
    }
}

/// Checks what the binary translator needs, and so the serial and syscall levels.
///
/// # Errors
/// The restriction that is in the way.
pub fn check_translator() -> Result<(), Restriction> {
    check_patching()?;
    try_process_vm_readv().map_err(Restriction::ReadOwnMemory)?;
    try_process_vm_writev().map_err(Restriction::WriteOwnMemory)
}

/// Checks for the restrictions under which the detector can observe nothing.
///
/// # Errors
/// The restriction that is in the way.
pub fn check_detector() -> Result<(), Restriction> {
    check_translator()?;
    match AddressSpaceLimit::current() {
        Some(limit) if limit.bytes <= THREAD_GIB << 30 => Err(Restriction::AddressSpace(limit)),
        _ => Ok(()),
    }
}
