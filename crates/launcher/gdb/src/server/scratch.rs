//! Lets gdb change the process and call functions in it. All of that is thrown away when the replay goes on.
//!
//! gdb calls a function by writing its arguments, its return address and the instruction pointer, and then continues.
//! Afterwards it writes the old registers back. So a request to continue belongs to a call if a thread's instruction
//! pointer or stack pointer differs from the replay's.

use super::DebugError;
use super::registers::{self, RegisterFile};
use super::target::Debuggee;
use gdbstub::arch::Registers;
use relive_checkpoints::auxv;
use relive_checkpoints::pass::{Request, Stepper};
use relive_checkpoints::timeline::{Arrival, Interrupt};
use relive_trace::control::debugger::{Reason, Stop, command};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// What gdb has changed since the replay has halted.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    /// For some threads, the registers in the replay and the present ones.
    registers: BTreeMap<u32, [RegisterFile; 2]>,
    /// The addresses on the stack at which the calls in progress are to return, and where those addresses are stored.
    returns: Vec<(u64, u64)>,
    /// Whether a function has run.
    has_called: bool,
    /// Whether it has crashed, and cannot go on.
    has_crashed: bool,
}

impl Scratch {
    /// The registers of `thread`, if the process does not have them.
    pub(super) fn registers(&self, thread: u32) -> Option<&RegisterFile> {
        self.registers.get(&thread).map(|[_, present]| present)
    }

    /// The thread that gdb has sent somewhere else.
    pub(super) fn diverted(&self) -> Option<u32> {
        let has_moved = |[old, new]: &[RegisterFile; 2]| old.place() != new.place();
        self.registers.iter().find(|(_, both)| has_moved(both) && !self.has_crashed).map(|(&thread, _)| thread)
    }

    /// Shows gdb the return addresses that it has stored and the `pushed` words, in `bytes` that were read from `address`.
    pub(super) fn patch(&self, pushed: &[(u64, u64)], address: u64, bytes: &mut [u8]) {
        let returns = self.returns.iter().map(|&(target, slot)| (slot, target));
        for (at, byte) in
            returns.chain(pushed.iter().copied()).flat_map(|(slot, word)| (slot..).zip(word.to_le_bytes()))
        {
            bytes.get_mut(at.wrapping_sub(address) as usize).into_iter().for_each(|it| *it = byte);
        }
    }
}

impl Debuggee<'_> {
    /// Prepares for a change. Returns `false` if no thread could act on it.
    pub(super) fn begin_change(&mut self) -> Result<bool, DebugError> {
        let can_divert = |stop: Stop| !stop.at.is_in_kernel() || matches!(stop.reason, Reason::Handler(_));
        let is_halted = matches!(self.timeline.now, Arrival::At(stop) | Arrival::Start(stop) if can_divert(stop));
        if is_halted && !self.timeline.is_dirty {
            self.timeline.mark_dirty()?;
        }
        if is_halted && let Some(registers) = self.registers_of(self.focus) {
            // The frame of a call may overwrite the runtime's frames, from which these registers are found.
            self.set_registers(self.focus, registers);
        }
        Ok(is_halted)
    }

    /// Gives `thread` other registers.
    pub(super) fn set_registers(&mut self, thread: u32, new: RegisterFile) -> Option<()> {
        let old = self.registers_of(thread)?;
        self.scratch.registers.entry(thread).or_insert([old, RegisterFile::default()])[1] = new;
        Some(())
    }

    /// Forgets the changes. Prints a message, unless a function was called and has returned.
    pub(super) fn discard_changes(&mut self) {
        let scratch = std::mem::take(&mut self.scratch);
        if self.timeline.is_dirty && (!scratch.has_called || scratch.has_crashed || scratch.diverted().is_some()) {
            self.say("the changes to the process are discarded, and the replay goes on as recorded");
        }
    }

    /// Runs the thread that gdb has diverted. Returns `None` if the process had to be replaced.
    pub(super) fn run_diverted(
        &mut self,
        thread: u32,
        is_step: bool,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<Stop>, DebugError> {
        let Some((runner, landing)) = self.load_diverted(thread) else { return self.abandon("could not be started") };
        let mut traps = self.timeline.traps.clone();
        traps.breakpoints.insert(landing);
        let stepper = is_step.then_some(Stepper { thread: runner, from_clock: 0, frames: 0 });
        let request = Request { command: command::DIVERT, traps: &traps, stepper, ..Request::FREE };
        self.scratch.has_called = true;
        let stop = match self.timeline.run_dirty(&request, interrupt)? {
            Some(Stop { reason: Reason::Blocked, .. }) => {
                return self.abandon("waits for another thread, and no other thread runs during a call");
            }
            Some(Stop { reason: Reason::Exit, .. }) | None => return self.abandon("has ended its thread or process"),
            Some(stop) => stop,
        };
        self.refresh()?;
        let Some(mut registers) = self.registers_in_process(runner) else { return self.abandon("cannot be read") };
        let mut reason = stop.reason;
        if registers.pc() == landing
            && let Some((target, _)) = self.scratch.returns.pop()
        {
            registers.set_pc(target);
            reason = Reason::Breakpoint;
        }
        self.scratch.has_crashed = matches!(reason, Reason::Signal(_));
        self.set_registers(thread, registers);
        Ok(Some(Stop { thread, reason, ..stop }))
    }

    /// Gives the registers of `thread` to the thread that has halted. Returns that one, and the address to which a
    /// call returns.
    fn load_diverted(&mut self, thread: u32) -> Option<(u32, u64)> {
        let runner = self.timeline.now.stop()?.thread;
        self.set_registers(runner, self.registers_of(runner)?)?;
        let (registers, vectors) = (self.registers_of(thread)?, self.view(runner)?.vectors);
        let (memory, auxv, _) = self.image()?;
        registers::write_vectors(memory, vectors, &registers)?;
        // gdb lets a function return to a breakpoint on the stack, which is not executable. The program's entry point
        // is, and never runs again.
        let landing = auxv::entry_point(&auxv)?;
        let slot = registers.place().stack;
        let is_gdbs =
            |target: &u64| self.timeline.traps.breakpoints.contains(target) && target.wrapping_sub(slot) < 1 << 20;
        if let Some(target) = memory.words(slot).map(|[target]| target).filter(is_gdbs) {
            memory.write(slot, &landing.to_le_bytes()).ok()?;
            self.scratch.returns.push((target, slot));
        }
        let link = self.timeline.link()?;
        link.registers.iter().zip(registers.context()).for_each(|(word, value)| word.store(value, Relaxed));
        Some((runner, landing))
    }

    fn abandon(&mut self, why: &str) -> Result<Option<Stop>, DebugError> {
        self.say(&format!("the function {why}; the call is undone"));
        self.scratch = Scratch::default();
        self.timeline.undo_changes()?;
        Ok(None)
    }
}
