//! Tells a process from its parent and its children, also if they have the same id in different PID namespaces.

use crate::linux::syscall::number::GETPPID;
use crate::linux::{procfs, syscall};

/// Values of the namespace that are no inode number.
const OF_PARENT: u32 = 0;
const UNKNOWN: u32 = 1;

/// A process's id, and its PID namespace if that is not its parent's.
#[derive(Clone, Copy, Debug, Default)]
pub struct Identity {
    /// The id in its own namespace.
    pub pid: u32,
    namespace: u32,
}

fn namespace() -> u32 {
    // SAFETY: the call has no arguments.
    let is_parent_outside = unsafe { syscall::syscall6(GETPPID, 0, 0, 0, 0, 0, 0) } == 0;
    if is_parent_outside { procfs::pid_namespace().unwrap_or(UNKNOWN) } else { OF_PARENT }
}

impl Identity {
    /// The identity of the calling process.
    pub fn of_caller() -> Self {
        Self { pid: syscall::getpid(), namespace: namespace() }
    }

    /// Whether the caller is this process. Without `/proc`, it takes two processes with one id for the same if the
    /// parents of both lie outside their namespaces.
    pub fn is_caller(self) -> bool {
        if self.pid != syscall::getpid() {
            return false;
        }
        match (self.namespace, namespace()) {
            (UNKNOWN, other) | (other, UNKNOWN) => other != OF_PARENT,
            (then, now) => then == now,
        }
    }

    /// The identity as one word, for an atomic variable. It is not 0.
    pub fn to_bits(self) -> u64 {
        u64::from(self.namespace) << 32 | u64::from(self.pid)
    }

    /// The inverse of [`Self::to_bits`].
    pub fn from_bits(bits: u64) -> Self {
        Self { pid: bits as u32, namespace: (bits >> 32) as u32 }
    }
}
