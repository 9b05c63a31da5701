//! Creates and initialises the control block, the memfd that the launcher shares with the runtime.
//!
//! This is the only unsafe code in the crate: the memfd is mapped and viewed as a [`Control`] followed by
//! [`TurnSlot`]s. Their non-atomic fields are written through the file before the program starts, and the launcher
//! never reads them back.

mod members;
mod snapshot;

pub use members::Members;
use relive_binaries::ordered_accesses::OrderedAccesses;
use relive_processes::procfs;
use relive_processes::redact::{self, Pattern};
use relive_store::file_store::FileStore;
use relive_sys::image::address_map::RECORDED_AUXV;
use relive_trace::control::{
    AUXV_ENTRIES_MAX, CONTROL_MAGIC, CPUID_LEAVES, Control, FOLDER_BYTES_MAX, PATTERN_BYTES_MAX, SHARED_FILE_BYTES,
    SHARED_FILES, STOPS, Stop, TurnSlot, mode,
};
use relive_trace::layout::FORMAT_VERSION;
use relive_trace::saved_files::ENTRY_WORDS;
use rustix::fs::{MemfdFlags, SealFlags};
pub use snapshot::Snapshot;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufWriter, Seek, SeekFrom, Write};
use std::iter;
use std::mem::offset_of;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The initial contents of a control block.
#[derive(Clone, Copy, Debug)]
pub struct Setup<'a> {
    /// One of `control::mode`.
    pub mode: u32,
    /// Bits of `control::flag`.
    pub flags: u32,
    /// The folder in which the runtime writes: the trace folder, or the folder for a derived order.
    pub folder: &'a Path,
    /// The trace folder.
    pub source: &'a Path,
    /// The number of recorded threads (replay only).
    pub thread_count: u32,
    /// The size of the plan in bytes (replay only).
    pub plan_bytes: u64,
    /// The folder for the race detector's result files.
    pub races: Option<&'a Path>,
    /// The leaves that `cpuid` should return to the program. If empty, the real CPU answers.
    pub cpuid: &'a [[u32; 6]],
}

/// The control block of one session.
#[derive(Debug)]
pub struct ControlBlock {
    file: File,
    /// The memfd that backs, in a replay, the files that the recording mapped with `MAP_SHARED`.
    pool: File,
    map: memmap2::MmapRaw,
    plan_offset: u64,
    thread_count: usize,
    members: Members,
    /// The launcher's own copies of what the program could change in the block.
    is_replay: bool,
    scratch: Option<PathBuf>,
}

/// The name of the memfd, as `/proc` shows it.
const NAME: &str = "relive-control";
/// The name of the memfd that stands in for shared files in a replay.
pub const POOL_NAME: &str = "relive-shared";
const POOL_BYTES: u64 = SHARED_FILES as u64 * SHARED_FILE_BYTES;
/// The most by which file timestamps lag the system clock. A binary that changed up to this long before the start is
/// saved even if disk space is short.
const FILE_TIME_LAG_MAX: Duration = Duration::from_millis(10);
/// How many descriptors a session opens after the control block: an eventfd, a socket, a pidfd, a pipe and a data file.
const SPARE_DESCRIPTORS: usize = 6;
const TURNS_OFFSET: usize = size_of::<Control>().next_multiple_of(align_of::<TurnSlot>());

