//! Finds interfering branches: direct branches into a patch window. Such a window must not be patched.
//!
//! A library has half a million branches, so a coarse bitmap rules out nearly all of them before the exact test.

use crate::analysis::byte_scan::each_target;

const WORDS: usize = 512;

/// Calls `visit` for each branch that may target one of `count` windows in `code` after its first byte, with the
/// window's index, the offset of the branch's opcode and its target. `span` returns the start and end offset of each
/// window, in ascending order.
///
/// Any bytes that look like a branch count as one, so `visit` should ask whether an instruction begins there. That check
/// matters: every third window has a byte nearby that looks like a short jump into it.
pub(crate) fn each_branch_into(
    code: &[u8],
    count: usize,
    span: impl Fn(usize) -> [usize; 2],
    visit: impl FnMut(usize, usize, usize),
) {
    const SHORT: usize = 130;
    if count == 0 {
        return;
    }
    let mut search = Search { coarse: [0; WORDS], count, span, visit };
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
}

struct Search<Span, Visit> {
    /// One bit for each sixteen bytes of a window, indexed by the low bits of the offset. It filters out most targets.
    coarse: [u64; WORDS],
    count: usize,
    span: Span,
    visit: Visit,
}

fn bit(at: usize) -> (usize, u64) {
    let block = at / 16;
    (block / 64 % WORDS, 1 << (block % 64))
}

impl<Span: Fn(usize) -> [usize; 2], Visit: FnMut(usize, usize, usize)> Search<Span, Visit> {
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
        {
            (self.visit)(before, jump, target);
        }
    }
}
