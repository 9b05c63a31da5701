//! The states of a member of the run queue and of a domain, and how they are stored. [`super::machine`] has the transitions.

use core::sync::atomic::Ordering::{Acquire, Relaxed};
use relive_trace::control::scheduler::{Domain, Member, member};

/// What a member does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u32)]
pub(in crate::scheduler) enum State {
    /// The entry is unused.
    Free = member::FREE,
    /// The thread runs, or could run.
    Runnable = member::RUNNABLE,
    /// Only the thread itself knows when it can run again: it is in a call that may block, or is stopped, or may be dead.
    InKernel = member::IN_KERNEL,
    /// The thread waits on a futex that the scheduler emulates.
    Waiting = member::WAITING,
    /// Like [`Self::Waiting`], with a timeout.
    WaitingTimed = member::WAITING_TIMED,
    /// The thread was killed during a run, and its process may not know yet.
    Killed = member::KILLED,
}

impl State {
    pub(in crate::scheduler) fn of(member: &Member) -> Self {
        match member.state.load(Relaxed) {
            member::RUNNABLE => Self::Runnable,
            member::IN_KERNEL => Self::InKernel,
            member::WAITING => Self::Waiting,
            member::WAITING_TIMED => Self::WaitingTimed,
            member::KILLED => Self::Killed,
            _ => Self::Free,
        }
    }

    pub(in crate::scheduler) fn waits(self) -> bool {
        matches!(self, Self::Waiting | Self::WaitingTimed)
    }
}

/// Which member of a domain may run. It is one word, so that a kill cannot leave half of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::scheduler) enum Holder {
    None,
    /// The member with this index has been chosen, and has not noticed yet.
    Chosen(u32),
    /// It has begun its run.
    Running(u32),
}

const RUNNING: u32 = 1 << 31;

impl Holder {
    pub(in crate::scheduler) fn of(domain: &Domain) -> Self {
        let word = domain.holder.load(Acquire);
        match (word & !RUNNING).checked_sub(1) {
            None => Self::None,
            Some(index) if word & RUNNING == 0 => Self::Chosen(index),
            Some(index) => Self::Running(index),
        }
    }

    pub(super) fn word(self) -> u32 {
        match self {
            Self::None => 0,
            Self::Chosen(index) => index + 1,
            Self::Running(index) => (index + 1) | RUNNING,
        }
    }

    pub(super) fn index(self) -> Option<u32> {
        match self {
            Self::None => None,
            Self::Chosen(index) | Self::Running(index) => Some(index),
        }
    }
}
