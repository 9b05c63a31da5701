//! Finds the atomic instructions in a file's code and chooses a patch window for each.
//!
//! This module only reads the file's bytes; it does not touch the process.

use super::access::Access;
use super::effects::counter_read_length;
use super::spins::spins;
use crate::analysis::byte_scan::each_pair;
use crate::analysis::decode::Instruction;
use crate::analysis::functions::{CodeAnalysis, Found};
use crate::nondet::NondetInsn;
use crate::rewrite::window::tables::IndirectTargets;
use crate::rewrite::window::{self, JUMP_BYTES, Side};
use crate::syscalls::branch_targets::each_branch_into;
use core::ops::Range;

/// Length of `ud2`.
pub(super) const TRAP_BYTES: usize = 2;

/// How many sites [`drop_unsafe_windows`] checks in one scan of the code.
const BATCH_SITES: usize = 1024;

/// An instruction to patch, and its patch window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Site {
    /// The instruction's offset in the code.
    pub offset: u32,
    /// The instruction's length in bytes; 0 for a window that only makes room for a hop.
    pub length: u8,
    /// The patch window: bytes before the instruction, and bytes from its start. Zero if there is none.
    pub window: [u8; 2],
    /// A second patch window, used if a branch leads into the first.
    pub other_window: [u8; 2],
    /// Whether the instruction lies in or directly after the previous site's window. Only that site's stub then leads
    /// to this site's stub.
    pub covered: bool,
    /// Whether the instruction is the load of a spin loop.
    pub spins: bool,
    /// For a site without a window: the displacement of a short jump to room for a long one, or 0.
    pub hop: i8,
}

impl Site {
    /// The site of the instruction at the offset `place`.
    pub fn new(place: usize, length: usize, window: [u8; 2]) -> Self {
        Self {
            offset: place as u32,
            length: length as u8,
            window,
            other_window: [0; 2],
            covered: false,
            spins: false,
            hop: 0,
        }
    }

    /// This site without a patch window.
    #[must_use]
    pub fn as_trap(self) -> Self {
        Self { window: [0; 2], other_window: [0; 2], covered: false, ..self }
    }

    /// This site with a jump of its own, if one of its windows fits within `between`.
    fn with_own_jump(self, between: Range<usize>) -> Option<Self> {
        let own = if self.covered { self.window } else { [0; 2] };
        let mut windows = [own, self.other_window].into_iter().map(|window| Self {
            window,
            other_window: [0; 2],
            covered: false,
            ..self
        });
        windows.find(|site| {
            let bytes = usize::from(site.window[0] + site.window[1]);
            bytes >= JUMP_BYTES && between.start <= site.start() && site.end() <= between.end
        })
    }

    /// The start of the patch window, or of the instruction if there is no window.
    pub(super) fn start(self) -> usize {
        self.offset as usize - usize::from(self.window[0])
    }

    /// The end of the patch window, or of the instruction if there is no window.
    pub(super) fn end(self) -> usize {
        self.offset as usize + usize::from(self.window[1].max(self.length))
    }

    /// The bytes that the jump or trap affects. No branch may target them, except for the first. For a covered site the
    /// span starts one byte early, because no branch may target the site at all.
    fn span(self) -> [usize; 2] {
        let place = self.offset as usize;
        match self.window {
            [_, 0] => [place, place + TRAP_BYTES],
            _ if self.covered => [place - 1, self.end()],
            _ => [self.start(), self.end()],
        }
    }
}

/// Calls `visit` with each atomic instruction in `code`, in ascending order. `code` is the file's content from `offset`
/// on.
pub fn find(code: &[u8], offset: usize, known: &mut CodeAnalysis<'_>, mut visit: impl FnMut(Site)) {
    let mut finder = SiteFinder::new();
    each_atomic(code, offset, known, |known, place, length| visit(finder.site(code, offset, known, place, length)));
}

/// Like [`find`], but gives only the offset and the length of each.
pub fn each_atomic<'a>(
    code: &[u8],
    offset: usize,
    known: &mut CodeAnalysis<'a>,
    mut visit: impl FnMut(&CodeAnalysis<'a>, usize, usize),
) {
    let mut last = None;
    each_candidate(code, |opcode| {
        // `xchg` has no prefix, so half of the matching bytes are false hits. Skip it outside known functions: such
        // code is mostly hand-written for speed and has no `xchg` with memory.
        let found = match code[opcode] {
            0x86 | 0x87 => known.with_opcode_in_function(offset + opcode),
            _ => known.with_opcode(offset + opcode),
        };
        let Found::At(start) = found else { return };
        let Some(place) = start.checked_sub(offset).filter(|&place| last != Some(place)) else { return };
        let Some(locked) = Access::atomic_rmw_at(&code[place..]) else { return };
        last = Some(place);
        visit(known, place, locked.length);
    });
}

