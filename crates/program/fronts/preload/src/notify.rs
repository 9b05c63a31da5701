//! `SIGEV_THREAD` callbacks of timers and message queues while the environment is recorded.
//!
//! glibc has a helper thread that waits for the kernel and creates a thread for each callback, under unordered locks
//! and on nondeterministic stacks. This module replaces it. The helper threads and the callback threads are created
//! through the `pthread_create` interceptor, and the kernel's notifications arrive through ordinary recorded system
//! calls. The program's timer is then a `SIGEV_THREAD_ID` timer, for which libc needs only the kernel's timer id.

use crate::callbacks::SigEvent;
use crate::libc_state::{State, thread_mode};
use crate::real::{self, Object, errno_result, real as declare};
use crate::threads;
use core::cell::UnsafeCell;
use core::ffi::{c_int, c_void};
use core::sync::atomic::{AtomicU32, Ordering};
use relive_rt::environment::ordering::sysv_ipc;
use relive_rt::environment::seccomp::enforcement::filtered_call;
use relive_rt::state::control;
use relive_rt::state::object_clock::Internal;
use relive_rt::{Mode, mode};
use relive_sys::front;
use relive_sys::linux::constants::errno::EAGAIN;
use relive_sys::linux::constants::neg_errno::EINTR;
use relive_sys::linux::constants::{self, SIGEV_THREAD, SIGILL, SIGSYS};
use relive_sys::linux::syscall::number::{MQ_NOTIFY, RECVFROM, RT_SIGTIMEDWAIT, SOCKET, TIMER_CREATE};
use relive_sys::linux::syscall::{self, futex_wait, futex_wake};

declare! {
    set_detached = c"pthread_attr_setdetachstate", fn(attributes: Object, state: c_int) -> c_int;
    set_mask = c"pthread_attr_setsigmask_np", fn(attributes: Object, mask: *const [u64; 16]) -> c_int;
    destroy = c"pthread_attr_destroy", fn(attributes: Object) -> c_int;
    delete_timer = c"timer_delete" @ c"GLIBC_2.34", fn(timer: usize) -> c_int;
}

/// glibc's internal signals for timers and for the setxid broadcast.
const TIMER_SIGNAL: u32 = 32;
const IDENTITY_SIGNAL: u32 = 33;
const SIGEV_THREAD_ID: c_int = 4;
const DETACHED: c_int = 1;
/// Size of a `pthread_attr_t` in 64-bit words.
const WORDS: usize = 7;
/// Size of the cookie that identifies an `mq_notify` request. The kernel sets its last byte.
const COOKIE_BYTES: usize = 32;
const REQUESTS: usize = 1024;

/// A callback that the program requested.
#[derive(Clone, Copy, Debug)]
struct Request {
    function: usize,
    value: usize,
    attributes: [u64; WORDS],
    /// How often this slot has been used, so that a notification for an earlier request is ignored.
    uses: u32,
    is_live: bool,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A timer with this kernel id, which may fire repeatedly.
    Timer(usize),
    /// A message queue, which notifies once.
    Queue,
}

#[derive(Debug)]
struct Requests(UnsafeCell<[Request; REQUESTS]>);

// SAFETY: the table is accessed only under the lock of `NOTIFIERS`, or while the process has one thread.
unsafe impl Sync for Requests {}

static ASKED: Requests = Requests(UnsafeCell::new(
    [const { Request { function: 0, value: 0, attributes: [0; WORDS], uses: 0, is_live: false, kind: Kind::Queue } };
        REQUESTS],
));
static NOTIFIERS: State = State::new(Internal::Notifiers);

/// A helper thread that waits for the kernel's notifications: its process, and the id by which the kernel reaches it.
#[derive(Debug)]
struct Waiter {
    process: AtomicU32,
    /// The thread id or the socket, plus one. 0 until the helper has started.
    known: AtomicU32,
}

static TIMERS: Waiter = Waiter { process: AtomicU32::new(0), known: AtomicU32::new(0) };
static QUEUES: Waiter = Waiter { process: AtomicU32::new(0), known: AtomicU32::new(0) };

/// Whether the runtime, not libc, handles the calling thread's asynchronous requests.
pub(crate) fn applies() -> bool {
    control::has_environment() && thread_mode() != Mode::Off
}

/// Returns the table of requests.
///
/// # Safety
/// The caller must hold the lock, and no other reference into the table may be live.
unsafe fn table() -> &'static mut [Request; REQUESTS] {
    // SAFETY: guaranteed by the caller.
    unsafe { &mut *ASKED.0.get() }
}

