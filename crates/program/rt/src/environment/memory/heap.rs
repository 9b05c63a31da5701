//! relive's own heap, built on `relive-heap`. Threads use the heap's shared state in the recorded order.
//!
//! It holds the blocks that must stay out of glibc's heap ([`malloc`]). In traces before format 17 it holds all blocks.

use super::malloc;
use super::thread_stacks::Stacks;
use crate::environment::memory;
use crate::environment::ordering::ordered_lock::{self, Ordered};
use crate::gate::operation::{Action, are_accesses_wanted};
use crate::state::object_clock::Internal;
use crate::state::{arena, opaque, thread};
use relive_heap::{Block, Central, InvalidPointer, PageSource, RANGE, Shared};
use relive_sys::abi::tls;
use relive_sys::linux::constants::{MADV_DONTNEED, MADV_NOHUGEPAGE, READ_WRITE};
use relive_sys::linux::syscall::number::{MADVISE, MMAP, MREMAP};
use relive_sys::linux::syscall::syscall6;
use relive_sys::sync::lock::Lock;

/// `MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_FIXED_NOREPLACE`
const FRESH: usize = 2 | 0x20 | 0x4000 | 0x10_0000;
/// `MREMAP_MAYMOVE | MREMAP_FIXED | MREMAP_DONTUNMAP`
const MOVE: usize = 1 | 2 | 4;

/// The heap state that all threads share.
#[derive(Debug)]
pub(crate) struct SharedHeap {
    pub(crate) central: Central,
    pub(crate) stacks: Stacks,
}

static SHARED_HEAP: Ordered<SharedHeap> =
    Ordered::new(Internal::Heap, SharedHeap { central: Central::new(START..PASSTHROUGH_START), stacks: Stacks::new() });

/// The heap for libc's allocations in passthrough mode. Their number may depend on other threads, so they use a
/// separate address range and are not ordered.
static PASSTHROUGH: Lock<Central> = Lock::new(Central::new(PASSTHROUGH_START..LIBRARY_START));
/// As far from the main heap as the thread stacks are, modulo 64 GiB.
const PASSTHROUGH_START: usize = RANGE.end - (1 << 40) + (28 << 30);

/// The heap of the MPI library ([`opaque`]). The replay of a self-contained trace does not run the library, so
/// the library must neither allocate from the program's heap nor free into it.
static LIBRARY: Lock<Central> = Lock::new(Central::new(LIBRARY_START..RANGE.end));
const LIBRARY_START: usize = PASSTHROUGH_START + (512 << 30);

/// The race detector distinguishes addresses by their low 36 bits. Starting here keeps the heap clear of programs that
/// are not position-independent, and of mappings with 32-bit addresses.
const START: usize = RANGE.start + (2 << 30);

/// Whether a block is from one of the heaps whose order is not recorded.
pub fn is_unordered(pointer: *const u8) -> bool {
    (PASSTHROUGH_START..RANGE.end).contains(&pointer.addr())
}

/// Whether the MPI library allocated a block.
pub fn is_from_mpi_library(pointer: *const u8) -> bool {
    pointer.addr() >= LIBRARY_START
}

/// Maps zeros over the first blocks of the MPI library, for the replay of a self-contained trace. Open MPI's Fortran
/// binding reads flags of the objects that handles point to, and for zeros does what it does for the usual object.
pub fn map_library_placeholder() {
    const BYTES: usize = 1 << 30;
    map_placeholder(LIBRARY_START, BYTES);
}

/// Maps zeroed memory where the MPI library had memory in the recording. Fails if any of it is mapped.
pub fn map_placeholder(address: usize, bytes: usize) -> bool {
    // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
    unsafe { syscall6(MMAP, address, bytes, READ_WRITE, FRESH, usize::MAX, 0) == address as isize }
}

/// Gets the heap's memory from the kernel, as if the program had asked for it.
struct System;

/// Maps zeroed memory at `address` on the program's behalf. This is an event, and its result is recorded.
pub(crate) fn map(address: usize, bytes: usize) -> bool {
    // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
    unsafe {
        crate::environment::dispatch::call(MMAP, [address, bytes, READ_WRITE, FRESH, usize::MAX, 0]) == address as isize
    }
}

pub(crate) fn advise(address: usize, bytes: usize, advice: usize) -> bool {
    // SAFETY: either the range is no longer in use, or the advice does not change its contents.
    unsafe { syscall6(MADVISE, address, bytes, advice, 0, 0, 0) == 0 }
}

/// Makes a range read as zero.
pub(crate) fn discard(address: usize, bytes: usize) {
    if !advise(address, bytes, MADV_DONTNEED) {
        // `madvise` fails for locked memory, for example.
        // SAFETY: the range is mapped and not in use.
        unsafe { core::ptr::write_bytes(address as *mut u8, 0, bytes) };
    }
}

