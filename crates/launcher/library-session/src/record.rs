//! Records one part: runs the command, and then trims its tapes and completes its manifest.

use crate::control::Control;
use crate::family::Family;
use crate::trace::TapeFile;
use crate::{LibraryError, command};
use relive_processes::binary_id;
use relive_processes::launch;
use relive_processes::launch::loading::{NotLoaded, loader_error};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, Woken};
use relive_processes::private_folder;
use relive_processes::program::Program;
use relive_processes::redact::Pattern;
use relive_store::printed::{self, Printed};
use relive_tape::control::{Failure, IS_CLOSED};
use relive_tape::header::{Ending, Kind, SUFFIX};
use relive_tape::{part_id, rpc};
use relive_trace::layout::FORMAT_VERSION;
use relive_trace::library::Part;
use relive_trace::manifest::Text;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// How often the launcher checks whether a process has reported a failure.
const TICK: Duration = Duration::from_millis(100);

/// What to record.
#[derive(Clone, Copy, Debug)]
pub struct RecordOptions<'a> {
    /// `argv`.
    pub command: &'a [OsString],
    /// The runtime to preload.
    pub runtime: &'a Path,
    /// The absolute path of the trace folder. It exists, and may hold other parts.
    pub folder: &'a Path,
    /// The name of the part.
    pub part: &'a str,
    /// The version of relive.
    pub version: &'a str,
    /// The variables whose values stay out of the trace.
    pub redacted: &'a [Pattern],
}

/// The result of a recording.
#[derive(Debug)]
pub struct Recorded {
    /// How the command ended.
    pub outcome: Outcome,
    /// The processes that used a library.
    pub processes: u64,
    /// How many of those processes were killed, or were still running when the command ended.
    pub unfinished: u64,
    /// The bytes of the tapes.
    pub bytes: u64,
    /// Requests that were served without an identifier.
    pub unrecorded: u64,
    /// Why the recording stopped early, if it did.
    pub stopped: Option<String>,
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |now| now.as_millis() as u64)
}

/// Records the command. On an error before the command's end, no file of the part remains.
///
/// # Errors
/// [`LibraryError`] if the command cannot start or be recorded, or if it uses none of the libraries.
pub fn record(options: &RecordOptions<'_>) -> Result<Recorded, LibraryError> {
    let mut part = describe(options)?;
    reserve(&part, options.folder)?;
    let discard = |part: &Part| {
        for file in tapes_of(part, options.folder) {
            let _ = fs::remove_file(options.folder.join(file.name));
        }
        let _ = fs::remove_file(part.path(options.folder));
    };
    let printed = Printed::new(options.folder, Some(options.part));
    let printed =
        printed.map_err(LibraryError::of("copy the output for", options.folder)).inspect_err(|_| discard(&part))?;
    let outcome = run(&mut part, options, printed.as_ref()).inspect_err(|_| discard(&part))?;
    let files = tapes_of(&part, options.folder);
    if files.is_empty() && part.stopped.is_none() {
        discard(&part);
        let path = options.command[0].clone().into();
        return Err(match Program::find(options.command).ok().and_then(|it| loader_error(&it, options.runtime)) {
            Some(why) => LibraryError::NotLoaded(NotLoaded { path, why }),
            None => LibraryError::NothingRecorded(path),
        });
    }
    trim(&files, options.folder);
    part.tapes = files.iter().map(|file| (file.name.clone(), file.checksum())).collect();
    if let Some(Err(cause)) = printed.map(|printed| printed.store()) {
        part.stopped.get_or_insert(format!("the checksums of its output cannot be written: {cause}"));
    }
    // On a full disk the unfinished manifest remains, and the trace is valid with it.
    if let Err(cause) = part.write(options.folder) {
        part.stopped.get_or_insert(format!("its manifest cannot be completed: {cause}"));
    }
    let of_kind = |kind| files.iter().filter(move |file| file.header.kind == kind);
    let records = of_kind(Kind::Processor).flat_map(|file| rpc::decode(&file.bytes[relive_tape::header::BYTES..]));
    Ok(Recorded {
        outcome,
        processes: of_kind(Kind::Process).count() as u64,
        unfinished: of_kind(Kind::Process).filter(|file| file.header.ending == Ending::Unknown).count() as u64,
        bytes: files.iter().map(|file| file.bytes.len() as u64).sum(),
        unrecorded: records.filter(|record| matches!(record, Ok(rpc::Record::Unrecorded(_)))).count() as u64,
        stopped: part.stopped,
    })
}

