//! The file through which `relive hunt --why` gives a recording a schedule to follow, and learns the one that it had.
//!
//! Both are lists of [`ThreadRun`]s. Unlike the positions of a trace, they keep their meaning when an earlier switch is removed.
//! The file is never stored, so its layout may change freely. `docs/internals/hunt.md` describes its use.

use crate::control::scheduler::MEMBERS;
use core::sync::atomic::AtomicU64;

/// The most runs of a script or a log.
pub const THREAD_RUNS_MAX: usize = 1 << 18;
/// The most times and random words of a log.
pub const INPUTS_MAX: usize = 1 << 20;
/// The number of words in a [`ThreadRun`].
pub const THREAD_RUN_WORDS: usize = 19;

/// The number of processes whose keys are logged.
pub const PROCESSES_MAX: usize = 4096;
/// As the end of a source's given values: the process gets the real ones.
pub const NOT_GIVEN: u64 = u64::MAX;

/// The layout of the file.
#[derive(Debug)]
#[repr(C)]
pub struct ScriptFile {
    /// The number of runs in `script`.
    pub script_length: AtomicU64,
    /// The number of runs that the recording has had. It may exceed [`THREAD_RUNS_MAX`].
    pub log_length: AtomicU64,
    /// For each member of the run queue: the monotonic time until which the other threads wait for it to wake up.
    pub awaited_until_ns: [AtomicU64; MEMBERS],
    /// The key of each process, by its index.
    pub process_keys: [AtomicU64; PROCESSES_MAX],
    /// The runs to follow.
    pub script: [[AtomicU64; THREAD_RUN_WORDS]; THREAD_RUNS_MAX],
    /// The runs of the recording, in the order in which they began. One without a thread key does not count.
    pub log: [[AtomicU64; THREAD_RUN_WORDS]; THREAD_RUNS_MAX],
    /// The number of values that the recording has read from a [`source`]. It may exceed [`INPUTS_MAX`].
    pub input_count: AtomicU64,
    /// Those values, each after its [`source::tag`].
    pub inputs: [[AtomicU64; 2]; INPUTS_MAX],
    /// The key of the process that gets the values of `given` in place of real ones, or 0.
    pub given_to: AtomicU64,
    /// Seeds the random bytes beyond those.
    pub given_seed: AtomicU64,
    /// For each source, the index in `given` of its next value, and the end of its values.
    pub given_ranges: [[AtomicU64; 2]; source::COUNT],
    /// The values.
    pub given: [AtomicU64; INPUTS_MAX],
}

/// The inputs that differ in every run. Those below [`source::CLOCKS`] are the clocks, by their ids, in nanoseconds.
pub mod source {
    /// `CLOCK_REALTIME`.
    pub const REALTIME: usize = 0;
    /// `CLOCK_MONOTONIC`.
    pub const MONOTONIC: usize = 1;
    /// The clocks of CPU time.
    pub const CPU_CLOCKS: [usize; 2] = [2, 3];
    /// `CLOCK_REALTIME_COARSE`, which `time` reads too.
    pub const REALTIME_COARSE: usize = 5;
    /// The clocks that show the time of day.
    pub const WALL_CLOCKS: [usize; 2] = [REALTIME, REALTIME_COARSE];
    /// The clocks that only move at a tick of the kernel.
    pub const COARSE_CLOCKS: [usize; 2] = [REALTIME_COARSE, 6];
    /// The number of clocks.
    pub const CLOCKS: usize = 8;
    /// The time stamp counter.
    pub const TIME_STAMP: usize = 8;
    /// Eight random bytes.
    pub const RANDOM: usize = 9;
    /// The number of sources.
    pub const COUNT: usize = 10;

    /// Names a source of the process with this key.
    pub const fn tag(process_key: u64, source: usize) -> u64 {
        process_key << 4 | source as u64
    }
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

/// The last instructions before a preemption, whose stores stay in the thread's store buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// The place of the first. In a script it decides where the thread is preempted.
    pub start: Preemption,
    /// Their number.
    pub steps: u64,
    /// The stores of this many of them reach memory all the same.
    pub unbuffered: u64,
}

/// A thread's time as the holder. A hunt calls each execution of the program a run too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadRun {
    /// A hash of `process_key` and of the thread's path in its process, which is the same in every recording.
    pub thread_key: u64,
    /// A hash of the program's arguments and of the forks since its start.
    pub process_key: u64,
    /// `None` if the thread runs until it blocks, yields or ends.
    pub preemption: Option<Preemption>,
    /// The stores that stay buffered during that preemption.
    pub window: Option<Window>,
    /// For how long the thread has been blocked before, if the kernel or a timeout has woken it; otherwise 0.
    pub waited_ns: u64,
    /// The index of the process in this recording.
    pub process: u32,
    /// Whether the process shares memory, and thus its scheduler.
    pub is_shared: bool,
    /// Its ticket; that of the last one if several runs of the thread were joined.
    pub ticket: u64,
    /// The ticks of the run with that ticket.
    pub run_ticks: u64,
    /// The anchors and the ticks of the [position](crate::schedule::Position) at which it ends.
    pub end: [u64; 2],
}

impl ThreadRun {
    /// The run as it is in the file.
    pub fn encode(&self) -> [u64; THREAD_RUN_WORDS] {
        let Preemption { site, hit, ticks, ip } = self.preemption.unwrap_or_default();
        let Window { start, steps, unbuffered } = self.window.unwrap_or_default();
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
            start.site,
            start.hit,
            start.ticks,
            start.ip,
            steps,
            unbuffered,
        ]
    }

    /// The inverse of [`Self::encode`]. All words are valid.
    pub fn decode(words: [u64; THREAD_RUN_WORDS]) -> Self {
        let [words @ .., site, hit, ticks, ip, steps, unbuffered] = words;
        let window = (ip != 0).then_some(Window { start: Preemption { site, hit, ticks, ip }, steps, unbuffered });
        let [thread_key, process_key, site, hit, ticks, ip, waited_ns, process, is_shared, ticket, run_ticks, end @ ..] =
            words;
        let preemption = (ip != 0).then_some(Preemption { site, hit, ticks, ip });
        Self {
            thread_key,
            process_key,
            preemption,
            window,
            waited_ns,
            process: process as u32,
            is_shared: is_shared != 0,
            ticket,
            end,
            run_ticks,
        }
    }
}