impl PageSource for System {
    fn map(&mut self, address: usize, bytes: usize) -> bool {
        if address >= PASSTHROUGH_START {
            // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
            return unsafe { syscall6(MMAP, address, bytes, READ_WRITE, FRESH, usize::MAX, 0) == address as isize };
        }
        let mapped = map(address, bytes);
        if mapped && address == START {
            // With huge pages, a small program would use two megabytes for each of the first addresses that it touches.
            advise(address, bytes, MADV_NOHUGEPAGE);
        }
        mapped
    }

    fn discard(&mut self, address: usize, bytes: usize) {
        discard(address, bytes);
    }

    fn relocate(&mut self, from: usize, to: usize, bytes: usize) {
        // SAFETY: both ranges are allocated blocks; only their pages move, and the source stays mapped.
        let moved = unsafe { syscall6(MREMAP, from, bytes, bytes, MOVE, to, 0) };
        if moved != to as isize {
            // SAFETY: as above.
            unsafe { core::ptr::copy_nonoverlapping(from as *const u8, to as *mut u8, bytes) };
            discard(from, bytes);
        }
    }
}

/// Runs `operation` on the shared heap state, as an event.
pub(crate) fn with<R>(operation: impl FnOnce(&mut SharedHeap) -> R) -> R {
    SHARED_HEAP.with(operation)
}

/// Locks the heaps and the address space for a fork, as one event. The child must find them consistent, and in the
/// state that the recorded order implies.
pub(crate) fn lock_for_fork() -> impl Sized {
    (ordered_lock::hold_both(&SHARED_HEAP, memory::shared()), PASSTHROUGH.lock(), LIBRARY.lock())
}

/// Releases the locks in a fork child.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub(crate) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe {
        SHARED_HEAP.reset_after_fork();
        PASSTHROUGH.reset_after_fork();
        LIBRARY.reset_after_fork();
    }
    SHARED_HEAP.lock_unordered().stacks.forget_retired();
}

/// Access to one of the two heaps whose order is not recorded.
struct UnorderedAccess(&'static Lock<Central>);

impl UnorderedAccess {
    /// The unordered heap that the calling thread must allocate from now, if any.
    #[inline]
    fn of_thread() -> Option<Self> {
        match thread::current_if_known() {
            Some(thread) => thread.passthrough.get().then_some(Self(&PASSTHROUGH)),
            None => opaque::is_on().then_some(Self(&LIBRARY)),
        }
    }

    fn of_block(pointer: *const u8) -> Self {
        Self(if is_from_mpi_library(pointer) { &LIBRARY } else { &PASSTHROUGH })
    }
}

impl Shared for UnorderedAccess {
    fn with<R>(&mut self, operation: impl FnOnce(&mut Central, &mut dyn PageSource) -> R) -> R {
        operation(&mut self.0.lock(), &mut System)
    }
}

struct OrderedAccess;

impl Shared for OrderedAccess {
    fn with<R>(&mut self, operation: impl FnOnce(&mut Central, &mut dyn PageSource) -> R) -> R {
        with(|shared| operation(&mut shared.central, &mut System))
    }
}

/// The calling thread's cache.
///
/// # Safety
/// The reference must be used for one operation of the heap, which a signal handler must not enter again.
#[inline]
unsafe fn cache() -> Option<&'static mut Cache> {
    let thread = thread::current_if_known()?;
    if thread.heap.get().is_null() {
        thread.heap.set(first_cache());
    }
    if !malloc::is_used() && !are_accesses_wanted() && !thread.defers_frees.get() && !thread.passthrough.get() {
        tls::set::<{ tls::THREAD_CACHE }>(thread.heap.get().addr());
    }
    // SAFETY: the pointer is null or refers to this thread's own cache.
    unsafe { thread.heap.get().as_mut() }
}

/// Closes the calling thread's thread-cache fast path, so that its next heap operation checks the thread's mode.
pub(crate) fn close_fast_path() {
    tls::set::<{ tls::THREAD_CACHE }>(0);
}

#[cold]
#[inline(never)]
fn first_cache() -> *mut Cache {
    with(fresh_cache)
}

/// An unowned thread cache, or null if memory is exhausted.
pub(crate) fn fresh_cache(shared: &mut SharedHeap) -> *mut Cache {
    if let Some(left) = shared.central.take_cache() {
        return left;
    }
    let Some(block) = arena::allocate(size_of::<Cache>()) else { return core::ptr::null_mut() };
    let fresh = block.cast::<Cache>();
    // SAFETY: the block was just allocated with this size.
    unsafe { fresh.write(Cache::new()) };
    fresh
}

/// Makes the cache of an exited thread available to the next thread that starts.
pub(crate) fn release_cache(cache: *mut Cache) {
    // SAFETY: the pointer is null, or the cache's thread has exited.
    if let Some(cache) = unsafe { cache.as_mut() } {
        with(|shared| shared.central.leave_cache(cache));
    }
}

/// Sets whether the calling thread's frees are deferred. They must be while libc frees under one of its internal locks,
/// which are not ordered: in some libc functions and at thread exit. The thread must not wait for its turn there.
pub fn set_defer_frees(quiet: bool) {
    if crate::state::control::has_environment()
        && let Some(thread) = thread::current_if_known()
    {
        thread.defers_frees.set(quiet);
        close_fast_path();
    }
}

