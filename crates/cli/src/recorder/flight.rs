//! The settings of `record --keep-last`, and its messages while the program runs.

use super::args::RecordArgs;
use crate::message;
use relive_session::record::flight::{FlightOptions, Incident, MARK_INTERVAL, Notice};

pub(super) fn options(options: &RecordArgs) -> FlightOptions {
    FlightOptions { mark_interval: options.mark_every.unwrap_or(MARK_INTERVAL), keep_last: options.keep_last, report }
}

/// These messages come even with `--quiet`, because each is about a failure.
fn report(notice: &Notice) {
    let Notice::Saved(incident, saved) = notice else {
        return message::say(
            "a process cannot take snapshots, so the trace grows until it can; check the free space and the limits on files, \
             and that the process has /proc",
        );
    };
    let what = match incident {
        Incident::Crash => "a process crashed".to_owned(),
        Incident::Deadlock(pid) => format!("all threads of process {pid} wait for each other"),
    };
    match saved {
        Ok(folder) => message::say(format_args!("{what}; saved to {}, and the recording goes on", folder.display())),
        Err(error) => message::say(format_args!("{what}, which could not be saved: {error}")),
    }
}
