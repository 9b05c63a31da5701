//! Applies the patches of `relive-patch` to the program's code, and handles the calls and faults that they cause.

pub mod atomics;
pub(crate) mod cancel_signal;
pub(crate) mod cancellation;
pub(crate) mod faults;
pub(crate) mod jit;
pub(crate) mod nondet_insns;
pub(crate) mod relocated;
pub(crate) mod syscall_sites;

use crate::state::control;
use relive_patch::nondet::PatchedSites;
use relive_patch::old_rules;

/// Prepares the patchers. Call it before the first patch, with the table of the traps that the starter has written.
pub fn start(traps: Option<&PatchedSites>) {
    if control::process_mode() == control::Mode::Off {
        return;
    }
    if control::quirks().has_old_patch_rules {
        old_rules::select();
    }
    if let Some(traps) = traps {
        traps.mark_taken(&(0..usize::MAX));
    }
}
