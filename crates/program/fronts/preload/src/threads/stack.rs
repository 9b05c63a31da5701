//! Chooses a new thread's stack while the environment is recorded (see `thread_stacks`), and passes it
//! to libc in the attributes.
//!
//! This depends on the layout of `pthread_attr_t`: its size, and that a bitwise copy shares glibc's extension with the
//! original.

use crate::real::{self, Object};
use core::ffi::c_int;
use core::sync::atomic::{AtomicBool, Ordering};
use relive_rt::environment::memory::thread_stacks::{self, Stack};
use relive_rt::environment::memory::{heap, malloc};
use relive_rt::state::control;
use relive_rt::state::thread::{self, Thread};
use relive_rt::{Mode, mode};
use relive_sys::front;

/// Which stack a new thread runs on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Choice {
    /// A stack from libc or from the program.
    Theirs,
    /// A stack from the runtime.
    Ours(Stack),
    /// There is no memory for a stack.
    None,
}

/// Size of a `pthread_attr_t` in 64-bit words.
const WORDS: usize = 7;

/// Chooses a stack for a thread with these attributes. Null means the defaults.
pub(super) fn choose(attributes: Object) -> Choice {
    if !control::has_environment() || mode() == Mode::Off || thread::current_if_known().is_none() {
        return Choice::Theirs;
    }
    load_unwinder();
    let mut given = [0u64; WORDS];
    let (mut size, mut guard, mut address) = (0usize, 0usize, core::ptr::null_mut());
    // SAFETY: the attributes are the program's, or the defaults in a local buffer of the right size.
    unsafe {
        let mut from = attributes;
        if from.is_null() {
            from = given.as_mut_ptr().cast();
            real::attributes_default(from);
        }
        let known = real::attributes_size(from, &raw mut size) == 0
            && real::attributes_guard(from, &raw mut guard) == 0
            && real::attributes_address(from, &raw mut address) == 0;
        if !known || !address.is_null() {
            return Choice::Theirs;
        }
    }
    let Some((stack, former)) = thread_stacks::take(size, guard) else { return Choice::None };
    if let Some(former) = former {
        heap::set_defer_frees(true);
        // SAFETY: the stack's previous thread has ended, and the program has given up its handle.
        unsafe { real::join(former, core::ptr::null_mut()) };
        heap::set_defer_frees(false);
    }
    Choice::Ours(stack)
}

/// Forces libc to load `libgcc_s`, which it otherwise loads on first use under an unordered lock. Called at the first
/// thread creation, or at the first cancellation in a single-threaded process. A cancellation in replay could not load
/// the library, because its system calls are not recorded.
pub(crate) fn load_unwinder() {
    static LOADED: AtomicBool = AtomicBool::new(false);
    if control::has_environment() && !LOADED.swap(true, Ordering::Relaxed) {
        let mut pc = 0;
        // SAFETY: the buffer holds one address.
        malloc::on_own_heap(|| _ = unsafe { real::backtrace(&raw mut pc, 1) });
    }
}

/// Copies the attributes into the child's thread state, sets the stack in the copy, and returns its address.
///
/// # Safety
/// `attributes` must be null or point to a `pthread_attr_t`.
pub(super) unsafe fn give(child: &Thread, stack: Stack, attributes: Object) -> usize {
    let copy: Object = child.attributes.as_ptr().cast();
    // SAFETY: guaranteed by the caller. The extension that the copy shares outlives the creation.
    unsafe {
        if attributes.is_null() {
            real::attributes_default(copy);
        } else if attributes != copy {
            core::ptr::copy_nonoverlapping(attributes.cast(), child.attributes.as_ptr().cast::<u64>(), WORDS);
        }
        real::attributes_set_stack(copy, stack.bottom(), stack.size());
    }
    child.heap.set(stack.heap());
    child.stack.set(Some(stack));
    copy.addr()
}

front!(
    /// `pthread_getattr_np`
    pthread_getattr_np,
    2,
    attributes_of
);

unsafe extern "C" fn attributes_of(handle: usize, attributes: Object, _pc: usize) -> c_int {
    // SAFETY: the arguments are passed on. The thread that the program names is alive, and so is its thread state.
    unsafe {
        let result = real::attributes_of(handle, attributes);
        let guard =
            thread::find(handle).and_then(|thread_state| (*thread_state).stack.get()).map(|stack| stack.guard());
        if let (0, Some(guard)) = (result, guard) {
            real::attributes_set_guard(attributes, guard);
        }
        result
    }
}
