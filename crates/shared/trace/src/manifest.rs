//! The manifest of a trace: command, environment, binaries, host, outcome, and the list of data files.
//!
//! The launcher writes it twice: unfinished when the recording starts, and complete when the recording has ended
//! normally. Only a complete manifest has the data files' checksums. The last member is a checksum of all the others,
//! so an edited argument or environment causes an error instead of a different execution.

mod rank;
mod syscall_level;
mod text;

use crate::Quirks;
use crate::error::{Fault, Problem, ReadError};
use crate::layout::{FORMAT_VERSION, READABLE};
pub use rank::{Processors, Rank};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
pub use syscall_level::SyscallLevel;
pub use text::Text;
use twox_hash::XxHash3_64;

/// File name of the manifest in the trace folder.
pub const MANIFEST: &str = "manifest.json";
/// Size limit for reading a manifest. Arguments and environment take at most 6 MiB.
const BYTES_MAX: u64 = 64 << 20;

/// The manifest of a recording.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "each is a member of the stored JSON object")]
pub struct Manifest {
    /// [`FORMAT_VERSION`] of the writer.
    pub format: u32,
    /// Version of relive that recorded.
    pub relive: String,
    /// The hash of the runtime that recorded, which tells builds of one version apart. Added in format 21.
    #[serde(default, skip_serializing_if = "is_default")]
    pub runtime: String,
    /// Whether the recording ended normally.
    pub state: State,
    /// The program, or the interpreter of a script.
    pub program: Binary,
    /// `argv`.
    pub command: Vec<Text>,
    /// The environment variables as (name, value), in order.
    pub environment: Vec<(Text, Text)>,
    /// The variables whose values are redacted and were not empty. Added in format 18.
    #[serde(default, skip_serializing_if = "is_default")]
    pub redacted: Vec<Text>,
    /// The inherited descriptors of files that only their owner may read, with the paths. Added in format 21.
    #[serde(default, skip_serializing_if = "is_default")]
    pub private_inputs: Vec<(u32, Text)>,
    /// Whether `relive pack` has blanked its secrets. A trace of any format may have this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scrubbed: bool,
    /// Working folder.
    pub folder: Text,
    /// The shared libraries that the program had loaded, including the dynamic loader.
    pub libraries: Vec<Binary>,
    /// The recording machine.
    pub host: Host,
    /// Address-space layout randomisation was off.
    pub fixed_layout: bool,
    /// Whether system calls and other inputs are recorded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub environment_recorded: bool,
    /// They are not, although the user did not ask for `--order-only`. Added in format 21.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inputs_left_out: bool,
    /// Which operations are ordered.
    #[serde(default, skip_serializing_if = "is_default")]
    pub level: Level,
    /// Whether relive chose the level. Added in format 16.
    #[serde(default, skip_serializing_if = "is_default")]
    pub level_chosen: bool,
    /// Which programs run at the syscall level. Added in format 17.
    #[serde(default, skip_serializing_if = "is_default")]
    pub syscall_level: SyscallLevel,
    /// How an adversarial schedule was made. Added in format 16.
    #[serde(default, skip_serializing_if = "is_default")]
    pub chaos: Option<Chaos>,
    /// Plain accesses that are ordered too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub accesses: Vec<Accesses>,
    /// What the address layout depends on, if relive chose the addresses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start: Option<Start>,
    /// The `cpuid` results. Each has six hexadecimal numbers: leaf, subleaf and four registers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cpuid: Vec<String>,
    /// Which rank of an MPI job this is. Added in format 16.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mpi: Option<Rank>,
    /// Start, in milliseconds since 1970 UTC.
    pub started_ms: u64,
    /// End, in milliseconds since 1970 UTC; absent while unfinished.
    pub ended_ms: Option<u64>,
    /// How the first process ended; absent while unfinished.
    pub outcome: Option<Outcome>,
    /// The data files; empty while unfinished.
    pub files: Vec<FileEntry>,
    /// The inputs files of the processes that have one; empty while unfinished.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inputs: Vec<FileEntry>,
    /// The snapshots, those of one process in the order of time. Added in format 18.
    #[serde(default, skip_serializing_if = "is_default")]
    pub snapshots: Vec<SnapshotEntry>,
    /// The microseconds at the start of the run that the trace leaves out. Added in format 18.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dropped_us: u64,
    /// How the process that the recorder started has ended, if the trace leaves it out. Added in format 19.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dropped_outcome: Option<Outcome>,
    /// Why the trace was saved while its recording went on. Added in format 19.
    #[serde(default, skip_serializing_if = "is_default")]
    pub saved_for: Option<SavedFor>,
    /// The processes that were still running when the recording ended. Added in format 16.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cut_off: Vec<CutOff>,
    /// How many processes ran without a data file. Added in format 16.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost_processes: u32,
    /// The waits of the recording that ended by a timeout: what was awaited, and how often. Added in format 17.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expired: Vec<(String, u32)>,
    /// How the recording may have changed the program's verdict. Added in format 20.
    #[serde(default, skip_serializing_if = "is_default")]
    pub interference: Vec<crate::interference::Interference>,
    /// Notes for the user, one sentence each, e.g. about children that were not recorded.
    pub notes: Vec<String>,
    /// Checksum of everything above; see [`Manifest::write`].
    checksum: String,
}

