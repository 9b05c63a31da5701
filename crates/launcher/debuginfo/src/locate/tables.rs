//! Evaluates the call frame information of one file: computes a caller's registers from its callee's.
//!
//! All addresses are file addresses. The sections are read and indexed once, because many stacks lead through the same
//! file.

use super::machine::{Memory, Origin, Registers};
use crate::names::elf::{self, Elf};
use gimli::{
    BaseAddresses, CfaRule, CieOrFde, DebugFrame, EhFrame, EndianSlice, EvaluationResult, Expression,
    FrameDescriptionEntry, LittleEndian, Location, Reader, Register, RegisterRule, UnwindContext, UnwindExpression,
    UnwindSection, UnwindTableRow, Value,
};
use object::{Object, ObjectSection};
use std::ops::Range;
use std::path::Path;

type Slice<'a> = EndianSlice<'a, LittleEndian>;

/// Maximum number of steps of a DWARF expression. Real ones take far fewer, but a corrupt one could loop forever.
const OPERATIONS_MAX: u32 = 1000;

/// The call frame information of one file.
pub(super) struct Tables {
    /// `.eh_frame`, which programs use at run time.
    eh_frame: Table,
    /// `.debug_frame`, for code that was compiled without `.eh_frame`.
    debug_frame: Table,
    bases: BaseAddresses,
}

/// A section and its index of frame description entries (FDEs).
struct Table {
    bytes: Vec<u8>,
    entries: Vec<Entry>,
}

/// The code range and section offset of an FDE.
struct Entry {
    start: u64,
    end: u64,
    offset: usize,
}

/// Identifies an FDE by section and offset.
#[derive(Clone, Copy)]
pub(super) enum FdeRef {
    EhFrame(usize),
    DebugFrame(usize),
}

/// The result of unwinding one frame.
pub(super) struct Caller {
    /// The caller's registers; `None` if there is no caller or it is unknown.
    pub(super) registers: Option<Registers>,
    /// The stack slot of the return address.
    pub(super) slot: Option<u64>,
    /// Whether the frame was interrupted by a signal instead of making a call.
    pub(super) interrupted: bool,
}

impl Tables {
    /// Reads a file's sections; `None` if it can't be opened as ELF.
    pub(super) fn open(path: &Path) -> Option<Self> {
        elf::with_elf(path, |file| {
            let bases = bases(file);
            let [bytes, debug] = [".eh_frame", ".debug_frame"].map(|name| elf::section(file, name));
            let eh_frame = Table { entries: entries(&eh_frame(&bytes), &bases), bytes };
            let debug_frame = Table { entries: entries(&debug_frame(&debug), &bases), bytes: debug };
            Self { eh_frame, debug_frame, bases }
        })
    }

    /// The FDE that covers the file address `address`.
    pub(super) fn find(&self, address: u64) -> Option<FdeRef> {
        let in_debug_frame = || self.debug_frame.find(address).map(FdeRef::DebugFrame);
        self.eh_frame.find(address).map(FdeRef::EhFrame).or_else(in_debug_frame)
    }

    /// The code ranges of all FDEs, in ascending order. Each is a function or part of one.
    pub(super) fn functions(&self) -> impl Iterator<Item = Range<u64>> + '_ {
        let of_program = if self.eh_frame.entries.is_empty() { &self.debug_frame } else { &self.eh_frame };
        of_program.entries.iter().map(|entry| entry.start..entry.end)
    }

    /// The rows of the function at `address`, as (code range, register, offset) of the canonical frame address.
    pub(super) fn cfa_rows(&self, address: u64) -> Vec<(Range<u64>, u16, i64)> {
        match self.find(address) {
            Some(FdeRef::EhFrame(offset)) => rows(&eh_frame(&self.eh_frame.bytes), &self.bases, offset),
            Some(FdeRef::DebugFrame(offset)) => rows(&debug_frame(&self.debug_frame.bytes), &self.bases, offset),
            None => Vec::new(),
        }
    }

    /// Unwinds one frame with the FDE `entry`. `address` is the current instruction, or the byte before a return
    /// address. `None` if the canonical frame address can't be computed.
    pub(super) fn caller(
        &self,
        entry: FdeRef,
        address: u64,
        registers: &Registers,
        memory: Memory<'_>,
    ) -> Option<Caller> {
        let frame = Frame { address, bases: &self.bases, registers, memory };
        match entry {
            FdeRef::EhFrame(offset) => frame.caller(&eh_frame(&self.eh_frame.bytes), offset),
            FdeRef::DebugFrame(offset) => frame.caller(&debug_frame(&self.debug_frame.bytes), offset),
        }
    }
}

