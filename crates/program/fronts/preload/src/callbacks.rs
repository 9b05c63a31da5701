//! Interceptors for `SIGEV_THREAD` notifications, whose callbacks run in threads that libc creates.
//!
//! The request counts as the creation of the callback's thread, which gives that thread an identity and ties its clock
//! to the requester's. The program's function and value are replaced by a wrapper and a [`Request`]. A timer may fire
//! repeatedly, so each of its callbacks counts as the creator of the next.
//!
//! What triggers a callback (a timer or a message from any thread) passes through the kernel, so the callback joins the
//! clock of all threads that may have triggered it (see `kernel_clock`). While the environment is recorded,
//! libc's threads are not used: timers and message queues go to `notify`, and all other requests go to `jobs`, whatever
//! their kind of notification.

use crate::aio::{self, Aiocb};
use crate::real::{self, Object, Real};
use crate::{async_lookup, notify, threads};
use core::ffi::c_int;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_rt::gate::kernel_clock;
use relive_rt::lifecycle::{self, Child, Creation};
use relive_rt::state::{arena, control};
use relive_rt::{Mode, mode};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::constants::SIGEV_THREAD;
use relive_sys::linux::syscall;
use relive_sys::{detour, trampoline};

/// glibc's `struct sigevent`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(crate) struct SigEvent {
    pub(crate) value: usize,
    pub(crate) number: c_int,
    pub(crate) notify: c_int,
    pub(crate) function: usize,
    pub(crate) attributes: usize,
    rest: [usize; 4],
}

const _: () = assert!(size_of::<SigEvent>() == 64);

/// Offset of `aio_sigevent` in glibc's `struct aiocb`.
const REQUEST_EVENT: usize = 32;

/// A notification that the program requested. It is never freed, because there is no way to know which callback of a
/// timer is the last.
#[repr(C)]
struct Request {
    /// The `sigevent` that the program passed.
    original: SigEvent,
    /// The `sigevent` that libc gets instead.
    replacement: SigEvent,
    /// The thread state prepared for the next callback, or 0.
    next: AtomicUsize,
    /// Where `original` must be restored in the program's memory, or null.
    restore_at: *mut SigEvent,
    repeats: bool,
}

/// Whether this `struct sigevent` requests a callback thread.
unsafe fn wants_thread(event: *const SigEvent) -> bool {
    // SAFETY: `event` is null or a valid `sigevent` of the program.
    !event.is_null() && unsafe { (*event).notify == SIGEV_THREAD && (*event).function != 0 }
}

/// Slots of [`Frame::scratch`] used during a request.
const REQUEST: usize = 0;
const CHILD: usize = 1;

/// The outcome of [`register_thread`].
enum Registration {
    /// The request needs no handling.
    Nothing,
    /// The callback's thread has been registered.
    Registered(*mut Request),
    /// In replay: the request failed with this error in the recording.
    Fails(c_int),
}

/// If `event` requests a callback, registers the thread that will run it.
unsafe fn register_thread(frame: &mut Frame, event: *mut SigEvent, repeats: bool) -> Registration {
    frame.scratch[REQUEST] = 0;
    // SAFETY: `event` is null or a valid `sigevent` of the program. The arena returns zeroed memory of the right size.
    unsafe {
        if mode() == Mode::Off || !wants_thread(event) {
            return Registration::Nothing;
        }
        kernel_clock::may_wake();
        let Some(memory) = arena::allocate(size_of::<Request>()) else { return Registration::Nothing };
        let child = match lifecycle::before_create(frame.pc) {
            Creation::Unknown => return Registration::Nothing,
            Creation::Fails(error) => return Registration::Fails(error),
            Creation::Child(child) => child,
        };
        let request = memory.cast::<Request>();
        let wanted = *event;
        let given = SigEvent { value: request as usize, function: run_callback as *const () as usize, ..wanted };
        let next = AtomicUsize::new(child as usize);
        request.write(Request {
            original: wanted,
            replacement: given,
            next,
            restore_at: core::ptr::null_mut(),
            repeats,
        });
        frame.scratch[REQUEST] = request as usize;
        frame.scratch[CHILD] = child as usize;
        Registration::Registered(request)
    }
}

