//! Gives the system call table (`relive-syscall-table`) access to the program's memory, for output sizes that are stored there.

use crate::state::checked_memory;
use relive_sys::linux::constants::errno;
use relive_sys::linux::syscall::number::PROCESS_VM_WRITEV;
use relive_sys::linux::syscall::{self, syscall6};

const EFAULT: isize = errno::EFAULT as isize;

/// The program's memory that the arguments of a system call point to.
pub(crate) struct Program;

impl relive_syscall_table::Memory for Program {
    fn u32(&self, address: usize) -> u32 {
        // SAFETY: the table reads only memory that the kernel has just read or written.
        unsafe { (address as *const u32).read_unaligned() }
    }

    fn u64(&self, address: usize) -> u64 {
        // SAFETY: as above.
        unsafe { (address as *const u64).read_unaligned() }
    }

    fn try_u32(&self, address: usize) -> Option<u32> {
        let mut bytes = [0; 4];
        checked_memory::read(address, &mut bytes).then(|| u32::from_le_bytes(bytes))
    }

    fn try_u64(&self, address: usize) -> Option<u64> {
        let mut bytes = [0; 8];
        checked_memory::read(address, &mut bytes).then(|| u64::from_le_bytes(bytes))
    }

    fn try_write_back(&self, address: usize, words: [u64; 2]) -> bool {
        let (from, to) = ([words.as_ptr().addr(), 16], [address, 16]);
        let (from, to) = (from.as_ptr().addr(), to.as_ptr().addr());
        // SAFETY: the bytes are written back unchanged. If a seccomp filter forbids the call, the memory is assumed to
        // be writable.
        unsafe { syscall6(PROCESS_VM_WRITEV, syscall::gettid() as usize, from, 1, to, 1, 0) != -EFAULT }
    }
}
