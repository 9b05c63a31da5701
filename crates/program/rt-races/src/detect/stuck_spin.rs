//! Finds the memory that a thread in a stuck spin is polling.
//!
//! The log of such a thread holds everything since its last synchronisation, which may include a long computation
//! before the spin. Watching all of it would make later recordings order most of the program. The log is therefore
//! cleared, so that it shows only the loop; its earlier contents are still checked for races. Other threads may be
//! spinning too and would get stuck next, so each thread whose log then shows only a few lines is reported as well.
//!
//! Sticky reads are disabled in such a pass (`submit.rs`).

use super::Detector;
use crate::process_exit::pause;
use crate::{Pass, access_tool};
use alloc::vec::Vec;
use relive_happens_before::{Clock, Line};
use relive_rt::state::control;
use relive_sys::linux::procfs;
use relive_trace::control::timeout::Timeout;

/// The CPU time given to the stuck thread, which is enough for many iterations of its loop.
const SPIN_CPU_NS: u64 = 20_000_000;
/// The polling interval and the maximum number of polls while waiting for that CPU time. On expiry the logs are read as
/// they are, and the analysis is incomplete.
const POLL_INTERVAL_MS: u32 = 5;
const POLLS_MAX: u32 = 200;
/// A thread that only spins reads at most this many lines.
const SPIN_LINES_MAX: usize = 4;

/// The contents of a thread's log before it was cleared.
pub(super) struct EarlierLog {
    clock: Clock,
    lines: Vec<Line>,
}

impl Detector {
    /// If the launcher has identified a stuck thread, clears the other threads' logs, lets them run, and marks those
    /// that spin. Returns the earlier contents of the logs.
    pub(super) fn isolate_spin_loops(&self, me: u32) -> Vec<EarlierLog> {
        let stuck = control::control_block().stuck_thread.checked_sub(1).and_then(|index| u32::try_from(index).ok());
        let Some(stuck) = stuck.filter(|_| self.pass == Pass::Detect) else { return Vec::new() };
        let others = self.process_exit.others(me);
        let earlier_logs = others.iter().map(|(index, log)| {
            let clock = self.clocks.current(*index);
            let mut lines = Vec::new();
            access_tool::read_other_log(&log.memory, &[], |some| lines.extend_from_slice(some), |_| {});
            access_tool::clear_other_log(&log.memory);
            EarlierLog { clock, lines }
        });
        let earlier_logs = earlier_logs.collect();
        if let Some((_, log)) = others.iter().find(|(index, _)| *index == stuck) {
            let start_ns = procfs::cpu_time_ns(log.tid);
            let is_through = || procfs::cpu_time_ns(log.tid).saturating_sub(start_ns) >= SPIN_CPU_NS;
            (0..POLLS_MAX).take_while(|_| !is_through()).for_each(|_| pause(POLL_INTERVAL_MS));
            if !is_through() {
                control::expired(Timeout::Spin);
            }
        }
        for (index, log) in &others {
            let mut count = 0;
            let reads = |line: &&Line| line.read != 0;
            access_tool::read_other_log(&log.memory, &[], |some| count += some.iter().filter(reads).count(), |_| {});
            if *index == stuck || (1..=SPIN_LINES_MAX).contains(&count) {
                self.last_reads.loops(*index);
            }
        }
        earlier_logs
    }

    /// Checks a thread's earlier log for races if the thread is still in the segment with `clock`. Otherwise the thread
    /// has submitted that segment itself.
    pub(super) fn check_earlier_log(&self, earlier_logs: &[EarlierLog], clock: &Clock) {
        if let Some(before) = earlier_logs.iter().find(|before| before.clock.epoch() == clock.epoch())
            && let Some((history, _)) = &self.history
        {
            self.gather(|found| history.check(clock, &before.lines, &mut |race| self.report_race(race, found)));
        }
    }
}
