//! Matches a snapshot that was taken inside a `rep` string instruction.
//!
//! A signal may arrive between two iterations. `rcx` then holds the number of elements left, and `rdi` and `rsi` show
//! the progress. A breakpoint only sees the state before the first iteration. So this module performs the iterations
//! that were complete, and the instruction continues with the rest.

use core::arch::asm;
use relive_sys::linux::signal::Context;
use relive_trace::snapshot::{FLAGS, RAX, RCX, RDI, RSI, Snapshot};

const DIRECTION: u64 = 1 << 10;

/// `rep movs` or `rep stos`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RepString {
    moves: bool,
    /// The element size in bytes.
    size: u64,
}

impl RepString {
    /// Decodes the instruction at the start of `code`, if it is `rep movs` or `rep stos`.
    pub(super) fn of(code: &[u8]) -> Option<Self> {
        let [0xF3, rest @ ..] = code else { return None };
        let (wide, rest) = match rest {
            [prefix @ 0x40..=0x4F, rest @ ..] => (prefix & 8 != 0, rest),
            _ => (false, rest),
        };
        let (moves, bytes) = match rest.first()? {
            0xA4 => (true, true),
            0xA5 => (true, false),
            0xAA => (false, true),
            0xAB => (false, false),
            _ => return None,
        };
        let words = if wide { 8 } else { 4 };
        Some(Self { moves, size: if bytes { 1 } else { words } })
    }

    /// Whether the instruction changes this register.
    pub(super) fn changes(self, index: usize) -> bool {
        index == RCX || index == RDI || self.moves && index == RSI
    }

    /// Performs the iterations that were complete when the snapshot was taken. Does nothing if the registers show that
    /// this is another execution of the instruction.
    ///
    /// # Safety
    /// `context` must belong to a thread that is about to run the instruction.
    pub(super) unsafe fn catch_up(self, context: &mut Context, snapshot: &Snapshot<'_>) {
        let done = context.register(RCX).wrapping_sub(snapshot.register(RCX));
        let came = |index: usize| snapshot.register(index).wrapping_sub(context.register(index)) == done * self.size;
        let same = done <= context.register(RCX) && came(RDI) && (!self.moves || came(RSI));
        if done == 0 || !same || context.register(FLAGS) & DIRECTION != 0 {
            return;
        }
        let [to, from, value] = [RDI, RSI, RAX].map(|index| context.register(index));
        // SAFETY: this is what the instruction itself would do next, with the same operands.
        unsafe {
            match (self.moves, self.size) {
                (true, 1) => asm!("rep movsb", inout("rdi") to => _, inout("rsi") from => _, inout("rcx") done => _),
                (true, 4) => asm!("rep movsd", inout("rdi") to => _, inout("rsi") from => _, inout("rcx") done => _),
                (true, _) => asm!("rep movsq", inout("rdi") to => _, inout("rsi") from => _, inout("rcx") done => _),
                (false, 1) => asm!("rep stosb", inout("rdi") to => _, in("rax") value, inout("rcx") done => _),
                (false, 4) => asm!("rep stosd", inout("rdi") to => _, in("rax") value, inout("rcx") done => _),
                (false, _) => asm!("rep stosq", inout("rdi") to => _, in("rax") value, inout("rcx") done => _),
            }
        }
        for index in [RCX, RDI, RSI] {
            if self.changes(index) {
                context.set_register(index, snapshot.register(index));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RepString;

    #[test]
    fn rep_string_instructions_are_decoded() {
        let repeated = |moves, size| Some(RepString { moves, size });
        assert_eq!(RepString::of(&[0xF3, 0xA4]), repeated(true, 1));
        assert_eq!(RepString::of(&[0xF3, 0xA5, 0x90]), repeated(true, 4));
        assert_eq!(RepString::of(&[0xF3, 0x48, 0xA5]), repeated(true, 8));
        assert_eq!(RepString::of(&[0xF3, 0xAA]), repeated(false, 1));
        assert_eq!(RepString::of(&[0xF3, 0x48, 0xAB]), repeated(false, 8));
        for code in [&[0xF3, 0xA6][..], &[0xF3, 0x48, 0xAF], &[0xF2, 0xA4], &[0xA4], &[0xF3], &[0xF3, 0x0F, 0x1E]] {
            assert_eq!(RepString::of(code), None);
        }
    }
}
