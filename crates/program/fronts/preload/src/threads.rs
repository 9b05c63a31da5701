//! Interceptors of thread creation, join and detach, and the code around a thread's start routine.
//!
//! A new thread starts in a trampoline that installs its thread state and then calls the program's start routine. No
//! Rust frame stays on the stack meanwhile, because cancellation and `pthread_exit` unwind through it.

mod ids;
pub(crate) mod stack;

use crate::lazy_init::preinit_before_threads;
use crate::libc_state::thread_mode;
use crate::loader::BESIDE_CONSTRUCTORS;
use crate::real::{self, Object, Real};
use crate::{cancel, module, signals};
use core::ffi::{c_char, c_int};
use relive_order::Kind;
use relive_rt::environment::memory::malloc::reserved;
use relive_rt::environment::memory::{heap, thread_stacks};
use relive_rt::environment::process::new_thread::{self, WIPED_BYTES};
use relive_rt::gate::imposed::{self, Attempt};
use relive_rt::gate::operation::{Action, Details, Operation, Wait};
use relive_rt::gate::steering::steering;
use relive_rt::gate::{record, replay};
use relive_rt::lifecycle::{self, Creation};
use relive_rt::state::{control, opaque, thread};
use relive_rt::{Mode, mode};
use relive_sys::interpose::runtime_stack;
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::constants::errno;
use relive_sys::{front, trampoline};
use stack::Choice;

/// Slots of [`Frame::scratch`] during a creation or a join.
pub(crate) const CHILD: usize = 0;
const STATE: usize = 1;
/// Bits of the `STATE` slot: the thread starts detached; the creator has entered the loader's section.
const DETACHED: usize = 1;
const INSIDE: usize = 2;
const EAGAIN: usize = errno::EAGAIN as usize;

trampoline!(
    /// `pthread_create`
    runtime_stack pthread_create, before_create, after_create
);

pub(crate) unsafe extern "C" fn before_create(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    let frame = unsafe { &mut *frame };
    let attributes = frame.args[1] as Object;
    frame.scratch[STATE] = if is_detached(attributes) { DETACHED } else { 0 };
    let stack = match stack::choose(attributes) {
        Choice::Theirs => None,
        Choice::Ours(stack) => Some(stack),
        Choice::None => {
            (frame.scratch[CHILD], frame.result) = (0, EAGAIN);
            return 0;
        }
    };
    if control::has_environment() && thread_mode() != Mode::Off {
        frame.scratch[STATE] |= INSIDE;
        reserved::begin_creation();
        // A new thread's TLS is initialised under a lock that the dynamic linker holds while it allocates.
        BESIDE_CONSTRUCTORS.enter(frame.pc);
    }
    let real = prepare(frame, 2, attributes, &real::at::create);
    if is_wrapper(real) {
        new_thread::note_wrapper();
    }
    if let Some(stack) = stack {
        let child = frame.scratch[CHILD] as lifecycle::Child;
        if child.is_null() {
            thread_stacks::give_back(stack);
        } else {
            // SAFETY: the child's thread state was just created. The attributes are null or the program's.
            frame.args[1] = unsafe { stack::give(&*child, stack, frame.args[1] as Object) };
            if frame.scratch[STATE] & DETACHED != 0 {
                // SAFETY: as above.
                thread_stacks::starts_detached(unsafe { &*child });
            }
        }
    }
    real
}

/// Whether `real` is another library's `pthread_create` than libc's, and that matters for this trace.
fn is_wrapper(real: usize) -> bool {
    control::has_environment()
        && !control::quirks().ignores_sanitizers
        && module::find(real).is_some_and(|module| !module.file.starts_with(b"libc.so"))
}

/// Prepares a thread creation. Argument `start` is the start routine, and the next one is its argument. Returns the
/// function to call, or 0 if the result is already in the frame.
pub(crate) fn prepare(frame: &mut Frame, start: usize, attributes: Object, real: &Real) -> usize {
    frame.scratch[CHILD] = 0;
    if opaque::is_on() {
        let mask = crate::mpi::prepare_thread(frame, start);
        signals::restore_afterwards(frame, mask);
        // A sanitizer would number the thread, which a replay lacks.
        let skips_wrapper = crate::mpi::is_absent_in_replay() && is_wrapper(real.address());
        return if skips_wrapper { crate::heap::libc_symbol(crate::heap::libc(), real.name()) } else { real.address() };
    }
    preinit_before_threads();
    real::look_up_all();
    steering().before_thread(frame.pc);
    match lifecycle::before_create(frame.pc) {
        Creation::Unknown => {}
        Creation::Fails(error) => {
            frame.result = error as usize;
            return 0;
        }
        Creation::Child(child) => {
            frame.scratch[CHILD] = child as usize;
            // SAFETY: the child's thread state was just created. The attributes are null or the program's.
            unsafe {
                (*child).start.set([frame.args[start], frame.args[start + 1]]);
                let held = signals::block_for_create(frame, child, attributes);
                if !attributes.is_null() {
                    frame.args[1] = held.addr();
                }
            }
            frame.args[start] = run_thread as *const () as usize;
            frame.args[start + 1] = child as usize;
        }
    }
    real.address()
}

