//! One-time initialisation: `pthread_once`, `call_once` and C++ static guards.
//!
//! The thread that wins an attempt runs the initialiser and ends it with one event, whether it succeeded or not. A
//! thread that finds the object done joins its clock without an event. Otherwise a replay in which the loser arrives
//! first would deadlock, because the initialiser's events would be later than the loser's next one.
//!
//! The event order does not determine the winner, so the winner's stream has a [`Record::Won`] with a key that
//! identifies the call and the number of earlier attempts. In a replay all other threads wait until the object is done.
//!
//! All state is in one word of the object, because its memory may be zeroed or reused. Only the clock is in the table.
//!
//! ```text
//! bits 0-1   0 free, 1 running, 2 done (glibc's own meaning)
//! bits 2-15  failed attempts, modulo 2^14
//! bits 16-31 while running: low bits of the process id, since a fork child
//!            inherits attempts that none of its threads will end
//! ```

use crate::gate::observer::{Interest, observers};
use crate::gate::operation::{Action, Described, Details, report_event};
use crate::gate::steering::steering;
use crate::gate::{divergence, record, replay};
use crate::state::control::{self, Mode, mode};
use crate::state::object_clock::{self, ObjectClock};
use crate::state::thread::{self, Thread};
use crate::upcalls;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_order::Kind;
use relive_sys::linux::syscall;
use relive_trace::control::{cause, flag};
use relive_trace::record::Record;

const STATE: u32 = 3;
const RUNNING: u32 = 1;
const DONE: u32 = 2;
const ATTEMPT: u32 = 4;
const ATTEMPTS: u32 = 0xFFFC;
const OWNER_SHIFT: u32 = 16;
/// How often a waiter rechecks the word. This bounds the delay of a missed wake-up, which only a bug or a program that
/// zeroes an object in use can cause.
const SLEEP_MS: u32 = 500;

const LOCATION_KEY: u64 = 1 << 63;
const OFFSET_BITS: u32 = 40;

/// The key of an object that is identified by its location: a hash of its module and its offset in that module.
pub fn location_key(module: u64, offset: u64) -> u64 {
    LOCATION_KEY | module >> (OFFSET_BITS + 1) << OFFSET_BITS | offset & ((1 << OFFSET_BITS) - 1)
}

/// Whether a call with `key` is the recorded one. Objects move in a rebuilt program, so there the key matches the next
/// attempt that the thread won in the same module.
fn is_same(key: u64, recorded: u64) -> bool {
    key == recorded
        || (key & LOCATION_KEY != 0
            && key >> OFFSET_BITS == recorded >> OFFSET_BITS
            && control::has_flag(flag::REBUILT))
}

/// What the caller of [`enter`] must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entered {
    /// Run the initialiser, then call [`ended`].
    Run,
    /// Nothing: the object is initialised, and the thread has joined its clock.
    Done,
}

/// Whether the object is initialised.
#[inline]
pub fn is_done(word: &AtomicU32) -> bool {
    word.load(Ordering::Acquire) & STATE == DONE
}

/// The clock of the object whose state is `word`.
#[inline]
pub fn clock_of(word: &AtomicU32) -> &'static ObjectClock {
    object_clock::clock_at(core::ptr::from_ref(word).addr())
}

/// Decides whether the calling thread runs the initialiser, and waits if another thread does. `key` identifies this
/// call in the thread's stream.
#[inline]
pub fn enter(word: &AtomicU32, key: impl Fn() -> u64, pc: usize) -> Entered {
    let Some(thread) = thread::current_if_known() else { return claim(word).0 };
    if thread.forking.get().is_some() {
        upcalls::init_fork_child(thread);
    }
    match mode() {
        Mode::Off => claim(word).0,
        Mode::Record => {
            if is_done(word) {
                thread.join_clock(clock_of(word).clock.load(Ordering::Acquire));
                return Entered::Done;
            }
            enter_recording(thread, word, &key)
        }
        Mode::Replay => enter_replaying(thread, word, &key, pc),
    }
}

