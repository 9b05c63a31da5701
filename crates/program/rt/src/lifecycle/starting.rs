//! The start of a process image: it attaches to the session and adopts its first thread.

use super::{begin_replay, child_process_in_plan, derived, enter_replay};
use crate::gate::observer::observers;
use crate::gate::steering::steering;
use crate::state::control::mode_of_session::SessionMode;
use crate::state::control::{self, AttachError, Mode};
use crate::state::parent_link::{ParentLink, SessionVariables};
use crate::state::{log, thread};
use crate::stream::{chunk, limit, writer};
use core::sync::atomic::Ordering;
use relive_sys::abi::tls;
use relive_sys::linux::{constants, signal, syscall};
use relive_trace::layout::{NONE, stop};

/// Attaches to the session that the environment names, if any. Called once, before any other thread exists.
pub fn start(environment: SessionVariables) {
    let Some(path) = environment.control else { return };
    match control::attach(path, environment.link.is_some()) {
        Ok(SessionMode::Record) => start_recording(environment.link),
        Ok(SessionMode::Replay) => start_replaying(environment.link),
        Err(why) => {
            let why = match why {
                AttachError::Gone => "the recorder is gone",
                AttachError::Version => "it was started by another version of relive",
                AttachError::Full => "too many processes record at once",
                AttachError::Unannounced => "it was started without the functions that --order-only intercepts",
                AttachError::Emulated => "it runs under Valgrind, which does not support syscall user dispatch",
                // This image is not recorded, so the cutoff must also exclude the event that started it.
                AttachError::LimitReached => {
                    return limit::end_before(environment.link.map_or(0, |link| link.clock));
                }
            };
            log::unrecorded(format_args!("process {} is not recorded: {why}", syscall::getpid()));
        }
    }
}

fn start_recording(link: Option<ParentLink>) {
    let control = control::control_block();
    let index = match link {
        Some(link) => {
            steering().index_of_child(link.parent, link.child_number).unwrap_or_else(control::new_thread_index)
        }
        None => 0,
    };
    control.next_thread.fetch_max(1, Ordering::Relaxed);
    let link = link.unwrap_or(ParentLink { parent: NONE, child_number: 0, clock: 0 });
    let Some(state) = thread::allocate(index, link.parent, link.child_number) else {
        return chunk::stop_recording(stop::NO_SPACE, 0);
    };
    control::set_mode(Mode::Record);
    // SAFETY: at start-up this is the only thread, and it owns the thread state.
    unsafe {
        chunk::start_file(index);
        thread::adopt(state);
        thread::announce(state, tls::thread_pointer());
        if writer::open_stream(&*state, link.clock) {
            tls::set::<{ tls::HEADER }>((*state).header.get() as usize);
            // The other threads of the previous image ran until the kernel ended them. A replay starts this image after them.
            (*state).join_clock(control::replaced::file().map_or(0, chunk::latest_clock_of));
        }
    }
}

fn start_replaying(link: Option<ParentLink>) {
    control::set_mode(Mode::Replay);
    let index = match link {
        None => control::plan().first_thread(),
        Some(link) => match child_process_in_plan(link.parent, link.child_number, 0) {
            NONE => {
                // A parent sends `SIGSYS` to collect a child's races before it kills the child. This process has no
                // races to report, so it may die at once.
                signal::restore_default_action(constants::SIGSYS);
                log::hold()
            }
            index => index,
        },
    };
    control::set_process(control::plan().thread(index).process);
    let state = thread::allocate(index, NONE, 0).expect("memory for the first thread");
    // SAFETY: at start-up this is the only thread, and it owns the thread state.
    unsafe {
        thread::adopt(state);
        thread::announce(state, tls::thread_pointer());
        begin_replay(&*state, index);
        chunk::start_file(index);
        derived::open_for_first(&*state);
        enter_replay(&*state);
        observers().process_starts(&*state);
    }
}

/// Ends an image that a replayed process has started, if [`start`] found the replay gone. It would have real effects.
pub fn exit_unless_replayed() {
    const OWN_FAILURE: u32 = 125;
    if control::process_mode() != control::Mode::Replay {
        syscall::exit_group(OWN_FAILURE);
    }
}