/// Implements `timer_create` with `SIGEV_THREAD`. Returns 0, or -1 with `errno` set.
///
/// # Safety
/// Same contract as `timer_create`.
pub(crate) unsafe fn timer_create(clock: usize, event: *const SigEvent, timer: *mut usize, pc: usize) -> c_int {
    let error = NOTIFIERS.call(pc, || {
        let Some(waiter) = TIMERS.start(wait_for_timers) else { return EAGAIN };
        // SAFETY: the pointers are the program's arguments and local arrays, and the lock is held.
        unsafe {
            add_request(&*event, |cookie, kind| {
                let mut id: c_int = 0;
                let how = TIMER_SIGNAL as u64 | (SIGEV_THREAD_ID as u64) << 32;
                let given = [cookie, how, u64::from(waiter), 0, 0, 0, 0, 0];
                let words = [clock, given.as_ptr().addr(), (&raw mut id).addr(), 0, 0, 0];
                let result = filtered_call(TIMER_CREATE, words);
                if result == 0 {
                    *kind = Kind::Timer(id as usize);
                    *timer = id as usize;
                }
                result
            })
        }
    });
    errno_result(error)
}

/// Implements `mq_notify` with `SIGEV_THREAD`. Returns 0, or -1 with `errno` set.
///
/// # Safety
/// Same contract as `mq_notify`.
pub(crate) unsafe fn mq_notify(queue: usize, event: *const SigEvent, pc: usize) -> c_int {
    let error = NOTIFIERS.call(pc, || {
        let Some(socket) = QUEUES.start(wait_for_queues) else { return EAGAIN };
        // SAFETY: the pointers are the program's `sigevent` and local arrays, and the lock is held.
        unsafe {
            add_request(&*event, |cookie, _| {
                let buffer = [cookie, 0, 0, 0];
                let how = u64::from(socket) | (SIGEV_THREAD as u64) << 32;
                let given = [buffer.as_ptr().addr() as u64, how, 0, 0, 0, 0, 0, 0];
                filtered_call(MQ_NOTIFY, [queue, given.as_ptr().addr(), 0, 0, 0, 0])
            })
        }
    });
    errno_result(error)
}

/// Stores a request and submits it to the kernel by calling `submit` with the request's cookie. Returns 0 or an error
/// number.
///
/// # Safety
/// The caller must hold the lock, and `event` must be valid for `SIGEV_THREAD`.
unsafe fn add_request(event: &SigEvent, submit: impl FnOnce(u64, &mut Kind) -> isize) -> c_int {
    // SAFETY: guaranteed by the caller.
    let table = unsafe { table() };
    let Some(index) = table.iter().position(|request| !request.is_live) else { return EAGAIN };
    let uses = table[index].uses.wrapping_add(1);
    let cookie = u64::from(uses) << 32 | (index as u64 + 1);
    let mut kind = Kind::Queue;
    let result = submit(cookie, &mut kind);
    if result < 0 {
        return -result as c_int;
    }
    // SAFETY: the pointer is null or the program's thread attributes.
    let attributes = unsafe { attributes(event.attributes as *const [u64; WORDS], kind != Kind::Queue) };
    table[index] = Request { function: event.function, value: event.value, attributes, uses, is_live: true, kind };
    0
}

/// Returns the attributes for a callback's thread: a copy of `given` or the defaults, and detached. glibc `blocks` all
/// signals in the callbacks of timers and in its own threads, and none in other callbacks.
pub(crate) unsafe fn attributes(given: *const [u64; WORDS], blocks: bool) -> [u64; WORDS] {
    /// Index of the pointer to glibc's attribute extension, which a copy must not share.
    const EXTENSION_WORD: usize = 5;
    let mut own = [0; WORDS];
    let at: Object = own.as_mut_ptr().cast();
    // SAFETY: `given` is null or the program's attributes, and `own` has the size of a `pthread_attr_t`.
    unsafe {
        if given.is_null() {
            real::attributes_default(at);
        } else {
            own = *given;
        }
        own[EXTENSION_WORD] = 0;
        set_detached(at, DETACHED);
        set_mask(at, &[if blocks && !control::quirks().unblocks_helper_threads { u64::MAX } else { 0 }; 16]);
    }
    own
}

/// Frees a request's slot.
///
/// # Safety
/// The caller must hold the lock.
unsafe fn end(request: &mut Request) {
    request.is_live = false;
    // SAFETY: the attributes are the request's own copy and are no longer used.
    unsafe { destroy(request.attributes.as_mut_ptr().cast()) };
}

/// Handles a notification for the request that `cookie` identifies, if it is still active. Starts the callback if
/// `calls` is set, and frees the request if `is_last` is set.
fn notify(cookie: u64, calls: bool, is_last: bool) {
    NOTIFIERS.call(0, || {
        let Some(index) = (cookie as u32 as usize).checked_sub(1).filter(|&index| index < REQUESTS) else { return };
        // SAFETY: the lock is held.
        unsafe {
            let request = &mut table()[index];
            if !request.is_live || u64::from(request.uses) != cookie >> 32 {
                return;
            }
            if calls {
                // As in glibc, the callback is skipped if its thread cannot be created.
                create(request.attributes.as_ptr().cast(), request.function, request.value);
            }
            if is_last {
                end(request);
            }
        }
    });
}

