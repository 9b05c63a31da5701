//! The wrappers of glibc's heap functions. Each runs the original in the recorded order, or passes the call on to
//! relive's own heap.

use super::{libc_symbol, own};
use crate::module::Module;
use core::ffi::{CStr, c_int};
use core::ptr::null_mut;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_patch::allocator::{self, Private, Wrapped};
use relive_rt::environment::memory::heap;
use relive_rt::environment::memory::malloc::tcache::Tcache;
use relive_rt::environment::memory::malloc::{self, Arenas, reserved};
use relive_sys::linux::constants::PAGE;

/// The wrapped functions, in the order of [`EXPORTED`].
#[derive(Clone, Copy)]
enum Function {
    Malloc,
    Free,
    Calloc,
    Realloc,
    AlignedAlloc,
    Memalign,
    Valloc,
    Pvalloc,
    PosixMemalign,
    UsableSize,
    Mallopt,
    Trim,
    Mallinfo,
    Mallinfo2,
    Stats,
    Info,
    ThreadExit,
}

const COUNT: usize = Function::ThreadExit as usize + 1;

const EXPORTED: [(&CStr, unsafe extern "C" fn()); COUNT - 1] = [
    (c"__libc_malloc", fronts::malloc),
    (c"__libc_free", fronts::free),
    (c"__libc_calloc", fronts::calloc),
    (c"__libc_realloc", fronts::realloc),
    (c"aligned_alloc", fronts::aligned_alloc),
    (c"__libc_memalign", fronts::memalign),
    (c"__libc_valloc", fronts::valloc),
    (c"__libc_pvalloc", fronts::pvalloc),
    (c"posix_memalign", fronts::posix_memalign),
    (c"malloc_usable_size", fronts::malloc_usable_size),
    (c"mallopt", fronts::mallopt),
    (c"malloc_trim", fronts::malloc_trim),
    (c"mallinfo", fronts::mallinfo),
    (c"mallinfo2", fronts::mallinfo2),
    (c"malloc_stats", fronts::malloc_stats),
    (c"malloc_info", fronts::malloc_info),
];

static ORIGINALS: [AtomicUsize; COUNT] = [const { AtomicUsize::new(0) }; COUNT];

mod fronts {
    use super::{Function, on_all_arenas};
    use relive_sys::front;

    front!(thread_cache malloc, super::malloc_fast, super::malloc);
    front!(thread_cache free, super::free_fast, super::free);
    front!(private calloc, super::calloc);
    front!(private realloc, super::realloc);
    front!(private aligned_alloc, super::aligned::<{ Function::AlignedAlloc as usize }>);
    front!(private memalign, super::aligned::<{ Function::Memalign as usize }>);
    front!(private valloc, super::paged::<{ Function::Valloc as usize }>);
    front!(private pvalloc, super::paged::<{ Function::Pvalloc as usize }>);
    front!(private posix_memalign, super::posix_memalign);
    front!(private malloc_usable_size, super::malloc_usable_size);
    front!(private mallopt, on_all_arenas::<{ Function::Mallopt as usize }>);
    front!(private malloc_trim, on_all_arenas::<{ Function::Trim as usize }>);
    front!(private mallinfo, on_all_arenas::<{ Function::Mallinfo as usize }>);
    front!(private mallinfo2, on_all_arenas::<{ Function::Mallinfo2 as usize }>);
    front!(private malloc_stats, on_all_arenas::<{ Function::Stats as usize }>);
    front!(private malloc_info, on_all_arenas::<{ Function::Info as usize }>);
    front!(private thread_exit, super::thread_exit);
}

/// Wraps the functions. Returns `None`, and changes nothing, if this build of glibc is not understood.
///
/// # Safety
/// Call once, at start-up.
pub(super) unsafe fn take_over(libc: Module, tunables: &[u8]) -> Option<()> {
    let symbol = |name| Some(libc_symbol(Some(libc), name)).filter(|&address| address != 0);
    let range = libc.start..libc.end;
    // SAFETY: these are libc's own functions.
    let private = unsafe { Private::find(&range, symbol(c"pthread_create")?, symbol(c"__call_tls_dtors")?)? };
    let mut functions =
        [Wrapped { function: private.thread_exit, wrapper: fronts::thread_exit as *const () as usize }; COUNT];
    for (wrapped, (name, wrapper)) in functions.iter_mut().zip(EXPORTED) {
        *wrapped = Wrapped { function: symbol(name)?, wrapper: wrapper as usize };
    }
    // SAFETY: the functions are libc's, and the process has one thread.
    let originals = unsafe { allocator::wrap(&functions)? };
    for (slot, original) in ORIGINALS.iter().zip(originals) {
        slot.store(original, Relaxed);
    }
    malloc::start(&range, &private, originals[Function::Free as usize], tunables);
    Some(())
}

/// Calls an original function. All of them take and return words, and ignore surplus arguments.
#[inline]
unsafe fn call(function: usize, [first, second, third]: [usize; 3]) -> *mut u8 {
    type Original = unsafe extern "C" fn(usize, usize, usize) -> *mut u8;
    // SAFETY: a wrapper runs only after `take_over`, and passes the program's arguments.
    unsafe { core::mem::transmute::<usize, Original>(ORIGINALS[function].load(Relaxed))(first, second, third) }
}

