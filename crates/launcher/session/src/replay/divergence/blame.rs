//! Says what is known about the cause of a divergence, and chooses the remedy.
//!
//! Most divergences do not show their cause. The report then says that it is unknown, and adds only facts: what this
//! trace lacks, and how this replay differs from the recording.

use super::{Remedy, ReportContext};
use relive_processes::cpu_features;
use relive_processes::launch::{inherited, signals};
use relive_processes::program::final_obstacle;
use relive_sys::linux::signal::numbers;
use relive_trace::control::flag;
use relive_trace::manifest::Level;
use relive_trace::recording::Recording;
use std::sync::atomic::Ordering::Relaxed;

/// The cause of a divergence that shows nothing but a difference.
pub(super) const NOT_RECORDED: &str = "unknown";
/// The end of the cause if a thread makes no progress outside any recorded operation.
pub(super) const NOT_AT_THIS_LEVEL: &str = "it waits for another thread in a way that was not recorded";
pub(super) const SHARES_MEMORY: &str = "a process that shares memory can't be replayed on its own";
/// The cause if the thread has asynchronous signals that the replay did not deliver at their instruction.
pub(super) const UNPLACED_SIGNAL: &str = "an asynchronous signal interrupted a loop without calls, and the replay could \
                                          not find the point at which to deliver it";

const NO_INPUTS: &str = "the trace lacks the program's inputs (time, files, sockets, signals)";
const PARALLEL_THREADS: &str =
    "threads ran in parallel, so a data race, an inline atomic or a raw futex call may turn out differently";
const PARALLEL_PROCESSES: &str = "processes ran in parallel, so a data race on shared memory may turn out differently";
const WITHOUT_SCHEDULES: &str = "this replay does not follow the recorded context switches, so a data race or an atomic \
                                 may turn out differently";
const SHARED_FILE: &str =
    "the program has mapped a shared file, and the trace lacks what unrecorded processes wrote there";

/// Whether the cause `likely` says only that something was not recorded.
pub(super) fn is_vague(likely: &str) -> bool {
    likely == NOT_RECORDED || likely.ends_with(NOT_AT_THIS_LEVEL)
}

/// Whether a process has threads that ran in parallel. Those of an MPI library are not in the trace.
pub fn has_parallel_threads(recording: &Recording) -> bool {
    let has_siblings = |thread| recording.process_of(thread).is_some_and(|process| process.threads.len() > 1);
    // With `level_chosen`, each process has its own level.
    let is_all_serial = recording.manifest.level == Level::Serial && !recording.manifest.level_chosen;
    let is_scheduled = |thread| recording.thread(thread).is_some_and(|thread| !thread.schedule.is_empty());
    let is_first =
        |thread| recording.process_of(thread).is_some_and(|process| process.threads.first() == Some(&thread));
    !is_all_serial && (0..recording.thread_count()).any(|it| is_first(it) && has_siblings(it) && !is_scheduled(it))
}

/// Puts [`UNPLACED_SIGNAL`] before the vague cause `likely`.
pub(super) fn with_unplaced_signal(likely: &str, remedy: Remedy) -> (String, Remedy) {
    let remedy = if remedy == Remedy::Report { Remedy::Debug } else { remedy };
    match likely.strip_prefix(NOT_RECORDED) {
        Some(facts) => (format!("{UNPLACED_SIGNAL}{facts}"), remedy),
        None => (format!("{UNPLACED_SIGNAL}; or {likely}"), remedy),
    }
}

