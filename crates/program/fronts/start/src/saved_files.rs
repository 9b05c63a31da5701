//! Saved copies of files in the trace; see `relive_trace::saved_files`.
//!
//! A recording saves each file that the starter or the loader opens, because that file may be different or missing by
//! the time of a replay. For a replay the launcher lists, by each image's parent link, what the image found and whether
//! to take the original or the copy.

use crate::files::{absolute, ask_launcher, field};
use core::cell::UnsafeCell;
use core::ffi::CStr;
use core::mem::offset_of;
use relive_sys::linux::constants::PATH_MAX;
use relive_sys::linux::copy_file::{self, Content, Shared, save_file, save_shared};
use relive_sys::linux::syscall::{self, Stat};
use relive_trace::control::{Control, FOLDER_BYTES_MAX, disk, mode};
use relive_trace::fd_passing::FdRequest;
use relive_trace::fnv;
use relive_trace::layout::NONE;
use relive_trace::saved_files::{ENTRY_WORDS, Name, changed_since, hash, link, source};

/// More entries than the list of one image's opened files has room for.
const ENTRIES: usize = 8192;
const ENTRY_BYTES: usize = size_of::<[u64; ENTRY_WORDS]>();

/// A file or a folder that this image found in the recording.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    hash: u64,
    /// The size, and the seconds and nanoseconds of the last change.
    pub(crate) version: [u64; 3],
    /// The device and inode in the recording.
    pub(crate) identity: [u64; 2],
    pub(crate) source: u64,
}

struct SavedFiles {
    /// The NUL-terminated paths of the trace's folder and of the store.
    folder: [u8; FOLDER_BYTES_MAX + 1],
    store: [u8; FOLDER_BYTES_MAX + 1],
    /// In a recording that saves files: when it began.
    since: Option<[u64; 2]>,
    /// In a recording: the flags of the control block.
    flags: u32,
    entries: [Entry; ENTRIES],
    count: usize,
}

/// A wrapper for a global. The process has only one thread while the starter is active.
struct SingleThreaded(UnsafeCell<SavedFiles>);

// SAFETY: no second thread exists before the runtime takes over, and the system call handler is not reentered.
unsafe impl Sync for SingleThreaded {}

static SAVED: SingleThreaded = SingleThreaded(UnsafeCell::new(SavedFiles {
    folder: [0; FOLDER_BYTES_MAX + 1],
    store: [0; FOLDER_BYTES_MAX + 1],
    since: None,
    flags: 0,
    entries: [Entry { hash: 0, version: [0; 3], identity: [0; 2], source: 0 }; ENTRIES],
    count: 0,
}));

fn saved() -> &'static SavedFiles {
    // SAFETY: there is one thread, and only `start` writes.
    unsafe { &*SAVED.0.get() }
}

fn text(terminated: &[u8]) -> &CStr {
    CStr::from_bytes_until_nul(terminated).unwrap_or_default()
}

/// Reads from the control block where to save files, or which were saved. `started_by` is the image's parent link from
/// its environment.
pub(crate) fn start(control: u32, session_mode: u32, started_by: Option<&[u8]>) -> Option<()> {
    // SAFETY: there is one thread, and no other function of this module has run.
    let saved = unsafe { &mut *SAVED.0.get() };
    syscall::read_at(control, &mut saved.folder[..FOLDER_BYTES_MAX], offset_of!(Control, source) as u64);
    let word = |at: usize| field(control, at).map(u64::from_le_bytes);
    if session_mode == mode::RECORD {
        syscall::read_at(control, &mut saved.store[..FOLDER_BYTES_MAX], offset_of!(Control, file_store) as u64);
        saved.flags = u32::from_le_bytes(field(control, offset_of!(Control, flags))?);
        let at = offset_of!(Control, save_files_since);
        saved.since = Some([word(at)?, word(at + size_of::<u64>())?]).filter(|&since| since != [u64::MAX; 2]);
        return Some(());
    }
    let own = match started_by {
        Some(text) => parse(text)?,
        None => link(NONE, 0),
    };
    let offset = word(offset_of!(Control, saved_files_offset))? as usize;
    let count = word(offset_of!(Control, saved_files_count))? as usize;
    let mut unknown = 0..count;
    while !unknown.is_empty() {
        let middle = unknown.start.midpoint(unknown.end);
        let is_earlier = word(offset + middle * ENTRY_BYTES)? < own;
        unknown = if is_earlier { middle + 1..unknown.end } else { unknown.start..middle };
    }
    for index in (unknown.start..count).take(ENTRIES) {
        let bytes: [u8; ENTRY_BYTES] = field(control, offset + index * ENTRY_BYTES)?;
        let words: &[[u8; 8]; ENTRY_WORDS] = bytes.as_chunks().0.first_chunk()?;
        let [image, hash, size, seconds, nanoseconds, device, inode, source] = words.map(u64::from_le_bytes);
        if image != own {
            break;
        }
        saved.entries[saved.count] =
            Entry { hash, version: [size, seconds, nanoseconds], identity: [device, inode], source };
        saved.count += 1;
    }
    Some(())
}

/// Parses a parent link, `parent.number.clock`, into the key of its thread and child number.
fn parse(text: &[u8]) -> Option<u64> {
    let mut parts = text.split(|&byte| byte == b'.').map(|digits| {
        let decimal = |value: u32, &digit: &u8| value.checked_mul(10)?.checked_add((digit as char).to_digit(10)?);
        digits.iter().try_fold(0, decimal)
    });
    Some(link(parts.next()??, parts.next()??))
}

