//! Tracks and redirects the files that the starter and the dynamic loader open.
//!
//! A recording lists these files, so that the trace can be packed. A replay of a packed trace finds them in the trace:
//! paths are resolved under a folder that represents the recording machine's root, and a file that is missing there
//! does not exist.
//!
//! relive's preloaded library is neither listed nor redirected, and has its own address range. So the libraries mapped
//! after it get their recorded addresses, whatever its size in this version of relive.

use crate::saved_files::{self, Entry};
use crate::{runtime, scratch};
use core::cell::{Cell, RefCell};
use core::ffi::CStr;
use core::mem::offset_of;
use relive_patch::handover::Handover;
use relive_sys::image::address_map::{OPENED, OPENED_BYTES, OWN, Opened};
use relive_sys::linux::constants::neg_errno::{EACCES, ENOENT};
use relive_sys::linux::constants::{MAP_FIXED_NOREPLACE, PATH_MAX};
use relive_sys::linux::fd_passing;
use relive_sys::linux::syscall::number::{CLOSE, FSTAT, GETCWD, MMAP, NEWFSTATAT, OPEN, OPENAT};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::{
    AUXV_ENTRIES_MAX, CONTROL_MAGIC, Control, ENV_CONTROL, ENV_LINK, FOLDER_BYTES_MAX, flag, mode,
};
use relive_trace::fd_passing::{FdRequest, launcher_of, name};
use relive_trace::layout::FORMAT_VERSION;
use relive_trace::opened::{FOUND_ONLY, HEAD_BYTES, ROOT};
use relive_trace::saved_files::{LOADER_CACHE, source};

const NONE: usize = usize::MAX;

/// The file settings read from the session.
struct Files {
    /// The folder under which paths are resolved; empty for the machine's root.
    root: RefCell<[u8; FOLDER_BYTES_MAX + ROOT.len()]>,
    root_bytes: Cell<usize>,
    /// The path of relive's library: the first entry of `LD_PRELOAD`.
    library: Cell<&'static [u8]>,
    /// That library's descriptor, until the loader reserves its addresses.
    own: Cell<usize>,
    /// The same from then on, until the loader closes it.
    own_mapped: Cell<usize>,
    /// The descriptor that the loader opened last, with what the recording found there.
    last: Cell<Option<(usize, Entry)>>,
    /// That file is the loader's cache.
    is_last_cache: Cell<bool>,
    /// The path of the control block.
    control: Cell<&'static [u8]>,
    /// The offset of the list of packed files in the control block, and its length.
    list: Cell<[u64; 2]>,
    /// The session's flags.
    flags: Cell<u32>,
}

/// A wrapper for a global. The process has only one thread while the starter is active.
struct SingleThreaded(Files);

// SAFETY: no second thread exists before the runtime takes over, and the system call handler is not reentered.
unsafe impl Sync for SingleThreaded {}

static FILES: SingleThreaded = SingleThreaded(Files {
    root: RefCell::new([0; FOLDER_BYTES_MAX + ROOT.len()]),
    root_bytes: Cell::new(0),
    library: Cell::new(&[]),
    own: Cell::new(NONE),
    own_mapped: Cell::new(NONE),
    last: Cell::new(None),
    is_last_cache: Cell::new(false),
    control: Cell::new(b"\0"),
    list: Cell::new([0; 2]),
    flags: Cell::new(0),
});

fn files() -> &'static Files {
    &FILES.0
}

/// A buffer for a path with the root folder prepended.
type Buffer = [u8; FOLDER_BYTES_MAX + ROOT.len() + PATH_MAX];
const BUFFER: Buffer = [0; FOLDER_BYTES_MAX + ROOT.len() + PATH_MAX];

/// Recorded entries of the auxiliary vector, ended by `AT_NULL`.
pub(crate) type RecordedAuxv = [[u64; 2]; AUXV_ENTRIES_MAX];