impl ControlBlock {
    /// Creates and initialises the control block. Process 0 enters its first reservation itself.
    ///
    /// # Errors
    /// Any error from creating, sizing or mapping the memfd; `InvalidInput` if a folder's path is too long.
    pub fn new(setup: &Setup<'_>) -> io::Result<Self> {
        let folder = setup.folder.as_os_str().as_bytes();
        let source = setup.source.as_os_str().as_bytes();
        let races = setup.races.map_or(&[][..], |races| races.as_os_str().as_bytes());
        if folder.len().max(source.len()).max(races.len()) > FOLDER_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the folder's path is too long"));
        }
        let thread_count = setup.thread_count as usize;
        let plan_offset = TURNS_OFFSET + thread_count * size_of::<TurnSlot>();
        let total = plan_offset + setup.plan_bytes as usize;
        let memory = rustix::fs::memfd_create(NAME, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        let file = File::from(memory);
        file.set_len(total as u64)?;
        rustix::fs::fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW)?;
        let head = Head { file: &file };
        head.u64(offset_of!(Control, magic), CONTROL_MAGIC)?;
        head.u32(offset_of!(Control, version), FORMAT_VERSION)?;
        head.u32(offset_of!(Control, recorded_version), FORMAT_VERSION)?;
        head.u32(offset_of!(Control, mode), setup.mode)?;
        head.u32(offset_of!(Control, launcher), std::process::id())?;
        head.u32(offset_of!(Control, processors), relive_processes::binary_id::processors())?;
        head.u32(offset_of!(Control, flags), setup.flags)?;
        head.u32(offset_of!(Control, thread_count), setup.thread_count)?;
        head.u64(offset_of!(Control, turns_offset), TURNS_OFFSET as u64)?;
        head.u64(offset_of!(Control, plan_offset), plan_offset as u64)?;
        head.u64(offset_of!(Control, total_bytes), total as u64)?;
        head.u64(offset_of!(Control, bytes_limit), u64::MAX)?;
        head.u64(offset_of!(Control, cut), u64::MAX)?;
        for word in 0..2 {
            head.u64(offset_of!(Control, save_files_since) + word * size_of::<u64>(), u64::MAX)?;
        }
        head.u32(offset_of!(Control, folder_len), folder.len() as u32)?;
        file.write_all_at(folder, offset_of!(Control, folder) as u64)?;
        head.u32(offset_of!(Control, source_len), source.len() as u32)?;
        file.write_all_at(source, offset_of!(Control, source) as u64)?;
        head.u32(offset_of!(Control, races_len), races.len() as u32)?;
        file.write_all_at(races, offset_of!(Control, races) as u64)?;
        for (index, word) in own_outputs().into_iter().flatten().enumerate() {
            head.u64(offset_of!(Control, outputs) + index * size_of::<u64>(), word)?;
        }
        let leaves = &setup.cpuid[..setup.cpuid.len().min(CPUID_LEAVES)];
        let words: Vec<u8> = leaves.iter().flatten().flat_map(|word| word.to_le_bytes()).collect();
        head.u32(offset_of!(Control, cpuid.count), leaves.len() as u32)?;
        file.write_all_at(&words, offset_of!(Control, cpuid.leaves) as u64)?;
        file.write_all_at(&unborn(thread_count), TURNS_OFFSET as u64)?;
        let pool = File::from(rustix::fs::memfd_create(POOL_NAME, MemfdFlags::CLOEXEC)?);
        // Under a file size limit this fails, and the pool stays empty.
        let _ = pool.set_len(POOL_BYTES);
        head.u32(offset_of!(Control, pool), pool.as_raw_fd() as u32)?;
        let map = memmap2::MmapRaw::map_raw(&file)?;
        // A shortage of descriptors must show before the program runs, not while it is being watched.
        drop((0..SPARE_DESCRIPTORS).map(|_| file.try_clone()).collect::<io::Result<Vec<_>>>()?);
        let (members, is_replay) = (Members { inode: file.metadata()?.ino() }, setup.mode == mode::REPLAY);
        let scratch = (setup.folder != setup.source).then(|| setup.folder.to_owned());
        Ok(Self { file, pool, map, plan_offset: plan_offset as u64, thread_count, members, is_replay, scratch })
    }

    /// Stores the recorded auxiliary vector entries that a replayed program should get.
    ///
    /// # Errors
    /// Any error from writing to the memfd.
    pub fn set_auxv(&self, auxv: &[(u64, u64)]) -> io::Result<()> {
        let head = Head { file: &self.file };
        // The other entries are addresses, which only the stage-0 loader knows.
        let known = auxv.iter().filter(|(kind, _)| RECORDED_AUXV.contains(kind));
        for (index, &(kind, value)) in known.take(AUXV_ENTRIES_MAX - 1).enumerate() {
            let entry = offset_of!(Control, auxv) + index * size_of::<[u64; 2]>();
            head.u64(entry, kind)?;
            head.u64(entry + size_of::<u64>(), value)?;
        }
        Ok(())
    }

    /// Stores the plain accesses to order. Also marks the files whose debug information has been read, so that no
    /// process asks about them.
    ///
    /// # Errors
    /// Any error from writing to the memfd.
    pub fn set_ordered_accesses(&self, accesses: &OrderedAccesses) -> io::Result<()> {
        let words = accesses.words();
        Head { file: &self.file }.u32(offset_of!(Control, accesses.count), words.len() as u32)?;
        let bytes: Vec<u8> = words.flatten().flat_map(u64::to_le_bytes).collect();
        self.file.write_all_at(&bytes, offset_of!(Control, accesses.list) as u64)?;
        for file in accesses.read() {
            self.control().declared.add(file, iter::empty());
        }
        Ok(())
    }

    /// Returns those of `accesses` that lie in code which the session's processes have loaded, plus the DWARF-declared
    /// accesses found during the session.
    pub fn loaded_accesses(&self, accesses: &OrderedAccesses) -> OrderedAccesses {
        const BITS: usize = u64::BITS as usize;
        let met = &self.control().accesses.mapped;
        let bit = |index: usize| met[index / BITS].load(Ordering::Relaxed) >> (index % BITS) & 1;
        let mut met: OrderedAccesses =
            accesses.words().enumerate().filter(|(index, _)| bit(*index) != 0).map(|(_, access)| access).collect();
        self.control().declared.all(|file, place| _ = met.add([[file, place]]));
        met
    }

    /// Stores the patterns of the environment variables whose values recorded processes must keep out of the trace.
    ///
    /// # Errors
    /// Any error from writing to the memfd; `InvalidInput` if the patterns do not fit.
    pub fn redact(&self, patterns: &[Pattern]) -> io::Result<()> {
        let bytes: Vec<u8> = patterns.iter().flat_map(|pattern| [pattern.text(), b"\0"].concat()).collect();
        if bytes.len() > PATTERN_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the --redact-env patterns are too long"));
        }
        let values = redact::values(patterns);
        self.file.write_all_at(&values, offset_of!(Control, redaction.values) as u64)?;
        Head { file: &self.file }.u32(offset_of!(Control, redaction.values_len), values.len() as u32)?;
        self.file.write_all_at(&bytes, offset_of!(Control, redacted) as u64)?;
        Head { file: &self.file }.u32(offset_of!(Control, redacted_len), bytes.len() as u32)
    }

    /// Stores [`Control::job_command`].
    ///
    /// # Errors
    /// Any error from writing to the memfd; `InvalidInput` if the words do not fit.
    pub fn set_job_command(&self, words: &[OsString]) -> io::Result<()> {
        let bytes: Vec<u8> = words.iter().flat_map(|word| [word.as_encoded_bytes(), b"\0"].concat()).collect();
        if bytes.len() >= relive_trace::control::JOB_COMMAND_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the options are too long"));
        }
        self.file.write_all_at(&bytes, offset_of!(Control, job_command) as u64)
    }

    /// Stores the points at which the runtime should call its breakpoint functions for a debugger.
    ///
    /// # Errors
    /// Any error from writing to the memfd.
    pub fn stop_at(&self, stops: &[Stop; STOPS]) -> io::Result<()> {
        let head = Head { file: &self.file };
        for (index, stop) in stops.iter().enumerate() {
            let at = offset_of!(Control, stops) + index * size_of::<Stop>();
            head.u64(at + offset_of!(Stop, thread), stop.thread)?;
            head.u64(at + offset_of!(Stop, event), stop.event)?;
            head.u64(at + offset_of!(Stop, instruction), stop.instruction)?;
            head.u64(at + offset_of!(Stop, counted), stop.counted)?;
            head.u64(at + offset_of!(Stop, count), stop.count)?;
        }
        Ok(())
    }

    /// Stores which thread got stuck in an earlier replay, if any.
    ///
    /// # Errors
    /// Any error from writing to the memfd.
    pub fn set_stuck_thread(&self, thread: Option<u32>) -> io::Result<()> {
        let word = thread.map_or(0, |thread| u64::from(thread) + 1);
        Head { file: &self.file }.u64(offset_of!(Control, stuck_thread), word)
    }

    /// Makes a replay append to the event log at `path`.
    ///
    /// # Errors
    /// Any error from writing to the memfd; `InvalidInput` if the path is too long.
    pub fn set_event_log(&self, path: &Path) -> io::Result<()> {
        if path.as_os_str().len() >= FOLDER_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the event log's path is too long"));
        }
        self.file.write_all_at(path.as_os_str().as_bytes(), offset_of!(Control, event_log) as u64)
    }

    /// Makes the runtime save copies of binaries and mapped files in the trace.
    ///
    /// # Errors
    /// Any error from writing to the memfd.
    pub fn save_files_from_now(&self) -> io::Result<()> {
        self.set_start(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Like [`Self::save_files_from_now`], and shares the copies through `store` if that can be used.
    ///
    /// # Errors
    /// If the control block cannot be written.
    pub fn save_files_in(&self, store: &FileStore) -> io::Result<()> {
        self.save_files_from_now()?;
        let Some(folder) = store.create().filter(|folder| folder.as_os_str().len() < FOLDER_BYTES_MAX) else {
            return Ok(());
        };
        self.file.write_all_at(folder.as_os_str().as_bytes(), offset_of!(Control, file_store) as u64)
    }

    /// Lets a process that has translated `blocks_min` blocks keep them in a file whose path begins with `prefix`.
    ///
    /// # Errors
    /// If the control block cannot be written.
    pub fn save_code_in(&self, prefix: &Path, blocks_min: u32) -> io::Result<()> {
        if prefix.as_os_str().len() >= FOLDER_BYTES_MAX {
            return Ok(());
        }
        self.control().saved_code.blocks_min.store(blocks_min, std::sync::atomic::Ordering::Relaxed);
        self.file.write_all_at(prefix.as_os_str().as_bytes(), offset_of!(Control, saved_code.prefix) as u64)
    }

    /// The seconds and nanoseconds that [`Self::set_start`] has stored.
    ///
    /// # Errors
    /// If the control block cannot be read.
    pub fn start(&self) -> io::Result<[u64; 2]> {
        let mut words = [[0; 8]; 2];
        self.file.read_exact_at(words.as_flattened_mut(), offset_of!(Control, save_files_since) as u64)?;
        Ok(words.map(u64::from_le_bytes))
    }

    /// Stores when the recording began, counted from the epoch.
    ///
    /// # Errors
    /// If the control block cannot be written.
    pub fn set_start(&self, start: Duration) -> io::Result<()> {
        let head = Head { file: &self.file };
        let since = start.saturating_sub(FILE_TIME_LAG_MAX);
        let at = offset_of!(Control, save_files_since);
        head.u64(at, since.as_secs())?;
        head.u64(at + size_of::<u64>(), since.subsec_nanos().into())
    }

    /// Declares that the plan's area ends with two tables: `files` identities of packed files, 32 bytes each, then
    /// `kept` entries for saved copies.
    ///
    /// # Errors
    /// Any error from accessing the memfd.
    pub fn list_files(&self, files: usize, kept: usize) -> io::Result<()> {
        let head = Head { file: &self.file };
        let kept_offset = self.file.metadata()?.len() - (kept * size_of::<[u64; ENTRY_WORDS]>()) as u64;
        head.u64(offset_of!(Control, saved_files_offset), kept_offset)?;
        head.u64(offset_of!(Control, saved_files_count), kept as u64)?;
        head.u64(offset_of!(Control, files_offset), kept_offset - (files * size_of::<[u64; 4]>()) as u64)?;
        head.u64(offset_of!(Control, files_count), files as u64)
    }

    /// Stores the format version of the trace that is replayed.
    ///
    /// # Errors
    /// Any error from writing to the memfd.
    pub fn set_recorded_format(&self, version: u32) -> io::Result<()> {
        Head { file: &self.file }.u32(offset_of!(Control, recorded_version), version)
    }

    /// Whether a file size limit left no room for the files that the recording mapped with `MAP_SHARED`.
    pub fn lacks_pool(&self) -> bool {
        self.pool.metadata().is_ok_and(|pool| pool.len() < POOL_BYTES)
    }

    /// Returns the descriptor of the memfd.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    /// Returns the `/proc` path by which the program opens the control block.
    pub fn path(&self) -> PathBuf {
        // Pad to a fixed length, because the path is in the environment, whose size shifts every stack address.
        PathBuf::from(format!("/proc/{:/>10}/fd/{:/>10}", std::process::id(), self.file.as_raw_fd()))
    }

    /// Like [`Self::path`], for a program that inherits the [`Self::descriptors`].
    pub fn inherited_path(&self) -> PathBuf {
        PathBuf::from(format!("{:/>1$}", procfs::inherited_path(&self.file), self.path().as_os_str().len()))
    }

    /// The memfds that a replay opens: the block itself, and the one for shared files.
    pub fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.file.as_fd(), self.pool.as_fd()]
    }

    /// Stores the number of the socket on which a confined replay sends its requests.
    ///
    /// # Errors
    /// Any error from writing to the memfd.
    pub fn set_requests(&self, socket: u32) -> io::Result<()> {
        Head { file: &self.file }.u32(offset_of!(Control, requests), socket)
    }

    /// Returns a writer for the plan. Write exactly `Setup::plan_bytes` bytes before the program starts.
    ///
    /// # Errors
    /// Any error from duplicating the descriptor or seeking.
    pub fn plan_writer(&self) -> io::Result<impl Write> {
        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(self.plan_offset))?;
        Ok(BufWriter::with_capacity(1 << 16, file))
    }

    /// Whether process `pid` is one of the [`Self::members`].
    pub fn is_mapped_by(&self, pid: u32) -> bool {
        self.members.contain(pid)
    }

    /// The processes of this session.
    pub fn members(&self) -> Members {
        self.members
    }

    /// Whether the block was made for a replay.
    pub fn is_replay(&self) -> bool {
        self.is_replay
    }

    /// The folder in which a replay writes a derived order or snapshots, if it does.
    pub fn scratch(&self) -> Option<&Path> {
        self.scratch.as_deref()
    }

    /// Returns the header of the control block. Read only its atomic fields.
    #[allow(unsafe_code)]
    pub fn control(&self) -> &Control {
        // SAFETY: the mapping is page-aligned, at least `TURNS_OFFSET >= size_of::<Control>()` bytes long, sealed
        // against shrinking, and lives as long as `self`. Every bit pattern is a valid `Control` (integers only). Other
        // processes write to it while the reference exists, but the protocol lets them write only its atomic fields.
        unsafe { &*self.map.as_ptr().cast::<Control>() }
    }

    /// Returns the turn slots of all recorded threads.
    #[allow(unsafe_code)]
    pub fn turns(&self) -> &[TurnSlot] {
        // SAFETY: as in `control`; new() made the memory thread_count slots longer than TURNS_OFFSET, which is a
        // multiple of the slots' alignment, and TurnSlot has atomics only.
        unsafe {
            let first = self.map.as_ptr().add(TURNS_OFFSET).cast::<TurnSlot>();
            std::slice::from_raw_parts(first, self.thread_count)
        }
    }
}

