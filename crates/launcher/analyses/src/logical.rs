//! Connects a replay with `relive-languages`: the logical threads at the present moment, and at the end of a hang.

pub mod exit;
mod holders;

use relive_checkpoints::EngineError;
use relive_checkpoints::core_file::{self, Identity};
use relive_checkpoints::halt::Halt;
use relive_checkpoints::inspector::{Inspector, Sought, Step};
use relive_checkpoints::memory::Memory;
use relive_checkpoints::threads::{PRESERVED, Thread};
use relive_debuginfo::names::Frame;
use relive_debuginfo::stacks::RawModule;
use relive_languages::{Halted, Image, Language, LogicalThread, NativeThread, Process, Region};
use relive_languages::{Runtime, Unreadable, Wait};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::maps::Mapping;
use relive_session::replay::Replayer;
use relive_sys::linux::syscall::number::GETTID;
use relive_timeline::locks::Unfinished;
use relive_trace::control::debugger::{FIRST_FIXED_TID, Moment};
use relive_trace::record::Record;
use relive_trace::recording::Recording;
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// The search for the holders of locks may take as long as the replay, plus this. After that the holders silently stay
/// unknown, and the hang may be undecided.
const HOLDERS_MARGIN: Duration = Duration::from_secs(10);

/// Why the logical threads of a process are unknown.
#[derive(Debug, thiserror::Error)]
pub enum LogicalError {
    /// The replay has failed.
    #[error("the threads of the program's language are unknown: {0}")]
    Engine(#[from] EngineError),
    /// The runtime cannot be read.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

/// Restricts the replay to what process `number` needs.
///
/// # Errors
/// If the trace has no such process.
pub fn for_process(replayer: Replayer, number: u32) -> Result<Replayer, EngineError> {
    Ok(if replayer.recording().process_count() > 1 { replayer.debugging(number)? } else { replayer })
}

/// The mappings of code from files, with the paths that they had in the recording.
pub fn code_of(replayer: &Replayer, mappings: &[Mapping]) -> Vec<RawModule> {
    let recorded = replayer.recorded();
    let module = |mapping: &Mapping| RawModule {
        recorded: recorded.path(&mapping.path).map(|path| path.to_string_lossy().into_owned()),
        ..mapping.module()
    };
    mappings.iter().filter(|it| it.is_file() && it.is_executable()).map(module).collect()
}

/// The ids that a core file gives to the threads of `halt`. Those that libc has in such a replay suit gdb. But `jhsdb` knows
/// a thread by what `gettid` has returned to it.
pub(crate) fn identity(recording: &Recording, halt: &Halt) -> Identity {
    let process = halt.threads.first().and_then(|thread| recording.process_of(thread.index));
    // At the syscall level libc has the recorded ids, and a record of `gettid` names a new thread.
    let is_preloaded = process.is_none_or(|process| !recording.is_at_syscall_level(process.index));
    let has_java = is_preloaded && halt.memory.file_named(relive_languages::JAVA_LIBRARY).is_some();
    let asked = |index: u32| {
        recording.thread(index)?.entries().find_map(|entry| match entry.record {
            Record::Call { number, result, .. } if usize::from(number) == GETTID => result.try_into().ok(),
            _ => None,
        })
    };
    let id = |index: u32| {
        if has_java { asked(index) } else { None }
            .or_else(|| id_in_glibc(halt, index))
            .unwrap_or(FIRST_FIXED_TID + index)
    };
    Identity {
        command: String::new(),
        thread_ids: halt.threads.iter().map(|thread| id(thread.index)).collect(),
        pid: id(process.map_or(0, |process| process.main_thread)),
    }
}

/// The id by which a debugger matches the thread with glibc's list. At the syscall level it is the recorded one.
fn id_in_glibc(halt: &Halt, index: u32) -> Option<u32> {
    /// The offset of `tid` in `struct pthread`, whose first and third words point to itself.
    const TID: u64 = 0x2d0;
    let base = halt.threads.iter().find(|thread| thread.index == index)?.fs_base;
    let [first, _, third, fourth] = halt.memory.words(base)?;
    // musl has its list of threads in the third and the fourth word.
    let is_of_glibc = first == base && third == base && fourth != base;
    let is_shared = halt.threads.iter().any(|other| other.fs_base == base && other.index != index);
    let [word] = halt.memory.words(base + TID)?;
    Some(word as u32).filter(|&id| is_of_glibc && !is_shared && id != 0)
}

struct View<'a> {
    replayer: &'a Replayer,
    halt: &'a Halt,
}

impl Halted for View<'_> {
    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        self.halt.memory.read(address, into)
    }

    fn regions(&self) -> Vec<Region> {
        let data = self.halt.mappings.iter().filter(|it| it.is_readable() && !it.is_executable());
        data.map(|it| Region { range: it.range.clone(), is_writable: it.is_writable() }).collect()
    }

    fn program(&self) -> Option<&Path> {
        self.halt.program()
    }

    fn write_core(&self, path: &Path) -> io::Result<()> {
        core_file::write(self.halt, &identity(self.replayer.recording(), self.halt), &[], &File::create_new(path)?)
    }

    fn start_tool(&self, tool: &mut Command, home: &Path, scratch: &Path) -> io::Result<Child> {
        self.replayer.start_tool(tool, home, scratch)
    }
}