impl ReportContext<'_> {
    /// Completes the cause `likely` of a divergence of `thread`, and chooses the remedy.
    pub(super) fn advise(&self, thread: u32, likely: String) -> (String, Remedy) {
        if likely == SHARES_MEMORY {
            return (likely, Remedy::ReplayAllProcesses);
        }
        if !is_vague(&likely) {
            return (likely, self.general_remedy());
        }
        let manifest = &self.recording.manifest;
        let unordered = self.unordered(thread);
        let mut parts = vec![if unordered.is_some() { likely.clone() } else { NOT_RECORDED.to_owned() }];
        // The place of a spin says more than this would.
        if likely == NOT_RECORDED {
            parts.extend(unordered.map(str::to_owned));
        }
        let mut remedy = match unordered {
            _ if !manifest.environment_recorded => self.remedy_without_inputs(),
            Some(WITHOUT_SCHEDULES) => Remedy::Debug,
            Some(_) => Remedy::RecordSerial,
            None => Remedy::Report,
        };
        if !manifest.environment_recorded {
            match final_obstacle(manifest.program.path.as_path()) {
                Some(why) if manifest.mpi.is_none() => {
                    parts.push(format!("{NO_INPUTS}: {why}"));
                    remedy = Remedy::Debug;
                }
                _ => parts.push(NO_INPUTS.to_owned()),
            }
        }
        let differences = self.known_differences();
        if remedy == Remedy::Report && !differences.is_empty() {
            remedy = Remedy::Debug;
        }
        parts.extend(differences);
        (parts.join("; "), remedy)
    }

    /// Which accesses that can affect `thread` have no order in this replay, if any.
    fn unordered(&self, thread: u32) -> Option<&'static str> {
        let manifest = &self.recording.manifest;
        let has_threads = self.recording.process_of(thread).is_some_and(|process| process.threads.len() > 1);
        let has_others = self.recording.thread_count() > 1;
        if self.recording.has_dropped_schedules() {
            return has_others.then_some(WITHOUT_SCHEDULES);
        }
        // With `level_chosen`, each process has its own level, and those that share memory are under the scheduler.
        let is_scheduled = self.recording.thread(thread).is_some_and(|thread| !thread.schedule.is_empty());
        if is_scheduled || manifest.level == Level::Serial && !manifest.level_chosen {
            None
        } else if has_threads {
            Some(PARALLEL_THREADS)
        } else if has_others && !manifest.level_chosen {
            Some(PARALLEL_PROCESSES)
        } else {
            None
        }
    }

    /// The ways in which the program may see something else than in the recording, whatever its threads do.
    fn known_differences(&self) -> Vec<String> {
        let (manifest, control) = (&self.recording.manifest, self.shared.control());
        let mut found = Vec::new();
        if control.flags & flag::REBUILT != 0 {
            found.push("the program may have been rebuilt".to_owned());
        }
        found.extend(cpu_features::possible_cause(manifest));
        found.extend(self.redacted_variables());
        if control.files.iter().any(|file| file.key.load(Relaxed) != 0) {
            found.push(SHARED_FILE.to_owned());
        }
        if manifest.start.as_ref().is_none_or(|start| start.signals.is_none()) {
            found.extend(unusual_signal());
        }
        found
    }

    /// Names the variables for which the replay has other values.
    fn redacted_variables(&self) -> Option<String> {
        match &self.recording.manifest.redacted[..] {
            [] => None,
            [name] => Some(format!("the program may compute with the redacted value of {name}")),
            [name, ..] => {
                Some(format!("the program may compute with the redacted value of {name} or another variable"))
            }
        }
    }

    /// The remedy for a trace without inputs. The serial level stores a rank's inputs, and covers its threads too.
    fn remedy_without_inputs(&self) -> Remedy {
        let has_threads = self.recording.process_of(0).is_some_and(|process| process.threads.len() > 1);
        if self.recording.manifest.mpi.is_some() && has_threads { Remedy::RecordSerial } else { Remedy::RecordInputs }
    }

    /// The remedy for a cause that has none of its own. gdb cannot replay one rank of a job that diverges.
    fn general_remedy(&self) -> Remedy {
        let manifest = &self.recording.manifest;
        if manifest.mpi.is_some() && !manifest.environment_recorded {
            self.remedy_without_inputs()
        } else {
            Remedy::Debug
        }
    }
}

/// Names a signal that the replayed program has inherited as ignored or blocked, for a trace that lacks that state.
fn unusual_signal() -> Option<String> {
    /// `posix_spawn` leaves glibc's own two signals ignored, and every program is started with the default `SIGPIPE`.
    const ALWAYS_SET: u64 = 3 << 31 | 1 << (relive_sys::linux::constants::SIGPIPE - 1);
    let inherited = inherited::signals();
    let (number, state) = match (numbers(inherited.ignored & !ALWAYS_SET).next(), numbers(inherited.blocked).next()) {
        (Some(number), _) => (number, "ignored"),
        (None, Some(number)) => (number, "blocked"),
        (None, None) => return None,
    };
    Some(format!(
        "this replay was started with {} {state}, and the trace does not say whether the recording was; if not, start \
         it with `env --default-signal`",
        signals::name(number.cast_signed())
    ))
}
