//! Keeps signals away from a new thread until the runtime has registered it, because a handler could not be recorded
//! before that.
//!
//! The creator blocks all signals during the creation, and the new thread inherits that mask. If the attributes specify
//! a mask, the thread is created with a copy that specifies none. Once registered, the thread installs the mask that
//! the program wanted.

use super::HAS_HANDLERS;
use crate::real::{self, Object, real as declare};
use core::ffi::c_int;
use core::sync::atomic::Ordering;
use relive_rt::environment::signals::masks;
use relive_rt::lifecycle;
use relive_rt::state::opaque;
use relive_sys::interpose::trampoline::Frame;

declare! {
    set_mask = c"pthread_attr_setsigmask_np", fn(attributes: Object, mask: Object) -> c_int;
}

/// Slots of [`Frame::scratch`] during a creation: whether signals were blocked, and the mask to restore.
const HELD: usize = 2;
const MASK: usize = 3;

/// Index in a `pthread_attr_t` of the pointer to glibc's extension, which holds the CPU set, the signal mask and
/// whether the mask is set.
const EXTENSION_WORD: usize = 5;

/// Blocks signals while `child` is created. Returns the attributes to use in place of `attributes`.
///
/// # Safety
/// `child` must be a thread state that no other thread can reach yet. `attributes` must be null or the program's.
pub(crate) unsafe fn block_for_create(frame: &mut Frame, child: lifecycle::Child, attributes: Object) -> Object {
    let held = HAS_HANDLERS.load(Ordering::Relaxed);
    // SAFETY: guaranteed by the caller.
    let child = unsafe { &*child };
    frame.scratch[HELD] = usize::from(held);
    child.start_mask.set(None);
    let mut own = [0u64; 16];
    // SAFETY: the caller guarantees `attributes`, and `own` has the size of a `sigset_t`.
    let has_own = !attributes.is_null() && unsafe { real::attributes_mask(attributes, (&raw mut own).cast()) } == 0;
    masks::inherit(&child.masks, if has_own { own[0] } else { masks::blocked() });
    if !held {
        return attributes;
    }
    let before = masks::block_temporarily();
    frame.scratch[MASK] = before as usize;
    child.start_mask.set(Some(before));
    if !has_own {
        return attributes;
    }
    child.start_mask.set(Some(own[0]));
    let copy: Object = child.attributes.as_ptr().cast();
    // SAFETY: the caller guarantees `attributes`. Attributes with a mask have an extension of the size that is copied
    // here. The copy gets its own extension, so that the program's attributes keep their mask. The CPU set that it
    // points to stays shared, and `pthread_create` only reads it.
    unsafe {
        child.attributes.set(*attributes.cast());
        child.attributes_extension.set(*(child.attributes.get()[EXTENSION_WORD] as *const _));
        (*child.attributes.as_ptr())[EXTENSION_WORD] = child.attributes_extension.as_ptr().addr() as u64;
        set_mask(copy, core::ptr::null_mut());
    }
    copy
}

/// Makes [`unblock_after_create`] restore `mask`.
pub(crate) fn restore_afterwards(frame: &mut Frame, mask: u64) {
    (frame.scratch[HELD], frame.scratch[MASK]) = (1, (mask | masks::blocked()) as usize);
}

/// Restores the creator's mask after [`block_for_create`].
pub(crate) fn unblock_after_create(frame: &Frame) {
    if frame.result as c_int != 0 && !opaque::is_on() {
        masks::end_creation();
    }
    if frame.scratch[HELD] != 0 {
        masks::set(frame.scratch[MASK] as u64);
    }
}

/// Installs the mask that [`block_for_create`] saved for the new thread. Called in that thread.
pub(crate) fn started(mask: Option<u64>) {
    masks::start(mask);
}