/// The code of each function in an `.eh_frame` section, which has these `bytes` at the file address `address`.
pub fn listed_functions(bytes: &[u8], address: u64) -> Vec<Range<u64>> {
    let bases = BaseAddresses::default().set_eh_frame(address);
    entries(&eh_frame(bytes), &bases).iter().map(|entry| entry.start..entry.end).collect()
}

fn bases(file: &Elf<'_>) -> BaseAddresses {
    let address = |name| file.section_by_name(name).map_or(0, |section| section.address());
    BaseAddresses::default().set_eh_frame(address(".eh_frame")).set_text(address(".text")).set_got(address(".got"))
}

fn eh_frame(bytes: &[u8]) -> EhFrame<Slice<'_>> {
    let mut section = EhFrame::new(bytes, LittleEndian);
    section.set_address_size(8);
    section
}

fn debug_frame(bytes: &[u8]) -> DebugFrame<Slice<'_>> {
    let mut section = DebugFrame::new(bytes, LittleEndian);
    section.set_address_size(8);
    section
}

impl Table {
    /// The offset of the FDE that covers `address`.
    fn find(&self, address: u64) -> Option<usize> {
        let before = self.entries.partition_point(|entry| entry.start <= address);
        let entry = self.entries[..before].last()?;
        (address < entry.end).then_some(entry.offset)
    }
}

/// Indexes the FDEs of a section by address. Stops at the first entry whose extent can't be parsed.
fn entries<'a, S: UnwindSection<Slice<'a>>>(section: &S, bases: &BaseAddresses) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut all = section.entries(bases);
    while let Ok(Some(entry)) = all.next() {
        let CieOrFde::Fde(partial) = entry else { continue };
        let offset = partial.offset();
        let Ok(entry) = partial.parse(S::cie_from_offset) else { continue };
        let (start, end) = (entry.initial_address(), entry.end_address());
        if start < end {
            entries.push(Entry { start, end, offset });
        }
    }
    entries.sort_by_key(|entry| entry.start);
    entries
}

/// The rows of the FDE at `offset` whose canonical frame address is a register plus an offset.
fn rows<'a, S: UnwindSection<Slice<'a>>>(
    section: &S,
    bases: &BaseAddresses,
    offset: usize,
) -> Vec<(Range<u64>, u16, i64)> {
    let mut found = Vec::new();
    let mut context = UnwindContext::new();
    let Ok(entry) = section.fde_from_offset(bases, offset.into(), S::cie_from_offset) else { return found };
    let Ok(mut rows) = entry.rows(section, bases, &mut context) else { return found };
    while let Ok(Some(row)) = rows.next_row() {
        if let CfaRule::RegisterAndOffset { register, offset } = row.cfa() {
            found.push((row.start_address()..row.end_address(), register.0, *offset));
        }
    }
    found
}

/// The inputs for unwinding one frame.
struct Frame<'a> {
    address: u64,
    bases: &'a BaseAddresses,
    registers: &'a Registers,
    memory: Memory<'a>,
}

impl Frame<'_> {
    /// Unwinds the frame with the FDE at `offset` in `section`.
    fn caller<'a, S: UnwindSection<Slice<'a>>>(&self, section: &S, offset: usize) -> Option<Caller> {
        let entry = section.fde_from_offset(self.bases, offset.into(), S::cie_from_offset).ok()?;
        let mut context = UnwindContext::new();
        let row = entry.unwind_info_for_address(section, self.bases, &mut context, self.address).ok()?;
        if entry.cie().return_address_register() != Register(Registers::RIP) {
            return None;
        }
        let rules = Rules { frame: self, section, entry: &entry };
        let cfa = match row.cfa() {
            CfaRule::RegisterAndOffset { register, offset } => {
                self.registers.get(register.0)?.wrapping_add_signed(*offset)
            }
            CfaRule::Expression(expression) => rules.evaluate(expression, None)?,
        };
        Some(Caller { interrupted: entry.is_signal_trampoline(), ..rules.caller(row, cfa) })
    }
}

/// Evaluates the register rules at one instruction.
struct Rules<'a, S, R: Reader<Offset = usize>> {
    frame: &'a Frame<'a>,
    section: &'a S,
    entry: &'a FrameDescriptionEntry<R, usize>,
}