/// Returns the device and inode of standard output and standard error; zeros for a closed descriptor.
fn own_outputs() -> [[u64; 2]; 2] {
    let identity = |stat: rustix::io::Result<rustix::fs::Stat>| stat.map_or([0; 2], |stat| [stat.st_dev, stat.st_ino]);
    [identity(rustix::fs::fstat(std::io::stdout())), identity(rustix::fs::fstat(std::io::stderr()))]
}

/// Returns the initial bytes of `count` turn slots, for threads that do not exist yet.
fn unborn(count: usize) -> Vec<u8> {
    let never = u64::MAX.to_le_bytes();
    let mut slot = [0u8; size_of::<TurnSlot>()];
    for field in [offset_of!(TurnSlot, awaited.next), offset_of!(TurnSlot, wake_at)] {
        slot[field..field + 8].copy_from_slice(&never);
    }
    slot.repeat(count)
}

struct Head<'a> {
    file: &'a File,
}

impl Head<'_> {
    fn u32(&self, offset: usize, value: u32) -> io::Result<()> {
        self.file.write_all_at(&value.to_le_bytes(), offset as u64)
    }

    fn u64(&self, offset: usize, value: u64) -> io::Result<()> {
        self.file.write_all_at(&value.to_le_bytes(), offset as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::{ControlBlock, Setup};
    use relive_trace::control::{CONTROL_MAGIC, mode, turn};
    use std::fs;
    use std::io::Write;
    use std::path::Path;
    use std::sync::atomic::Ordering::Relaxed;

    #[test]
    fn a_session_starts_with_unborn_threads_and_its_plan_in_place() {
        let setup = Setup {
            mode: mode::REPLAY,
            flags: 1,
            folder: Path::new("/f"),
            source: Path::new("/t"),
            thread_count: 3,
            plan_bytes: 8,
            races: None,
            cpuid: &[[0, 1, 2, 3, 4, 5]],
        };
        let shared = ControlBlock::new(&setup).unwrap();
        let mut plan = shared.plan_writer().unwrap();
        plan.write_all(b"the plan").and_then(|()| plan.flush()).unwrap();
        let control = shared.control();
        assert_eq!((control.magic, control.mode.load(Relaxed)), (CONTROL_MAGIC, mode::REPLAY));
        assert_eq!(&control.folder[..control.folder_len as usize], b"/f");
        assert_eq!(&control.source[..control.source_len as usize], b"/t");
        assert_eq!(shared.turns().len(), 3);
        for slot in shared.turns() {
            assert_eq!(slot.state.load(Relaxed), turn::UNBORN);
            assert_eq!((slot.awaited.next.load(Relaxed), slot.wake_at.load(Relaxed)), (u64::MAX, u64::MAX));
        }
        assert!(!shared.is_mapped_by(std::process::id()) && !shared.is_mapped_by(1), "the launcher is no member");
        assert_eq!((control.cpuid.count, control.cpuid.leaves[0]), (1, [0, 1, 2, 3, 4, 5]));
        let bytes = fs::read(shared.path()).unwrap();
        assert_eq!(bytes.len() as u64, control.total_bytes);
        assert_eq!(&bytes[control.plan_offset as usize..], b"the plan");
    }
}
