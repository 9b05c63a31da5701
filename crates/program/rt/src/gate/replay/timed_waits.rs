//! Replays timed waits: sleeps, and polls that timed out.
//!
//! With each timed wait the trace stores how far the other threads had come
//! (`crates/program/rt/src/environment/ordering/timed_waits.rs`). In a replay the waiting thread lets them catch up, and their
//! later events wait until it has left the wait. Timed waits have their own cursor, because sleeps are not matched one
//! by one.
//!
//! A polling loop may need more or fewer iterations than in the recording, so this module also repeats or skips timed
//! waits and clock reads.

use super::syscalls::{self, RecordedSyscall};
use super::{Policy, Replay, replaying_thread, turn};
use crate::state::control;
use crate::state::object_clock::unpack_event;
use crate::state::thread::Thread;
use core::cell::Cell;
use core::num::NonZeroU64;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_order::Kind;
use relive_sys::linux::syscall;
use relive_trace::control::flag;
use relive_trace::record::Record;

/// The maximum number of other threads whose progress is stored with a timed wait, so that it fits into the stream.
pub(crate) const OTHERS_MAX: usize = 60;
const CLOCK_BITS: u32 = 56;
/// The value of `joined_clock` for a thread that holds no other thread back.
const RELEASED: u64 = u64::MAX;
const WORD: usize = size_of::<u64>();

/// Encodes the word that follows the progress words of `count` threads: that count, and the joined `clock`.
pub(crate) const fn trailer_word(count: usize, clock: u64) -> u64 {
    (count as u64) << CLOCK_BITS | clock
}

/// The other threads' progress, stored at the end of a timed wait's payload.
#[derive(Clone, Copy, Debug)]
struct RecordedProgress<'a> {
    /// The clock that the waiting thread joined, or 0.
    clock: u64,
    /// For each thread, its index and number of completed events, packed into a word.
    others: &'a [[u8; WORD]],
}

impl<'a> RecordedProgress<'a> {
    fn of(bytes: &'a [u8]) -> Option<Self> {
        let (_, words) = bytes.as_rchunks::<WORD>();
        let (last, words) = words.split_last()?;
        let last = u64::from_le_bytes(*last);
        let (count, clock) = ((last >> CLOCK_BITS) as usize, last & ((1 << CLOCK_BITS) - 1));
        Some(Self { clock, others: words.get(words.len().checked_sub(count)?..)? })
    }

    fn others(self) -> impl Iterator<Item = (u32, u64)> {
        self.others.iter().filter_map(|word| unpack_event(u64::from_le_bytes(*word)))
    }
}

/// A thread's position among its timed waits.
#[derive(Debug)]
pub(super) struct WaitState {
    /// The clock that the last timed wait joined, until the thread reaches its next event or wait. Otherwise 0.
    joined_clock: Cell<u64>,
    /// The number of timed waits that the thread has completed or skipped.
    passed: Cell<u64>,
    /// A timestamp up to which no other thread's timed wait blocks this thread, and the `births` count for which that
    /// holds.
    clear_until: Cell<(u64, u32)>,
}

impl WaitState {
    pub(super) const START: Self =
        Self { joined_clock: Cell::new(0), passed: Cell::new(0), clear_until: Cell::new((0, 0)) };
}

