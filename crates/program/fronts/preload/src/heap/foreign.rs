//! Keeps the MPI library away from an allocator that replaces glibc's, such as jemalloc or `AddressSanitizer`.
//!
//! The library does not run in the replay of a self-contained trace. Its blocks would move the program's, and the replay
//! would lack the memory that the allocator has mapped for them. So from `MPI_Init` on, each reference to the allocator
//! leads to a function here, which chooses. It only jumps, so that a sanitizer's stack traces stay as they are.

use super::own::fronts;
use crate::mpi::sizes_depend_on_library;
use core::ffi::CStr;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_rt::environment::memory::heap;
use relive_rt::gate::steering::steering;
use relive_rt::state::{control, opaque};
use relive_sys::image::loaded::{Module, Symbol};
use relive_sys::linux::signal::is_own_code;

type Function = unsafe extern "C-unwind" fn(usize, usize, usize) -> usize;

/// What the library gets in place of a function.
#[derive(Clone, Copy)]
enum Other {
    /// This function of relive's heap.
    Allocates(unsafe extern "C" fn()),
    /// The same for a function that takes a block. Any caller gets it for a block of that heap.
    TakesBlock(unsafe extern "C" fn()),
    /// The definition that the allocator hides, which allocates through the functions above or not at all.
    Next,
}

macro_rules! functions {
    ($($index:literal $name:literal $other:expr,)*) => {
        const FUNCTIONS: &[(&CStr, Other, Function)] = &[$(($name, $other, choose::<$index>),)*];
    };
}

functions! {
    0 c"malloc" Other::Allocates(fronts::malloc),
    1 c"calloc" Other::Allocates(fronts::calloc),
    2 c"malloc_usable_size" Other::TakesBlock(fronts::malloc_usable_size),
    3 c"realloc" Other::TakesBlock(fronts::realloc),
    4 c"free" Other::TakesBlock(fronts::free),
    5 c"memalign" Other::Allocates(fronts::memalign),
    6 c"aligned_alloc" Other::Allocates(fronts::memalign),
    7 c"posix_memalign" Other::Allocates(fronts::posix_memalign),
    8 c"valloc" Other::Allocates(fronts::valloc),
    9 c"reallocarray" Other::Next,
    10 c"strdup" Other::Next,
    11 c"__strdup" Other::Next,
    12 c"strndup" Other::Next,
    13 c"realpath" Other::Next,
    14 c"__tls_get_addr" Other::Next,
    // The operators `new` and `delete` of C++.
    15 c"_Znwm" Other::Allocates(fronts::malloc),
    16 c"_Znam" Other::Allocates(fronts::malloc),
    17 c"_ZnwmRKSt9nothrow_t" Other::Allocates(fronts::malloc),
    18 c"_ZnamRKSt9nothrow_t" Other::Allocates(fronts::malloc),
    19 c"_ZdlPv" Other::TakesBlock(fronts::free),
    20 c"_ZdaPv" Other::TakesBlock(fronts::free),
    21 c"_ZdlPvm" Other::TakesBlock(fronts::free),
    22 c"_ZdaPvm" Other::TakesBlock(fronts::free),
}
const CALLOC: usize = 1;
const USABLE_SIZE: usize = 2;

/// For each function, the allocator's address and the library's. Both are 0 unless the allocator defines it.
static ADDRESSES: [[AtomicUsize; 2]; FUNCTIONS.len()] = [const { [const { AtomicUsize::new(0) }; 2] }; FUNCTIONS.len()];

unsafe extern "C-unwind" fn choose<const INDEX: usize>(first: usize, second: usize, third: usize) -> usize {
    let is_own_block = matches!(FUNCTIONS[INDEX].1, Other::TakesBlock(_)) && heap::owns(first as *mut u8);
    let is_other = opaque::is_on() || is_own_block || INDEX == CALLOC && sizes_depend_on_library();
    // SAFETY: both addresses are those of functions with the caller's signature, which has at most three words.
    unsafe {
        core::mem::transmute::<usize, Function>(ADDRESSES[INDEX][usize::from(is_other)].load(Relaxed))(
            first, second, third,
        )
    }
}

/// The usable size of a block that is not from relive's heap, if the program has such an allocator.
///
/// # Safety
/// The block must be live.
pub(super) unsafe fn usable_size(block: *const u8) -> Option<usize> {
    let address = ADDRESSES[USABLE_SIZE][0].load(Relaxed);
    // SAFETY: the allocator's `malloc_usable_size`, and one of its blocks.
    (address != 0).then(|| unsafe { core::mem::transmute::<usize, Function>(address)(block.addr(), 0, 0) })
}

/// The index of the module whose `malloc` replaces libc's, if the MPI library can be kept from it.
pub(super) fn allocator(modules: &[Module]) -> Option<usize> {
    let index = modules.iter().position(|module| module.find(b"malloc").is_some())?;
    let is_foreign = !modules[index].name().starts_with(b"libc.so");
    let tells_sizes = modules[index].find(b"malloc_usable_size").is_some();
    (is_foreign && tells_sizes && !control::quirks().lends_allocator_to_mpi).then_some(index)
}

/// Redirects all references to the allocator, unless that is done.
pub(crate) fn separate() {
    let modules = steering().loaded_modules();
    let Some(index) = allocator(&modules) else { return };
    if ADDRESSES[0][0].load(Relaxed) != 0 {
        return;
    }
    let replacement = |symbol: &Symbol| {
        let at = FUNCTIONS.iter().position(|function| function.0 == symbol.name)?;
        let (name, other, chooser) = FUNCTIONS[at];
        let other = match other {
            Other::Allocates(front) | Other::TakesBlock(front) => front as usize,
            Other::Next => modules[index + 1..].iter().find_map(|module| module.find(name.to_bytes()))?,
        };
        // SAFETY: the module is loaded and relocated.
        ADDRESSES[at][0].store(unsafe { symbol.function() }?, Relaxed);
        ADDRESSES[at][1].store(other, Relaxed);
        Some(chooser as usize)
    };
    let chooser = |name: &CStr, _| {
        let at = FUNCTIONS.iter().position(|function| function.0 == name)?;
        let is_first = || modules[..index].iter().all(|module| module.find(name.to_bytes()).is_none());
        (ADDRESSES[at][0].load(Relaxed) != 0 && is_first()).then(|| FUNCTIONS[at].2 as usize)
    };
    // SAFETY: each chooser leads to the function that it replaces, or to one that does the same on another heap.
    unsafe {
        modules[index].replace_symbols(replacement);
        for module in modules.iter().filter(|module| !is_own_code(module.range().start)) {
            module.rebind(chooser);
        }
    }
}
