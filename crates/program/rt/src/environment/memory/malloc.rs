//! Runs glibc's own allocator, so that a heap error has the same effect as in a native run.
//!
//! The allocator's results depend only on the order of the calls on each arena. So a call that the thread's cache can
//! serve is no event ([`tcache`]), and any other is an event on the arenas that it may touch (`arenas`).
//!
//! Blocks that a native run would not allocate, or that only one of recording and replay does, come from relive's own
//! [`heap`].

mod arenas;
mod chunk;
pub mod reserved;
pub mod tcache;

use super::heap;
use crate::gate::operation::{Action, are_accesses_wanted};
use crate::scheduler::has_option;
use crate::state::opaque;
use crate::state::thread::{self, Thread};
pub use arenas::Arenas;
pub(super) use arenas::HEAP_BYTES;
use core::cell::Cell;
use core::ops::Range;
use core::ptr::null_mut;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use core::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize, compiler_fence};
use relive_heap::Cache;
use relive_patch::allocator::Private;
use relive_sys::abi::tls;
use relive_sys::linux::syscall::number::OPENAT;
use relive_trace::control::scheduler::option;
use reserved::Reserved;
use tcache::Tcache;

/// What start-up has found out about glibc. Nothing changes it later.
struct Glibc {
    start: AtomicUsize,
    end: AtomicUsize,
    /// The original `free`, or 0 if the program uses relive's own heap.
    free: AtomicUsize,
    tcache: AtomicIsize,
    thread_arena: AtomicIsize,
    has_tuned_tcache: AtomicBool,
    has_huge_heaps: AtomicBool,
}

static GLIBC: Glibc = Glibc {
    start: AtomicUsize::new(0),
    end: AtomicUsize::new(0),
    free: AtomicUsize::new(0),
    tcache: AtomicIsize::new(0),
    thread_arena: AtomicIsize::new(0),
    has_tuned_tcache: AtomicBool::new(false),
    has_huge_heaps: AtomicBool::new(false),
};

impl Glibc {
    fn contains(&self, address: usize) -> bool {
        (self.start.load(Relaxed)..self.end.load(Relaxed)).contains(&address)
    }
}

/// Reads the calling thread's copy of one of glibc's two thread-local pointers.
fn thread_local(offset: &AtomicIsize) -> usize {
    // SAFETY: glibc's own code reads this word.
    unsafe { (tls::thread_pointer().wrapping_add_signed(offset.load(Relaxed)) as *const usize).read() }
}

/// A thread's state for glibc's allocator.
#[derive(Debug)]
pub struct Malloc {
    tcache: Cell<Option<Tcache>>,
    /// The arenas that the thread has locked, while it is inside the allocator.
    inside: Cell<Option<Arenas>>,
    /// The thread allocates for the runtime; see [`on_own_heap`].
    uses_own_heap: Cell<bool>,
    reserved: Reserved,
}

impl Malloc {
    pub(crate) const NEW: Self = Self {
        tcache: Cell::new(None),
        inside: Cell::new(None),
        uses_own_heap: Cell::new(false),
        reserved: Reserved::NONE,
    };

    /// Whether the thread is running glibc's allocator.
    pub fn is_inside(&self) -> bool {
        self.inside.get().is_some()
    }

    /// Whether the thread is inside the allocator, and has taken an event for that.
    pub fn holds_arenas(&self) -> bool {
        self.inside.get().is_some_and(|arenas| arenas != Arenas::NONE)
    }

    /// Whether a system call must fail without a record. The first thread that shrinks a heap opens
    /// `/proc/sys/vm/overcommit_memory` for all arenas, and no event says which thread that is.
    #[inline]
    pub(crate) fn hides_call(&self, number: usize) -> bool {
        number == OPENAT && self.holds_arenas() && self.inside.get() != Some(Arenas::ALL)
    }
}

/// Called at start-up, once the allocator's functions have their wrappers. `tunables` is the value of `GLIBC_TUNABLES`.
pub fn start(libc: &Range<usize>, private: &Private, free: usize, tunables: &[u8]) {
    let is_tuned = |name: &[u8]| tunables.windows(name.len()).any(|text| text == name);
    GLIBC.start.store(libc.start, Relaxed);
    GLIBC.end.store(libc.end, Relaxed);
    GLIBC.free.store(free, Relaxed);
    GLIBC.tcache.store(private.tcache, Relaxed);
    GLIBC.thread_arena.store(private.thread_arena, Relaxed);
    GLIBC.has_tuned_tcache.store(is_tuned(b"malloc.tcache"), Relaxed);
    GLIBC.has_huge_heaps.store(is_tuned(b"malloc.hugetlb"), Relaxed);
}

