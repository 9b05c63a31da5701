//! Finds the processes in which a signal handler may still run, and so end a wait on a semaphore or a futex.
//!
//! A signal from outside the program, such as that of Ctrl-C, does not count.

use super::threads::Step;
use crate::model::Signals;
use relive_eventlog::Op;

const SIGUSR1: u64 = 10;
const SIGUSR2: u64 = 12;
const SIGALRM: u64 = 14;
const SIGCHLD: u64 = 17;
/// The first real-time signal that libc leaves to programs.
const SIGRTMIN: u64 = 34;

/// A timer of a process.
#[derive(Clone, Copy, Default)]
struct Timer {
    is_set: bool,
    has_handler: bool,
}

/// The timers and handlers of one process.
#[derive(Clone, Copy, Default)]
pub(super) struct Sources {
    /// That of `alarm` and `setitimer`, and all of `timer_create`.
    alarm: Timer,
    created: Timer,
    from_process: bool,
}

impl Sources {
    pub(super) fn add(&mut self, step: &Step<'_>) {
        let record = &step.record;
        if record.op == Op::Handler {
            self.from_process |= matches!(record.object, SIGUSR1 | SIGUSR2 | SIGCHLD | SIGRTMIN..);
            self.alarm.has_handler |= record.object == SIGALRM;
            self.created.has_handler = true;
            return;
        }
        match relive_syscall_table::find(record.object as usize).map_or("", |call| call.name) {
            "alarm" => self.alarm.is_set = record.key as u32 != 0,
            "setitimer" => self.alarm.is_set = true,
            "timer_settime" => self.created.is_set = true,
            _ => {}
        }
    }

    /// A fork child has its parent's handlers, but no timers.
    pub(super) fn of_child(mut self) -> Self {
        self.alarm.is_set = false;
        self.created.is_set = false;
        self
    }

    pub(super) fn signals(self) -> Signals {
        let from_timer = [self.alarm, self.created].iter().any(|timer| timer.is_set && timer.has_handler);
        Signals { from_timer, from_process: self.from_process }
    }
}
