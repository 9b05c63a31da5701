//! The instructions that move bytes between the lanes of vectors by a fixed pattern.

use super::{Slot, Source};
use crate::inspector::Step;
use iced_x86::EncodingKind;

impl Step {
    /// The mnemonic in lower case, without the `v` by which AVX's form differs from SSE's.
    pub fn stem(&self) -> String {
        let name = format!("{:?}", self.instruction.mnemonic()).to_lowercase();
        let is_avx = self.instruction.encoding() != EncodingKind::Legacy;
        name.strip_prefix('v').filter(|_| is_avx).unwrap_or(&name).to_owned()
    }

    /// The operands that are no constants, with the destination first.
    pub fn operands(&self) -> Vec<Slot> {
        (0..self.instruction.op_count()).filter_map(|number| self.operand(number)).collect()
    }

    /// The source of `size` bytes at `offset` of the result, if the instruction only moves them.
    pub(super) fn moved_lane(&self, offset: u64, size: u64) -> Option<Source> {
        let operands = self.operands();
        let right = *operands.last()?;
        let left = operands[operands.len().saturating_sub(2)];
        if !operands.iter().any(|it| it.register.is_vector_register()) {
            return None;
        }
        let selector = u64::from(self.instruction.immediate8());
        let element = self.instruction.memory_size().element_size() as u64;
        let lanes = Lanes { left, right, selector, element, offset, size };
        let stem = self.stem();
        lanes
            .inserted(&stem, operands[0])
            .or_else(|| lanes.shuffled(&stem, self.instruction.op_count() as usize > operands.len()))
    }
}

/// The two sources of an instruction, and the wanted bytes of its result.
struct Lanes {
    left: Slot,
    right: Slot,
    /// The immediate operand.
    selector: u64,
    /// The size of an element of `right`.
    element: u64,
    offset: u64,
    size: u64,
}

impl Lanes {
    /// The wanted bytes within element `index` of `from`, whose elements have `bytes` each. Beyond its end they are zero.
    fn element(&self, from: Slot, index: u64, bytes: u64) -> Source {
        let within = self.offset % bytes;
        from.part(index * bytes + within, self.size.min(bytes - within)).map_or(Source::Constant, Source::One)
    }

    fn side(&self, bit: u64) -> Slot {
        if bit & 1 == 0 { self.left } else { self.right }
    }

    /// Insertions, extractions and broadcasts.
    fn inserted(&self, stem: &str, target: Slot) -> Option<Source> {
        let Self { left, right, selector, offset, .. } = *self;
        let insert = |to: u64, from: u64, bytes: u64| {
            if offset / bytes == to {
                self.element(right, from, bytes)
            } else {
                self.element(left, offset / bytes, bytes)
            }
        };
        let is_any = |prefixes: &[&str]| prefixes.iter().any(|prefix| stem.starts_with(prefix));
        Some(match stem {
            "movhps" | "movhpd" if target.is_memory() => self.element(right, 1, 8),
            "movhps" | "movhpd" | "movlhps" => insert(1, 0, 8),
            "movhlps" => insert(0, 1, 8),
            "movlps" | "movlpd" => insert(0, 0, 8),
            "movsd" if !right.is_memory() => insert(0, 0, 8),
            "movss" if !right.is_memory() => insert(0, 0, 4),
            "movq" if offset >= 8 => Source::Constant,
            "insertps" if selector >> (offset / 4) & 1 != 0 => Source::Constant,
            "insertps" => insert(selector >> 4 & 3, if right.is_memory() { 0 } else { selector >> 6 }, 4),
            _ if self.element == 0 => return None,
            _ if is_any(&["pinsr"]) => insert(selector % (16 / self.element), 0, self.element),
            _ if is_any(&["pextr", "extractps"]) => self.element(right, selector % (16 / self.element), self.element),
            _ if is_any(&["insertf", "inserti"]) => insert(selector % (target.size / right.size), 0, right.size),
            _ if is_any(&["extract"]) => self.element(right, selector % (right.size / target.size), target.size),
            _ if is_any(&["broadcasts", "pbroadcast"]) => self.element(right, 0, self.element),
            _ if is_any(&["broadcast"]) => self.element(right, 0, right.size),
            _ => return None,
        })
    }

