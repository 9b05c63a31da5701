//! Chooses the patch windows for the nondeterministic instructions of one mapping.

use crate::analysis::decode::Instruction;
use crate::analysis::functions::{CodeAnalysis, Found};
use crate::nondet::{NondetInsn, PatchedSites};
use crate::rewrite::window::{self, Side};
use crate::syscalls::branch_targets::{self, entered_by_branch};
use core::ops::Range;

/// The maximum number of windows for one file.
const MAX_WINDOWS: usize = 64;
const _: () = assert!(MAX_WINDOWS <= branch_targets::MAX_WINDOWS);
/// A run of whole instructions that includes the one to patch. Positions are offsets in the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    pub(super) start: usize,
    pub(super) insn_offset: usize,
    pub(super) end: usize,
    pub(super) insn: NondetInsn,
}

impl Window {
    pub(super) fn len(&self) -> usize {
        self.end - self.start
    }
}

/// Disjoint windows in ascending order.
#[derive(Debug)]
pub(super) struct Windows {
    list: [Option<Window>; MAX_WINDOWS],
    count: usize,
}

impl Windows {
    /// Finds a window, where possible, for each patched instruction in `range`, which maps the file from `offset` on.
    pub(super) fn of(
        patched: &PatchedSites,
        range: &Range<usize>,
        offset: usize,
        known: &mut CodeAnalysis<'_>,
        side: Side,
    ) -> Self {
        let mut windows = Self { list: [None; MAX_WINDOWS], count: 0 };
        let bytes = known.bytes();
        let code = bytes.get(offset..).unwrap_or(&[]);
        let code = &code[..code.len().min(range.len())];
        for (address, insn) in patched.recorded_in(range) {
            let place = address - range.start;
            let opcode = Instruction::at(&code[place..]).map_or(0, |found| found.opcode_at);
            if known.with_opcode(offset + place + opcode) != Found::At(offset + place) {
                continue;
            }
            let function = known.function();
            if function.start >= offset
                && let Some(code) = code.get(..function.end - offset)
                && window::has_only_direct_jumps(code, function.start - offset)
                && let Some(found) = window::find(code, function.start - offset, place, insn.length, side)
            {
                windows.insert(Window { start: found.start, insn_offset: place, end: found.end, insn });
            }
        }
        windows
    }

    pub(super) fn as_slice(&self) -> &[Option<Window>] {
        &self.list[..self.count]
    }

    /// Adds `window`, unless it overlaps another or the list is full.
    pub(super) fn insert(&mut self, window: Window) {
        let at = self.as_slice().partition_point(|other| other.is_some_and(|other| other.start < window.start));
        let meets =
            |other: &Option<Window>| other.is_some_and(|other| other.start < window.end && window.start < other.end);
        if self.count == MAX_WINDOWS || self.as_slice().iter().any(meets) {
            return;
        }
        self.list.copy_within(at..self.count, at + 1);
        self.list[at] = Some(window);
        self.count += 1;
    }

    pub(super) fn retain(&mut self, mut wanted: impl FnMut(usize, &Window) -> bool) {
        let mut kept = 0;
        for index in 0..self.count {
            if let Some(window) = self.list[index].filter(|window| wanted(index, window)) {
                self.list[kept] = Some(window);
                kept += 1;
            }
        }
        self.count = kept;
    }

    /// Removes the windows that a branch may lead into.
    pub(super) fn drop_entered(&mut self, code: &[u8]) {
        let span = |index: usize| self.list[index].map_or([0; 2], |window| [window.start, window.end]);
        let entered = entered_by_branch(code, self.count, span, |_| false);
        self.retain(|index, _| !entered[index]);
    }
}
