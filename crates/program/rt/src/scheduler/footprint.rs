//! Logs the [footprint](relive_trace::footprint) of a hunt's run: its ports, its connections and the paths that it changes.

use crate::state::checked_memory;
use core::ptr::null_mut;
use core::sync::atomic::AtomicPtr;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use relive_sys::linux::constants::{O_ACCMODE, O_TRUNC, PAGE};
use relive_sys::linux::decimal;
use relive_sys::linux::syscall::number as call;
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::footprint::{FootprintLog, Use};

/// Longer paths are cut, so they can only seem to be the same.
const PATH_BYTES: usize = 512;
const AT_FDCWD: usize = (-100isize).cast_unsigned();
const O_CREAT: usize = 0o100;
const O_DIRECTORY: usize = 0o200_000;
const EINPROGRESS: isize = -115;
const AF_UNIX: u8 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const SOCK_DGRAM: u32 = 2;

static LOG: AtomicPtr<FootprintLog> = AtomicPtr::new(null_mut());

/// A `struct sockaddr` of any family.
type Address = [u8; 112];

/// Where a call has its names. The numbers are those of its arguments.
#[derive(Clone, Copy)]
enum Names {
    /// A path, after the descriptor of its folder if it has one.
    Path(Option<usize>, usize),
    /// The same for both ends of a rename.
    TwoPaths {
        has_folders: bool,
    },
    /// The same if the flags in the next argument write.
    Opened(Option<usize>, usize),
    /// The same with the flags in a `struct open_how`.
    OpenedHow,
    Descriptor(Use),
    WatchedPath,
    Bound,
    Listening,
    /// An address, before its length.
    Peer(usize),
    SystemVKey,
    Queue,
    /// Each user has only 128 by default.
    Inotify,
}

fn names_of(number: usize) -> Option<Names> {
    Some(match number {
        call::OPEN => Names::Opened(None, 0),
        call::OPENAT => Names::Opened(Some(0), 1),
        call::OPENAT2 => Names::OpenedHow,
        call::CREAT | call::MKDIR | call::RMDIR | call::UNLINK | call::MKNOD | call::TRUNCATE | call::CHMOD => {
            Names::Path(None, 0)
        }
        call::MKDIRAT | call::UNLINKAT | call::MKNODAT | call::FCHMODAT | call::UTIMENSAT => Names::Path(Some(0), 1),
        call::LINK | call::SYMLINK => Names::Path(None, 1),
        call::LINKAT => Names::Path(Some(2), 3),
        call::SYMLINKAT => Names::Path(Some(1), 2),
        call::RENAME => Names::TwoPaths { has_folders: false },
        call::RENAMEAT | call::RENAMEAT2 => Names::TwoPaths { has_folders: true },
        call::FLOCK => Names::Descriptor(Use::Changes),
        call::GETDENTS64 => Names::Descriptor(Use::Lists),
        call::INOTIFY_ADD_WATCH => Names::WatchedPath,
        call::INOTIFY_INIT | call::INOTIFY_INIT1 => Names::Inotify,
        call::BIND => Names::Bound,
        call::LISTEN => Names::Listening,
        call::CONNECT => Names::Peer(1),
        call::SENDTO => Names::Peer(4),
        call::SHMGET | call::SEMGET | call::MSGGET => Names::SystemVKey,
        call::MQ_OPEN => Names::Queue,
        _ => return None,
    })
}

pub(super) fn start(log: &'static FootprintLog) {
    LOG.store(core::ptr::from_ref(log).cast_mut(), Relaxed);
}

#[inline]
fn log() -> Option<&'static FootprintLog> {
    // SAFETY: the pointer is null, or comes from a static reference.
    unsafe { LOG.load(Relaxed).as_ref() }
}

/// Whether [`before_call`] must see this system call.
#[inline]
pub(crate) fn wants(number: usize) -> bool {
    log().is_some() && names_of(number).is_some()
}

/// A system call of the program whose names are not logged yet.
pub(crate) struct PendingCall {
    log: &'static FootprintLog,
    names: Names,
}

/// Returns `None` unless the names of this system call must be logged.
#[inline]
pub(crate) fn before_call(number: usize) -> Option<PendingCall> {
    let (log, names) = (log()?, names_of(number)?);
    log.pending_calls.fetch_add(1, SeqCst);
    Some(PendingCall { log, names })
}

impl PendingCall {
    /// Logs the names that the call has used.
    pub(crate) fn finish(self, number: usize, arguments: &[usize; 6], result: isize) {
        add_names(self.log, self.names, number, arguments, result);
        self.log.pending_calls.fetch_sub(1, SeqCst);
    }
}

