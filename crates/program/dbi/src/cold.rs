//! Cold paths: rarely executed parts of inserted code, placed after the body of the block.
//!
//! A check that nearly always passes should cost one untaken branch and no space in the hot code. So a cold path is
//! written to a side buffer while its instruction is translated, and is copied after the body once the body is
//! complete. Displacements that depend on its final position are recorded as fixups and patched then.

use crate::assembler::{Assembler, Operand};
use crate::register::Gpr;
use crate::spill_area::BACK;
use crate::state::State;

/// Buffer size for all cold paths of one block.
const BYTES: usize = 12 * 1024;
/// Maximum number of cold paths that are moved out of one block's body.
const PATHS_MAX: usize = 192;
/// Maximum size of one cold path.
const PATH_BYTES_MAX: usize = 512;
/// Maximum number of position-dependent displacements in one cold path.
const FIXUPS_MAX: usize = 8;

/// The target of a 32-bit displacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FixupTarget {
    /// The instruction after the branch to this cold path.
    Back,
    /// The tool routine with this number.
    Routine(u8),
}

/// A cold path that is being written. Its code may branch within itself, return to the body, or jump to a tool routine.
pub struct ColdPath {
    bytes: [u8; PATH_BYTES_MAX],
    used: usize,
    full: bool,
    fixups: [Option<(u16, FixupTarget)>; FIXUPS_MAX],
    count: usize,
    /// The last instruction written does not fall through.
    ended: bool,
}

impl ColdPath {
    pub(crate) fn new() -> Self {
        Self { bytes: [0; PATH_BYTES_MAX], used: 0, full: false, fixups: [None; FIXUPS_MAX], count: 0, ended: false }
    }

    /// Appends code, under the same restrictions as [`Inserter::code`](crate::Inserter::code).
    pub fn write<R>(&mut self, write: impl FnOnce(&mut Assembler<'_>) -> R) -> R {
        let mut code = Assembler::continuing(&mut self.bytes, self.used, self.full);
        let result = write(&mut code);
        (self.used, self.full) = (code.offset(), code.is_full());
        self.ended = false;
        result
    }

    fn fix(&mut self, to: FixupTarget) {
        // A fixup records the offset just after its four displacement bytes.
        match self.fixups.get_mut(self.count) {
            Some(fixup) => *fixup = Some((self.used as u16, to)),
            None => self.full = true,
        }
        self.count += 1;
    }

    /// Emits a jump back to the instruction after the branch to this cold path. Reaching the end of the path does the
    /// same.
    pub fn resume(&mut self) {
        self.write(|code| code.bytes(&[0xE9, 0, 0, 0, 0]));
        self.fix(FixupTarget::Back);
        self.ended = true;
    }

    /// Emits a jump to tool routine `number`, which returns to the instruction after the branch to this cold path.
    /// `link` is a register from [`Inserter::scratch`](crate::Inserter::scratch).
    pub fn routine(&mut self, number: usize, link: Gpr) {
        // lea link, [rip + back]
        self.write(|code| code.bytes(&[0x48 | link.high() << 2, 0x8D, 5 | link.low() << 3, 0, 0, 0, 0]));
        self.fix(FixupTarget::Back);
        self.write(|code| {
            code.store(Operand::area(BACK), link);
            code.bytes(&[0xE9, 0, 0, 0, 0]);
        });
        self.fix(FixupTarget::Routine(number as u8));
        self.ended = true;
    }

    /// Terminates the path and returns its code, or `None` if it did not fit.
    pub(crate) fn finish(&mut self) -> Option<ColdCode<'_>> {
        if !self.ended {
            self.resume();
        }
        (!self.full).then(|| ColdCode { bytes: &self.bytes[..self.used], fixups: &self.fixups[..self.count] })
    }
}

/// A finished cold path.
pub(crate) struct ColdCode<'a> {
    bytes: &'a [u8],
    fixups: &'a [Option<(u16, FixupTarget)>],
}

impl ColdCode<'_> {
    /// The size of the code in bytes.
    pub(crate) fn length(&self) -> usize {
        self.bytes.len()
    }

    /// Copies the path to its final position and applies the fixups. `back` is the offset to which it returns.
    pub(crate) fn emit(&self, code: &mut Assembler<'_>, back: usize, routines: &[u64]) {
        let start = code.offset();
        let address = code.here();
        code.bytes(self.bytes);
        for &(end, to) in self.fixups.iter().flatten() {
            let end = usize::from(end);
            let distance = match to {
                FixupTarget::Back => back.wrapping_sub(start + end) as i32,
                FixupTarget::Routine(number) => routines[usize::from(number)].wrapping_sub(address + end as u64) as i32,
            };
            code.patch_before(start + end, distance);
        }
    }
}

/// The branch that leads to a cold path, and the state at that branch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    /// Offset in the block just after the branch.
    pub(crate) from: u32,
    /// Offset of the program instruction that the path belongs to. `state` holds throughout the path.
    pub(crate) ip: u16,
    pub(crate) state: State,
}

#[derive(Clone, Copy)]
struct StoredPath {
    origin: Origin,
    bytes: (u16, u16),
    fixups: (u16, u16),
}

/// The cold paths of the block that is being translated.
#[derive(Clone, Copy)]
pub(crate) struct ColdBuffer {
    bytes: [u8; BYTES],
    used: usize,
    fixups: [Option<(u16, FixupTarget)>; 2 * PATHS_MAX],
    fixup_count: usize,
    parts: [Option<StoredPath>; PATHS_MAX],
    count: usize,
}

impl ColdBuffer {
    pub(crate) const fn new() -> Self {
        let (bytes, fixups, parts) = ([0; BYTES], [None; 2 * PATHS_MAX], [None; PATHS_MAX]);
        Self { bytes, used: 0, fixups, fixup_count: 0, parts, count: 0 }
    }

    /// Discards all paths.
    pub(crate) fn clear(&mut self) {
        (self.used, self.fixup_count, self.count) = (0, 0, 0);
    }

    /// Stores a path until the body is complete. Returns `false` if there is no room.
    pub(crate) fn push(&mut self, part: &ColdCode<'_>, origin: Origin) -> bool {
        let bytes = self.used..self.used + part.bytes.len();
        let fixups = self.fixup_count..self.fixup_count + part.fixups.len();
        let slots = (self.bytes.get_mut(bytes.clone()), self.fixups.get_mut(fixups.clone()));
        let (Some(to_bytes), Some(to_fixups), Some(slot)) = (slots.0, slots.1, self.parts.get_mut(self.count)) else {
            return false;
        };
        to_bytes.copy_from_slice(part.bytes);
        to_fixups.copy_from_slice(part.fixups);
        let ends = |range: &core::ops::Range<usize>| (range.start as u16, range.end as u16);
        *slot = Some(StoredPath { origin, bytes: ends(&bytes), fixups: ends(&fixups) });
        (self.used, self.fixup_count, self.count) = (bytes.end, fixups.end, self.count + 1);
        true
    }

    /// The stored paths, in the order in which they were written.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (Origin, ColdCode<'_>)> {
        let range = |(start, end): (u16, u16)| usize::from(start)..usize::from(end);
        self.parts[..self.count].iter().flatten().map(move |kept| {
            let part = ColdCode { bytes: &self.bytes[range(kept.bytes)], fixups: &self.fixups[range(kept.fixups)] };
            (kept.origin, part)
        })
    }
}