fn is_detached(attributes: Object) -> bool {
    const PTHREAD_CREATE_DETACHED: c_int = 1;
    let mut state = 0;
    // SAFETY: the program passed attributes.
    !attributes.is_null()
        && unsafe { real::attributes_detached(attributes, &raw mut state) } == 0
        && state == PTHREAD_CREATE_DETACHED
}

pub(crate) unsafe extern "C" fn after_create(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    let frame = unsafe { &mut *frame };
    let child = frame.scratch[CHILD] as lifecycle::Child;
    reserved::end_creation();
    if !child.is_null() || opaque::is_on() {
        signals::unblock_after_create(frame);
    }
    if !child.is_null() {
        let error = frame.result as c_int;
        // SAFETY: a successful `pthread_create` has stored the handle there.
        let handle = if error == 0 { unsafe { *(frame.args[0] as *const usize) } } else { 0 };
        let detached = frame.scratch[STATE] & DETACHED != 0;
        // SAFETY: the child's thread state was created by `before_create`.
        unsafe {
            let stack = if error == 0 { None } else { (*child).stack.take() };
            lifecycle::after_create(child, handle, detached, error, frame.pc);
            if let Some(stack) = stack {
                thread_stacks::give_back(stack);
            }
        }
    }
    if frame.scratch[STATE] & INSIDE != 0 {
        BESIDE_CONSTRUCTORS.leave(frame.pc);
    }
    frame.result
}

trampoline!(private run_thread, before_run, after_run);

unsafe extern "C" fn before_run(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame. Its argument is the thread state from `before_create`, which owns
    // the runtime stack.
    unsafe {
        runtime_stack::install((*((*frame).args[0] as lifecycle::Child)).runtime_stack.get());
        // Keep nothing on this stack across the call, because the thread state's address differs in replay.
        let start = runtime_stack::run(begin, frame.addr(), 0, 0, 0, 0);
        if runtime_stack::is_installed() {
            // The runtime handled libc's earlier system calls on this stack.
            runtime_stack::wipe::<WIPED_BYTES>();
        }
        start
    }
}

/// Initialises a new thread and returns the address of its start routine.
///
/// # Safety
/// Must run on the new thread, with the address of its trampoline frame.
unsafe extern "C" fn begin(frame: usize, _: usize, _: usize, _: usize, _: usize) -> usize {
    let frame = frame as *mut Frame;
    // SAFETY: guaranteed by the caller. The frame's argument is the thread state.
    unsafe {
        let child = (*frame).args[0] as lifecycle::Child;
        let [start, argument] = (*child).start.get();
        lifecycle::thread_started(child, real::thread_self());
        signals::started((*child).start_mask.take());
        forget_specific();
        (*frame).watch(unwound);
        (*frame).args[0] = argument;
        if mode() == Mode::Replay {
            // A signal may have arrived before the thread's first intercepted call.
            replay::deliver_async();
        }
        start
    }
}

/// Resolves the functions that a new thread needs in a fork child, which must not wait for the dynamic linker's lock.
pub(crate) fn look_up() {
    real::at::get_specific.look_up();
    real::at::set_specific.look_up();
}

/// In a fork child, clears a new thread's thread-specific data. glibc reuses the stacks of the parent's threads, with
/// the data of those that were running destructors at the fork. What a new thread would inherit depends on which stack
/// it gets, and that is not recorded.
pub(crate) fn forget_specific() {
    const PTHREAD_KEYS_MAX: u32 = 1024;
    if !lifecycle::is_forked() {
        return;
    }
    for key in 0..PTHREAD_KEYS_MAX {
        // SAFETY: `pthread_getspecific` returns null for a key that was never created.
        unsafe {
            if !real::get_specific(key).is_null() {
                real::set_specific(key, core::ptr::null_mut());
            }
        }
    }
}

pub(crate) unsafe extern "C" fn after_run(frame: *mut Frame) -> usize {
    if lifecycle::thread_finished() {
        crate::last_thread::arrange();
    }
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe {
        (*frame).unwatch();
        (*frame).result
    }
}

pub(crate) unsafe extern "C" fn unwound(_frame: *mut Frame) {
    cancel::thread_unwound();
    if lifecycle::thread_finished() {
        crate::last_thread::arrange();
    }
}

