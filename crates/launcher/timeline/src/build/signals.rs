//! Finds the processes in which a signal handler may still run, and so end a wait.
//!
//! A signal from outside the program, such as that of Ctrl-C, does not count.

use super::threads::Step;
use crate::model::Signals;
use relive_eventlog::Op;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

const SIGALRM: u64 = 14;
/// The signals that a thread brings on itself: `SIGILL` to `SIGFPE`, `SIGSEGV`, `SIGPIPE`, `SIGXFSZ` and `SIGSYS`. And
/// libc's own two.
const NOT_SENT: [RangeInclusive<u64>; 5] = [4..=8, 11..=11, 13..=13, 25..=25, 31..=33];
const ITIMER_REAL: u32 = 0;

/// The timers and handlers of one process image. The log does not show that a timer has expired, so it stays armed.
#[derive(Clone, Default)]
pub(super) struct Sources {
    /// Whether the timer of `alarm` and `setitimer` is armed, if this image has set it. The other two timers of `setitimer`
    /// expire only while a thread runs, which could send their signals itself.
    alarm: Option<bool>,
    /// The armed timers of `timer_create`, each of which may have any signal.
    created: BTreeSet<u32>,
    /// The signals that have had a handler.
    handled: BTreeSet<u64>,
}

impl Sources {
    pub(super) fn add(&mut self, step: &Step<'_>) {
        let record = &step.record;
        if record.op == Op::Handler {
            self.handled.insert(record.object);
            return;
        }
        let name = relive_syscall_table::find(record.object as usize).map_or("", |call| call.name);
        match (name, record.key as u32, record.detail) {
            ("alarm", seconds, _) => self.alarm = Some(seconds != 0),
            ("setitimer", ITIMER_REAL, armed @ (0 | 1)) => self.alarm = Some(armed == 1),
            ("timer_settime", timer, 1) => _ = self.created.insert(timer),
            ("timer_settime" | "timer_delete", timer, 0) => _ = self.created.remove(&timer),
            _ => {}
        }
    }

    /// A fork child has its parent's handlers, but no timers.
    pub(super) fn of_child(&self) -> Self {
        Self { handled: self.handled.clone(), ..Self::default() }
    }

    /// `has_alarm` says whether the process has that timer armed, which outlasts `execve`. It is brought up to date.
    pub(super) fn signals(&self, has_alarm: &mut bool) -> Signals {
        *has_alarm = self.alarm.unwrap_or(*has_alarm);
        let from_process = self.handled.iter().any(|signal| !NOT_SENT.iter().any(|range| range.contains(signal)));
        let from_timer = *has_alarm && self.handled.contains(&SIGALRM) || from_process && !self.created.is_empty();
        Signals { from_timer, from_process }
    }
}
