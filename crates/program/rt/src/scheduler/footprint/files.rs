//! Asks the kernel which file a call is about, and says whether the run has made it.
//!
//! The kernel resolves each path as it will for the call, so links and `..` make no difference.

use super::has_soon;
use crate::state::checked_memory;
use crate::state::footprint::need_to_be_alone;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::constants::neg_errno::{ENOMEM, ENOSYS, EPERM};
use relive_sys::linux::constants::open::{O_PATH, S_IFMT, S_IFREG};
use relive_sys::linux::constants::{AT_EMPTY_PATH, AT_FDCWD, O_CLOEXEC, PAGE, PATH_MAX};
use relive_sys::linux::syscall::{self, number as call, syscall6};
use relive_trace::fnv;
use relive_trace::footprint::{FootprintLog, Use, file_key};

pub(super) const AT_SYMLINK_NOFOLLOW: usize = 0x100;
const AT_NO_AUTOMOUNT: usize = 0x800;
const O_NOFOLLOW: usize = 0o400_000;
const S_IFCHR: u32 = 0o020_000;
const S_IFLNK: u32 = 0o120_000;
const PROC_SUPER_MAGIC: u64 = 0x9FA0;
const PROC_ROOT_INODE: u64 = 1;
/// Pipes, sockets, anonymous inodes, pseudo-terminals and `/proc`. Each process has its own files there, except in `/proc/sys`.
const OWN_FILE_SYSTEMS: [u64; 5] = [0x5049_5045, 0x534F_434B, 0x0904_1934, 0x1CD1, PROC_SUPER_MAGIC];
/// `/dev/null`, `zero`, `full`, `random`, `urandom`, `tty` and `ptmx`.
const HARMLESS_DEVICES: [[u32; 2]; 7] = [[1, 3], [1, 5], [1, 7], [1, 8], [1, 9], [5, 0], [5, 2]];

/// The arguments by which a call names a file.
#[derive(Clone, Copy)]
pub(super) struct Place {
    folder: usize,
    /// The address of a path, which may be invalid.
    path: usize,
    flags: usize,
}

#[derive(Clone, Copy)]
struct File {
    key: u64,
    inode: u64,
    kind: u32,
    /// It has no name, or is a device without state.
    is_harmless: bool,
    has_birth: bool,
    /// The second of its birth, or else of its last change.
    second: u64,
}

/// What a call does with a file that exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    File,
    /// It removes or replaces one of its names.
    Name,
    /// It connects or sends to that socket.
    Server,
}

impl Place {
    /// Without a path, `utimensat` and its like take the descriptor for the file.
    pub(super) fn new(folder: usize, path: usize, flags: usize) -> Self {
        let flags = flags & (AT_SYMLINK_NOFOLLOW | AT_EMPTY_PATH);
        if path == 0 { Self::of_descriptor(folder) } else { Self { folder, path, flags } }
    }

    pub(super) fn of_descriptor(fd: usize) -> Self {
        Self { folder: fd, path: c"".as_ptr().expose_provenance(), flags: AT_EMPTY_PATH }
    }

    /// `path` must contain a zero.
    pub(super) fn of_path(path: &[u8]) -> Self {
        Self::new(AT_FDCWD.cast_unsigned(), path.as_ptr().expose_provenance(), 0)
    }

    pub(super) fn not_followed(self) -> Self {
        Self { flags: self.flags | AT_SYMLINK_NOFOLLOW, ..self }
    }

