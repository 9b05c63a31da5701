//! The names that the program gives its threads (`pthread_setname_np`, `PR_SET_NAME`). They are used only in reports.

use alloc::collections::BTreeMap;
use relive_sys::sync::lock::Lock;

/// The kernel's limit for a thread name, including the terminating zero.
const NAME_BYTES: usize = 16;

/// A thread name, padded with zeros.
pub(super) type Name = [u8; NAME_BYTES];

static NAMES: Lock<BTreeMap<u32, Name>> = Lock::new(BTreeMap::new());

/// Reads a name up to its terminating zero or the kernel's limit.
///
/// # Safety
/// `name` must be readable up to that point.
pub(super) unsafe fn read(name: usize) -> Name {
    let mut read = [0; NAME_BYTES];
    for (at, byte) in read.iter_mut().take(NAME_BYTES - 1).enumerate() {
        // SAFETY: no earlier byte was zero, so the caller guarantees that this byte is readable.
        *byte = unsafe { core::ptr::with_exposed_provenance::<u8>(name + at).read() };
        if *byte == 0 {
            break;
        }
    }
    read
}

/// Sets a thread's name.
pub(super) fn set(thread: u32, name: Name) {
    NAMES.lock().insert(thread, name);
}

/// Calls `take` with a thread's name, which is empty if the program set none.
pub(super) fn with(thread: u32, take: impl FnOnce(&[u8])) {
    let name = NAMES.lock().get(&thread).copied().unwrap_or_default();
    take(name.split(|&byte| byte == 0).next().unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::{read, set, with};

    #[test]
    fn names_end_at_their_zero_or_where_the_kernel_cuts_them() {
        // SAFETY: each name is zero-terminated or longer than the kernel's limit.
        let name = |name: &[u8]| unsafe { read(name.as_ptr().expose_provenance()) };
        assert_eq!(&name(b"io\0other"), b"io\0\0\0\0\0\0\0\0\0\0\0\0\0\0");
        assert_eq!(&name(b"0123456789abcdefgh"), b"0123456789abcde\0");
        set(7, name(b"reader\0"));
        with(7, |name| assert_eq!(name, b"reader"));
        with(8, |name| assert_eq!(name, b""));
    }
}
