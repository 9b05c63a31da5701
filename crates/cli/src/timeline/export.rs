//! `relive export` and `relive view`: write the timeline to a file, for another tool or as a page.

use super::{Loaded, TimelineArgs};
use crate::{message, output};
use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use relive_timeline::{export, page};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Arguments of `relive export`.
#[derive(Debug, Args)]
#[command(after_help = "Durations are measured in a replay. The exit status is 125 if that replay diverged; the file \
then has the events up to there.")]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    timeline: TimelineArgs,
    /// The format [default: by the extension of FILE, and otherwise perfetto]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// The file to write; - for standard output
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// Protocol buffers for the Perfetto UI and its trace processor
    Perfetto,
    /// The Pajé format, for `pj_dump` and other Pajé tools
    Paje,
    /// A row for each slice, event and arrow
    Csv,
}

/// Arguments of `relive view`.
#[derive(Debug, Args)]
#[command(after_help = "The page needs no network. It contains names and source lines of the program. Durations are \
measured in a replay. The exit status is 125 if that replay diverged; the page then has the events up to there.")]
pub(crate) struct ViewArgs {
    #[command(flatten)]
    timeline: TimelineArgs,
    /// The file to write; - for standard output [default: the trace's name with .html, in the current folder]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// In a run of more than 200,000 events, show single events from this time on, such as 1500ms [default: the last]
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    from: Option<Duration>,
    /// Do not mark data races, which takes a run of the race detector unless `relive races` has analysed the trace
    #[arg(long)]
    no_races: bool,
}

/// Writes the export and returns the exit status.
pub(crate) fn export(options: &ExportArgs) -> Result<u8> {
    let extension = options.output.extension().and_then(|extension| Format::from_str(extension.to_str()?, true).ok());
    let format = match options.format.or(extension) {
        None | Some(Format::Perfetto) => export::Format::Perfetto,
        Some(Format::Paje) => export::Format::Paje,
        Some(Format::Csv) => export::Format::Csv,
    };
    check_output(&options.output)?;
    let loaded = options.timeline.load(false)?;
    write_file(&options.output, |out| export::write(&loaded.timeline, &loaded.schedule, format, out))?;
    Ok(conclude(&loaded, &options.output, &options.timeline))
}

/// Writes the page and returns the exit status.
pub(crate) fn view(options: &ViewArgs) -> Result<u8> {
    options.output.as_deref().map(check_output).transpose()?;
    let loaded = options.timeline.load(!options.no_races)?;
    let named = options.timeline.trace.as_deref().filter(|path| path.file_name().is_some()).unwrap_or(&loaded.folder);
    let mut default = named.file_name().unwrap_or("trace".as_ref()).to_owned();
    let command = output::command(["relive", "export"].map(AsRef::as_ref).into_iter().chain([named.as_os_str()]));
    default.push(".html");
    let path = options.output.clone().unwrap_or(default.into());
    let from = options.from.map(|from| u64::try_from(from.as_nanos()).unwrap_or(u64::MAX));
    let command = command + " --format perfetto -o run.pftrace";
    write_file(&path, |out| page::write(&loaded.timeline, &loaded.schedule, from, &command, out))?;
    Ok(conclude(&loaded, &path, &options.timeline))
}

/// Refuses a path that cannot be written before the replay has taken its time.
fn check_output(path: &Path) -> Result<()> {
    if path.is_dir() {
        bail!("write {}: it is a folder; name a file", path.display());
    }
    match path.parent().filter(|parent| !parent.as_os_str().is_empty() && !parent.is_dir()) {
        Some(parent) => bail!("write {}: the folder {} does not exist", path.display(), parent.display()),
        None => Ok(()),
    }
}

/// Writes a regular file under another name first, so that a failure does not destroy an earlier one.
fn write_file(path: &Path, write: impl FnOnce(&mut BufWriter<Box<dyn Write>>) -> io::Result<()>) -> Result<()> {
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
        let written = File::create(&temporary).and_then(|file| write_to(Box::new(file)));
        written.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| _ = fs::remove_file(&temporary))
    };
    written.with_context(|| format!("write {}", path.display()))
}

/// Says what the file has and lacks, and returns the exit status.
fn conclude(loaded: &Loaded, path: &Path, options: &TimelineArgs) -> u8 {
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