/// Whether the program's heap is glibc's.
#[inline]
pub fn is_used() -> bool {
    GLIBC.free.load(Relaxed) != 0
}

/// Whether the calling thread must allocate from relive's own heap now.
#[inline]
pub fn is_bypassed() -> bool {
    caller().map_or_else(opaque::is_on, |thread| thread.passthrough.get() || thread.malloc.uses_own_heap.get())
}

/// Runs libc functions that only the runtime needs, and keeps their blocks out of the program's heap.
pub fn on_own_heap(operation: impl FnOnce()) {
    let Some(thread) = thread::current_if_known() else { return operation() };
    let before = thread.malloc.uses_own_heap.replace(true);
    heap::close_fast_path();
    operation();
    thread::current().malloc.uses_own_heap.set(before);
}

/// The calling thread, unless it is unknown or the allocator is calling itself.
#[inline]
fn caller() -> Option<&'static Thread> {
    thread::current_if_known().filter(|thread| !thread.malloc.is_inside())
}

/// Enters the allocator, as an event on `arenas` if the process has had threads. Returns whether [`leave`] must follow.
#[inline(always)]
pub fn enter(arenas: impl FnOnce() -> Arenas) -> bool {
    let Some(thread) = caller().filter(|thread| is_used() && !thread.passthrough.get()) else { return false };
    let locked = if arenas::are_ordered(thread) { arenas() } else { Arenas::NONE };
    if locked != Arenas::NONE {
        locked.lock();
    }
    thread::current().malloc.inside.set(Some(locked));
    compiler_fence(SeqCst);
    true
}

/// Leaves the allocator, if the calling thread is inside. Returns whether it was.
#[inline(always)]
pub fn leave() -> bool {
    Action::LeavesAllocator.report();
    leave_after_fork()
}

/// Like [`leave`], without a call of the race detector, which does not know a fork child yet.
#[inline(always)]
pub fn leave_after_fork() -> bool {
    let Some(locked) = thread::current_if_known().and_then(|thread| thread.malloc.inside.get()) else { return false };
    if locked != Arenas::NONE {
        locked.unlock();
    }
    compiler_fence(SeqCst);
    thread::current().malloc.inside.set(None);
    true
}

/// Runs one of the allocator's functions between [`enter`] and [`leave`].
#[inline(always)]
pub fn ordered<R>(arenas: impl FnOnce() -> Arenas, function: impl FnOnce() -> R) -> R {
    let has_entered = enter(arenas);
    let result = function();
    if has_entered {
        leave();
    }
    result
}

/// Runs one of the allocator's functions that touches no arena.
pub fn unordered<R>(function: impl FnOnce() -> R) -> R {
    ordered(|| Arenas::NONE, function)
}

/// The calling thread's cache, once its layout is known. Opens the fast path if nothing needs to see the calls.
#[inline(always)]
fn known_tcache() -> Option<Tcache> {
    let thread = caller()?;
    let tcache = thread.malloc.tcache.get()?;
    let are_calls_wanted = are_accesses_wanted() || has_option(option::POISONS | option::INSPECTS);
    if !are_calls_wanted && !thread.defers_frees.get() && !thread.malloc.uses_own_heap.get() {
        // SAFETY: the cell is not written while this reference exists.
        let stored = unsafe { &*thread.malloc.tcache.as_ptr() }.as_ref()?;
        tls::set::<{ tls::THREAD_CACHE }>(core::ptr::from_ref(stored).addr());
    }
    Some(tcache)
}

/// `malloc`, of which `function` runs the original.
#[inline(always)]
pub fn allocate_cached(size: usize, function: impl FnOnce() -> *mut u8) -> *mut u8 {
    // The race detector closes the fast path, and must not cause an event by that.
    // SAFETY: the cache is the calling thread's.
    let cached = known_tcache().map_or(null_mut(), |tcache| unsafe { tcache.take(size) });
    if cached.is_null() { allocate(size, 0, function) } else { report_allocated(cached, size) }
}

/// Runs an original function that allocates `size` bytes with this alignment.
#[inline(always)]
pub fn allocate(size: usize, align: usize, function: impl FnOnce() -> *mut u8) -> *mut u8 {
    report_allocated(ordered(|| Arenas::to_allocate(size.saturating_add(align)), function), size)
}

