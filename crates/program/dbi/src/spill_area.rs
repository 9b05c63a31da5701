//! The spill area: per-thread storage for translated code, at the address in the gs base.
//!
//! Translated code cannot use the program's stack (because of the red zone, and of stacks with only a few bytes left),
//! the program's registers, or fs, which belongs to libc. x86-64 Linux programs leave gs unused, and one prefix byte
//! selects it. The decoder refuses instructions that use gs, with an error that says so. The area starts at the gs
//! base; a tool may reserve more memory around it.
//!
//! The area holds the slots to which emitted code spills registers, the program's registers while the translator runs,
//! and the tool's slots. The translator stack follows the area.

use crate::assembler::Operand;
use crate::process::emulation::ThreadBlock;
use crate::schedule::Progress;
use core::mem::offset_of;
use core::sync::atomic::AtomicBool;
use relive_sys::linux::signal::Info;

/// Number of 64-bit slots that a tool has in each spill area.
pub const TOOL_WORDS: usize = 72;
/// Maximum number of program registers that can be spilled at once for inserted code.
pub(crate) const SPILLS_MAX: usize = 4;
/// Maximum number of registers that a tool routine can save for its own use.
pub(crate) const ROUTINE_REGISTERS_MAX: usize = 6;
/// Size of the `xsave` image, up to and including the sixteen upper AVX-512 registers.
const VECTOR_BYTES: usize = 4096;
/// Size of the per-thread translator stack, on which translation and the host's and tool's hooks run.
pub const STACK_BYTES: usize = 128 * 1024 + SIGNAL_STACK_BYTES;
/// Size of its low end, which is kept for the faults of writes to protected code.
pub(crate) const SIGNAL_STACK_BYTES: usize = 64 * 1024;
/// Size of a thread's spill area plus its translator stack. The memory must be zeroed and aligned to 64 bytes.
pub const AREA_BYTES: usize = size_of::<Area>() + STACK_BYTES;

/// The program's registers between two of its instructions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Context {
    /// General-purpose registers in encoding order: rax, rcx, rdx, rbx, rsp, rbp, rsi, rdi, r8 to r15.
    pub general: [u64; 16],
    /// The flags register.
    pub flags: u64,
    /// The program address of the next instruction.
    pub ip: u64,
}

#[repr(C, align(64))]
pub(crate) struct Area {
    pub(crate) self_pointer: *mut Area,
    /// Address of `relive_dbi_leave`, which saves the program's state and calls `serve`.
    pub(crate) leave: usize,
    /// Address of `relive_dbi_leave_plainly`, which handles a `native` call without saving vector registers.
    pub(crate) leave_light: usize,
    pub(crate) stack: usize,
    /// Address of the dispatcher, which runs on the translator stack when a thread leaves the cache.
    pub(crate) serve: usize,
    pub(crate) engine: *const (),
    /// Where the thread continues: an address in the cache, or in native code.
    pub(crate) target: u64,
    /// The number of the exit through which the thread left the cache.
    pub(crate) exit: u32,
    /// The `xsave` mask: which components of the vector state are saved.
    pub(crate) vector_mask: u32,
    /// The saved flags, in the format of `lahf; seto al`. `flags_rax` holds rax while those instructions use it.
    pub(crate) flags: u64,
    pub(crate) flags_rax: u64,
    /// Spill slots, indexed by register number.
    pub(crate) spills: [u64; 16],
    /// The address in the block to which the current tool routine returns.
    pub(crate) back: u64,
    /// The block's register values while a tool routine uses those registers.
    pub(crate) routine_saved: [u64; ROUTINE_REGISTERS_MAX],
    pub(crate) context: Context,
    /// Where the thread continues after a system call that is made on the program's behalf.
    pub(crate) after: u64,
    /// If nonzero, all signals are blocked, and the signal mask must be set to `mask` before the program continues.
    pub(crate) blocked: u64,
    pub(crate) mask: u64,
    /// Function addresses: `arrived` decides whether a signal can be delivered now, and `take_signal` enters the
    /// program's handler.
    pub(crate) arrived: usize,
    pub(crate) take_signal: usize,
    /// Address of the function that terminates the process on a signal that the program does not handle.
    pub(crate) die: usize,
    /// Address of the stub to which native code jumps instead of executing `ret`, to continue under translation.
    pub(crate) resume: u64,
    /// The next area in the list of all areas.
    pub(crate) next: *mut Area,
    /// The kernel's thread ID.
    pub(crate) tid: u32,
    /// Nonzero once the thread is exiting. The area can be reused when the kernel no longer knows `tid`.
    pub(crate) ending: u32,
    /// Whether Syscall User Dispatch is enabled for the thread, which turns its system calls into `SIGSYS`.
    pub(crate) dispatched: bool,
    /// Whether the thread stops before each counted instruction.
    pub(crate) is_stepping: bool,
    /// Whether the program has set the trap flag, and whether it was set when the last instruction began.
    pub(crate) has_trap_flag: bool,
    pub(crate) is_trap_due: bool,
    /// Whether the thread is in untranslated code at the host's wish, or on its way there.
    pub(crate) is_untranslated: AtomicBool,
    /// The signal that made `blocked` nonzero, or 0.
    pub(crate) deferred_signal: u32,
    /// During a system call that returns through the dispatcher: the cache address after that call. Otherwise 0.
    pub(crate) reported_until: u64,
    /// Whether the scheduler waits for the end of that call.
    pub(crate) is_reported: bool,
    /// Whether the thread has released the cache, and how often the cache had been emptied when it last had it.
    pub(crate) has_released: bool,
    pub(crate) emptied: u64,
    /// The engine's part of [`outside_cache`](crate::outside_cache).
    pub(crate) around_wait: Option<crate::reclaim::AroundWait>,
    /// Address of the function that a new thread runs first.
    pub(crate) start_thread: usize,
    /// Null unless the host stands in for the kernel.
    pub(crate) block: *const ThreadBlock,
    /// Whether the kernel has the low end of the translator stack as the thread's alternate signal stack.
    pub(crate) has_signal_stack: bool,
    /// The number of self-checks until the thread reports one.
    pub(crate) checks_left: i32,
    /// The cache's number of openings when the thread last repeated a write that had faulted.
    pub(crate) openings_seen: u64,
    /// That signal's `siginfo_t`, with the number 0 once it is at the front of the kernel's queue.
    pub(crate) requeued: Info,
    pub(crate) tool: [u64; TOOL_WORDS],
    pub(crate) vectors: Vectors,
    pub(crate) progress: Progress,
}

