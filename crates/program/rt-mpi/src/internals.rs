//! Catches calls of the library's internal functions, which its bindings for Fortran and C++ make past the C interface.
//!
//! The replay of a self-contained trace has not initialised the library, so such a function would find other data there.
//! The table of MPI functions has those that can be recorded. Any other one is refused by name when it is called.

use crate::interpose::{self, Binding};
use core::ffi::CStr;
use relive_sys::image::loaded::Module;

/// How the internal names of Open MPI and MPICH begin.
const PREFIXES: [&str; 6] = ["ompi_", "opal_", "mca_", "MPIR_", "MPII_", "MPID"];

fn needs_guard(name: &CStr) -> bool {
    let name = name.to_str().unwrap_or("");
    let converts_strings = name.starts_with("ompi_fortran_") || name.starts_with("opal_argv_");
    // The program only passes their addresses to the library.
    let is_callback = name.ends_with("_fn") || name.ends_with("_handler");
    PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !converts_strings && !is_callback
}

/// Leads the references of the program's `module` to such functions through stubs.
pub(super) fn guard(module: &Module, all: &[Module]) {
    let stub = |name: &CStr, _| {
        let bytes = needs_guard(name).then(|| name.to_bytes())?;
        let symbol = all.iter().find_map(|other| other.named(bytes))?;
        // A function of the table has its stub already, which lies outside the library.
        interpose::is_library(symbol.address).then_some(())?;
        // SAFETY: the library is loaded and relocated.
        interpose::bind(Binding::Unknown(symbol.name, unsafe { symbol.function() }?))
    };
    // SAFETY: each stub calls the function that it replaces.
    unsafe { module.rebind(stub) };
}
