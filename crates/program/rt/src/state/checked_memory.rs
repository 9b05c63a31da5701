//! Reads and writes addresses that may be unmapped, with `process_vm_readv` and `process_vm_writev` on this process.

use super::level::is_syscall_level;
use crate::upcalls;
use relive_sys::image::address_map::{STACK_END, STACK_MAX};
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::syscall::number::{PROCESS_VM_READV, PROCESS_VM_WRITEV, RT_SIGPROCMASK};
use relive_sys::linux::syscall::{self, syscall6};

/// Reads memory that may not be mapped. Returns `false` if it is not.
pub fn read(address: usize, bytes: &mut [u8]) -> bool {
    if !is_syscall_level() || bytes.len() > PAGE {
        return copy(PROCESS_VM_READV, address, bytes.as_mut_ptr().addr(), bytes.len());
    }
    let is_mapped = is_readable(address, bytes.len());
    if is_mapped {
        // SAFETY: at this level no other thread of the program runs, so the range stays readable.
        unsafe { core::ptr::copy(address as *const u8, bytes.as_mut_ptr(), bytes.len()) };
    }
    is_mapped
}

/// Writes memory that may not be mapped or writable. Returns `false` if it is not.
pub(crate) fn write(address: usize, bytes: &[u8]) -> bool {
    let try_write = || copy(PROCESS_VM_WRITEV, address, bytes.as_ptr().addr(), bytes.len());
    try_write() || (extend_stack(address) || upcalls::open_protected(address, bytes.len())) && try_write()
}

/// Lets the main stack grow down to `address`, which `process_vm_writev` does not do. Returns false for other addresses.
fn extend_stack(address: usize) -> bool {
    let is_on_stack = (STACK_END - STACK_MAX..STACK_END).contains(&address);
    if is_on_stack {
        touch(address);
    }
    is_on_stack
}

/// Lets the kernel read the word around `address`. Returns whether it could.
fn touch(address: usize) -> bool {
    let word = address & !7;
    // SAFETY: the kernel reads a signal set there, and then refuses the invalid operation.
    word != 0 && unsafe { syscall6(RT_SIGPROCMASK, usize::MAX, word, 0, 8, 0, 0) } != EFAULT
}

/// Whether the `length` bytes at `address` are readable. For a page or two this costs a fraction of a [`read`].
pub fn is_readable(address: usize, length: usize) -> bool {
    let Some(end) = address.checked_add(length) else { return false };
    length == 0 || (address & !(PAGE - 1)..end).step_by(PAGE).all(touch)
}

fn copy(number: usize, remote: usize, local: usize, length: usize) -> bool {
    if !relive_sys::interpose::runtime_stack::is_known_accessible(remote, length) {
        let (ours, theirs) = ([local, length], [remote, length]);
        let (ours, theirs) = (ours.as_ptr().addr(), theirs.as_ptr().addr());
        // SAFETY: the kernel checks the program's range, and the local buffer has `length` bytes.
        let copied = unsafe { syscall6(number, syscall::gettid() as usize, ours, 1, theirs, 1, 0) };
        if copied == EFAULT || copied >= 0 {
            return copied == length as isize;
        }
        // A seccomp filter forbids the call. Copy directly, trusting the address that the program passed.
    }
    let (from, to) = if number == PROCESS_VM_READV { (remote, local) } else { (local, remote) };
    // SAFETY: the range is on a stack in use, or is an address that the program passed as valid.
    unsafe { core::ptr::copy(from as *const u8, to as *mut u8, length) };
    true
}
