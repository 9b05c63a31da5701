//! What the launcher must know about recorded processes that have no process slot.

use core::sync::atomic::{AtomicU8, AtomicU32, Ordering};

/// Processes of a recording that have not attached yet, or that could not.
#[derive(Debug)]
#[repr(C)]
pub struct Children {
    /// How many processes were created so far.
    pub created: AtomicU32,
    /// The ids of the newest ones, or 0. A parent may exit before its child has taken a slot.
    pub newest: [AtomicU32; 64],
    /// How many processes ran without a data file.
    pub lost: AtomicU32,
    /// How often neither a process nor the launcher could save a copy of a binary.
    pub failed_copies: AtomicU32,
    /// How many warnings the user has not seen, because a standard error was redirected.
    pub hidden_warnings: AtomicU32,
    /// The first of these, each padded with zeros. The launcher repeats them.
    pub warnings: [[AtomicU8; 400]; 4],
}

impl Children {
    /// Adds a process that the caller has just created.
    pub fn add(&self, pid: u32) {
        let count = self.created.fetch_add(1, Ordering::SeqCst);
        self.newest[count as usize % self.newest.len()].store(pid, Ordering::SeqCst);
    }

    /// Keeps a warning that the user has not seen.
    pub fn keep_warning(&self, text: &[u8]) {
        let index = self.hidden_warnings.fetch_add(1, Ordering::Relaxed) as usize;
        for (kept, &byte) in self.warnings.get(index).into_iter().flatten().zip(text) {
            kept.store(byte, Ordering::Relaxed);
        }
    }
}
