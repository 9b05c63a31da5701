//! The global allocator of the runtime, used by the translator's decoder and the race detector.
//!
//! Memory comes from the runtime's own mappings, never from the program's heap. Block sizes are powers of two. Unlike
//! in `arena`, a freed block is reused for its size class. Nothing is returned to the kernel.

use core::alloc::{GlobalAlloc, Layout};
use core::ptr::null_mut;
use relive_sys::linux::syscall;
use relive_sys::sync::lock::Lock;

const SMALLEST_CLASS: usize = 4;
const CLASSES: usize = 40;
/// The number of bytes mapped at a time.
const CHUNK_BYTES: usize = 1 << 20;

#[derive(Debug)]
struct Blocks {
    /// The free list of each size class. The first word of a free block is the address of the next one.
    free: [usize; CLASSES],
    next: usize,
    end: usize,
}

static BLOCKS: Lock<Blocks> = Lock::new(Blocks { free: [0; CLASSES], next: 0, end: 0 });

/// The `GlobalAlloc` for any library that links the runtime.
#[derive(Debug)]
pub struct RuntimeAllocator;

/// Runs `fork` under the allocator's lock, so that the child gets consistent free lists and a free lock.
pub(crate) fn around_fork(fork: impl FnOnce()) {
    let blocks = BLOCKS.lock();
    fork();
    drop(blocks);
}

/// Carves further blocks from the `bytes` bytes at `start`.
///
/// # Safety
/// That memory is writable, and nothing else ever uses it.
pub(crate) unsafe fn continue_in(start: usize, bytes: usize) {
    let mut blocks = BLOCKS.lock();
    blocks.next = start;
    blocks.end = start + bytes;
}

/// Resets the lock in a fork child, and abandons the chunk from which another thread may have been carving a block.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { BLOCKS.reset_after_fork() };
    let mut blocks = BLOCKS.lock();
    (blocks.next, blocks.end) = (0, 0);
}

/// The size class for `layout`: the base-2 logarithm of the block size.
fn class(layout: Layout) -> usize {
    let bytes = layout.size().max(layout.align()).max(1 << SMALLEST_CLASS);
    bytes.next_power_of_two().trailing_zeros() as usize
}

impl Blocks {
    fn take(&mut self, class: usize) -> usize {
        let first = self.free[class];
        if first != 0 {
            // SAFETY: `first` is a block on the free list, so its first word is the address of the next one.
            self.free[class] = unsafe { (first as *const usize).read() };
            return first;
        }
        let bytes = 1usize << class;
        if bytes >= CHUNK_BYTES {
            return usize::try_from(syscall::mmap(bytes, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0)).unwrap_or(0);
        }
        let mut at = self.next.next_multiple_of(bytes);
        if at + bytes > self.end {
            let fresh = syscall::mmap(CHUNK_BYTES, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
            let Ok(fresh) = usize::try_from(fresh) else { return 0 };
            self.end = fresh + CHUNK_BYTES;
            at = fresh.next_multiple_of(bytes);
            if at + bytes > self.end {
                return 0;
            }
        }
        self.next = at + bytes;
        at
    }
}

// SAFETY: a block has the size and alignment of its class, and is not handed out again until it is freed.
unsafe impl GlobalAlloc for RuntimeAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = class(layout);
        if class >= CLASSES { null_mut() } else { BLOCKS.lock().take(class) as *mut u8 }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let class = class(layout);
        let mut blocks = BLOCKS.lock();
        // SAFETY: `alloc` returned the block for this layout, and every block has room for a word.
        unsafe { block.cast::<usize>().write(blocks.free[class]) };
        blocks.free[class] = block.addr();
    }
}
