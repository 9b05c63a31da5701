//! Orders the execution of exit handlers with concurrent registrations.
//!
//! `exit` removes handlers from libc's list one at a time, newest first, and rereads the list after each. So a handler
//! that another thread registers meanwhile runs if it arrives in time. libc's lock on the list cannot be intercepted,
//! so this module adds its own. Each registration holds it, and a thread in `exit` holds it except while a handler
//! runs. The trace thus shows whether a registration came before or after a handler was chosen.
//!
//! ```text
//! exit ─▶ enter ─▶ libc chooses ─▶ leave ─▶ the program's handler ─▶ enter ─▶ libc chooses ─▶ …
//! ```
//!
//! Each handler is replaced by a wrapper and a [`Handler`]. The dynamic linker's handler, which runs library
//! destructors, comes last: see [`last`]. `quick_exit` handlers take no argument by which a wrapper could distinguish
//! them, so only their registrations are ordered.

pub(crate) mod last;

use crate::libc_state::{ForkSafeLock, multithreaded_mode};
use crate::real::{self, real};
use core::ffi::c_int;
use core::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use relive_order::Kind;
use relive_rt::environment::ordering::ordered_lock::{acquire, release};
use relive_rt::gate::steering::steering;
use relive_rt::gate::{boundary, imposed, record, replay};
use relive_rt::state::object_clock::{self, Internal, ObjectClock, internal};
use relive_rt::state::{arena, opaque, thread};
use relive_rt::{Mode, lifecycle};
use relive_sys::interpose::trampoline::Frame;
use relive_sys::{front, trampoline};

mod call {
    use super::real;
    use core::ffi::c_int;

    real! {
        register = c"__cxa_atexit", fn(function: usize, argument: usize, module: usize) -> c_int;
        register_with_status = c"on_exit", fn(function: usize, argument: usize) -> c_int;
        register_quick = c"__cxa_at_quick_exit", fn(function: usize, module: usize) -> c_int;
    }
}

/// The lock on the handler list. Its holder may re-enter, because a signal handler may also call `exit`.
static LOCK: ForkSafeLock = ForkSafeLock::new();
/// The id of the thread that holds the lock inside `exit`, or 0.
static HOLDER: AtomicU32 = AtomicU32::new(0);

fn own_id() -> u32 {
    thread::current_if_known().map_or(0, |t| t.libc_tid.get())
}

fn holds() -> bool {
    // Only the holder can find its own id here. A fork child has a different id.
    HOLDER.load(Ordering::Relaxed) == own_id()
}

/// The call site of `exit`, for reports. The handlers themselves are called from libc.
static EXIT_PC: AtomicUsize = AtomicUsize::new(0);

/// Takes the lock and an event before `exit` chooses the next handler.
fn enter() {
    let pc = EXIT_PC.load(Ordering::Relaxed);
    match multithreaded_mode() {
        Mode::Off => return,
        _ if holds() => return,
        Mode::Record => {
            imposed::wait_and_announce(pc);
            LOCK.acquire();
            // Do not run deferred signal handlers here, because they may call `exit`.
            record::shared_no_signals(&internal(Internal::AtExit).clock, Kind::LibcEnter);
        }
        Mode::Replay => {
            replay::enter(Kind::LibcEnter, pc);
            replay::after_last_holder(|| LOCK.acquire());
            replay::leave(Kind::LibcEnter, &[internal(Internal::AtExit)], false);
        }
    }
    HOLDER.store(own_id(), Ordering::Relaxed);
}

/// Takes an event and releases the lock after `exit` has chosen a handler. Returns false if the choice was not ordered.
fn leave() -> bool {
    let pc = EXIT_PC.load(Ordering::Relaxed);
    let mode = multithreaded_mode();
    if mode == Mode::Off || !holds() {
        return false;
    }
    match mode {
        Mode::Off => {}
        Mode::Record => {
            imposed::announce();
            record::shared(&internal(Internal::AtExit).clock, Kind::LibcLeave);
        }
        Mode::Replay => {
            replay::enter(Kind::LibcLeave, pc);
            replay::leave(Kind::LibcLeave, &[internal(Internal::AtExit)], false);
        }
    }
    HOLDER.store(0, Ordering::Relaxed);
    LOCK.release();
    true
}

/// Takes one event and runs the registration, both under the lock. The registration may take more events when libc
/// allocates, and the next holder of the lock is ordered after those too.
fn registration(pc: usize, effect: impl FnOnce() -> c_int) -> c_int {
    let held = holds();
    let lock = || {
        if !held {
            LOCK.acquire();
        }
    };
    let cell = internal(Internal::AtExit);
    match multithreaded_mode() {
        Mode::Off => return effect(),
        Mode::Record => {
            imposed::wait_and_announce(pc);
            lock();
            record::shared_no_signals(&cell.clock, Kind::LibcCall);
        }
        Mode::Replay => {
            replay::enter(Kind::LibcCall, pc);
            replay::after_last_holder(lock);
            replay::leave(Kind::LibcCall, &[cell], false);
        }
    }
    let result = if last::is_too_late() { -1 } else { effect() };
    if relive_rt::mode() == Mode::Record {
        record::raise(&cell.clock);
    }
    if !held {
        LOCK.release();
    }
    result
}

