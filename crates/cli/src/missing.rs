//! Warnings about processes and requests that are missing from a trace, and about files that are no longer on this
//! machine. Several commands print the same lines.

use crate::{message, output};
use relive_dump::describe;
use relive_session::replay::Replayer;
use relive_trace::manifest::{CutOff, Manifest};
use std::time::Duration;

/// The maximum number of processes that a warning names.
const NAMED_MAX: usize = 8;

/// Names the processes that were cut off, and counts those that were `lost`. `has_waited` stands for `--wait`.
pub(crate) fn report(cut_off: &[CutOff], lost: u32, has_waited: bool) {
    if !cut_off.is_empty() {
        let named = cut_off.iter().take(NAMED_MAX).map(|it| format!("{} (pid {})", it.name.escape_debug(), it.pid));
        let more = cut_off.len().checked_sub(NAMED_MAX).filter(|&more| more > 0).map(|more| format!("{more} more"));
        let names = named.chain(more).collect::<Vec<_>>().join(", ");
        message::say(if has_waited {
            format!("cut off when the recording was ended: {names}")
        } else {
            format!(
                "cut off when the first process ended: {names}; `relive record --wait` records until all have ended"
            )
        });
    }
    if lost > 0 {
        message::say(format_args!("the trace lacks {lost} of the program's processes, which could not be recorded"));
    }
}

/// Says that the recorded build runs, if the user has replaced or removed a binary since. With `offers_rebuilt` it
/// names the flag for the new build.
pub(crate) fn report_outdated(replayer: &Replayer, offers_rebuilt: bool) {
    let mut outdated = replayer.outdated_files();
    // A hunt runs its own copy of a Go test program, and removes it.
    outdated.retain(|path| !path.iter().any(|part| part.to_string_lossy().starts_with(relive_store::HUNT_PREFIX)));
    let Some(first) = outdated.first() else { return };
    let name = first.display().to_string().replace(char::is_control, " ");
    let line = match outdated.len() {
        1 => format!("{name} has changed since the recording, so the trace's copy runs"),
        count => format!("{name} and {} more have changed since the recording, so the trace's copies run", count - 1),
    };
    let advice = match (offers_rebuilt && first.exists(), replayer.recording().manifest.holds_order()) {
        (false, _) => "",
        (true, false) => "; --allow-rebuilt runs the new build",
        (true, true) => "; --allow-rebuilt --run-again runs the new build, which writes its files again",
    };
    message::say(line + advice);
}

/// Warns about `count` requests that the recording served but could not order.
pub(crate) fn warn_of_unrecorded(count: u64) {
    if count > 0 {
        message::say(format_args!(
            "unrecorded: {} from clients without relive-rpc's layer, or from tasks of tokio::spawn that share a client \
             or use a primitive; a replay may differ there; `relive dump` lists them",
            output::counted(count, "request")
        ));
    }
}

/// Says where the trace in `folder` begins, if that is at a snapshot. `rest` ends the sentence "what happened earlier".
pub(crate) fn report_dropped(folder: &std::path::Path, rest: &str) {
    let Ok(manifest) = Manifest::read(folder) else { return };
    if manifest.dropped_us > 0 {
        let start = Duration::from_micros(manifest.dropped_us).as_secs_f64();
        let whole =
            Duration::from_millis(manifest.ended_ms.unwrap_or(0).saturating_sub(manifest.started_ms)).as_secs_f64();
        message::say(format_args!(
            "the first snapshot is at {start:.1} s of {:.1} s; what happened earlier {rest}",
            whole.max(start)
        ));
    }
    if manifest.dropped_outcome.is_some() {
        message::say(format_args!(
            "the trace leaves out the first process ({}), which has no snapshot because it was idle or had ended",
            describe::status(&manifest)
        ));
    }
}
