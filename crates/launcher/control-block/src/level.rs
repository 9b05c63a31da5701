//! `--level auto`: decides for each recorded process whether it comes under the serial scheduler.
//!
//! A process asks when it is about to create its first thread, or has mapped shared memory. By then it has loaded the
//! libraries that matter, and it makes no difference which script or test runner has started it. A rare failure gives
//! no second chance, so anything that the sync level does not order decides for the serial level.

mod binary;
mod flags;
mod rank;

pub use rank::may_have_openmp_teams;

use relive_processes::launch::Runtime;
use relive_processes::procfs;
use relive_processes::program_names::Kind;
use relive_processes::{maps, restrictions};
use relive_store::saved_files::Executable;
use relive_trace::accesses;
use relive_trace::control::rank::{Rank, option};
use relive_trace::control::scheduler::answer;
use relive_trace::control::{Control, IN_USE, flag};
use rustix::thread::futex;
use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::time::SystemTime;

/// The executables, and the libraries, that decide for the serial level by their names.
const PROGRAMS: &[(Kind, Reason)] =
    &[(Kind::Python, Reason::Python), (Kind::Node, Reason::Node), (Kind::Racy, Reason::KnownRace)];
const RUNTIMES: &[(Kind, Reason)] = &[
    (Kind::OpenMpLibrary, Reason::OpenMp),
    (Kind::JavaLibrary, Reason::Java),
    (Kind::PythonLibrary, Reason::Python),
    (Kind::NodeLibrary, Reason::Node),
];

/// Why a process needs the serial level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Rust's locks and channels are made of atomics and futexes.
    Rust,
    /// So are the constructs of OpenMP.
    OpenMp,
    /// Python's threads ask each other for the interpreter lock through an atomic variable.
    Python,
    /// An MPI rank in Python may import modules with thread pools after `MPI_Init`.
    PythonRank,
    /// The threads of `OpenBLAS` spin on plain variables.
    OpenBlas,
    /// A garbage collector stops the other threads with signals, and scans their stacks.
    Collector,
    /// The Java virtual machine.
    Java,
    /// Node.js.
    Node,
    /// The program or a library calls `futex` itself.
    Futexes,
    /// The program or a library has atomic instructions.
    Atomics,
    /// The program or a library uses the futures, atomic waits or shared pointers of a C++ library.
    Futures,
    /// The debug information of the program or a library has this `volatile` or atomic variable.
    SharedFlag(String),
    /// The process has started a timer, and the debug information of its program has this `volatile` or atomic variable.
    TimerFlag(String),
    /// The process has shared, writable memory, or calls functions that create it.
    SharedMemory,
    /// The program is known to have a data race that changes its run.
    KnownRace,
    /// The replay of an earlier, parallel recording of the program diverged.
    Diverged,
}

impl Reason {
    /// Whether the atomics level could order what this reason is about.
    fn is_atomics(&self) -> bool {
        matches!(self, Self::Rust | Self::OpenMp | Self::Futexes | Self::Atomics | Self::Futures | Self::SharedFlag(_))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rust => "has threads and Rust code",
            Self::OpenMp => "uses OpenMP",
            Self::Python => "is Python with threads",
            Self::PythonRank => "is Python, whose modules may start threads",
            Self::OpenBlas => "uses OpenBLAS",
            Self::Collector => "has threads and a garbage collector",
            Self::Java => "is a Java virtual machine",
            Self::Node => "is Node.js",
            Self::Futexes => "makes its own futex calls",
            Self::Atomics => "has threads and atomic instructions",
            Self::Futures => "uses C++ futures, atomic waits or shared pointers",
            Self::SharedFlag(name) => {
                return write!(f, "has threads that can share the volatile or atomic variable {}", name.escape_debug());
            }
            Self::TimerFlag(name) => {
                return write!(
                    f,
                    "has a timer, whose handler can set the volatile or atomic variable {}",
                    name.escape_debug()
                );
            }
            Self::SharedMemory => "uses shared memory",
            Self::KnownRace => "is known to have a data race",
            Self::Diverged => "did not replay from an earlier recording at the sync level",
        })
    }
}

/// The level that was chosen for a process with threads, or for one that needs the serial level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The process's executable.
    pub program: PathBuf,
    /// `None` for the sync level.
    pub serial: Option<Reason>,
    /// The process's code files, if it is serial only because of synchronisation that the atomics level orders.
    pub for_atomics: Vec<PathBuf>,
}

impl Choice {
    fn new(program: PathBuf, serial: Option<Reason>) -> Self {
        Self { program, serial, for_atomics: Vec::new() }
    }
}

/// The programs whose parallel recordings have diverged. Each has an empty file in the user's cache.
#[derive(Clone, Debug)]
pub struct DivergedPrograms(PathBuf);

impl DivergedPrograms {
    /// The list in the cache that holds `runtime`.
    pub fn of(runtime: &Runtime) -> Self {
        Self(runtime.cache().to_owned())
    }

