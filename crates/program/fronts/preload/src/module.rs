//! Finds the loaded module that contains an address, without taking a lock.

mod link_map;

use crate::real;
use core::ffi::{CStr, c_void};
use core::sync::atomic::{AtomicUsize, Ordering};
use link_map::LinkMap;
pub(crate) use link_map::is_list_consistent;
use relive_sys::image::real_symbol::glibc_minor;

/// A loaded program or library.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Module {
    /// The file name without its directory. Empty for the main program.
    pub(crate) file: &'static [u8],
    /// The load bias, which is added to the addresses in the file.
    pub(crate) bias: usize,
    /// The first address of the module.
    pub(crate) start: usize,
    /// The first address after the module.
    pub(crate) end: usize,
}

/// The result of `_dl_find_object` (glibc 2.35), 96 bytes.
#[repr(C)]
struct Found {
    flags: u64,
    start: usize,
    end: usize,
    map: *const LinkMap,
    eh_frame: usize,
    reserved: [u64; 7],
}

fn has_find_object() -> bool {
    glibc_minor() >= 35
}

/// Does the look-ups that [`find`] needs on glibc 2.34, while no other thread can hold the loader's lock.
pub(crate) fn look_up() {
    if !has_find_object() {
        link_map::look_up();
    }
}

/// The module that holds `address`, which must be in use and so stay loaded. Takes no lock.
pub(crate) fn find(address: usize) -> Option<Module> {
    let (map, range) = if has_find_object() {
        let mut found = Found { flags: 0, start: 0, end: 0, map: core::ptr::null(), eh_frame: 0, reserved: [0; 7] };
        // SAFETY: the structure has the size that glibc writes. The caller guarantees that the module, and so its link
        // map, stays loaded.
        unsafe {
            if real::find_object(address, (&raw mut found).cast::<c_void>()) != 0 {
                return None;
            }
            (*found.map.as_ref()?, found.start..found.end)
        }
    } else {
        link_map::find(address)?
    };
    // SAFETY: the loader keeps the path as long as the module.
    let path = unsafe { CStr::from_ptr(map.path) }.to_bytes();
    let file = path.rsplit(|&b| b == b'/').next().unwrap_or(path);
    Some(Module { file, bias: map.bias, start: range.start, end: range.end })
}

static UNWINDER_START: AtomicUsize = AtomicUsize::new(0);
static UNWINDER_END: AtomicUsize = AtomicUsize::new(0);

/// Whether `pc` lies in the unwinder that an earlier [`is_unwinder`] has found.
pub(crate) fn is_known_unwinder(pc: usize) -> bool {
    let end = UNWINDER_END.load(Ordering::Acquire);
    (UNWINDER_START.load(Ordering::Relaxed)..end).contains(&pc)
}

/// Whether `pc` lies in `libgcc_s`.
pub(crate) fn is_unwinder(pc: usize) -> bool {
    if is_known_unwinder(pc) {
        return true;
    }
    let Some(found) = find(pc).filter(|found| found.file.starts_with(b"libgcc_s.")) else { return false };
    UNWINDER_START.store(found.start, Ordering::Relaxed);
    UNWINDER_END.store(found.end, Ordering::Release);
    true
}
