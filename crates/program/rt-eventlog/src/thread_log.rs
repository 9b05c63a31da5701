//! A thread's part of the event log's state.

use core::cell::{Cell, RefCell};
use core::ops::Range;
use relive_eventlog::{Op, Writer};

/// What the event log keeps for one thread.
#[derive(Debug)]
pub(crate) struct ThreadLog {
    pub(crate) writer: RefCell<Writer>,
    pub(crate) stopwatch: Stopwatch,
    /// The operation that the thread has requested and not completed, and its call site.
    pub(crate) requested: Cell<Option<(Op, u64)>>,
    /// The part of the thread's own stack that it is known to have used.
    pub(crate) own_stack: RefCell<Range<usize>>,
    pub(crate) recent_sites: [Cell<RecentSite>; RECENT_SITES],
    /// The result of the program's last clock read, in nanoseconds.
    pub(crate) last_clock_read: Cell<u64>,
}

/// The size of a thread's cache of call sites.
pub(crate) const RECENT_SITES: usize = 32;

/// A call site that the thread has used.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecentSite {
    pub(crate) site: u64,
    /// The stack pointer, and a bit for each word above it that was a code address.
    pub(crate) top: usize,
    pub(crate) code_words: u64,
    /// The hash of those words.
    pub(crate) hash: u64,
}

/// Measures how long a thread runs. All times are in ticks of the time stamp counter.
#[derive(Debug)]
pub struct Stopwatch {
    pub(crate) is_running: Cell<bool>,
    /// The start of the current interval.
    pub(crate) since: Cell<u64>,
    /// The time that the thread has run, and has slept in the kernel, since its last record.
    pub(crate) work: Cell<u64>,
    pub(crate) blocked: Cell<u64>,
    /// When the thread's CPU clock was last read, and its value then.
    pub(crate) checked_at: Cell<u64>,
    pub(crate) cpu_time: Cell<u64>,
    /// The thread's voluntary context switches at that moment.
    pub(crate) switches: Cell<u64>,
}

impl ThreadLog {
    /// Whether the thread is in the middle of a change.
    pub(crate) fn is_in_use(&self) -> bool {
        self.writer.try_borrow_mut().is_err() || self.own_stack.try_borrow_mut().is_err()
    }

    /// The state of the thread with this index before its first record.
    pub(crate) const fn new(index: u32) -> Self {
        let stopwatch = Stopwatch {
            is_running: Cell::new(false),
            since: Cell::new(0),
            work: Cell::new(0),
            blocked: Cell::new(0),
            checked_at: Cell::new(0),
            cpu_time: Cell::new(0),
            switches: Cell::new(0),
        };
        Self {
            writer: RefCell::new(Writer::new(index)),
            stopwatch,
            requested: Cell::new(None),
            own_stack: RefCell::new(0..0),
            recent_sites: [const { Cell::new(RecentSite { site: 0, top: 0, code_words: 0, hash: 0 }) }; RECENT_SITES],
            last_clock_read: Cell::new(0),
        }
    }
}
