//! Emits a tool's code before one instruction, using registers and flags borrowed from the program.
//!
//! Borrowed values are restored as late as possible. A register is restored when an instruction of this block or a
//! later one uses it, or at a call or return. The flags are restored when an instruction reads or changes any of them,
//! or branches. A tool that needs registers at every instruction of a loop therefore gets ones that the loop does not
//! use, and spills them only once.

use crate::assembler::{Assembler, Condition, Operand};
use crate::cold::ColdPath;
use crate::effective_address::EffectiveAddress;
use crate::liveness::{Live, Liveness};
use crate::register::{Gpr, GprSet};
use crate::spill_area::SPILLS_MAX;
use crate::tool::Access;
use crate::writer::Writer;

/// Inserts code before one instruction.
pub struct Inserter<'w, 'a> {
    writer: &'w mut Writer<'a>,
    liveness: &'w Liveness,
    index: usize,
    live: Live,
    /// The registers that the instruction uses, including those in its addresses.
    used: GprSet,
    lent: GprSet,
    wants_clean_call: bool,
}

impl<'w, 'a> Inserter<'w, 'a> {
    /// Creates an inserter for the position before instruction `index`.
    pub(crate) fn new(writer: &'w mut Writer<'a>, liveness: &'w Liveness, index: usize) -> Self {
        let (live, used) = (liveness.before(index), liveness.effect(index).used);
        writer.unspill(GprSet::ALL.minus(live.registers), false);
        writer.unspill(used, true);
        if live.flags == 0 && writer.state.flags {
            writer.drop_flags();
        }
        Self { writer, liveness, index, live, used, lent: GprSet::NONE, wants_clean_call: false }
    }

    /// The registers that can be lent without a spill.
    fn free(&self) -> GprSet {
        GprSet::ALL.minus(self.live.registers).union(self.writer.spilled()).minus(self.lent).without(Gpr::RSP)
    }

    /// Lends a register, never rsp, to the inserted code, spilling it if necessary. Returns `None` if that would take a
    /// fifth spill.
    pub fn scratch(&mut self) -> Option<Gpr> {
        if let Some(register) = self.scratch_without_spill() {
            return Some(register);
        }
        let others = GprSet::ALL.minus(self.used).minus(self.lent).without(Gpr::RSP);
        let others = (0..16).map(Gpr::numbered).filter(|&r| others.contains(r));
        let register = self.liveness.idle_longest(self.index, others)?;
        if !self.writer.spill(register) {
            return None;
        }
        self.lent = self.lent.with(register);
        Some(register)
    }

    /// Like [`Self::scratch`], but only returns a register that is dead or already spilled.
    pub fn scratch_without_spill(&mut self) -> Option<Gpr> {
        let free = self.free();
        let register = (0..16).map(Gpr::numbered).find(|&r| free.contains(r))?;
        self.lent = self.lent.with(register);
        Some(register)
    }

    /// Returns a lent register that the inserted code no longer uses.
    pub fn give_back(&mut self, register: Gpr) {
        self.lent = self.lent.without(register);
    }

    /// Allows the inserted code to change the arithmetic flags from here on, and saves them if they are live.
    pub fn clobber_flags(&mut self) {
        if self.live.flags != 0 && !self.writer.state.flags {
            let rax_is_free = self.free().contains(Gpr::RAX);
            self.writer.save_flags(rax_is_free);
        }
    }

    /// Makes the program's value of `register` available to the inserted code. The register must not be lent.
    pub fn read(&mut self, register: Gpr) {
        self.writer.unspill(GprSet::NONE.with(register), true);
        self.used = self.used.with(register);
    }

    /// Declares the flags dead, so that the inserted code may change them without saving them. This holds at function
    /// entry and return (System V ABI, 3.2.1).
    pub fn assume_flags_dead(&mut self) {
        self.live.flags = 0;
    }

