//! The objects of the atomics level: cache lines, each with a lock and a clock in a table.
//!
//! An event has its line to itself, by the lock, from its timestamp until its instruction has run. But threads that only
//! read a line would pass its lock back and forth, and a replay would keep their order for no reason. So a line that
//! several threads read in turn becomes *shared*, as in Instant Replay's protocol for concurrent readers and an exclusive
//! writer. A load then changes nothing in the table, and only announces itself in its thread's state. The next write
//! waits for the announced loads, and takes a timestamp later than all threads' clocks, which puts it after every load.
//!
//! Only events that have the line to themselves change whether it is shared, so a replay follows that without records.

use super::bias::Bias;
use crate::state::control::{self, Mode};
use crate::state::object_clock::ObjectClock;
use crate::state::{shared_mappings, thread};
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::{AtomicBool, AtomicU32};
use relive_patch::atomics::AtomicInsnLock;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::syscall;
use relive_sys::sync::fence::StoreLoadFence;

/// Each aligned range of this size, a cache line, is one object. An access that crosses into the next line is ordered
/// by the first line only. Few accesses do, and the hardware transfers a line as a whole anyway.
pub(super) const LINE_BYTES: usize = 64;
pub(super) const LINES: usize = 1 << 14;
pub(super) static HASH_FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;
/// The size of the table before format 18.
const LINES_BEFORE_18: usize = 1 << 12;
/// A line becomes shared when a load has followed another thread's this often since the last write. Ending that state
/// costs a cache miss for each thread.
pub(super) const HANDOVERS_BEFORE_SHARING: u32 = 16;

/// The state of the cache lines that have the same hash. A collision only adds order.
#[derive(Debug)]
#[repr(C)]
pub(super) struct Line {
    pub(super) clock: ObjectClock,
    /// One more than the index of the thread of the last event, if that was a load; otherwise 0.
    pub(super) last_reader: AtomicU32,
    pub(super) handovers: AtomicU32,
    pub(super) bias: Bias,
}

pub(super) static TABLE: [AtomicInsnLock<Line>; LINES] = [const { AtomicInsnLock::new(Line::new()) }; LINES];
static MAY_SHARE: AtomicBool = AtomicBool::new(false);

impl Line {
    const fn new() -> Self {
        let clock = ObjectClock::new();
        Self { clock, last_reader: AtomicU32::new(0), handovers: AtomicU32::new(0), bias: Bias::new() }
    }

    #[inline(always)]
    pub(super) fn is_shared(&self) -> bool {
        self.handovers.load(SeqCst) >= HANDOVERS_BEFORE_SHARING
    }

    /// Notes an event of thread `index` that has the line to itself.
    #[inline(always)]
    pub(super) fn note(&self, index: u32, is_load: bool) {
        let last_reader = self.last_reader.load(Relaxed);
        let is_handover = last_reader != 0 && last_reader != index + 1;
        let handovers = self.handovers.load(Relaxed) + u32::from(is_handover);
        self.last_reader.store(if is_load { index + 1 } else { 0 }, Relaxed);
        // A concurrent load that finds the line shared must find its clock up to date.
        self.handovers.store(if is_load { handovers } else { 0 }, core::sync::atomic::Ordering::Release);
    }

    /// What a thread announces while it uses the line without its lock. That is never 0, because the address is not aligned.
    #[inline(always)]
    pub(super) fn announcement(&self) -> u32 {
        core::ptr::from_ref(self).addr() as u32
    }

    /// Ends the sharing and the bias of a line whose lock the thread holds, and waits for the accesses that have begun.
    #[cold]
    pub(super) fn make_exclusive(&self) {
        const SPINS_PER_YIELD: u32 = 64;
        if self.is_shared() {
            self.handovers.store(0, SeqCst);
        }
        if self.bias.clear() {
            StoreLoadFence::Asymmetric.heavy();
        }
        let mut spins = 0u32;
        while thread::is_announced(self.announcement()) {
            spins = spins.wrapping_add(1);
            if spins.is_multiple_of(SPINS_PER_YIELD) {
                syscall::sched_yield();
            }
        }
    }
}

/// Says whether lines can become shared, which they cannot before format 18.
pub(super) fn choose_protocol(may_share: bool) {
    MAY_SHARE.store(may_share, Relaxed);
}

#[inline(always)]
pub(super) fn may_share() -> bool {
    MAY_SHARE.load(Relaxed)
}

