//! Finds the module at an address on glibc 2.34, which has no `_dl_find_object`.
//!
//! `dl_iterate_phdr` and `dladdr` take locks that a thread may hold while it waits for its turn in a replay, and that a
//! fork child may inherit locked. So this walks the list that the loader keeps for debuggers, without a lock. Another
//! thread may unload a module meanwhile, so the kernel reads the memory: a stale pointer then gives an error and not a
//! fault.

use crate::real::Real;
use core::ffi::c_char;
use core::mem::MaybeUninit;
use core::ops::Range;
use relive_rt::state::control;
use relive_sys::image::loaded::Segment;
use relive_sys::linux::constants::{AT_PHDR, AT_PHNUM, PAGE, PT_LOAD};
use relive_sys::linux::syscall::number::PROCESS_VM_READV;
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::timeout::Timeout;

/// The public head of the dynamic linker's `struct link_map`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct LinkMap {
    pub(super) bias: usize,
    pub(super) path: *const c_char,
    dynamic: usize,
    next: usize,
    previous: usize,
}

/// `struct r_debug`, whose second word points to the program's link map, and whose fourth is `r_state`.
static DEBUG: Real = Real::new(c"_r_debug", None);
crate::real::in_time!(DEBUG);

/// Whether the loader is neither adding nor removing modules.
pub(crate) fn is_list_consistent() -> bool {
    const RT_CONSISTENT: u32 = 0;
    // SAFETY: the loader's `_r_debug` stays for the life of the process.
    unsafe { (DEBUG.address() as *const usize).add(3).cast::<u32>().read_volatile() == RT_CONSISTENT }
}

unsafe extern "C" {
    safe fn getauxval(kind: usize) -> usize;
}

pub(super) fn look_up() {
    DEBUG.address();
}

/// The link map and the addresses of the module that holds `address`.
pub(super) fn find(address: usize) -> Option<(LinkMap, Range<usize>)> {
    /// Maximum number of attempts. A list that changes during all of them is considered corrupt. The address then
    /// belongs to no module, and the expiry is counted.
    const WALKS_MAX: usize = 100;
    // SAFETY: the loader's `_r_debug`; the program, its link map and its program headers stay for the life of the
    // process.
    let (first, segments) = unsafe {
        let segments = core::slice::from_raw_parts(getauxval(AT_PHDR) as *const Segment, getauxval(AT_PHNUM));
        ((DEBUG.address() as *const *const LinkMap).add(1).read(), segments)
    };
    // SAFETY: as above.
    let program = || unsafe { first.read_volatile() };
    let range = loaded_range(program().bias, segments);
    if range.contains(&address) {
        return Some((program(), range));
    }
    let reader = Reader { tid: syscall::gettid() as usize };
    'walk: for _ in 0..WALKS_MAX {
        let (mut previous, mut next) = (first.addr(), program().next);
        while next != 0 {
            let Some(map) = reader.read::<LinkMap>(next).filter(|map| map.previous == previous) else { continue 'walk };
            if map.bias <= address
                && let Some(range) = reader.library_range(map.bias).filter(|range| range.contains(&address))
            {
                return Some((map, range));
            }
            (previous, next) = (next, map.next);
        }
        return None;
    }
    control::expired(Timeout::LinkMap);
    None
}

fn loaded_range(bias: usize, segments: &[Segment]) -> Range<usize> {
    let loads = || segments.iter().filter(|segment| segment.kind == PT_LOAD);
    let start = loads().map(|segment| segment.address & !(PAGE - 1)).min().unwrap_or(0);
    let end = loads().map(|segment| segment.address.wrapping_add(segment.bytes)).max().unwrap_or(0);
    bias.wrapping_add(start)..bias.wrapping_add(end)
}

/// Reads this process's memory through the kernel.
struct Reader {
    tid: usize,
}

impl Reader {
    /// `T` must be valid for any bytes, as the types in this file are.
    fn read<T: Copy>(&self, address: usize) -> Option<T> {
        let mut value = MaybeUninit::<T>::uninit();
        let [to, from] = [[value.as_mut_ptr() as usize, size_of::<T>()], [address, size_of::<T>()]];
        // SAFETY: the kernel writes at most the value, which is used only if all of it was written.
        unsafe {
            let count = syscall6(PROCESS_VM_READV, self.tid, to.as_ptr() as usize, 1, from.as_ptr() as usize, 1, 0);
            (count == size_of::<T>() as isize).then(|| value.assume_init())
        }
    }

    /// The addresses of a library. Linkers put its ELF header at offset 0, and the program headers right after that.
    fn library_range(&self, bias: usize) -> Option<Range<usize>> {
        /// `Elf64_Ehdr` and the first program headers, which include those of type `PT_LOAD`.
        #[derive(Clone, Copy)]
        #[repr(C)]
        struct Headers {
            magic: [u8; 4],
            unused: [u8; 52],
            count: u16,
            sections: [u16; 3],
            segments: [Segment; 16],
        }
        let headers = self.read::<Headers>(bias).filter(|headers| &headers.magic == b"\x7FELF")?;
        Some(loaded_range(bias, &headers.segments[..headers.segments.len().min(headers.count.into())]))
    }
}
