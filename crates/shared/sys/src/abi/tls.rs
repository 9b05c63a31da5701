//! The runtime's thread-local slot, in the initial-exec TLS model, so that one instruction reaches it.
//!
//! `__tls_get_addr` would cost more than a recorded event, and may allocate from the program's heap. The library is
//! always preloaded, so static TLS is always available. The slot is all zero in a thread that the runtime has not seen.
//!
//! glibc keeps a thread's TLS inside the stack that `pthread_getattr_np` reports, so a conservative garbage collector
//! scans the slot. V8's takes a lock for each word that is not zero. A word that is zero in only one of recording and
//! replay therefore carries the bit [`MARK_BIT`], which the functions here add and remove.

use core::arch::{asm, global_asm};
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};

global_asm!(
    ".section .tbss,\"awT\",@nobits",
    ".globl relive_tls_slot",
    ".hidden relive_tls_slot",
    ".type relive_tls_slot,@object",
    ".size relive_tls_slot,64",
    ".balign 64",
    "relive_tls_slot:",
    ".zero 64",
    ".previous",
);

/// A word of the slot.
#[derive(Clone, Copy, Debug)]
#[repr(usize)]
pub enum Word {
    /// The live chunk header while the thread records, else 0.
    Header = 0,
    /// The runtime's thread state, or 0.
    Thread = 8,
    /// The slow-path flags: non-zero if the next event cannot take the fast path.
    SlowPath = 16,
    /// The innermost watched trampoline frame, or 0.
    Frames = 24,
    /// The lock held for the atomic instruction that the thread is executing, or 0; see
    /// `relive_patch::atomics::AtomicInsnLock`.
    AtomicLock = 32,
    /// The upper end of the thread's runtime stack, or 0 if it has none; see [`crate::interpose::runtime_stack`].
    Top = 40,
    /// The stack pointer at which the thread left the program's stack, or 0 if it is not on the runtime stack.
    Outer = 48,
    /// The thread's heap cache while the allocator's fast path may use it, else 0.
    ThreadCache = 56,
}

/// The number of a bit that no address has.
pub const MARK_BIT: u32 = 63;
const MARK: usize = 1 << MARK_BIT;

#[inline(always)]
const fn mark_of(word: usize) -> usize {
    if word == HEADER || word == SLOW_PATH || word == THREAD_CACHE { MARK } else { 0 }
}

/// Adds the bit [`MARK_BIT`] to the words that carry it, which a replay may never write.
pub fn mark() {
    set_bits::<HEADER>(MARK);
    if !MARKS_ONLY_HEADER.load(Relaxed) {
        set_bits::<SLOW_PATH>(MARK);
        set_bits::<THREAD_CACHE>(MARK);
    }
}

static MARKS_ONLY_HEADER: AtomicBool = AtomicBool::new(false);

/// Called for the replay of a recording that had no marks. Its header word was the only one that a replay leaves zero.
pub fn mark_only_header() {
    MARKS_ONLY_HEADER.store(true, Relaxed);
}

/// Reads a word of the calling thread's slot.
#[inline(always)]
pub fn get<const WORD: usize>() -> usize {
    let value: usize;
    // SAFETY: the GOT entry holds the slot's offset from fs, valid in every thread with a thread pointer.
    unsafe {
        asm!("mov {v}, qword ptr [rip + relive_tls_slot@gottpoff]", "mov {v}, qword ptr fs:[{v} + {w}]",
            v = out(reg) value, w = const WORD, options(nostack, readonly, preserves_flags));
    }
    value & !mark_of(WORD)
}

/// Writes a word of the calling thread's slot.
#[inline(always)]
pub fn set<const WORD: usize>(value: usize) {
    // SAFETY: as in `get`; no reference to the slot exists.
    unsafe {
        asm!("mov {t}, qword ptr [rip + relive_tls_slot@gottpoff]", "mov qword ptr fs:[{t} + {w}], {v}",
            t = out(reg) _, v = in(reg) value | mark_of(WORD), w = const WORD, options(nostack, preserves_flags));
    }
}