impl Replay {
    fn recorded_progress(&self) -> Option<RecordedProgress<'static>> {
        self.timed_waits.at(self.events.get())?;
        RecordedProgress::of(self.timed_waits.payload())
    }

    /// The timestamp before which this thread does nothing that others could wait for. That is its next event's
    /// timestamp, unless a timed wait comes first. The code after a timed wait then runs, up to the next wait, before
    /// the others proceed.
    pub(super) fn earliest(&self) -> u64 {
        if self.events.get() == self.total.get() {
            // A wait after the last event may never be reached, because the process may exit first.
            return self.next_time.get();
        }
        let recorded_progress = || self.recorded_progress().map_or(0, |recorded_progress| recorded_progress.clock);
        match if self.wait_state.joined_clock.get() > 0 {
            self.wait_state.joined_clock.get()
        } else {
            recorded_progress()
        } {
            0 | RELEASED => self.next_time.get(),
            clock => self.next_time.get().min(clock),
        }
    }

    /// Whether this thread has no timed wait directly before or after its next event.
    #[inline(always)]
    pub(super) fn is_clear_of_own_timed_waits(&self) -> bool {
        self.wait_state.joined_clock.get() == 0
            && self.timed_waits.position().is_none_or(|at| at > self.events.get() + 1)
    }

    /// Whether the next event is known to be unaffected by timed waits, both this thread's and other threads'.
    #[inline(always)]
    pub(super) fn is_clear_of_timed_waits(&self) -> bool {
        self.is_clear_of_own_timed_waits() && self.is_clear_of_other_timed_waits()
    }

    #[inline(always)]
    fn is_clear_of_other_timed_waits(&self) -> bool {
        let (control, (until, births)) = (control::control_block(), self.wait_state.clear_until.get());
        control.has_timed_waits.load(Ordering::Relaxed) == 0
            || self.next_time.get() <= until && control.created_count.load(Ordering::Acquire) == births
    }

    /// How many events in a row are unaffected by timed waits, if the clock does not jump and no thread is created.
    #[inline(always)]
    pub(super) fn events_clear_of_timed_waits(&self) -> u64 {
        if !self.is_clear_of_timed_waits() {
            return 0;
        }
        let own = self.timed_waits.position().unwrap_or(u64::MAX) - self.events.get() - 1;
        if control::control_block().has_timed_waits.load(Ordering::Relaxed) == 0 {
            return own;
        }
        own.min(self.wait_state.clear_until.get().0.saturating_sub(self.next_time.get()))
    }

    /// Leaves the last timed wait, and publishes that.
    fn leave_last(&self) {
        self.wait_state.joined_clock.set(0);
        self.publish_wait_state();
    }

    /// Publishes the thread's wait state to the threads that it may block.
    fn publish_wait_state(&self) {
        let resume_time = if self.is_after_timed_wait() { self.next_time.get() } else { 0 };
        turn::publish_resume_time(self.slot(), resume_time);
        self.publish_next_timed_wait();
        if self.policy.get() != Policy::Derived {
            self.publish();
        }
    }

    /// Publishes the thread's next timed wait, for replays in which other threads do not wait for its next timestamp.
    pub(super) fn publish_next_timed_wait(&self) {
        if self.policy.get() != Policy::Timestamps || control::has_flag(flag::RELAXED_ORDER | flag::DRIVEN) {
            let left = self.wait_state.passed.get() - u64::from(self.is_after_timed_wait());
            turn::publish_timed_waits(self.slot(), left, self.next_timed_wait_clock());
        }
    }

    /// Whether the thread has returned from a timed wait and has not yet reached its next event or wait.
    fn is_after_timed_wait(&self) -> bool {
        !matches!(self.wait_state.joined_clock.get(), 0 | RELEASED)
    }

    /// Advances past the next timed wait, which has ended or will never happen.
    fn next_record(&self) {
        self.timed_waits.advance();
        self.wait_state.passed.set(self.wait_state.passed.get() + 1);
    }

    /// The clock of the timed wait that this thread must leave before later events run in relaxed order, or `u64::MAX`.
    fn next_timed_wait_clock(&self) -> u64 {
        if self.events.get() == self.total.get() {
            return u64::MAX;
        }
        // A wait after the last event may never be reached; see `earliest`.
        let is_sure = self.timed_waits.position().is_some_and(|at| at < self.total.get());
        let next =
            || RecordedProgress::of(self.timed_waits.payload()).map_or(0, |recorded_progress| recorded_progress.clock);
        match self.wait_state.joined_clock.get() {
            0 if is_sure => NonZeroU64::new(next()).map_or(u64::MAX, NonZeroU64::get),
            0 => u64::MAX,
            clock => clock,
        }
    }

    /// Advances to the next `wanted` timed wait before the next event, or past all of them if there is none.
    fn skip_to(&self, wanted: fn(&Record) -> bool) {
        while self.timed_waits.position().is_some_and(|at| at < self.events.get())
            || self.timed_waits.at(self.events.get()).is_some_and(|record| !wanted(&record))
        {
            self.next_record();
        }
    }

    /// At an event, skips the recorded waits that the program did not need this time. The waits directly before it are
    /// skipped only for locks, unlocks and atomics, because operations of other kinds may make such calls themselves.
    pub(super) fn skip_timed_waits_before(&self, kind: Kind) {
        let is_left = |at: u64| {
            at < self.events.get()
                || at == self.events.get() && matches!(kind, Kind::Lock | Kind::Unlock | Kind::Atomic)
        };
        while let Some(at) = self.values.position().filter(|&at| is_left(at))
            && self.may_leave_out(at)
        {
            self.values.advance();
        }
    }

    /// At an event, releases the threads that wait for earlier timed waits, or for those that the event itself may
    /// make.
    #[inline]
    pub(super) fn leave_timed_waits(&self) {
        if self.wait_state.joined_clock.get() > 0 || self.timed_waits.at(self.events.get()).is_some() {
            while self.timed_waits.at(self.events.get()).is_some() {
                self.next_record();
            }
            self.leave_last();
        }
    }

    /// After an event, skips the earlier timed waits that the thread did not reach and now never will.
    pub(super) fn pass_timed_waits(&self) {
        if self.timed_waits.position().is_some_and(|at| at < self.events.get()) {
            self.skip_to(|_| true);
            self.publish_next_timed_wait();
        }
    }
}