    fn file(&self, program: &Path) -> PathBuf {
        let path = fs::canonicalize(program).unwrap_or_else(|_| program.to_owned());
        self.0.join(format!("serial-{:016x}", accesses::key(0, path.as_os_str().as_bytes())))
    }

    /// Makes later recordings of the executable `program` serial.
    ///
    /// # Errors
    /// If the cache cannot be written.
    pub fn add(&self, program: &Path) -> io::Result<()> {
        fs::write(self.file(program), [])
    }
}

/// Answers the questions of one recording.
#[derive(Debug)]
pub struct Chooser {
    runtime: Runtime,
    /// The trace.
    folder: PathBuf,
    /// What each file that was examined says.
    files: Mutex<BTreeMap<FileVersion, Option<Reason>>>,
    /// The first choice of the serial level, or else the first choice.
    choice: Mutex<Option<Choice>>,
}

impl Chooser {
    /// Prepares for the recording in `folder`.
    pub fn new(runtime: &Runtime, folder: &Path) -> Self {
        Self { runtime: runtime.clone(), folder: folder.to_owned(), files: Mutex::default(), choice: Mutex::default() }
    }

    /// The choice that the user should hear of, if any process has asked.
    pub fn choice(&self) -> Option<Choice> {
        self.choice.lock().ok()?.clone()
    }

    /// Answers the pending question, if there is one.
    pub fn answer(&self, control: &Control) {
        let (scheduler, is_rank) = (&control.scheduler, control.flags & flag::MPI != 0);
        let asked = scheduler.question.load(Acquire);
        let (pid, kind) = (asked >> answer::BITS, asked % (1 << answer::BITS));
        if pid == 0 || !matches!(kind, answer::FIRST_THREAD | answer::NO_THREAD | answer::TIMER | answer::SHARED_MEMORY)
        {
            return;
        }
        let slots = control.processes.iter().filter(|slot| slot.state.load(Acquire) == IN_USE);
        let image = slots.filter(|slot| slot.pid.load(Acquire) == pid).map(|slot| slot.process.load(Acquire)).max();
        let files = self.files_of(image.unwrap_or(u32::MAX), pid);
        let has_threads = kind == answer::FIRST_THREAD;
        let mut choice = match control.rank.options.load(Acquire) & option::HOLDS_ORDER {
            _ if !is_rank => self.choose(&files, has_threads),
            0 => rank::choose_before_init(&files),
            _ if has_threads => rank::choose_at_first_thread(&files, &control.rank),
            _ => None,
        };
        if is_rank && has_threads && choice.is_none() && self.doubts_threads(&files, &control.rank, pid) {
            control.rank.doubts_threads.store(1, Release);
        }
        if kind == answer::TIMER && choice.is_none() && !is_rank {
            choice = self.choose_for_timer(&files);
        }
        if kind == answer::SHARED_MEMORY && !is_rank {
            choice = Some(Choice::new(files.first().cloned().unwrap_or_default(), Some(Reason::SharedMemory)));
        }
        if let Some(choice) = choice.as_mut().filter(|choice| is_git_grep(&choice.program, pid)) {
            choice.serial = Some(Reason::KnownRace);
        }
        if let Some(choice) =
            choice.as_mut().filter(|it| !is_rank && it.serial.as_ref().is_some_and(Reason::is_atomics))
        {
            choice.for_atomics = files;
        }
        let is_serial = choice.as_ref().is_some_and(|choice| choice.serial.is_some());
        if let Some(Choice { program, serial, .. }) = &choice {
            match serial {
                Some(reason) => log::debug!("level serial for pid {pid}, because {} {reason}", program.display()),
                None => log::debug!("level sync for pid {pid}, {}", program.display()),
            }
        }
        if let Ok(mut first) = self.choice.lock()
            && first.as_ref().is_none_or(|first| first.serial.is_none() && is_serial)
        {
            *first = choice;
        }
        // Without the translator the process would not run properly. The recording is refused once it has ended.
        let is_serial = is_serial && restrictions::check_translator().is_ok();
        let given = pid << answer::BITS | if is_serial { answer::SERIAL } else { answer::PARALLEL };
        let _ = scheduler.question.compare_exchange(asked, given, AcqRel, Acquire);
        let _ = futex::wake(&scheduler.question, futex::Flags::empty(), i32::MAX as u32);
    }

    /// The files from which a process has mapped code, without relive's own. The executable comes first.
    fn files_of(&self, image: u32, pid: u32) -> Vec<PathBuf> {
        let mut files = maps::code_files(pid, &[&self.runtime.library, &self.runtime.starter]);
        if let Some(program) = Executable::of(&self.folder, image, pid) {
            files.sort_by_key(|file| *file != program.mapped);
        }
        files
    }

