//! Lets threads that existed before the translation began go on natively. They have no spill area, and so must bypass
//! the translator's signal handlers.

use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use relive_sys::linux::signal::{self, Info};
use relive_sys::linux::syscall::number::ARCH_PRCTL;
use relive_sys::linux::syscall::{self, syscall6};

/// The entries of the translator's handlers test this before they use `gs`.
pub(crate) static MAY_EXIST: AtomicBool = AtomicBool::new(false);
/// The address of the table of the program's handlers.
pub(crate) static HANDLERS: AtomicUsize = AtomicUsize::new(0);

/// Declares that the process may have other threads when its translation begins. They are never translated, so they must
/// run no code that takes part in the schedule, and change no signal's action.
pub fn allow_native_threads() {
    MAY_EXIST.store(true, Ordering::Release);
}

/// Whether the calling thread has no spill area.
pub(crate) extern "C" fn is_native() -> bool {
    const ARCH_GET_GS: usize = 0x1004;
    let mut base = 0usize;
    // SAFETY: the kernel writes one word.
    unsafe { syscall6(ARCH_PRCTL, ARCH_GET_GS, (&raw mut base).expose_provenance(), 0, 0, 0, 0) };
    base == 0
}

/// Gives the calling thread the default action of a signal that terminates the process.
pub(crate) extern "C" fn die(number: i32, info: &Info) -> ! {
    signal::restore_default_action(number as u32);
    signal::queue(syscall::getpid(), syscall::gettid(), info);
    syscall::set_signal_mask(!(1 << (number - 1)));
    // Not reached: the pending signal is delivered as soon as it is unblocked.
    syscall::exit_group(128 + number as u32)
}