impl Thread {
    /// Waits until the other threads of the process have left all timed waits that preceded the next event. A deriving
    /// replay stores these waits for later replays.
    #[inline]
    pub(super) fn wait_for_timed_waits(&self) {
        if !self.replay.is_clear_of_other_timed_waits() {
            let (time, births) =
                (self.replay.next_time.get(), control::control_block().created_count.load(Ordering::Acquire));
            let until = turn::wait_for_timed_waits(self.replay.slot(), self.index.get(), time, |other, left| {
                if self.replay.policy.get() == Policy::Deriving && left > 0 {
                    self.derive_timed_wait(other, left);
                }
            });
            self.replay.wait_state.clear_until.set((until, births));
        }
    }
}

/// Releases the threads that wait for the calling thread's timed wait, because it may now block on them in the kernel.
pub(crate) fn release_waiters() {
    let r = &replaying_thread().replay;
    if r.wait_state.joined_clock.get() > 0 || r.timed_waits.at(r.events.get()).is_some() {
        r.wait_state.joined_clock.set(RELEASED);
        r.publish_wait_state();
    }
}

/// Ends a sleep of the calling thread. Sleeps are not matched one by one, so there is no catch-up once the recorded
/// sleeps before the next event are used up.
pub(super) fn end_sleep() {
    let r = &replaying_thread().replay;
    r.pass_timed_waits();
    r.leave_last();
    if r.timed_waits.at(r.events.get()).is_some_and(|record| syscalls::is_full_sleep(&record)) {
        catch_up();
    }
}

/// Classifies the calls that a polling loop makes a varying number of times: 0 for waits with a timeout other than
/// sleeps, 1 for clock reads.
const fn class(number: usize) -> Option<usize> {
    if syscalls::is_sleep(number) {
        None
    } else if syscalls::may_time_out(number) {
        Some(0)
    } else if syscalls::reads_clock(number) {
        Some(1)
    } else {
        None
    }
}

/// The thread's latest polling calls since its last event.
#[derive(Debug)]
pub(super) struct Polling {
    /// For each class, the call's number and record.
    last: Cell<[Option<(usize, RecordedSyscall)>; 2]>,
    /// The number of events that the thread had completed at those calls.
    events: Cell<u64>,
    /// The number of repetitions so far. `progress` is the progress of all threads at the last one.
    times: Cell<u32>,
    progress: Cell<u64>,
    /// The current call is a repetition.
    is_repeating: Cell<bool>,
}

impl Polling {
    pub(super) const NOTHING: Self = Self {
        last: Cell::new([None; 2]),
        events: Cell::new(0),
        times: Cell::new(0),
        progress: Cell::new(0),
        is_repeating: Cell::new(false),
    };
}

impl Replay {
    fn last_of(&self, class: usize) -> Option<(usize, RecordedSyscall)> {
        self.polling.last.get()[class].filter(|_| self.polling.events.get() == self.events.get())
    }

    /// Returns the last record of call `number` again if the program repeats the call but the trace does not. The
    /// program has then not yet seen what it is polling for.
    #[inline]
    pub(super) fn repeat_last(&self, number: usize) -> Option<RecordedSyscall> {
        let (_, taken) = self.last_of(class(number)?).filter(|&(last, _)| last == number)?;
        self.may_repeat(number).then_some(taken)
    }