/// A process of which nothing has been looked up, because that takes longer than a few reads.
struct OnlyMemory<'a>(&'a Memory);

impl Halted for OnlyMemory<'_> {
    fn read(&self, address: u64, into: &mut [u8]) -> usize {
        self.0.read(address, into)
    }
}

impl View<'_> {
    fn native(&self, thread: &Thread) -> NativeThread {
        NativeThread {
            name: format!("thread {}", self.replayer.recording().name(thread.index)),
            registers: PRESERVED.map(|index| thread.context[index]),
            fs_base: thread.fs_base,
            ..NativeThread::default()
        }
    }
}

/// Reads the logical threads of one process, at any of its moments.
pub struct Reader<'a> {
    replayer: &'a Replayer,
    image: Image,
    runtime: Runtime,
}

#[expect(clippy::missing_errors_doc, reason = "each fails if the halted process cannot be read")]
impl<'a> Reader<'a> {
    /// Finds the runtime that the process has now. `None` if it has none.
    pub fn find(replayer: &'a Replayer, inspector: &mut Inspector<'_>) -> Result<Option<Self>, LogicalError> {
        let halt = inspector.halt()?;
        let image = Image::new(code_of(replayer, &halt.mappings));
        let process = Process { halted: &View { replayer, halt: &halt }, image: &image, threads: &[] };
        Ok(Runtime::find(&process)?.map(|runtime| Self { replayer, image, runtime }))
    }

    /// See [`Runtime::goroutine_id_offset`].
    pub fn goroutine_id_offset(&self) -> Option<u64> {
        self.runtime.goroutine_id_offset()
    }

    /// Whether a thread's stack or name may differ from the native one.
    pub fn has_own_frames(&self) -> bool {
        matches!(self.runtime.language(), Language::Go | Language::Python | Language::JavaScript)
    }

    /// The logical thread that runs at the present moment.
    pub fn running(&self, inspector: &mut Inspector<'_>) -> Result<LogicalThread, EngineError> {
        let halt = inspector.halt()?;
        let view = View { replayer: self.replayer, halt: &halt };
        let thread = view.native(halt.threads.first().ok_or(EngineError::Unrepeatable)?);
        Ok(self.runtime.running_on(&Process { halted: &view, image: &self.image, threads: &[] }, &thread))
    }

    /// The user's line that the interpreter executes at `step`, which is the present.
    pub fn interpreted_line(&self, inspector: &mut Inspector<'_>, step: &Step) -> Result<Option<Frame>, EngineError> {
        let process = Process { halted: &OnlyMemory(inspector.memory()?), image: &self.image, threads: &[] };
        Ok(self.runtime.interpreted_line(&process, &NativeThread { fs_base: step.fs_base, ..NativeThread::default() }))
    }

    /// The interpreter's frames at `step`, which is the present. No native frame is unwound.
    pub fn interpreted_stack(&self, inspector: &mut Inspector<'_>, step: &Step) -> Result<Vec<Frame>, EngineError> {
        let process = Process { halted: &OnlyMemory(inspector.memory()?), image: &self.image, threads: &[] };
        Ok(self.runtime.running_on(&process, &NativeThread { fs_base: step.fs_base, ..NativeThread::default() }).stack)
    }

