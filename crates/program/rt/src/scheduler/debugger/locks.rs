//! Keeps track of who holds and who waits for which object, for the gdb server. Nothing happens in other processes.
//!
//! Only the runner calls this, so the table needs no lock.

use crate::state::{control, thread};
use core::sync::atomic::Ordering::Relaxed;
use relive_order::Kind;
use relive_trace::control::debugger::{Claim, ThreadView};

fn claim(object: usize, kind: Kind, pc: usize) -> Claim {
    let thread = thread::current();
    Claim {
        object: object as u64,
        pc: pc as u64,
        event: thread.replay.events(),
        thread: thread.index.get(),
        kind: kind as u32,
    }
}

/// Notes that the calling thread's next event, which the program requests at `pc`, is of `kind` and needs `object`.
#[inline]
pub(crate) fn waits_for(object: usize, kind: Kind, pc: usize) {
    if super::is_on() {
        let Claim { object, pc, event, kind, .. } = claim(object, kind, pc);
        let awaited = [object, pc, event, kind.into()];
        thread::current().serial.view.update(|view| ThreadView { awaited, ..view });
    }
}

/// Ends what [`waits_for`] has noted, where no event does.
pub(crate) fn waits_no_longer() {
    if super::is_on() {
        thread::current().serial.view.update(|view| ThreadView { awaited: [0; 4], ..view });
    }
}

/// Notes that the calling thread has taken the lock `object`.
#[inline]
pub(crate) fn holds(object: usize, kind: Kind, pc: usize) {
    if super::is_on() {
        control::control_block().locks.add(claim(object, kind, pc));
    }
}

/// Notes that the calling thread has released the lock `object`.
#[inline]
pub(crate) fn releases(object: usize) {
    if super::is_on() {
        control::control_block().locks.remove(object as u64, super::RUNNER_INDEX.load(Relaxed));
    }
}
