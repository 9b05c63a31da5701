//! Finds the clock of an object that may be shared between processes.
//!
//! A private object has its clock in the process's table, keyed by address. A shared object has it in the session's
//! memory, keyed by device, inode and offset.

use relive_rt::gate::operation::{Details, Wait};
use relive_rt::state::control;
use relive_rt::state::object_clock::{self, ObjectClock};
pub(crate) use relive_rt::state::shared_identity::identity;

/// Returns the clock of the object at `address`, given the object's own process-shared flag.
pub(crate) fn cell(address: usize, shared: bool) -> &'static ObjectClock {
    if shared { cell_by_mapping(address) } else { object_clock::clock_at(address) }
}

/// Returns the clock of an object without a process-shared flag. Its mapping decides whether it is shared.
pub(crate) fn cell_by_mapping(address: usize) -> &'static ObjectClock {
    if control::control().is_none() {
        return object_clock::clock_at(address);
    }
    let Some(key) = identity(address) else { return object_clock::clock_at(address) };
    object_clock::process_shared_clock(key)
}

/// The details of an operation on the object at `address`, given its own process-shared flag.
pub(crate) fn details(address: usize, is_shared: bool, wait: Wait) -> Details {
    Details { shared_key: is_shared.then(|| identity(address)).flatten(), wait, ..Details::default() }
}
