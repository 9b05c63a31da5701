//! Tracks the program's mappings, to decide whether code can change without the translator's knowledge.
//!
//! Code that is not writable through any mapping changes only through system calls, which the translator intercepts
//! (see [`crate::process`]). All other code is translated into self-checking blocks, which compare the program's bytes
//! before they run (see `crates/program/dbi/src/translate/check.rs`). The check detects writes by the program, by the kernel on
//! its behalf, through another mapping of the same file and by other processes, and is invisible to all of them. Only
//! hot pages of private memory are write-protected instead (see `crates/program/dbi/src/process/protection.rs`).

use crate::arena::Arena;
use crate::ranges::Ranges;
use core::ops::Range;

/// Capacity of each range list. By default a process has at most 65530 mappings, and few of them hold code.
const RANGES_MAX: usize = 1 << 14;
/// Number of concurrent mapping calls whose ranges are tracked individually.
const TRACKED_CALLS_MAX: usize = 32;

/// Whether and how a range of code can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CodeKind {
    /// File-backed code. It changes only with its mapping, and the same bytes rarely come back.
    Fixed,
    /// Generated code that is not writable now. It changes only with its mapping, and the same bytes often come back.
    Generated,
    /// Code that the process may modify at any time, through this mapping alone.
    Writable,
    /// Code that may also change through another mapping, or whose mapping is changing.
    Shared,
}

impl CodeKind {
    /// Whether its blocks must check themselves.
    pub(crate) fn needs_check(self) -> bool {
        matches!(self, Self::Writable | Self::Shared)
    }
}

/// The protection and backing of a mapping. All non-executable mappings are [`Self::NONE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rights(u8);

impl Rights {
    /// Not executable.
    pub(crate) const NONE: Self = Self(0);
    const EXECUTE: u8 = 1;
    const WRITE: u8 = 2;
    const FILE: u8 = 4;

    pub(crate) fn new(execute: bool, write: bool, file: bool) -> Self {
        let bit = |is: bool, bit: u8| if is { bit } else { 0 };
        if execute { Self(Self::EXECUTE | bit(write, Self::WRITE) | bit(file, Self::FILE)) } else { Self::NONE }
    }

    /// Executable, and nothing more is known, so assumed to be writable.
    pub(crate) const UNKNOWN: Self = Self(Self::EXECUTE | Self::WRITE);
}

/// The mappings of a process, as far as they affect code.
#[derive(Debug)]
pub(crate) struct Layout {
    /// Whether the mappings are tracked. If not, all code outside `shared` counts as [`CodeKind::Fixed`].
    pub(crate) known: bool,
    /// Whether the program has used protection keys, which may forbid a thread to read generated code.
    pub(crate) has_keys: bool,
    code: Ranges,
    /// Ranges that may also be mapped elsewhere, and writable code to which the kernel may write.
    shared: Ranges,
    /// Pages of writable code that the translator has write-protected.
    pub(crate) protected: Ranges,
    /// The ranges that system calls in progress are changing. An empty range is a free slot.
    changing: [Range<u64>; TRACKED_CALLS_MAX],
    /// Number of calls in progress that found no free slot in `changing`.
    untracked_changes: usize,
}

impl Layout {
    pub(crate) const BYTES: usize = 3 * Ranges::bytes(RANGES_MAX);

    pub(crate) fn new(arena: &mut Arena) -> Option<Self> {
        let (code, shared) = (Ranges::new(arena, RANGES_MAX)?, Ranges::new(arena, RANGES_MAX)?);
        Some(Self {
            known: false,
            has_keys: false,
            code,
            shared,
            protected: Ranges::new(arena, RANGES_MAX)?,
            changing: [const { 0..0 }; TRACKED_CALLS_MAX],
            untracked_changes: 0,
        })
    }

    /// Records a new mapping of `range`.
    pub(crate) fn map(&mut self, range: &Range<u64>, rights: Rights, shared: bool) {
        self.code.set(range, rights.0);
        self.shared.set(range, u8::from(shared));
    }

