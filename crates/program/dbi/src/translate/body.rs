//! Translates the instructions of a block in turn.
//!
//! Most blocks get no inserted code and borrow no register. They skip the analysis of liveness, which takes longer than
//! all the rest, and most of their instructions are copied in runs.

use super::{ExitKind, Translation};
use crate::decode::{Flow, INSTRUCTIONS_MAX, is_locked};
use crate::host::Host;
use crate::inserter::Inserter;
use crate::liveness::{Liveness, Page};
use crate::register::GprSet;
use crate::relocate::needs_liveness;
use crate::schedule::{PointKind, Role};
use crate::tool::{DecodedBlock, Note, Site, Tool, Treatment};
use iced_x86::{Instruction, InstructionInfoFactory, InstructionInfoOptions, Mnemonic};

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// Emits the block's instructions.
    pub(super) fn body(&mut self, factory: &mut InstructionInfoFactory) {
        let tool = self.params.tool;
        let keeps_dead_values = tool.keeps_dead_values();
        let code = self.w.code.here();
        let borrows = |index: usize| needs_liveness(&self.block.instructions()[index], code, keeps_dead_values);
        let is_skipped = tool.skips(&(self.block.start..self.block.end()));
        if is_skipped && self.w.spilled() == GprSet::NONE && !self.block.indices(false).any(borrows) {
            self.copy_all(factory);
        } else {
            self.instrument_all(factory);
        }
        if crate::decode::falls_through(self.block) {
            self.w.at_instruction((self.block.end() - self.block.start) as u16);
            self.w.restore_flags_if_saved();
            self.jump_out(self.block.end(), self.block.end());
            self.exits[self.count - 1].ticks = false;
        }
    }

    fn copy_all(&mut self, factory: &mut InstructionInfoFactory) {
        let block = self.block;
        let mut run_start = block.start;
        let scheduler = self.params.host.scheduler();
        let code = block.start..block.end();
        let has_named = scheduler.is_some_and(|it| {
            it.has_points_at_stores() || it.has_fixed_breakpoints(&code) || it.names_instructions(&code)
        });
        for index in block.indices(has_named) {
            let instruction = &block.instructions()[index];
            let flow = block.flows()[index];
            let is_point = self.is_point(instruction, flow, factory);
            let is_emulated = self.is_emulated(instruction);
            let is_changed = instruction.is_ip_rel_memory_operand() || is_nondeterministic(instruction);
            if flow == Flow::Next && !is_point && !is_emulated && !is_changed {
                continue;
            }
            self.w.copy_run((run_start - block.start) as u16, block.bytes(run_start, instruction.ip()));
            run_start = instruction.next_ip();
            self.w.at_instruction((instruction.ip() - block.start) as u16);
            if is_point {
                self.point(instruction);
            }
            self.instruction(index, if is_emulated { Treatment::Event } else { Treatment::Copy }, None);
        }
        self.w.copy_run((run_start - block.start) as u16, block.bytes(run_start, block.end()));
    }

    // The frame is large, and most blocks do not need it.
    #[inline(never)]
    fn instrument_all(&mut self, factory: &mut InstructionInfoFactory) {
        let (params, block) = (self.params, self.block);
        let mut notes = [Note::default(); INSTRUCTIONS_MAX];
        let notes = &mut notes[..block.instructions().len()];
        params.tool.analyze_block(&mut DecodedBlock { instructions: block.instructions(), factory, notes });
        // A tool that attached no notes needs no registers, so skip the analysis of successors.
        let looks_beyond = params.fixed && notes.iter().any(|note| *note != Note::default());
        let page = if looks_beyond { Some(&mut Page::read(params.host, block.start)) } else { None };
        let mut live = Liveness::of(block, page, factory);
        if params.tool.keeps_dead_values() {
            live.keep_all();
        }
        for (index, (instruction, &flow)) in block.instructions().iter().zip(block.flows()).enumerate() {
            self.w.at_instruction((instruction.ip() - block.start) as u16);
            let is_point = self.is_point(instruction, flow, factory);
            let memory = if live.effect(index).memory {
                factory.info_options(instruction, InstructionInfoOptions::NO_REGISTER_USAGE).used_memory()
            } else {
                &[]
            };
            let site = Site { instruction, flow, memory, note: notes[index] };
            let treatment = if self.is_emulated(instruction) { Treatment::Event } else { params.tool.treatment(&site) };
            let stays = matches!(flow, Flow::Next | Flow::Conditional(_) | Flow::Jump(_)) && !is_point;
            self.precede(&site, &live, index);
            let mut insert = Inserter::new(&mut self.w, &live, index);
            params.tool.instrument(&site, &mut insert);
            let wants_clean_call = insert.finish(!stays || treatment == Treatment::Event, flow != Flow::Next);
            if wants_clean_call {
                self.call_out(ExitKind::CleanCall, instruction.ip(), instruction.next_ip());
            }
            if is_point {
                self.point(instruction);
            }
            self.instruction(index, treatment, Some(&live));
        }
    }

    /// Emits the code of [`Tool::precede`], and its clean call.
    fn precede(&mut self, site: &Site<'_>, live: &Liveness, index: usize) {
        let mut insert = Inserter::new(&mut self.w, live, index);
        self.params.tool.precede(site, &mut insert);
        if insert.wants_clean_call() && insert.finish(true, false) {
            self.call_out(ExitKind::CleanCall, site.ip(), site.instruction.next_ip());
        }
    }

    /// Whether the instruction goes to a host that stands in for the kernel, or may see or set the trap flag.
    fn is_emulated(&self, instruction: &Instruction) -> bool {
        let Some(kernel) = self.params.host.kernel() else { return false };
        match instruction.mnemonic() {
            Mnemonic::Popfq => kernel.emulates_trap_flag(),
            Mnemonic::Pushfq => kernel.emulates_trap_flag() && self.params.is_step,
            _ => is_nondeterministic(instruction),
        }
    }

    fn is_point(&self, instruction: &Instruction, flow: Flow, factory: &mut InstructionInfoFactory) -> bool {
        let Some(scheduler) = self.params.host.scheduler() else { return false };
        let ip = instruction.ip();
        match instruction.mnemonic() {
            _ if self.params.role == Role::Suspended => false,
            _ if self.params.is_step && self.countdown(ip).is_none() => false,
            _ if scheduler.is_breakpoint(ip) => true,
            _ if flow != Flow::Next || self.params.role == Role::Uncounted => false,
            Mnemonic::Pause => scheduler.is_point(ip, PointKind::Pause),
            _ if is_locked(instruction) => scheduler.is_point(ip, PointKind::Atomic),
            _ => scheduler.is_point(ip, PointKind::Access) && !factory.info(instruction).used_memory().is_empty(),
        }
    }
}

/// Whether the instruction's result is not a function of registers and memory. Counted code gets `ud2` in its place, so
/// that the host can record it. This reaches generated code, which the host cannot patch.
pub(super) fn is_nondeterministic(instruction: &Instruction) -> bool {
    use Mnemonic::{Cpuid, Lsl, Rdpid, Rdrand, Rdseed, Rdtsc, Rdtscp, Xgetbv};
    match instruction.mnemonic() {
        Cpuid | Xgetbv | Rdtsc | Rdtscp | Rdpid | Rdrand | Rdseed => true,
        Lsl => instruction.op1_kind() == iced_x86::OpKind::Register && crate::schedule::emulates_lsl(),
        _ => false,
    }
}
