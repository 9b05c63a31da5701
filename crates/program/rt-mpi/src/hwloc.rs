//! Initialises hwloc on the program's behalf, if the program shares it with the MPI library.
//!
//! At its first use hwloc loads plug-ins and fills static variables. If that happened in `MPI_Init`, a rank that replays
//! alone would lack them, and the program's own calls would do other work than in the recording. An order trace does
//! the same, so that a derived trace has its events.

use super::interpose::{give_to_library, is_library, is_of_program, loaded_modules};
use super::is_hybrid_format;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_rt::state::opaque;
use relive_sys::image::loaded::Module;
use relive_sys::interpose::runtime_stack;
use relive_sys::interpose::stubs::{self, ARGUMENTS};

/// Called before `MPI_Init`.
pub(super) fn initialise() {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    let before = loaded_modules();
    let Some(hwloc) = before.iter().find(|module| module.name().starts_with(b"libhwloc.so")) else { return };
    let is_user = |module: &Module| is_of_program(module) && module.needed().any(|name| name == hwloc.name());
    let is_shared = is_library(hwloc.range().start) && before.iter().any(is_user);
    if !is_shared || !is_hybrid_format() || IS_DONE.swap(true, Relaxed) {
        return;
    }
    load_topology(hwloc);
    // The MPI library will use the plug-ins too, so their destructors depend on what it does.
    let all = loaded_modules();
    opaque::enter();
    for plug_in in all.iter().filter(|module| before.iter().all(|old| old.range() != module.range())) {
        give_to_library(plug_in, &all);
    }
    opaque::leave();
}

/// Loads a topology and asks for the bindings. The topology is kept, because hwloc unloads its plug-ins with the last.
fn load_topology(hwloc: &Module) {
    /// `HWLOC_TYPE_FILTER_KEEP_IMPORTANT`
    const KEEP_IMPORTANT: usize = 3;
    /// `HWLOC_CPUBIND_THREAD` and `HWLOC_MEMBIND_THREAD`
    const OF_THREAD: usize = 2;
    let call = |name: &str, given: &[usize]| {
        let function = hwloc.find(name.as_bytes())?;
        let mut arguments = [0; ARGUMENTS];
        arguments[..given.len()].copy_from_slice(given);
        // SAFETY: each caller below passes the arguments of the function that it names.
        let call = |stack| unsafe { stubs::call(function, &arguments, stack).word };
        Some(runtime_stack::call_back((&raw const arguments).addr(), call))
    };
    let succeeds = |name: &str, given: &[usize]| call(name, given).is_some_and(|result| result as i32 == 0);
    let mut topology = 0usize;
    if !succeeds("hwloc_topology_init", &[super::library::out(&mut topology)]) {
        return;
    }
    call("hwloc_topology_set_io_types_filter", &[topology, KEEP_IMPORTANT]);
    if succeeds("hwloc_topology_load", &[topology])
        && let Some(set @ 1..) = call("hwloc_bitmap_alloc", &[])
    {
        call("hwloc_get_cpubind", &[topology, set, OF_THREAD]);
        call("hwloc_get_membind", &[topology, set, super::library::out(&mut 0), OF_THREAD]);
    }
}
