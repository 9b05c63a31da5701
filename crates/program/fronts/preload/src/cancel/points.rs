//! Interceptors of the cancellation points that are not synchronisation calls themselves.
//!
//! Each one increments the thread's call count. Threads can wake each other through these calls, so each also
//! propagates clocks through the kernel. While the environment is recorded, they also take the events of I/O
//! synchronisation. The table here names the system call that each function wraps, and adds only what libc decides.
//! Everything else comes from that call's row in `crates/shared/syscall-table`.

use super::eintr::OnSignal::{self, Fails, FailsIfBlocking, FailsWithout, Never, ReturnsRemaining, ReturnsWithout};
use super::{
    cancel_self, eintr, enter, interruption, leave, mask_restored, note_interruption, unwound, wait_for_signal,
};
use crate::real::{self, Real, look_up_early};
use core::ffi::{CStr, c_int};
use relive_rt::environment::dispatch::wrapped::Wrapped;
use relive_rt::environment::ordering::io::{self, IoSync};
use relive_rt::environment::output::prints;
use relive_rt::environment::signals::masks;
use relive_rt::gate::kernel_clock;
use relive_rt::gate::steering::steering;
use relive_rt::state::{opaque, replay_options};
use relive_rt::{Mode, mode};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::constants::open::AT_FDCWD;
use relive_sys::{detour, trampoline};

/// Slots of [`Frame::scratch`]: the flag bits defined below, and the call's I/O synchronisation.
const ENDS: usize = 0;
const CARRIES: usize = 1;
/// Flag bits: the call returns the remaining sleep time; it may reap a child; a deferred signal ended it before it
/// began.
const SLEEPS: usize = 1;
const REAPS: usize = 2;
const SYNTHETIC_EINTR: usize = 4;
/// Flag bit: the call is `read`. If the call opens a file, the higher bits hold the index of its flags argument, which
/// follows the path.
const READS: usize = 8;
const FLAGS_SHIFT: u32 = 4;

/// The properties of a cancellation point.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CancelPointInfo {
    call: Wrapped,
    /// The function returns the remaining sleep time.
    sleeps: bool,
    /// The function has the arguments and the result of `read`.
    reads: bool,
    /// The call may be a print statement that was added to a rebuilt program.
    prints: bool,
    on_signal: OnSignal,
}

/// A function that makes the system call `name`. It must take the descriptor, the open flags and the signal mask in the
/// same arguments as that call.
const fn wraps(name: &str) -> CancelPointInfo {
    CancelPointInfo { call: Wrapped::named(name), sleeps: false, reads: false, prints: false, on_signal: Never }
}

impl CancelPointInfo {
    const fn sleeps(self) -> Self {
        Self { sleeps: true, ..self }
    }

    const fn reads(self) -> Self {
        Self { reads: true, ..self }
    }

    const fn prints(self) -> Self {
        Self { prints: true, ..self }
    }

    const fn on_signal(self, on_signal: OnSignal) -> Self {
        Self { on_signal, ..self }
    }

    /// For a function whose request is not one of those that order threads.
    const fn unordered(mut self) -> Self {
        self.call.io_sync = IoSync::NOTHING;
        self
    }
}

pub(crate) const RELEASE: CancelPointInfo = wraps("write");
pub(crate) const CREATE: CancelPointInfo = wraps("openat2");

/// Runs before a cancellation point. Returns the function to call, or 0 if the result is already in the frame.
///
/// # Safety
/// `frame` must be a trampoline's frame. [`after`] must follow unless the frame is unwound.
pub(crate) unsafe fn before(frame: *mut Frame, real: &Real, info: &CancelPointInfo) -> usize {
    kernel_clock::may_wake();
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe {
        if info.prints
            && replay_options::prints_may_be_added()
            && io::is_ordered()
            && prints::is_added_write((*frame).args[0])
        {
            // An added print takes no event and does not increment the call count.
            ((*frame).scratch[CARRIES], (*frame).scratch[ENDS]) = (IoSync::NOTHING.as_word(), 0);
            (*frame).watch(unwound);
            return real.address();
        }
        if info.prints && opaque::is_on() && (*frame).args[1] != 0 {
            // For `writev` these are the first bytes of its array.
            steering().library_writes(core::slice::from_raw_parts(
                (*frame).args[1] as *const u8,
                (*frame).args[2] as u32 as usize,
            ));
        }
        let carries = info
            .call
            .opens
            .map_or(info.call.io_sync, |flags| IoSync::of_opening((*frame).args[flags - 1], (*frame).args[flags]));
        let carries = if info.call.has_descriptor { carries.on_descriptor((*frame).args[0]) } else { carries };
        // This may take an event, so it must precede `enter`, whose call count is relative to the last event.
        carries.before((*frame).pc);
        (*frame).scratch[CARRIES] = carries.as_word();
        (*frame).scratch[ENDS] = usize::from(info.sleeps) | usize::from(info.call.reaps) << 1;
        (*frame).scratch[ENDS] |= usize::from(info.reads) * READS + (info.call.opens.unwrap_or(0) << FLAGS_SHIFT);
        if let Some(flags) = info.call.opens {
            let folder = if flags == 1 { AT_FDCWD } else { (*frame).args[0] as c_int };
            steering().uses_file(folder, (*frame).args[flags - 1], (*frame).args[flags] as u32);
        }
        if info.call.closes {
            steering().closed((*frame).args[0] as c_int);
        }
        let own = replayed_mask(&(*frame).args, info).map(masks::set);
        let cancelled = enter(frame, unwound);
        if info.call.waits && !cancelled {
            wait_for_signal();
        }
        if let Some(own) = own {
            masks::set(own);
            if !cancelled {
                mask_restored(frame, info.call.waits);
            }
        }
        if cancelled {
            return cancel_self((*frame).pc);
        }
        if let Some(result) = interruption(frame) {
            (*frame).result = result;
            return 0;
        }
        if eintr::ends_call(frame, info.on_signal) {
            (*frame).scratch[ENDS] |= SYNTHETIC_EINTR;
            return 0;
        }
        real.address()
    }
}

