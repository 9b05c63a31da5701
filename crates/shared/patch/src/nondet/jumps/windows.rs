//! Chooses the patch windows for the nondeterministic instructions of one mapping.
//!
//! That takes a scan of all the code for branches. Its result depends only on the file, so the scan cache keeps it, and
//! a large library costs no more than a small one from its second use on.

use crate::analysis::decode::Instruction;
use crate::analysis::functions::{CodeAnalysis, File, Found};
use crate::nondet::{NondetInsn, ScanCache};
use crate::old_rules;
use crate::rewrite::window::{self, JUMP_BYTES, Side};
use crate::storage::List;
use crate::syscalls::branch_targets::each_branch_into;
use core::ops::Range;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::syscall::combine_key;

/// The kinds of window, in the order of preference.
const SIDES: [Side; 2] = [Side::After, Side::Before];

/// A run of whole instructions that includes the one to patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    /// Its bytes before the instruction, and from the instruction's start on.
    bytes: [u8; 2],
    /// Whether a branch may lead into it.
    pub(super) is_entered: bool,
}

/// An instruction that has become a trap, with a possible window for each of [`SIDES`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Site {
    /// The instruction's offset in the code.
    pub(super) at: usize,
    pub(super) insn: NondetInsn,
    pub(super) windows: [Option<Window>; SIDES.len()],
}

impl Site {
    /// The offsets of one of its windows in the code.
    pub(super) fn span(&self, window: Window) -> Range<usize> {
        self.at - usize::from(window.bytes[0])..self.at + usize::from(window.bytes[1])
    }

    /// The offsets of those windows that no branch leads into.
    pub(super) fn usable(&self) -> impl Iterator<Item = Range<usize>> {
        self.windows.into_iter().flatten().filter(|window| !window.is_entered).map(|window| self.span(window))
    }

    /// The offsets that lie in any of its windows.
    fn hull(&self) -> Option<Range<usize>> {
        let spans = self.windows.into_iter().flatten().map(|window| self.span(window));
        spans.reduce(|hull, span| hull.start.min(span.start)..hull.end.max(span.end))
    }
}

/// Gives `sites` their windows. They are in ascending order, and lie in `code`, which starts at `offset` of `file`.
/// Returns `None` if memory runs out.
pub(super) fn choose(sites: &mut [Site], file: &File, code: &[u8], offset: usize, cache: &ScanCache<'_>) -> Option<()> {
    assert!(sites.is_sorted_by_key(|site| site.at));
    let variant = sites.iter().map(|site| site.at as u64);
    let key = file.range_key(code.len(), offset).map(|key| variant.fold(key, combine_key));
    if let Some(words) = key.and_then(cache.recall)
        && decode(sites, words, code.len())
    {
        return Some(());
    }
    let mut known = CodeAnalysis::of(file);
    for site in sites.iter_mut() {
        site.windows = windows_of(site, code, offset, &mut known).unwrap_or_default();
    }
    mark_entered(sites, code, |at| !old_rules::apply() && known.with_opcode(offset + at) == Found::Nothing)?;
    let mut words = List::new();
    sites.iter().flat_map(|site| site.windows).try_for_each(|window| words.push(encode(window)))?;
    if let Some(key) = key {
        (cache.remember)(key, &words);
    }
    Some(())
}

fn windows_of(site: &Site, code: &[u8], offset: usize, known: &mut CodeAnalysis<'_>) -> Option<[Option<Window>; 2]> {
    let opcode = Instruction::at(&code[site.at..])?.opcode_at;
    if known.with_opcode(offset + site.at + opcode) != Found::At(offset + site.at) {
        return None;
    }
    let function = known.function();
    let start = function.start.checked_sub(offset)?;
    let code = code.get(..function.end - offset)?;
    if !window::has_only_direct_jumps(code, start) {
        return None;
    }
    Some(SIDES.map(|side| {
        let found = window::find(code, start, site.at, site.insn.length, side)?;
        Some(Window { bytes: [(site.at - found.start) as u8, (found.end - site.at) as u8], is_entered: false })
    }))
}

