//! What the starter leaves for the runtime: the state of the address space, and the instructions that it has patched.
//!
//! The starter writes a [`Handover`] at a fixed address and names it in the auxiliary vector. The runtime reads it
//! once.

use crate::nondet::PatchedSites;
use core::ffi::c_char;
use relive_sys::image::address_map::{Break, FILTERS, Opened, find};
use relive_sys::linux::seccomp::Filter;

/// The type of the auxiliary vector entry that points to the [`Handover`].
pub const AT_HANDOVER: usize = 0x5245_4C56;

/// The data that the stage-0 loader passes to the runtime.
#[derive(Debug)]
#[repr(C)]
pub struct Handover {
    /// The session's environment variables, hidden from the program: a null-terminated list of `NAME=value`.
    pub session: [*const c_char; 4],
    /// The path of the stage-0 loader.
    pub starter: *const c_char,
    /// The program's random bytes in hexadecimal, as passed to the loader.
    pub options: *const c_char,
    /// The absolute path of the executable.
    pub file: *const c_char,
    /// The stack size limit that was passed to the loader.
    pub stack: usize,
    /// Nothing is mapped yet between the start of `address_map::AREA` and this address.
    pub lowest: usize,
    /// The program break.
    pub end_of_data: Break,
    /// In a recording, the files opened so far.
    pub opened: Opened,
    /// The patched nondeterministic instructions, if patching is enabled.
    pub patched_sites: Option<&'static PatchedSites>,
    /// The inherited state of the signals that the loader took over.
    pub signals: relive_sys::linux::signal::inherited::Inherited,
    /// A replayed process has started this image, so it must not run unless it can join the replay.
    pub needs_replay: bool,
    /// The image has inherited seccomp filters, which are at [`FILTERS`].
    pub has_filters: bool,
}

impl Handover {
    /// The newest of the seccomp filters that the image has inherited.
    pub fn filter(&self) -> Option<&'static Filter> {
        // SAFETY: the starter sets the flag only when it has written the filters, which are never changed or unmapped.
        self.has_filters.then(|| unsafe { &*(FILTERS as *const Filter) })
    }
}

/// The [`Handover`] that the auxiliary vector points to.
///
/// # Safety
/// `auxiliary` must be the process's auxiliary vector or null.
pub unsafe fn handover(auxiliary: *const [usize; 2]) -> Option<*mut Handover> {
    // SAFETY: guaranteed by the caller; only the stage-0 loader creates an entry of this type.
    unsafe { find(auxiliary, AT_HANDOVER).map(|address| address as *mut Handover) }
}
