//! Intercepts `malloc` and related functions while the environment is recorded, by patching libc's.
//!
//! The interceptors are not exported: a program whose environment is not recorded must keep libc's heap at full speed,
//! and a program with its own allocator must keep that.

pub(crate) mod foreign;
mod glibc;
pub(crate) mod loader;
mod own;

use crate::module::{self, Module};
use crate::processes::variable;
use core::ffi::{CStr, c_char};
use relive_rt::state::{control, log};
use relive_rt::{Mode, mode};
use relive_sys::image::exports::Exports;
use relive_sys::image::real_symbol::next_symbol;
use relive_trace::control::flag;

/// Patches libc's heap functions.
///
/// # Safety
/// Call once, at start-up, with the process's environment.
pub(crate) unsafe fn take_over(environment: *const *const c_char) {
    let libc = libc();
    let quirks = control::quirks();
    let is_old = quirks.uses_own_heap || quirks.gives_ranks_own_heap && control::has_flag(flag::MPI);
    if !is_old {
        // SAFETY: guaranteed by the caller.
        let tunables = unsafe { variable(environment, "GLIBC_TUNABLES") }.map_or(&[][..], CStr::to_bytes);
        // SAFETY: as above.
        if libc.is_some_and(|libc| unsafe { glibc::take_over(libc, tunables) }.is_some()) {
            return;
        }
        if mode() == Mode::Record && control::process() == 0 {
            log::line(format_args!(
                "the allocator of this glibc is unknown, so relive uses its own; heap errors may have other effects"
            ));
        }
    }
    own::take_over(libc);
}

pub(crate) fn libc() -> Option<Module> {
    module::find(next_symbol(c"gnu_get_libc_version", None))
}

/// Returns the address of libc's own definition of `name`, or 0. Other definitions precede libc's in the search order
/// and are skipped.
pub(crate) fn libc_symbol(libc: Option<Module>, name: &CStr) -> usize {
    let found = next_symbol(name, None);
    let Some(libc) = libc.filter(|libc| !(libc.start..libc.end).contains(&found)) else { return found };
    // SAFETY: libc stays loaded for the life of the process.
    unsafe { Exports::at(libc.start) }.find(name.to_bytes()).unwrap_or(0)
}
