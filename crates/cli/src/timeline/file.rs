//! Writes the output file of `relive export` and `relive view`.

use super::{Loaded, TimelineArgs};
use crate::{message, output};
use relive_processes::output_file::OutputFile;
use relive_processes::private_folder::FILE_MODE;
use std::path::Path;

/// The file `path`. It shows the program's arguments and names, so it is as private as a trace.
pub(crate) fn at(path: &Path) -> OutputFile<'_> {
    OutputFile { path, mode: FILE_MODE, is_own: relive_timeline::export::is_own }
}

/// Says what the file has and lacks, and returns the exit status.
pub(crate) fn conclude(loaded: &Loaded, path: &Path, options: &TimelineArgs) -> u8 {
    let timeline = &loaded.timeline;
    if !options.quiet || timeline.is_cut_short() {
        timeline.partial().iter().for_each(|why| message::say(format_args!("the timeline is partial: {why}")));
    }
    if !options.quiet {
        timeline.notes().iter().for_each(message::say);
        let events = output::counted(timeline.event_count() as u64, "event");
        message::say(format_args!("wrote {events} to {}; the durations are those of a replay", path.display()));
    }
    loaded.status()
}
