//! Finds interfering branches: direct branches into a patch window. Such a window must not be patched.
//!
//! A library has half a million branches, so a coarse bitmap rules out nearly all of them before the exact test.

use crate::analysis::byte_scan::each_target;

/// The maximum number of windows in one query.
pub(crate) const MAX_WINDOWS: usize = 1024;
const WORDS: usize = 512;

/// For each of `count` windows in `code`, whether a branch may target it after its first byte. `span` returns the start
/// and end offset of each, in ascending order.
///
/// Any bytes that look like a branch count as one, unless `is_none` says that no instruction begins at their offset.
/// That check matters: every third window has a byte nearby that looks like a short jump into it.
pub(crate) fn entered_by_branch(
    code: &[u8],
    count: usize,
    span: impl Fn(usize) -> [usize; 2],
    is_none: impl FnMut(usize) -> bool,
) -> [bool; MAX_WINDOWS] {
    const SHORT: usize = 130;
    let mut search = Search { found: [false; MAX_WINDOWS], coarse: [0; WORDS], count, span, is_none };
    if count == 0 {
        return search.found;
    }
    search.prepare();
    each_target(code, |at, target| search.at(at, target));
    // Short jumps can only come from nearby.
    for index in 0..count {
        let [start, end] = (search.span)(index);
        let around = start.saturating_sub(SHORT)..(end + SHORT).min(code.len().saturating_sub(1));
        for at in around.filter(|&at| matches!(code[at], 0x70..=0x7F | 0xE0..=0xE3 | 0xEB)) {
            search.at(at, (at + 2).wrapping_add_signed(code[at + 1] as i8 as isize));
        }
    }
    search.found
}

struct Search<Span, None> {
    found: [bool; MAX_WINDOWS],
    /// One bit for each sixteen bytes of a window, indexed by the low bits of the offset. It filters out most targets.
    coarse: [u64; WORDS],
    count: usize,
    span: Span,
    is_none: None,
}

fn bit(at: usize) -> (usize, u64) {
    let block = at / 16;
    (block / 64 % WORDS, 1 << (block % 64))
}

impl<Span: Fn(usize) -> [usize; 2], None: FnMut(usize) -> bool> Search<Span, None> {
    fn prepare(&mut self) {
        for index in 0..self.count {
            let [start, end] = (self.span)(index);
            for at in (start..end).step_by(16).chain([end]) {
                let (word, bit) = bit(at);
                self.coarse[word] |= bit;
            }
        }
    }

    #[inline]
    fn at(&mut self, jump: usize, target: usize) {
        let (word, bit) = bit(target);
        if self.coarse[word] & bit == 0 {
            return;
        }
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low.midpoint(high);
            if (self.span)(middle)[0] < target { low = middle + 1 } else { high = middle }
        }
        if let Some(before) = low.checked_sub(1)
            && target < (self.span)(before)[1]
            && !self.found[before]
            && !(self.is_none)(jump)
        {
            self.found[before] = true;
        }
    }
}