/// Completes the creation event after libc has handled the request. `error` is 0 or the reason for the failure.
unsafe fn finish_registration(frame: &Frame, error: c_int) {
    let request = frame.scratch[REQUEST] as *mut Request;
    if request.is_null() {
        return;
    }
    // SAFETY: `register_thread` allocated the request, which is never freed.
    unsafe {
        if error != 0 {
            (*request).next.store(0, Ordering::Release);
            restore(request);
        }
    }
    // SAFETY: the child's thread state was created by `before_create`.
    unsafe { lifecycle::after_create(frame.scratch[CHILD] as Child, 0, true, error, frame.pc) };
}

unsafe fn restore(request: *mut Request) {
    // SAFETY: the program's request stays valid until its callback runs, and libc has copied the `sigevent` by then.
    unsafe {
        if !(*request).restore_at.is_null() {
            *(*request).restore_at = (*request).original;
        }
    }
}

trampoline!(private run_callback, before_callback, threads::after_run);

unsafe extern "C" fn before_callback(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame, and its argument is the `Request`.
    unsafe {
        let request = (*frame).args[0] as *mut Request;
        restore(request);
        (*frame).watch(threads::unwound);
        if let Some(child) = take_thread_state(request) {
            lifecycle::thread_started(child, real::thread_self());
            threads::forget_specific();
            kernel_clock::may_have_waited();
            if (*request).repeats
                && let Creation::Child(following) = lifecycle::before_create((*frame).pc)
            {
                lifecycle::after_create(following, 0, true, 0, (*frame).pc);
                (*request).next.store(following as usize, Ordering::Release);
            }
        }
        (*frame).args[0] = (*request).original.value;
        (*request).original.function
    }
}

/// Takes the thread state prepared for this callback. Yields until the previous callback has prepared it.
unsafe fn take_thread_state(request: *mut Request) -> Option<Child> {
    // `mode` refers to the calling thread, which has no thread state yet.
    while control::process_mode() != Mode::Off {
        // SAFETY: requests are never freed.
        let child = unsafe { (*request).next.swap(0, Ordering::AcqRel) };
        if child != 0 {
            return Some(child as Child);
        }
        syscall::sched_yield();
    }
    None
}

/// Defines interceptors of functions that take a `sigevent` in argument `$index` and copy it.
macro_rules! copying {
    ($($name:ident = $symbol:literal $(@ $version:literal)?, $index:literal, $repeats:literal, $tells:ident, $own:expr, $any:literal;)*) => {$(
        mod $name {
            use super::*;

            static REAL: Real = Real::new($symbol, copying!(@version $($version)?));
            $crate::real::in_time!(REAL);

            pub(super) unsafe extern "C" fn before(frame: *mut Frame) -> usize {
                // SAFETY: `frame` is the trampoline's live frame, and the program upholds the function's contract.
                unsafe {
                    let event = (*frame).args[$index] as *mut SigEvent;
                    let own: Emulation = $own;
                    if notify::applies() && ($any || wants_thread(event)) {
                        (*frame).scratch[REQUEST] = 0;
                        (*frame).result = own(&*frame) as usize;
                        return 0;
                    }
                    match register_thread(&mut *frame, event, $repeats) {
                        Registration::Nothing => {}
                        Registration::Fails(error) => {
                            (*frame).result = $tells::result(error);
                            return 0;
                        }
                        Registration::Registered(request) => {
                            (*frame).args[$index] = (&raw mut (*request).replacement).addr();
                        }
                    }
                }
                REAL.address()
            }

            pub(super) unsafe extern "C" fn after(frame: *mut Frame) -> usize {
                // SAFETY: `frame` is the trampoline's live frame.
                unsafe {
                    finish_registration(&*frame, $tells::error((*frame).result as c_int));
                    (*frame).result
                }
            }
        }
        trampoline!($name, $name::before, $name::after);
    )*};
    (@version) => { None };
    (@version $version:literal) => { Some($version) };
}