/// A register of the caller.
#[derive(Default)]
struct Found {
    value: Option<u64>,
    origin: Option<Origin>,
}

impl<'a, S: UnwindSection<Slice<'a>>> Rules<'_, S, Slice<'a>> {
    fn caller(&self, row: &UnwindTableRow<usize>, cfa: u64) -> Caller {
        let mut registers = self.frame.registers.callee_saved();
        registers.set(Registers::RSP, Some(cfa));
        let mut slot = None;
        for (register, rule) in row.registers() {
            let found = self.register(register.0, rule, cfa).unwrap_or_default();
            registers.set_from(register.0, found.value, found.origin);
            if let (Registers::RIP, Some(Origin::Slot(at))) = (register.0, found.origin) {
                slot = Some(at);
            }
        }
        let known = [Registers::RIP, Registers::RSP].iter().all(|&number| registers.get(number).is_some());
        Caller { registers: known.then_some(registers), slot, interrupted: false }
    }

    /// Applies one rule. `None` if the register is undefined or can't be located.
    fn register(&self, number: u16, rule: &RegisterRule<usize>, cfa: u64) -> Option<Found> {
        let at = |slot| Found { value: self.frame.memory.word(slot), origin: Some(Origin::Slot(slot)) };
        let is = |value| Found { value, origin: None };
        let same = || Found { value: self.frame.registers.get(number), origin: self.frame.registers.origin(number) };
        Some(match rule {
            RegisterRule::SameValue => same(),
            RegisterRule::Offset(offset) if self.restored(number, rule, *offset, cfa) => same(),
            RegisterRule::Offset(offset) => at(cfa.wrapping_add_signed(*offset)),
            RegisterRule::ValOffset(offset) => is(Some(cfa.wrapping_add_signed(*offset))),
            RegisterRule::Register(other) => is(self.frame.registers.get(other.0)),
            RegisterRule::Expression(expression) => at(self.evaluate(expression, Some(cfa))?),
            RegisterRule::ValExpression(expression) => is(self.evaluate(expression, Some(cfa))),
            RegisterRule::Constant(value) => is(Some(*value)),
            RegisterRule::Undefined | RegisterRule::Architectural => return None,
        })
    }

    /// Whether an epilogue has already popped the caller's value into the register. Compilers leave the old rule in
    /// place, so it then points below the stack pointer, which no snapshot covers. Unlike a slot in the red zone, which
    /// still holds the value, such a slot was above the stack pointer in an earlier row.
    fn restored(&self, number: u16, rule: &RegisterRule<usize>, offset: i64, cfa: u64) -> bool {
        let top = self.frame.registers.get(Registers::RSP);
        if number == Registers::RIP || top.is_none_or(|top| cfa.wrapping_add_signed(offset) >= top) {
            return false;
        }
        let mut context = UnwindContext::new();
        let Ok(mut rows) = self.entry.rows(self.section, self.frame.bases, &mut context) else { return false };
        while let Ok(Some(row)) = rows.next_row() {
            if row.start_address() > self.frame.address {
                break;
            }
            let held = matches!(row.cfa(), CfaRule::RegisterAndOffset { register: Register(Registers::RSP), offset: size }
                if size.checked_add(offset).is_some_and(|above| above >= 0));
            if held && row.register(Register(number)).as_ref() == Some(rule) {
                return true;
            }
        }
        false
    }

    fn evaluate(&self, expression: &UnwindExpression<usize>, first: Option<u64>) -> Option<u64> {
        let expression: Expression<Slice<'a>> = expression.get(self.section).ok()?;
        let mut evaluation = expression.evaluation(self.entry.cie().encoding());
        evaluation.set_max_iterations(OPERATIONS_MAX);
        if let Some(first) = first {
            evaluation.set_initial_value(first);
        }
        let mut state = evaluation.evaluate().ok()?;
        loop {
            state = match state {
                EvaluationResult::Complete => break,
                EvaluationResult::RequiresMemory { address, size, space: None, .. } => {
                    let number = self.frame.memory.number(address, size)?;
                    evaluation.resume_with_memory(Value::Generic(number)).ok()?
                }
                EvaluationResult::RequiresRegister { register, .. } => {
                    let value = self.frame.registers.get(register.0)?;
                    evaluation.resume_with_register(Value::Generic(value)).ok()?
                }
                _ => return None,
            };
        }
        match evaluation.as_result() {
            [piece] => match piece.location {
                Location::Address { address } => Some(address),
                _ => None,
            },
            _ => None,
        }
    }
}
