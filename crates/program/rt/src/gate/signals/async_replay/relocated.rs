//! Maps between the program's instructions and their relocated copies in breakpoint stubs.
//!
//! Used by fault handlers, and when a signal handler returns into patched code.

use super::{Breakpoint, TABLE, Table};
use crate::state::checked_memory::read as read_memory;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};
use relive_patch::analysis::decode::{Instruction, MAX_INSTRUCTION_BYTES};
use relive_patch::breakpoint::{self, JUMP_BYTES};
use relive_sys::linux::signal::Context;

/// If a faulting thread is in a breakpoint's out-of-line code, returns the address of the original instruction.
#[inline(never)]
pub(crate) fn original(context: &mut Context) -> Option<usize> {
    let pc = context.pc();
    if !breakpoint::is_stub(pc) && !breakpoint::site::is_site(pc) {
        return None;
    }
    let table = TABLE.lock();
    let (original, begins) = table.original(pc)?;
    if !begins {
        // A relocated call is several instructions, the first of which makes room for the return address.
        context.set_stack_pointer(context.stack_pointer() + size_of::<usize>() as u64);
    }
    Some(original)
}

/// The relocated address of the instruction at `pc`, if a breakpoint's jump has overwritten it. Not needed in a
/// multi-threaded process, where each overwritten instruction begins with a trap.
#[inline(never)]
pub(crate) fn copy_of(pc: usize) -> Option<usize> {
    if !HAS_SINGLE_THREADED_PATCHES.load(Ordering::Relaxed) {
        return None;
    }
    let table = TABLE.lock();
    table.breakpoints.iter().filter(|breakpoint| breakpoint.owner != 0).find_map(|breakpoint| breakpoint.copy_of(pc))
}

/// Whether a breakpoint was ever installed outside a site, as is done in a single-threaded process.
pub(super) static HAS_SINGLE_THREADED_PATCHES: AtomicBool = AtomicBool::new(false);

impl Table {
    /// The address of the instruction whose relocated copy contains `pc`, and whether `pc` is the copy's start.
    fn original(&self, pc: usize) -> Option<(usize, bool)> {
        if !breakpoint::is_stub(pc) {
            return self.concurrent.original(pc);
        }
        let breakpoint = self.breakpoints.iter().find(|breakpoint| breakpoint::in_stub(breakpoint.stub, pc))?;
        let mut pairs = breakpoint.pairs();
        pairs.find_map(|(own, copy)| copy.contains(&pc).then_some((own, pc == copy.start)))
    }
}

impl Breakpoint {
    /// The instructions relocated into the stub: the original address of each, and the range of its copy.
    fn pairs(&self) -> impl Iterator<Item = (usize, Range<usize>)> + '_ {
        let (entry, stub) = (breakpoint::entry_of(self.stub), self.stub);
        let lead = Pairs { breakpoint: self, own: self.entry(), at: entry, code: &self.lead_code[..self.lead_bytes] };
        lead.chain(Pairs { breakpoint: self, own: self.pc, at: stub, code: &self.code[..self.code_bytes] })
    }

    fn copy_of(&self, pc: usize) -> Option<usize> {
        let taken = self.entry() + 1..self.entry() + JUMP_BYTES;
        if self.trapped || self.thread != 0 || !taken.contains(&pc) {
            return None;
        }
        if pc == self.pc {
            // This is a hit, so it must run the checks.
            return Some(breakpoint::entry_of(self.stub) + self.lead_bytes);
        }
        self.pairs().find_map(|(own, copy)| (own == pc).then_some(copy.start))
    }

    /// The unpatched code at `pc`.
    fn code_at(&self, pc: usize) -> [u8; MAX_INSTRUCTION_BYTES] {
        let (mut code, mut readable) = ([0; MAX_INSTRUCTION_BYTES], MAX_INSTRUCTION_BYTES);
        while readable > 0 && !read_memory(pc, &mut code[..readable]) {
            readable -= 1;
        }
        let (start, length) = if self.trapped { (self.pc, 1) } else { (self.entry(), JUMP_BYTES) };
        let length = if self.owner == 0 { 0 } else { length };
        for (index, before) in self.original_bytes.iter().enumerate().take(length) {
            if let Some(byte) = (start + index).checked_sub(pc).and_then(|at| code.get_mut(at)) {
                *byte = *before;
            }
        }
        code
    }
}

/// Iterates over instructions and their relocated copies.
struct Pairs<'a> {
    breakpoint: &'a Breakpoint,
    own: usize,
    at: usize,
    code: &'a [u8],
}

impl Iterator for Pairs<'_> {
    type Item = (usize, Range<usize>);

    fn next(&mut self) -> Option<Self::Item> {
        let own = Instruction::at(&self.breakpoint.code_at(self.own))?;
        let calls = match (own.map, own.opcode) {
            (0, 0xE8) => true,
            (0, 0xFF) => own.modrm.is_some_and(|operands| operands >> 3 & 7 == 2),
            _ => false,
        };
        // A call is always relocated last, and becomes several instructions.
        let length = if calls { self.code.len() } else { Instruction::at(self.code)?.length };
        let found = (self.own, self.at..self.at + length);
        self.code = self.code.get(length..).filter(|_| length > 0)?;
        (self.own, self.at) = (self.own + own.length, self.at + length);
        Some(found)
    }
}
