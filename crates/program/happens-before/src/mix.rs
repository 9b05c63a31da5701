//! A hash table for trusted integer keys. The hash is one multiplication and does not resist collision attacks.

use core::hash::{BuildHasherDefault, Hasher};

/// A hash table whose keys are integers, or tuples of them.
pub type Table<V, K = u64> = hashbrown::HashMap<K, V, BuildHasherDefault<Mix>>;

/// The hash function of a [`Table`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Mix(u64);

impl Hasher for Mix {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(u64::from(byte));
        }
    }

    #[inline]
    fn write_u32(&mut self, value: u32) {
        self.write_u64(value.into());
    }

    #[inline]
    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    #[inline]
    fn write_u64(&mut self, value: u64) {
        // The table takes a bucket from the low bits and a tag from the high ones: the product's halves are folded.
        let product = u128::from(value ^ self.0 ^ 0x9E37_79B9_7F4A_7C15) * 0xD6E8_FEB8_6659_FD93;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }
}