#[inline(never)]
fn add_names(log: &FootprintLog, names: Names, number: usize, arguments: &[usize; 6], result: isize) {
    let how = if result < 0 { Use::Tries } else { Use::Changes };
    let add = |how, folder: Option<usize>, path: usize| {
        if let Some(path) = text_at(arguments[path], &mut [0; PATH_BYTES]) {
            add_path(log, how, folder.map_or(AT_FDCWD, |index| arguments[index]), path);
        }
    };
    // `O_TMPFILE` includes `O_DIRECTORY`, and makes no name.
    let writes = |flags: usize| flags & (O_ACCMODE | O_CREAT | O_TRUNC) != 0 && flags & O_DIRECTORY == 0;
    let (fd, mut flags) = (arguments[0], [0; 8]);
    match names {
        Names::Path(folder, path) => add(how, folder, path),
        Names::TwoPaths { has_folders: false } => (0..2).for_each(|path| add(how, None, path)),
        Names::TwoPaths { has_folders: true } => (0..2).for_each(|end| add(how, Some(2 * end), 2 * end + 1)),
        Names::Opened(folder, path) if writes(arguments[path + 1]) => add(how, folder, path),
        Names::OpenedHow if checked_memory::read(arguments[2], &mut flags) && writes(usize::from_le_bytes(flags)) => {
            add(how, Some(0), 1);
        }
        Names::Descriptor(how) => add_path(log, how, fd, b""),
        Names::WatchedPath => add(Use::Lists, None, 1),
        Names::Inotify => {
            log.add(if result < 0 { Use::Tries } else { Use::Gets }, &[b"the limit on inotify instances"]);
        }
        Names::Bound | Names::Listening => {
            if number == call::BIND {
                add_address(log, how, address_at(arguments[1], arguments[2]));
            }
            if result == 0 {
                add_address(log, Use::Gets, own_address(fd));
            }
        }
        // To connect a datagram socket sends nothing. Resolvers do it to sort their addresses.
        Names::Peer(index) if (result >= 0 || result == EINPROGRESS) && arguments[index] != 0 => {
            if number != call::CONNECT || type_of(fd) != SOCK_DGRAM {
                add_address(log, Use::Reaches, address_at(arguments[index], arguments[index + 1]));
            }
        }
        Names::SystemVKey if fd as u32 != 0 => {
            log.add(how, &[b"the System V key ", decimal::digits((fd as u32).into(), &mut [0; _])]);
        }
        Names::Queue => _ = text_at(fd, &mut [0; PATH_BYTES]).inspect(|name| log.add(how, &[b"/dev/mqueue/", name])),
        Names::Opened(..) | Names::OpenedHow | Names::Peer(_) | Names::SystemVKey => {}
    }
}

/// The zero-terminated text at `address`.
pub(in crate::scheduler) fn text_at(address: usize, bytes: &mut [u8; PATH_BYTES]) -> Option<&[u8]> {
    let in_page = (PAGE - address % PAGE).min(PATH_BYTES);
    if !checked_memory::read(address, bytes) && !checked_memory::read(address, &mut bytes[..in_page]) {
        return None;
    }
    bytes.split(|&byte| byte == 0).next().filter(|text| !text.is_empty())
}

fn add_path(log: &FootprintLog, how: Use, folder: usize, path: &[u8]) {
    let mut bytes = [0; PATH_BYTES];
    let folder = if path.starts_with(b"/") {
        Some(&b""[..])
    } else if folder as u32 == AT_FDCWD as u32 {
        // SAFETY: the buffer is writable for its length.
        unsafe { syscall6(call::GETCWD, bytes.as_mut_ptr().expose_provenance(), bytes.len(), 0, 0, 0, 0) };
        bytes.split(|&byte| byte == 0).next()
    } else {
        syscall::path_of(folder as u32, &mut bytes)
    };
    folder.inspect(|folder| log.add(how, &[folder, b"/", path]));
}

fn address_at(address: usize, length: usize) -> Option<Address> {
    let mut bytes: Address = [0; _];
    checked_memory::read(address, &mut bytes[..(length as u32 as usize).min(size_of::<Address>())]).then_some(bytes)
}

fn own_address(fd: usize) -> Option<Address> {
    let (mut bytes, mut length): (Address, _) = ([0; _], size_of::<Address>() as u32);
    let [bytes_at, length_at] = [bytes.as_mut_ptr().expose_provenance(), (&raw mut length).expose_provenance()];
    // SAFETY: both pointers are writable, the first for that length.
    (unsafe { syscall6(call::GETSOCKNAME, fd, bytes_at, length_at, 0, 0, 0) } == 0).then_some(bytes)
}

fn type_of(fd: usize) -> u32 {
    const SOL_SOCKET: usize = 1;
    const SO_TYPE: usize = 3;
    let (mut kind, mut length) = (0u32, size_of::<u32>() as u32);
    let [kind_at, length_at] = [(&raw mut kind).expose_provenance(), (&raw mut length).expose_provenance()];
    // SAFETY: both pointers are writable, the first for that length.
    unsafe { syscall6(call::GETSOCKOPT, fd, SOL_SOCKET, SO_TYPE, kind_at, length_at, 0) };
    kind
}

/// A port counts for all hosts, because a server that binds to any address is reached under many.
fn add_address(log: &FootprintLog, how: Use, address: Option<Address>) {
    let text = |bytes: &[u8]| bytes.iter().position(|&byte| byte == 0).unwrap_or(bytes.len());
    match address.as_ref().map(|bytes| &bytes[..]) {
        Some(&[AF_INET | AF_INET6, 0, high, low, ..]) if high | low != 0 => {
            log.add(how, &[b"port ", decimal::digits(u16::from_be_bytes([high, low]).into(), &mut [0; _])]);
        }
        Some([AF_UNIX, 0, 0, name @ ..]) if name[0] != 0 => log.add(how, &[b"the socket @", &name[..text(name)]]),
        Some([AF_UNIX, 0, path @ ..]) if path[0] != 0 => add_path(log, how, AT_FDCWD, &path[..text(path)]),
        _ => {}
    }
}
