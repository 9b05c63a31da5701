//! What each system call can do outside the processes of a run.
//!
//! To open a file for writing counts as a change. So no call that needs such a descriptor is listed: not `pwrite`,
//! `ftruncate` or a shared mapping, nor a write lock of `fcntl`.

use super::files::{AT_SYMLINK_NOFOLLOW, Place};
use super::sockets::{Call, Given};
use crate::state::checked_memory;
use relive_sys::linux::constants::open::{O_ACCMODE, O_CREAT, O_EXCL, O_PATH, O_TRUNC, O_WRONLY};
use relive_sys::linux::constants::{AT_EMPTY_PATH, AT_FDCWD};
use relive_sys::linux::syscall::number as call;

const O_DIRECTORY: u32 = 0o200_000;
const O_NOFOLLOW: u32 = 0o400_000;
const AT_SYMLINK_FOLLOW: usize = 0x400;
const RESOLVE_IN_ROOT: u64 = 0x10;
const LOCK_EX: usize = 2;
/// `FS_IOC_SETFLAGS`, `FS_IOC_SETVERSION`, `FS_IOC_FSSETXATTR` and `FS_IOC_ENABLE_VERITY` take any descriptor.
const CHANGING_REQUESTS: [u32; 4] = [0x4008_6602, 0x4008_7602, 0x401C_5820, 0x4080_6685];