/// In replay, returns the mask that the kernel would install during this call. A signal that arrived here in the
/// recording passed that mask, but the thread's own mask may block it.
unsafe fn replayed_mask(args: &[usize; 6], info: &CancelPointInfo) -> Option<u64> {
    let mask = args[info.call.mask?] as *const u64;
    if mode() != Mode::Replay {
        return None;
    }
    // SAFETY: `mask` is null or the program's `sigset_t`, whose first word covers all signals.
    unsafe { mask.as_ref().copied() }
}

/// Runs after a cancellation point and returns its result.
///
/// # Safety
/// `frame` must have been passed to [`before`].
pub(crate) unsafe extern "C" fn after(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe {
        let ends = (*frame).scratch[ENDS];
        if ends & REAPS != 0 {
            kernel_clock::may_have_reaped();
        } else {
            kernel_clock::may_have_waited();
        }
        leave(frame);
        note_interruption(frame, ends & SLEEPS != 0, ends & SYNTHETIC_EINTR != 0);
        let (arguments, result) = ((*frame).args, (*frame).result);
        if ends >> FLAGS_SHIFT != 0 {
            steering().opened(arguments[(ends >> FLAGS_SHIFT) - 1], result as c_int);
        } else if ends & READS != 0 && result as isize > 0 {
            steering().has_read(arguments[0] as c_int, arguments[1], result, (*frame).pc);
        }
        let carries = IoSync::from_word((*frame).scratch[CARRIES]);
        carries.after((*frame).result as c_int as isize, (*frame).pc);
        (*frame).result
    }
}

const fn symbol(terminated: &str) -> &CStr {
    match CStr::from_bytes_with_nul(terminated.as_bytes()) {
        Ok(symbol) => symbol,
        Err(_) => panic!("a symbol ends with its only NUL"),
    }
}

macro_rules! points {
    ($($($name:ident),+ => $info:expr;)*) => {
        $($(
            mod $name {
                use super::*;

                pub(super) static REAL: Real = Real::new(symbol(concat!(stringify!($name), "\0")), None);
                $crate::real::in_time!(REAL);
                static INFO: CancelPointInfo = $info;

                pub(super) unsafe extern "C" fn before(frame: *mut Frame) -> usize {
                    // SAFETY: the arguments are passed on unchanged, under the same contract.
                    unsafe { super::before(frame, &REAL, &INFO) }
                }
            }
            trampoline!(runtime_stack $name, $name::before, after);
        )+)*

        look_up_early!($($($name::REAL,)+)* real::at::control, real::at::request);

        // The build fails with the name of a cancellation point that no function wraps. `openat2` is in `newer`.
        const _: () = if let Some(lacks_interceptor) = Wrapped::first_missing(&[$($info.call,)* CREATE.call]) {
            panic!("{}", lacks_interceptor);
        };
    };
}

