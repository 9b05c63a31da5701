//! Reports what threads read last when a replay gets stuck.
//!
//! A thread that spins on memory has not synchronised since the loop began. If the replay is abandoned because of a
//! stuck spin, the awaited store never happened and no race was found. The addresses that the thread reads are in its
//! log, though. The launcher has them watched like racing bytes, so that the next recording can order them. These reads
//! need not be races.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use relive_happens_before::Line;
use relive_rt::state::control;
use relive_sys::sync::lock::Lock;
use relive_trace::control::flag;
use relive_trace::races::word;

/// The maximum number of lines reported. A spin loop reads few lines; the limit cuts off threads that do real work.
const LINES_MAX: usize = 1024;

/// Reports the lines that threads read, once the process is ending.
#[derive(Debug)]
pub(super) struct LastReads {
    is_last: AtomicBool,
    reported: AtomicUsize,
    /// The threads that are spinning, if the launcher has identified a stuck spin.
    loops: Lock<BTreeSet<u32>>,
}

impl LastReads {
    pub(super) const fn new() -> Self {
        Self { is_last: AtomicBool::new(false), reported: AtomicUsize::new(0), loops: Lock::new(BTreeSet::new()) }
    }

    /// Notes that the process is ending, so lines submitted from now on are each thread's last accesses.
    pub(super) fn begins(&self) {
        self.is_last.store(control::has_flag(flag::ATOMICS), Ordering::Relaxed);
    }

    /// Notes that `thread` does nothing but spin from now on.
    pub(super) fn loops(&self, thread: u32) {
        self.loops.lock().insert(thread);
    }

    /// Appends to `words` the records for the lines that `thread` has read. If a stuck spin is known, only spinning
    /// threads are reported.
    pub(super) fn write_results(&self, thread: u32, lines: &[Line], words: &mut Vec<u64>) {
        if !self.is_last.load(Ordering::Relaxed)
            || control::control_block().stuck_thread != 0 && !self.loops.lock().contains(&thread)
        {
            return;
        }
        for line in lines.iter().filter(|line| line.read & !line.written != 0) {
            if self.reported.fetch_add(1, Ordering::Relaxed) < LINES_MAX {
                words.extend([word::OPEN, line.number, line.read & !line.written]);
            }
        }
    }
}
