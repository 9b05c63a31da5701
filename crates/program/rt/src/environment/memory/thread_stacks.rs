//! Allocates the stacks of the program's threads.
//!
//! libc reuses the stack of an exited thread once the kernel has finished with it, which depends on timing. The stack's
//! address is visible in `pthread_t` and in the address of every local variable. So the runtime allocates the stacks,
//! and the stack that a thread gets follows from the recorded order of creations, joins and exits. After that choice
//! the creator waits, if necessary, until the previous owner is really gone.

use super::heap::{self, discard};
use super::malloc;
use crate::gate::operation::Action;
pub use crate::state::thread::Stack;
use crate::state::thread::{self, Thread, Unused};
use crate::state::{arena, control};
use core::ptr::null_mut;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::constants::errno::EINVAL;
use relive_sys::linux::procfs;
use relive_sys::linux::syscall::number::MPROTECT;
use relive_sys::linux::syscall::{self, syscall6};

/// The address range of the stacks. Its distance from the heap, the program and the libraries is not a multiple of 64
/// GiB, because such addresses share their shadow memory in the race detector (`relive-accesses`).
const FIRST: usize = 0x4008_0000_0000;
const END: usize = 0x5000_0000_0000;
const PROT_NONE: usize = 0;
/// The total size of the unused stacks whose pages are kept, as in glibc.
const WARM_BYTES: usize = 40 << 20;
/// The stack of a detached thread is reused only when more than this many are queued. By then the oldest thread is
/// almost surely gone.
const RETIRED_MIN: usize = 16;
/// The polling interval while a stack's previous owner finishes exiting.
const PAUSE_MS: u32 = 1;

/// The stack of a detached thread that has exited. The entry is not stored in the stack: the thread may still be
/// running at its top, and the program may have made its bottom inaccessible, as Java does.
#[derive(Clone, Copy, Debug)]
struct Retired {
    stack: Stack,
    tid: u32,
    index: u32,
    /// The thread's `pthread_t`, if libc still considers the thread joinable.
    joinable: Option<usize>,
    next: *mut Retired,
}

/// A free-list node, stored at the top of its unused stack, where the page is already resident.
struct Node {
    stack: Stack,
    next: *mut Node,
}

/// The stacks of all threads.
#[derive(Debug)]
pub(crate) struct Stacks {
    next: usize,
    unused: *mut Node,
    warm: usize,
    /// The head, tail and length of the queue of retired stacks.
    first: *mut Retired,
    last: *mut Retired,
    count: usize,
    /// Queue entries that can be reused.
    spare: *mut Retired,
}

// SAFETY: the pointers refer to memory that is accessed only through this value.
unsafe impl Send for Stacks {}

impl Stacks {
    pub(crate) const fn new() -> Self {
        let (first, last, spare) = (null_mut(), null_mut(), null_mut());
        Self { next: FIRST, unused: null_mut(), warm: 0, first, last, count: 0, spare }
    }

    fn take(&mut self, size: usize, guard: usize) -> Option<(Stack, Option<Retired>)> {
        let mut link = &raw mut self.unused;
        // SAFETY: the nodes belong to this list.
        unsafe {
            while !(*link).is_null() {
                let node = *link;
                if (*node).stack.size == size && (*node).stack.guard == guard {
                    *link = (*node).next;
                    self.warm = self.warm.saturating_sub(size);
                    return Some(((*node).stack, None));
                }
                link = &raw mut (*node).next;
            }
        }
        if self.count > RETIRED_MIN
            && let Some(retired) = self.take_first(size, guard)
        {
            return Some((retired.stack, Some(retired)));
        }
        self.map(size, guard).map(|stack| (stack, None))
    }

    fn map(&mut self, size: usize, guard: usize) -> Option<Stack> {
        let stack = Stack { start: self.next, guard, size, heap: null_mut() };
        let total = size.checked_add(guard)?;
        if total > END - self.next || !heap::map(self.next, total) {
            return None;
        }
        self.next += total;
        // SAFETY: the lowest pages of what was just mapped.
        unsafe { syscall6(MPROTECT, stack.start, guard, PROT_NONE, 0, 0, 0) };
        Some(stack)
    }

    /// Adds a stack that no thread runs on to the free list.
    fn put(&mut self, stack: Stack) {
        if self.warm + stack.size > WARM_BYTES {
            discard(stack.bottom(), stack.size);
        } else {
            self.warm += stack.size;
        }
        let node = (stack.bottom() + stack.size - size_of::<Node>()) as *mut Node;
        // SAFETY: no thread uses the stack's memory any more.
        unsafe { node.write(Node { stack, next: self.unused }) };
        self.unused = node;
    }

    /// Dequeues the oldest retired stack, if it has these sizes.
    fn take_first(&mut self, size: usize, guard: usize) -> Option<Retired> {
        let node = self.first;
        // SAFETY: the nodes belong to this list.
        let retired = unsafe { *node };
        if retired.stack.size != size || retired.stack.guard != guard {
            return None;
        }
        self.first = retired.next;
        self.count -= 1;
        // SAFETY: as above; the node is no longer in the queue.
        unsafe { (*node).next = self.spare };
        self.spare = node;
        Some(retired)
    }

    /// Empties the queue of retired stacks in a fork child, where their threads do not exist.
    pub(crate) fn forget_retired(&mut self) {
        if self.count > 0 {
            // SAFETY: the nodes belong to this list.
            unsafe { (*self.last).next = self.spare };
            self.spare = self.first;
        }
        (self.first, self.last, self.count) = (null_mut(), null_mut(), 0);
    }

