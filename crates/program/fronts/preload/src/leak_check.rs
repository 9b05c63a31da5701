//! Turns off the leak check of `AddressSanitizer` while the environment is recorded.
//!
//! The check stops all threads with `ptrace`, from a process that shares their memory. That ends the recording before
//! the program has flushed its output. A user who asks for `detect_leaks=1` still gets it.

use crate::processes::variable;
use core::ffi::{CStr, c_char, c_int};
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_patch::syscalls;
use relive_rt::state::{control, log};
use relive_rt::{Mode, mode};
use relive_sys::front;
use relive_trace::interference::Kind;

static IS_OFF: AtomicBool = AtomicBool::new(false);

/// Decides whether the check is off. Call only if the environment is recorded.
///
/// # Safety
/// Call once, at start-up, with the process's environment.
pub(crate) unsafe fn start(environment: *const *const c_char) {
    /// `xor eax, eax; ret`, with or without `endbr64`.
    const RETURNS_ZERO: [&[u8]; 2] = [&[0x31, 0xC0, 0xC3], &[0xF3, 0x0F, 0x1E, 0xFA, 0x31, 0xC0, 0xC3]];
    let asks = |name| {
        // SAFETY: guaranteed by the caller.
        let options = unsafe { variable(environment, name) }.map_or(&[][..], CStr::to_bytes);
        options
            .split(|byte| b": ,".contains(byte))
            .any(|option| matches!(option, b"detect_leaks=1" | b"detect_leaks=true"))
    };
    if control::quirks().ignores_sanitizers || asks("ASAN_OPTIONS") || asks("LSAN_OPTIONS") {
        return;
    }
    IS_OFF.store(true, Relaxed);
    // clang links a default definition into the program, where it hides this library's.
    let first: usize;
    // SAFETY: the slot holds a function's address. An aligned function has 16 bytes, which no thread runs yet.
    unsafe {
        core::arch::asm!("mov {}, [rip + __lsan_is_turned_off@GOTPCREL]", out(reg) first, options(pure, readonly, nostack));
        let is_default = |code: &[u8; 16]| RETURNS_ZERO.iter().any(|start| code.starts_with(start));
        if first.is_multiple_of(16) && is_default(&*(first as *const [u8; 16])) {
            syscalls::divert(&[(first, replacement as *const () as usize)]);
        }
    }
}

front!(
    /// The sanitizer asks this function before each leak check.
    __lsan_is_turned_off,
    0,
    is_turned_off
);
front!(private replacement, is_turned_off);

extern "C" fn is_turned_off() -> c_int {
    static IS_REPORTED: AtomicBool = AtomicBool::new(false);
    let is_off = IS_OFF.load(Relaxed);
    if is_off && mode() == Mode::Record && !IS_REPORTED.swap(true, Relaxed) {
        log::interferes(Kind::LeakCheck, format_args!("it has turned off the sanitizer's leak check"));
        log::line(format_args!(
            "the sanitizer's leak check is off, because it cannot be recorded; ASAN_OPTIONS=detect_leaks=1 runs it \
             and ends the recording there"
        ));
    }
    is_off.into()
}
