//! The names of threads, for gdb. A replay does not make the system calls that set them, `PR_SET_NAME` and writes to a
//! thread's `comm` file. So this module follows those calls. The server reads the names here, and a gdb that uses ptrace
//! gets them from the kernel.

use crate::state::path::Path;
use crate::state::thread::{self, Peer, Thread};
use crate::state::{checked_memory, control};
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicUsize};
use relive_sys::linux::confinement::{self, Request};
use relive_sys::linux::constants::{PAGE, PR_SET_NAME};
use relive_sys::linux::syscall::number::{CLONE, CLONE3, CLOSE, GETTID, OPEN, OPENAT, PRCTL, SET_TID_ADDRESS, WRITE};
use relive_sys::linux::syscall::{self, O_WRONLY};
use relive_sys::linux::thread_copy;
use relive_trace::control::debugger::THREAD_NAME_BYTES;
use relive_trace::control::flag;

/// The index of the thread that was created last.
static NEWEST: AtomicU32 = AtomicU32::new(0);
/// Whether the process has opened a `comm` file. Until then a write needs no search.
static HAS_OPENED: AtomicBool = AtomicBool::new(false);

/// A thread's name, and what it takes to follow changes.
pub(crate) struct Name {
    bytes: [AtomicU8; THREAD_NAME_BYTES],
    /// The thread's id as a system call has returned it to the program, or 0.
    id: AtomicU32,
    /// One more than the descriptor at which its `comm` file is open, or 0.
    file: AtomicUsize,
    /// The same for the last such file that it has opened by an id, and that id. Under ptrace the other thread may not have
    /// started yet, and then only libc knows its id.
    other_file: AtomicUsize,
    other_id: AtomicU32,
}

impl Name {
    pub(in crate::scheduler) const fn empty() -> Self {
        let bytes = [const { AtomicU8::new(0) }; THREAD_NAME_BYTES];
        Self {
            bytes,
            id: AtomicU32::new(0),
            file: AtomicUsize::new(0),
            other_file: AtomicUsize::new(0),
            other_id: AtomicU32::new(0),
        }
    }

    /// Where the server reads it.
    pub(super) fn address(&self) -> u64 {
        self.bytes.as_ptr().expose_provenance() as u64
    }

    pub(crate) fn get(&self) -> [u8; THREAD_NAME_BYTES] {
        self.bytes.each_ref().map(|byte| byte.load(Relaxed))
    }

    pub(crate) fn set(&self, name: [u8; THREAD_NAME_BYTES]) {
        self.bytes.iter().zip(name).for_each(|(byte, new)| byte.store(new, Relaxed));
    }
}

/// Called in the first thread, which has the name of its program.
pub(super) fn begin(thread: &Thread) {
    thread.serial.name.set(thread_copy::name().unwrap_or_default());
}

/// Called in the thread that is about to create `child`.
pub(super) fn inherit(parent: &Thread, child: &Thread) {
    child.serial.name.set(parent.serial.name.get());
    NEWEST.store(child.index.get(), Relaxed);
}

/// Called after each system call of `caller` that has succeeded.
pub(super) fn after_syscall(caller: &Thread, number: usize, &[first, second, ..]: &[usize; 6], result: usize) {
    let (own, file) = (&caller.serial.name, first as u32 as usize + 1);
    let is_open = |it: Peer<'_>| it.name().file.load(Relaxed) == file;
    match number {
        PRCTL if first == PR_SET_NAME => rename(|it| it.index() == caller.index.get(), text_at(second, usize::MAX)),
        GETTID | SET_TID_ADDRESS => caller.serial.name.id.store(result as u32, Relaxed),
        CLONE | CLONE3 => {
            let newest = NEWEST.swap(0, Relaxed);
            update(|it| newest != 0 && it.index() == newest, |it| it.name().id.store(result as u32, Relaxed));
        }
        OPEN | OPENAT => opened(caller, if number == OPEN { first } else { second }, result),
        WRITE | CLOSE if !HAS_OPENED.load(Relaxed) => {}
        WRITE => {
            if own.other_file.load(Relaxed) == file {
                tell_kernel(own.other_id.load(Relaxed), &text_at(second, result));
            }
            rename(is_open, text_at(second, result));
        }
        CLOSE => update(
            |_| true,
            |it| {
                for word in [&it.name().file, &it.name().other_file] {
                    let _ = word.compare_exchange(file, 0, Relaxed, Relaxed);
                }
            },
        ),
        _ => {}
    }
}

fn opened(caller: &Thread, path: usize, descriptor: usize) {
    let path: [u8; 48] = text_at(path, usize::MAX);
    let path = core::ffi::CStr::from_bytes_until_nul(&path).ok().and_then(|path| path.to_str().ok());
    let Some(folder) = path.and_then(|path| path.strip_prefix("/proc/")?.strip_suffix("/comm")) else { return };
    let id = folder.rsplit('/').next().and_then(|id| id.parse::<u32>().ok());
    let first = control::plan().process(control::process()).main_thread;
    let is_named = |it: Peer<'_>| match folder {
        "thread-self" => it.index() == caller.index.get(),
        "self" => it.index() == first,
        _ => {
            id.is_some_and(|id| [it.name().id.load(Relaxed), it.recorded_tid(), it.libc_tid(), it.tid()].contains(&id))
        }
    };
    update(is_named, |it| it.name().file.store(descriptor + 1, Relaxed));
    if let Some(id) = id {
        caller.serial.name.other_id.store(id, Relaxed);
        caller.serial.name.other_file.store(descriptor + 1, Relaxed);
    }
    HAS_OPENED.store(true, Relaxed);
}

fn rename(is_meant: impl Fn(Peer<'_>) -> bool, name: [u8; THREAD_NAME_BYTES]) {
    update(is_meant, |thread| {
        thread.name().set(name);
        tell_kernel(thread.tid(), &name);
    });
}

/// Under ptrace, names the thread of this process that has the kernel's id `tid`, if there is one.
fn tell_kernel(tid: u32, name: &[u8; THREAD_NAME_BYTES]) {
    let open = || {
        if confinement::is_confined() {
            return confinement::request(Request::ThreadName(tid));
        }
        u32::try_from(syscall::open(Path::thread_name(tid).as_bytes(), O_WRONLY)).ok()
    };
    if control::has_flag(flag::DEBUGGER)
        && let Some(file) = open()
    {
        syscall::write(file, name);
        syscall::close(file);
    }
}

/// Calls `change` for each thread for which `is_meant` holds.
fn update(is_meant: impl Fn(Peer<'_>) -> bool, change: impl Fn(Peer<'_>)) {
    thread::each(|peer| {
        if is_meant(peer) {
            change(peer);
        }
        true
    });
}

/// The start of the string at `address`, which has at most `length` bytes. At least the last byte of the result is 0.
fn text_at<const BYTES: usize>(address: usize, length: usize) -> [u8; BYTES] {
    let mut text = [0; BYTES];
    let wanted = length.min(BYTES - 1);
    // The string may end just before a page that cannot be read.
    let (near, far) = text[..wanted].split_at_mut(wanted.min(PAGE - address % PAGE));
    if checked_memory::read(address, near) && !near.contains(&0) {
        checked_memory::read(address + near.len(), far);
    }
    text
}