/// Runs before every kind of join. `real` is the function that the program called, and `blocking` a variant that waits
/// until the thread has ended.
pub(crate) unsafe fn before_any_join(frame: *mut Frame, real: &Real, blocking: &Real) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    if unsafe { cancel::enter(frame, cancel::unwound) } {
        // SAFETY: as above.
        return cancel::cancel_self(unsafe { (*frame).pc });
    }
    // SAFETY: as above.
    let frame = unsafe { &mut *frame };
    heap::set_defer_frees(true);
    frame.scratch[CHILD] = thread::find(frame.args[0]).map_or(0, |t| t as usize);
    if mode() != Mode::Replay {
        if let Some(thread) = thread::current_if_known() {
            thread.joining.set(frame.scratch[CHILD] as lifecycle::Child);
        }
        return match imposed::attempt(Kind::Join, frame.pc) {
            Attempt::Free => real.address(),
            Attempt::Blocks => blocking.address(),
            Attempt::Fails(error) => {
                frame.result = error as usize;
                0
            }
        };
    }
    if let Some(error) = replay::failure(Kind::Join) {
        frame.result = error as usize;
        frame.scratch[CHILD] = 0;
        return 0;
    }
    // The join succeeded in the recording, so wait for the thread whichever variant was called.
    replay::set_blocked(true, frame.pc);
    // SAFETY: a thread state stays valid until its thread is joined.
    if let Some(child) = unsafe { (frame.scratch[CHILD] as lifecycle::Child).as_ref() } {
        let wait = if core::ptr::eq(real, blocking) { Wait::Forever } else { Wait::MayFail };
        let details = || Details { wait, ..Details::default() };
        Operation { kind: Kind::Join, object: child.index.get() as usize, pc: frame.pc, details }.requested();
    }
    blocking.address()
}

pub(crate) unsafe extern "C" fn after_any_join(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    let frame = unsafe {
        cancel::leave(frame);
        &mut *frame
    };
    let child = frame.scratch[CHILD] as lifecycle::Child;
    let result = frame.result as c_int;
    if let Some(thread) = thread::current_if_known() {
        thread.joining.set(core::ptr::null_mut());
    }
    heap::set_defer_frees(false);
    match mode() {
        Mode::Off => {}
        Mode::Record if result != 0 => record::failure(Kind::Join, result),
        Mode::Replay if child.is_null() => {}
        Mode::Record | Mode::Replay => {
            if mode() == Mode::Replay {
                replay::set_blocked(false, frame.pc);
            }
            if !child.is_null() && result == 0 {
                // SAFETY: the join succeeded, so the thread has ended.
                unsafe { lifecycle::joined(child, frame.pc) };
            }
        }
    }
    frame.result
}

unsafe extern "C" fn before_join(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_any_join(frame, &real::at::join, &real::at::join) }
}

unsafe extern "C" fn before_tryjoin(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_any_join(frame, &real::at::tryjoin, &real::at::join) }
}

unsafe extern "C" fn before_timedjoin(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_any_join(frame, &real::at::timedjoin, &real::at::join) }
}

unsafe extern "C" fn before_clockjoin(frame: *mut Frame) -> usize {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { before_any_join(frame, &real::at::clockjoin, &real::at::join) }
}

trampoline!(
    /// `pthread_join`
    runtime_stack pthread_join, before_join, after_any_join
);
trampoline!(
    /// `pthread_tryjoin_np`
    runtime_stack pthread_tryjoin_np, before_tryjoin, after_any_join
);
trampoline!(
    /// `pthread_timedjoin_np`
    runtime_stack pthread_timedjoin_np, before_timedjoin, after_any_join
);
trampoline!(
    /// `pthread_clockjoin_np`
    runtime_stack pthread_clockjoin_np, before_clockjoin, after_any_join
);

front!(
    /// `pthread_setname_np`
    pthread_setname_np,
    2,
    set_name
);

unsafe extern "C" fn set_name(handle: usize, name: *const c_char, _pc: usize) -> c_int {
    // SAFETY: the arguments are passed on. The thread that the program names is alive, and so is its thread state. If
    // the call succeeded, libc has read `name`.
    unsafe {
        let result = real::set_name(handle, name);
        if let (0, Some(thread_state)) = (result, thread::find(handle)) {
            Action::NamesThread((*thread_state).index.get(), core::ffi::CStr::from_ptr(name)).report();
        }
        result
    }
}

front!(
    /// `pthread_detach`
    pthread_detach,
    1,
    detach
);

pub(crate) unsafe extern "C" fn detach(handle: usize, _pc: usize) -> c_int {
    let known = thread::find(handle);
    // SAFETY: the program passed a handle.
    let real = || unsafe { real::detach(handle) };
    // SAFETY: a thread state stays valid until its thread is joined or detached.
    let result = known
        .and_then(|thread_state| unsafe { thread_stacks::detach(thread_state, handle, real) })
        .unwrap_or_else(real);
    if let (0, Some(thread_state)) = (result, known) {
        // SAFETY: as above.
        unsafe { thread::detach(thread_state) };
    }
    result
}
