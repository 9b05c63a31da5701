//! Counts the bytes of variables that were loaded by instructions which may be plain or atomic, for the report.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU8, Ordering::Relaxed};

/// Words of four bytes whose numbers are equal modulo this count as one, so the count is a lower bound.
const WORDS: usize = 1 << 16;

/// For each word, the size of the last such load.
pub(crate) struct UnknownLoads(Box<[AtomicU8]>);

impl UnknownLoads {
    pub(super) fn new() -> Self {
        Self((0..WORDS).map(|_| AtomicU8::new(0)).collect())
    }

    #[inline]
    pub(crate) fn note(&self, address: u64, bytes: u8) {
        self.0[(address / 4) as usize % WORDS].store(bytes, Relaxed);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.iter().map(|bytes| u64::from(bytes.load(Relaxed))).sum()
    }
}