    /// `None` if the call will find no file there either.
    fn file(self) -> Option<File> {
        const STATX_BTIME: u64 = 0x800;
        const STATX_BASIC_STATS: u64 = 0x7FF;
        let mut words = [0u64; 32];
        let (mask, into) = ((STATX_BASIC_STATS | STATX_BTIME) as usize, words.as_mut_ptr().expose_provenance());
        // SAFETY: the kernel checks the path, and the buffer has the size of `struct statx`.
        let result =
            unsafe { syscall6(call::STATX, self.folder, self.path, self.flags | AT_NO_AUTOMOUNT, mask, into, 0) };
        if [ENOSYS, EPERM, ENOMEM].contains(&result) {
            need_to_be_alone(&[b"a file that statx can't identify"]);
        }
        let halves = |word: u64| [word as u32, (word >> 32) as u32];
        let (links, kind, inode) = (words[2] as u32, (words[3] >> 32) as u32 & S_IFMT, words[4]);
        let has_birth = words[0] & STATX_BTIME != 0;
        let birth = if has_birth { (words[10].cast_signed(), words[11] as u32) } else { (0, 0) };
        (result == 0).then(|| File {
            key: file_key(halves(words[17]), inode, birth),
            inode,
            kind,
            is_harmless: links == 0 || kind == S_IFCHR && HARMLESS_DEVICES.contains(&halves(words[16])),
            has_birth,
            second: if has_birth { words[10] } else { words[12] },
        })
    }

    /// The file's absolute path without links, and the type of its file system.
    fn locate(self, into: &mut [u8; PATH_MAX]) -> (Option<&[u8]>, u64) {
        let is_descriptor = self.flags & AT_EMPTY_PATH != 0 && text_at(self.path, &mut [0; 1]).is_none();
        let flags = O_PATH as usize | O_CLOEXEC | if self.flags & AT_SYMLINK_NOFOLLOW == 0 { 0 } else { O_NOFOLLOW };
        // SAFETY: the kernel checks the path.
        let open = || unsafe { syscall6(call::OPENAT, self.folder, self.path, flags, 0, 0, 0) };
        let Ok(fd) = u32::try_from(if is_descriptor { self.folder as i32 as isize } else { open() }) else {
            return (None, 0);
        };
        let mut words = [0u64; 15];
        // SAFETY: the buffer has the size of `struct statfs`.
        unsafe { syscall6(call::FSTATFS, fd as usize, words.as_mut_ptr().expose_provenance(), 0, 0, 0, 0) };
        let path = syscall::path_of(fd, into);
        if !is_descriptor {
            // Unlike other descriptors, one of `O_PATH` releases no lock of the process when it is closed.
            syscall::close(fd);
        }
        (path, words[0])
    }

    /// Calls `visit` with the place of the folder, that folder, and the last part of the path.
    fn in_folder(self, visit: impl FnOnce(Self, File, &[u8])) {
        let mut bytes = [0; PATH_MAX];
        let Some(end) = text_at(self.path, &mut bytes).and_then(|path| path.iter().rposition(|&it| it != b'/')) else {
            return;
        };
        let slash = bytes[..end].iter().rposition(|&byte| byte == b'/');
        let path = match slash {
            None => c".".as_ptr().expose_provenance(),
            Some(0) => c"/".as_ptr().expose_provenance(),
            Some(slash) => {
                bytes[slash] = 0;
                bytes.as_ptr().expose_provenance()
            }
        };
        let place = Self::new(self.folder, path, 0);
        if let Some(folder) = place.file() {
            visit(place, folder, &bytes[slash.map_or(0, |slash| slash + 1)..=end]);
        }
    }
}

/// The zero-terminated text at `address`, cut to `N` bytes. `None` if it is empty.
pub(in crate::scheduler) fn text_at<const N: usize>(address: usize, bytes: &mut [u8; N]) -> Option<&[u8]> {
    let (head, tail) = bytes.split_at_mut((PAGE - address % PAGE).min(N));
    if !checked_memory::read(address, head) {
        return None;
    }
    if !head.contains(&0) && !tail.is_empty() && !checked_memory::read(address + head.len(), tail) {
        return None;
    }
    bytes.split(|&byte| byte == 0).next().filter(|text| !text.is_empty())
}

/// Calls `visit` with the path of `file` and the type of its file system, unless no other run has that file.
fn if_foreign(log: &FootprintLog, place: Place, file: File, visit: impl FnOnce(Option<&[u8]>, u64)) {
    if log.has(Use::Owns, file.key) {
        return;
    }
    match place.locate(&mut [0; PATH_MAX]) {
        (Some(path), _) if log.is_private(path) => log.add(Use::Owns, file.key, &[]),
        (path, file_system) => visit(path, file_system),
    }
}

