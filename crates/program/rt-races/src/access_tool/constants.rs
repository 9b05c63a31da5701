//! Skips the instrumentation of reads from memory that the loader mapped read-only.
//!
//! Every constant in a formula is such a read, and so is every call through the GOT. Nothing can write there without
//! first changing the mapping by a system call, which few programs do. If that happens after reads were skipped, the
//! pass is repeated with all reads instrumented, so the findings never depend on this speculation.

use alloc::vec::Vec;
use core::ops::Range;
use relive_sys::linux::maps;

/// The pages that have been read-only since before the program started.
#[derive(Debug)]
pub(super) struct Constants(Vec<Pages>);

#[derive(Debug)]
struct Pages {
    range: Range<u64>,
    /// True if translated code reads these pages without instrumentation.
    skipped: bool,
}

impl Constants {
    /// The empty set, with which every read is instrumented.
    pub(super) const NONE: Self = Self(Vec::new());

    /// Collects the current read-only file mappings. Memory that the program protects later may hold its variables.
    pub(super) fn mapped() -> Self {
        let mut all = Vec::new();
        maps::each_with_rights(|range, rights, name| {
            if rights == b"r--p" && name.starts_with(b"/") {
                all.push(Pages { range: range.start as u64..range.end as u64, skipped: false });
            }
        });
        Self(all)
    }

    /// True if a read of these bytes needs no instrumentation. The read is then recorded as skipped.
    pub(super) fn try_skip(&mut self, bytes: &Range<u64>) -> bool {
        let found = self.0.iter_mut().find(|pages| pages.range.start <= bytes.start && bytes.end <= pages.range.end);
        found.map(|pages| pages.skipped = true).is_some()
    }

    /// Removes the mappings that overlap `range`, which is about to change. Returns true if reads there may have been
    /// skipped.
    pub(super) fn end(&mut self, range: &Range<u64>) -> bool {
        let ended = self.0.extract_if(.., |pages| pages.range.start < range.end && range.start < pages.range.end);
        ended.fold(false, |any, pages| any | pages.skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::Constants;
    use core::ops::Range;
    use core::sync::atomic::AtomicU64;

    fn bytes_of<T>(it: &T) -> Range<u64> {
        let start = core::ptr::from_ref(it).addr() as u64;
        start..start + size_of::<T>() as u64
    }

    static CONSTANT: u64 = 7;
    static VARIABLE: AtomicU64 = AtomicU64::new(7);

    #[test]
    fn a_constant_is_one_until_its_mapping_changes() {
        let (mut constants, constant) = (Constants::mapped(), bytes_of(&CONSTANT));
        assert!(constants.try_skip(&constant) && !constants.try_skip(&bytes_of(&VARIABLE)));
        assert!(!constants.end(&bytes_of(&VARIABLE)) && constants.try_skip(&constant));
        assert!(constants.end(&constant), "reads were skipped");
        assert!(!constants.try_skip(&constant));
    }

    #[test]
    fn a_change_before_any_read_costs_no_pass() {
        let (mut constants, constant) = (Constants::mapped(), bytes_of(&CONSTANT));
        assert!(!constants.end(&constant) && !constants.try_skip(&constant));
    }
}
