//! Writes the log of a replay's system calls that `relive pack` asks for; see [`relive_trace::call_log`].

use super::{each_buffer, is_echoed, opened, writes};
use crate::environment::process::exec::each_pointer;
use crate::gate::replay::syscalls::RecordedSyscall;
use crate::state::{checked_memory, control, thread};
use core::ffi::CStr;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::constants::MAP_ANONYMOUS;
use relive_sys::linux::spare_fds;
use relive_sys::linux::syscall::{self, number, syscall6};
use relive_trace::call_log::{ALL_CALLS, BYTES_WITH_WRITES_MAX, Entry, Kind, MISMATCHES, WORKING_DIRECTORY};

/// The offset at which the last entry of this memory ends. A child of `fork` inherits it.
static PREVIOUS: AtomicU64 = AtomicU64::new(0);

#[inline(always)]
fn mode() -> u32 {
    control::control_block().call_log.mode.load(Relaxed)
}

/// The call that is being logged.
#[derive(Clone, Copy)]
struct Call {
    /// See [`Entry::rest`].
    rest: usize,
}

impl Call {
    fn log(self, kind: Kind, values: [i64; 3], bytes: &[u8]) {
        let entry = Entry {
            kind,
            pid: syscall::getpid().into(),
            previous: PREVIOUS.load(Relaxed),
            thread: thread::current().index.get().into(),
            rest: self.rest as u64,
            values,
            length: bytes.len() as u64,
        };
        match spare_fds::run(|| append(entry.to_words().as_flattened(), bytes)).flatten() {
            Some(end) => _ = PREVIOUS.fetch_max(end, Relaxed),
            None => control::control_block().call_log.is_incomplete.store(1, Relaxed),
        }
    }

    /// # Safety
    /// The buffers of the write must be readable.
    unsafe fn log_write(self, number: usize, arguments: &[usize; 6], result: isize) {
        let values = [is_echoed(number, arguments).into(), 0, 0];
        // SAFETY: guaranteed by the caller.
        unsafe {
            each_buffer(number, arguments, result, &mut |at, length| self.log(Kind::Write, values, bytes(at, length)));
        }
    }

    /// # Safety
    /// `path` must be a string.
    unsafe fn log_open(self, new: i64, folder: i64, path: usize, flags: usize) {
        // SAFETY: guaranteed by the caller.
        let path = unsafe { text(path) };
        match opened::named(path) {
            Some(old) => self.log(Kind::Duplicate, [new, old as i64, 0], &[]),
            None => self.log(Kind::Open, [new, folder, flags as i64], path),
        }
    }

    /// Logs a call that names a path.
    ///
    /// # Safety
    /// The call must have succeeded with these arguments.
    unsafe fn log_paths(self, number: usize, arguments: &[usize; 6], new: i64) {
        /// `O_CREAT | O_WRONLY | O_TRUNC`
        const OF_CREAT: usize = 0o1101;
        let &[first, second, third, fourth, ..] = arguments;
        // SAFETY: the kernel has read these paths, and `struct open_how`, which begins with the flags.
        unsafe {
            let rename = |from: (i64, usize), to: (i64, usize)| {
                self.log(Kind::RenameFrom, [from.0, 0, 0], text(from.1));
                self.log(Kind::RenameTo, [to.0, 0, 0], text(to.1));
            };
            match number {
                number::OPEN => self.log_open(new, WORKING_DIRECTORY, first, second),
                number::CREAT => self.log_open(new, WORKING_DIRECTORY, first, OF_CREAT),
                number::OPENAT => self.log_open(new, descriptor(first), second, third),
                number::OPENAT2 => self.log_open(new, descriptor(first), second, field(third, 0)),
                number::CHDIR => self.log_open(WORKING_DIRECTORY, WORKING_DIRECTORY, first, 0),
                number::RENAME => rename((WORKING_DIRECTORY, first), (WORKING_DIRECTORY, second)),
                number::RENAMEAT | number::RENAMEAT2 => {
                    rename((descriptor(first), second), (descriptor(third), fourth));
                }
                _ => {}
            }
        }
    }