/// Reads the file settings from the control block. Returns the recorded auxiliary vector entries that the program must
/// see, or none if the kernel's own apply.
pub(crate) fn start(handover: &mut Handover) -> RecordedAuxv {
    let mut recorded_auxv = [[0; 2]; AUXV_ENTRIES_MAX];
    // SAFETY: the session's environment entries are C strings that are never freed.
    let entries = || handover.session.iter().take_while(|e| !e.is_null()).map(|&e| unsafe { CStr::from_ptr(e) });
    let value =
        |name: &str| entries().find_map(|e| e.to_bytes_with_nul().strip_prefix(name.as_bytes())?.strip_prefix(b"="));
    if let Some(preloaded) = value("LD_PRELOAD") {
        files().library.set(preloaded.split(|&byte| matches!(byte, b':' | b' ' | 0)).next().unwrap_or(&[]));
    }
    files().control.set(value(ENV_CONTROL).unwrap_or(b"\0"));
    if let Some(control) = open_control(files().control.get(), syscall::O_RDONLY) {
        let session_mode = read_settings(control);
        if let Some(session_mode) = session_mode {
            let link = value(ENV_LINK).and_then(|text| text.strip_suffix(b"\0"));
            saved_files::start(control, session_mode, link);
        }
        match session_mode {
            Some(mode::RECORD) if scratch::map(OPENED, OPENED_BYTES, 0, 3) == OPENED as isize => {
                handover.opened = Opened { list: OPENED as *mut u8, bytes: HEAD_BYTES, capacity: OPENED_BYTES };
                note_working_folder(handover);
            }
            Some(mode::REPLAY) => {
                // The program reads its limits from the trace. The real ones are those of the replay's shell.
                syscall::raise_soft_limits();
                for (index, word) in recorded_auxv.as_flattened_mut().iter_mut().enumerate() {
                    let offset = offset_of!(Control, auxv) + index * size_of::<u64>();
                    *word = field(control, offset).map_or(0, u64::from_le_bytes);
                }
            }
            _ => {}
        }
        syscall::close(control);
    }
    recorded_auxv
}

/// Opens the control block. A process that has changed its user ID gets the descriptor from the launcher.
pub(crate) fn open_control(path: &[u8], flags: u32) -> Option<u32> {
    match syscall::open(path, flags) {
        EACCES => request_fd(path, &FdRequest::Control.to_bytes()),
        opened => u32::try_from(opened).ok(),
    }
}

/// Sends an encoded request to the launcher, and returns the descriptor with which it replies.
pub(crate) fn ask_launcher(request: &[u8]) -> Option<u32> {
    request_fd(files().control.get(), request)
}

/// Like [`ask_launcher`], for the session whose control block has the path `control`.
fn request_fd(control: &[u8], request: &[u8]) -> Option<u32> {
    let launcher = launcher_of(control)?;
    fd_passing::request_fd(&name(launcher), launcher, request)
}

/// Reads the settings for a packed trace from the control block. Returns the session's mode if it has a recorded
/// environment.
fn read_settings(control: u32) -> Option<u32> {
    let magic: [u8; 8] = field(control, offset_of!(Control, magic))?;
    let version: [u8; 4] = field(control, offset_of!(Control, version))?;
    if u64::from_le_bytes(magic) != CONTROL_MAGIC || u32::from_le_bytes(version) != FORMAT_VERSION {
        return None;
    }
    let mode = u32::from_le_bytes(field(control, offset_of!(Control, mode))?);
    let flags = u32::from_le_bytes(field(control, offset_of!(Control, flags))?);
    files().flags.set(flags);
    if flags & flag::PACKED != 0 {
        let length = u32::from_le_bytes(field(control, offset_of!(Control, source_len))?) as usize;
        let files = files();
        let word = |at| field(control, at).map(u64::from_le_bytes);
        files.list.set([word(offset_of!(Control, files_offset))?, word(offset_of!(Control, files_count))?]);
        let mut root = files.root.borrow_mut();
        let folder = root.get_mut(..length)?;
        if syscall::read_at(control, folder, offset_of!(Control, source) as u64) != length as isize {
            return None;
        }
        files.root_bytes.set(length + ROOT.len());
        root.get_mut(length..files.root_bytes.get())?.copy_from_slice(ROOT.as_bytes());
    }
    (flags & flag::ENVIRONMENT != 0).then_some(mode)
}

pub(crate) fn field<const BYTES: usize>(control: u32, offset: usize) -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    (syscall::read_at(control, &mut bytes, offset as u64) == BYTES as isize).then_some(bytes)
}

/// The NUL-terminated path to open in place of `path`.
///
/// A saved copy takes precedence if the launcher says so. Paths under `/proc`, `/dev` and `/sys` are never redirected. Nor
/// are relative paths, because the working directory is already the right one.
fn real<'a>(path: &'a CStr, buffer: &'a mut Buffer) -> &'a [u8] {
    if let Some(entry) = saved_files::find(path).filter(Entry::is_copy) {
        return entry.copy_of(path, buffer);
    }
    let (files, name) = (files(), path.to_bytes());
    let kernels = [&b"/proc/"[..], b"/dev/", b"/sys/"].iter().any(|folder| name.starts_with(folder));
    if files.root_bytes.get() == 0
        || !name.starts_with(b"/")
        || kernels
        || name == files.library.get()
        || name.len() >= PATH_MAX
    {
        return path.to_bytes_with_nul();
    }
    let absolute = &mut buffer[..=files.root_bytes.get() + name.len()];
    absolute[..files.root_bytes.get()].copy_from_slice(&files.root.borrow()[..files.root_bytes.get()]);
    absolute[files.root_bytes.get()..].copy_from_slice(path.to_bytes_with_nul());
    absolute
}

