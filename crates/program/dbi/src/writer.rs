//! Emits a block's code together with the marks that record where the program's registers are.
//!
//! The assembler knows nothing about the program's state. Spills and restores go through this writer, which adds a mark
//! for each of them.

use crate::arena::Array;
use crate::assembler::{Assembler, Condition, Operand};
use crate::cold::{ColdBuffer, ColdPath, Origin};
use crate::register::{Gpr, GprSet};
use crate::spill_area::{FLAGS, FLAGS_RAX, SPILL, SPILLS_MAX};
use crate::state::{Mark, Place, State};

pub(crate) struct Writer<'a> {
    pub(crate) code: Assembler<'a>,
    marks: &'a mut Array<Mark>,
    first: usize,
    ip: u16,
    pub(crate) state: State,
    data_full: bool,
    /// Holds the cold paths until the body is complete.
    cold: Option<&'a mut ColdBuffer>,
    /// The addresses of the tool's routines.
    pub(crate) routines: &'a [u64],
}

impl<'a> Writer<'a> {
    pub(crate) fn new(code: Assembler<'a>, marks: &'a mut Array<Mark>) -> Self {
        let first = marks.len();
        Self { code, marks, first, ip: 0, state: State::EXACT, data_full: false, cold: None, routines: &[] }
    }

    /// Creates a writer for a block, which may have cold paths and jump to the tool's routines.
    pub(crate) fn of_block(
        code: Assembler<'a>,
        marks: &'a mut Array<Mark>,
        cold: &'a mut ColdBuffer,
        routines: &'a [u64],
    ) -> Self {
        Self { cold: Some(cold), routines, ..Self::new(code, marks) }
    }

    /// Number of marks written for this block.
    pub(crate) fn mark_count(&self) -> usize {
        self.marks.len() - self.first
    }

    /// Whether a mark did not fit.
    pub(crate) fn is_data_full(&self) -> bool {
        self.data_full
    }

    /// Records that the program is now before the instruction at offset `ip` in the original block.
    pub(crate) fn at_instruction(&mut self, ip: u16) {
        self.ip = ip;
        self.mark();
    }

    /// Emits the instructions at offset `ip` in the original block unchanged.
    pub(crate) fn copy_run(&mut self, ip: u16, instructions: &[u8]) {
        if !instructions.is_empty() {
            self.state.place = Place::Copies;
            self.at_instruction(ip);
            self.state.place = Place::Instruction;
            self.code.bytes(instructions);
        }
    }

    /// Records the current state for the code that follows.
    pub(crate) fn mark(&mut self) {
        let mark = Mark { offset: self.code.offset() as u16, ip: self.ip, state: self.state };
        match self.marks[self.first..].last_mut() {
            Some(last) if last.offset == mark.offset => *last = mark,
            _ => self.data_full |= self.marks.push(mark).is_err(),
        }
    }

    /// Records that the instruction is complete and that the following code leads to the block's exit `exit`.
    pub(crate) fn mark_exit(&mut self, exit: u16) {
        let (ip, state) = (self.ip, self.state);
        (self.ip, self.state.place) = (exit, Place::Exit);
        self.mark();
        (self.ip, self.state) = (ip, state);
    }

    /// Emits a conditional branch to the cold path that `write` fills in. The path is placed after the body, or inline
    /// if the cold buffer is full.
    pub(crate) fn branch_to_cold(&mut self, condition: Condition, write: impl FnOnce(&mut ColdPath)) {
        let mut path = ColdPath::new();
        write(&mut path);
        let Some(part) = path.finish() else { return self.code.overflow() };
        let origin = Origin { from: self.code.offset() as u32 + 6, ip: self.ip, state: self.state };
        if self.cold.as_mut().is_some_and(|cold| cold.push(&part, origin)) {
            self.code.bytes(&[0x0F, 0x80 | condition as u8, 0, 0, 0, 0]);
        } else {
            let over = self.code.jump_if(condition.inverse());
            let back = self.code.offset() + part.length();
            part.emit(&mut self.code, back, self.routines);
            self.code.bind(over);
        }
    }

