//! Copies values from and to the program's memory, and fails where the kernel would.

use crate::state::checked_memory;
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::signal;

/// A value, or a negative error number.
pub(super) type Outcome<T = isize> = Result<T, isize>;

/// A type that consists of integers.
///
/// # Safety
/// It must have no padding, and no invalid values.
pub(super) unsafe trait Plain: Copy {}

// SAFETY: an integer.
unsafe impl Plain for u8 {}
// SAFETY: an integer.
unsafe impl Plain for u32 {}
// SAFETY: an integer.
unsafe impl Plain for u64 {}
// SAFETY: an integer.
unsafe impl Plain for usize {}
// SAFETY: an array has no padding.
unsafe impl<T: Plain, const N: usize> Plain for [T; N] {}
// SAFETY: all its fields are 64-bit words.
unsafe impl Plain for signal::Context {}

pub(super) fn load<T: Plain>(address: usize) -> Outcome<T> {
    // SAFETY: any bytes are a valid value.
    unsafe {
        let mut value: T = core::mem::zeroed();
        let is_read =
            checked_memory::read(address, core::slice::from_raw_parts_mut((&raw mut value).cast(), size_of::<T>()));
        is_read.then_some(value).ok_or(EFAULT)
    }
}

/// Like [`load`], for a pointer that may be null.
pub(super) fn load_given<T: Plain>(address: usize) -> Outcome<Option<T>> {
    (address != 0).then(|| load(address)).transpose()
}

pub(super) fn store<T: Plain>(address: usize, value: &T) -> Outcome {
    // SAFETY: the value has no padding.
    let bytes = unsafe { core::slice::from_raw_parts(core::ptr::from_ref(value).cast(), size_of::<T>()) };
    checked_memory::write(address, bytes).then_some(0).ok_or(EFAULT)
}

/// Like [`store`], for a pointer that may be null.
pub(super) fn store_wanted<T: Plain>(address: usize, value: &T) -> Outcome {
    if address == 0 { Ok(0) } else { store(address, value) }
}
