//! Finds the atomic moves in a piece of code before it runs.
//!
//! Classifying every instruction would take too long. The line table selects those that come from a library of atomics,
//! or from a position at which the source has an atomic operation.

use super::{Class, Classifier, Shape, shape};
use iced_x86::{Instruction, Register};
use relive_debuginfo::names::{Frame, Location, base_name};
use relive_sources::is_library;
use std::ops::Range;

/// Unoptimised code for one atomic operation has more accesses than this, most of them to its own frame.
const OPTIMISED_ACCESSES_MAX: usize = 2;

fn is_in_frame(instruction: &Instruction) -> bool {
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

    /// The atomic stores in `range`, and the atomic loads from the stack.
    pub fn atomic_moves(&self, range: &Range<u64>) -> Vec<(u64, Class)> {
        let mut pieces: Vec<Range<u64>> = Vec::new();
        for (code, position) in self.symbols.rows(range).unwrap_or_default() {
            if self.may_be_atomic(code.start, &position) == Some(true) {
                match pieces.last_mut() {
                    Some(last) if last.end == code.start => last.end = code.end,
                    _ => pieces.push(code),
                }
            }
        }
        let moves = pieces.iter().flat_map(|piece| self.moves_in(piece));
        moves.map(|address| (address, self.classify(address))).filter(|(_, class)| class.is_atomic()).collect()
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
        let mut accesses = Vec::new();
        let mut address = piece.start;
        while let Some((instruction, _)) = self.decode(address).filter(|_| address < piece.end) {
            accesses.push((address, shape(&instruction), is_in_frame(&instruction)));
            address += instruction.len() as u64;
        }
        accesses.retain(|&(_, shape, _)| shape != Shape::Other);
        let is_optimised = accesses.len() <= OPTIMISED_ACCESSES_MAX && accesses.iter().all(|&(.., in_frame)| in_frame);
        let is_wanted =
            |shape, in_frame| shape != Shape::Locked && if in_frame { is_optimised } else { shape != Shape::Load };
        accesses.into_iter().filter(|&(_, shape, in_frame)| is_wanted(shape, in_frame)).map(|access| access.0).collect()
    }
}