/// Sets bits of a word in one instruction, so that no change by a signal handler is lost.
#[inline(always)]
pub fn set_bits<const WORD: usize>(bits: usize) {
    // SAFETY: as in `set`.
    unsafe {
        asm!("mov {t}, qword ptr [rip + relive_tls_slot@gottpoff]", "or qword ptr fs:[{t} + {w}], {v}",
            t = out(reg) _, v = in(reg) bits, w = const WORD, options(nostack));
    }
}

/// Clears bits of a word in one instruction, like [`set_bits`].
#[inline(always)]
pub fn clear_bits<const WORD: usize>(bits: usize) {
    // SAFETY: as in `set`.
    unsafe {
        asm!("mov {t}, qword ptr [rip + relive_tls_slot@gottpoff]", "and qword ptr fs:[{t} + {w}], {v}",
            t = out(reg) _, v = in(reg) !bits | mark_of(WORD), w = const WORD, options(nostack));
    }
}

/// Inverts bits of a word in one instruction, like [`set_bits`].
#[inline(always)]
pub fn flip_bits<const WORD: usize>(bits: usize) {
    // SAFETY: as in `set`.
    unsafe {
        asm!("mov {t}, qword ptr [rip + relive_tls_slot@gottpoff]", "xor qword ptr fs:[{t} + {w}], {v}",
            t = out(reg) _, v = in(reg) bits, w = const WORD, options(nostack));
    }
}

/// The offset of a word of the slot from the thread pointer. It is the same in all threads.
pub fn offset<const WORD: usize>() -> isize {
    let value: isize;
    // SAFETY: as in `get`.
    unsafe {
        asm!("mov {v}, qword ptr [rip + relive_tls_slot@gottpoff]", v = out(reg) value,
            options(nostack, readonly, preserves_flags));
    }
    value + WORD as isize
}

/// The calling thread's `pthread_t`: the thread pointer itself, which the x86-64 ABI keeps at `fs:0`.
#[inline(always)]
pub fn thread_pointer() -> usize {
    let value: usize;
    // SAFETY: every thread that runs C code has a thread control block.
    unsafe { asm!("mov {v}, qword ptr fs:[0]", v = out(reg) value, options(nostack, readonly, preserves_flags)) };
    value
}

/// [`Word::Header`] as a const argument.
pub const HEADER: usize = Word::Header as usize;
/// [`Word::Thread`] as a const argument.
pub const THREAD: usize = Word::Thread as usize;
/// [`Word::SlowPath`] as a const argument.
pub const SLOW_PATH: usize = Word::SlowPath as usize;
/// [`Word::Frames`] as a const argument.
pub const FRAMES: usize = Word::Frames as usize;

/// [`Word::AtomicLock`] as a const argument.
pub const ATOMIC_LOCK: usize = Word::AtomicLock as usize;
/// [`Word::Top`] as a const argument.
pub const TOP: usize = Word::Top as usize;
/// [`Word::Outer`] as a const argument.
pub const OUTER: usize = Word::Outer as usize;
/// [`Word::ThreadCache`] as a const argument.
pub const THREAD_CACHE: usize = Word::ThreadCache as usize;

#[cfg(test)]
mod tests {
    use super::{HEADER, THREAD, get, set};

    #[test]
    fn each_thread_has_its_own_words() {
        set::<HEADER>(11);
        set::<THREAD>(12);
        std::thread::spawn(|| {
            assert_eq!(get::<HEADER>(), 0);
            set::<HEADER>(99);
        })
        .join()
        .unwrap();
        assert_eq!((get::<HEADER>(), get::<THREAD>()), (11, 12));
        set::<HEADER>(0);
        set::<THREAD>(0);
    }
}
