//! Finds what last wrote a register.

use super::{LEAPS_MAX, Past, Writer};
use crate::number::Symptom;
use crate::rounds::{self, Likeness};
use iced_x86::{InstructionInfoFactory, Mnemonic, Register};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::{Slot, writes};
use relive_trace::control::debugger::BREAKPOINTS_MAX;

/// The search for a register's writer looks at this many steps, and then only at the instructions that could be it.
const STEPS_MAX: usize = 3000;

/// What a search for the writer of a register does at an instruction that adds a constant to it.
pub(crate) enum Counts<'a> {
    Stop,
    /// It goes on, and reports the address of the instruction.
    Pass(&'a mut dyn FnMut(u64)),
}

impl Counts<'_> {
    /// Whether the search goes on over `step`, which writes `slot`.
    fn passes(&mut self, step: &Step, slot: Slot) -> bool {
        match self {
            _ if !step.adjusts(slot) => return false,
            _ if !step.adds() => {}
            Self::Stop => return false,
            Self::Pass(report) => report(step.at.ip),
        }
        true
    }
}

impl Past<'_> {
    /// What gave the register of `slot` the value that it has before `user`, apart from changes by constants. Also returns
    /// the value that the writer left there, if that is known.
    pub(crate) fn register_writer(&mut self, user: &Step, slot: Slot) -> Result<(Writer, Option<u64>), EngineError> {
        self.register_writer_with(user, slot, &mut Counts::Pass(&mut |_| {}))
    }

    pub(crate) fn register_writer_with(
        &mut self,
        user: &Step,
        slot: Slot,
        counts: &mut Counts<'_>,
    ) -> Result<(Writer, Option<u64>), EngineError> {
        let mut next = *user;
        let mut leaps = 0;
        while leaps < LEAPS_MAX && self.steps_seen < STEPS_MAX * LEAPS_MAX {
            let Some(mut step) = self.previous(&next)? else { return Ok((Writer::Caller(next), None)) };
            self.steps_seen += 1;
            let value = next.value(slot);
            if step.returns_outside(&next) {
                match self.before_callback(step, &next)? {
                    // An interceptor passes on the result of libc's function.
                    Some(caller) if slot.register == Register::RAX && caller.calls_outside(&next) => {}
                    Some(caller) if caller.at.ip == next.at.ip => {
                        next = caller;
                        continue;
                    }
                    Some(caller) => step = caller,
                    // The function was too long. If it was a signal handler, its registers are not those of `next`.
                    None if let Some(fault) = self.interrupted(&step)?
                        && fault.at.ip == next.at.ip =>
                    {
                        self.steps_seen = 0;
                        leaps += 1;
                        next = fault;
                        continue;
                    }
                    None => {}
                }
            }
            if let Some(call) = self.allocator_result(&step, slot)? {
                self.written_by = next.at;
                return Ok((Writer::Outside(call), value));
            }
            let calls_outside = step.calls_outside(&next);
            let has_changed = step.value(slot) != value;
            match step.written(slot) {
                Some(part) if !calls_outside && counts.passes(&step, part) => {}
                Some(part) if !calls_outside => return Ok((Writer::Instruction(step, part), value)),
                _ if slot.register == Register::RAX && (calls_outside || has_changed) => {
                    self.written_by = next.at;
                    return Ok((Writer::Outside(step), value));
                }
                _ if slot.register == Register::ZMM0
                    && calls_outside
                    && self.value(&step, slot)? != self.value(&next, slot)? =>
                {
                    return Ok((Writer::Outside(step), self.value(&next, slot)?));
                }
                _ if has_changed => return Ok((Writer::Caller(next), value)),
                _ => {}
            }
            next = step;
            if self.steps_seen > STEPS_MAX {
                leaps += 1;
                match self.leap(&step, slot, counts)? {
                    Leap::To(earlier) => next = earlier,
                    Leap::Ends(writer, value) => return Ok((writer, value)),
                }
            }
        }
        Ok((Writer::Unknown, None))
    }

    /// The call of the allocator, if `step` returns its result in `slot`.
    fn allocator_result(&mut self, step: &Step, slot: Slot) -> Result<Option<Step>, EngineError> {
        let is_result = slot.register == Register::RAX && step.instruction.mnemonic() == Mnemonic::Ret;
        if is_result { self.allocator_call(step) } else { Ok(None) }
    }

    /// Goes back from `step` over a function that code without steps has called, and after which that code has restored
    /// the registers of `resumed`. An interceptor calls libc in this way, and the kernel a signal handler.
    fn before_callback(&mut self, mut step: Step, resumed: &Step) -> Result<Option<Step>, EngineError> {
        /// The return address, and the two words of lazy binding.
        const PUSHED_BYTES: u64 = 24;
        /// A signal handler may run on a stack of its own, which can lie above the thread's.
        const OTHER_STACK_BYTES: u64 = 4096;
        let top = resumed.get(Register::RSP);
        let same_depth = top.saturating_sub(PUSHED_BYTES)..top.saturating_add(OTHER_STACK_BYTES);
        while !same_depth.contains(&step.get(Register::RSP)) {
            self.steps_seen += 1;
            match self.previous(&step)? {
                Some(previous) if self.steps_seen < STEPS_MAX * LEAPS_MAX => step = previous,
                _ => return Ok(None),
            }
        }
        Ok(Some(step))
    }

    /// The call of `pthread_create` that has passed the start routine at `entry` its argument, if that is one.
    pub(crate) fn creation(&mut self, entry: &Step) -> Result<Option<Step>, EngineError> {
        let Some(mut step) = self.inspector.go_to_creation(entry.thread)? else { return Ok(None) };
        for _ in 0..STEPS_MAX {
            let passes = step.get(Register::RDX) == entry.at.ip && step.get(Register::RCX) == entry.get(Register::RDI);
            if passes && matches!(step.instruction.mnemonic(), Mnemonic::Call | Mnemonic::Jmp) {
                return Ok(Some(step));
            }
            let Some(previous) = self.previous(&step)? else { break };
            step = previous;
        }
        Ok(None)
    }

    /// Goes back within the function of `step`, to its start or to an instruction that may set the register of `slot`.
    /// Functions that it calls are taken to follow the calling convention.
    fn leap(&mut self, step: &Step, slot: Slot, counts: &Counts<'_>) -> Result<Leap, EngineError> {
        let lost = Leap::Ends(Writer::Unknown, None);
        let function = self.layout.function(step.at.ip).filter(|function| function.start != step.at.ip);
        let is_jump = step.instruction.mnemonic() == Mnemonic::Jmp;
        // A stub of the linker is entered in the middle of its section.
        let (Some(function), false) = (function, is_jump) else { return Ok(Leap::To(*step)) };
        let is_result = matches!(slot.register, Register::RAX | Register::RDX | Register::ZMM0 | Register::ZMM1);
        let mut factory = InstructionInfoFactory::new();
        let mut is_adjusted = false;
        let mut stops = vec![function.start];
        for instruction in self.instructions(function)? {
            let mut used = factory.info(&instruction).used_registers().iter();
            let sets = used.any(|it| writes(it.access()) && it.register().full_register() == slot.register);
            let sets = sets && instruction.mnemonic() != Mnemonic::Vzeroupper;
            let other = Step { instruction, ..*step };
            if sets && other.adjusts(slot) && !(other.adds() && matches!(counts, Counts::Stop)) {
                is_adjusted = true;
            } else if sets || is_result && instruction.mnemonic() == Mnemonic::Call {
                stops.push(instruction.ip());
            }
        }
        if stops.len() > BREAKPOINTS_MAX {
            return Ok(lost);
        }
        let Some(mut found) = self.last_execution(step, stops)? else { return Ok(lost) };
        if let Some(part) = found.written(slot) {
            return Ok(Leap::Ends(Writer::Instruction(found, part), if is_adjusted { None } else { step.value(slot) }));
        }
        if found.is_conditional_move()
            && let Some(number) = self.number(&found, slot, false)?
        {
            // A loop seeks a minimum or a maximum.
            found = rounds::in_register(
                self,
                &found,
                slot,
                Likeness { number, symptom: Symptom::Unknown, is_exact: true, is_status: false, base: 0.0 },
            )?
            .step;
        }
        if is_result && found.instruction.mnemonic() == Mnemonic::Call {
            let returned = self.last_execution(step, vec![found.instruction.next_ip()])?;
            found = returned.filter(|it| it.at > found.at).unwrap_or(*step);
        }
        Ok(if is_adjusted || found.value(slot) == step.value(slot) { Leap::To(found) } else { lost })
    }
}

/// The result of [`Past::leap`].
enum Leap {
    To(Step),
    Ends(Writer, Option<u64>),
}