#[derive(Clone, Copy)]
pub(super) enum Effect {
    Looks(Place),
    Lists(Place),
    /// It writes or locks the file, or sets an attribute.
    Changes(Place),
    Removes(Place),
    /// It makes a file, and fails if there is one.
    Makes(Place),
    WritesOrMakes(Place),
    Links(Place, Place),
    Renames(Place, Place),
    Socket(Call),
    /// Each user has only 128 by default.
    Inotify,
    /// It changes something that has no owner in a footprint, or that a hunt could not remove.
    Outside(&'static str),
}

pub(super) fn effect(number: usize, arguments: &[usize; 6]) -> Option<Effect> {
    use Effect::{Changes, Links, Lists, Looks, Makes, Outside, Removes, Renames, Socket};
    let [first, second, third, fourth, fifth, sixth] = *arguments;
    let path = |path| Place::new(AT_FDCWD.cast_unsigned(), path, 0);
    let entry = |path| Place::new(AT_FDCWD.cast_unsigned(), path, AT_SYMLINK_NOFOLLOW);
    let at = |flags| Place::new(first, second, flags);
    let entry_at = |folder, path| Place::new(folder, path, AT_SYMLINK_NOFOLLOW);
    let descriptor = Place::of_descriptor(first);
    Some(match number {
        call::OPEN => opening(path(first), second as u32),
        call::CREAT => opening(path(first), O_CREAT | O_WRONLY),
        call::OPENAT => opening(at(0), third as u32),
        call::OPENAT2 => opening_as_told(at(0), third)?,
        call::STAT | call::ACCESS | call::CHDIR => Looks(path(first)),
        call::LSTAT | call::READLINK => Looks(entry(first)),
        // With `AT_EMPTY_PATH` these are `fstat`, of a file that has been seen.
        call::NEWFSTATAT | call::FACCESSAT2 if fourth & AT_EMPTY_PATH == 0 => Looks(at(fourth)),
        call::STATX if third & AT_EMPTY_PATH == 0 => Looks(at(third)),
        call::FACCESSAT => Looks(at(0)),
        call::READLINKAT => Looks(entry_at(first, second)),
        call::GETDENTS | call::GETDENTS64 => Lists(descriptor),
        call::INOTIFY_ADD_WATCH => Lists(path(second)),
        call::TRUNCATE
        | call::CHMOD
        | call::CHOWN
        | call::UTIME
        | call::UTIMES
        | call::SETXATTR
        | call::REMOVEXATTR => Changes(path(first)),
        call::LCHOWN | call::LSETXATTR | call::LREMOVEXATTR => Changes(entry(first)),
        call::FCHMOD | call::FCHOWN | call::FSETXATTR | call::FREMOVEXATTR => Changes(descriptor),
        call::FLOCK if second & LOCK_EX != 0 => Changes(descriptor),
        call::IOCTL if CHANGING_REQUESTS.contains(&(second as u32)) => Changes(descriptor),
        call::FCHMODAT | call::FUTIMESAT => Changes(at(0)),
        call::SETXATTRAT | call::REMOVEXATTRAT => Changes(at(third)),
        call::FCHMODAT2 | call::UTIMENSAT => Changes(at(fourth)),
        call::FCHOWNAT | call::FILE_SETATTR => Changes(at(fifth)),
        call::UNLINK | call::RMDIR => Removes(entry(first)),
        call::UNLINKAT => Removes(entry_at(first, second)),
        call::MKDIR | call::MKNOD => Makes(entry(first)),
        call::MKDIRAT | call::MKNODAT => Makes(entry_at(first, second)),
        call::SYMLINK => Makes(entry(second)),
        call::SYMLINKAT => Makes(entry_at(second, third)),
        call::LINK => Links(entry(first), entry(second)),
        call::LINKAT if fifth & AT_SYMLINK_FOLLOW != 0 => Links(at(fifth), entry_at(third, fourth)),
        call::LINKAT => Links(at(fifth | AT_SYMLINK_NOFOLLOW), entry_at(third, fourth)),
        call::RENAME => Renames(entry(first), entry(second)),
        call::RENAMEAT | call::RENAMEAT2 => Renames(entry_at(first, second), entry_at(third, fourth)),
        call::BIND => Socket(Call::Bind(Given { fd: first, address: second, length: third })),
        call::LISTEN => Socket(Call::Listen(first)),
        call::CONNECT => Socket(Call::Connect(Given { fd: first, address: second, length: third })),
        call::SENDTO if fifth != 0 => Socket(Call::Send(Given { fd: first, address: fifth, length: sixth })),
        call::SENDMSG | call::SENDMMSG => Socket(Call::Send(Given::of_message(first, second)?)),
        call::INOTIFY_INIT | call::INOTIFY_INIT1 => Effect::Inotify,
        call::SHMGET | call::SEMGET | call::MSGGET => Outside("the objects of System V IPC"),
        call::MQ_OPEN | call::MQ_UNLINK => Outside("the message queues"),
        call::MOUNT | call::UMOUNT2 | call::MOVE_MOUNT | call::MOUNT_SETATTR => Outside("the mounts"),
        call::OPEN_BY_HANDLE_AT => Outside("a file that is opened by its handle"),
        _ => return None,
    })
}

fn opening(place: Place, flags: u32) -> Effect {
    let place = if flags & O_NOFOLLOW == 0 { place } else { place.not_followed() };
    // `O_TMPFILE` includes `O_DIRECTORY`, and makes a file without a name.
    if flags & (O_PATH | O_DIRECTORY) != 0 || flags & (O_ACCMODE | O_CREAT | O_TRUNC) == 0 {
        Effect::Looks(place)
    } else if flags & O_CREAT == 0 {
        Effect::Changes(place)
    } else if flags & O_EXCL == 0 {
        Effect::WritesOrMakes(place)
    } else {
        Effect::Makes(place.not_followed())
    }
}

/// `how` is the address of a `struct open_how`.
fn opening_as_told(place: Place, how: usize) -> Option<Effect> {
    let mut words = [[0; 8]; 3];
    let [flags, _, resolve] =
        checked_memory::read(how, words.as_flattened_mut()).then(|| words.map(u64::from_le_bytes))?;
    Some(match opening(place, flags as u32) {
        effect if resolve & RESOLVE_IN_ROOT == 0 || matches!(effect, Effect::Looks(_)) => effect,
        _ => Effect::Outside("a file that is opened with RESOLVE_IN_ROOT"),
    })
}