/// A process that outlived the first process. Its recording ends when the first process did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CutOff {
    /// Its process id.
    pub pid: u32,
    /// Its name, as `ps` showed it.
    pub name: String,
}

/// Where the description of a snapshot lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotEntry {
    /// Index of the process image.
    pub process: u32,
    /// The offset in its inputs file.
    pub offset: u64,
    /// The length.
    pub bytes: u64,
}

/// A recording with `--chaos`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Chaos {
    /// The seed.
    pub seed: u64,
    /// The name of the strategy that the seed selected.
    pub strategy: String,
    /// The most scheduling points that one process had.
    pub points: u64,
    /// The same by a hash of the process's arguments, for the later runs of a hunt.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub process_points: Vec<(u8, u64)>,
    /// Why the launcher killed the program, if it did.
    pub hang: Option<Hang>,
    /// `free` has overwritten its blocks.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub poisons: bool,
    /// The CPU time of the program and its launcher, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_us: Option<u64>,
    /// The program was still busy at its timeout.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub was_busy: bool,
    /// The program's clocks ran this many times more slowly than the kernel's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_divisor: Option<u32>,
}

/// How a program failed to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Hang {
    /// Every thread of a process waited for another one.
    Deadlock,
    /// It ran for too long.
    Timeout,
}

/// What the addresses of a program depend on, besides arguments and environment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Start {
    /// The path that was passed to `execve` (`AT_EXECFN`).
    pub name: Text,
    /// Its random bytes, `AT_RANDOM`, in hexadecimal.
    pub random: String,
    /// The soft `RLIMIT_STACK` in bytes; `None` if unlimited.
    pub stack: Option<u64>,
    /// The auxiliary vector entries that describe machine and user, as (type, value).
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "told")]
    pub auxv: Vec<(u64, u64)>,
    /// The signals that the program has inherited. Added in format 18.
    #[serde(default, skip_serializing_if = "is_default")]
    pub signals: Option<Signals>,
}

/// The state of signals that `execve` keeps. Each is a mask with bit 0 for signal 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Signals {
    /// The ignored signals.
    pub ignored: u64,
    /// The blocked signals.
    pub blocked: u64,
}

/// The ordered accesses in one program or library.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Accesses {
    /// The file's [`crate::accesses::key`] in hexadecimal.
    pub file: String,
    /// File offsets of the instructions, in ascending order.
    #[serde(rename = "places")]
    pub offsets: Vec<u64>,
}

/// What a recording orders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Synchronisation calls and, if the environment is recorded, synchronisation through the kernel.
    #[default]
    Sync,
    /// Atomic read-modify-write instructions as well.
    Atomics,
    /// Every context switch as well, in the processes that have a schedule. Added in format 16.
    Serial,
}

/// Whether a recording ended normally.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The recording is still running, or its launcher was killed.
    Unfinished,
    /// The recording has ended, and the data files are final.
    Complete,
}

/// Why a trace was made of a ring of `--keep-last` whose recording went on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SavedFor {
    /// The user has run `relive save`.
    Request,
    /// A process got a crash signal, and did not recover.
    Crash,
    /// All threads of a process waited for each other.
    Deadlock,
}

/// A program or library.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Binary {
    /// Absolute path.
    pub path: Text,
    /// Its build-id in hexadecimal, if it has one.
    pub build_id: Option<String>,
    /// Size of the file.
    pub bytes: u64,
    /// XXH3 of the file in hexadecimal. It detects changes in place, which leave the build-id as it is.
    pub checksum: Option<String>,
}

/// The recording machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Host {
    /// Its name.
    pub name: String,
    /// Kernel release.
    pub kernel: String,
    /// Processor model.
    pub processor: String,
    /// Logical processors.
    pub processors: u32,
    /// Processor features, as in `/proc/cpuinfo`, sorted.
    pub features: Vec<String>,
}

/// How the first process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It exited with this code.
    Exited(u8),
    /// This signal killed it.
    Killed(u8),
}

/// A data file of a complete recording.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileEntry {
    /// Index of the process image.
    pub process: u32,
    /// Size of the file.
    pub bytes: u64,
    /// [`crate::reader::checksum`] of the file, 16 hexadecimal digits.
    pub checksum: String,
}

