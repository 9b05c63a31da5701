//! Tests of the watchdog with simulated turn slots and kernel states.

use super::{
    BLOCKED_MAX, DETECTOR_FACTOR, FUTEX, KNOWN_STUCK_TIMEOUT, Kernel, OUTSIDE_MIN, SLEEP_POLL_FACTOR, Stuck,
    THREAD_START_MAX, TICK, Verdict, WAKING_MAX, Watchdog,
};
use relive_control_block::control_block::{ControlBlock, Setup};
use relive_processes::procfs::{SystemCall, ThreadState};
use relive_trace::control::{TurnSlot, mode, turn};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

#[derive(Default)]
struct FakeKernel {
    threads: RefCell<BTreeMap<u32, ThreadState>>,
    calls: RefCell<BTreeMap<u32, SystemCall>>,
}

impl Kernel for FakeKernel {
    fn state(&self, _: u32, tid: u32) -> Option<ThreadState> {
        self.threads.borrow().get(&tid).copied()
    }

    fn call(&self, _: u32, tid: u32) -> Option<SystemCall> {
        self.calls.borrow().get(&tid).copied()
    }
}

struct Harness {
    shared: ControlBlock,
    kernel: FakeKernel,
    watch: Watchdog,
    now: Instant,
}

impl Harness {
    /// Each thread is given as its state, completed events and total events.
    fn new(threads: &[(u32, u64, u64)], recorded: Duration) -> Self {
        let setup = Setup {
            mode: mode::REPLAY,
            flags: 0,
            folder: Path::new("/"),
            source: Path::new("/"),
            thread_count: threads.len() as u32,
            plan_bytes: 0,
            races: None,
            cpuid: &[],
        };
        let shared = ControlBlock::new(&setup).unwrap();
        let kernel = FakeKernel::default();
        for (index, (slot, &(state, events, total))) in shared.turns().iter().zip(threads).enumerate() {
            let tid = index as u32 + 1;
            slot.state.store(state, Relaxed);
            slot.events.store(events, Relaxed);
            slot.awaited.next.store(if events < total { events + 1 } else { u64::MAX }, Relaxed);
            slot.tid.store(tid, Relaxed);
            kernel.threads.borrow_mut().insert(tid, ThreadState { letter: 'S', ticks: 0 });
        }
        let now = Instant::now();
        let watch = Watchdog::new(threads.iter().map(|thread| thread.2).collect(), recorded, false, now);
        Self { shared, kernel, watch, now }
    }

    fn slot(&self, index: usize) -> &TurnSlot {
        &self.shared.turns()[index]
    }

    fn waits(self, index: usize, other: u32, wants: u64) -> Self {
        self.slot(index).waits_for.store(other, Relaxed);
        self.slot(index).wants.store(wants, Relaxed);
        self
    }

    /// Polls for the simulated `time`, calling `each` before every poll. Returns the first verdict other than `Going`,
    /// and when it came.
    fn watch(&mut self, time: Duration, each: impl Fn(&Harness)) -> (Verdict, Duration) {
        let start = self.now;
        while self.now - start < time {
            each(self);
            let verdict = self.watch.poll(self.shared.turns(), &self.kernel, self.now);
            if verdict != Verdict::Going {
                return (verdict, self.now - start);
            }
            self.now += TICK;
        }
        (Verdict::Going, time)
    }

    fn burn(&self, tid: u32, ticks: u64) {
        let mut threads = self.kernel.threads.borrow_mut();
        let state = threads.get_mut(&tid).unwrap();
        *state = ThreadState { letter: 'R', ticks: state.ticks + ticks };
    }
}

const LONG: Duration = Duration::from_mins(1);
const BRIEF: Duration = Duration::from_millis(10);
const LIMIT: Duration = Duration::from_secs(2);

#[test]
fn threads_that_wait_for_each_other_are_stuck_within_two_seconds() {
    let harness = Harness::new(&[(turn::WAITING, 1, 5), (turn::WAITING, 2, 5)], BRIEF);
    let (verdict, after) = harness.waits(0, 1, 9).waits(1, 0, 9).watch(LONG, |_| ());
    assert_eq!(verdict, Verdict::Stuck(Stuck::AllWait { thread: 0 }));
    assert!(after < LIMIT);
}