/// Marks the windows that a branch may lead into. `is_none` says whether no instruction has its opcode at an offset.
fn mark_entered(sites: &mut [Site], code: &[u8], mut is_none: impl FnMut(usize) -> bool) -> Option<()> {
    // The windows of neighbours may overlap, and the scan needs disjoint spans.
    let mut spans: List<[usize; 2]> = List::new();
    for hull in sites.iter().filter_map(Site::hull) {
        match spans.last_mut() {
            Some([_, end]) if hull.start < *end => *end = hull.end.max(*end),
            _ => spans.push([hull.start, hull.end])?,
        }
    }
    let span = |index: usize| spans[index];
    each_branch_into(code, spans.len(), span, |_, branch, target| {
        if is_none(branch) {
            return;
        }
        // No window includes another site's instruction, so only the two sites around the target can have it.
        let next = sites.partition_point(|site| site.at < target);
        for site in sites.iter_mut().skip(next.saturating_sub(1)).take(2) {
            let copy = *site;
            for window in site.windows.iter_mut().flatten() {
                let span = copy.span(*window);
                window.is_entered |= span.start < target && target < span.end;
            }
        }
    });
    Some(())
}

fn encode(window: Option<Window>) -> u32 {
    window.map_or(0, |Window { bytes, is_entered }| u32::from_le_bytes([bytes[0], bytes[1], is_entered.into(), 0]))
}

/// Takes the windows from a cache entry. Returns `false` if they do not fit the sites in code of this length.
fn decode(sites: &mut [Site], words: &[AtomicU32], code_bytes: usize) -> bool {
    if words.len() != sites.len() * SIDES.len() {
        return false;
    }
    for (site, words) in sites.iter_mut().zip(words.chunks(SIDES.len())) {
        for (window, word) in site.windows.iter_mut().zip(words) {
            let [before, after, entered, _] = word.load(Ordering::Relaxed).to_le_bytes();
            *window = (after != 0).then_some(Window { bytes: [before, after], is_entered: entered != 0 });
            let (before, after) = (usize::from(before), usize::from(after));
            let lies_in_code = before <= site.at && site.at + after <= code_bytes;
            if window.is_some() && !(lies_in_code && after >= site.insn.length && before + after >= JUMP_BYTES) {
                return false;
            }
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::{AtomicU32, NondetInsn, Site, Window, decode, encode, mark_entered};

    fn site(at: usize, windows: [[u8; 2]; 2]) -> Site {
        let insn = NondetInsn::at(&[0x0F, 0x31]).unwrap();
        Site { at, insn, windows: windows.map(|bytes| Some(Window { bytes, is_entered: false })) }
    }

    #[test]
    fn a_branch_spoils_each_window_that_it_enters() {
        let usable = |target: u8, is_none: bool| {
            let mut code = [0x90; 32];
            code[..2].copy_from_slice(&[0xEB, target - 2]);
            let mut sites = [10, 15].map(|at| site(at, [[0, 5], [3, 2]]));
            mark_entered(&mut sites, &code, |_| is_none).unwrap();
            sites.iter().flat_map(Site::usable).map(|span| span.start).collect::<Vec<_>>()
        };
        assert_eq!(usable(7, false), [10, 7, 15, 12]);
        assert_eq!(usable(10, false), [10, 15, 12]);
        assert_eq!(usable(13, false), [7, 15], "the windows of two sites");
        assert_eq!(usable(13, true), [10, 7, 15, 12], "bytes that only look like a branch");
    }

    #[test]
    fn cached_windows_must_fit_their_sites() {
        let mut found = site(3, [[0, 5], [3, 2]]);
        found.windows[0] = Some(Window { bytes: [0, 6], is_entered: true });
        let words = found.windows.map(|window| AtomicU32::new(encode(window)));
        let mut sites = [Site { windows: [None; 2], ..found }];
        assert!(decode(&mut sites, &words, 9) && sites[0].windows == found.windows);
        assert!(!decode(&mut sites, &words, 8) && !decode(&mut sites, &words[..1], 9));
        assert!(!decode(&mut [Site { at: 2, ..found }], &words, 9));
    }
}
