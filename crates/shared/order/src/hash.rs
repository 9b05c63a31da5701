//! Hashes that detect a divergence: a rolling hash of a thread's event kinds, and a checksum of the bytes that it
//! writes.
//!
//! Both functions are part of the trace format and must never change.

use crate::kind::Kind;

/// The number of events between two check hashes stored in a trace.
pub const CHECK_INTERVAL: u64 = 256;

/// The factor of each step of a [`CheckHash`].
pub const MULTIPLIER: u32 = 0x9E37_79B1;
/// This many low bits of a [`CheckHash`] depend only on the kinds.
const KIND_BITS: u32 = 20;

/// Rolling hash over the kinds of a thread's events, in program order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckHash(pub u32);

impl CheckHash {
    /// Returns the hash after one more event of kind `kind`.
    #[inline(always)]
    #[must_use]
    pub const fn then(self, kind: Kind) -> Self {
        Self((self.0 ^ kind as u32).wrapping_mul(MULTIPLIER))
    }

    /// Returns the hash after a call of `pthread_mutex_lock` that returns to `pc`. That changes only the high bits, and no
    /// later step carries them into the low ones.
    #[inline(always)]
    #[must_use]
    pub const fn with_site(self, pc: usize) -> Self {
        Self(self.0 ^ (pc as u32) << KIND_BITS)
    }

    /// Whether two hashes agree in the bits that call sites do not change.
    pub const fn has_kinds_of(self, other: Self) -> bool {
        (self.0 ^ other.0).trailing_zeros() >= KIND_BITS
    }
}

/// The checksum's multiplier: odd, with about as many one bits as zero bits.
const FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;
const LANES: usize = 4;

/// A checksum of the bytes that a system call writes out, which may come in any number of buffers.
///
/// Each step is invertible, so a change of a single word always changes the state, until [`Self::finish`] folds the
/// state into 32 bits. Four independent lanes hide the latency of the multiplication.
#[derive(Clone, Copy, Debug)]
pub struct ByteChecksum {
    lanes: [u64; LANES],
    length: u64,
}

impl ByteChecksum {
    /// Creates the checksum of no bytes.
    #[must_use]
    pub const fn new() -> Self {
        Self { lanes: [1, 2, 3, 4], length: 0 }
    }

    const fn step(lane: u64, word: u64) -> u64 {
        (lane ^ word).wrapping_mul(FACTOR).rotate_left(29)
    }

    /// Adds one buffer. The boundaries between buffers also affect the checksum.
    pub fn add(&mut self, buffer: &[u8]) {
        self.length += buffer.len() as u64;
        let (blocks, rest) = buffer.as_chunks::<{ 8 * LANES }>();
        // A local copy lets the compiler keep the lanes in registers.
        let mut lanes = self.lanes;
        for block in blocks {
            for (lane, word) in lanes.iter_mut().zip(block.as_chunks::<8>().0) {
                *lane = Self::step(*lane, u64::from_le_bytes(*word));
            }
        }
        for (lane, bytes) in lanes.iter_mut().zip(rest.chunks(8)) {
            let mut word = [0; 8];
            word[..bytes.len()].copy_from_slice(bytes);
            *lane = Self::step(*lane, u64::from_le_bytes(word));
        }
        self.lanes = lanes;
    }

    /// Returns the 32-bit checksum.
    #[must_use]
    pub fn finish(self) -> u32 {
        let [first, rest @ ..] = self.lanes;
        let joined = rest.into_iter().fold(first, Self::step);
        let whole = Self::step(joined, self.length).wrapping_mul(FACTOR);
        (whole >> 32) as u32 ^ whole as u32
    }
}

impl Default for ByteChecksum {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteChecksum, CheckHash};
    use crate::kind::Kind;

    #[test]
    fn order_and_kind_both_matter() {
        let h = CheckHash::default();
        assert_ne!(h.then(Kind::Lock).then(Kind::Unlock), h.then(Kind::Unlock).then(Kind::Lock));
        assert_ne!(h.then(Kind::Lock), h.then(Kind::Unlock));
        assert_ne!(h.then(Kind::Lock), h);
        let [here, there] = [0x1234, 0x1239].map(|pc| h.with_site(pc).then(Kind::Lock).then(Kind::Unlock));
        assert!(here != there && here.has_kinds_of(there) && !here.has_kinds_of(h));
    }

    fn check(buffers: &[&[u8]]) -> u32 {
        let mut check = ByteChecksum::new();
        for buffer in buffers {
            check.add(buffer);
        }
        check.finish()
    }

    #[test]
    fn every_byte_and_the_length_matter() {
        for length in 0..100usize {
            let bytes: Vec<u8> = (0..length).map(|at| (at * 7 % 251) as u8).collect();
            let whole = check(&[&bytes]);
            let mut longer = bytes.clone();
            longer.push(0);
            assert_ne!(whole, check(&[&longer]));
            for at in 0..length {
                let mut other = bytes.clone();
                other[at] ^= 1;
                assert_ne!(whole, check(&[&other]), "byte {at} of {length}");
            }
        }
    }

    #[test]
    fn the_order_of_words_matters() {
        let (a, b) = ([1u8; 8], [2u8; 8]);
        assert_ne!(check(&[&a, &b]), check(&[&b, &a]));
        assert_ne!(check(&[&[a, b].concat()]), check(&[&[b, a].concat()]));
    }
}
