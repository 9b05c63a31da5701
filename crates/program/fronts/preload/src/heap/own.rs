//! `malloc` and related functions on relive's own heap.
//!
//! They replace libc's in the replay of a trace that was recorded so, and with an unknown build of glibc. Blocks that
//! libc allocated before relive's constructor ran then stay in place. They are copied by `realloc` and never freed.

use super::libc_symbol;
use crate::module::Module;
use crate::real::{self, errno, set_errno};
use core::ffi::{CStr, c_int};
use core::ptr::null_mut;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_patch::syscalls;
use relive_rt::environment::dispatch::passthrough;
use relive_rt::environment::memory::heap;
use relive_rt::state::log;
use relive_sys::image::real_symbol::glibc_minor;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::constants::errno::{EINVAL, ENOMEM};

/// The flag bits in the size field that precedes a glibc chunk.
const FLAGS: usize = 7;
/// The flag of a chunk that has its own mapping (`IS_MMAPPED`).
const MAPPED: usize = 2;
/// The bytes of a mapped block that are not usable; see [`probe_mapped_overhead`].
static MAPPED_OVERHEAD: AtomicUsize = AtomicUsize::new(0);

const ALIASED_COUNT: usize = 7;
const OTHER_COUNT: usize = 3;

/// The functions that have a `__libc_` alias, with their replacements. Other allocators (tcmalloc, TBB) may define
/// these aliases as well as the usual names. Only libc's own definitions are patched, because half of such an allocator
/// would be left uninitialised.
fn aliased_functions() -> [(&'static CStr, usize); ALIASED_COUNT] {
    [
        (c"__libc_malloc", fronts::malloc as *const () as usize),
        (c"__libc_free", fronts::free as *const () as usize),
        (c"__libc_calloc", fronts::calloc as *const () as usize),
        (c"__libc_realloc", fronts::realloc as *const () as usize),
        (c"__libc_memalign", fronts::memalign as *const () as usize),
        (c"__libc_valloc", fronts::valloc as *const () as usize),
        (c"__libc_pvalloc", fronts::pvalloc as *const () as usize),
    ]
}

/// The functions that have no `__libc_` alias, with their replacements.
fn other_functions() -> [(&'static CStr, usize); OTHER_COUNT] {
    // Before glibc 2.38, `aligned_alloc` is an alias of `memalign`.
    let is_strict = glibc_minor() >= 38 && crate::newer::is_supported_by_trace();
    let aligned_alloc = if is_strict { fronts::aligned_alloc as *const () } else { fronts::memalign as *const () };
    [
        (c"aligned_alloc", aligned_alloc as usize),
        (c"posix_memalign", fronts::posix_memalign as *const () as usize),
        (c"malloc_usable_size", fronts::malloc_usable_size as *const () as usize),
    ]
}

/// Maximum distance between two of libc's heap functions.
const DISTANCE_BYTES_MAX: usize = 64 * 1024;

/// Patches libc's heap functions to jump to the replacements.
pub(super) fn take_over(libc: Option<Module>) {
    let own = aliased_functions();
    let first = libc_symbol(libc, own[0].0);
    if own.iter().any(|(name, _)| libc_symbol(libc, name) == 0) {
        return log::line(format_args!(
            "cannot replace the malloc of this unknown C library; heap addresses may differ in replay"
        ));
    }
    probe_mapped_overhead(libc_symbol(libc, c"malloc_usable_size"));
    let all = own.into_iter().chain(other_functions()).map(|(name, target)| (libc_symbol(libc, name), target));
    let mut near = [(0, 0); ALIASED_COUNT + OTHER_COUNT];
    let mut count = 0;
    for (slot, function) in near.iter_mut().zip(all.filter(|&(found, _)| found.abs_diff(first) < DISTANCE_BYTES_MAX)) {
        *slot = function;
        count += 1;
    }
    // SAFETY: each of these libc functions is longer than the jump, and no other thread runs them at start-up.
    unsafe { syscalls::divert(&near[..count]) };
}

/// Measures the overhead of a mapped block, which differs between versions, by showing libc's `malloc_usable_size` the
/// header of one. For such a block that function reads nothing else.
fn probe_mapped_overhead(usable_size: usize) {
    let header = [0, PAGE | MAPPED];
    // SAFETY: this is the address of `malloc_usable_size`, which has not been patched yet.
    let usable_size = unsafe { core::mem::transmute::<usize, extern "C" fn(*const usize) -> usize>(usable_size) };
    MAPPED_OVERHEAD.store(PAGE - usable_size(header.as_ptr_range().end), Ordering::Relaxed);
}

/// The jump targets for libc's patched functions.
pub(super) mod fronts {
    use relive_sys::front;

    front!(thread_cache malloc, super::malloc_fast, super::malloc);
    front!(private calloc, super::calloc);
    front!(thread_cache free, super::free_fast, super::free);
    front!(private realloc, super::realloc);
    front!(private memalign, super::memalign);
    front!(private aligned_alloc, super::aligned_alloc);
    front!(private valloc, super::valloc);
    front!(private pvalloc, super::pvalloc);
    front!(private posix_memalign, super::posix_memalign);
    front!(private malloc_usable_size, super::malloc_usable_size);
}

fn no_memory() -> *mut u8 {
    set_errno(ENOMEM);
    null_mut()
}

#[cold]
fn misuse(what: &str) -> ! {
    log::line(format_args!("{what}(): invalid pointer"));
    // SAFETY: `abort` has no preconditions.
    unsafe { real::abort() };
    unreachable!("abort does not return")
}

/// Thread-cache fast path of `malloc`. Returns null if the slow path must run.
unsafe extern "C" fn malloc_fast(size: usize, cache: &mut heap::Cache) -> *mut u8 {
    heap::allocate_cached(cache, size)
}

pub(super) unsafe extern "C" fn malloc(size: usize) -> *mut u8 {
    heap::allocate(size).map_or_else(no_memory, |block| block.address)
}

pub(super) unsafe extern "C" fn calloc(count: usize, size: usize) -> *mut u8 {
    let allocate = || count.checked_mul(size).and_then(heap::allocate);
    let block =
        if crate::mpi::sizes_depend_on_library() { passthrough::with_passthrough(allocate) } else { allocate() };
    let Some(block) = block else { return no_memory() };
    if !block.zero {
        // SAFETY: the new block has at least `count * size` bytes.
        unsafe { block.address.write_bytes(0, count * size) };
    }
    block.address
}

/// Thread-cache fast path of `free`. Returns 0 if the slow path must run.
unsafe extern "C" fn free_fast(pointer: *mut u8, cache: &mut heap::Cache) -> usize {
    // SAFETY: the pointer is null or a live allocation of the program.
    usize::from(pointer.is_null() || unsafe { heap::free_cached(cache, pointer) })
}

/// Returns 1, so that the return register holds the same value as after the fast path.
pub(super) unsafe extern "C" fn free(pointer: *mut u8) -> usize {
    // SAFETY: the pointer is a live block that the program passed.
    if heap::owns(pointer) && unsafe { heap::free(pointer) }.is_err() {
        misuse("free");
    }
    1
}

pub(super) unsafe extern "C" fn realloc(pointer: *mut u8, size: usize) -> *mut u8 {
    // SAFETY: the pointer is null or a live allocation of the program.
    unsafe {
        if pointer.is_null() {
            return malloc(size);
        }
        if size == 0 {
            free(pointer);
            return null_mut();
        }
        if !heap::owns(pointer) {
            let new = malloc(size);
            if !new.is_null() {
                core::ptr::copy_nonoverlapping(pointer, new, size.min(libc_usable_size(pointer)));
            }
            return new;
        }
        match heap::reallocate(pointer, size) {
            Ok(Some(moved)) => moved,
            Ok(None) => no_memory(),
            Err(_) => misuse("realloc"),
        }
    }
}

/// Returns the usable size of a block that libc has allocated, or an allocator in its place.
unsafe fn libc_usable_size(pointer: *const u8) -> usize {
    // SAFETY: the block is live.
    if let Some(bytes) = unsafe { super::foreign::usable_size(pointer) } {
        return bytes;
    }
    // SAFETY: each glibc block is preceded by its size field, which includes the header.
    let word = unsafe { pointer.cast::<usize>().sub(1).read() };
    let taken = if word & MAPPED == 0 { size_of::<usize>() } else { MAPPED_OVERHEAD.load(Ordering::Relaxed) };
    (word & !FLAGS) - taken
}

pub(super) unsafe extern "C" fn memalign(align: usize, size: usize) -> *mut u8 {
    let Some(align) = align.checked_next_power_of_two() else {
        set_errno(EINVAL);
        return null_mut();
    };
    heap::allocate_aligned(size, align).map_or_else(no_memory, |block| block.address)
}

unsafe extern "C" fn aligned_alloc(align: usize, size: usize) -> *mut u8 {
    if !align.is_power_of_two() {
        set_errno(EINVAL);
        return null_mut();
    }
    heap::allocate_aligned(size, align).map_or_else(no_memory, |block| block.address)
}

unsafe extern "C" fn valloc(size: usize) -> *mut u8 {
    // SAFETY: `memalign` has the same contract as this function.
    unsafe { memalign(PAGE, size) }
}

pub(super) unsafe extern "C" fn pvalloc(size: usize) -> *mut u8 {
    match size.checked_next_multiple_of(PAGE) {
        // SAFETY: `memalign` has the same contract as this function.
        Some(size) => unsafe { memalign(PAGE, size) },
        None => no_memory(),
    }
}

pub(super) unsafe extern "C" fn posix_memalign(result: *mut *mut u8, align: usize, size: usize) -> c_int {
    if !align.is_power_of_two() || align < size_of::<usize>() {
        return EINVAL;
    }
    let before = errno();
    let Some(block) = heap::allocate_aligned(size, align) else {
        set_errno(before);
        return ENOMEM;
    };
    // SAFETY: the program passed a valid output pointer.
    unsafe { result.write(block.address) };
    0
}

pub(super) unsafe extern "C" fn malloc_usable_size(pointer: *const u8) -> usize {
    // SAFETY: the pointer is null or a live allocation of the program.
    unsafe {
        if pointer.is_null() {
            0
        } else if heap::owns(pointer) {
            heap::usable(pointer).unwrap_or_else(|_| misuse("malloc_usable_size"))
        } else {
            libc_usable_size(pointer)
        }
    }
}