fn present_hash(path: &CStr) -> u64 {
    hash(absolute(path, &mut [0; PATH_MAX]))
}

/// Saves a file that a recording has opened. A failure is ignored here, and a replay reports it if it needs the copy.
pub(crate) fn opened(path: &CStr, fd: u32, stat: &Stat) {
    let Some(since) = saved().since.filter(|_| stat.is_regular()) else { return };
    let mut magic = [0; 2];
    if syscall::read_at(fd, &mut magic, 0) == 2 && magic == *b"#!" {
        return;
    }
    let hash = present_hash(path);
    let name = Name::new(path.to_bytes(), hash, stat.version());
    let is_required = changed_since(stat.status_changed, since);
    let reserve_bytes = disk::reserve_bytes(saved().flags, stat.size);
    let file =
        Shared { fd, bytes: stat.size, store: text(&saved().store), key: stat.key(), is_required, reserve_bytes };
    if !save_shared(text(&saved().folder), name.as_bytes(), &file) {
        save_through_launcher(fd, hash, &name);
    }
}

/// Saves `head`, the start of a script that a recording has opened. The starter needs no more, and the interpreter's
/// reads of the rest are recorded.
pub(crate) fn script(path: &CStr, fd: u32, head: &[u8]) {
    let Some(stat) = saved().since.and_then(|_| syscall::file_stat(fd)) else { return };
    let hash = present_hash(path);
    let name = Name::new(b"", hash, stat.version());
    if !save_file(text(&saved().folder), name.as_bytes(), Content::Bytes(head)) {
        save_through_launcher(fd, hash, &name);
    }
}

/// For a process that runs as another user, and may not write to the trace.
fn save_through_launcher(fd: u32, hash: u64, name: &Name) {
    if let Some(reply) = ask_launcher(&FdRequest::SavedFile { descriptor: fd, path: hash }.with_label(name)) {
        syscall::close(reply);
    }
}

/// The name of the file that holds an executable's canonical path, from which the loader expands `$ORIGIN`.
fn canonical_name(hash: u64, version: [u64; 3]) -> Name {
    Name::new(b"", fnv::extend(hash, b"\0"), version)
}

/// In a recording, saves the canonical path of the executable that was opened as `path`.
pub(crate) fn save_canonical(path: &CStr, fd: u32, canonical: &[u8]) {
    if saved().since.is_some()
        && canonical != path.to_bytes()
        && let Some(stat) = syscall::file_stat(fd)
    {
        let name = canonical_name(present_hash(path), stat.version());
        save_file(text(&saved().folder), name.as_bytes(), Content::Bytes(canonical));
    }
}

/// In a replay, reads what [`save_canonical`] has saved into `buffer`, and returns its length.
pub(crate) fn read_canonical(entry: &Entry, buffer: &mut [u8]) -> Option<usize> {
    let fd = copy_file::open_in(text(&saved().folder), canonical_name(entry.hash, entry.version).as_bytes())?;
    let length = syscall::read(fd, buffer);
    syscall::close(fd);
    usize::try_from(length).ok().filter(|&length| length < buffer.len())
}

fn entries() -> impl Iterator<Item = &'static Entry> {
    saved().entries[..saved().count].iter()
}

/// Whether the launcher has listed an entry with this [`source`] for the image. It lists none in a recording.
pub(crate) fn lists(source: u64) -> bool {
    entries().any(|entry| entry.source == source)
}

/// What this image found at `path` in the recording.
pub(crate) fn find(path: &CStr) -> Option<Entry> {
    entries().next()?;
    let present = present_hash(path);
    // A replay does not change its working directory, and the recorded one may be gone.
    let recorded = match entries().find(|entry| entry.source == source::WORKING_FOLDER) {
        Some(folder) if !path.to_bytes().starts_with(b"/") => fnv::extend(folder.hash, path.to_bytes()),
        _ => present,
    };
    // The loader asks whether some files exist before it opens them, which lists them as folders too.
    let found = entries().filter(|entry| entry.hash == recorded).min_by_key(|entry| entry.source)?;
    let is_out_of_reach = found.source == source::ORIGINAL && recorded != present && has_copy(path, found);
    Some(if is_out_of_reach { Entry { source: source::LABELLED_COPY, ..*found } } else { *found })
}

fn has_copy(path: &CStr, entry: &Entry) -> bool {
    let name = Name::new(path.to_bytes(), entry.hash, entry.version);
    copy_file::open_in(text(&saved().folder), name.as_bytes()).map(syscall::close).is_some()
}

/// Whether the loader found nothing at `path` in the recording. A library may have been installed there since.
pub(crate) fn was_missing(path: &CStr) -> bool {
    lists(source::NO_OTHERS) && find(path).is_none()
}

impl Entry {
    /// Whether the image must use a saved copy.
    pub(crate) fn is_copy(&self) -> bool {
        matches!(self.source, source::COPY | source::LABELLED_COPY)
    }

    /// Writes the NUL-terminated path of the copy of `path` into `buffer`, and returns that part of it.
    pub(crate) fn copy_of<'a>(&self, path: &CStr, buffer: &'a mut [u8]) -> &'a [u8] {
        let label = if self.source == source::LABELLED_COPY { path.to_bytes() } else { b"" };
        let name = Name::new(label, self.hash, self.version);
        let mut at = 0;
        for part in [text(&saved().folder).to_bytes(), b"/", name.as_bytes(), b"\0"] {
            buffer[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        &buffer[..at]
    }
}