unsafe extern "C" fn malloc_fast(size: usize, tcache: &Tcache) -> *mut u8 {
    // SAFETY: the entry passes the calling thread's cache.
    unsafe { tcache.take(size) }
}

unsafe extern "C" fn malloc(size: usize) -> *mut u8 {
    // SAFETY: the argument is passed on.
    unsafe {
        if malloc::is_bypassed() {
            return own::malloc(size);
        }
        malloc::allocate_cached(size, || call(Function::Malloc as usize, [size, 0, 0]))
    }
}

/// Returns 0 if the slow path must run.
unsafe extern "C" fn free_fast(block: *mut u8, tcache: &Tcache) -> usize {
    // SAFETY: the entry passes the calling thread's cache, and the program's argument.
    usize::from(block.is_null() || !heap::owns(block) && unsafe { tcache.put(block) })
}

/// Returns 1, so that the return register holds the same value as after the fast path.
unsafe extern "C" fn free(block: *mut u8) -> usize {
    // SAFETY: the argument is passed on.
    unsafe {
        if heap::owns(block) {
            if !malloc::defer_free(block) {
                own::free(block);
            }
        } else if !block.is_null() {
            malloc::free(block);
        }
    }
    1
}

unsafe extern "C" fn calloc(count: usize, size: usize) -> *mut u8 {
    let bytes = count.saturating_mul(size);
    // SAFETY: the arguments are passed on.
    unsafe {
        if malloc::is_bypassed() || crate::mpi::sizes_depend_on_library() {
            return own::calloc(count, size);
        }
        reserved::take(bytes)
            .unwrap_or_else(|| malloc::allocate(bytes, 0, || call(Function::Calloc as usize, [count, size, 0])))
    }
}

unsafe extern "C" fn realloc(block: *mut u8, size: usize) -> *mut u8 {
    // SAFETY: the arguments are passed on. A copy reads no more than the old block has.
    unsafe {
        if block.is_null() {
            return malloc(size);
        }
        // A block of the MPI library moves to glibc's heap if the program resizes it, because a replay has it there.
        if heap::owns(block) && (malloc::is_bypassed() || !heap::is_from_mpi_library(block)) {
            return own::realloc(block, size);
        }
        if !malloc::is_bypassed() && !heap::owns(block) {
            return malloc::reallocate(block, size, || call(Function::Realloc as usize, [block.addr(), size, 0]));
        }
        let moved = malloc(size);
        if !moved.is_null() {
            core::ptr::copy_nonoverlapping(block, moved, size.min(malloc_usable_size(block)));
            free(block);
        }
        moved
    }
}

unsafe extern "C" fn aligned<const FUNCTION: usize>(align: usize, size: usize) -> *mut u8 {
    // SAFETY: the arguments are passed on.
    unsafe {
        if malloc::is_bypassed() {
            return own::memalign(align, size);
        }
        malloc::allocate(size, align, || call(FUNCTION, [align, size, 0]))
    }
}

unsafe extern "C" fn paged<const FUNCTION: usize>(size: usize) -> *mut u8 {
    // SAFETY: the argument is passed on.
    unsafe {
        if malloc::is_bypassed() {
            return own::pvalloc(size);
        }
        malloc::allocate(size, PAGE, || call(FUNCTION, [size, 0, 0]))
    }
}

unsafe extern "C" fn posix_memalign(result: *mut *mut u8, align: usize, size: usize) -> c_int {
    let mut error = 0;
    // SAFETY: the arguments are passed on, and a successful call has written the result.
    unsafe {
        if malloc::is_bypassed() {
            return own::posix_memalign(result, align, size);
        }
        malloc::allocate(size, align, || {
            error = call(Function::PosixMemalign as usize, [result.addr(), align, size]).addr() as c_int;
            if error == 0 { result.read() } else { null_mut() }
        });
    }
    error
}

unsafe extern "C" fn malloc_usable_size(block: *const u8) -> usize {
    // SAFETY: the argument is passed on.
    unsafe {
        if heap::owns(block) {
            return own::malloc_usable_size(block);
        }
        malloc::unordered(|| call(Function::UsableSize as usize, [block.addr(), 0, 0]).addr())
    }
}

/// The wrapper of a function that tunes, trims or describes the whole heap.
unsafe extern "C" fn on_all_arenas<const FUNCTION: usize>(first: usize, second: usize) -> usize {
    // The MPI library, which tunes the heap, does not run in every replay.
    if malloc::is_bypassed() && [Function::Mallopt as usize, Function::Trim as usize].contains(&FUNCTION) {
        return 1;
    }
    // SAFETY: the arguments are passed on. The first is the place for the result, if that is a structure.
    malloc::ordered(|| Arenas::ALL, || unsafe { call(FUNCTION, [first, second, 0]) }.addr())
}

/// Returns 0, so that the return register holds the same value in a replay.
unsafe extern "C" fn thread_exit() -> usize {
    // SAFETY: the function takes no arguments.
    malloc::thread_exits(|| _ = unsafe { call(Function::ThreadExit as usize, [0; 3]) });
    crate::last_thread::leaves_allocator();
    0
}
