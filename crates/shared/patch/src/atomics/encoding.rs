//! The compact encoding of atomic sites for the scan cache, which spares the next process that maps the same code the
//! scan.
//!
//! Each 32-bit word holds the fields of one [`Site`] and its distance from the previous site. Filler words, which have
//! neither a length nor a window, bridge a distance that is too large for one word.

use super::access::Access;
use super::sites::Site;

const LENGTH_BITS: u32 = 4;
const WINDOW_BITS: u32 = 5;
/// The lowest bit of each field. The length starts at bit 0.
const WINDOW: [u32; 2] = [LENGTH_BITS, LENGTH_BITS + WINDOW_BITS];
const COVERED: u32 = WINDOW[1] + WINDOW_BITS;
const SPINS: u32 = COVERED + 1;
/// With this bit the site has no window, and the two fields for that hold its hop.
const HOP: u32 = SPINS + 1;
const DISTANCE: u32 = HOP + 1;
/// The largest distance that one word can encode.
const MAX_DISTANCE: u32 = u32::MAX >> DISTANCE;

/// Encodes `sites`, which are in ascending order, and passes each word to the callback. Returns `false` if a site's
/// length or patch window does not fit in its field.
pub fn encode_sites(sites: &[Site], mut emit: impl FnMut(u32)) -> bool {
    let mut at = 0;
    for site in sites {
        while site.offset - at > MAX_DISTANCE {
            at += MAX_DISTANCE;
            emit(MAX_DISTANCE << DISTANCE);
        }
        let [before, after] = site.window.map(u32::from);
        if before.max(after) >> WINDOW_BITS != 0 || u32::from(site.length) >> LENGTH_BITS != 0 {
            return false;
        }
        let window = match site.hop {
            0 => before << WINDOW[0] | after << WINDOW[1],
            hop => u32::from(hop as u8) << WINDOW[0] | 1 << HOP,
        };
        let kind = u32::from(site.covered) << COVERED | u32::from(site.spins) << SPINS;
        emit(u32::from(site.length) | window | kind | (site.offset - at) << DISTANCE);
        at = site.offset;
    }
    true
}

/// Decodes `words` and calls `visit` with each site. Returns `false` if a site does not match `code`.
pub fn decode_sites(words: impl Iterator<Item = u32>, code: &[u8], mut visit: impl FnMut(Site)) -> bool {
    let part = |word: u32, lowest: u32, bits: u32| (word >> lowest & ((1 << bits) - 1)) as u8;
    let mut offset = 0u32;
    for word in words {
        let Some(next) = offset.checked_add(word >> DISTANCE) else { return false };
        offset = next;
        let length = part(word, 0, LENGTH_BITS);
        if length == 0 && part(word, WINDOW[1], WINDOW_BITS) == 0 {
            continue;
        }
        let has_hop = word >> HOP & 1 != 0;
        let site = Site {
            offset,
            length,
            hop: if has_hop { part(word, WINDOW[0], u8::BITS) as i8 } else { 0 },
            window: if has_hop { [0; 2] } else { WINDOW.map(|lowest| part(word, lowest, WINDOW_BITS)) },
            other_window: [0; 2],
            covered: word >> COVERED & 1 != 0,
            spins: word >> SPINS & 1 != 0,
        };
        let access = code.get(offset as usize..).and_then(Access::of_site);
        let fits = usize::from(site.window[0]) <= offset as usize && site.end() <= code.len();
        if !fits || length > 0 && access.is_none_or(|access| access.length != usize::from(length)) {
            return false;
        }
        visit(site);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::{MAX_DISTANCE, decode_sites, encode_sites};
    use crate::atomics::sites::Site;

    /// Code with `lock xadd [rdi], eax` at each of the given offsets, and `nop` elsewhere.
    fn code(offsets: &[u32], length: usize) -> Vec<u8> {
        let mut code = vec![0x90; length];
        for &offset in offsets {
            code[offset as usize..offset as usize + 4].copy_from_slice(&[0xF0, 0x0F, 0xC1, 0x07]);
        }
        code
    }

    fn words(sites: &[Site]) -> Option<Vec<u32>> {
        let mut words = Vec::new();
        encode_sites(sites, |word| words.push(word)).then_some(words)
    }

    fn sites(words: &[u32], code: &[u8]) -> Option<Vec<Site>> {
        let mut sites = Vec::new();
        decode_sites(words.iter().copied(), code, |site| sites.push(site)).then_some(sites)
    }

    #[test]
    fn encoded_sites_decode_only_against_the_same_code() {
        let offsets = [0, 4, 40, 40 + MAX_DISTANCE, 50 + 3 * MAX_DISTANCE];
        let code = code(&offsets, 100 + 3 * MAX_DISTANCE as usize);
        let site = |index: usize, window, covered| Site {
            offset: offsets[index],
            length: 4,
            window,
            other_window: [0; 2],
            covered,
            spins: index == 3,
            hop: if index == 3 { -100 } else { 0 },
        };
        let all = [
            site(0, [0, 8], false),
            site(1, [0, 4], true),
            site(2, [31, 31], false),
            site(3, [0; 2], false),
            site(4, [3, 4], false),
        ];
        let words = words(&all).expect("all fit");
        assert_eq!(words.len(), all.len() + 2, "one distance needs two filler words");
        assert_eq!(sites(&words, &code).as_deref(), Some(&all[..]));
        assert_eq!(sites(&words, &code[..code.len() - 47]), None, "the code ends inside the last site");
        assert_eq!(sites(&words, &code[1..]), None, "other code");
        assert_eq!(sites(&[words[0] + 1], &code), None, "another length");
        assert_eq!(sites(&[], &code).as_deref(), Some(&[][..]), "there is none");
        assert_eq!(sites(&vec![u32::MAX; 1 << 16], &code), None, "beyond the end");
    }

    #[test]
    fn sites_that_overflow_a_field_are_not_encoded() {
        for (length, window) in [(4, [32, 4]), (4, [0, 40]), (16, [0, 16])] {
            assert_eq!(
                words(&[Site {
                    offset: 0,
                    length,
                    window,
                    other_window: [0; 2],
                    covered: false,
                    spins: false,
                    hop: 0
                }]),
                None
            );
        }
    }
}