    /// Logs a call that uses only descriptors.
    ///
    /// # Safety
    /// The call must have succeeded with these arguments, and its outputs must be in the program's memory.
    unsafe fn log_descriptors(self, number: usize, arguments: &[usize; 6], result: i64) {
        const F_DUPFD: [usize; 2] = [0, 1030];
        const FICLONE: u32 = 0x4004_9409;
        let &[first, second, third, fourth, fifth, sixth] = arguments;
        let fd = descriptor(first);
        let log = |kind, one, other| self.log(kind, [one, other, 0], &[]);
        // SAFETY: the kernel has read or written this memory.
        unsafe {
            let pair = |at| log(Kind::Create, field::<i32>(at, 0).into(), field::<i32>(at, 4).into());
            let address = |is_own, at, length| self.log(Kind::Address, [fd, is_own, 0], bytes(at, length as u8 as _));
            let status = |mode: u16, size| self.log(Kind::Status, [fd, mode.into(), size], &[]);
            let has_no_path = || second == 0 || text(second).is_empty();
            match number {
                number::READ | number::PREAD64 | number::READV | number::PREADV | number::PREADV2 if result > 0 => {
                    log(Kind::Read, fd, 0);
                }
                number::RECVFROM | number::RECVMSG | number::RECVMMSG if result > 0 => log(Kind::Read, fd, 0),
                number::MMAP if fourth & MAP_ANONYMOUS == 0 => log(Kind::Map, descriptor(fifth), 0),
                number::CLOSE => log(Kind::Close, fd, 0),
                number::DUP | number::DUP2 | number::DUP3 => log(Kind::Duplicate, result, fd),
                number::FCNTL if F_DUPFD.contains(&second) => log(Kind::Duplicate, result, fd),
                number::FCHDIR => log(Kind::Duplicate, WORKING_DIRECTORY, fd),
                number::PIPE | number::PIPE2 => pair(first),
                number::SOCKETPAIR => pair(fourth),
                number::SOCKET
                | number::MEMFD_CREATE
                | number::EVENTFD
                | number::EVENTFD2
                | number::TIMERFD_CREATE
                | number::SIGNALFD
                | number::SIGNALFD4
                | number::INOTIFY_INIT
                | number::INOTIFY_INIT1 => {
                    log(Kind::Create, result, result);
                }
                number::ACCEPT | number::ACCEPT4 => log(Kind::Accept, result, fd),
                number::BIND => address(1, second, third),
                number::CONNECT => address(0, second, third),
                number::SENDTO if fifth != 0 => address(0, fifth, sixth),
                number::FSTAT => status(field(second, 24), field(second, 48)),
                number::NEWFSTATAT if has_no_path() => status(field(third, 24), field(third, 48)),
                number::STATX if has_no_path() => status(field(fifth, 28), field(fifth, 40)),
                number::SENDFILE => log(Kind::Transfer, fd, descriptor(second)),
                number::SPLICE | number::COPY_FILE_RANGE => log(Kind::Transfer, descriptor(third), fd),
                number::TEE => log(Kind::Transfer, descriptor(second), fd),
                number::IOCTL if second as u32 == FICLONE => log(Kind::Transfer, fd, descriptor(third)),
                _ => self.log_paths(number, arguments, result),
            }
        }
    }
}

fn descriptor(argument: usize) -> i64 {
    (argument as i32).into()
}

/// # Safety
/// The memory must be readable while the result is used.
unsafe fn bytes<'a>(address: usize, length: usize) -> &'a [u8] {
    // SAFETY: guaranteed by the caller. An empty buffer may have a null address.
    if length == 0 { &[] } else { unsafe { core::slice::from_raw_parts(address as *const u8, length) } }
}

