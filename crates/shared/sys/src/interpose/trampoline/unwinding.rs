//! The personality routines of the trampolines (Itanium C++ ABI, section 1.6), which keep the thread's list of frames in
//! step with the unwinder.
//!
//! A signal handler may load another context instead of returning. So a handler's frame may be missing from the list, or
//! may still be in it when the handler is gone.

use super::Frame;
use crate::abi::tls;

/// `_UA_FORCE_UNWIND`: set for cancellation and `pthread_exit`, clear for an exception.
pub const FORCED: usize = 8;
/// The word of [`Frame::scratch`] in which a signal handler's frame has the list of the code that it interrupted.
pub const INTERRUPTED_FRAMES: usize = 0;
const CLEANUP_PHASE: i32 = 2;
const CONTINUE_UNWIND: i32 = 8;

unsafe extern "C" fn nothing(_frame: *mut Frame) {}

/// Marks the frame of a signal handler. A function could have another address in each crate.
static OF_HANDLER: unsafe extern "C" fn(*mut Frame) = nothing;

impl Frame {
    /// Like [`Frame::watch`], for the frame of a signal handler.
    pub fn watch_handler(&mut self) {
        self.watch(OF_HANDLER);
    }

    /// Whether [`Frame::watch_handler`] has been called for this frame.
    pub fn is_of_handler(&self) -> bool {
        self.unwound.is_some_and(|unwound| core::ptr::fn_addr_eq(unwound, OF_HANDLER))
    }

    /// Removes the calling thread's innermost frame if it is a signal handler's.
    ///
    /// # Safety
    /// The memory of that frame must still be mapped.
    pub unsafe fn leave_handler() {
        // SAFETY: guaranteed by the caller.
        let frame = unsafe { (tls::get::<{ tls::FRAMES }>() as *const Self).as_ref() };
        if let Some(frame) = frame.filter(|frame| frame.is_of_handler()) {
            tls::set::<{ tls::FRAMES }>(frame.scratch[INTERRUPTED_FRAMES]);
        }
    }
}

/// The personality routine of a `signal` trampoline.
///
/// # Safety
/// For the unwinder only.
pub unsafe extern "C" fn signal_personality(_: i32, actions: i32, _: u64, _: usize, _: usize) -> i32 {
    if actions & CLEANUP_PHASE != 0 {
        // SAFETY: the frame is on one of the thread's stacks.
        unsafe { Frame::leave_handler() };
    }
    CONTINUE_UNWIND
}

/// The personality routine of every other trampoline.
///
/// # Safety
/// For the unwinder only, on a thread whose innermost watched interceptor is the one being removed.
pub unsafe extern "C" fn personality(_: i32, actions: i32, _: u64, _: usize, _: usize) -> i32 {
    if actions & CLEANUP_PHASE == 0 {
        return CONTINUE_UNWIND;
    }
    // SAFETY: frames are unwound innermost first, so this one is still on the stack. Its interceptor has set the callback
    // for exactly this frame.
    unsafe {
        Frame::leave_handler();
        let frame = tls::get::<{ tls::FRAMES }>() as *mut Frame;
        if !frame.is_null() {
            let unwound = (*frame).unwound;
            (*frame).unwatch();
            (*frame).result = actions as usize;
            if let Some(unwound) = unwound {
                unwound(frame);
            }
        }
    }
    CONTINUE_UNWIND
}
