//! The status of open files (`fstat`, `statx`, `poll`), and hash keys that identify a file's current content.

use super::{number, syscall3, syscall6};
use crate::linux::constants::open::{S_IFMT, S_IFREG};
use crate::linux::constants::{AT_EMPTY_PATH, F_GETFL};

/// The fields of `struct stat` that the runtime uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// Device and inode.
    pub identity: [u64; 2],
    /// Type and permission bits.
    pub mode: u32,
    /// User and group.
    pub owner: [u32; 2],
    /// `st_rdev`: the device number, for a device file.
    pub device: u64,
    /// The size in bytes.
    pub size: u64,
    /// `st_mtim`, the last change of the content: seconds and nanoseconds.
    pub changed: [u64; 2],
    /// `st_ctim`, the last change of content or metadata: seconds and nanoseconds.
    pub status_changed: [u64; 2],
}

/// Calls `fstat`; `None` if the descriptor is not open.
pub fn file_stat(fd: u32) -> Option<Stat> {
    let mut stat = [0u64; 18];
    // SAFETY: the kernel fills at most a struct stat, which has this size on x86-64.
    let result = unsafe { syscall3(number::FSTAT, fd as usize, stat.as_mut_ptr() as usize, 0) };
    let found = Stat {
        identity: [stat[0], stat[1]],
        mode: stat[3] as u32,
        owner: [(stat[3] >> 32) as u32, stat[4] as u32],
        device: stat[5],
        size: stat[6],
        changed: [stat[11], stat[12]],
        status_changed: [stat[13], stat[14]],
    };
    (result == 0).then_some(found)
}

/// The creation time of an open file: seconds and nanoseconds. `None` if its file system does not report it.
pub fn file_birth(fd: u32) -> Option<[u64; 2]> {
    const BIRTH: u32 = 0x800;
    /// Word offsets of `stx_mask` and `stx_btime` in `struct statx`.
    const MASK_WORD: usize = 0;
    const BIRTH_WORD: usize = 10;
    let mut stat = [0u64; 32];
    let (name, into) = (c"".as_ptr().addr(), stat.as_mut_ptr().addr());
    // SAFETY: the name is an empty string, and the buffer has the size of `struct statx`.
    let result = unsafe { syscall6(number::STATX, fd as usize, name, AT_EMPTY_PATH, BIRTH as usize, into, 0) };
    let has_birth = result == 0 && stat[MASK_WORD] as u32 & BIRTH != 0;
    has_birth.then(|| [stat[BIRTH_WORD], u64::from(stat[BIRTH_WORD + 1] as u32)])
}

/// Type and permission bits of an open file.
pub fn file_mode(fd: u32) -> Option<u32> {
    file_stat(fd).map(|stat| stat.mode)
}

/// Whether the descriptor is open and does not have `O_NONBLOCK`.
pub fn is_blocking(fd: u32) -> bool {
    const O_NONBLOCK: isize = 0o4000;
    // SAFETY: no pointers.
    let flags = unsafe { syscall3(number::FCNTL, fd as usize, F_GETFL, 0) };
    flags >= 0 && flags & O_NONBLOCK == 0
}

/// Whether a read would return data, end of file or an error without blocking.
pub fn is_readable(fd: u32) -> bool {
    becomes_readable(fd, 0)
}

/// Like [`is_readable`], but waits up to `milliseconds`.
pub fn becomes_readable(fd: u32, milliseconds: u32) -> bool {
    const POLLIN: u16 = 1;
    poll(fd, POLLIN, milliseconds) != 0
}

/// Waits up to `milliseconds` until a write would not block. Returns whether the descriptor is writable or has an
/// error.
///
/// # Errors
/// The negative errno of `ppoll`, such as `EINTR` if a signal arrived.
pub fn is_writable(fd: u32, milliseconds: u32) -> Result<bool, isize> {
    const POLLOUT: u16 = 4;
    match poll(fd, POLLOUT, milliseconds) {
        error if error < 0 => Err(error),
        count => Ok(count > 0),
    }
}

fn poll(fd: u32, events: u16, milliseconds: u32) -> isize {
    /// `struct pollfd`
    #[repr(C)]
    struct PollFd {
        fd: u32,
        events: u16,
        found: u16,
    }
    const NANOSECONDS: usize = 1_000_000;
    let mut entry = PollFd { fd, events, found: 0 };
    let mut time = [milliseconds as usize / 1000, milliseconds as usize % 1000 * NANOSECONDS];
    // SAFETY: the kernel fills the one entry, and reads and may update the timeout.
    unsafe { syscall6(number::PPOLL, core::ptr::from_mut(&mut entry).addr(), 1, time.as_mut_ptr().addr(), 0, 0, 0) }
}

impl Stat {
    /// The size, and the seconds and nanoseconds of the modification time.
    pub fn version(&self) -> [u64; 3] {
        [self.size, self.changed[0], self.changed[1]]
    }

    /// A hash that differs for another file, and after the file has changed.
    pub fn key(&self) -> u64 {
        self.identity.into_iter().chain(self.version()).chain(self.status_changed).fold(0, combine_key)
    }

    /// Whether executing the file would change the effective user or group, through its set-id bits.
    pub fn changes_user(&self) -> bool {
        const SET_USER: u32 = 0o4000;
        // Without group execute permission, the set-group-id bit means mandatory locking.
        const SET_GROUP: u32 = 0o2010;
        // SAFETY: no arguments.
        let own = [number::GETEUID, number::GETEGID].map(|id| unsafe { syscall3(id, 0, 0, 0) } as u32);
        let [user, group] = [0, 1].map(|id| self.owner[id] != own[id]);
        self.mode & SET_USER != 0 && user || self.mode & SET_GROUP == SET_GROUP && group
    }

    /// A non-zero hash key for `length` bytes from `offset` of the file's current version.
    pub fn range_key(&self, length: usize, offset: usize) -> u64 {
        let times = [self.changed, self.status_changed];
        let parts = [self.identity, times[0], times[1], [self.size, length as u64], [offset as u64, 0]];
        parts.as_flattened().iter().fold(PRIME, |name, &part| mixed(name, part)) | 1
    }

    /// Whether the file is a regular file.
    pub fn is_regular(&self) -> bool {
        self.mode & S_IFMT == S_IFREG
    }

    /// Whether the file is a pipe or a FIFO.
    pub fn is_pipe(&self) -> bool {
        const FIFO: u32 = 0o010_000;
        self.mode & S_IFMT == FIFO
    }

    /// Whether the file is `/dev/zero`, whose mappings are anonymous memory.
    pub fn is_dev_zero(&self) -> bool {
        const CHARACTERS: u32 = 0o020_000;
        const ZERO: u64 = 0x105;
        self.mode & S_IFMT == CHARACTERS && self.device == ZERO
    }
}

const PRIME: u64 = 0x9E37_79B9_7F4A_7C15;

fn mixed(name: u64, part: u64) -> u64 {
    (name ^ part).wrapping_mul(PRIME).rotate_left(29)
}

/// Combines a key from [`Stat::range_key`] with another value into a new non-zero key.
pub fn combine_key(name: u64, part: u64) -> u64 {
    mixed(name, part) | 1
}

/// The size of an open regular file.
pub fn file_size(fd: u32) -> Option<u64> {
    file_stat(fd).filter(Stat::is_regular).map(|stat| stat.size)
}

/// Device and inode of an open file.
pub fn file_identity(fd: u32) -> Option<[u64; 2]> {
    file_stat(fd).map(|stat| stat.identity)
}
