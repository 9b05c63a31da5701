//! Restrictions of this process that the race detector cannot work under. A replayed program inherits them.

use nix::errno::Errno;
use nix::sys::uio::{RemoteIoVec, process_vm_readv};
use nix::unistd::getpid;
use rustix::process::{Resource, getrlimit};
use std::fmt;
use std::io::IoSliceMut;

/// The address space that the detector reserves for each thread: `RESERVE` in `crates/accesses/src/layout.rs`.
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
        .0.desc()
    )]
    ReadOwnMemory(Errno),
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

/// Checks that this process may read its own memory with `process_vm_readv`.
pub(crate) fn check_reading() -> Result<(), Restriction> {
    let (from, mut to) = ([0u8], [0u8]);
    let from = RemoteIoVec { base: from.as_ptr().addr(), len: from.len() };
    process_vm_readv(getpid(), &mut [IoSliceMut::new(&mut to)], &[from]).map(drop).map_err(Restriction::ReadOwnMemory)
}

/// Checks for the restrictions under which the detector can observe nothing.
pub(crate) fn check_detector() -> Result<(), Restriction> {
    check_reading()?;
    match AddressSpaceLimit::current() {
        Some(limit) if limit.bytes <= THREAD_GIB << 30 => Err(Restriction::AddressSpace(limit)),
        _ => Ok(()),
    }
}
