//! The runtime for `relive-sync` and `relive.h` at the `sync` and `atomics` levels.
//!
//! A shared object is a read-write lock, and entry and exit are that lock's ordinary events. So the trace format,
//! replay and the race detector need not know about shared objects. Each test of a polling entry is an entry and an
//! exit too: the system calls between two tests are recorded, so a replay must repeat the failed tests as well.

mod clocks;
mod lock;

use relive_interface::{Access, Interface, Mismatch, NOT_READY, Object, VERSION};
use relive_rt::Mode;
use relive_rt::environment::observed;
use relive_rt::state::{control, log};
use relive_sys::front;

static INTERFACE: Interface = Interface {
    mode: relive_interface::Mode::OtherLevel,
    enter: relive_object_enter,
    exit: relive_object_exit,
    poll_begin: relive_object_poll_begin,
    poll_enter: relive_object_enter,
    poll_end: relive_object_poll_end,
    value: relive_observed_value,
    rpc: None,
};

front!(
    /// The [`relive_interface::Lookup`] function.
    relive_interface,
    1,
    look_up_interface
);
front!(private relive_object_enter(&Object, Access), "rdx", enter_shared_object);
front!(private relive_object_exit(&Object, Access), "rdx", exit_shared_object);
front!(private relive_object_poll_end(&Object, Access, usize), "rcx", end_object_poll);
front!(private relive_observed_value(*mut u8, usize), "rdx", exchange_observed_value);

extern "C" fn look_up_interface(version: u32, _pc: usize) -> Option<&'static Interface> {
    // The mode is known by now: this library is linked with `-z initfirst`, so its constructor has run.
    if control::process_mode() == Mode::Off {
        return None;
    }
    if version != VERSION {
        log::fail(format_args!("{}", Mismatch(version)));
    }
    Some(&INTERFACE)
}

extern "C" fn enter_shared_object(object: &Object, access: Access, pc: usize) {
    // glibc refuses only a thread that holds the write lock already. Going on would unlock the object twice.
    if lock::lock_shared_object(object, access, pc) != 0 {
        log::fail(format_args!(
            "a thread enters the shared object at {object:p} while it has write access to it (called at {pc:#x}); exit \
             the object before entering it again"
        ));
    }
}

unsafe extern "C" fn exit_shared_object(object: &Object, _access: Access, pc: usize) {
    // SAFETY: the interface requires that the calling thread has entered the object.
    unsafe { lock::unlock_shared_object(object, pc) };
}

extern "C" fn relive_object_poll_begin(_count: usize) -> usize {
    0
}

unsafe extern "C" fn end_object_poll(object: &Object, access: Access, index: usize, pc: usize) {
    if index == NOT_READY {
        // SAFETY: the interface requires that `poll_enter` has entered the object.
        unsafe { exit_shared_object(object, access, pc) };
    }
}

unsafe extern "C" fn exchange_observed_value(start: *mut u8, length: usize, pc: usize) {
    // SAFETY: the interface requires `length` writable bytes. C may pass null for none.
    let bytes = if length == 0 { &mut [] } else { unsafe { core::slice::from_raw_parts_mut(start, length) } };
    observed::exchange_observed_bytes(bytes, pc);
}