/// `realloc` of a block of glibc, of which `function` runs the original.
///
/// # Safety
/// As for `realloc`; `block` must not be null.
#[inline(always)]
pub unsafe fn reallocate(block: *mut u8, size: usize, function: impl FnOnce() -> *mut u8) -> *mut u8 {
    // Another thread may get the old block before this one has learnt whether it moved.
    report_freed(block);
    // SAFETY: guaranteed by the caller.
    let moved = ordered(|| unsafe { Arenas::of_block(block) }.and(Arenas::to_allocate(size)), function);
    let has_failed = moved.is_null() && size != 0;
    report_allocated(if has_failed { block } else { moved }, size);
    moved
}

/// `free` of a block of glibc.
///
/// # Safety
/// As for `free`; `block` must not be null.
#[inline(always)]
pub unsafe fn free(block: *mut u8) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        // A replay may lack the MPI library, so that must not change the program's heap.
        if opaque::is_on() || defer_free(block) {
            return;
        }
        report_freed(block);
        if caller().is_some() && has_option(option::POISONS) {
            chunk::poison(block);
        }
        release(block);
    }
}

#[inline(always)]
unsafe fn release(block: *mut u8) {
    // SAFETY: `start` was given the original `free`, and the caller passes its argument.
    unsafe {
        let original = core::mem::transmute::<usize, unsafe extern "C" fn(*mut u8)>(GLIBC.free.load(Relaxed));
        match known_tcache() {
            Some(tcache) if tcache.put(block) => {}
            Some(_) => ordered(|| Arenas::of_block(block), || original(block)),
            None if caller().is_none() => original(block),
            None => release_and_observe(block, original),
        }
    }
}

/// Frees a block with the `original` function, and tries to learn the layout of the thread's cache from that.
#[cold]
unsafe fn release_and_observe(block: *mut u8, original: unsafe extern "C" fn(*mut u8)) {
    // SAFETY: the caller passes the argument of `free`.
    unsafe {
        // `free` may create the cache, in the thread's own arena.
        let arenas = || Arenas::of_block(block).and(Arenas::to_allocate(0));
        let found = ordered(arenas, || Tcache::observe(block, || original(block)));
        thread::current().malloc.tcache.set(found);
    }
}

/// Sets a block of either heap aside if the calling thread may take no event now. Returns whether it has.
///
/// # Safety
/// As for `free`; `block` must not be null.
#[inline(always)]
pub unsafe fn defer_free(block: *mut u8) -> bool {
    let Some(thread) = caller() else { return false };
    if thread.malloc.reserved.take_back(block) {
        return true;
    }
    if !thread.defers_frees.get() && !thread.passthrough.get() || heap::is_unordered(block) {
        return false;
    }
    // SAFETY: the cache is null or the thread's own, and the caller gives up the block. Without a cache it is leaked.
    unsafe {
        if let Some(cache) = thread.heap.get().as_mut() {
            cache.set_aside(block);
        }
    }
    true
}

/// Frees the blocks that [`defer_free`] has left in `cache`.
///
/// # Safety
/// The cache must be null, the calling thread's, or that of a thread that is gone.
pub(super) unsafe fn free_deferred(cache: *mut Cache) {
    if caller().is_none_or(|thread| thread.defers_frees.get()) {
        return;
    }
    // SAFETY: guaranteed by the caller. Each block was passed to `free`.
    unsafe {
        while let Some(block) = cache.as_mut().and_then(Cache::take_set_aside) {
            if heap::owns(block) {
                heap::free_unreported(block);
            } else {
                release(block);
            }
        }
    }
}

/// Runs the original `function`, with which an exiting thread gives up its cache and its arena.
pub fn thread_exits(function: impl FnOnce()) {
    let Some(thread) = caller() else { return function() };
    thread.malloc.tcache.set(None);
    heap::close_fast_path();
    if thread_local(&GLIBC.thread_arena) == 0 {
        function();
    } else {
        ordered(|| Arenas::ALL, function);
    }
    // A detached thread goes on to free its thread-local variables under one of libc's locks.
    heap::set_defer_frees(true);
}

#[inline(always)]
fn report_allocated(block: *mut u8, size: usize) -> *mut u8 {
    if are_accesses_wanted() && !block.is_null() && caller().is_some() {
        // SAFETY: glibc has returned the block.
        Action::Allocates(block.addr(), unsafe { chunk::usable_bytes(block) }, size).report();
    }
    block
}

#[inline(always)]
fn report_freed(block: *mut u8) {
    if caller().is_some() && (are_accesses_wanted() || has_option(option::INSPECTS)) {
        // SAFETY: glibc is about to read the same header.
        Action::Frees(block.addr(), unsafe { chunk::usable_bytes(block) }).report();
    }
}