    /// All logical threads at the present moment, without the futexes on which they wait.
    pub fn present_threads(&self, inspector: &mut Inspector<'_>) -> Result<Vec<LogicalThread>, LogicalError> {
        self.all(inspector, None, &[])
    }

    /// All logical threads at the present moment. `last` has the native ones at the end, of which `process` has the waits.
    fn all(
        &self,
        inspector: &mut Inspector<'_>,
        process: Option<&Unfinished>,
        last: &[Thread],
    ) -> Result<Vec<LogicalThread>, LogicalError> {
        let mut halt = inspector.halt()?;
        halt.threads.sort_by_key(|thread| thread.index);
        let view = View { replayer: self.replayer, halt: &halt };
        let mut threads = Vec::new();
        for (thread, id) in halt.threads.iter().zip(identity(self.replayer.recording(), &halt).thread_ids) {
            let mut native = NativeThread { id, ..view.native(thread) };
            let stays = last.iter().any(|it| it.index == thread.index && view.native(it).registers == native.registers);
            if stays && let Some(awaited) = process.and_then(|process| process.awaited.get(&native.name)) {
                native.awaited = Some(awaited.address);
                native.is_timed = awaited.is_timed;
            }
            threads.push(native);
        }
        Ok(self.runtime.threads(&Process { halted: &view, image: &self.image, threads: &threads })?)
    }

    /// Goes back from the `end` of a process to before its runtime has destroyed threads and tasks. Returns that moment.
    fn go_before_shutdown(&self, inspector: &mut Inspector<'_>, end: Moment) -> Result<Moment, EngineError> {
        let process = Process { halted: &OnlyMemory(inspector.memory()?), image: &self.image, threads: &[] };
        let instructions = self.runtime.shutdown_functions(&process);
        if instructions.is_empty() {
            return Ok(end);
        }
        let hit = inspector.last_hit(&Sought { instructions, ..Sought::default() }, end)?;
        Ok(inspector.go_to(hit.map_or(end, |hit| hit.stop.at))?.at)
    }
}

/// The logical threads of `process` where its recording ends. `None` if it has only native ones.
///
/// # Errors
/// [`LogicalError`] if the replay fails, or relive cannot read the runtime.
pub fn at_end(replayer: Replayer, process: &Unfinished) -> Result<Option<Vec<LogicalThread>>, LogicalError> {
    let replayer = for_process(replayer, process.number)?;
    let mut threads = own_threads_at_end(&replayer, process)?;
    holders::add_inherited(replayer, process.number, threads.as_deref_mut().unwrap_or_default())?;
    Ok(threads)
}

fn own_threads_at_end(replayer: &Replayer, process: &Unfinished) -> Result<Option<Vec<LogicalThread>>, LogicalError> {
    let blocked = BlockedSignals::new().map_err(EngineError::from)?;
    let started = Instant::now();
    let mut ignore = |_| {};
    let mut inspector = Inspector::start(replayer, &blocked, process.number, &mut ignore)?;
    let mut end = inspector.go_to_end()?;
    // The replay may have passed the signal with which another process has killed this one.
    if inspector.memory().is_err() {
        inspector.go_to(end)?;
    }
    let replayed = started.elapsed();
    let Some(reader) = Reader::find(replayer, &mut inspector)? else { return Ok(None) };
    let last = inspector.halt()?.threads;
    let very_end = end;
    if process.has_ended {
        end = reader.go_before_shutdown(&mut inspector, end)?;
    }
    let mut threads = reader.all(&mut inspector, Some(process), &last)?;
    if end < very_end {
        // The thread that runs here may have finished by the end, so the events do not show that it goes on.
        threads.push(LogicalThread { wait: Wait::Exits, ..LogicalThread::driver() });
    }
    inspector.deadline = Some(Instant::now() + replayed + HOLDERS_MARGIN);
    reader.add_holders(&mut inspector, &mut threads, end)?;
    Ok(Some(threads))
}
