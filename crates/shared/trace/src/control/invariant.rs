//! The first invariant of the runtime that a process of the session has found broken.

use core::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use core::sync::atomic::{AtomicU8, AtomicU32};

/// The most bytes of an invariant's statement.
pub const STATEMENT_BYTES_MAX: usize = 124;

/// That invariant.
#[derive(Debug)]
#[repr(C)]
pub struct Broken {
    /// 1 once a process has found one.
    is_set: AtomicU32,
    /// What should have held, and then zeros.
    statement: [AtomicU8; STATEMENT_BYTES_MAX],
}

impl Broken {
    /// Stores the statement of a broken invariant. Returns `false` if an earlier one is there.
    pub fn set(&self, statement: &str) -> bool {
        if self.is_set.swap(1, AcqRel) != 0 {
            return false;
        }
        for (kept, byte) in self.statement.iter().zip(statement.bytes()) {
            kept.store(byte, Release);
        }
        true
    }

    /// Whether an invariant is broken.
    #[inline]
    pub fn is_set(&self) -> bool {
        self.is_set.load(Acquire) != 0
    }

    /// The letters of its statement. The program can write to the control block, so others than printable ones end it.
    pub fn statement(&self) -> impl Iterator<Item = char> {
        let letters = self.statement.iter().map(|byte| char::from(byte.load(Acquire)));
        letters.take_while(|&letter| letter == ' ' || letter.is_ascii_graphic())
    }
}