/// Like [`find`], for `rdtsc` and `rdtscp`.
pub fn find_counter_reads(code: &[u8], offset: usize, known: &mut CodeAnalysis<'_>, mut visit: impl FnMut(Site)) {
    let mut finder = SiteFinder::new();
    each_pair(code, 0x0F, [0x31, 0x01, 0x31, 0x01], &mut |place| {
        if let Some(length) = counter_read_length(&code[place..])
            && known.with_opcode(offset + place) == Found::At(offset + place)
        {
            visit(finder.site(code, offset, known, place, length));
        }
    });
}

/// Like [`find`], for the memory accesses at the given ascending offsets. Skips those that cannot be patched.
pub fn at(
    code: &[u8],
    offset: usize,
    known: &mut CodeAnalysis<'_>,
    places: impl Iterator<Item = usize>,
    mut visit: impl FnMut(Site),
) {
    let mut finder = SiteFinder::new();
    for place in places {
        let Some(access) = code.get(place..).and_then(Access::at) else { continue };
        let opcode = Instruction::at(&code[place..]).map_or(0, |found| found.opcode_at);
        if known.with_opcode(offset + place + opcode) != Found::At(offset + place) {
            continue;
        }
        let function = known.function();
        let start = function.start.checked_sub(offset);
        let spins = start.is_some_and(|start| spins(&code[..code.len().min(function.end - offset)], start, place));
        visit(Site { spins, ..finder.site(code, offset, known, place, access.length) });
    }
}

/// Chains overlapping sites, which must be in ascending order.
///
/// A site becomes covered if it lies in the previous site's window, or directly after it without a usable window of its
/// own. Any other site whose window overlaps the previous one becomes a trap.
pub fn join(sites: &mut [Site]) {
    for index in 1..sites.len() {
        let before = sites[index - 1];
        let own = &mut sites[index];
        let is_adjacent = before.end() == own.offset as usize && before.window[1] != 0;
        let meets = before.end() > own.start();
        if before.end() > own.offset as usize || is_adjacent && (meets || own.window[1] == 0) {
            let rest = before.end() - own.offset as usize;
            own.other_window = if own.window[0] == 0 { own.window } else { [0; 2] };
            (own.window, own.covered) = ([0, own.length.max(rest as u8)], true);
        } else if meets {
            *own = own.as_trap();
        }
    }
}

/// Removes the patch windows that a branch leads into, and drops the sites where not even a trap is safe. `sites` must
/// be in ascending order and have gone through [`join`]. Moves the remaining sites to the front and returns their
/// number.
pub fn drop_unsafe_windows(code: &[u8], sites: &mut [Site], mut is_none: impl FnMut(usize) -> bool) -> usize {
    let (mut kept, mut first) = (0, 0);
    while first < sites.len() {
        let mut boundary = (first + BATCH_SITES).min(sites.len());
        while boundary < sites.len() && sites[boundary].covered && boundary > first + 1 {
            boundary -= 1;
        }
        let limit = sites.get(boundary).map_or(code.len(), |next| next.start());
        let part = &mut sites[first..boundary];
        let mut found = entered_by_branch(code, part, &mut is_none);
        for parts in [true, false] {
            let (mut at, mut boundary) = (0, 0);
            let mut doubtful = false;
            while at < part.len() {
                let count = part[at..].chunk_by(|_, next| next.covered).next().map_or(1, <[Site]>::len);
                let end = part.get(at + count).map_or(limit, |next| next.start());
                doubtful |=
                    remove_entered_windows(&mut part[at..at + count], &mut found[at..at + count], boundary..end, parts);
                at += count;
                boundary = part[at - 1].end();
            }
            if !doubtful {
                break;
            }
            found = entered_by_branch(code, part, &mut is_none);
        }
        for index in first..boundary {
            if !found[index - first] {
                sites[kept] = Site { other_window: [0; 2], ..sites[index] };
                kept += 1;
            }
        }
        first = boundary;
    }
    kept
}

/// For each of `sites`, whether a branch may lead into its span.
fn entered_by_branch(code: &[u8], sites: &[Site], mut is_none: impl FnMut(usize) -> bool) -> [bool; BATCH_SITES] {
    let mut found = [false; BATCH_SITES];
    let span = |index: usize| sites[index].span();
    each_branch_into(code, sites.len(), span, |index, branch, _| found[index] = found[index] || !is_none(branch));
    found
}

/// Removes the window of each site in `chain` that a branch leads into (`found`), and of the sites that depend on it.
/// With `parts`, a site that has its own window within `between` gets its own jump instead. Returns whether any window
/// was removed.
fn remove_entered_windows(chain: &mut [Site], found: &mut [bool], between: Range<usize>, parts: bool) -> bool {
    // A branch into a covered site was attributed only to that site, but it also enters the previous window.
    for index in (1..chain.len()).rev() {
        found[index - 1] |= found[index] && chain[index - 1].end() > chain[index].offset as usize;
    }
    let (mut has_window, mut lost, mut previous_end) = (false, false, between.start);
    for index in 0..chain.len() {
        let site = chain[index];
        let keeps_jump =
            if site.covered { has_window && previous_end >= site.offset as usize } else { site.window[1] != 0 };
        if keeps_jump && !found[index] {
            has_window = true;
        } else {
            lost |= site.window[1] != 0;
            // The next site then depends on this one, whose window must not end after the next site's.
            let end = match chain.get(index + 1) {
                Some(next) if found[index + 1] => next.offset as usize,
                Some(next) => next.end(),
                None => between.end,
            };
            let alone = if parts { site.with_own_jump(previous_end..end) } else { None };
            has_window = alone.is_some();
            chain[index] = alone.unwrap_or(site.as_trap());
        }
        previous_end = chain[index].end();
    }
    lost
}

