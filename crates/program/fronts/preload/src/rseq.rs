//! Unregisters restartable sequences (`rseq`) while the environment is recorded. With `rseq` the kernel writes the CPU
//! number into thread memory at arbitrary times, and `sched_getcpu` reads it from there.

use relive_sys::abi::tls;
use relive_sys::image::real_symbol::next_symbol;
use relive_sys::linux::syscall::{number, syscall6};

/// The signature with which glibc registers its area.
const SIGNATURE: usize = 0x5305_3053;
const UNREGISTER: usize = 1;
/// The original size of `struct rseq`. glibc registers this size, or `__rseq_size` if that is larger.
const BYTES_MIN: usize = 32;
/// Offset of `cpu_id` in `struct rseq`.
const CPU_ID_OFFSET: usize = 4;
/// `RSEQ_CPU_ID_REGISTRATION_FAILED`. With this value libc asks the kernel instead, also in threads that this thread
/// creates.
const FAILED: i32 = -2;

/// Disables `rseq` for the calling thread and the threads that it creates.
pub(crate) fn unregister() {
    let offset = next_symbol(c"__rseq_offset", None) as *const isize;
    if offset.is_null() {
        return;
    }
    let size = next_symbol(c"__rseq_size", None) as *const u32;
    // SAFETY: libc's variables give the position of the calling thread's `rseq` area, which no other thread uses.
    unsafe {
        let bytes = size.as_ref().map_or(BYTES_MIN, |&size| BYTES_MIN.max(size as usize));
        let area = tls::thread_pointer().wrapping_add_signed(*offset);
        if syscall6(number::RSEQ, area, bytes, UNREGISTER, SIGNATURE, 0, 0) == 0 {
            ((area + CPU_ID_OFFSET) as *mut i32).write(FAILED);
        }
    }
}