points! {
    read, __read_chk, __read => wraps("read").on_signal(FailsIfBlocking(None)).reads();
    readv => wraps("readv").on_signal(FailsIfBlocking(None));
    pread, pread64, __pread_chk, __pread64_chk, __pread64 => wraps("pread64");
    preadv, preadv64 => wraps("preadv");
    preadv2, preadv64v2 => wraps("preadv2");
    eventfd_read => wraps("read");
    write => wraps("write").prints();
    writev => wraps("writev").prints();
    pwrite, pwrite64, __pwrite64 => wraps("pwrite64");
    pwritev, pwritev64 => wraps("pwritev");
    pwritev2, pwritev64v2 => wraps("pwritev2");
    eventfd_write, vdprintf, __vdprintf_chk, __write => wraps("write");
    open, open64, __open_2, __open64_2, __open, __open64 => wraps("open");
    openat, openat64, __openat_2, __openat64_2 => wraps("openat");
    creat, creat64 => wraps("creat");
    close, __close => wraps("close");
    fsync => wraps("fsync");
    fdatasync => wraps("fdatasync");
    msync => wraps("msync");
    tcdrain => wraps("ioctl").unordered();
    fallocate, fallocate64 => wraps("fallocate");
    sync_file_range => wraps("sync_file_range");
    splice => wraps("splice");
    tee => wraps("tee");
    vmsplice => wraps("vmsplice");
    copy_file_range => wraps("copy_file_range");
    sendfile, sendfile64 => wraps("sendfile");
    sleep => wraps("clock_nanosleep").on_signal(ReturnsRemaining).sleeps();
    usleep => wraps("clock_nanosleep").on_signal(Fails);
    nanosleep, __nanosleep => wraps("nanosleep").on_signal(FailsWithout(1));
    clock_nanosleep => wraps("clock_nanosleep").on_signal(ReturnsWithout(3)).sleeps();
    thrd_sleep => wraps("clock_nanosleep").sleeps();
    poll, __poll, __poll_chk => wraps("poll").on_signal(Fails);
    ppoll, __ppoll_chk => wraps("ppoll").on_signal(Fails);
    select, __select => wraps("select").on_signal(Fails);
    pselect => wraps("pselect6").on_signal(Fails);
    epoll_wait => wraps("epoll_wait").on_signal(Fails);
    epoll_pwait => wraps("epoll_pwait").on_signal(Fails);
    epoll_pwait2 => wraps("epoll_pwait2").on_signal(Fails);
    accept => wraps("accept").on_signal(FailsIfBlocking(None));
    accept4 => wraps("accept4").on_signal(FailsIfBlocking(None));
    connect, __connect => wraps("connect");
    recv, recvfrom => wraps("recvfrom").on_signal(FailsIfBlocking(Some(3)));
    recvmsg => wraps("recvmsg").on_signal(FailsIfBlocking(Some(2)));
    recvmmsg => wraps("recvmmsg").on_signal(FailsIfBlocking(Some(3)));
    __recv_chk, __recvfrom_chk => wraps("recvfrom").on_signal(FailsIfBlocking(Some(4)));
    send, __send, sendto => wraps("sendto");
    sendmsg => wraps("sendmsg");
    sendmmsg => wraps("sendmmsg");
    wait, waitpid, __waitpid, wait3, wait4 => wraps("wait4");
    waitid => wraps("waitid");
    pause => wraps("pause").on_signal(Fails);
    sigsuspend, __sigsuspend => wraps("rt_sigsuspend").on_signal(Fails);
    sigwait => wraps("rt_sigtimedwait");
    sigwaitinfo, sigtimedwait => wraps("rt_sigtimedwait").on_signal(Fails);
    flock => wraps("flock");
    lockf, lockf64 => wraps("fcntl");
    msgsnd => wraps("msgsnd");
    msgrcv => wraps("msgrcv");
    mq_send, mq_timedsend => wraps("mq_timedsend");
    mq_receive, mq_timedreceive => wraps("mq_timedreceive");
}

/// Dispatches `fcntl`. File lock commands may wait and are cancellation points. All other commands go straight to libc.
/// `ioctl` is dispatched likewise: only `FIONREAD` is ordered, because it observes what other threads wrote.
unsafe extern "C" fn before_control(_: usize, command: usize, _: usize, _: usize, _: usize, _pc: usize) -> usize {
    if io::locks_file(command) { locking as *const () as usize } else { real::at::control.address() }
}

unsafe extern "C" fn before_locking(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { before(frame, &real::at::control, &const { wraps("fcntl") }) }
}

trampoline!(private runtime_stack locking, before_locking, after);

detour!(
    /// `fcntl`
    fcntl,
    before_control
);
detour!(
    /// `fcntl64`
    fcntl64,
    before_control
);
detour!(
    /// `__fcntl`
    __fcntl,
    before_control
);

unsafe extern "C" fn before_request(_: usize, request: usize, _: usize, _: usize, _: usize, _pc: usize) -> usize {
    let asks = request as u32 == io::FIONREAD;
    if asks { asking as *const () as usize } else { real::at::request.address() }
}

unsafe extern "C" fn before_asking(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe { before(frame, &real::at::request, &const { wraps("ioctl") }) }
}

trampoline!(private runtime_stack asking, before_asking, after);

detour!(
    /// `ioctl`
    ioctl,
    before_request
);
