//! Reads and sets this process's resource limits with `prlimit64`.

use super::{number, syscall6};
use crate::linux::constants::{RLIMIT_CORE, RLIMIT_NOFILE};

const RLIMIT_FSIZE: usize = 1;
const RLIMIT_AS: usize = 9;

/// The soft and hard limit on file size (`RLIMIT_FSIZE`), in bytes.
pub fn file_limit() -> [u64; 2] {
    limit(RLIMIT_FSIZE)
}

fn limit(of: usize) -> [u64; 2] {
    let mut limit = [u64::MAX; 2];
    // SAFETY: without a new limit, the kernel only writes the two words of the old one.
    unsafe { syscall6(number::PRLIMIT64, 0, of, 0, limit.as_mut_ptr().addr(), 0, 0) };
    limit
}

/// Sets the soft and hard limit on file size.
pub fn set_file_limit(limit: [u64; 2]) {
    // SAFETY: the kernel reads two words.
    unsafe { syscall6(number::PRLIMIT64, 0, RLIMIT_FSIZE, limit.as_ptr().addr(), 0, 0, 0) };
}

/// The soft limit on the address space, in bytes.
pub fn address_space_limit() -> u64 {
    limit(RLIMIT_AS)[0]
}

/// The soft limit on private writable memory (`RLIMIT_DATA`), in bytes.
pub fn data_limit() -> u64 {
    limit(linux_raw_sys::general::RLIMIT_DATA as usize)[0]
}

/// How many descriptors the process may have open.
pub fn descriptor_limit() -> u64 {
    limit(RLIMIT_NOFILE)[0]
}

/// Raises the soft limits that could make a call of a replay fail, or kill it, to their hard limits.
pub fn raise_soft_limits() {
    use linux_raw_sys::general::{RLIMIT_CPU, RLIMIT_DATA, RLIMIT_MEMLOCK, RLIMIT_NPROC, RLIMIT_SIGPENDING};
    let others = [RLIMIT_CPU, RLIMIT_DATA, RLIMIT_MEMLOCK, RLIMIT_NPROC, RLIMIT_SIGPENDING].map(|of| of as usize);
    for of in others.into_iter().chain([RLIMIT_AS, RLIMIT_FSIZE]) {
        let raised = [limit(of)[1]; 2];
        // SAFETY: the kernel reads two words.
        unsafe { syscall6(number::PRLIMIT64, 0, of, raised.as_ptr().addr(), 0, 0, 0) };
    }
}

/// Stops the kernel from dumping the core of this process and of its descendants.
pub fn forbid_core_dumps() {
    // One byte is too small for a core file. The kernel also takes it, unlike zero, to forbid a dump to a pipe.
    let bytes = [limit(RLIMIT_CORE)[1].min(1); 2];
    // SAFETY: the kernel reads two words.
    unsafe { syscall6(number::PRLIMIT64, 0, RLIMIT_CORE, bytes.as_ptr().addr(), 0, 0, 0) };
}