#[test]
fn where_one_is_in_a_call_the_others_are_given_longer() {
    let waiting = [(turn::WAITING, 1, 5), (turn::WAITING, 2, 5)];
    let (_, all_wait) = Harness::new(&waiting, BRIEF).waits(0, 1, 9).waits(1, 0, 9).watch(LONG, |_| ());
    let in_a_call = [(turn::WAITING, 1, 5), (turn::BLOCKED, 2, 5)];
    let (verdict, one_is) = Harness::new(&in_a_call, BRIEF).waits(0, 1, 9).watch(LONG, |_| ());
    assert_eq!(verdict, Verdict::Stuck(Stuck::AllWait { thread: 0 }));
    assert!(all_wait < BLOCKED_MAX && one_is >= BLOCKED_MAX && one_is < LIMIT, "{all_wait:?}, {one_is:?}");
}

#[test]
fn a_program_may_take_its_time_to_start_on_a_busy_machine() {
    let (verdict, after) = Harness::new(&[(turn::UNBORN, 0, 5), (turn::UNBORN, 0, 2)], BRIEF).watch(LONG, |_| ());
    assert_eq!(verdict, Verdict::Stuck(Stuck::AllWait { thread: 0 }));
    assert!(after >= Duration::from_secs(10));
}

#[test]
fn an_announced_thread_that_never_starts_is_not_awaited_for_ever() {
    let threads = [(turn::WAITING, 1, 5), (turn::RUNNING, 0, 0)];
    let harness = Harness::new(&threads, BRIEF);
    harness.slot(1).tid.store(0, Relaxed);
    let (verdict, after) = harness.waits(0, 1, 9).watch(LONG, |_| ());
    assert_eq!(verdict, Verdict::Stuck(Stuck::AllWait { thread: 0 }));
    assert!(after >= THREAD_START_MAX);
}

#[test]
fn progress_postpones_the_verdict() {
    let mut harness = Harness::new(&[(turn::WAITING, 1, 500), (turn::WAITING, 2, 5)], BRIEF);
    let (verdict, _) = harness.watch(LONG / 2, |harness| {
        harness.slot(0).events.fetch_add(1, Relaxed);
    });
    assert_eq!(verdict, Verdict::Going);
}

#[test]
fn a_thread_may_spin_until_another_one_gives_up_its_turn() {
    let mut harness = Harness::new(&[(turn::RUNNING, 1, 5), (turn::RUNNING, 0, 5)], BRIEF);
    let (verdict, _) = harness.watch(LONG / 2, |harness| {
        harness.slot(0).awaited.limited_polls.fetch_add(1, Relaxed);
        harness.burn(2, 10);
    });
    assert_eq!(verdict, Verdict::Going);
    let (verdict, _) = harness.watch(LONG, |harness| harness.burn(2, 10));
    assert_eq!(verdict, Verdict::Stuck(Stuck::Spins { thread: 1 }));
}

#[test]
fn progress_during_a_poll_postpones_the_verdict() {
    /// Lets the thread complete an event whenever the watchdog asks about it.
    struct Overtaking<'a>(&'a TurnSlot);

    impl Kernel for Overtaking<'_> {
        fn state(&self, _: u32, _: u32) -> Option<ThreadState> {
            self.0.events.fetch_add(1, Relaxed);
            Some(ThreadState { letter: 'S', ticks: 0 })
        }

        fn call(&self, _: u32, _: u32) -> Option<SystemCall> {
            None
        }
    }

    let all_wait = [(turn::WAITING, 1, 500), (turn::WAITING, 2, 5)];
    let harness = || Harness::new(&all_wait, BRIEF).waits(0, 1, 900).waits(1, 0, 900);
    let (_, stuck_after) = harness().watch(LONG, |_| ());
    let mut harness = harness();
    assert_eq!(harness.watch(stuck_after, |_| ()).0, Verdict::Going);
    let turns = harness.shared.turns();
    assert_eq!(harness.watch.poll(turns, &Overtaking(&turns[0]), harness.now), Verdict::Going);
}

#[test]
fn a_stopped_thread_is_given_time_to_check_its_condition() {
    let mut harness =
        Harness::new(&[(turn::WAITING, 1, 5), (turn::WAITING, 2, 5)], BRIEF).waits(0, 1, 9).waits(1, 0, 9);
    harness.kernel.threads.borrow_mut().get_mut(&2).unwrap().letter = 'T';
    let (verdict, after) = harness.watch(LONG, |_| ());
    assert_eq!(verdict, Verdict::Stuck(Stuck::AllWait { thread: 0 }));
    assert!(after >= WAKING_MAX);
}

