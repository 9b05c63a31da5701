//! Tracks the out-of-line code of removed sites until no thread can still be executing it.
//!
//! A thread has left such code once it has had an event, or is waiting in the runtime.

use super::concurrent::{NO_SITE, Site};
use crate::gate::replay::replaying_thread;
use crate::state::{control, thread};
use core::sync::atomic::Ordering;
use relive_trace::control::turn;

const CAPACITY: usize = 256;
/// Threads with a larger index are not tracked, so code that they might be in is not reused.
const THREADS: usize = 64;

/// The out-of-line code of one removed site.
#[derive(Clone, Copy, Debug)]
struct RetiredSite {
    /// Its `base` is 0 if this entry is free.
    site: Site,
    /// A bit for each thread that may be in the code, by index. All ones if the threads are unknown.
    inside: u64,
    /// The event count of each thread when the code was retired.
    events: [u64; THREADS],
}

/// All retired code of the process.
#[derive(Debug)]
pub(super) struct RetiredSites {
    entries: [RetiredSite; CAPACITY],
    /// The table overflowed, so some retired code is untracked and no memory is safe to reuse.
    lost: bool,
}

impl RetiredSites {
    #[expect(clippy::large_stack_arrays, reason = "it only initialises a static")]
    pub(super) const EMPTY: Self =
        Self { entries: [RetiredSite { site: NO_SITE, inside: 0, events: [0; THREADS] }; CAPACITY], lost: false };

    /// Retires the code of `site`, which no thread enters any more.
    pub(super) fn add(&mut self, site: &Site) {
        let Some(entry) = self.entries.iter_mut().find(|entry| entry.site.base == 0) else {
            self.lost = true;
            return;
        };
        *entry = RetiredSite { site: *site, inside: 0, events: [0; THREADS] };
        let own = replaying_thread().index.get();
        each_running(|index, events| match entry.events.get_mut(index as usize) {
            _ if index == own => {}
            Some(known) => (*known, entry.inside) = (events, entry.inside | 1 << index),
            None => entry.inside = u64::MAX,
        });
    }

    /// Frees the code that no thread can be in. Returns whether there is room to retire more.
    pub(super) fn sweep(&mut self) -> bool {
        let (mut running, mut events) = (0u64, [0; THREADS]);
        let mut more = false;
        each_running(|index, count| match events.get_mut(index as usize) {
            Some(known) => (*known, running) = (count, running | 1 << index),
            None => more = true,
        });
        for entry in self.entries.iter_mut().filter(|entry| entry.site.base != 0) {
            if entry.inside == u64::MAX && more {
                continue;
            }
            let stayed = |&index: &usize| running >> index & 1 != 0 && events[index] == entry.events[index];
            let inside = (0..THREADS).filter(|index| entry.inside >> index & 1 != 0).filter(stayed);
            entry.inside = inside.fold(0, |inside, index| inside | 1 << index);
            if entry.inside == 0 {
                entry.site.base = 0;
            }
        }
        // Each change may retire two sites.
        !self.lost && self.entries.iter().filter(|entry| entry.site.base == 0).count() > 2
    }

    /// The sites whose code is retired.
    pub(super) fn sites(&self) -> impl Iterator<Item = &Site> + '_ {
        self.entries.iter().map(|entry| &entry.site).filter(|site| site.base != 0)
    }

    /// The addresses of retired code, which must not be overwritten.
    pub(super) fn bases(&self) -> impl Iterator<Item = usize> + '_ {
        self.sites().map(|site| site.base)
    }

    /// Frees all retired code. The process must have one thread, which is in none of it.
    pub(super) fn forget(&mut self) {
        self.entries.iter_mut().for_each(|entry| entry.site.base = 0);
        self.lost = false;
    }
}

/// Calls `visit` with the index and event count of each thread that may be running user code.
fn each_running(mut visit: impl FnMut(u32, u64)) {
    thread::each(|thread| {
        if let Some(slot) = control::turns().get(thread.index() as usize) {
            let state = slot.state.load(Ordering::Acquire);
            if ![turn::WAITING, turn::BLOCKED, turn::PARKED, turn::ENDED].contains(&state) {
                visit(thread.index(), slot.events.load(Ordering::Acquire));
            }
        }
        true
    });
}
