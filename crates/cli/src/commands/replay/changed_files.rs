//! Reports a divergence of an order trace whose files were not as the recording found them.

use super::args::ReplayArgs;
use super::divergence;
use crate::{message, output};
use relive_mpi::files::{Change, Changed};
use relive_session::replay::Replayer;
use relive_session::replay::divergence::{Remedy, Report, has_parallel_threads};
use relive_timeline::printable;

/// Prints `report`, with the files that had `changed` when the replay began.
pub(super) fn report(replayer: &Replayer, report: &Report, changed: &[Changed], options: &ReplayArgs) {
    if changed.is_empty() || report.likely.is_empty() {
        return divergence::report(replayer, report, options);
    }
    let manifest = &replayer.recording().manifest;
    let rank = manifest.mpi.as_ref().map_or(0, |rank| rank.rank);
    message::say(format_args!("replay {} diverged: rank {rank}, {}", replayer.folder().display(), report.headline));
    divergence::details(&report.thread_lines, options);
    let race = if has_parallel_threads(replayer.recording()) { "the rank's threads race, or " } else { "" };
    message::say(format_args!("likely cause: {race}the job's files were not as the recording found them:"));
    let word = |file: &Changed| printable(output::word(file.path.as_os_str()));
    let line = |file: &Changed| {
        let what = match (file.change, file.is_output) {
            (Change::Created, true) => "was created by the recording; move it away",
            (Change::Created, false) => "did not exist; move it away",
            (Change::Modified, true) => "was changed by the recording; restore what it was before",
            (Change::Modified, false) => "has another size or modification time; restore it",
            (Change::Removed, _) => "is missing; restore it",
        };
        format!("{} {what}", word(file))
    };
    divergence::details(&changed.iter().map(line).collect::<Vec<_>>(), options);
    // This replay may have renamed some of them.
    let created: Vec<String> = changed.iter().filter(|file| file.change == Change::Created).map(word).collect();
    if !created.is_empty() {
        message::say(format_args!(
            r#"to move the new files away: for f in {}; do [ ! -e "$f" ] || mv -T --backup=t "$f" "$f.recorded"; done"#,
            created.join(" ")
        ));
    }
    if report.remedy == Remedy::AllowOtherData {
        message::say("if the data has addresses or uninitialised bytes instead, add --allow-other-data");
    }
    if !manifest.holds_order() {
        let command = divergence::record_command(manifest, &[]);
        message::say(format_args!("to make a trace that needs no files: {command}"));
    }
}