    /// Emits code that computes the address of `access` in `into`, a register from [`Self::scratch`]. Preserves flags.
    /// For a gather or scatter, emits nothing and returns `false`.
    pub fn address(&mut self, access: &Access<'_>, into: Gpr) -> bool {
        let place = if access.scattered { None } else { EffectiveAddress::of(access, 0) };
        place.is_some_and(|place| self.write_address(&place, into))
    }

    /// Like [`Self::address`], but leaves out the index, which may be a vector register.
    pub fn address_unindexed(&mut self, access: &Access<'_>, into: Gpr) -> bool {
        EffectiveAddress::unindexed(access).is_some_and(|place| self.write_address(&place, into))
    }

    /// Emits code that computes `place` in `into`. Preserves flags. An fs-relative address
    /// ([`EffectiveAddress::is_fs_relative`]) briefly needs a second register; returns `false` if none is available.
    pub fn write_address(&mut self, place: &EffectiveAddress, into: Gpr) -> bool {
        place.write_offset(&mut self.writer.code, into);
        !place.is_fs_relative() || self.add_fs(into)
    }

    /// Adds the fs base to `into`. libc stores that base at `fs:[0]` (x86-64 ABI, 11.2 of the TLS supplement).
    fn add_fs(&mut self, into: Gpr) -> bool {
        let Some(base) = self.scratch() else { return false };
        // mov base, fs:[0]
        let rex = 0x48 | base.number() >> 3 << 2;
        self.writer.code.bytes(&[0x64, rex, 0x8B, 4 | (base.number() & 7) << 3, 0x25, 0, 0, 0, 0]);
        self.writer.code.lea(into, Operand::indexed(Some(into), base, 1, 0));
        self.give_back(base);
        true
    }

    /// Returns the address of the constant for which [`RoutineWriter::word`](crate::RoutineWriter::word) returned
    /// `number`. Code from [`Self::code`] can address it rip-relative; a cold path cannot, because its position is not
    /// known yet.
    pub fn word(&self, number: usize) -> u64 {
        self.writer.routines[number]
    }

    /// Returns the assembler. Inserted code may change registers from [`Self::scratch`], the flags after
    /// [`Self::clobber_flags`], and the tool's memory. It must not write to the stack or below rsp. It may only branch
    /// forward, and must fall through at its end.
    pub fn code(&mut self) -> &mut Assembler<'a> {
        &mut self.writer.code
    }

    /// Emits a conditional branch to a cold path that `write` fills in, and that returns to the instruction after the
    /// branch. The path may only branch within itself, and otherwise has the restrictions of [`Self::code`]. Borrow its
    /// registers and flags beforehand.
    pub fn cold_code(&mut self, condition: Condition, write: impl FnOnce(&mut Assembler<'_>)) {
        self.cold_path(condition, |path| path.write(write));
    }

    /// Like [`Self::cold_code`], for a path that may also jump to the tool's routines.
    pub fn cold_path(&mut self, condition: Condition, write: impl FnOnce(&mut ColdPath)) {
        self.writer.branch_to_cold(condition, write);
    }

    /// Requests a clean call. After the inserted code and before the instruction, the thread saves its whole state and
    /// calls [`Tool::clean_call`](crate::Tool::clean_call). Only for instructions that fall through.
    pub fn clean_call(&mut self) {
        self.wants_clean_call = true;
    }

    pub(crate) fn wants_clean_call(&self) -> bool {
        self.wants_clean_call
    }

    /// Restores what the instruction needs: everything if it `leaves` the block, and always the flags if it `branches`.
    /// Returns whether a clean call was requested.
    pub(crate) fn finish(self, leaves: bool, branches: bool) -> bool {
        let leaves = leaves || self.wants_clean_call;
        if self.writer.state.flags && (leaves || branches || self.liveness.effect(self.index).flags) {
            let dead = GprSet::ALL.minus(self.live.registers);
            let rax_is_free = dead.union(self.writer.spilled()).contains(Gpr::RAX);
            self.writer.restore_flags(rax_is_free);
        }
        if leaves {
            self.writer.unspill(GprSet::ALL, true);
        }
        self.wants_clean_call
    }
}

const _: () = assert!(SPILLS_MAX >= 4, "`scratch` promises four registers");