/// Creates a thread through the `pthread_create` interceptor.
pub(crate) unsafe fn create(attributes: *const c_void, start: usize, argument: usize) -> c_int {
    type Create = unsafe extern "C" fn(*mut usize, *const c_void, usize, usize) -> c_int;
    let mut handle = 0;
    // SAFETY: the interceptor has the signature of `pthread_create`.
    unsafe {
        let front: Create = core::mem::transmute(threads::pthread_create as *const ());
        front(&raw mut handle, attributes, start, argument)
    }
}

/// Blocks the program's signals in a helper thread. This also blocks glibc's timer signal, which glibc unblocks in
/// every new thread.
pub(crate) fn block_signals() {
    let kept = [SIGSYS, SIGILL, IDENTITY_SIGNAL].iter().fold(0u64, |mask, signal| mask | 1 << (signal - 1));
    syscall::set_signal_mask(!kept);
}

impl Waiter {
    /// Returns the helper's thread id or socket. Starts the helper first if this process has none.
    fn start(&self, routine: extern "C" fn(usize) -> usize) -> Option<u32> {
        if self.process.load(Ordering::Relaxed) != control::tag(control::pid()) {
            self.known.store(0, Ordering::Relaxed);
            let own = relive_rt::environment::signals::masks::block_temporarily();
            // SAFETY: the thread gets default attributes and a start routine that never unwinds.
            let error = unsafe { create(core::ptr::null(), routine as *const () as usize, 0) };
            relive_rt::environment::signals::masks::set(own);
            if error != 0 {
                return None;
            }
            self.process.store(control::tag(control::pid()), Ordering::Relaxed);
        }
        // The helper publishes its id without waiting for any other thread.
        while self.known.load(Ordering::Acquire) == 0 {
            futex_wait(&self.known, 0, None);
        }
        Some(self.known.load(Ordering::Acquire) - 1)
    }

    fn publish_id(&self, known: u32) {
        block_signals();
        self.known.store(known + 1, Ordering::Release);
        futex_wake(&self.known, u32::MAX);
    }
}

extern "C" fn wait_for_timers(_: usize) -> usize {
    const SI_TIMER: u32 = constants::SI_TIMER as u32;
    /// Indices of `si_code` and `si_value`, in 64-bit words.
    const CODE: usize = 1;
    const VALUE: usize = 3;
    let wanted = 1u64 << (TIMER_SIGNAL - 1);
    TIMERS.publish_id(syscall::gettid());
    loop {
        let mut buffer = [0u64; 16];
        let words = [(&raw const wanted).addr(), buffer.as_mut_ptr().addr(), 0, 8, 0, 0];
        // SAFETY: the arguments point to a signal set and to a buffer for a `siginfo_t`.
        let result = unsafe { filtered_call(RT_SIGTIMEDWAIT, words) };
        if result > 0 && buffer[CODE] as u32 == SI_TIMER {
            notify(buffer[VALUE], true, false);
        } else if result < 0 && result != EINTR {
            return 0;
        }
    }
}

extern "C" fn wait_for_queues(_: usize) -> usize {
    const AF_NETLINK: usize = 16;
    const SOCK_RAW_CLOEXEC: usize = 3 | 0o200_0000;
    /// The cookie's last byte if a message arrived. Any other value means that the request was removed.
    const NOTIFY_WOKENUP: u64 = 1;
    // SAFETY: the call takes no pointers.
    let socket = unsafe { filtered_call(SOCKET, [AF_NETLINK, SOCK_RAW_CLOEXEC, 0, 0, 0, 0]) };
    QUEUES.publish_id(socket.max(0) as u32);
    loop {
        let mut buffer = [0u64; COOKIE_BYTES / 8];
        // SAFETY: the buffer has `COOKIE_BYTES` bytes.
        let result =
            unsafe { filtered_call(RECVFROM, [socket as usize, buffer.as_mut_ptr().addr(), COOKIE_BYTES, 0, 0, 0]) };
        if result == COOKIE_BYTES as isize {
            sysv_ipc::acquire_posix_queues();
            notify(buffer[0], buffer[COOKIE_BYTES / 8 - 1] >> 56 == NOTIFY_WOKENUP, true);
        } else if result < 0 && result != EINTR {
            return 0;
        }
    }
}

/// Takes an event before a timer is armed, so that its callback is ordered after this call.
pub(crate) fn sets_timer(pc: usize) {
    if applies() {
        NOTIFIERS.call(pc, || ());
    }
}

front!(
    /// `timer_delete`
    timer_delete,
    1,
    timer_delete_front
);

unsafe extern "C" fn timer_delete_front(timer: usize, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    let delete = || unsafe { delete_timer(timer) };
    if mode() == Mode::Off || !applies() {
        return delete();
    }
    NOTIFIERS.call(pc, || {
        let result = delete();
        if result == 0 {
            // SAFETY: the lock is held.
            let table = unsafe { table() };
            for request in table.iter_mut().filter(|r| r.is_live && r.kind == Kind::Timer(timer)) {
                // SAFETY: as above.
                unsafe { end(request) };
            }
        }
        result
    })
}