    /// Emits the buffered cold paths after the body.
    pub(crate) fn emit_cold_paths(&mut self) {
        let Some(cold) = self.cold.take() else { return };
        for (origin, part) in cold.parts() {
            // Offsets are invalid after an overflow.
            if self.code.is_full() {
                return;
            }
            let from = origin.from as usize;
            (self.ip, self.state) = (origin.ip, origin.state);
            self.mark();
            self.code.patch_before(from, (self.code.offset() - from) as i32);
            part.emit(&mut self.code, from, self.routines);
        }
    }

    /// Spills `register`. Returns `false` if the maximum number of registers is already spilled.
    pub(crate) fn spill(&mut self, register: Gpr) -> bool {
        if self.spilled().registers().count() == SPILLS_MAX {
            return false;
        }
        self.code.store(spill_slot(register), register);
        self.state.spilled = self.spilled().with(register);
        self.mark();
        true
    }

    /// Reloads the spilled registers in `set`. If `value` is false they are dead, and are only marked as no longer
    /// spilled.
    pub(crate) fn unspill(&mut self, set: GprSet, value: bool) {
        for register in self.spilled().registers().filter(|&register| set.contains(register)) {
            if value {
                self.code.load(register, spill_slot(register));
            }
            self.state.spilled = self.spilled().without(register);
            self.mark();
        }
    }

    /// Emits the reloads of a restore stub: all registers that `state` has spilled at the block's exit `exit`.
    pub(crate) fn unspill_at_exit(&mut self, exit: u16, state: State) {
        (self.ip, self.state) = (exit, state);
        self.state.place = Place::Exit;
        self.mark();
        self.unspill(GprSet::ALL, true);
    }

    /// Restores the flags if they are saved.
    pub(crate) fn restore_flags_if_saved(&mut self) {
        if self.state.flags {
            let rax_is_free = self.spilled().contains(Gpr::RAX);
            self.restore_flags(rax_is_free);
        }
    }

    /// The registers that are spilled.
    pub(crate) fn spilled(&self) -> GprSet {
        self.state.spilled
    }

    /// Saves the arithmetic flags. `rax_is_free` says that rax need not be preserved.
    pub(crate) fn save_flags(&mut self, rax_is_free: bool) {
        self.hold_rax(rax_is_free);
        self.code.flags_to_rax();
        self.code.store(Operand::area(FLAGS), Gpr::RAX);
        self.state.flags = true;
        self.mark();
        self.release_rax(rax_is_free);
    }

    /// Restores the saved flags.
    pub(crate) fn restore_flags(&mut self, rax_is_free: bool) {
        self.hold_rax(rax_is_free);
        self.code.load(Gpr::RAX, Operand::area(FLAGS));
        self.code.flags_from_rax();
        self.drop_flags();
        self.release_rax(rax_is_free);
    }

    /// Saves the arithmetic flags in rax, which is spilled.
    pub(crate) fn move_flags_to_rax(&mut self) {
        self.code.flags_to_rax();
        self.state.flags_in_rax = true;
        self.mark();
    }

    /// Undoes [`Self::move_flags_to_rax`]. Unless the flags `are_live`, it only frees rax.
    pub(crate) fn move_flags_from_rax(&mut self, are_live: bool) {
        self.mark();
        if are_live {
            self.code.flags_from_rax();
        }
        self.state.flags_in_rax = false;
        self.mark();
    }

    /// Records that the saved flags are no longer needed.
    pub(crate) fn drop_flags(&mut self) {
        self.state.flags = false;
        self.mark();
    }

    fn hold_rax(&mut self, is_free: bool) {
        if !is_free {
            self.code.store(Operand::area(FLAGS_RAX), Gpr::RAX);
            self.state.flags_rax = true;
            self.mark();
        }
    }

    fn release_rax(&mut self, is_free: bool) {
        if !is_free {
            self.code.load(Gpr::RAX, Operand::area(FLAGS_RAX));
            self.state.flags_rax = false;
            self.mark();
        }
    }
}

/// The spill slot of `register`.
pub(crate) fn spill_slot(register: Gpr) -> Operand {
    Operand::area(SPILL + usize::from(register.number()) * 8)
}
