//! How far a future has come, so that a replay can drop it where a cancellation or timeout dropped it in the recording.
//!
//! A future can be dropped at any `await`. That place is identified by a [`Point`]: the steps that the future has taken
//! through this crate, and how often it has been woken since. Wake-ups by the network vary from run to run, so the
//! count starts again whenever the future waits for a call or its request. What remains are mostly timers.

use crate::lock;
use relive_tape::rpc::Point;
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

thread_local! {
    static STEPS: Cell<u64> = const { Cell::new(0) };
    /// Counts everything after which wake-ups are counted afresh.
    static ACTIVITY: Cell<u64> = const { Cell::new(0) };
    /// The value of `STEPS` that the running future had not passed in the recording.
    static LAST_STEP: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// The running future takes `count` steps.
pub(crate) fn step(count: u64) {
    STEPS.set(STEPS.get() + count);
    touch_network();
}

/// The running future has received from the network, or waits for it.
pub(crate) fn touch_network() {
    ACTIVITY.set(ACTIVITY.get() + 1);
}

/// Whether the running future was dropped in the recording before it took another step.
pub(crate) fn is_at_last_step() -> bool {
    STEPS.get() >= LAST_STEP.get()
}

/// How many more steps the running future took in the recording before it was dropped; very many if it was not.
pub(crate) fn steps_left() -> u64 {
    LAST_STEP.get().saturating_sub(STEPS.get())
}

/// Polls one future and keeps its [`Point`].
pub(crate) struct Tracker {
    alarm: Arc<Alarm>,
    pub(crate) point: Point,
    /// In a replay: where the future was dropped.
    end: Option<Point>,
}

/// The future's own waker, which tells its wake-ups from those of whatever else runs in the same tokio task.
struct Alarm {
    is_woken: AtomicBool,
    task: Mutex<Waker>,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        lock(&self.task).wake_by_ref();
    }
}

impl Tracker {
    pub(crate) fn new(end: Option<Point>) -> Self {
        let alarm = Alarm { is_woken: AtomicBool::new(true), task: Mutex::new(Waker::noop().clone()) };
        Self { alarm: Arc::new(alarm), point: Point::default(), end }
    }

    /// Calls `poll`, unless the future is pending and has not been woken.
    pub(crate) fn poll<T>(&mut self, context: &Context<'_>, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        struct Restore(u64);
        impl Drop for Restore {
            fn drop(&mut self) {
                LAST_STEP.set(self.0);
            }
        }
        lock(&self.alarm.task).clone_from(context.waker());
        if !self.alarm.is_woken.swap(false, Ordering::Acquire) {
            return Poll::Pending;
        }
        let (steps, activity) = (STEPS.get(), ACTIVITY.get());
        let last_step =
            self.end.map_or(u64::MAX, |end| steps.saturating_add(end.steps.saturating_sub(self.point.steps)));
        let _restore = Restore(LAST_STEP.replace(LAST_STEP.get().min(last_step)));
        let result = poll(&mut Context::from_waker(&Waker::from(Arc::clone(&self.alarm))));
        self.point.steps += STEPS.get() - steps;
        self.point.wakeups = if ACTIVITY.get() == activity { self.point.wakeups + 1 } else { 0 };
        if result.is_ready() {
            self.alarm.is_woken.store(true, Ordering::Relaxed);
        }
        result
    }

    /// Whether the future has come to where it was dropped in the recording.
    pub(crate) fn is_at_end(&self) -> bool {
        self.end.is_some_and(|end| self.point >= end)
    }
}