#[test]
fn a_thread_that_gets_no_processor_is_never_stuck() {
    let mut harness = Harness::new(&[(turn::RUNNING, 1, 5), (turn::WAITING, 2, 5)], BRIEF).waits(1, 0, 9);
    assert_eq!(harness.watch(LONG, |harness| harness.burn(1, 0)).0, Verdict::Going);
    // Nor is a waiting thread that has woken to check a condition which no slot shows.
    let all_wait = [(turn::WAITING, 1, 5), (turn::WAITING, 2, 5)];
    let mut harness = Harness::new(&all_wait, BRIEF).waits(0, 1, 9).waits(1, 0, 9);
    assert_eq!(harness.watch(LONG, |harness| harness.burn(1, 0)).0, Verdict::Going);
    let mut harness = Harness::new(&all_wait, BRIEF).waits(0, 1, 9).waits(1, 0, 9);
    assert_eq!(harness.watch(LONG, |_| ()).0, Verdict::Stuck(Stuck::AllWait { thread: 0 }));
}

#[test]
fn a_spinning_thread_is_stuck_after_a_multiple_of_the_recorded_time() {
    let threads = [(turn::WAITING, 2, 5), (turn::RUNNING, 1, 5)];
    let (verdict, after) = Harness::new(&threads, BRIEF).waits(0, 1, 9).watch(LONG, |harness| harness.burn(2, 10));
    assert_eq!(verdict, Verdict::Stuck(Stuck::Spins { thread: 1 }));
    assert!(after < LIMIT);
    let recorded = Duration::from_secs(10);
    let (verdict, after) = Harness::new(&threads, recorded).waits(0, 1, 9).watch(LONG, |harness| harness.burn(2, 10));
    assert_eq!(verdict, Verdict::Stuck(Stuck::Spins { thread: 1 }));
    assert!(after >= 2 * recorded);
}

#[test]
fn a_sleeping_thread_is_stuck_unless_another_one_runs() {
    let mut harness = Harness::new(&[(turn::RUNNING, 1, 5), (turn::RUNNING, 1, 5)], BRIEF);
    assert_eq!(harness.watch(LONG, |harness| harness.burn(2, 0)).0, Verdict::Going);
    harness.kernel.threads.borrow_mut().get_mut(&2).unwrap().letter = 'S';
    harness.slot(1).events.fetch_add(1, Relaxed);
    assert_eq!(harness.watch(LONG, |_| ()).0, Verdict::Stuck(Stuck::Sleeps { thread: 0 }));
}

#[test]
fn a_thread_that_runs_at_the_first_poll_and_then_sleeps_is_stuck() {
    let mut harness = Harness::new(&[(turn::WAITING, 2, 5), (turn::RUNNING, 1, 5)], BRIEF).waits(0, 1, 9);
    assert_eq!(harness.watch(3 * TICK, |harness| harness.burn(2, 1)).0, Verdict::Going);
    harness.kernel.threads.borrow_mut().get_mut(&2).unwrap().letter = 'S';
    let (verdict, after) = harness.watch(LONG, |_| ());
    assert_eq!(verdict, Verdict::Stuck(Stuck::Sleeps { thread: 1 }));
    assert!(after < LIMIT);
}

#[test]
fn a_thread_that_sleeps_and_works_by_turns_does_not_sleep() {
    let mut harness =
        Harness::new(&[(turn::WAITING, 2, 5), (turn::RUNNING, 1, 5)], Duration::from_mins(1)).waits(0, 1, 9);
    let wakes = |harness: &Harness| {
        let mut threads = harness.kernel.threads.borrow_mut();
        threads.get_mut(&2).unwrap().ticks += 1;
    };
    assert_eq!(harness.watch(4 * LONG, wakes).0, Verdict::Going);
}

#[test]
fn a_thread_gone_with_events_left_is_missed_and_one_without_is_not() {
    let mut harness = Harness::new(&[(turn::RUNNING, 5, 5), (turn::WAITING, 1, 5)], BRIEF);
    harness.kernel.threads.borrow_mut().remove(&2);
    assert_eq!(harness.watch(LONG, |_| ()).0, Verdict::Stuck(Stuck::Vanished { thread: 1 }));
    let mut harness = Harness::new(&[(turn::RUNNING, 5, 5), (turn::PARKED, 5, 5)], BRIEF);
    harness.kernel.threads.borrow_mut().remove(&1);
    assert_eq!(harness.watch(LONG, |_| ()).0, Verdict::AtEnd);
}

