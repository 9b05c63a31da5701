//! The hash of a payload that a trace leaves out. It is part of the trace format.
//!
//! The runtime has no library for hashes, and every large message passes through this one. So it takes 16 bytes with
//! one multiplication, in four lanes that the processor overlaps.

/// The first digits of the fraction of pi.
const KEYS: [u64; 4] = [0x243F_6A88_85A3_08D3, 0x1319_8A2E_0370_7344, 0xA409_3822_299F_31D0, 0x082E_FA98_EC4E_6C89];

/// Both halves of the product, combined.
fn fold(left: u64, right: u64) -> u64 {
    let product = u128::from(left) * u128::from(right);
    product as u64 ^ (product >> 64) as u64
}

fn absorb(lanes: &mut [u64; 4], stripe: &[u8; 64]) {
    let words = stripe.as_chunks::<8>().0;
    for (index, lane) in lanes.iter_mut().enumerate() {
        let (first, second) = (u64::from_le_bytes(words[2 * index]), u64::from_le_bytes(words[2 * index + 1]));
        *lane = fold(first ^ KEYS[index], second ^ *lane);
    }
}

/// The hash of `bytes`, which follow bytes whose hash is `seed`.
pub(super) fn of(seed: u64, bytes: &[u8]) -> u64 {
    let mut lanes = KEYS.map(|key| seed ^ key.rotate_left(32));
    let (stripes, rest) = bytes.as_chunks();
    for stripe in stripes {
        absorb(&mut lanes, stripe);
    }
    let mut last = [0; 64];
    last[..rest.len()].copy_from_slice(rest);
    absorb(&mut lanes, &last);
    lanes.iter().fold(bytes.len() as u64, |sum, lane| fold(sum ^ lane, KEYS[0]))
}

#[cfg(test)]
mod tests {
    use super::of;
    use alloc::collections::BTreeSet;

    #[test]
    fn every_bit_the_length_and_the_seed_count() {
        let mut hashes = BTreeSet::new();
        for length in 0..=200 {
            assert!(hashes.insert(of(0, &[0; 200][..length])));
            assert!(hashes.insert(of(1, &[0; 200][..length])));
        }
        for bit in 0..200 * 8 {
            let mut bytes = [0; 200];
            bytes[bit / 8] = 1 << (bit % 8);
            assert!(hashes.insert(of(0, &bytes)), "{bit}");
        }
    }
}
