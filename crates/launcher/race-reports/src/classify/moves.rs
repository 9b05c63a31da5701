//! Finds the atomic moves in a piece of code before it runs.
//!
//! Classifying every instruction would take too long. The line table selects those that come from a library of atomics,
//! or from a position at which the source has an atomic operation.

use super::{Classifier, Shape, shape};
use iced_x86::{Instruction, Register};
use relive_debuginfo::names::{Frame, Location, base_name};
use relive_sources::is_library;
use std::ops::Range;

/// Unoptimised code for one atomic operation has more accesses than this, most of them to its own frame.
const OPTIMISED_ACCESSES_MAX: usize = 2;
/// The most bytes between a `cmpxchg` and the load that begins its loop.
const LOOP_BYTES_MAX: u64 = 128;

pub(super) fn is_in_frame(instruction: &Instruction) -> bool {
    is_frame_slot(instruction.memory_base(), instruction.memory_displacement64())
}

pub(super) fn is_frame_slot(base: Register, displacement: u64) -> bool {
    base == Register::RSP || base == Register::RBP && (displacement as i64) < 0
}

impl Classifier<'_> {
    /// Whether the module that holds `address` has line information.
    pub fn has_lines(&self, address: u64) -> bool {
        self.symbols.rows(&(address..address)).is_some()
    }

    /// Whether the instruction at `address` comes from a library, whose built-in atomic functions are not recognised.
    pub fn is_from_library(&self, address: u64) -> bool {
        is_library(&self.symbols.positions(address)[0])
    }

    /// The atomic stores in `range`, the atomic loads from the stack, and the loads that have an [exchange](Self::exchange_of).
    pub fn atomic_moves(&self, range: &Range<u64>) -> Vec<u64> {
        let mut pieces: Vec<Range<u64>> = Vec::new();
        let mut found = Vec::new();
        let exchanges = self.exchanges_near(range).unwrap_or_default();
        for (code, position) in self.symbols.rows(range).unwrap_or_default() {
            if exchanges.iter().any(|&at| code.start < at + LOOP_BYTES_MAX && at < code.end + LOOP_BYTES_MAX) {
                found.extend(self.instructions(&code).map(|it| it.0).filter(|&it| self.exchange_of(it).is_some()));
            }
            if self.may_be_atomic(code.start, &position) == Some(true) {
                match pieces.last_mut() {
                    Some(last) if last.end == code.start => last.end = code.end,
                    _ => pieces.push(code),
                }
            }
        }
        let moves = pieces.iter().flat_map(|piece| self.moves_in(piece));
        found.extend(moves.filter(|&address| self.classify(address).is_atomic()));
        found
    }

    /// The addresses in and just after `range` whose bytes look like a `lock cmpxchg`.
    fn exchanges_near(&self, range: &Range<u64>) -> Option<Vec<u64>> {
        let module = self.module_at(range.start)?;
        let count = (range.end - range.start + LOOP_BYTES_MAX) as usize;
        let bytes = self.open(module)?.0.bytes(range.start.wrapping_sub(module.raw.bias), count)?;
        let is_exchange = |bytes: &[u8]| matches!(bytes, [0xF0, 0x0F, 0xB0 | 0xB1, _] | [0xF0, _, 0x0F, 0xB0 | 0xB1]);
        Some((range.start..).zip(bytes.windows(4)).filter(|it| is_exchange(it.1)).map(|it| it.0).collect())
    }

    /// The instructions of a piece of code, with their addresses in the process.
    fn instructions(&self, piece: &Range<u64>) -> impl Iterator<Item = (u64, Instruction)> {
        let at = |address| Some((address, self.decode(address).filter(|_| address < piece.end)?.0));
        std::iter::successors(at(piece.start), move |(address, last)| at(address + last.len() as u64))
    }

    fn may_be_atomic(&self, address: u64, position: &Location<'_>) -> Option<bool> {
        let file = position.file?;
        if base_name(file).contains("atomic") {
            return Some(true);
        }
        let column = position.column.filter(|&column| column > 0);
        let frame = Frame { file: Some(file.to_owned()), line: position.line, column, ..Frame::default() };
        // Rust has no built-in atomic functions.
        if file.rsplit('.').next() == Some("rs") || is_library(&frame) {
            return Some(false);
        }
        let module = self.module_at(address)?;
        let operation = self.options.sources.operation(&self.open(module)?.1, &*self.symbols.unit(address)?, &frame);
        Some(operation.ok()?.is_some())
    }

    fn moves_in(&self, piece: &Range<u64>) -> Vec<u64> {
        let described = |(address, instruction)| (address, shape(&instruction), is_in_frame(&instruction));
        let mut accesses: Vec<_> = self.instructions(piece).map(described).collect();
        accesses.retain(|&(_, shape, _)| shape != Shape::Other);
        let is_optimised = accesses.len() <= OPTIMISED_ACCESSES_MAX && accesses.iter().all(|&(.., in_frame)| in_frame);
        let is_wanted =
            |shape, in_frame| shape != Shape::Locked && if in_frame { is_optimised } else { shape != Shape::Load };
        accesses.into_iter().filter(|&(_, shape, in_frame)| is_wanted(shape, in_frame)).map(|access| access.0).collect()
    }
}