#[test]
fn a_runnable_thread_without_a_processor_prevents_a_stuck_verdict() {
    let mut harness = Harness::new(&[(turn::RUNNING, 1, 5), (turn::BLOCKED, 1, 5)], BRIEF);
    assert_eq!(harness.watch(LONG, |harness| harness.burn(2, 0)).0, Verdict::Going);
    let mut harness = Harness::new(&[(turn::WAITING, 1, 5), (turn::BLOCKED, 1, 5)], BRIEF).waits(0, 1, 9);
    assert_eq!(harness.watch(LONG, |harness| harness.burn(2, 0)).0, Verdict::Going);
    let mut harness = Harness::new(&[(turn::WAITING, 1, 5), (turn::ENDED, 5, 5)], BRIEF).waits(0, 1, 5);
    assert_eq!(harness.watch(LONG, |harness| harness.burn(1, 0)).0, Verdict::Going);
}

#[test]
fn a_pause_of_the_whole_session_does_not_count() {
    let mut harness =
        Harness::new(&[(turn::WAITING, 1, 5), (turn::WAITING, 2, 5)], BRIEF).waits(0, 1, 9).waits(1, 0, 9);
    assert_eq!(harness.watch(2 * TICK, |_| ()).0, Verdict::Going);
    harness.now += LONG;
    assert_eq!(harness.watch(2 * TICK, |_| ()).0, Verdict::Going);
    assert_eq!(harness.watch(LONG, |_| ()).0, Verdict::Stuck(Stuck::AllWait { thread: 0 }));
}

#[test]
fn a_thread_that_ended_early_is_named_and_not_the_one_that_waits_for_it() {
    let harness = Harness::new(&[(turn::WAITING, 1, 5), (turn::ENDED, 2, 5)], BRIEF);
    let (verdict, after) = harness.waits(0, 1, 9).watch(LONG, |_| ());
    assert_eq!(verdict, Verdict::Stuck(Stuck::Vanished { thread: 1 }));
    assert!(after < LIMIT);
}

#[test]
fn the_end_is_where_all_events_have_run_and_no_thread_runs() {
    let threads = [(turn::PARKED, 5, 5), (turn::BLOCKED, 3, 3), (turn::ENDED, 2, 2), (turn::UNBORN, 0, 0)];
    assert_eq!(Harness::new(&threads, BRIEF).watch(LONG, |_| ()).0, Verdict::AtEnd);
}

#[test]
fn parked_threads_with_an_unborn_one_missing_are_stuck() {
    let threads = [(turn::PARKED, 5, 5), (turn::UNBORN, 0, 3)];
    let (verdict, _) = Harness::new(&threads, BRIEF).watch(LONG, |_| ());
    assert_eq!(verdict, Verdict::Stuck(Stuck::AllWait { thread: 1 }));
}

#[test]
fn calls_count_as_progress_and_have_to_come_to_their_end() {
    let mut harness = Harness::new(&[(turn::RUNNING, 5, 5), (turn::RUNNING, 0, 0)], BRIEF);
    harness.watch.have_calls[0] = true;
    harness.slot(0).calls.fetch_add(1, Relaxed);
    assert_eq!(harness.watch(LONG, |harness| harness.burn(1, 0)).0, Verdict::Going);
    assert!(harness.watch.standstill(harness.now) >= LONG / 2);
    harness.slot(0).calls.fetch_add(1, Relaxed);
    assert_eq!(harness.watch(TICK, |_| ()).0, Verdict::Going);
    assert!(harness.watch.standstill(harness.now) <= 2 * TICK);
    let ends = |harness: &Harness| harness.watch.calls_complete(harness.shared.turns(), &harness.kernel);
    assert!(!ends(&harness));
    harness.slot(0).is_done.store(1, Relaxed);
    assert!(ends(&harness));
    harness.slot(0).is_done.store(0, Relaxed);
    harness.kernel.threads.borrow_mut().remove(&1);
    assert!(ends(&harness), "a thread that is gone needs no calls");
}

#[test]
fn a_replay_that_runs_or_writes_is_not_idle() {
    let mut harness = Harness::new(&[(turn::RUNNING, 5, 5)], BRIEF);
    let start = harness.now;
    harness.watch(LONG, |harness| harness.burn(1, 0));
    let (first, later, last) = (start + LONG / 4, start + LONG / 2, start + LONG);
    assert_eq!(harness.watch.idle(true, 0, first), Duration::ZERO);
    assert_eq!(harness.watch.idle(false, 0, later), LONG / 4);
    assert_eq!(harness.watch.idle(false, 7, later), Duration::ZERO);
    assert_eq!(harness.watch.idle(false, 7, last), LONG / 2);
}