/// # Safety
/// A string must be at `address` while the result is used.
unsafe fn text<'a>(address: usize) -> &'a [u8] {
    // SAFETY: guaranteed by the caller.
    unsafe { CStr::from_ptr(address as *const _).to_bytes() }
}

/// # Safety
/// The structure at `address` must have an integer of this type at `offset`.
unsafe fn field<T>(address: usize, offset: usize) -> T {
    // SAFETY: guaranteed by the caller.
    unsafe { ((address + offset) as *const T).read_unaligned() }
}

/// Appends an entry with one call, so that those of other processes do not get in between. Returns the offset of its end.
fn append(head: &[u8], bytes: &[u8]) -> Option<u64> {
    const O_APPEND: u32 = 0o2000;
    const SEEK_CUR: usize = 1;
    let path = &control::control_block().call_log.path;
    // SAFETY: the launcher has stored the path before the replay began.
    let path = unsafe { self::bytes(path.as_ptr().addr(), path.len()) };
    let file = usize::try_from(syscall::open(path, syscall::O_WRONLY | O_APPEND)).ok()?;
    let buffers = [head, bytes].map(|buffer| [buffer.as_ptr().addr(), buffer.len()]);
    // SAFETY: the kernel only reads the two buffers.
    let (written, end) = unsafe {
        let written = syscall6(number::WRITEV, file, buffers.as_ptr().addr(), buffers.len(), 0, 0, 0);
        (written, syscall6(number::LSEEK, file, 0, SEEK_CUR, 0, 0, 0))
    };
    syscall::close(file as u32);
    (written as usize == head.len() + bytes.len()).then_some(end as u64)
}

/// Logs the call that has just been answered from `record`.
///
/// # Safety
/// The arguments must be valid for the system call, and its outputs must be in the program's memory.
#[inline(always)]
pub(crate) unsafe fn replayed(record: &RecordedSyscall, number: usize, arguments: &[usize; 6]) {
    #[cold]
    unsafe fn log(call: Call, number: usize, arguments: &[usize; 6], result: isize) {
        const EINPROGRESS: isize = -115;
        // SAFETY: guaranteed by the caller.
        unsafe {
            if writes(number) && result > 0 && PREVIOUS.load(Relaxed) < BYTES_WITH_WRITES_MAX {
                call.log_write(number, arguments, result);
            }
            if result >= 0 || number == number::CONNECT && result == EINPROGRESS {
                call.log_descriptors(number, arguments, result as i64);
            }
        }
    }
    if mode() == ALL_CALLS {
        // SAFETY: guaranteed by the caller.
        unsafe { log(Call { rest: record.rest }, number, arguments, record.result) };
    }
}

/// Logs a write whose checksum in this replay is `found`, if such writes are logged. `left` bytes of `record` follow the
/// recorded checksum.
///
/// # Safety
/// The buffers of the write must be readable.
#[cold]
pub(super) unsafe fn accepts_mismatch(
    record: &RecordedSyscall,
    number: usize,
    arguments: &[usize; 6],
    found: u32,
    left: usize,
) -> bool {
    let is_logged = mode() == MISMATCHES;
    if is_logged {
        let call = Call { rest: record.rest };
        // SAFETY: guaranteed by the caller.
        unsafe { call.log_write(number, arguments, record.result) };
        call.log(Kind::Mismatch, [found.into(), left as i64, 0], &[]);
    }
    is_logged
}

/// Logs the strings in the two lists of an `execve`.
pub(crate) fn executes(arguments: usize, environment: usize) {
    if mode() != ALL_CALLS {
        return;
    }
    for (kind, list) in [(Kind::Argument, arguments), (Kind::Variable, environment)] {
        each_pointer(list, |_, string| {
            let is_readable = checked_memory::is_readable(string, 1);
            if is_readable {
                // SAFETY: the program passes this address as that of a string.
                Call { rest: 0 }.log(kind, [0; 3], unsafe { text(string) });
            }
            is_readable
        });
    }
}