pub(crate) fn has_flag(bit: u32) -> bool {
    files().flags.get() & bit != 0
}

/// Opens relive's library.
pub(crate) fn open_library() -> Option<u32> {
    let mut path = BUFFER;
    let name = files().library.get();
    path.get_mut(..name.len())?.copy_from_slice(name);
    let opened = syscall::open(path.get(..=name.len())?, syscall::O_RDONLY);
    u32::try_from(opened).ok().or_else(|| ask_launcher(&FdRequest::Library.to_bytes()))
}

/// Opens a file for the starter itself.
pub(crate) fn open(path: &CStr, handover: &mut Handover) -> isize {
    let mut buffer = BUFFER;
    let fd = syscall::open(real(path, &mut buffer), syscall::O_RDONLY);
    if let Ok(fd) = u32::try_from(fd) {
        note(path, fd, handover);
    }
    fd
}

/// The path under which the program knows `fd`, which was opened as `name`.
pub(crate) fn known<'a>(name: &'a CStr, fd: u32, path: &'a mut [u8]) -> &'a [u8] {
    if let Some(entry) = saved_files::find(name) {
        if let Some(length) = saved_files::read_canonical(&entry, path) {
            return &path[..length];
        }
        if entry.is_copy() {
            return name.to_bytes();
        }
    }
    let Some(path) = syscall::path_of(fd, path) else { return name.to_bytes() };
    saved_files::save_canonical(name, fd, path);
    let files = files();
    path.strip_prefix(&files.root.borrow()[..files.root_bytes.get()]).unwrap_or(path)
}

/// Performs a system call of the loader whose argument number `index` is a path.
///
/// # Safety
/// The requirements of the system call itself apply.
pub(crate) unsafe fn by_name(number: usize, index: usize, arguments: [usize; 6], handover: &mut Handover) -> isize {
    let mut given = arguments;
    let mut buffer = BUFFER;
    // SAFETY: the caller guarantees that the argument is a C string.
    unsafe {
        let path = CStr::from_ptr(arguments[index] as *const _);
        if !path.is_empty() {
            if path.to_bytes() != files().library.get() && saved_files::was_missing(path) {
                return ENOENT;
            }
            given[index] = real(path, &mut buffer).as_ptr().addr();
        }
        let [first, second, third, fourth, fifth, sixth] = given;
        let mut result = syscall6(number, first, second, third, fourth, fifth, sixth);
        if result == EACCES && matches!(number, OPEN | OPENAT) && path.to_bytes() == files().library.get() {
            result = ask_launcher(&FdRequest::Library.to_bytes()).map_or(EACCES, |fd| fd as isize);
        }
        let had_folder = || saved_files::find(path).is_some_and(|entry| entry.source == source::FOLDER);
        if result < 0 && number == NEWFSTATAT && had_folder() {
            result = syscall6(number, first, c"/".as_ptr().addr(), third, 0, 0, 0);
        }
        match (number, u32::try_from(result)) {
            (OPEN | OPENAT, Ok(fd)) => {
                note(path, fd, handover);
                files().last.set(saved_files::find(path).map(|entry| (fd as usize, entry)));
                files().is_last_cache.set(path.to_bytes() == LOADER_CACHE.as_bytes());
                if path.to_bytes() == files().library.get() {
                    files().own.set(fd as usize);
                }
            }
            (NEWFSTATAT, Ok(0)) if path.is_empty() => as_recorded(first, third),
            // The loader remembers which of its search directories exist, and relies on that later.
            (_, Ok(_)) if !path.is_empty() => note_as(path, FOUND_ONLY, handover),
            _ => {}
        }
        result
    }
}

/// Performs an `fstat` of the loader.
///
/// # Safety
/// The requirements of the system call itself apply.
pub(crate) unsafe fn by_descriptor(arguments: [usize; 6]) -> isize {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let result = syscall6(FSTAT, arguments[0], arguments[1], 0, 0, 0, 0);
        if result == 0 {
            as_recorded(arguments[0], arguments[1]);
        }
        result
    }
}