    /// Records a protection change of `range`.
    pub(crate) fn protect(&mut self, range: &Range<u64>, rights: Rights) {
        self.code.set(range, rights.0);
    }

    /// Returns the rights at `address`, and whether that memory may also be mapped elsewhere.
    pub(crate) fn mapped(&self, address: u64) -> (Rights, bool) {
        (Rights(self.code.at(address).0), self.shared.at(address).0 != 0)
    }

    /// Whether the program has made the memory at `address` writable and executable.
    pub(crate) fn is_writable_code(&self, address: u64) -> bool {
        self.code.at(address).0 & Rights::WRITE != 0
    }

    /// Whether it has done so for any memory.
    pub(crate) fn has_writable_code(&self) -> bool {
        self.code_ranges().any(|code| self.is_writable_code(code.start))
    }

    /// The executable ranges, in ascending order.
    pub(crate) fn code_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        let next = |code: &Range<u64>| self.code.first_in(&(code.end..u64::MAX));
        core::iter::successors(next(&(0..0)), next)
    }

    /// Records that the kernel may write to `range` at any time.
    pub(crate) fn share_writable_code(&mut self, range: &Range<u64>) {
        let mut from = range.start;
        while let Some(code) = self.code.first_in(&(from..range.end)) {
            if self.is_writable_code(code.start) {
                self.shared.set(&(code.start.max(from)..code.end.min(range.end)), 1);
            }
            from = code.end;
        }
    }

    /// Whether `range` may contain executable or shared memory.
    pub(crate) fn concerns(&self, range: &Range<u64>) -> bool {
        self.code.any(range) || self.shared.any(range) || self.overflowed()
    }

    fn overflowed(&self) -> bool {
        self.code.overflowed() || self.shared.overflowed()
    }

    /// Records the start of a system call that changes the mapping of `range`. Pass the result to [`Self::end_change`].
    pub(crate) fn begin_change(&mut self, range: &Range<u64>) -> Option<usize> {
        let slot = self.changing.iter().position(Range::is_empty);
        match slot {
            Some(slot) => self.changing[slot] = range.clone(),
            None => self.untracked_changes += 1,
        }
        slot
    }

    /// Records the end of the call for which [`Self::begin_change`] returned `slot`.
    pub(crate) fn end_change(&mut self, slot: Option<usize>) {
        match slot {
            Some(slot) => self.changing[slot] = 0..0,
            None => self.untracked_changes -= 1,
        }
    }

    /// Whether code of this kind that the kernel has read for the translator is readable until its next flush.
    pub(crate) fn stays_readable(&self, kind: CodeKind) -> bool {
        self.known && kind != CodeKind::Shared && (kind == CodeKind::Fixed || !self.has_keys)
    }

    /// Returns the kind of code at `address` and the address up to which that holds, or `None` if it is not executable.
    pub(crate) fn code_kind(&self, address: u64) -> Option<(CodeKind, u64)> {
        if self.overflowed() {
            return Some((CodeKind::Shared, u64::MAX));
        }
        let ((rights, end), (shared, shared_end)) = (self.code.at(address), self.shared.at(address));
        if !self.known {
            return Some((if shared == 0 { CodeKind::Fixed } else { CodeKind::Shared }, shared_end));
        }
        let until = end.min(shared_end);
        if rights & Rights::EXECUTE == 0 {
            return None;
        }
        let changing =
            self.untracked_changes > 0 || self.changing.iter().any(|range| range.start < until && range.end > address);
        Some(if shared != 0 || changing {
            (CodeKind::Shared, until)
        } else if rights & Rights::WRITE != 0 {
            let (is_protected, protection_end) = self.protected.at(address);
            (if is_protected == 0 { CodeKind::Writable } else { CodeKind::Generated }, until.min(protection_end))
        } else if rights & Rights::FILE != 0 {
            (CodeKind::Fixed, until)
        } else {
            (CodeKind::Generated, until)
        })
    }
}