fn see(log: &FootprintLog, place: Place, file: File) {
    if file.second >= log.since.load(Relaxed) && !file.is_harmless && !log.has(Use::Sees, file.key) {
        if_foreign(log, place, file, |path, file_system| {
            if file.has_birth || !OWN_FILE_SYSTEMS.contains(&file_system) {
                log.add(Use::Sees, file.key, path.as_slice());
            }
        });
    }
}

/// Logs the file if another run may have made it. Returns whether there is one.
pub(super) fn look(log: &FootprintLog, place: Place) -> bool {
    place.file().inspect(|&file| see(log, place, file)).is_some()
}

pub(super) fn list(log: &FootprintLog, place: Place) {
    let Some(folder) = place.file().filter(|folder| !log.has(Use::Lists, folder.key)) else { return };
    see(log, place, folder);
    if_foreign(log, place, folder, |path, file_system| match file_system {
        // Each run adds entries there.
        PROC_SUPER_MAGIC if folder.inode == PROC_ROOT_INODE => need_to_be_alone(&[b"the list of processes"]),
        PROC_SUPER_MAGIC => {}
        _ => log.add(Use::Lists, folder.key, path.as_slice()),
    });
}

fn change_file(log: &FootprintLog, place: Place, file: File, change: Change) {
    if file.is_harmless && change != Change::Name {
        return;
    }
    if_foreign(log, place, file, |path, file_system| {
        let is_own =
            OWN_FILE_SYSTEMS.contains(&file_system) && !path.is_some_and(|path| path.starts_with(b"/proc/sys/"));
        if !is_own && !has_soon(log, Use::Owns, file.key) {
            let start: &[u8] = if change == Change::Server { b"the server at " } else { b"" };
            need_to_be_alone(&[start, path.unwrap_or(b"a file whose path is unknown")]);
        }
    });
}

/// Returns once the run may change the file, if there is one.
pub(super) fn change(log: &FootprintLog, place: Place, change: Change) {
    place.file().inspect(|&file| change_file(log, place, file, change));
}

/// The name is logged first, because another run may make it between the check and the call.
pub(super) fn remove(log: &FootprintLog, place: Place) {
    try_entry(log, place);
    change(log, place, Change::Name);
}

/// The same for `O_CREAT`. Returns whether the call may make a file.
pub(super) fn write_or_make(log: &FootprintLog, place: Place) -> bool {
    try_entry(log, place);
    let Some(file) = place.file().or_else(|| place.not_followed().file()) else { return true };
    if file.kind == S_IFLNK {
        // The kernel would make a file wherever this link leads.
        let mut bytes = [0; PATH_MAX];
        need_to_be_alone(&[b"the target of ", place.not_followed().locate(&mut bytes).0.unwrap_or(b"a link")]);
    }
    change_file(log, place, file, Change::File);
    // Another thread may remove it before the call, which then makes a new one.
    file.kind == S_IFREG && log.has(Use::Owns, file.key)
}

pub(super) fn try_entry(log: &FootprintLog, place: Place) {
    place.in_folder(|_, folder, name| {
        if !log.has(Use::Owns, folder.key) {
            log.add(Use::Tries, fnv::extend(folder.key, name), &[]);
        }
    });
}

/// Logs that the run has made the entry at `place`, and with that its file.
pub(super) fn add_entry(log: &FootprintLog, place: Place) {
    place.file().inspect(|file| log.add(Use::Owns, file.key, &[]));
    add_name(log, place);
}

/// The same if the file that it has opened there is new.
pub(super) fn add_opened(log: &FootprintLog, place: Place, fd: usize) {
    if let Some(file) = Place::of_descriptor(fd).file().filter(|file| !log.has(Use::Owns, file.key)) {
        log.add(Use::Owns, file.key, &[]);
        add_name(log, place);
    }
}

fn add_name(log: &FootprintLog, place: Place) {
    place.in_folder(|place, folder, name| {
        see(log, place, folder);
        if_foreign(log, place, folder, |path, _| {
            let folder_path = path.map_or(&b"an unknown folder"[..], |path| path.strip_suffix(b"/").unwrap_or(path));
            log.add(Use::Makes, fnv::extend(folder.key, name), &[folder_path, b"/", name]);
            log.add(Use::Fills, folder.key, &[]);
        });
    });
}
