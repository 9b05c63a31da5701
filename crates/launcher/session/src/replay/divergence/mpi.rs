//! Reports of divergences in the MPI calls of a rank.

use super::{Remedy, Report, ReportContext, has_parallel_threads};
use relive_mpi::function_name;
use relive_trace::control::Divergence;
use relive_trace::control::rank::likely;
use relive_trace::recording::Recording;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

// A difference alone does not show its cause. So these say what the trace lacks, and speak of threads only if the rank
// has several.
const UNKNOWN: &str =
    "unknown; an order trace lacks the files that a job reads, which `relive record --messages` stores";
const UNKNOWN_OF_PROGRAM: &str =
    "unknown; the trace lacks the program's inputs, such as files and clocks, and the outcome of any data race";
const UNKNOWN_WITH_THREADS: &str = "unknown; an order trace lacks the files that a job reads, and the order of some \
    accesses of this rank's threads; `relive record --level serial` stores both";
const OTHER_DATA: &str = "unknown; an order trace lacks the files that a job reads, and compares any addresses and \
    uninitialised bytes in a message too";
const OTHER_SENT_DATA: &str = "unknown; if the program is unchanged and sends only initialised bytes, report this as a \
    bug in relive, with the trace";
const OTHER_SENT_DATA_WITH_THREADS: &str = "unknown; the trace lacks the order of some accesses of this rank's threads, \
    which `relive record --level serial` stores";
/// The most other ranks that a report lists.
const RANKS_MAX: usize = 16;

/// Whether `--allow-other-data` accepts a divergence with this likely cause.
pub(super) fn is_other_data(likely: &str) -> bool {
    [OTHER_DATA, OTHER_SENT_DATA, OTHER_SENT_DATA_WITH_THREADS].contains(&likely)
}

/// What is known about the cause of other calls or other output.
fn cause(recording: &Recording) -> &'static str {
    if recording.manifest.environment_recorded {
        super::NOT_RECORDED
    } else if recording.manifest.mpi.is_none() {
        UNKNOWN_OF_PROGRAM
    } else if has_parallel_threads(recording) {
        UNKNOWN_WITH_THREADS
    } else {
        UNKNOWN
    }
}

impl Report {
    /// A program has made its recorded calls, but has printed something else.
    pub(crate) fn of_other_output(recording: &Recording, headline: String) -> Self {
        Self {
            headline,
            thread_lines: Vec::new(),
            likely: cause(recording).to_owned(),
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
            likely::DATA if !self.recording.manifest.environment_recorded => (text, OTHER_DATA),
            likely::DATA if has_parallel_threads(self.recording) => (text, OTHER_SENT_DATA_WITH_THREADS),
            likely::DATA => (text, OTHER_SENT_DATA),
            _ => (text, cause(self.recording)),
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
        let likely = cause(self.recording).to_owned();
        let mut report = self.finish(thread, &what, place, likely);
        // The other ranks explain a deadlock better than this rank's other threads, and a short report shows only a few.
        report.thread_lines.splice(..0, ranks.take(RANKS_MAX));
        report
    }

    /// The process has ended, but `thread` has recorded MPI calls left.
    pub(crate) fn too_few_calls(self, thread: u32) -> Report {
        let (made, total) = self.mpi_calls(thread);
        let what = format!("the process ended after {made} of the thread's {total} recorded MPI calls");
        let likely = cause(self.recording).to_owned();
        self.finish(thread, &what, None, likely)
    }
}
