//! The registers of a thread as the program would have them.
//!
//! A thread that is inside the runtime is shown at the program's call, with the registers that a call preserves.

use crate::memory::Memory;
use relive_debuginfo::locate::FileUnwinder;
use relive_debuginfo::stacks::StackSnapshot;
use relive_trace::control::debugger::ThreadView;
use std::ops::Range;

/// The sixteen general registers in encoding order, the flags and the instruction pointer.
pub type Context = [u64; 18];

/// The index of the instruction pointer in a [`Context`].
pub const RIP: usize = 17;
/// The indices of the registers of a [`StackSnapshot`].
pub const PRESERVED: [usize; 8] = [RIP, 4, 5, 3, 12, 13, 14, 15];
/// The runtime's frames on the program's stack take fewer words than this.
const STACK_WORDS: usize = 2048;

/// A live thread of a halted process.
#[derive(Clone, Copy, Debug)]
pub struct Thread {
    /// Its index in the trace.
    pub index: u32,
    /// Its registers.
    pub context: Context,
    /// Its thread pointer.
    pub fs_base: u64,
    /// The address of its `xsave` image, or 0 if that is not the program's.
    pub vectors: u64,
}

/// If the thread with this `view` and `context` is inside the runtime, whose code is at `code`, takes `context` to the
/// program's call. Returns whether it was.
pub fn leave_runtime(
    memory: &Memory,
    view: &ThreadView,
    context: &mut Context,
    code: &Range<u64>,
    unwinder: &FileUnwinder,
) -> Option<bool> {
    let [outer] = memory.words(view.outer)?;
    if outer == 0 && !code.contains(&context[RIP]) {
        return Some(false);
    }
    let registers = if outer == 0 { PRESERVED.map(|index| context[index]) } else { at_entry(memory, outer)? };
    let snapshot = StackSnapshot { registers, words: memory.words_up_to(registers[1], STACK_WORDS) };
    let (caller, is_exact) = unwinder.leave(code, &snapshot).unwrap_or((registers, true));
    *context = [0; 18];
    PRESERVED.into_iter().zip(caller).for_each(|(index, value)| context[index] = value);
    context[RIP] -= if is_exact { 0 } else { call_bytes(memory, context[RIP]) };
    Some(true)
}

/// The registers that a thread saved when it switched to the runtime stack, with the stack pointer `outer`.
fn at_entry(memory: &Memory, outer: u64) -> Option<[u64; 8]> {
    let [r15, r14, r13, r12, rbx, rbp, pc] = memory.words(outer.checked_sub(40)?)?;
    Some([pc, outer + 16, rbp, rbx, r12, r13, r14, r15])
}

/// The length of the call that returns to `address`, or 0 if it has none of the usual forms. A return address may belong
/// to the next line.
fn call_bytes(memory: &Memory, address: u64) -> u64 {
    let mut before = [0; 6];
    memory.read(address.wrapping_sub(6), &mut before);
    match before {
        [0xFF, 0x15, ..] => 6,
        [_, 0xE8, ..] => 5,
        _ => 0,
    }
}
