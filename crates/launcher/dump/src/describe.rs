//! Phrases about a recording, mostly about how it ended, that several commands print.

use relive_mpi::JobTrace;
use relive_processes::launch::signals;
use relive_processes::launch::supervise::Outcome;
use relive_store::ring::Stale;
use relive_trace::layout::stop;
use relive_trace::library::Part;
use relive_trace::manifest::{self, Hang, Manifest, State};
use relive_trace::recording::{End, Recording};

/// How the recording ended, in a few words.
pub fn status(manifest: &Manifest) -> String {
    ended(manifest.state, manifest.dropped_outcome.or(manifest.outcome))
}

/// Like [`status`], for one part of a library-level trace.
pub fn status_of_part(part: &Part) -> String {
    ended(if part.outcome.is_some() { State::Complete } else { State::Unfinished }, part.outcome)
}

fn ended(state: State, outcome: Option<manifest::Outcome>) -> String {
    match (state, outcome) {
        (State::Unfinished, _) => "unfinished".to_owned(),
        (State::Complete, Some(manifest::Outcome::Exited(code))) => format!("exited {code}"),
        (State::Complete, Some(manifest::Outcome::Killed(signal))) => {
            format!("killed by {}", signals::name(signal.into()))
        }
        (State::Complete, None) => "ended".to_owned(),
    }
}

/// Why a recording has stopped by itself.
pub fn stop_reason(reason: u32) -> &'static str {
    match reason {
        stop::NO_SPACE => "the disk was full",
        stop::NO_LAUNCHER => "the recorder was killed",
        stop::STALLED => "the recorder was stopped or did not answer",
        stop::INTERNAL_ERROR => "relive had an internal error",
        stop::LIMIT => "it reached its time or size limit",
        _ => stop::resource_limit(reason).unwrap_or("the program did something that can't be recorded"),
    }
}

/// How old the data of a saved ring is.
pub fn staleness(Stale { age, reason }: Stale) -> String {
    format!("its newest data is about {:.1} s old, because {}", age.as_secs_f64(), stop_reason(reason))
}

/// Why a replay stops before the program has ended by itself.
pub fn why_it_ends(recording: &Recording, outcome: Option<Outcome>) -> String {
    let stopped = recording.processes().find_map(|process| match process.end {
        End::Stopped { reason, .. } => Some(reason),
        _ => None,
    });
    match (stopped, outcome) {
        (None, Some(Outcome::Exited(_))) if recording.has_unwritten_process() => {
            "one of its processes had no space for its trace file, or could not open it".to_owned()
        }
        (Some(stop::CLOSED), None) if recording.manifest.outcome.or(recording.manifest.dropped_outcome).is_none() => {
            "it was saved while the program ran".to_owned()
        }
        (Some(stop::CLOSED), _) | (None, Some(Outcome::Exited(_))) => {
            "a process was still running when the first process ended".to_owned()
        }
        (Some(reason), _) => stop_reason(reason).to_owned(),
        (None, Some(Outcome::Killed(signal))) => match recording.manifest.chaos.as_ref().and_then(|chaos| chaos.hang) {
            Some(Hang::Deadlock) => "the program deadlocked".to_owned(),
            Some(Hang::Timeout) => "the program reached the timeout".to_owned(),
            None => format!("killed by {}", signals::name(signal)),
        },
        (None, None) if recording.manifest.dropped_outcome.is_some() => "the process was killed".to_owned(),
        (None, None) => "it was not finished".to_owned(),
    }
}

/// Describes which rank failed first, how, and at which MPI call.
pub fn first_failure(trace: &JobTrace) -> Option<String> {
    let (rank, calls) = trace.failed_first()?;
    let how = match (calls.abort, trace.outcome(rank)) {
        (Some((code, _)), _) => {
            return Some(format!("rank {rank} called MPI_Abort with {code} as its MPI call {}", calls.calls));
        }
        (_, Some(outcome)) => outcome.describe(),
        (_, None) if calls.ended_job_ms.is_some() => "had a fatal error".to_owned(),
        (_, None) => "exited".to_owned(),
    };
    let when = match (calls.calls, calls.is_inside) {
        (0, _) => "before its first MPI call".to_owned(),
        (count, true) => format!("in its MPI call {count}, {}", calls.last),
        (count, false) => format!("after its MPI call {count}, {}", calls.last),
    };
    Some(format!("rank {rank} {how} {when}"))
}

#[cfg(test)]
mod tests {
    use super::ended;
    use relive_trace::manifest::{Outcome, State};

    #[test]
    fn status_shows_exit_codes_and_signal_names() {
        let cases = [
            ((State::Complete, Some(Outcome::Exited(7))), "exited 7"),
            ((State::Complete, Some(Outcome::Killed(6))), "killed by SIGABRT"),
            ((State::Complete, None), "ended"),
            ((State::Unfinished, None), "unfinished"),
        ];
        for ((state, outcome), text) in cases {
            assert_eq!(ended(state, outcome), text);
        }
    }
}
