//! The file through which `relive hunt --why` gives a recording a schedule to follow, and learns the one that it had.
//!
//! Both are lists of [`Turn`]s. Unlike the positions of a trace, they keep their meaning when an earlier switch is removed.
//! The file is never stored, so its layout may change freely. `docs/internals/shrinking.md` describes its use.

use crate::control::scheduler::MEMBERS;
use core::sync::atomic::AtomicU64;

/// The most turns of a script or a log.
pub const TURNS_MAX: usize = 1 << 18;
/// The number of words in a [`Turn`].
pub const TURN_WORDS: usize = 13;

/// The layout of the file.
#[derive(Debug)]
#[repr(C)]
pub struct ScriptFile {
    /// The number of turns in `script`.
    pub script_length: AtomicU64,
    /// The number of turns that the recording has had. It may exceed [`TURNS_MAX`].
    pub log_length: AtomicU64,
    /// For each member of the run queue: the monotonic time until which the other threads wait for it to wake up.
    pub awaited_until_ns: [AtomicU64; MEMBERS],
    /// The turns to follow.
    pub script: [[AtomicU64; TURN_WORDS]; TURNS_MAX],
    /// The turns of the recording, in the order in which they began.
    pub log: [[AtomicU64; TURN_WORDS]; TURNS_MAX],
}

/// Where a thread is preempted, counted from its last synchronisation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Preemption {
    /// A hash of the thread, the address of that synchronisation, and the depth of the stack there.
    pub site: u64,
    /// How often the thread has reached that site.
    pub hit: u64,
    /// The ticks since then.
    pub ticks: u64,
    /// The address of the thread's next instruction. Never 0.
    pub ip: u64,
}

/// A period in which one thread runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    /// A hash of `process_key` and of the thread's path in its process, which is the same in every recording.
    pub thread_key: u64,
    /// A hash of the program's arguments and of the forks since its start.
    pub process_key: u64,
    /// `None` if the thread runs until it blocks, yields or ends.
    pub preemption: Option<Preemption>,
    /// For how long the thread has been blocked before, if the kernel or a timeout has woken it; otherwise 0.
    pub waited_ns: u64,
    /// The index of the process in this recording.
    pub process: u32,
    /// Whether the process shares memory, and thus its scheduler.
    pub is_shared: bool,
    /// The ticket of the run in which the turn ends.
    pub ticket: u64,
    /// The ticks from the start of that run to the end of the turn.
    pub run_ticks: u64,
    /// The anchors and the ticks of the [position](crate::schedule::Position) at which it ends.
    pub end: [u64; 2],
}

impl Turn {
    /// The turn as it is in the file.
    pub fn encode(&self) -> [u64; TURN_WORDS] {
        let Preemption { site, hit, ticks, ip } = self.preemption.unwrap_or_default();
        let Self { thread_key, process_key, waited_ns, process, is_shared, ticket, run_ticks, end, .. } = *self;
        [
            thread_key,
            process_key,
            site,
            hit,
            ticks,
            ip,
            waited_ns,
            process.into(),
            is_shared.into(),
            ticket,
            run_ticks,
            end[0],
            end[1],
        ]
    }

    /// The inverse of [`Self::encode`]. All words are valid.
    pub fn decode(words: [u64; TURN_WORDS]) -> Self {
        let [thread_key, process_key, site, hit, ticks, ip, waited_ns, process, is_shared, ticket, run_ticks, end @ ..] =
            words;
        let preemption = (ip != 0).then_some(Preemption { site, hit, ticks, ip });
        Self {
            thread_key,
            process_key,
            preemption,
            waited_ns,
            process: process as u32,
            is_shared: is_shared != 0,
            ticket,
            end,
            run_ticks,
        }
    }
}
