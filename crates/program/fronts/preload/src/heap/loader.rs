//! Keeps the dynamic loader's tables off the program's heap, in a self-contained trace of an MPI rank.
//!
//! The tables grow with the number of modules, and a replay lacks the MPI library's plug-ins. A `dlopen` after
//! `MPI_Init` would therefore move all later blocks.

use super::own;
use core::ops::RangeInclusive;
use relive_rt::environment::dispatch::passthrough::with_passthrough;
use relive_rt::environment::memory::heap;
use relive_rt::gate::steering::steering;
use relive_rt::state::control;

/// The sizes of a thread's table of TLS blocks once it has grown. Outside `dlopen`, all else is a TLS block itself.
const TLS_TABLE_BYTES: RangeInclusive<usize> = 31 * TLS_ENTRY_BYTES..=256 * TLS_ENTRY_BYTES;
const TLS_ENTRY_BYTES: usize = 16;

/// Redirects the pointers through which the loader calls libc's allocator.
pub(crate) fn separate() {
    if control::quirks().lacks_hybrid_ranks {
        return;
    }
    let modules = steering().loaded_modules();
    let named = |prefix: &[u8]| modules.iter().find(|module| module.name().starts_with(prefix));
    let (Some(libc), Some(loader)) = (named(b"libc.so"), named(b"ld-linux")) else { return };
    let allocator = super::foreign::allocator(&modules).map_or(libc, |index| &modules[index]);
    // Any other allocator could not free these blocks.
    if modules.iter().find_map(|module| module.find(b"malloc")) != allocator.find(b"malloc") {
        return;
    }
    let replacements = [
        ("malloc", fronts::malloc as *const ()),
        ("calloc", fronts::calloc as _),
        ("realloc", fronts::realloc as _),
        ("free", fronts::free as _),
    ];
    for (name, new) in replacements {
        if let Some(old) = modules[0].plt_address(name.as_bytes()).or_else(|| allocator.find(name.as_bytes())) {
            // SAFETY: libc's functions lead to the same heaps, and each accepts the blocks of the other.
            unsafe {
                if control::quirks().gives_ranks_own_heap {
                    loader.replace_relocated_pointer(old, new as usize);
                } else {
                    // The table of unique symbols keeps the `free` that belongs to its block.
                    loader.replace_stored_pointer(old, new as usize);
                }
            }
        }
    }
}

mod fronts {
    use relive_sys::front;

    front!(private malloc, super::malloc);
    front!(private calloc, super::calloc);
    front!(private realloc, super::realloc);
    front!(private free, super::free);
}

unsafe extern "C" fn malloc(size: usize) -> *mut u8 {
    let is_table = steering().is_loading() || TLS_TABLE_BYTES.contains(&size) && size.is_multiple_of(TLS_ENTRY_BYTES);
    // SAFETY: any size is valid.
    unsafe { if is_table { with_passthrough(|| own::malloc(size)) } else { own::malloc(size) } }
}

unsafe extern "C" fn calloc(count: usize, size: usize) -> *mut u8 {
    // A link map, which is the program's handle, is the only block that is counted in bytes.
    let is_table = steering().is_loading() && size != 1;
    // SAFETY: any sizes are valid.
    unsafe { if is_table { with_passthrough(|| own::calloc(count, size)) } else { own::calloc(count, size) } }
}

unsafe extern "C" fn realloc(block: *mut u8, size: usize) -> *mut u8 {
    // SAFETY: the block is null or live, and the copy fits both blocks.
    with_passthrough(|| unsafe {
        if !heap::owns(block) || heap::is_unordered(block) {
            return own::realloc(block, size);
        }
        let moved = own::malloc(size);
        if !moved.is_null() {
            core::ptr::copy_nonoverlapping(block, moved, heap::usable(block).unwrap_or(0).min(size));
        }
        moved
    })
}

/// A table from before `MPI_Init` is never freed, because the recording may have outgrown it earlier than a replay.
unsafe extern "C" fn free(block: *mut u8) -> usize {
    // SAFETY: the block is null or live.
    if steering().is_loading() && !heap::is_unordered(block) { 1 } else { unsafe { own::free(block) } }
}