/// Calls `visit` with each offset that may hold the opcode of an atomic instruction.
fn each_candidate(code: &[u8], mut visit: impl FnMut(usize)) {
    const LOCK: u8 = 0xF0;
    for (at, &byte) in code.iter().enumerate() {
        // Decoded from this byte, ignoring what precedes it.
        let is_one = || Access::atomic_rmw_at(&code[at..]).is_some();
        match byte {
            0x86 | 0x87 if is_one() => visit(at),
            LOCK if is_one() => {
                let is_prefix = |byte: &u8| matches!(byte, 0x66 | 0xF2 | 0xF3 | 0x40..=0x4F);
                let opcode = at + 1 + code[at + 1..].iter().take_while(|byte| is_prefix(byte)).count();
                // The loop finds the opcode of a locked `xchg` anyway.
                if !matches!(code[opcode], 0x86 | 0x87) {
                    visit(opcode);
                }
            }
            _ => {}
        }
    }
}

struct SiteFinder {
    /// The function for which `switches`, whether it has indirect jumps, was computed.
    decided: Range<usize>,
    switches: bool,
    entered: IndirectTargets,
    /// The end of the previous site's patch window.
    previous_end: usize,
}

impl SiteFinder {
    const fn new() -> Self {
        Self { decided: 0..0, switches: false, entered: IndirectTargets::new(), previous_end: 0 }
    }

    /// The site for the instruction of `length` bytes at the given offset, in the function that `known` decoded last.
    fn site(&mut self, code: &[u8], offset: usize, known: &CodeAnalysis<'_>, place: usize, length: usize) -> Site {
        let function = known.function();
        let within = function.start.checked_sub(offset).map(|start| start..function.end - offset);
        let windows = within.filter(|function| function.end <= code.len()).map_or([None, None], |function| {
            self.windows(known, offset, &code[..function.end], &function, place..place + length)
        });
        let [window, other] = windows
            .map(|window| window.map_or([0; 2], |window| [(place - window.start) as u8, (window.end - place) as u8]));
        self.previous_end = place + length.max(usize::from(window[1]));
        Site { other_window: other, ..Site::new(place, length, window) }
    }

    /// Up to two patch windows around the instruction `own`. Its function ends where `code` does.
    fn windows(
        &mut self,
        known: &CodeAnalysis<'_>,
        offset: usize,
        code: &[u8],
        function: &Range<usize>,
        own: Range<usize>,
    ) -> [Option<Range<usize>>; 2] {
        let (place, length) = (own.start, own.len());
        let in_file = |range: &Range<usize>| range.start + offset..range.end + offset;
        if length >= JUMP_BYTES {
            return [Some(place..place + length), None];
        }
        if self.decided != *function {
            self.decided = function.clone();
            self.switches = !window::has_only_direct_jumps(code, function.start);
        }
        let mut of = |side| {
            let found = window::find(code, function.start, place, length, side)?;
            let safe = !self.switches
                || (found.start == place && uses_flags(&code[place + length..found.end]))
                || !self.entered.may_enter(known, &in_file(function), &in_file(&found));
            let plain = is_plain(&code[..found.end], found.start..place, true)
                && is_plain(&code[..found.end], place + length..found.end, false);
            (safe && plain && found.start >= self.previous_end).then_some(found)
        };
        let mut windows = [Side::After, Side::Before, Side::Branch].into_iter().filter_map(&mut of);
        [windows.next(), windows.next()]
    }
}

/// Whether `code` is a single instruction that reads the flags. No jump table leads to such an instruction, because it
/// is only reached from the one that sets them.
fn uses_flags(code: &[u8]) -> bool {
    let Some(found) = Instruction::at(code) else { return false };
    let by_flags = matches!((found.map, found.opcode), (0, 0x70..=0x7F) | (1, 0x40..=0x4F | 0x80..=0x9F));
    by_flags && found.length == code.len()
}

/// Whether `range` has no nondeterministic instruction, which another patcher handles, and with `alone` no atomic
/// instruction either.
fn is_plain(code: &[u8], range: Range<usize>, alone: bool) -> bool {
    let mut at = range.start;
    while at < range.end {
        let Some(found) = Instruction::at(&code[at..]) else { return false };
        if NondetInsn::at(&code[at..]).is_some() || alone && Access::atomic_rmw_at(&code[at..]).is_some() {
            return false;
        }
        at += found.length;
    }
    true
}

#[cfg(test)]
mod tests;