    fn may_repeat(&self, number: usize) -> bool {
        /// A spinning thread polls often, so the first `YIELDS` repetitions of a clock read only yield. After 2000
        /// further repetitions of 1 ms without progress of any thread, the thread counts as diverged.
        const YIELDS: u32 = 1000;
        /// The limit on repetitions of a clock read or timed-out poll that the trace lacks. The divergence is reported.
        const REPEATS_MAX: u32 = YIELDS + 2000;
        let at_end = self.values.position().is_none() && self.events.get() == self.total.get();
        let is_next =
            matches!(syscalls::next(self), Some(Record::Call { number: next, .. }) if usize::from(next) == number);
        if self.is_serial.get() || at_end || is_next || self.polling.times.get() == REPEATS_MAX {
            return false;
        }
        let progress = turn::progress_of_all();
        if progress != self.polling.progress.get() {
            self.polling.progress.set(progress);
            self.polling.times.set(self.polling.times.get().min(YIELDS));
        }
        self.polling.times.set(self.polling.times.get() + 1);
        self.polling.is_repeating.set(true);
        if self.polling.times.get() < YIELDS && syscalls::reads_clock(number) {
            syscall::sched_yield();
        } else {
            // `REPEATS_MAX` limits the number of these sleeps.
            syscall::futex_wait(&AtomicU32::new(0), 0, Some(1));
        }
        true
    }

    /// Remembers a consumed record for [`Self::repeat_last`]. A wait that returned before its timeout is never
    /// repeated.
    #[inline]
    pub(super) fn note_for_repeat(&self, number: usize, taken: RecordedSyscall) {
        let Some(class) = class(number) else { return };
        let polling = &self.polling;
        let mut last =
            if polling.events.replace(self.events()) == self.events() { polling.last.get() } else { [None; 2] };
        last[class] = (taken.result == 0 || syscalls::reads_clock(number)).then_some((number, taken));
        polling.last.set(last);
        polling.times.set(0);
        polling.progress.set(0);
        polling.is_repeating.set(false);
    }

    /// At system call `number`, skips the recorded polling calls that the program did not need this time.
    #[inline]
    pub(super) fn leave_out_before(&self, number: usize) {
        let is_next = |record| matches!(record, Record::Call { number: next, .. } if usize::from(next) == number);
        while let Some(at) = self.values.position().filter(|&at| at <= self.events.get() + 1)
            && (at < self.events.get() || !self.values.at(at).is_some_and(is_next))
            && self.may_leave_out(at)
        {
            self.values.advance();
            self.skip_hashes();
        }
    }

    /// Whether the next record, at event number `at`, is a polling call that a program omits if its condition holds
    /// sooner.
    fn may_leave_out(&self, at: u64) -> bool {
        let has_read_clock = self.polling.events.get() == at && self.polling.last.get()[1].is_some();
        self.values.at(at).filter(|_| !self.is_serial.get()).is_some_and(|record| {
            syscalls::is_counted_timed_wait(&record) || has_read_clock && syscalls::is_clock_read(&record)
        })
    }
}

/// Ends a timed wait other than a sleep.
pub(crate) fn end_counted() {
    let r = &replaying_thread().replay;
    if r.polling.is_repeating.take() {
        return r.leave_last();
    }
    r.skip_to(syscalls::is_counted_timed_wait);
    r.leave_last();
    catch_up();
}

/// Waits for the other threads to reach their recorded progress, and advances past the timed wait.
fn catch_up() {
    let r = &replaying_thread().replay;
    if let Some(recorded_progress) = r.recorded_progress() {
        // The counts include the atomic events, and threads that gdb has stopped cannot catch up.
        if !control::has_flag(flag::WITHOUT_ATOMICS) && !replaying_thread().vfork.runs_alone() {
            turn::catch_up(r.slot(), || recorded_progress.others());
        }
        r.wait_state.joined_clock.set(recorded_progress.clock);
    }
    r.next_record();
    r.publish_wait_state();
}

#[cfg(test)]
mod tests {
    use super::{RecordedProgress, trailer_word};
    use crate::state::object_clock::pack_event;

    #[test]
    fn recorded_progress_is_at_the_end_of_the_payload() {
        let words = [7, 7, pack_event(3, 12), pack_event(5, 0), trailer_word(2, 99)];
        let bytes: Vec<u8> = words.iter().flat_map(|word: &u64| word.to_le_bytes()).collect();
        let recorded_progress = RecordedProgress::of(&bytes).unwrap();
        assert_eq!(
            (recorded_progress.clock, recorded_progress.others().collect::<Vec<_>>()),
            (99, vec![(3, 12), (5, 0)])
        );
        let odd = [&[1, 2, 3][..], &bytes[16..]].concat();
        assert_eq!(RecordedProgress::of(&odd).map(|recorded_progress| recorded_progress.others().count()), Some(2));
        assert!(
            RecordedProgress::of(&[]).is_none()
                && RecordedProgress::of(&bytes[..24])
                    .is_none_or(|recorded_progress| recorded_progress.others.len() < 3)
        );
        assert!(RecordedProgress::of(&bytes[24..]).is_none(), "fewer words than the trailer's count");
    }
}