#[inline(never)]
fn enter_recording(thread: &Thread, word: &AtomicU32, key: &dyn Fn() -> u64) -> Entered {
    if steering().loses_initialiser(Some(key()).filter(|key| key & LOCATION_KEY != 0)) {
        while !is_done(word) {
            syscall::futex_wait(word, word.load(Ordering::Acquire), Some(1));
        }
    }
    let (entered, attempt) = claim(word);
    thread.join_clock(clock_of(word).clock.load(Ordering::Acquire));
    if entered == Entered::Run {
        // Whether a thread gets here at all may differ in a replay, so no deferred signal may be delivered here.
        record::note_no_signals(Record::Won { key: key(), attempt });
    }
    entered
}

/// Claims the object, or waits until another thread has initialised it. Also returns the number of failed attempts.
fn claim(word: &AtomicU32) -> (Entered, u32) {
    let mut seen = word.load(Ordering::Acquire);
    loop {
        if seen & STATE == DONE {
            return (Entered::Done, 0);
        }
        let mine = owner();
        if seen & STATE == RUNNING && seen >> OWNER_SHIFT == mine >> OWNER_SHIFT {
            syscall::futex_wait(word, seen, Some(SLEEP_MS));
            seen = word.load(Ordering::Acquire);
            continue;
        }
        let taken = seen & ATTEMPTS | RUNNING | mine;
        match word.compare_exchange(seen, taken, Ordering::Acquire, Ordering::Acquire) {
            Ok(_) => return (Entered::Run, (seen & ATTEMPTS) / ATTEMPT),
            Err(now) => seen = now,
        }
    }
}

fn owner() -> u32 {
    control::tag(syscall::getpid()) << OWNER_SHIFT
}

#[inline(never)]
fn enter_replaying(thread: &Thread, word: &AtomicU32, key: &dyn Fn() -> u64, pc: usize) -> Entered {
    if !is_done(word) {
        let key = key();
        let won = replay::take(|r| matches!(r, Record::Won { key: recorded, .. } if is_same(key, recorded)));
        if let Some(Record::Won { attempt, .. }) = won {
            take_turn(thread, word, attempt, pc);
            if attempt > 0 {
                // The earlier, failed attempts happen before this one.
                Action::FindsOnceDone(clock_of(word)).report();
            }
            replay::joined();
            report(word, pc, Step::Runs);
            return Entered::Run;
        }
        wait(word, pc, |seen| seen & STATE == DONE);
    }
    Action::FindsOnceDone(clock_of(word)).report();
    replay::joined();
    Entered::Done
}

/// Waits until as many attempts have failed as in the recording, then claims the object.
fn take_turn(thread: &Thread, word: &AtomicU32, attempt: u32, pc: usize) {
    let before = (attempt * ATTEMPT) & ATTEMPTS;
    let mine = owner();
    let free = |seen: u32| seen & STATE == 0 || seen >> OWNER_SHIFT != mine >> OWNER_SHIFT;
    let seen = wait(word, pc, |seen| seen & STATE == DONE || (seen & ATTEMPTS == before && free(seen)));
    if seen & STATE == DONE {
        // An attempt that failed in the recording has succeeded now.
        divergence::diverge_plain(cause::VALUE, thread.index.get(), Some(Kind::OnceDone), thread.replay.events(), pc);
    }
    word.store(before | RUNNING | mine, Ordering::Release);
}

fn wait(word: &AtomicU32, pc: usize, ready: impl Fn(u32) -> bool) -> u32 {
    let mut seen = word.load(Ordering::Acquire);
    if ready(seen) {
        return seen;
    }
    report(word, pc, Step::Waits);
    replay::set_blocked(true, pc);
    while !ready(seen) {
        syscall::futex_wait(word, seen, Some(SLEEP_MS));
        seen = word.load(Ordering::Acquire);
    }
    replay::set_blocked(false, pc);
    report(word, pc, Step::Leaves);
    seen
}

/// What a replayed thread does with an initialiser.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Waits,
    Runs,
    Leaves,
}

