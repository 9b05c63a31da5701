//! Finds the image that this one has replaced by `execve`, in a recording.

use super::{control_block, outer_pid, remember_pid};
use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::{Acquire, Relaxed};
use relive_trace::control::IN_USE;

/// The index of its data file, plus one; or 0.
static FILE: AtomicU32 = AtomicU32::new(0);

/// Looks for a slot with this process's id. The launcher frees that one as soon as this image has taken its own.
pub(super) fn find() {
    remember_pid();
    let slots = control_block().processes.iter();
    let own = slots.filter(|slot| slot.state.load(Acquire) == IN_USE && slot.pid.load(Acquire) == outer_pid());
    FILE.store(own.map(|slot| slot.process.load(Relaxed) + 1).max().unwrap_or(0), Relaxed);
}

/// The index of its data file. `None` in a new process.
pub(crate) fn file() -> Option<u32> {
    FILE.load(Relaxed).checked_sub(1)
}