/// Allocates a block of `size` bytes. Returns `None` if memory is exhausted.
#[inline]
pub fn allocate(size: usize) -> Option<Block> {
    if let Some(mut access) = UnorderedAccess::of_thread() {
        return relive_heap::allocate(None, &mut access, size);
    }
    // SAFETY: `malloc` is not async-signal-safe.
    report_allocated(relive_heap::allocate(unsafe { cache() }, &mut OrderedAccess, size), size)
}

/// Reports an allocated block to the race detector.
#[inline]
fn report_allocated(block: Option<Block>, size: usize) -> Option<Block> {
    if let Some(block) = block.as_ref().filter(|_| are_accesses_wanted()) {
        Action::Allocates(block.address.addr(), usable_size(block.address), size).report();
    }
    block
}

/// The usable size of a block, for the race detector.
fn usable_size(block: *mut u8) -> usize {
    // SAFETY: `usable` only reads the heap's metadata for the block.
    unsafe { usable(block) }.unwrap_or(0)
}

/// Reports a block that is about to be freed to the race detector.
#[inline]
fn report_freed(block: *mut u8) {
    if are_accesses_wanted() {
        Action::Frees(block.addr(), usable_size(block)).report();
    }
}

/// Like [`allocate`], at a multiple of `align`, which must be a power of two.
pub fn allocate_aligned(size: usize, align: usize) -> Option<Block> {
    if let Some(mut access) = UnorderedAccess::of_thread() {
        return relive_heap::allocate_aligned(None, &mut access, size, align);
    }
    // SAFETY: `malloc` is not async-signal-safe.
    report_allocated(relive_heap::allocate_aligned(unsafe { cache() }, &mut OrderedAccess, size, align), size)
}

/// Frees a block.
///
/// # Errors
/// [`InvalidPointer`] if `pointer` is not an allocated block.
///
/// # Safety
/// As for [`relive_heap::free`].
#[inline]
pub unsafe fn free(pointer: *mut u8) -> Result<(), InvalidPointer> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if is_unordered(pointer) {
            return relive_heap::free(None, &mut UnorderedAccess::of_block(pointer), pointer);
        }
        if opaque::is_on() {
            return Ok(());
        }
        if let Some(thread) =
            thread::current_if_known().filter(|thread| thread.defers_frees.get() || thread.passthrough.get())
        {
            // A thread on a program-supplied stack that never used the heap has no cache, and leaks what libc frees at
            // its exit.
            if let Some(cache) = thread.heap.get().as_mut() {
                cache.free_later(pointer);
            }
            return Ok(());
        }
        report_freed(pointer);
        relive_heap::free(cache(), &mut OrderedAccess, pointer)
    }
}

/// Frees a block of the ordered heap for another thread, which the race detector must not take for an access.
///
/// # Safety
/// As for [`relive_heap::free`].
pub(super) unsafe fn free_unreported(pointer: *mut u8) {
    // SAFETY: guaranteed by the caller. The call that passed an invalid pointer has long returned.
    let _ = unsafe { relive_heap::free(cache(), &mut OrderedAccess, pointer) };
}

/// The thread-cache fast path of [`free`]. Returns `false` if the block was not freed.
///
/// # Safety
/// As for [`free`]. `cache` must belong to the calling thread.
#[inline]
pub unsafe fn free_cached(cache: &mut Cache, pointer: *mut u8) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe { owns(pointer) && !is_unordered(pointer) && relive_heap::free_cached(cache, pointer) }
}

/// Changes the size of a block. Returns `Ok(None)` if memory is exhausted.
///
/// # Errors
/// [`InvalidPointer`] if `pointer` is not an allocated block.
///
/// # Safety
/// As for [`relive_heap::reallocate`].
pub unsafe fn reallocate(pointer: *mut u8, size: usize) -> Result<Option<*mut u8>, InvalidPointer> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if is_from_mpi_library(pointer) != opaque::is_on() {
            let bytes = usable(pointer)?.min(size);
            let Some(moved) = allocate(size) else { return Ok(None) };
            core::ptr::copy_nonoverlapping(pointer, moved.address, bytes);
            return free(pointer).map(|()| Some(moved.address));
        }
        if is_unordered(pointer) {
            return relive_heap::reallocate(None, &mut UnorderedAccess::of_block(pointer), pointer, size);
        }
        let before = if are_accesses_wanted() { usable_size(pointer) } else { 0 };
        let moved = relive_heap::reallocate(cache(), &mut OrderedAccess, pointer, size);
        if let (Ok(Some(now)), true) = (moved.as_ref(), are_accesses_wanted()) {
            if *now != pointer {
                Action::Frees(pointer.addr(), before).report();
                Action::Allocates(now.addr(), usable_size(*now), size).report();
            } else if usable_size(*now) > before {
                Action::ReusesMemory(now.addr() + before, usable_size(*now) - before).report();
            }
        }
        moved
    }
}

pub use relive_heap::{ALIGN, Cache, allocate_cached, owns, usable};