#[test]
fn a_thread_that_was_stuck_before_is_declared_stuck_soon() {
    let look = |harness: &Harness| {
        harness.burn(2, 10);
        harness.slot(1).detector_runs.fetch_add(1, Relaxed);
    };
    let harness = |events| {
        let mut harness = Harness::new(&[(turn::WAITING, 2, 5), (turn::RUNNING, 1, 5)], BRIEF).waits(0, 1, 9);
        harness.watch = harness.watch.expecting(Some((1, events)));
        harness
    };
    let (verdict, after) = harness(1).watch(LONG, look);
    assert_eq!(verdict, Verdict::Stuck(Stuck::Spins { thread: 1 }));
    assert!(after >= KNOWN_STUCK_TIMEOUT && after < KNOWN_STUCK_TIMEOUT * 2, "{after:?}");
    assert!(harness(2).watch(LONG, look).1 >= OUTSIDE_MIN * DETECTOR_FACTOR, "it is not there yet");
}

#[test]
fn a_thread_for_which_the_detector_works_gets_much_more_time() {
    let threads = [(turn::WAITING, 2, 5), (turn::RUNNING, 1, 5)];
    let look = |harness: &Harness| {
        harness.burn(2, 10);
        harness.slot(1).detector_runs.fetch_add(1, Relaxed);
    };
    let (verdict, after) = Harness::new(&threads, BRIEF).waits(0, 1, 9).watch(LONG, look);
    assert_eq!(verdict, Verdict::Stuck(Stuck::Spins { thread: 1 }));
    assert!(after >= OUTSIDE_MIN * DETECTOR_FACTOR && after < LONG, "{after:?}");
    let mut many = Harness::new(&threads, BRIEF).waits(0, 1, 9);
    many.watch = many.watch.watching(1_000_000);
    assert_eq!(many.watch(OUTSIDE_MIN * (DETECTOR_FACTOR + 10), look).0, Verdict::Going);
}

#[test]
fn a_thread_that_sleeps_between_detector_work_is_declared_stuck_soon() {
    let threads = [(turn::WAITING, 2, 5), (turn::RUNNING, 1, 5)];
    let look = |letter: char| {
        move |harness: &Harness| {
            harness.burn(2, 1);
            harness.kernel.threads.borrow_mut().get_mut(&2).unwrap().letter = letter;
            harness.slot(1).detector_runs.fetch_add(1, Relaxed);
        }
    };
    let (verdict, after) = Harness::new(&threads, BRIEF).waits(0, 1, 9).watch(LONG, look('S'));
    assert_eq!(verdict, Verdict::Stuck(Stuck::Spins { thread: 1 }));
    assert!(after >= OUTSIDE_MIN && after < OUTSIDE_MIN * 2, "{after:?}");
    // A thread that gets little CPU on a busy machine is runnable, not stuck.
    let (verdict, _) = Harness::new(&threads, BRIEF).waits(0, 1, 9).watch(OUTSIDE_MIN * 15, look('R'));
    assert_eq!(verdict, Verdict::Going);
}

const POLL: i64 = relive_sys::linux::syscall::number::POLL as i64;

#[test]
fn sleep_polling_in_futex_is_stuck_soon_but_not_in_another_call() {
    let threads = [(turn::WAITING, 2, 5), (turn::RUNNING, 1, 5)];
    let harness = |call| {
        let harness = Harness::new(&threads, BRIEF).waits(0, 1, 9);
        harness.kernel.calls.borrow_mut().insert(2, SystemCall { number: call, arguments: [0; 4], stack: 0, pc: 0 });
        harness
    };
    // The thread uses a little CPU now and then, and is mostly asleep.
    let step = Cell::new(0);
    let sleep_poll = |harness: &Harness| {
        step.set(step.get() + 1);
        harness.burn(2, u64::from(step.get() % 5 == 0));
        harness.kernel.threads.borrow_mut().get_mut(&2).unwrap().letter = 'S';
    };
    let (verdict, after) = harness(FUTEX).watch(LONG, sleep_poll);
    assert_eq!(verdict, Verdict::Stuck(Stuck::Spins { thread: 1 }));
    assert!(after >= OUTSIDE_MIN * SLEEP_POLL_FACTOR && after < OUTSIDE_MIN * (SLEEP_POLL_FACTOR + 1), "{after:?}");
    assert_eq!(harness(POLL).watch(OUTSIDE_MIN * (SLEEP_POLL_FACTOR + 1), sleep_poll).0, Verdict::Going);
}