fn describe(options: &RecordOptions<'_>) -> Result<Part, LibraryError> {
    let is_redacted = |(name, _): &(OsString, OsString)| options.redacted.iter().any(|pattern| pattern.matches(name));
    let (redacted, kept): (Vec<_>, Vec<_>) = launch::own_environment().into_iter().partition(is_redacted);
    Ok(Part {
        format: FORMAT_VERSION,
        relive: options.version.to_owned(),
        name: options.part.to_owned(),
        command: options.command.iter().map(Text::from).collect(),
        environment: kept.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
        redacted: redacted.into_iter().map(|(name, _)| name.into()).collect(),
        folder: std::env::current_dir().map_err(LibraryError::of("find", "the working folder"))?.into(),
        host: binary_id::host().name,
        started_ms: now_ms(),
        ..Part::default()
    })
}

/// Reserves the part's name by creating its manifest exclusively, because other hosts may be writing to the folder.
fn reserve(part: &Part, folder: &Path) -> Result<(), LibraryError> {
    let entries = fs::read_dir(folder).map_err(LibraryError::of("read", folder))?.flatten();
    let is_of_part = |name: &str| {
        name.starts_with('.') || [SUFFIX, ".part.json"].iter().chain(&printed::FILES).any(|end| name.ends_with(end))
    };
    if !entries.into_iter().all(|entry| is_of_part(&entry.file_name().to_string_lossy())) {
        return Err(LibraryError::NotForParts(folder.to_owned()));
    }
    let path = part.path(folder);
    match File::create_new(&path) {
        Err(cause) if cause.kind() == io::ErrorKind::AlreadyExists => {
            Err(LibraryError::PartExists { folder: folder.to_owned(), name: part.name.clone() })
        }
        created => {
            let written = created.and_then(|_| part.write(folder)).inspect_err(|_| drop(fs::remove_file(&path)));
            written.map_err(LibraryError::of("write", &path))
        }
    }
}

/// Runs the command to its end, and notes that end in `part`.
fn run(part: &mut Part, options: &RecordOptions<'_>, printed: Option<&Printed>) -> Result<Outcome, LibraryError> {
    let program = Path::new(&options.command[0]);
    let control = Control::for_recording(options.folder)?;
    let held = BlockedSignals::new().map_err(LibraryError::of("start", program))?;
    let family = Family::new();
    let mut command = command::prepare(part, options.runtime, &control)?;
    if let Some(printed) = printed {
        printed.pass_to(&mut command);
    }
    let child = command::start(&mut command, &held)?;
    let outcome = loop {
        let woken = child.wait(&held, None, Some(TICK)).map_err(LibraryError::of("wait for", program))?;
        if let Some(reported) = control.reported().filter(|reported| reported.failure == Failure::Refused) {
            family.kill();
            return Err(LibraryError::Refused { action: "record", path: program.to_owned(), why: reported.message });
        }
        if let Woken::Ended(outcome) = woken {
            break outcome;
        }
    };
    control.set(IS_CLOSED, 1);
    held.to_forward();
    part.interrupted = held.termination_signal().map(|signal| signal as u8);
    part.stopped = control.reported().map(|reported| reported.message);
    part.ended_ms = Some(now_ms());
    part.outcome = Some(outcome.stored());
    Ok(outcome)
}

/// Reads the tapes of `part`. Files that do not parse are skipped, because other parts may still be writing theirs.
fn tapes_of(part: &Part, folder: &Path) -> Vec<TapeFile> {
    let files =
        TapeFile::names_in(folder).into_iter().flatten().filter_map(|name| TapeFile::read(folder, name).ok()?);
    files.filter(|file| file.header.part == part_id(&part.name)).collect()
}

/// Frees the space that the writers have reserved. A tape that keeps it is still valid.
fn trim(files: &[TapeFile], folder: &Path) {
    let has_exited =
        |file: &&TapeFile| file.header.kind == Kind::Process && matches!(file.header.ending, Ending::Exited(_));
    let exited: BTreeSet<u64> = files.iter().filter(has_exited).map(|file| file.header.id).collect();
    for file in files {
        let path = folder.join(&file.name);
        if exited.contains(&file.header.process) {
            let _ = File::options().write(true).open(&path).and_then(|tape| tape.set_len(file.bytes.len() as u64));
            continue;
        }
        // The process may still run and be in the middle of a record, so it keeps the old file.
        let _ = private_folder::replace(&path, &file.bytes);
    }
}