#[repr(C, align(64))]
pub(crate) struct Vectors(pub(crate) [u8; VECTOR_BYTES]);

pub(crate) const LEAVE: usize = offset_of!(Area, leave);
pub(crate) const LEAVE_LIGHT: usize = offset_of!(Area, leave_light);
pub(crate) const STACK: usize = offset_of!(Area, stack);
pub(crate) const SERVE: usize = offset_of!(Area, serve);
pub(crate) const TARGET: usize = offset_of!(Area, target);
pub(crate) const EXIT: usize = offset_of!(Area, exit);
pub(crate) const VECTOR_MASK: usize = offset_of!(Area, vector_mask);
pub(crate) const FLAGS: usize = offset_of!(Area, flags);
pub(crate) const FLAGS_RAX: usize = offset_of!(Area, flags_rax);
pub(crate) const SPILL: usize = offset_of!(Area, spills);
pub(crate) const BACK: usize = offset_of!(Area, back);
pub(crate) const ROUTINE_SAVED: usize = offset_of!(Area, routine_saved);
pub(crate) const AFTER: usize = offset_of!(Area, after);
pub(crate) const BLOCKED: usize = offset_of!(Area, blocked);
pub(crate) const MASK: usize = offset_of!(Area, mask);
pub(crate) const ARRIVED: usize = offset_of!(Area, arrived);
pub(crate) const TAKE_SIGNAL: usize = offset_of!(Area, take_signal);
pub(crate) const DIE: usize = offset_of!(Area, die);
pub(crate) const RESUME: usize = offset_of!(Area, resume);
pub(crate) const TID: usize = offset_of!(Area, tid);
pub(crate) const ENDING: usize = offset_of!(Area, ending);
pub(crate) const START_THREAD: usize = offset_of!(Area, start_thread);
pub(crate) const CHECKS_LEFT: usize = offset_of!(Area, checks_left);
pub(crate) const PROGRESS: usize = offset_of!(Area, progress);
pub(crate) const CONTEXT: usize = offset_of!(Area, context);
pub(crate) const VECTORS: usize = offset_of!(Area, vectors);

/// Returns the memory operand for the tool's slot `index`.
///
/// # Panics
/// If `index` is not less than [`TOOL_WORDS`].
pub const fn tool_word(index: usize) -> Operand {
    assert!(index < TOOL_WORDS, "tool slot index must be less than 72");
    Operand::area(offset_of!(Area, tool) + index * 8)
}

/// Returns the byte offset of the tool's slot `index` in the spill area.
///
/// # Panics
/// If `index` is not less than [`TOOL_WORDS`].
pub const fn tool_offset(index: usize) -> i32 {
    assert!(index < TOOL_WORDS, "tool slot index must be less than 72");
    (TOOL_WORDS_OFFSET + index * 8) as i32
}

/// Byte offset of the tool's first slot in the spill area.
pub(crate) const TOOL_WORDS_OFFSET: usize = offset_of!(Area, tool);

#[cfg(test)]
mod tests {
    use super::{AREA_BYTES, Area, VECTORS};

    #[test]
    fn the_vector_state_is_aligned_for_xsave() {
        assert!(VECTORS.is_multiple_of(64) && AREA_BYTES.is_multiple_of(64));
        assert_eq!(align_of::<Area>(), 64);
    }
}
