//! Writes the output file of `relive export` and `relive view`.

use super::{Loaded, TimelineArgs};
use crate::{message, output};
use anyhow::{Context, Result, bail};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

/// Refuses a path that cannot be written before the replay has taken its time.
pub(crate) fn check_output(path: &Path) -> Result<()> {
    if path.is_dir() {
        bail!("write {}: it is a folder; name a file", path.display());
    }
    match path.parent().filter(|parent| !parent.as_os_str().is_empty() && !parent.is_dir()) {
        Some(parent) => bail!("write {}: the folder {} does not exist", path.display(), parent.display()),
        None => Ok(()),
    }
}

/// Writes a regular file under another name first, so that a failure does not destroy an earlier one.
pub(crate) fn write_file(
    path: &Path,
    write: impl FnOnce(&mut BufWriter<Box<dyn Write>>) -> io::Result<()>,
) -> Result<()> {
    const BUFFER_BYTES: usize = 1 << 18;
    let write_to = |file: Box<dyn Write>| {
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, file);
        write(&mut out).and_then(|()| out.flush())
    };
    let written = if path == Path::new("-") {
        write_to(Box::new(io::stdout().lock()))
            .or_else(|it| if it.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(it) })
    } else if fs::symlink_metadata(path).is_ok_and(|file| !file.is_file()) {
        File::create(path).and_then(|file| write_to(Box::new(file)))
    } else {
        let temporary = path.with_file_name(format!(".relive-export.{}", std::process::id()));
        // What another user has put there under this name must not be written to.
        let _ = fs::remove_file(&temporary);
        let written = File::create_new(&temporary).and_then(|file| write_to(Box::new(file)));
        written.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| _ = fs::remove_file(&temporary))
    };
    written.with_context(|| format!("write {}", path.display()))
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
