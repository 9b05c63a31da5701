//! A line of text that any process of the session may store, and of which only the first is kept.

use core::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use core::sync::atomic::{AtomicU8, AtomicU32};

/// The most bytes that are kept.
pub const BYTES_MAX: usize = 252;

/// Such a line.
#[derive(Debug)]
#[repr(C)]
pub struct FirstText {
    /// 1 once a process has stored one.
    is_set: AtomicU32,
    /// The text, and then zeros.
    text: [AtomicU8; BYTES_MAX],
}

impl FirstText {
    /// Stores `text`. Returns `false` if an earlier one is there.
    pub fn set(&self, text: &[u8]) -> bool {
        if self.is_set.swap(1, AcqRel) != 0 {
            return false;
        }
        for (kept, &byte) in self.text.iter().zip(text) {
            kept.store(byte, Release);
        }
        true
    }

    /// Whether a text was stored.
    #[inline]
    pub fn is_set(&self) -> bool {
        self.is_set.load(Acquire) != 0
    }

    /// Its letters. The program can write to the control block, so each byte that is not printable ASCII becomes `?`.
    pub fn letters(&self) -> impl Iterator<Item = char> {
        let bytes = self.text.iter().map(|byte| byte.load(Acquire)).take_while(|&byte| byte != 0);
        bytes.map(|byte| if byte == b' ' || byte.is_ascii_graphic() { char::from(byte) } else { '?' })
    }
}
