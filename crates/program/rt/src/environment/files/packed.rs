//! The binaries of a process: the recording lists them and saves copies, and replay finds them in the trace if it is
//! packed or the originals have changed.
//!
//! This covers files that are not recorded by contents: mapped libraries, and the files that the stage-0 loader and the
//! dynamic loader opened before the runtime started.

use crate::state::control::{self, Mode};
use crate::state::path::Path;
use crate::state::{launcher_fds, log};
use core::ffi::CStr;
use relive_sys::image::address_map::Opened;
use relive_sys::linux::constants::{O_APPEND, PATH_MAX};
use relive_sys::linux::copy_file::{self, Shared};
use relive_sys::linux::syscall::{self, Stat};
use relive_trace::control::disk;
use relive_trace::control::{FOLDER_BYTES_MAX, flag};
use relive_trace::fd_passing::FdRequest;
use relive_trace::opened::{HEAD_BYTES, INCOMPLETE, ROOT};
use relive_trace::saved_files::{self, Name};

/// Appends the files that the stage-0 loader and the dynamic loader opened to the trace's list.
#[inline(never)] // Keeps its buffers out of the start-up stack frame.
pub(crate) fn record_opened(opened: &Opened) {
    if opened.list.is_null() || control::mode() != Mode::Record {
        return;
    }
    let complete = opened.capacity > 0;
    let bytes = if complete { opened.bytes } else { HEAD_BYTES };
    let counted = if complete { (bytes - HEAD_BYTES) as u32 } else { INCOMPLETE };
    let head = [control::process(), counted].map(u32::to_le_bytes);
    // SAFETY: the stage-0 loader built this list with room for the header, and no longer uses it.
    let block = unsafe { core::slice::from_raw_parts_mut(opened.list, bytes) };
    block[..HEAD_BYTES].copy_from_slice(head.as_flattened());
    let fd = launcher_fds::open(Path::opened().as_bytes(), syscall::O_WRITE_NEW | O_APPEND, FdRequest::Opened);
    let written = u32::try_from(fd).is_ok_and(|fd| {
        syscall::set_owners_mode(fd);
        // Writing beyond the program's `RLIMIT_FSIZE` would raise `SIGXFSZ`. Use a single write, because other
        // processes append too.
        let fits = syscall::file_size(fd).is_some_and(|had| had + bytes as u64 <= syscall::file_limit()[0]);
        let done = fits && syscall::write(fd, block) == bytes as isize;
        syscall::close(fd);
        done
    });
    // The snapshot that ends a gap has the list too.
    if !written && !crate::stream::gap::is_open() {
        log::line(format_args!("the trace can't be packed: could not write the list of the program's binaries"));
    }
}

fn text(terminated: &[u8]) -> &CStr {
    CStr::from_bytes_until_nul(terminated).unwrap_or_default()
}

fn is_newer_than_recording(stat: &Stat) -> bool {
    saved_files::changed_since(stat.status_changed, control::control_block().save_files_since)
}

/// Saves a copy of an open file, which traces share under `key`. Returns whether the trace has it now.
pub(crate) fn save(name: &Name, fd: u32, stat: &Stat, key: u64) -> bool {
    let control = control::control_block();
    let is_required = is_newer_than_recording(stat);
    let reserve_bytes = disk::reserve_bytes(control.flags, stat.size);
    let file = Shared { fd, bytes: stat.size, store: text(&control.file_store), key, is_required, reserve_bytes };
    saves_files() && stat.is_regular() && copy_file::save_shared(text(&control.source), name.as_bytes(), &file)
}

fn saves_files() -> bool {
    control::control_block().save_files_since != [u64::MAX; 2]
}

/// Saves a copy of a mapped binary. If saving fails, the error surfaces in a replay that needs the copy.
#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
pub(crate) fn save_binary(path: &[u8], fd: u32, stat: &Stat) {
    let hash = saved_files::hash([path, b""]);
    let name = Name::new(path, hash, stat.version());
    // A process that has changed its user may be unable to write to the trace, so the launcher makes the copy.
    if saves_files()
        && !save(&name, fd, stat, stat.key())
        && let Some(reply) = launcher_fds::ask(&FdRequest::SavedFile { descriptor: fd, path: hash }.with_label(&name))
    {
        syscall::close(reply);
    }
}

/// Opens one of the trace's saved files.
pub(crate) fn open_saved(name: &Name) -> Option<u32> {
    copy_file::open_in(text(&control::control_block().source), name.as_bytes())
}

/// Opens the binary that the recording mapped from the absolute, NUL-terminated `terminated`: the original if that is
/// unchanged, or else the saved copy. `version` is its size and modification time.
pub(crate) fn open_binary(terminated: &[u8], version: [u64; 3]) -> Option<u32> {
    let path = text(terminated).to_bytes();
    let copy = |label| open_saved(&Name::new(label, saved_files::hash([path, b""]), version));
    let original = |accepts: fn(&Stat) -> bool| {
        let fd = u32::try_from(open(terminated)).ok()?;
        if syscall::file_stat(fd).is_some_and(|stat| stat.version() == version && accepts(&stat)) {
            return Some(fd);
        }
        syscall::close(fd);
        None
    };
    copy(b"")
        .or_else(|| original(|stat| !is_newer_than_recording(stat)))
        .or_else(|| copy(path))
        .or_else(|| original(|_| true))
}

/// Opens a file that the recording mapped, inside the trace if that is packed. `path` is absolute and NUL-terminated.
fn open(path: &[u8]) -> isize {
    let control = control::control_block();
    if !control::has_flag(flag::PACKED) {
        return syscall::open(path, syscall::O_RDONLY);
    }
    let mut whole = [0; FOLDER_BYTES_MAX + ROOT.len() + PATH_MAX + 1];
    let mut at = 0;
    for part in [&control.source[..control.source_len as usize], ROOT.as_bytes(), path] {
        whole[at..at + part.len()].copy_from_slice(part);
        at += part.len();
    }
    syscall::open(&whole[..at], syscall::O_RDONLY)
}