/// Gives a packed or saved file its recorded device and inode. Libraries that are opened later get theirs from the
/// trace, and the loader treats two libraries with equal values as one. relive's library gets values that no file has,
/// because it is newer than the recording and may have an inode that belonged to another library then.
///
/// # Safety
/// `stat` must point to a `struct stat` of `fd` that the kernel has just written.
unsafe fn as_recorded(fd: usize, stat: usize) {
    // SAFETY: guaranteed by the caller; `struct stat` begins with the device and the inode.
    let identity = unsafe { &mut *(stat as *mut [u64; 2]) };
    let (control, list) = (files().control.get(), files().list.get());
    if fd == files().own.get() {
        *identity = [u64::MAX; 2];
        return;
    }
    if let Some(recorded) = last_opened(fd) {
        *identity = recorded.identity;
        return;
    }
    if list[1] == 0 {
        return;
    }
    let Some(control) = open_control(control, syscall::O_RDONLY) else { return };
    for index in 0..list[1] {
        let entry: Option<[u8; 32]> = field(control, (list[0] + index * 32) as usize);
        let word = |at: usize| entry.and_then(|entry| entry[at..].first_chunk().map(|word| u64::from_le_bytes(*word)));
        if [word(0), word(8)] == [Some(identity[0]), Some(identity[1])] {
            *identity = [word(16), word(24)].map(Option::unwrap_or_default);
            break;
        }
    }
    syscall::close(control);
}

fn last_opened(fd: usize) -> Option<Entry> {
    let (last, entry) = files().last.get()?;
    (last == fd).then_some(entry)
}

/// The size that the loader's cache had in the recording, if `fd` is open on it.
pub(crate) fn recorded_cache_bytes(fd: usize) -> Option<usize> {
    let entry = last_opened(fd)?;
    files().is_last_cache.get().then_some(entry.version[0] as usize)
}

/// Begins the list with the working directory, by which a replay understands relative paths.
fn note_working_folder(handover: &mut Handover) {
    // A working directory that was removed has no path.
    let has_path = absolute(c"", &mut [0; PATH_MAX])[0].starts_with(b"/");
    note_as(if has_path { c"" } else { c"/" }, FOUND_ONLY, handover);
}

fn note(path: &CStr, fd: u32, handover: &mut Handover) {
    if !handover.opened.list.is_null()
        && path.to_bytes() != files().library.get()
        && let Some(stat) = syscall::file_stat(fd)
    {
        saved_files::opened(path, fd, &stat);
        let [device, inode] = stat.identity;
        note_as(path, [stat.size, stat.changed[0], stat.changed[1], device, inode], handover);
    }
}

fn note_as(path: &CStr, identity: [u64; 5], handover: &mut Handover) {
    let name = path.to_bytes();
    if handover.opened.list.is_null() || name == files().library.get() {
        return;
    }
    let mut folder = [0; PATH_MAX];
    // SAFETY: the list is still mapped with the size that `opened` states.
    unsafe { handover.opened.note(identity, absolute(path, &mut folder)) };
}

/// The absolute form of `path` in two parts: the working directory, if the path is relative, and the path itself.
pub(crate) fn absolute<'a>(path: &'a CStr, folder: &'a mut [u8; PATH_MAX]) -> [&'a [u8]; 2] {
    let name = path.to_bytes();
    let mut front = 0;
    if !name.starts_with(b"/") {
        // SAFETY: `folder` has at least as many writable bytes as stated.
        let length = unsafe { syscall6(GETCWD, folder.as_mut_ptr().addr(), PATH_MAX - 1, 0, 0, 0, 0) };
        // The length includes the terminating NUL, which is replaced by a slash.
        front = usize::try_from(length).unwrap_or(0);
        if front > 0 {
            folder[front - 1] = b'/';
        }
    }
    [&folder[..front], name]
}

/// If this `mmap` is the one that reserves relive's library, performs it at the library's fixed address. Returns `None`
/// for any other mapping.
pub(crate) fn map_own_library(arguments: &[usize; 6]) -> Option<isize> {
    let [_, length, protection, flags, fd, offset] = *arguments;
    if fd != files().own.get() || length > OWN.len() {
        return None;
    }
    files().own.set(NONE);
    // SAFETY: this is a new mapping in a range that is reserved for it.
    let found = unsafe { syscall6(MMAP, OWN.start, length, protection, flags | MAP_FIXED_NOREPLACE, fd, offset) };
    files().own_mapped.set(if found == OWN.start as isize { fd } else { NONE });
    Some(found)
}

/// Notes that a system call of the loader has failed to map memory. If that was a part of relive's library,
/// the loader gives it up.
pub(crate) fn mapping_failed() {
    files().own_mapped.set(NONE);
}

/// Performs a `close` of the loader. It closes a library after mapping it, and before relocating it.
///
/// # Safety
/// The requirements of the system call itself apply.
pub(crate) unsafe fn close(fd: usize) -> isize {
    // SAFETY: guaranteed by the caller; the loader has mapped all segments of relive's library at its address.
    unsafe {
        if files().own_mapped.replace(NONE) == fd {
            runtime::skip_prelinked();
        }
        syscall6(CLOSE, fd, 0, 0, 0, 0, 0)
    }
}
