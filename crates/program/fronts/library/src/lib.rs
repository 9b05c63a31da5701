//! The runtime of `relive record --level library`, preloaded into every process of the recorded command.
//!
//! It implements the interface of `relive-interface` and intercepts almost nothing: thread creation, to name the
//! threads, and the ways to end a process, so that a replayed process does not end before its tapes do. Of a process that
//! never asks for the interface it only copies the output.
//!
//! Reading order: [`events`] (the interface), [`crew`] (the paper's protocol), [`thread`] and [`process`] (whose tape
//! it is), [`tape`], [`ending`].
//!
//! Like the main runtime it has no std, does not use the program's heap, and leaves `errno` alone.
#![no_std]

mod control;
mod crew;
mod ending;
mod event_log;
mod events;
mod libc;
mod printed;
mod process;
mod rpc;
mod tape;
mod text;
mod thread;

use relive_interface::{Interface, Mismatch, VERSION};

relive_sys::never_unwinds!();

/// See [`relive_interface::Lookup`]. Every source file that includes `relive.h` calls it.
#[unsafe(no_mangle)]
pub extern "C" fn relive_interface(version: u32) -> *const Interface {
    let Some(control) = control::attach() else {
        text::print(format_args!("a process runs unrecorded: it cannot reach the relive that started its command"));
        return core::ptr::null();
    };
    if version != VERSION {
        control.refuse(format_args!("{}", Mismatch(version)));
    }
    thread::set_up();
    process::start_program(control);
    if control.event_log().is_some() {
        &raw const events::LOGGED_REPLAY
    } else if control.is_replay() {
        &raw const events::REPLAY
    } else {
        &raw const events::RECORD
    }
}

#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    text::print(format_args!("broken invariant in the runtime, the program is aborted: {info}"));
    relive_sys::linux::syscall::exit_group(control::FAILED)
}