    /// Shuffles. Most of them repeat their pattern in each block of 16 bytes.
    fn shuffled(&self, stem: &str, has_selector: bool) -> Option<Source> {
        let Self { left, right, selector, offset, size, .. } = *self;
        let [word, quad, block] = [4, 8, 16].map(|bytes| offset / bytes);
        let unpack = |half: u64, bytes: u64| {
            let index = offset % 16 / bytes;
            self.element(self.side(index), (block * 16 + half * 8) / bytes + index / 2, bytes)
        };
        let shifted = |from: Slot, start: u64| {
            let part = (start < 16).then(|| from.part(block * 16 + start, size.min(16 - start)));
            part.flatten().map_or(Source::Constant, Source::One)
        };
        let pair = |index: u64| selector >> (index % 4 * 2) & 3;
        // A pointer stays whole if its halves stay together.
        let is_whole = size == 8 && pair(word) & 1 == 0 && pair(word + 1) == pair(word) + 1;
        let shuffle = |from| {
            let index = block * 4 + pair(word);
            if is_whole && word & 1 == 0 { self.element(from, index / 2, 8) } else { self.element(from, index, 4) }
        };
        Some(match stem {
            "unpcklpd" | "punpcklqdq" => unpack(0, 8),
            "unpckhpd" | "punpckhqdq" => unpack(1, 8),
            "unpcklps" | "punpckldq" => unpack(0, 4),
            "unpckhps" | "punpckhdq" => unpack(1, 4),
            "punpcklwd" => unpack(0, 2),
            "punpckhwd" => unpack(1, 2),
            "punpcklbw" => unpack(0, 1),
            "punpckhbw" => unpack(1, 1),
            "movddup" => self.element(right, quad & !1, 8),
            "movsldup" => self.element(right, word & !1, 4),
            "movshdup" => self.element(right, word | 1, 4),
            _ if !has_selector => return None,
            "shufpd" => self.element(self.side(quad), block * 2 + (selector >> quad & 1), 8),
            "permilpd" => self.element(right, block * 2 + (selector >> quad & 1), 8),
            "shufps" => shuffle(self.side(quad)),
            "pshufd" | "permilps" => shuffle(right),
            "pshuflw" if quad & 1 == 0 => self.element(right, block * 8 + pair(offset / 2), 2),
            "permpd" | "permq" => self.element(right, quad / 4 * 4 + pair(quad), 8),
            "perm2f128" | "perm2i128" => match selector >> (block * 4) & 0xF {
                8.. => Source::Constant,
                chosen => self.element(self.side(chosen >> 1), chosen & 1, 16),
            },
            "shuff64x2" | "shufi64x2" | "shuff32x4" | "shufi32x4" => match left.size {
                32 => self.element(self.side(block), selector >> block & 1, 16),
                _ => self.element(self.side(block / 2), pair(block), 16),
            },
            "alignd" | "alignq" => {
                let count = left.size / self.element;
                let index = offset / self.element + selector % count;
                self.element(if index < count { right } else { left }, index % count, self.element)
            }
            "blendpd" => self.element(self.side(selector >> quad), quad, 8),
            "blendps" | "pblendd" => self.element(self.side(selector >> word), quad, 8),
            "palignr" if offset % 16 + selector >= 16 => shifted(left, offset % 16 + selector - 16),
            "psrldq" | "palignr" => shifted(right, offset % 16 + selector),
            "pslldq" => shifted(right, (offset % 16).wrapping_sub(selector)),
            _ => return None,
        })
    }
}