    /// Queues the stack of a thread that is about to exit. If the entry cannot be allocated, the stack is leaked.
    fn retire(&mut self, retired: Retired) {
        let node = match self.spare {
            spare if spare.is_null() => {
                let Some(fresh) = arena::allocate(size_of::<Retired>()) else { return };
                fresh.cast::<Retired>()
            }
            spare => {
                // SAFETY: the entry is unused, and reachable only through this value.
                self.spare = unsafe { (*spare).next };
                spare
            }
        };
        // SAFETY: `node` is aligned arena memory for one entry; the other nodes belong to the list.
        unsafe {
            node.write(retired);
            if self.count == 0 {
                self.first = node;
            } else {
                (*self.last).next = node;
            }
        }
        self.last = node;
        self.count += 1;
    }
}

/// Allocates a stack of at least these sizes for a new thread. Also returns the previous owner's `pthread_t` if the
/// caller must join that thread first. Returns `None` if memory is exhausted.
pub fn take(size: usize, guard: usize) -> Option<(Stack, Option<usize>)> {
    let (size, guard) = (size.checked_next_multiple_of(PAGE)?, guard.checked_next_multiple_of(PAGE)?);
    let (stack, former) = heap::with(|whole| {
        let (mut stack, former) = whole.stacks.take(size, guard)?;
        if stack.heap.is_null() {
            stack.heap = heap::fresh_cache(whole);
        }
        Some((stack, former))
    })?;
    if let Some(former) = former {
        let never = AtomicU32::new(0);
        // The ID changes when the gdb server restores a checkpoint.
        let slot = control::is_debugged().then(|| control::turns().get(former.index as usize)).flatten();
        let tid = || slot.map_or(former.tid, |slot| slot.tid.load(Ordering::Relaxed));
        // The thread that took the checkpoint leads the restored process, and so stays a zombie.
        let is_zombie = || tid() == control::pid() && procfs::is_gone(control::pid(), tid());
        while syscall::thread_exists(control::pid(), tid()) && !is_zombie() {
            syscall::futex_wait(&never, 0, Some(PAUSE_MS));
        }
        // The previous owner's last actions happen before what follows here.
        if let Some(thread) = thread::current_if_known() {
            thread.join_clock(thread::clock_of(former.index));
        }
    }
    // SAFETY: the stack's previous owner is gone, and the other cache is the calling thread's.
    unsafe {
        malloc::free_deferred(stack.heap);
        malloc::free_deferred(thread::current().heap.get());
    }
    Action::ReusesMemory(stack.bottom(), stack.size).report();
    Some((stack, former.and_then(|former| former.joinable)))
}

/// Frees a stack that no thread runs on, such as that of a thread that never started.
pub fn give_back(stack: Stack) {
    heap::with(|whole| whole.stacks.put(stack));
}

/// Frees the stack and the heap cache of a thread that was joined.
pub(crate) fn joined(thread: &Thread) {
    let heap = thread.heap.replace(null_mut());
    match thread.stack.take() {
        Some(stack) => give_back(Stack { heap, ..stack }),
        None => heap::release_cache(heap),
    }
    // SAFETY: the cache is the calling thread's.
    unsafe { malloc::free_deferred(thread::current().heap.get()) };
}

/// Called when a thread has left its start routine. Retires its stack if the thread is detached.
pub(crate) fn thread_ends(thread: &Thread) {
    // glibc's allocator shows when the destructors have run; see `malloc::thread_exits`.
    heap::set_defer_frees(!malloc::is_used());
    if thread.stack.get().is_some() {
        heap::with(|whole| {
            thread.stack_unused.update(|unused| Unused { ended: true, ..unused });
            retire_if_unused(thread, None, &mut whole.stacks);
        });
    }
}

fn retire_if_unused(thread: &Thread, joinable: Option<usize>, stacks: &mut Stacks) {
    if thread.stack_unused.get() == (Unused { ended: true, detached: true })
        && let Some(stack) = thread.stack.take()
    {
        let stack = Stack { heap: thread.heap.get(), ..stack };
        stacks.retire(Retired { stack, tid: thread.tid.get(), index: thread.index.get(), joinable, next: null_mut() });
    }
}

/// `pthread_detach` of the thread with this state and handle. Returns the result, or `None` if the runtime did not
/// allocate the stack.
///
/// If a thread exits while it is being detached, timing decides which of the two threads frees libc's data for it. So a
/// thread that has not exited in the recorded order is detached under the lock that its exit needs. A thread that has
/// exited is joined later, by the thread that reuses its stack.
///
/// # Safety
/// `block` must point to a live thread state.
pub unsafe fn detach(block: *const Thread, handle: usize, real: impl FnOnce() -> i32) -> Option<i32> {
    // SAFETY: guaranteed by the caller; the fields are changed only under the heap's lock.
    unsafe {
        if (*block).stack_unused.get().detached {
            return Some(EINVAL);
        }
        (*block).stack.get()?;
        Some(heap::with(|whole| {
            (*block).stack_unused.update(|unused| Unused { detached: true, ..unused });
            if !(*block).stack_unused.get().ended {
                return real();
            }
            retire_if_unused(&*block, Some(handle), &mut whole.stacks);
            0
        }))
    }
}

/// Notes that `thread`, which is about to be created, starts detached.
pub fn starts_detached(thread: &Thread) {
    thread.stack_unused.update(|unused| Unused { detached: true, ..unused });
}
