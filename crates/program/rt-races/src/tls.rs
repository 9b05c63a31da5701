//! Finds each library's thread-local storage, as an offset below the thread pointer.
//!
//! glibc places the TLS of the program and of all initially loaded libraries in one static block. The order depends on
//! what was requested when, and only the loader knows it. Libraries loaded later keep their TLS in heap blocks.
//!
//! The loader is queried before the first thread is created, because at exit its lock may be held or the loader may be gone.

use alloc::vec::Vec;
use core::ffi::{c_int, c_void};
use core::ops::Range;
use relive_rt::state::level;
use relive_sys::image::real_symbol::next_symbol;
use relive_sys::sync::lock::Lock;

/// A code segment, and how far below the thread pointer its library's TLS begins.
type TlsOffset = (Range<u64>, u64);

/// The loader's answers. Never held at a fork: its readers are inside the detector.
static TLS_OFFSETS: Lock<Vec<TlsOffset>> = Lock::new(Vec::new());

/// `struct dl_phdr_info`.
#[repr(C)]
struct Image {
    bias: u64,
    name: *const u8,
    headers: *const Header,
    count: u16,
    added: u64,
    removed: u64,
    module: u64,
    /// `dlpi_tls_data`: the module's TLS block in the calling thread.
    storage: u64,
}

/// `Elf64_Phdr`.
#[repr(C)]
struct Header {
    kind: u32,
    flags: u32,
    offset: u64,
    address: u64,
    physical: u64,
    in_file: u64,
    in_memory: u64,
    align: u64,
}

const LOAD: u32 = 1;
const EXECUTE: u32 = 1;

type Visit = unsafe extern "C" fn(*const Image, usize, *mut c_void) -> c_int;

/// Queries the loader. Called in the only thread, whose thread pointer is `pointer`.
pub(super) fn look_up(pointer: u64) {
    /// The loader calls back with the program's thread pointer, with which the runtime must not allocate.
    const IMAGES_MAX: usize = 4096;
    let name = c"dl_iterate_phdr";
    let iterate = if level::is_syscall_level() { crate::libc::address(name) as usize } else { next_symbol(name, None) };
    if iterate == 0 {
        return;
    }
    let mut found: (u64, Vec<TlsOffset>) = (pointer, Vec::with_capacity(IMAGES_MAX));
    // SAFETY: this is the real `dl_iterate_phdr`, not its interceptor. Nothing is ordered yet and no other thread
    // exists.
    unsafe {
        let iterate: unsafe extern "C" fn(Visit, *mut c_void) -> c_int = core::mem::transmute(iterate);
        level::with_program_thread_pointer(|| iterate(visit, (&raw mut found).cast()));
    }
    *TLS_OFFSETS.lock() = found.1;
}

unsafe extern "C" fn visit(image: *const Image, bytes: usize, found: *mut c_void) -> c_int {
    if bytes < size_of::<Image>() {
        return 0;
    }
    // SAFETY: the loader passes a valid `dl_phdr_info` of the stated size, with its headers, and the pointer that
    // `look_up` gave it.
    unsafe {
        let ((pointer, known), image) = (&mut *found.cast::<(u64, Vec<TlsOffset>)>(), &*image);
        let headers = core::slice::from_raw_parts(image.headers, image.count.into());
        let below = pointer.checked_sub(image.storage).filter(|&below| image.storage != 0 && below > 0);
        let code = headers.iter().filter(|header| header.kind == LOAD && header.flags & EXECUTE != 0);
        let placed = |header: &Header| {
            let start = image.bias.wrapping_add(header.address);
            start..start.wrapping_add(header.in_memory)
        };
        let offsets = below.into_iter().flat_map(|below| code.clone().map(move |header| (placed(header), below)));
        known.extend(offsets.take(known.capacity() - known.len()));
    }
    0
}

/// The size of the static TLS of all libraries, which ends at the thread pointer.
pub(super) fn static_bytes() -> u64 {
    TLS_OFFSETS.lock().iter().map(|&(_, below)| below).max().unwrap_or(0)
}

/// The offset below the thread pointer of the TLS of the library whose code overlaps `mapped`. Returns 0 if the library
/// has no static TLS. All code mappings of one library give the same answer.
pub(super) fn offset_for_code(mapped: &Range<u64>) -> u64 {
    let known = TLS_OFFSETS.lock();
    let of = known.iter().find(|(code, _)| code.start < mapped.end && mapped.start < code.end);
    of.map_or(0, |&(_, below)| below)
}