/// Hashes a number to one of `count` slots. `count` must be a power of two.
#[inline(always)]
const fn slot_of(number: u64, count: usize) -> usize {
    (number.wrapping_mul(HASH_FACTOR) >> (u64::BITS - count.trailing_zeros())) as usize
}

/// The index in the table for a private `address`. The lines of one page stay together, so few pages of the table are used.
#[inline(always)]
pub(super) fn index_of(address: usize) -> usize {
    (slot_of((address / PAGE) as u64, LINES) + address % PAGE / LINE_BYTES) % LINES
}

/// The line with this index, and its lock.
#[inline(always)]
pub(super) fn at(index: usize) -> (&'static AtomicInsnLock<Line>, &'static Line) {
    let lock = &TABLE[index % LINES];
    // SAFETY: a line consists of atomics. Only the lock's holder changes its clock through a pointer.
    (lock, unsafe { lock.unguarded() })
}

/// The clock of a private `address` in the replay of a format before 18.
pub(super) fn clock_before_18(address: usize) -> &'static ObjectClock {
    &at(slot_of((address / LINE_BYTES) as u64, LINES_BEFORE_18)).1.clock
}

/// The lock and clock of `address`, if that is in process-shared memory. Such a line never becomes shared.
#[inline]
pub(super) fn among_processes(address: usize) -> Option<&'static AtomicInsnLock<ObjectClock>> {
    let offset = shared_mappings::shared_offset(address & !(LINE_BYTES - 1))?;
    let lines = &control::control_block().lines;
    let found = &lines[slot_of(offset / LINE_BYTES as u64, lines.len())];
    // SAFETY: the lock is a word followed by an `ObjectClock`, the layout of a `SharedLine` (asserted below). The line
    // lives as long as the control block, and zero is the initial value of both.
    Some(unsafe { &*core::ptr::from_ref(found).cast::<AtomicInsnLock<ObjectClock>>() })
}

const _: () = {
    use core::mem::offset_of;
    use relive_trace::control::SharedLine;
    assert!(size_of::<AtomicInsnLock<Line>>() == LINE_BYTES);
    assert!(
        size_of::<SharedLine>() == size_of::<AtomicInsnLock<ObjectClock>>()
            && align_of::<SharedLine>() == align_of::<AtomicInsnLock<ObjectClock>>()
    );
    assert!(
        offset_of!(SharedLine, holder) == 0
            && offset_of!(SharedLine, clock) == AtomicInsnLock::<ObjectClock>::VALUE_OFFSET
    );
    assert!(offset_of!(SharedLine, last) == offset_of!(SharedLine, clock) + offset_of!(ObjectClock, last));
};

/// Forgets what the parent's other threads have done, which a replay need not have reproduced at the time of the fork.
///
/// # Safety
/// Call only in a fork child while it has one thread, which must not be inside an ordered instruction.
pub(super) unsafe fn reset_after_fork() {
    // Write only to lines that were used, so that the other pages of the table stay unallocated.
    for (lock, line) in (0..LINES).map(at).filter(|(lock, line)| lock.is_taken() || line.clock.clock.load(Relaxed) != 0)
    {
        // SAFETY: guaranteed by the caller.
        unsafe { lock.free() };
        line.note(0, false);
        line.bias.clear();
        if control::process_mode() == Mode::Replay {
            line.clock.clock.store(0, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HANDOVERS_BEFORE_SHARING, LINE_BYTES, Line, index_of};
    use alloc::collections::BTreeSet;

    #[test]
    fn a_line_becomes_shared_only_when_threads_read_it_in_turn() {
        let line = Line::new();
        (0..1000).for_each(|_| line.note(1, true));
        (0..1000).for_each(|round| line.note(round % 2, round % 4 != 0));
        line.note(0, false);
        (0..HANDOVERS_BEFORE_SHARING).for_each(|round| line.note(round % 2, true));
        assert!(!line.is_shared());
        line.note(2, true);
        assert!(line.is_shared());
        line.note(2, false);
        assert!(!line.is_shared());
    }

    #[test]
    fn the_lines_of_an_array_do_not_collide() {
        let indexes: BTreeSet<usize> = (0..4096).map(|line| index_of(0x5555_5555_9000 + line * LINE_BYTES)).collect();
        assert_eq!(indexes.len(), 4096);
    }
}