/// Defines interceptors of functions that take an `aiocb` in argument `$index`, whose `sigevent` libc reads later.
macro_rules! in_place {
    ($($name:ident = $symbol:literal, $index:literal, $own:expr;)*) => {$(
        mod $name {
            use super::*;

            static REAL: Real = Real::new($symbol, None);
            $crate::real::in_time!(REAL);

            pub(super) unsafe extern "C" fn before(frame: *mut Frame) -> usize {
                // SAFETY: `frame` is the trampoline's live frame, and the program upholds the function's contract.
                unsafe {
                    if notify::applies() {
                        let own: Emulation = $own;
                        (*frame).scratch[REQUEST] = 0;
                        (*frame).result = own(&*frame) as usize;
                        return 0;
                    }
                    let block = (*frame).args[$index];
                    let event = if block == 0 { 0 } else { block + REQUEST_EVENT } as *mut SigEvent;
                    match register_thread(&mut *frame, event, false) {
                        Registration::Nothing => {}
                        Registration::Fails(error) => {
                            (*frame).result = by_errno::result(error);
                            return 0;
                        }
                        Registration::Registered(request) => {
                            (*request).restore_at = event;
                            *event = (*request).replacement;
                        }
                    }
                }
                REAL.address()
            }

            pub(super) unsafe extern "C" fn after(frame: *mut Frame) -> usize {
                // SAFETY: `frame` is the trampoline's live frame.
                unsafe {
                    finish_registration(&*frame, by_errno::error((*frame).result as c_int));
                    (*frame).result
                }
            }
        }
        trampoline!($name, $name::before, $name::after);
    )*};
}

/// Result conversion for functions that return -1 and set `errno`.
mod by_errno {
    use crate::real::{errno, set_errno};
    use core::ffi::c_int;

    pub(super) fn error(result: c_int) -> c_int {
        if result == 0 { 0 } else { errno() }
    }

    pub(super) fn result(error: c_int) -> usize {
        set_errno(error);
        usize::MAX
    }
}

/// Result conversion for functions that return an error code.
mod by_result {
    use core::ffi::c_int;

    pub(super) fn error(result: c_int) -> c_int {
        result
    }

    pub(super) fn result(error: c_int) -> usize {
        error as usize
    }
}

copying! {
    timer_create = c"timer_create" @ c"GLIBC_2.34", 1, true, by_errno, own_timer, false;
    mq_notify = c"mq_notify", 1, false, by_errno, own_queue, false;
    getaddrinfo_a = c"getaddrinfo_a", 3, false, by_result, own_lookups, true;
}

in_place! {
    aio_read = c"aio_read", 0, own_read;
    aio_read64 = c"aio_read64", 0, own_read;
    aio_write = c"aio_write", 0, own_write;
    aio_write64 = c"aio_write64", 0, own_write;
    aio_fsync = c"aio_fsync", 1, own_sync;
    aio_fsync64 = c"aio_fsync64", 1, own_sync;
}

/// The runtime's implementation of a request, used instead of libc's while the environment is recorded.
type Emulation = unsafe fn(frame: &Frame) -> c_int;

unsafe fn own_timer(frame: &Frame) -> c_int {
    let [clock, event, timer, ..] = frame.args;
    // SAFETY: guaranteed by the caller.
    unsafe { notify::timer_create(clock, event as *const SigEvent, timer as *mut usize, frame.pc) }
}

unsafe fn own_queue(frame: &Frame) -> c_int {
    let [queue, event, ..] = frame.args;
    // SAFETY: guaranteed by the caller.
    unsafe { notify::mq_notify(queue, event as *const SigEvent, frame.pc) }
}

unsafe fn own_lookups(frame: &Frame) -> c_int {
    let [mode, list, count, event, ..] = frame.args;
    // SAFETY: guaranteed by the caller.
    unsafe {
        async_lookup::look_all_up(mode as c_int, list as async_lookup::List, count as c_int, event as *const SigEvent)
    }
}

unsafe fn own_read(frame: &Frame) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { aio::transfer(frame.args[0] as *mut Aiocb, aio::READS) }
}

unsafe fn own_write(frame: &Frame) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { aio::transfer(frame.args[0] as *mut Aiocb, aio::WRITES) }
}

unsafe fn own_sync(frame: &Frame) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { aio::sync(frame.args[0] as c_int, frame.args[1] as *mut Aiocb) }
}

static SET_TIMER: Real = Real::new(c"timer_settime", Some(c"GLIBC_2.34"));
crate::real::in_time!(SET_TIMER);

unsafe extern "C" fn before_settime(_: usize, _: usize, _: usize, _: usize, _: usize, pc: usize) -> usize {
    notify::sets_timer(pc);
    kernel_clock::may_wake();
    SET_TIMER.address()
}

detour!(
    /// `timer_settime`
    timer_settime,
    before_settime
);

/// Whether this `struct sigevent` requests a callback thread. For interceptors that cannot register such a thread.
///
/// # Safety
/// `event` must be null or point to a `struct sigevent`.
pub(crate) unsafe fn asks_for_thread(event: Object) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe { wants_thread(event.cast()) }
}