impl FileEntry {
    /// The entry for a data file of `bytes` bytes with this checksum.
    pub fn new(process: u32, bytes: u64, checksum: u64) -> Self {
        Self { process, bytes, checksum: hexadecimal(checksum) }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Creates or truncates a file and gives it mode 0600, regardless of the umask.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    Ok(file)
}

fn no_manifest(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn hexadecimal(sum: u64) -> String {
    format!("{sum:016x}")
}

/// Just the member that holds the format version.
#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

fn invalid_json(name: &Path, error: &serde_json::Error) -> ReadError {
    let problem = if error.is_eof() { Problem::Truncated } else { Fault::Manifest(error.to_string()).into() };
    ReadError::new(name, None, problem)
}

/// Parses a JSON file of a trace. Its member `format` is checked first, because another format may have other members.
pub(crate) fn parse_versioned<T: DeserializeOwned>(bytes: &[u8], name: &Path) -> Result<T, ReadError> {
    let invalid = |error| invalid_json(name, &error);
    match serde_json::from_slice::<Versioned>(bytes).map_err(invalid)?.format {
        version if READABLE.contains(&version) => serde_json::from_slice(bytes).map_err(invalid),
        0 => Err(ReadError::new(name, None, Fault::Manifest("format 0".to_owned()).into())),
        found => Err(ReadError::new(name, None, Problem::unreadable_format(found))),
    }
}

impl Manifest {
    /// Whether the user has asked for a trace without inputs. Before format 21 that is assumed of every such trace.
    pub fn is_order_only(&self) -> bool {
        !self.environment_recorded && !self.inputs_left_out
    }

    /// Whether this is the trace of an MPI rank with inputs that also has what an order trace has.
    pub fn holds_order(&self) -> bool {
        self.mpi.as_ref().is_some_and(|rank| rank.holds_order)
    }

    /// What the trace's format does differently from the current one.
    pub fn quirks(&self) -> Quirks {
        Quirks::of(self.format)
    }

    /// Creates the unfinished manifest for a new recording of `program`.
    pub fn new(relive: &str, program: Binary, command: Vec<Text>, folder: Text) -> Self {
        Self {
            format: FORMAT_VERSION,
            relive: relive.to_owned(),
            state: State::Unfinished,
            program,
            command,
            environment: Vec::new(),
            runtime: String::new(),
            redacted: Vec::new(),
            private_inputs: Vec::new(),
            scrubbed: false,
            folder,
            libraries: Vec::new(),
            host: Host::default(),
            fixed_layout: false,
            environment_recorded: false,
            inputs_left_out: false,
            level: Level::Sync,
            level_chosen: false,
            syscall_level: SyscallLevel::Never,
            chaos: None,
            accesses: Vec::new(),
            start: None,
            cpuid: Vec::new(),
            mpi: None,
            started_ms: 0,
            ended_ms: None,
            outcome: None,
            files: Vec::new(),
            inputs: Vec::new(),
            snapshots: Vec::new(),
            dropped_us: 0,
            dropped_outcome: None,
            saved_for: None,
            cut_off: Vec::new(),
            lost_processes: 0,
            expired: Vec::new(),
            interference: Vec::new(),
            notes: Vec::new(),
            checksum: String::new(),
        }
    }

    /// Reads the manifest of the trace in `folder`.
    ///
    /// # Errors
    /// [`ReadError`]: not a trace, a newer version, or corrupt.
    pub fn read(folder: &Path) -> Result<Self, ReadError> {
        let path = folder.join(MANIFEST);
        let mut bytes = Vec::new();
        match File::open(&path) {
            Ok(file) => file.take(BYTES_MAX).read_to_end(&mut bytes).map_err(|error| ReadError::io(&path, error))?,
            Err(error) if no_manifest(&error) && folder.exists() => {
                return Err(ReadError::new(folder, None, Problem::NotATrace));
            }
            Err(error) => return Err(ReadError::io(folder, error)),
        };
        Self::parse(&bytes, &path)
    }

    /// Parses a manifest. `name` is used in errors.
    ///
    /// # Errors
    /// As [`Manifest::read`].
    pub fn parse(bytes: &[u8], name: &Path) -> Result<Self, ReadError> {
        let manifest: Self = parse_versioned(bytes, name)?;
        if manifest.checksum != manifest.compute_checksum().map_err(|error| invalid_json(name, &error))? {
            return Err(ReadError::new(name, None, Fault::Checksum.into()));
        }
        Ok(manifest)
    }

    /// Updates the checksum and returns the manifest as JSON.
    ///
    /// # Errors
    /// None in practice: this structure always serialises.
    pub fn to_json(&mut self) -> serde_json::Result<String> {
        self.checksum = self.compute_checksum()?;
        let mut json = serde_json::to_string_pretty(self)?;
        json.push('\n');
        Ok(json)
    }

    /// Writes the manifest into `folder`, atomically replacing an earlier one.
    ///
    /// # Errors
    /// Any I/O error; the earlier manifest then stays.
    pub fn write(&mut self, folder: &Path) -> io::Result<()> {
        let json = self.to_json()?;
        let temporary = folder.join(".manifest.json.new");
        create_private(&temporary)?.write_all(json.as_bytes())?;
        fs::rename(&temporary, folder.join(MANIFEST)).inspect_err(|_| {
            let _ = fs::remove_file(&temporary);
        })
    }

    /// Hashes the compact JSON with an empty checksum, so that white space between values does not matter.
    fn compute_checksum(&self) -> serde_json::Result<String> {
        let bare = Self { checksum: String::new(), ..self.clone() };
        let json = serde_json::to_vec(&bare)?;
        Ok(hexadecimal(XxHash3_64::oneshot(&json)))
    }
}
