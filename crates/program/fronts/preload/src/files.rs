//! Interceptors of calls that are not cancellation points but let threads observe each other: through file names and
//! metadata, descriptors that become ready, and signals.
//!
//! Unlike the functions in `cancel::points`, these do not wait and do not increment the call count. They take events
//! only while the environment is recorded. In other recordings they only publish the thread's clock, in case they wake
//! another thread.

use crate::real::{Real, look_up_early};
use crate::variadic::{Call, entry, steps};
use core::arch::naked_asm;
use relive_rt::environment::ordering::io::{self, IoSync};
use relive_rt::gate::kernel_clock;
use relive_rt::gate::steering::steering;
use relive_sys::detour;
use relive_sys::linux::constants::open::{AT_FDCWD, O_CREAT, O_EXCL, O_PATH, O_TRUNC};

/// Static data of an entry point.
#[derive(Debug)]
struct Operation {
    real: &'static Real,
    io_sync: IoSync,
}

const START: usize = 0;
const RUNNING: usize = 1;

steps!(telling, step);

unsafe extern "C" fn step(call: *mut Call<Operation>) -> usize {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    let call = unsafe { &mut *call };
    if call.state == START {
        call.state = RUNNING;
        if io::is_ordered() {
            let io_sync = call.subject.io_sync;
            let io_sync = if io_sync == ON_FIRST { io_sync.on_descriptor(call.frame.args[0]) } else { io_sync };
            io_sync.before(call.frame.pc);
        }
        if core::ptr::eq(call.subject.real, &raw const mkdir::REAL) {
            steering().uses_file(AT_FDCWD, call.frame.args[0], O_CREAT | O_EXCL);
        } else if core::ptr::eq(call.subject.real, &raw const rename::REAL) {
            steering().uses_file(AT_FDCWD, call.frame.args[1], O_CREAT | O_TRUNC);
        }
        if !call.subject.io_sync.only_observes() {
            kernel_clock::may_wake();
        }
        return call.subject.real.address();
    }
    if io::is_ordered() {
        // Only the sign of the result matters. Calls that return pointers acquire whatever their result is.
        call.subject.io_sync.ended((call.frame.result as i32).max(-1) as isize, call.frame.pc);
    }
    0
}

/// How the first arguments of a function name its file.
#[derive(Clone, Copy)]
enum File {
    Open,
    Path,
    InFolder,
}

impl File {
    #[inline(always)]
    fn report(self, first: usize, second: usize) {
        match self {
            Self::Open => {}
            Self::Path => steering().uses_file(AT_FDCWD, first, O_PATH),
            Self::InFolder => steering().uses_file(first as i32, second, O_PATH),
        }
    }
}

/// Defines interceptors of functions that only observe the file system. When I/O is not ordered, they jump straight to
/// libc, because the CPU would mispredict any additional return after the system call.
macro_rules! looked {
    ($($name:ident = $symbol:literal: $file:ident),* $(,)?) => {
        $(
            mod $name {
                use super::*;

                pub(super) static REAL: Real = Real::new($symbol, None);
                $crate::real::in_time!(REAL);
                static SUBJECT: Operation = Operation { real: &REAL, io_sync: IoSync::OBSERVES };

                #[unsafe(naked)]
                unsafe extern "C-unwind" fn ordered() {
                    naked_asm!(
                        ".cfi_startproc",
                        "lea r11, [rip + {subject}]",
                        "jmp {steps}",
                        ".cfi_endproc",
                        subject = sym SUBJECT,
                        steps = sym telling,
                    )
                }

                pub(super) unsafe extern "C" fn before(
                    first: usize,
                    second: usize,
                    _: usize,
                    _: usize,
                    _: usize,
                    _pc: usize,
                ) -> usize {
                    File::$file.report(first, second);
                    if io::is_ordered() { ordered as *const () as usize } else { REAL.address() }
                }
            }
            detour!(#[doc = concat!("`", stringify!($name), "`")] $name, $name::before);
        )*

        const _: () = {
            look_up_early!($($name::REAL),*);
        };
    };
}

#[rustfmt::skip]
looked! {
    stat = c"stat": Path, stat64 = c"stat64": Path, lstat = c"lstat": Path, lstat64 = c"lstat64": Path,
    fstat = c"fstat": Open, fstat64 = c"fstat64": Open,
    fstatat = c"fstatat": InFolder, fstatat64 = c"fstatat64": InFolder, statx = c"statx": InFolder,
    access = c"access": Path, faccessat = c"faccessat": InFolder, euidaccess = c"euidaccess": Path,
    eaccess = c"eaccess": Path, readlink = c"readlink": Path, readlinkat = c"readlinkat": InFolder,
    opendir = c"opendir": Path,
}

const GIVE: IoSync = IoSync::RELEASES;
/// Releases through the descriptor in the first argument, which takes the place of this one.
const ON_FIRST: IoSync = GIVE.on_descriptor(usize::MAX);
const CHANGE: IoSync = IoSync::MODIFIES_AND_OBSERVES;

macro_rules! synchronising {
    ($($name:ident = $symbol:literal: $io_sync:expr),* $(,)?) => {
        $(
            mod $name {
                use super::*;

                pub(super) static REAL: Real = Real::new($symbol, None);
                $crate::real::in_time!(REAL);
                entry!($name, telling, Operation = Operation { real: &REAL, io_sync: $io_sync });
            }
        )*

        look_up_early!($($name::REAL),*);
    };
}

#[rustfmt::skip]
synchronising! {
    unlink = c"unlink": CHANGE, unlinkat = c"unlinkat": CHANGE, remove = c"remove": CHANGE, rmdir = c"rmdir": CHANGE,
    rename = c"rename": CHANGE, renameat = c"renameat": CHANGE, renameat2 = c"renameat2": CHANGE,
    mkdir = c"mkdir": CHANGE, mkdirat = c"mkdirat": CHANGE, link = c"link": CHANGE, linkat = c"linkat": CHANGE,
    symlink = c"symlink": CHANGE, symlinkat = c"symlinkat": CHANGE, mkfifo = c"mkfifo": CHANGE,
    mkfifoat = c"mkfifoat": CHANGE, mknod = c"mknod": CHANGE, mknodat = c"mknodat": CHANGE,
    mkstemp = c"mkstemp": CHANGE, mkstemp64 = c"mkstemp64": CHANGE, mkostemp = c"mkostemp": CHANGE,
    mkostemp64 = c"mkostemp64": CHANGE, mkdtemp = c"mkdtemp": CHANGE,
    truncate = c"truncate": GIVE, truncate64 = c"truncate64": GIVE, ftruncate = c"ftruncate": ON_FIRST,
    ftruncate64 = c"ftruncate64": ON_FIRST, posix_fallocate = c"posix_fallocate": ON_FIRST,
    posix_fallocate64 = c"posix_fallocate64": ON_FIRST,
    shutdown = c"shutdown": ON_FIRST, listen = c"listen": ON_FIRST, bind = c"bind": GIVE, dup2 = c"dup2": GIVE,
    dup3 = c"dup3": GIVE, close_range = c"close_range": GIVE, closefrom = c"closefrom": GIVE,
    epoll_ctl = c"epoll_ctl": ON_FIRST, timerfd_settime = c"timerfd_settime": ON_FIRST,
    sigpending = c"sigpending": IoSync::RECEIVES, pidfd_send_signal = c"pidfd_send_signal": IoSync::SENDS,
}
