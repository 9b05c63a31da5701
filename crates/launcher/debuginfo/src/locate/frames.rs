//! Finds the rule for a function's canonical frame address (DWARF 5, section 6.4.1) at each instruction. This serves
//! the static analysis of code, which has no register values to unwind with.

use super::tables::Tables;
use std::ops::Range;
use std::path::Path;

/// The call frame information of one file.
pub(crate) struct Frames(Tables);

impl Frames {
    /// Reads the file at `path`; `None` if it can't be opened as ELF.
    pub(crate) fn open(path: &Path) -> Option<Self> {
        Tables::open(path).map(Self)
    }

    /// The rules within `range`, as (code range, register, offset): the canonical frame address is register plus
    /// offset.
    pub(crate) fn within(&self, range: &Range<u64>) -> Vec<(Range<u64>, u16, i64)> {
        let rows = self.0.cfa_rows(range.start);
        let clipped = rows
            .into_iter()
            .map(|(row, register, above)| (row.start.max(range.start)..row.end.min(range.end), register, above));
        clipped.filter(|(row, ..)| row.start < row.end).collect()
    }
}
