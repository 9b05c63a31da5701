//! One state of the model: the words of the run queue, and where each thread is.

use crate::state::invariant::Invariant;

pub(super) const THREADS_MAX: usize = 3;

/// What a thread of a scenario is. It has the index of its role, and that plus one is its kernel id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Role {
    pub(super) process: u8,
    /// `None` for the first thread of the process.
    pub(super) creator: Option<u8>,
    pub(super) is_sharer: bool,
}

/// Where a thread is in its code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    #[default]
    Unborn,
    /// Its creator has added it to the queue.
    Added,
    /// The kernel has created it, and it has executed nothing yet.
    Created,
    /// It is about to poll for a run.
    Polling,
    Asleep,
    AsleepWithTimeout,
    /// It executes the program, or a signal handler.
    Running,
    /// It is about to create the thread that it has added.
    Cloning,
    /// It is a sharer that has recorded its end.
    Finishing,
    /// It has left the shared domain for an `execve`.
    Executing,
    /// It waits for its first run in the shared domain.
    Sharing,
    InKernel,
    Gone,
}

impl Phase {
    pub(super) fn is_alive(self) -> bool {
        !matches!(self, Self::Unborn | Self::Added | Self::Gone)
    }

    pub(super) fn has_run(self) -> bool {
        matches!(self, Self::Running | Self::Cloning | Self::Finishing | Self::Executing)
    }

    pub(super) fn is_asleep(self) -> bool {
        matches!(self, Self::Asleep | Self::AsleepWithTimeout)
    }
}

/// A futex wait that nothing has ended yet. The properties compare the queue with this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Wait {
    #[default]
    None,
    ForEver,
    Timed,
    /// A signal has arrived, and the thread has not seen it yet.
    Signalled,
}

/// What the process of a sharer knows of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Watch {
    #[default]
    None,
    Watched,
    Finished,
    /// It is watched, and was killed in the program's code. The recording must end there.
    KilledInRun,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Thread {
    pub(super) phase: Phase,
    pub(super) member: u8,
    pub(super) wait: Wait,
    pub(super) watch: Watch,
    pub(super) is_stopped: bool,
}

/// The words of a member on which a transition depends. The order of arrival and the priority only guide the strategy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Entry {
    pub(super) state: u8,
    pub(super) is_shared: bool,
    pub(super) process: u8,
    pub(super) thread: u8,
    pub(super) tid: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ProcessWords {
    pub(super) holder: u32,
    pub(super) is_shared: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Words {
    pub(super) entries: [Entry; THREADS_MAX],
    pub(super) processes: [ProcessWords; THREADS_MAX],
    pub(super) shared_holder: u32,
    pub(super) used: u8,
    pub(super) deadlock: u8,
}

/// Something wrong that a step has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Fault {
    Broken(Invariant),
    RunsDuringItsWait,
    KillInRunGoesUnnoticed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) words: Words,
    pub(super) threads: [Thread; THREADS_MAX],
    pub(super) kills: u8,
    pub(super) fault: Option<Fault>,
}

impl World {
    /// Wakes the thread that sleeps on the bell of this member.
    pub(super) fn ring(&mut self, member: u8) {
        for thread in &mut self.threads {
            if thread.member == member && thread.phase.is_asleep() {
                thread.phase = Phase::Polling;
            }
        }
    }
}

pub(super) fn tid_of(thread: usize) -> u32 {
    thread as u32 + 1
}

pub(super) fn pid_of(process: u8) -> u8 {
    process + 1
}