/// A handler that the program registered. Like libc's entries, it is never freed.
#[repr(C)]
struct Handler {
    function: usize,
    argument: usize,
    /// Whether another thread may run the handler, and must then see everything that preceded the registration.
    is_cross_thread: bool,
    /// Whether the handler belongs to the MPI library. It then runs opaque and takes no events.
    is_mpi_library: bool,
}

impl Handler {
    /// The object clock that links the registration to the execution. It is not keyed by this struct's address, which
    /// differs between replays.
    fn cell(&self) -> &'static ObjectClock {
        object_clock::clock_at(self.function.wrapping_add(self.argument.wrapping_mul(0x9E37_79B9_7F4A_7C15)))
    }
}

/// Registers a handler by calling `register` with the function and argument that libc should store.
fn register_handler(
    function: usize,
    argument: usize,
    ours: usize,
    pc: usize,
    register: impl Fn(usize, usize) -> c_int,
) -> c_int {
    if crate::mpi::is_absent_in_replay() {
        // SAFETY: the library registers this handler with this argument.
        unsafe { steering().keep_exit_handler(function, argument) };
        return 0;
    }
    let is_mpi_library = opaque::is_on() || steering().is_library(function);
    let is_wrapped = is_mpi_library || crate::libc_state::thread_mode() != Mode::Off;
    let memory = is_wrapped.then(|| arena::allocate(size_of::<Handler>())).flatten();
    let Some(memory) = memory else {
        return registration(pc, || register(function, argument));
    };
    let handler = memory.cast::<Handler>();
    let is_cross_thread = multithreaded_mode() != Mode::Off;
    // SAFETY: the memory is freshly allocated, aligned and large enough.
    let known = unsafe {
        handler.write(Handler { function, argument, is_cross_thread, is_mpi_library });
        &*handler
    };
    if is_cross_thread {
        release(known.cell());
    }
    registration(pc, || register(ours, handler as usize))
}

front!(
    /// `__cxa_atexit`, which also implements `atexit`
    __cxa_atexit,
    3,
    register
);
front!(
    /// `on_exit`
    on_exit,
    2,
    register_with_status
);
front!(
    /// `__cxa_at_quick_exit`, which also implements `at_quick_exit`
    __cxa_at_quick_exit,
    2,
    register_quick
);

unsafe extern "C" fn register(function: usize, argument: usize, module: usize, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on, and the wrapper has the same signature as the program's handler.
    let register = |function, argument| unsafe { call::register(function, argument, last::module_for(module)) };
    register_handler(function, argument, run as *const () as usize, pc, register)
}

unsafe extern "C" fn register_with_status(function: usize, argument: usize, pc: usize) -> c_int {
    // SAFETY: as above.
    let register = |function, argument| unsafe { call::register_with_status(function, argument) };
    register_handler(function, argument, run_with_status as *const () as usize, pc, register)
}

unsafe extern "C" fn register_quick(function: usize, module: usize, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    registration(pc, || unsafe { call::register_quick(function, module) })
}

/// Slot of [`Frame::scratch`]: whether the choice of this handler by `exit` was ordered.
const CHOSEN: usize = 0;
/// The value of that slot for a handler that runs opaque.
const OPAQUE: usize = 2;

trampoline!(private run, before::<0>, after);
trampoline!(private run_with_status, before::<1>, after);

/// Runs before an exit handler. Argument `INDEX` points to its [`Handler`].
unsafe extern "C" fn before<const INDEX: usize>(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame. The wrapper was registered with a `Handler`, which is never
    // freed.
    unsafe {
        let handler = &*((*frame).args[INDEX] as *const Handler);
        (*frame).args[INDEX] = handler.argument;
        // A library loaded by `dlopen` is recognised as part of the MPI library only after its constructors have run.
        if handler.is_mpi_library || steering().is_library(handler.function) {
            boundary::enter_library();
            (*frame).scratch[CHOSEN] = OPAQUE;
            return if steering().is_library_absent() { 0 } else { handler.function };
        }
        (*frame).scratch[CHOSEN] = usize::from(leave());
        if handler.is_cross_thread && multithreaded_mode() != Mode::Off {
            acquire(handler.cell());
        }
        handler.function
    }
}

unsafe extern "C" fn after(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe {
        match (*frame).scratch[CHOSEN] {
            0 => {}
            OPAQUE => boundary::leave_library(),
            _ => enter(),
        }
        (*frame).result
    }
}

front!(
    /// `exit`
    here exit, 1, exit_front
);

unsafe extern "C" fn exit_front(code: c_int, pc: usize) {
    exits(code, pc);
    // SAFETY: the argument is passed on unchanged. The call does not return.
    unsafe { real::exit(code) }
}

/// Called when the program calls `exit` at `pc`, or when `main` has returned and libc is about to call `exit` itself.
pub(crate) fn exits(code: c_int, pc: usize) {
    lifecycle::exiting(code as u32, pc);
    EXIT_PC.store(pc, Ordering::Relaxed);
    enter();
}
