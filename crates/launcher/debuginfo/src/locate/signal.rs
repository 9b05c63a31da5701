//! Unwinds through the kernel's signal frame when it has no call frame information.
//!
//! A handler returns to two instructions that call `rt_sigreturn`, which restores the context at the stack pointer.
//! Unwinders and debuggers recognise a signal frame by these exact bytes, so such trampolines, including relive's,
//! usually have no call frame information.

use super::machine::{Memory, Registers};
use super::tables::Caller;

/// `mov rax, 15; syscall`: `rt_sigreturn`.
pub(super) const RETURN: [u8; 9] = [0x48, 0xC7, 0xC0, 0x0F, 0, 0, 0, 0x0F, 0x05];
/// Offset of the registers from the stack pointer: they follow `uc_flags`, `uc_link` and `uc_stack` in
/// `struct ucontext`.
const REGISTERS: u64 = 40;
/// The DWARF numbers of the registers, in the order of `struct sigcontext`.
const ORDER: [u16; 17] = [8, 9, 10, 11, 12, 13, 14, 15, 5, 4, 6, 3, 1, 0, 2, 7, 16];

/// The interrupted frame, given a frame that is about to execute [`RETURN`].
pub(super) fn interrupted_frame(registers: &Registers, memory: Memory<'_>) -> Option<Caller> {
    let first = registers.get(Registers::RSP)?.checked_add(REGISTERS)?;
    let mut next = Registers::default();
    let mut slot = first;
    for (number, at) in ORDER.into_iter().zip((first..).step_by(8)) {
        next.set(number, Some(memory.word(at)?));
        slot = at;
    }
    Some(Caller { registers: Some(next), slot: Some(slot), interrupted: true })
}

#[cfg(test)]
mod tests {
    use super::interrupted_frame;
    use crate::locate::machine::{Memory, Registers};
    use crate::stacks::StackSnapshot;

    #[test]
    fn every_register_is_where_the_kernel_puts_it() {
        // In the order of `struct sigcontext`: r8 to r15, rdi, rsi, rbp, rbx, rdx, rax, rcx, rsp, rip.
        let words = [0; 5].into_iter().chain(100..117);
        let mut snapshot = StackSnapshot { registers: [0, 0x7000, 0, 0, 0, 0, 0, 0], words: words.collect() };
        let caller = interrupted_frame(&Registers::new(&snapshot), Memory::new(&snapshot)).expect("all words");
        let registers = caller.registers.expect("registers");
        let all: Vec<_> = (0..17).filter_map(|number| registers.get(number)).collect();
        assert_eq!(all, [113, 112, 114, 111, 109, 108, 110, 115, 100, 101, 102, 103, 104, 105, 106, 107, 116]);
        assert_eq!((caller.slot, caller.interrupted), (Some(0x7000 + 21 * 8), true));
        snapshot.words.pop();
        assert!(
            interrupted_frame(&Registers::new(&snapshot), Memory::new(&snapshot)).is_none(),
            "a partial context is rejected"
        );
    }
}