    /// A loop may poll a flag that the timer's handler sets. The sync level would have to find the right round by comparing
    /// registers, which makes a replay many times slower than its recording.
    fn choose_for_timer(&self, files: &[PathBuf]) -> Option<Choice> {
        let program = files.first()?;
        let flag = flags::shared_in(program, true, self.runtime.cache())?;
        Some(Choice::new(program.clone(), Some(Reason::TimerFlag(flag))))
    }

    /// Chooses for a process whose executable is the first of `files`.
    fn choose(&self, files: &[PathBuf], has_threads: bool) -> Option<Choice> {
        let program = files.first()?.clone();
        if DivergedPrograms::of(&self.runtime).file(&program).exists() {
            return Some(Choice::new(program, Some(Reason::Diverged)));
        }
        if !has_threads {
            return None;
        }
        if let Some(reason) = reason_by_name(&program, files) {
            return Some(Choice::new(program, Some(reason)));
        }
        Some(Choice::new(program, self.reason_in_code(files)))
    }

    /// Whether the parallel threads of a rank's default recording may do what the sync level does not order.
    fn doubts_threads(&self, files: &[PathBuf], rank: &Rank, pid: u32) -> bool {
        let own = rank::files_of_own_threads(files, rank, pid);
        let is_unknown =
            |file: &PathBuf| !Kind::SystemLibrary.includes(name(file)) && !binary::has_debug_information(file);
        own.iter().any(is_unknown) || self.reason_in_code(&own).is_some()
    }

    /// What the contents of `files` say. The first is the executable.
    fn reason_in_code(&self, files: &[PathBuf]) -> Option<Reason> {
        let program = files.first()?;
        let mut known = self.files.lock().ok()?;
        let own: Vec<_> =
            files.iter().filter(|&file| file == program || !Kind::SystemLibrary.includes(name(file))).collect();
        let by_code =
            own.iter().find_map(|file| known.entry(version(file)).or_insert_with(|| binary::reason_in(file)).clone());
        // Debug information takes longest to read, so it comes last.
        by_code.or_else(|| {
            own.iter().find_map(|file| flags::shared_in(file, false, self.runtime.cache())).map(Reason::SharedFlag)
        })
    }
}

/// A path and a modification time, because a build may replace a binary during the recording.
type FileVersion = (PathBuf, Option<SystemTime>);

fn version(file: &Path) -> FileVersion {
    (file.to_owned(), fs::metadata(file).and_then(|file| file.modified()).ok())
}

fn name(file: &Path) -> &str {
    file.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn reason_by_name(program: &Path, files: &[PathBuf]) -> Option<Reason> {
    let find = |reasons: &[(Kind, Reason)], file: &Path| {
        reasons.iter().find(|(kind, _)| kind.includes(name(file))).map(|(_, reason)| reason.clone())
    };
    find(PROGRAMS, program).or_else(|| files.iter().find_map(|file| find(RUNTIMES, file)))
}

fn is_git_grep(program: &Path, pid: u32) -> bool {
    if !Kind::RacyInGrep.includes(name(program)) {
        return false;
    }
    let arguments = fs::read(procfs::path(pid, "cmdline")).unwrap_or_default();
    arguments.split(|&byte| byte == 0).any(|argument| argument == b"grep")
}

#[cfg(test)]
mod tests {
    use super::{Chooser, DivergedPrograms, Reason};
    use relive_processes::launch::Runtime;
    use std::path::PathBuf;

    #[test]
    fn a_process_is_serial_because_of_its_files_or_of_an_earlier_divergence() {
        let cache = tempfile::tempdir().unwrap();
        let runtime = Runtime { library: cache.path().join("preload.so"), starter: cache.path().join("start") };
        let chooser = Chooser::new(&runtime, cache.path());
        let choose = |files: &[&str], has_threads| {
            let files: Vec<PathBuf> = files.iter().map(PathBuf::from).collect();
            chooser.choose(&files, has_threads).map(|choice| choice.serial)
        };
        assert_eq!(choose(&["/bin/true", "/lib/libc.so.6"], true), Some(None));
        assert_eq!(choose(&["/bin/true", "/lib/libgomp.so.1.0.0"], true), Some(Some(Reason::OpenMp)));
        assert_eq!(choose(&["/usr/bin/python3.11"], true), Some(Some(Reason::Python)));
        assert_eq!(choose(&["/usr/bin/python3.11"], false), None);
        assert_eq!(choose(&["/usr/bin/node_exporter"], true), Some(None));
        DivergedPrograms::of(&runtime).add("/bin/true".as_ref()).unwrap();
        assert_eq!(choose(&["/bin/true"], false), Some(Some(Reason::Diverged)));
        let own = chooser.choose(&chooser.files_of(0, std::process::id()), true).unwrap();
        assert_eq!((own.program, own.serial), (std::env::current_exe().unwrap(), Some(Reason::Rust)));
    }
}
