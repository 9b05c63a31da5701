//! The resource limits under which a test could fail only because it is recorded.
//!
//! What the runtime takes counts against the limits of the recorded process. A limit on file size only ends the
//! recording, unless it leaves no room for the note that says so.

use super::syscall::{address_space_limit, data_limit, descriptor_limit, file_limit};
use core::fmt;

/// The translator reserves 4 GiB. A test that may use sixteen times as much is unlikely to miss them.
const MEMORY_BYTES_MIN: u64 = 64 << 30;
/// The runtime keeps two descriptors, and needs some more for a moment.
const DESCRIPTORS_MIN: u64 = 64;

/// Such a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TightLimit {
    /// `RLIMIT_AS`.
    AddressSpace,
    /// `RLIMIT_DATA`.
    Data,
    /// `RLIMIT_NOFILE`.
    Descriptors,
    /// An `RLIMIT_FSIZE` of zero.
    FileSize,
}

impl TightLimit {
    /// Whether this value of `RLIMIT_AS` is such a limit.
    pub fn limits_addresses(bytes: u64) -> bool {
        bytes < MEMORY_BYTES_MIN
    }

    /// The first that the calling process has.
    pub fn current() -> Option<Self> {
        if Self::limits_addresses(address_space_limit()) {
            Some(Self::AddressSpace)
        } else if data_limit() < MEMORY_BYTES_MIN {
            Some(Self::Data)
        } else if descriptor_limit() < DESCRIPTORS_MIN {
            Some(Self::Descriptors)
        } else if file_limit()[0] == 0 {
            Some(Self::FileSize)
        } else {
            None
        }
    }
}

impl fmt::Display for TightLimit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gib = MEMORY_BYTES_MIN >> 30;
        match self {
            Self::AddressSpace => {
                write!(out, "relive's memory would count against its limit (ulimit -v) of under {gib} GiB")
            }
            Self::Data => write!(out, "relive's memory would count against its limit (ulimit -d) of under {gib} GiB"),
            Self::FileSize => write!(out, "relive's files would count against its limit (ulimit -f) of zero"),
            Self::Descriptors => {
                write!(out, "relive's files would count against its limit (ulimit -n) of under {DESCRIPTORS_MIN}")
            }
        }
    }
}
