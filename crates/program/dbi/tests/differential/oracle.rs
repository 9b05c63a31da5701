//! The oracle: a native run, stepped with the trap flag. It shares no code with the translator.
//!
//! The ticks follow from the definition in `crates/program/dbi/src/schedule.rs`. A register or flag is dead in a state if the
//! run overwrites it before it reads it, and before the next indirect branch.

use crate::operands::{RSP, number};
use crate::program::Program;
use crate::runner::{Driver, Frame, Outcome, Signal, run};
use crate::sandbox::{SUSPEND_WORD, is_counted};
use iced_x86::{FlowControl, Instruction, InstructionInfoFactory, OpAccess, RflagsBits};
use relive_dbi::Context;

/// The state before one instruction of the run.
pub(crate) struct Step {
    pub(crate) frame: Frame,
    pub(crate) instruction: Instruction,
    /// The number of ticks, including that of the arrival here.
    pub(crate) ticks: u64,
    /// Whether the instruction is counted, and counting is not suspended.
    pub(crate) is_counted: bool,
    /// Whether this is a further round of a `rep` instruction.
    pub(crate) is_repetition: bool,
    /// Whether the instruction accesses memory and does not branch.
    pub(crate) is_access: bool,
    /// One bit for each general register.
    pub(crate) dead_registers: u16,
    pub(crate) dead_flags: u64,
}

pub(crate) struct Fault {
    pub(crate) signal: Signal,
    pub(crate) frame: Frame,
    /// The index of the step that has raised it.
    pub(crate) step: usize,
}

pub(crate) struct Oracle {
    pub(crate) steps: Vec<Step>,
    /// The last one ends the program.
    pub(crate) faults: Vec<Fault>,
    pub(crate) outcome: Outcome,
}

struct Stepper<'p> {
    program: &'p Program<'p>,
    steps: Vec<Step>,
    faults: Vec<Fault>,
}

fn is_indirect(instruction: &Instruction) -> bool {
    matches!(instruction.flow_control(), FlowControl::IndirectBranch | FlowControl::IndirectCall | FlowControl::Return)
}

impl Stepper<'_> {
    /// Notes a step, and returns its context with the trap flag.
    fn step(&mut self, frame: &Frame, is_from_handler: bool) -> Context {
        let ip = frame.context.ip;
        let last = if is_from_handler { None } else { self.steps.last().map(|step| &step.instruction) };
        let is_repetition = last.is_some_and(|last| last.is_string_instruction() && last.ip() == ip);
        let is_arrival = last.is_none_or(|last| is_indirect(last) || ip <= last.ip() || !is_counted(last.ip()));
        let is_counted = is_counted(ip) && SUSPEND_WORD.get() == 0;
        let before = self.steps.last().map_or(0, |step| step.ticks);
        self.steps.push(Step {
            frame: *frame,
            instruction: self.program.instruction(ip),
            ticks: before + u64::from(is_counted && is_arrival && !is_repetition),
            is_counted,
            is_repetition,
            is_access: false,
            dead_registers: 0,
            dead_flags: 0,
        });
        Context { flags: frame.context.flags | Context::TRAP_FLAG, ..frame.context }
    }
}

impl Driver for Stepper<'_> {
    fn start(&mut self, frame: &Frame) -> Context {
        self.step(&Frame { context: self.program.land(&self.program.start), ..*frame }, true)
    }

    fn signal(&mut self, signal: Signal, frame: &Frame) -> Option<Context> {
        if signal.is_step() {
            return Some(self.step(frame, false));
        }
        let step = self.steps.len() - 1;
        let instruction = self.steps[step].instruction;
        self.faults.push(Fault { signal, frame: *frame, step });
        if instruction.ip() == self.program.end {
            return None;
        }
        let context = self.program.land(&Context { ip: instruction.next_ip(), ..frame.context });
        Some(self.step(&Frame { context, ..*frame }, true))
    }
}

/// Converts iced's arithmetic flags to bits of the flags register.
fn flag_bits(flags: u32) -> u64 {
    use RflagsBits as F;
    let bits = [(F::CF, 1), (F::PF, 4), (F::AF, 0x10), (F::ZF, 0x40), (F::SF, 0x80), (F::OF, 0x800)];
    bits.into_iter().filter(|(flag, _)| flags & flag != 0).map(|(_, bit)| bit).sum()
}

/// Fills in what the instructions access, and what is dead before them.
fn analyse(steps: &mut [Step], program: &Program<'_>) {
    let mut factory = InstructionInfoFactory::new();
    let mut registers = 0;
    let mut flags = 0;
    for step in steps.iter_mut().rev() {
        let instruction = &step.instruction;
        // The translator cannot know that a fault leads through the landing.
        if is_indirect(instruction) && !program.landing.code.contains(&instruction.ip()) {
            registers = 0;
            flags = 0;
        }
        let mut read = 0;
        let info = factory.info(instruction);
        for used in info.used_registers() {
            let Some(number) = number(used.register()) else { continue };
            match used.access() {
                OpAccess::Write if used.register().is_gpr64() || used.register().is_gpr32() => registers |= 1 << number,
                OpAccess::Write | OpAccess::CondWrite => {}
                _ => read |= 1 << number,
            }
        }
        // A signal handler needs the stack pointer.
        registers &= !read & !(1 << RSP);
        flags = (flags | flag_bits(instruction.rflags_modified())) & !flag_bits(instruction.rflags_read());
        step.is_access = instruction.flow_control() == FlowControl::Next && !info.used_memory().is_empty();
        step.dead_registers = registers;
        step.dead_flags = flags;
    }
}

impl Oracle {
    pub(crate) fn of(program: &Program<'_>) -> Self {
        let mut stepper = Stepper { program, steps: Vec::new(), faults: Vec::new() };
        let outcome = run(program, &mut stepper);
        analyse(&mut stepper.steps, program);
        Self { steps: stepper.steps, faults: stepper.faults, outcome }
    }
}
