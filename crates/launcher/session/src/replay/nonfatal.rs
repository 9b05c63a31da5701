//! Collects non-fatal divergences, after which the replay continues.
//!
//! The report needs the live process, so the process that met the first one waits until the launcher has built the
//! report.

use super::divergence::Report;
use super::ending::Run;
use relive_trace::control::claim;
use rustix::thread::futex;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// The non-fatal divergences of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NonFatalDivergences {
    /// The report of the first one.
    pub report: Box<Report>,
    /// How many there were.
    pub count: u64,
    /// The user has not allowed them, so the replay counts as diverged.
    pub is_failure: bool,
}

impl Run<'_> {
    /// If the first non-fatal divergence has just been posted, builds its report, releases the waiting process and
    /// returns the report.
    pub fn poll_nonfatal(&self) -> Option<&Report> {
        let met = &self.shared.control().nonfatal;
        if met.claimed.load(Acquire) != claim::COMPLETE {
            return None;
        }
        let report = self.nonfatal_report.get_or_init(|| self.report_context().reported(met));
        met.claimed.store(claim::FORMATTED, Release);
        let _ = futex::wake(&met.claimed, futex::Flags::empty(), 1);
        Some(report)
    }

    /// Returns the summary of all non-fatal divergences at the end of the replay.
    pub(super) fn nonfatal_divergences(&self) -> Option<NonFatalDivergences> {
        self.poll_nonfatal();
        let count = self.shared.control().nonfatal_count.load(Relaxed);
        let is_failure = !self.replayer.allowed().other_data;
        let report = Box::new(self.nonfatal_report.get()?.clone());
        Some(NonFatalDivergences { report, count, is_failure })
    }
}