/// Tells the observers, so that the report of a hang knows who waits for whom.
fn report(word: &AtomicU32, pc: usize, step: Step) {
    if Interest::Operations.is_declared() {
        let details = Details { count: (step == Step::Runs).into(), ..Details::default() };
        let operation = Described { kind: Kind::OnceDone, object: word.as_ptr().addr(), pc, details };
        if step == Step::Waits { observers().requested(&operation) } else { observers().completed(&operation) }
    }
}

/// Ends the calling thread's attempt. `succeeded` is false after an exception, a cancellation or `pthread_exit`.
pub fn ended(word: &AtomicU32, succeeded: bool, pc: usize) {
    let object = clock_of(word);
    let replays = mode() == Mode::Replay && thread::current_if_known().is_some();
    if replays {
        replay::enter(Kind::OnceDone, pc);
        // The detector must see the release before the waiters proceed and acquire it. The event itself completes after
        // the store, as in the recording, and adds no further edge.
        report_event(Kind::OnceDone, &[object], false);
        report(word, pc, Step::Leaves);
    } else {
        record::shared(&object.clock, Kind::OnceDone);
    }
    let attempts = word.load(Ordering::Relaxed) & ATTEMPTS;
    // The object must not be accessed after this store, because its memory may be reused at once. `futex_wake` only
    // uses the address.
    word.store(if succeeded { DONE } else { attempts.wrapping_add(ATTEMPT) & ATTEMPTS }, Ordering::Release);
    syscall::futex_wake(word, i32::MAX as u32);
    if replays {
        replay::leave(Kind::OnceDone, &[object], false);
    }
}

/// Whether every live thread of this process has a clock of at least `clock`, so that none of them has to join it.
///
/// A thread that is being created is not registered yet. Its creator is, and has the timestamp that the child starts
/// with.
pub fn all_threads_reached(clock: u64) -> bool {
    let pid = control::pid();
    let mut all = true;
    thread::each(|t| {
        all = t.clock() >= clock || (t.finished() && t.tid() != 0 && !syscall::thread_exists(pid, t.tid()));
        all
    });
    all
}

#[cfg(test)]
mod tests {
    use super::{DONE, Entered, OWNER_SHIFT, RUNNING, claim, ended, is_done, is_same, location_key};
    use core::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn failed_attempts_are_counted_until_one_succeeds() {
        let word = AtomicU32::new(0);
        for attempt in 0..3 {
            assert_eq!(claim(&word), (Entered::Run, attempt));
            ended(&word, attempt == 2, 0);
            assert_eq!(is_done(&word), attempt == 2);
        }
        assert_eq!(claim(&word).0, Entered::Done);
    }

    #[test]
    fn memory_that_is_zeroed_again_is_a_new_object() {
        let word = AtomicU32::new(DONE);
        assert_eq!(claim(&word).0, Entered::Done);
        word.store(0, Ordering::Relaxed);
        assert_eq!(claim(&word), (Entered::Run, 0));
    }

    #[test]
    fn an_attempt_of_a_process_that_is_gone_is_taken_over() {
        let another = (relive_sys::linux::syscall::getpid() + 1) << OWNER_SHIFT;
        let word = AtomicU32::new(RUNNING | another);
        assert_eq!(claim(&word), (Entered::Run, 0));
    }

    #[test]
    fn one_of_many_runs_the_initialiser_and_the_others_see_what_it_did() {
        let (word, runs) = (AtomicU32::new(0), AtomicU32::new(0));
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    if claim(&word).0 == Entered::Run {
                        runs.fetch_add(1, Ordering::Relaxed);
                        std::thread::yield_now();
                        ended(&word, true, 0);
                    }
                    assert_eq!(runs.load(Ordering::Relaxed), 1);
                });
            }
        });
    }

    #[test]
    fn locations_have_distinct_keys() {
        let keys = [location_key(0, 8), location_key(0, 16), location_key(u64::MAX, 8), 3];
        for (i, &key) in keys.iter().enumerate() {
            assert!(keys[i + 1..].iter().all(|&other| other != key));
            assert!(is_same(key, key));
        }
        assert!(!is_same(3, keys[0]));
    }
}
