//! Reports of divergences in the MPI calls of a rank.

use super::{Remedy, Report, ReportContext};
use crate::mpi::function_name;
use relive_trace::control::Divergence;
use relive_trace::control::rank::likely;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

const OTHER_CALLS: &str = "the program or its input files changed, it branches on an unrecorded input, or it has a \
                           data race";
const OTHER_DATA: &str = "an input file changed, a message holds addresses or uninitialised bytes, or the sender uses \
    OpenMP tasks or atomic loads or has a data race, which `relive record --level serial` orders";
const OTHER_SENT_DATA: &str = "the rank's threads use OpenMP or atomics or have a data race, which `relive record \
    --level serial` orders; or the rank sends uninitialised bytes";
const OTHER_OUTPUT: &str = "the line depends on a file, which `relive record --messages` stores; or the rank's threads use \
    tasks or atomic loads or have a data race, which `relive record --level serial` orders";
/// The most other ranks that a report lists.
const RANKS_MAX: usize = 16;

/// Whether `--allow-other-data` accepts a divergence with this likely cause.
pub(super) fn is_other_data(likely: &str) -> bool {
    likely == OTHER_DATA || likely == OTHER_SENT_DATA
}

impl Report {
    /// A rank has made its recorded calls, but has printed something else.
    pub(crate) fn of_other_output(headline: String) -> Self {
        Self {
            headline,
            thread_lines: Vec::new(),
            likely: OTHER_OUTPUT.to_owned(),
            timeouts: String::new(),
            remedy: Remedy::AllowOtherData,
            stuck_spin: None,
            program: None,
        }
    }
}

impl ReportContext<'_> {
    /// The text that the runtime has left for [`relive_trace::control::cause::MPI`], and its likely cause. That is
    /// empty if the text says why the replay is impossible.
    pub(super) fn mpi_text(&self, divergence: &Divergence) -> (String, &'static str) {
        let rank = &self.shared.control().rank;
        let bytes = rank.text.iter().take(rank.text_len.load(Acquire) as usize).map(|byte| byte.load(Relaxed));
        let text = String::from_utf8_lossy(&bytes.collect::<Vec<_>>()).replace(char::is_control, " ");
        match divergence.expected.load(Relaxed) {
            likely::IMPOSSIBLE => (text, ""),
            likely::DATA if self.recording.manifest.environment_recorded => (text, OTHER_SENT_DATA),
            likely::DATA => (text, OTHER_DATA),
            _ if self.recording.manifest.environment_recorded => (text, super::NOT_RECORDED),
            _ => (text, OTHER_CALLS),
        }
    }

    /// How many MPI calls a thread has made, and how many it made in the recording.
    fn mpi_calls(&self, thread: u32) -> (u64, u64) {
        let log = self.recording.thread(thread).and_then(|thread| thread.mpi.as_ref());
        (self.shared.turns()[thread as usize].mpi_calls.load(Relaxed), log.map_or(0, |log| log.head.started.calls))
    }

    /// `thread` waits in an MPI call, and no rank can go on. `ranks` describes the others.
    pub(crate) fn deadlocked(mut self, thread: u32, ranks: impl Iterator<Item = String>) -> Report {
        let (slot, (made, total)) = (&self.shared.turns()[thread as usize], self.mpi_calls(thread));
        let (function, place) = (function_name(slot.mpi_function.load(Relaxed)), self.thread_location(slot));
        let what = format!(
            "MPI call {made} of {total}, {function}, is blocked and no rank can continue, unlike in the recording"
        );
        let mut report = self.finish(thread, &what, place, OTHER_CALLS.to_owned());
        // The other ranks explain a deadlock better than this rank's other threads, and a short report shows only a few.
        report.thread_lines.splice(..0, ranks.take(RANKS_MAX));
        report
    }

    /// The process has ended, but `thread` has recorded MPI calls left.
    pub(crate) fn too_few_calls(self, thread: u32) -> Report {
        let (made, total) = self.mpi_calls(thread);
        let what = format!("the process ended after {made} of the thread's {total} recorded MPI calls");
        self.finish(thread, &what, None, OTHER_CALLS.to_owned())
    }
}
