//! The read-only input of the data-flow analysis: one function's instructions, and its variables' locations at each.

use super::{Accessed, File, Pointer, Variable};
use crate::names::types::{Shared, TypeId};
use crate::names::typing::{LocatedVariable, Location, TypedFunction, Typing};
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const BITS: u32 = 64;
/// Maximum number of overlapping stack variables that a lookup considers.
const OVERLAPS_MAX: usize = 8;

/// A stack location: base register and offset.
pub(super) type Slot = (usize, i64);

/// A decoded function.
pub(super) struct Function<'t, 'c> {
    file: &'t File<'c>,
    pub(super) typing: &'t Typing,
    /// Sorted by address.
    pub(super) instructions: Vec<Instruction>,
    /// The code of each of its ranges.
    code: Vec<(u64, &'c [u8])>,
    /// Pointers in registers, as (code range, register, target), sorted by the start of the range.
    values: Vec<(Range<u64>, usize, Pointer)>,
    /// For each entry of `values`, the largest range end up to and including that entry.
    reach: Vec<u64>,
    /// Variables in memory, by base register and offset.
    slots: BTreeMap<Slot, Vec<(Range<u64>, TypeId)>>,
    /// The variables whose address is taken.
    escaped: BTreeSet<Slot>,
}

/// The hardware number of a 64-bit general register. DWARF numbers them differently.
pub(super) fn number(register: Register) -> Option<usize> {
    register.is_gpr64().then(|| register.number())
}

fn of_dwarf(register: u16) -> Option<usize> {
    const NUMBERS: [usize; 16] = [0, 2, 1, 3, 6, 7, 5, 4, 8, 9, 10, 11, 12, 13, 14, 15];
    NUMBERS.get(usize::from(register)).copied()
}

impl<'t, 'c> Function<'t, 'c> {
    /// Decodes the function that `typed` describes.
    pub(super) fn new(file: &'t File<'c>, typed: &TypedFunction) -> Self {
        let mut ranges = typed.ranges.clone();
        ranges.sort_unstable_by_key(|range| range.start);
        let code: Vec<_> = ranges.iter().filter_map(|range| Some((range.start, file.code(range)?))).collect();
        let decoded = code.iter().flat_map(|(start, code)| Decoder::with_ip(BITS, code, *start, DecoderOptions::NONE));
        let instructions = decoded.collect();
        let (values, slots, escaped) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
        let mut new = Self { file, typing: file.typing, instructions, code, values, reach: Vec::new(), slots, escaped };
        for held in &typed.variables {
            new.hold(held);
        }
        new.values.sort_unstable_by_key(|(range, ..)| range.start);
        let mut reach = 0;
        new.reach = new
            .values
            .iter()
            .map(|(range, ..)| {
                reach = range.end.max(reach);
                reach
            })
            .collect();
        new.escaped = new.instructions.iter().filter_map(|instruction| new.taken(instruction)).collect();
        new
    }

    fn hold(&mut self, held: &LocatedVariable) {
        match held.location {
            Location::Value(register, distance) => {
                let to = self.typing.types.pointee(held.of);
                let (Some(of), Some(register)) = (to, of_dwarf(register)) else { return };
                self.values.push((held.range.clone(), register, Pointer { of, at: distance.wrapping_neg() }));
            }
            Location::Memory(register, distance) => {
                let Some(register) = of_dwarf(register) else { return };
                self.slots.entry((register, distance)).or_default().push((held.range.clone(), held.of));
            }
        }
    }

    /// The code from the instruction at `at` on.
    pub(super) fn code_at(&self, at: u64) -> &'c [u8] {
        let before = &self.code[..self.code.partition_point(|(start, _)| *start <= at)];
        // In corrupt debug information the ranges may overlap.
        before.last().and_then(|(start, code)| code.get((at - start) as usize..)).unwrap_or_default()
    }

    /// Calls `visit` with the pointers that are known to be in registers at `at`.
    pub(super) fn each_value(&self, at: u64, mut visit: impl FnMut(usize, Pointer)) {
        let mut index = self.values.partition_point(|(range, ..)| range.start <= at);
        while let Some(before) = index.checked_sub(1).filter(|&before| self.reach[before] > at) {
            let (range, register, pointer) = &self.values[before];
            if at < range.end {
                visit(*register, *pointer);
            }
            index = before;
        }
    }

    /// The variable at `distance` from `register` when the code is at `at`: its start, and a pointer to that byte of
    /// it.
    pub(super) fn slot(&self, at: u64, register: usize, distance: i64) -> Option<(Slot, Pointer)> {
        let before = self.slots.range((register, i64::MIN)..=(register, distance)).rev().take(OVERLAPS_MAX);
        before.into_iter().find_map(|(&(register, start), variables)| {
            let byte = distance.wrapping_sub(start);
            let holds = |(range, of): &&(Range<u64>, TypeId)| {
                range.contains(&at) && (byte as u64) < self.typing.types.size(*of)
            };
            let (_, of) = variables.iter().find(holds)?;
            Some(((register, start), Pointer { of: *of, at: 0 }.moved(byte, self.typing)))
        })
    }

    /// Whether the address of the variable at `start` is taken.
    pub(super) fn has_escaped(&self, start: Slot) -> bool {
        self.escaped.contains(&start)
    }

    /// The stack variable whose address an instruction takes.
    fn taken(&self, instruction: &Instruction) -> Option<Slot> {
        let (register, distance) = match instruction.mnemonic() {
            Mnemonic::Lea => (instruction.memory_base(), instruction.memory_displacement64() as i64),
            Mnemonic::Mov if instruction.op1_kind() == OpKind::Register => (instruction.op1_register(), 0),
            _ => return None,
        };
        Some(self.slot(instruction.ip(), number(register)?, distance)?.0)
    }

    /// A pointer into the global variable at a file address.
    pub(super) fn fixed(&self, address: u64) -> Option<Pointer> {
        let fixed = &self.typing.fixed;
        let before = fixed[..fixed.partition_point(|variable| variable.address <= address)].last()?;
        let byte = address - before.address;
        (byte < before.size).then(|| Pointer { of: before.of, at: 0 }.moved(byte as i64, self.typing))
    }

    /// The target of the relocated word at the file address `slot`.
    pub(super) fn loaded(&self, slot: u64) -> Option<Pointer> {
        self.file.slots.get(&slot).and_then(|address| self.fixed(*address))
    }

    /// Describes an access of `bytes` bytes through `pointer`.
    pub(super) fn accessed(&self, pointer: Option<Pointer>, address: Option<u64>, bytes: usize, own: bool) -> Accessed {
        let leaf = pointer.map_or_default(|pointer| pointer.leaf(self.typing, bytes));
        let member = leaf.member.map(|(name, byte)| Variable::Member(name, byte));
        let own = own && leaf.shared < Shared::Atomic;
        Accessed { variables: [member, address.map(Variable::At)], shared: leaf.shared, own }
    }
}
