//! The runtime's per-thread state. A thread finds its own state through a TLS slot, and others' by `pthread_t`.
//!
//! The state outlives its thread until the join, because the joining thread needs the final clock. A detached thread's
//! state is reclaimed once the kernel no longer knows the thread. There is no hook for the true end of a thread:
//! destructors of thread-specific data run after the start routine and may still take events.
//!
//! The runtime re-enters itself, through signal handlers, callbacks and its own nested calls. So there are only shared
//! references to a state, and each field is a cell.
//!
//! | who | may touch |
//! |---|---|
//! | the thread | everything |
//! | its creator before it starts, its joiner after it has ended | everything, through a raw pointer |
//! | any other thread | the atomic and [`Shared`] fields, through [`Peer`]; `next`, `detached` and the stack, under the lock of the registry or of the stacks |
//! | a signal handler that interrupted the program, or a wait in an interceptor | everything, as a nested call may |
//! | a signal handler that interrupted other code of the runtime | the deferred signals, which it only adds to, `masks`, and the request for a stop in `serial`; it may read flags |
//!
//! The last kind of handler must not take an event or write a record, because one may be half written. It defers the
//! signal instead, unless that ends the process. A `RefCell` is never borrowed across a wait or a call of the program.

mod local;
mod parts;
mod peer;
mod registry;

use super::control;
use super::signal_masks::Masks;
use crate::state::arena;
use crate::state::cell::{Replaceable, Shared};
use crate::state::filters::Newest;
use crate::state::lock_deps::LockDeps;
use crate::state::object_clock::SyncDirection;
use crate::state::vfork_child::VforkChild;
use crate::state::yields::Yields;
use crate::upcalls::{Deferred, Malloc, Replay, Serial};
use core::cell::Cell;
use core::ptr::null_mut;
use core::sync::atomic::{AtomicU64, Ordering};
pub use local::Local;
use local::Locals;
pub(crate) use parts::Replayed;
pub(crate) use parts::{AtomicState, Provisional};
pub use parts::{Cancellation, Lookup, Poll, Stack, Unused};
pub use peer::{Peer, clock_of, clock_of_all, each, handle_of, tls_owner};
pub(crate) use peer::{forget_chunks_except, is_announced};
use registry::{REGISTRY, Registry, bucket};
use relive_order::kind::Family;
use relive_sys::abi::tls;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::syscall;
use relive_syscall_table::Denied;
use relive_trace::layout::ChunkHeader;

/// The runtime's state of one thread. It is not `Sync`, so a reference cannot leave the thread that got it.
#[repr(C)]
pub struct Thread {
    /// The current chunk, or null if the thread doesn't record.
    pub header: Shared<*mut ChunkHeader>,
    /// The event number of the last record.
    pub stored: Cell<u64>,
    /// The records at the end of the stream that the next record replaces.
    pub(crate) provisional: Cell<Option<Provisional>>,
    /// A clock value joined since the last event, or 0.
    pub joined: Shared<u64>,
    /// The event number at the last clock read, and the number of clock reads at that event number.
    pub clock_reads: Cell<(u64, u32)>,
    pub(crate) yields: Cell<Yields>,
    /// The millisecond of the last clock read through the vDSO, and the number of such reads in it.
    pub vdso_clock_reads: Cell<(u32, u32)>,
    /// The thread's index in the recording.
    pub index: Shared<u32>,
    /// The parent's index, or [`relive_trace::layout::NONE`].
    pub parent: Cell<u32>,
    /// The thread's position among its parent's children.
    pub child_number: Cell<u32>,
    /// The number of children that the thread has created.
    pub children: Cell<u32>,
    /// The value of `children` while the thread has created none. A trace that begins at a snapshot gives it others.
    pub(crate) adopted: Cell<u32>,
    /// The kernel thread ID.
    pub tid: Shared<u32>,
    /// The ID that libc has for the thread. It differs from the kernel's only under the gdb server.
    pub libc_tid: Shared<u32>,
    /// During `fork`: the identity that the child will take.
    pub forking: Cell<Option<crate::state::fork_child::ForkChildId>>,
    /// The `vfork` child that may run on this thread's state.
    pub vfork: VforkChild,
    /// The thread was not created through an interceptor.
    pub is_foreign: Cell<bool>,
    /// The thread being created by this one, or null.
    pub newborn: Cell<*const Thread>,
    /// The thread being joined by this one, or null. Set only in a recording.
    pub joining: Cell<*const Thread>,
    /// State prepared for a child whose creation failed. The next creation reuses it.
    pub spare: Cell<*const Thread>,
    /// The start routine and its argument.
    pub start: Cell<[usize; 2]>,
    /// The signal mask for the start routine, if the creator blocked signals during the creation.
    pub start_mask: Cell<Option<u64>>,
    /// The thread called `pthread_exit`, or is acting on a recorded cancellation.
    pub ending: Cell<bool>,
    /// The cancellation type, and whether cancellation was requested.
    pub cancellation: Cancellation,
    /// Its state in a host lookup.
    pub lookup: Lookup,
    /// The thread has returned from its start routine, or is about to.
    pub finished: Shared<bool>,
    /// The thread is detached and will not be joined.
    pub detached: Cell<bool>,
    /// The number of calls of once routines since the last event.
    pub once_calls: Cell<u32>,
    /// The number of events per family since the last tally. Mutex events are not counted.
    pub tally: [Cell<u32>; Family::ALL.len()],
    /// Since the last event: cancellation points entered, sleeps that a replay skips, and faults that the program
    /// handles.
    pub calls: Cell<u32>,
    /// The number of events, without atomic ones, to which `once_calls` belongs.
    once_counted_at: Cell<u64>,
    /// The event number to which `calls` belongs.
    pub counted_at: Cell<u64>,
    /// `pthread_self()`, 0 until known.
    pub handle: Shared<usize>,
    /// Deferred signals and related state.
    pub signals: Replaceable<Deferred>,
    /// The mask of the signals that the runtime reserves.
    pub masks: Masks,
    /// The thread's heap cache, or null; see [`crate::environment::memory::heap`].
    pub heap: Cell<*mut relive_heap::Cache>,
    /// The thread's state for glibc's allocator.
    pub malloc: Malloc,
    /// The thread's frees are deferred; see [`crate::environment::memory::heap::set_defer_frees`].
    pub defers_frees: Cell<bool>,
    /// The stack that the runtime allocated for the thread; see [`crate::environment::memory::thread_stacks`].
    pub stack: Cell<Option<Stack>>,
    /// The top of the runtime stack that belongs to this state, or 0; see [`runtime_stack`].
    pub runtime_stack: Cell<usize>,
    /// Whether the stack may be reused, because the thread has ended and will not be joined.
    pub stack_unused: Cell<Unused>,
    /// A copy of the `pthread_attr_t` with which the thread is created.
    pub attributes: Cell<[u64; 7]>,
    /// A copy of the attributes' extension, which glibc allocates separately.
    pub attributes_extension: Cell<[u64; 19]>,
    /// In a replay: the recorded kernel thread ID, once the program has asked for it.
    pub recorded_tid: Shared<u32>,
    /// The thread is inside an operation that is recorded as a whole; see
    /// [`crate::environment::dispatch::passthrough`].
    pub passthrough: Cell<bool>,
    /// The thread's own seccomp filter; see [`crate::state::filters`].
    pub(crate) filter: Newest,
    /// relive is calling libc for its own purposes, so no filter applies.
    pub(crate) is_unfiltered: Cell<bool>,
    /// A refusal that is not reported yet, with its errno; see [`crate::environment::dispatch::probes`].
    pub(crate) possible_probe: Cell<Option<(Denied, u16)>>,
    /// The `sigaltstack` on which a handler is running; see [`crate::environment::signals::altstack`].
    pub altstack: Cell<Option<[u64; 3]>>,
    /// The thread is in glibc's setxid signal handler; see [`crate::environment::process::setxid`].
    pub in_setxid_handler: Cell<bool>,
    /// The thread is between a write to the session's output and its record; see
    /// [`crate::environment::signals::fatal`].
    pub(crate) is_writing: Cell<bool>,
    /// The return address of the thread's call of `abort`, or 0.
    pub(crate) abort_site: Cell<usize>,
    /// `rdtsc` traps in this thread; see [`crate::environment::code::jit`].
    pub traps_tsc: Cell<bool>,
    /// During the replay of an I/O synchronisation event: whether it releases or acquires.
    pub sync_direction: Cell<Option<SyncDirection>>,
    /// During the replay of a barrier arrival: the number of threads in one generation.
    pub parties: Cell<u32>,
    /// The ordered instruction or call that the thread is executing; see [`crate::environment::code::atomics`].
    pub(crate) ordered_operation: AtomicState,
    /// In a recording: the thread's lock dependencies so far.
    pub(crate) lock_deps: LockDeps,
    /// The state at the serial level.
    pub serial: Replaceable<Serial>,
    /// The replay state.
    pub replay: Replaceable<Replay>,
    /// The values of the [`Local`]s.
    locals: Locals,
    next: Cell<*const Thread>,
}

impl Thread {
    /// The clock from which the next event starts, including any joined clock.
    pub fn clock_base(&self) -> u64 {
        self.clock().max(self.joined.get())
    }

    /// The timestamp of the thread's last event, in a recording.
    pub fn clock(&self) -> u64 {
        let header = self.header.get();
        if header.is_null() {
            return 0;
        }
        // SAFETY: the word is aligned, and its chunk stays mapped. Another thread may read a value that is one event old.
        unsafe { AtomicU64::from_ptr(&raw mut (*header).clock) }.load(Ordering::Relaxed)
    }

    /// Sets `LC(t) = max(LC(t), clock)` without an event. The next event stores the clock jump.
    pub fn join_clock(&self, clock: u64) {
        if clock > self.clock_base() {
            self.joined.set(clock);
            crate::state::slow_path::raise(crate::state::slow_path::JOINED);
        }
    }

    /// Whether the process has never had another thread, judging by this thread's history, on which a replay agrees.
    pub fn was_always_single_threaded(&self) -> bool {
        self.children.get() == self.adopted.get() && self.start.get() == [0; 2]
    }

    /// The number of events so far, in a recording or a replay.
    pub fn events(&self) -> u64 {
        if crate::mode() == crate::Mode::Replay { self.replay.events() } else { self.recorded_events() }
    }

    fn recorded_events(&self) -> u64 {
        let header = self.header.get();
        if header.is_null() {
            return 0;
        }
        // SAFETY: the word is aligned, and its chunk stays mapped. Another thread may read a value that is one event old.
        unsafe { AtomicU64::from_ptr(&raw mut (*header).events) }.load(Ordering::Relaxed)
    }

    /// Counts a call since the last event and returns the previous count.
    pub fn count_call(&self) -> u32 {
        if self.counted_at.replace(self.events()) != self.events() {
            self.calls.set(0);
        }
        self.calls.replace(self.calls.get() + 1)
    }

    /// The same for a call of `pthread_once`. Atomic events do not restart the count, because a replay may drop them.
    pub fn count_once_call(&self) -> u32 {
        let now = self.events().wrapping_sub(self.ordered_operation.events.get());
        if self.once_counted_at.replace(now) != now {
            self.once_calls.set(0);
        }
        self.once_calls.replace(self.once_calls.get() + 1)
    }

    /// Carries `calls` calls, which were counted before the last event, over to the count after it.
    pub fn count_calls(&self, calls: u32) {
        (0..calls).for_each(|_| _ = self.count_call());
    }

    /// The number of calls counted since the last event.
    pub fn calls_so_far(&self) -> u32 {
        if self.counted_at.get() == self.events() { self.calls.get() } else { 0 }
    }
}

/// The calling thread's state.
///
/// # Panics
/// If the thread is unknown to the runtime.
pub fn current() -> &'static Thread {
    current_if_known().expect("the runtime knows the calling thread")
}

/// The calling thread's state, or `None` for a foreign or opaque thread.
#[inline]
pub fn current_if_known() -> Option<&'static Thread> {
    // SAFETY: the word is null or points to this thread's state, which only this thread changes.
    unsafe { (tls::get::<{ tls::THREAD }>() as *const Thread).as_ref() }
}

/// Returns memory for a thread state, with the top of the runtime stack and the locals that belong to it.
fn allocate_memory() -> Option<(*mut Thread, usize, Locals)> {
    const UNCLAIMED_MAX: u32 = 256;
    let reused = {
        let mut r = REGISTRY.lock();
        // A sweep visits every thread, so it must not come for each new one of a large pool.
        if r.unclaimed > UNCLAIMED_MAX.max(r.left) {
            r.sweep();
        }
        let state = r.free;
        if !state.is_null() {
            // SAFETY: a state on the free list belongs to the registry.
            r.free = unsafe { (*state).next.get() };
        }
        state
    };
    Some(if reused.is_null() {
        (arena::allocate(size_of::<Thread>())?.cast::<Thread>(), control::allocate_runtime_stack(), Locals::default())
    } else {
        // SAFETY: the state was initialised by its last use, and no other thread refers to it any more.
        let old = unsafe { &*reused };
        (reused.cast_mut(), old.runtime_stack.get(), old.locals.clone())
    })
}

/// Allocates and initialises a thread state. Returns `None` if memory is exhausted.
pub fn allocate(index: u32, parent: u32, child_number: u32) -> Option<*const Thread> {
    let (state, runtime_stack, locals) = allocate_memory()?;
    let fresh = Thread {
        header: Shared::new(null_mut()),
        stored: Cell::new(0),
        provisional: Cell::new(None),
        joined: Shared::new(0),
        clock_reads: Cell::new((0, 0)),
        yields: Cell::new(Yields::NONE),
        vdso_clock_reads: Cell::new((0, 0)),
        index: Shared::new(index),
        parent: Cell::new(parent),
        child_number: Cell::new(child_number),
        children: Cell::new(0),
        adopted: Cell::new(0),
        tid: Shared::new(0),
        libc_tid: Shared::new(0),
        forking: Cell::new(None),
        vfork: VforkChild::default(),
        is_foreign: Cell::new(false),
        newborn: Cell::new(null_mut()),
        joining: Cell::new(null_mut()),
        spare: Cell::new(null_mut()),
        start: Cell::new([0; 2]),
        start_mask: Cell::new(None),
        ending: Cell::new(false),
        cancellation: Cancellation::default(),
        lookup: Lookup::default(),
        finished: Shared::new(false),
        detached: Cell::new(false),
        once_calls: Cell::new(0),
        tally: [const { Cell::new(0) }; Family::ALL.len()],
        calls: Cell::new(0),
        once_counted_at: Cell::new(0),
        counted_at: Cell::new(0),
        handle: Shared::new(0),
        signals: Replaceable::new(Deferred::NONE),
        heap: Cell::new(null_mut()),
        masks: Masks::new(),
        malloc: Malloc::NEW,
        defers_frees: Cell::new(false),
        lock_deps: LockDeps::EMPTY,
        stack: Cell::new(None),
        runtime_stack: Cell::new(runtime_stack),
        stack_unused: Cell::new(Unused::default()),
        attributes: Cell::new([0; 7]),
        attributes_extension: Cell::new([0; 19]),
        traps_tsc: Cell::new(false),
        sync_direction: Cell::new(None),
        parties: Cell::new(0),
        ordered_operation: AtomicState::default(),
        recorded_tid: Shared::new(0),
        passthrough: Cell::new(false),
        filter: Newest::default(),
        is_unfiltered: Cell::new(false),
        possible_probe: Cell::new(None),
        altstack: Cell::new(None),
        in_setxid_handler: Cell::new(false),
        is_writing: Cell::new(false),
        abort_site: Cell::new(0),
        serial: Replaceable::new(Serial::OFF),
        replay: Replaceable::new(Replay::idle()),
        locals,
        next: Cell::new(null_mut()),
    };
    // SAFETY: the memory has the right size, and no other thread refers to it.
    unsafe { state.write(fresh) };
    Some(state)
}

/// Frees a thread state that was never registered, or whose thread was joined.
///
/// # Safety
/// The state must not be used afterwards.
pub unsafe fn release(state: *const Thread) {
    let mut r = REGISTRY.lock();
    // SAFETY: guaranteed by the caller.
    unsafe { r.put_free(state) };
}

/// Registers a thread under its `pthread_t`. Both parent and child call this, and the first call takes effect.
///
/// # Safety
/// `state` must be a live thread state.
pub unsafe fn announce(state: *const Thread, handle: usize) {
    let mut r = REGISTRY.lock();
    // SAFETY: guaranteed by the caller; the registry is locked.
    unsafe {
        if (*state).handle.get() == 0 {
            r.link(state, handle);
        }
    }
}

/// The most recent thread with this `pthread_t` that has not been joined. In [`crate::Mode::Off`] it returns `None`
/// without taking the registry's lock, because nothing would reset that lock in a fork child.
pub fn find(handle: usize) -> Option<*const Thread> {
    if crate::mode() == crate::Mode::Off {
        return None;
    }
    let r = REGISTRY.lock();
    let mut at = r.buckets[bucket(handle)];
    while !at.is_null() {
        // SAFETY: states in the registry are live.
        unsafe {
            if (*at).handle.get() == handle {
                return Some(at);
            }
            at = (*at).next.get();
        }
    }
    None
}

/// The largest final clock of the threads whose states were freed.
static FORGOTTEN: AtomicU64 = AtomicU64::new(0);

/// Removes a joined thread from the registry and frees its state.
///
/// # Safety
/// The thread must have ended, and the state must not be used afterwards.
pub unsafe fn forget(state: *const Thread) {
    let mut r = REGISTRY.lock();
    // SAFETY: guaranteed by the caller.
    unsafe {
        FORGOTTEN.fetch_max((*state).clock_base(), Ordering::AcqRel);
        r.unlink(state);
        r.put_free(state);
    }
}

/// Marks a thread as detached.
///
/// # Safety
/// `state` must be a live thread state.
pub unsafe fn detach(state: *const Thread) {
    let mut r = REGISTRY.lock();
    // SAFETY: guaranteed by the caller.
    unsafe { (*state).detached.set(true) };
    r.unclaimed += 1;
}

/// Empties the registry in a fork child, where only the calling thread exists.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { REGISTRY.reset_after_fork() };
    let mut r = REGISTRY.lock();
    // The states of the parent's other threads are not reused, because their stacks may still point to them.
    *r = Registry::EMPTY;
}

/// Makes `state` the calling thread's state.
///
/// # Safety
/// `state` must be live and belong to no other thread.
pub unsafe fn adopt(state: *const Thread) {
    tls::set::<{ tls::THREAD }>(state as usize);
    // SAFETY: guaranteed by the caller; the runtime stack belongs to this state.
    unsafe {
        (*state).tid.set(syscall::gettid());
        // The debugger may have chosen an id, or have copied the thread while it waited for its first run.
        if (*state).libc_tid.get() == 0 {
            (*state).libc_tid.set((*state).tid.get());
        }
        runtime_stack::install((*state).runtime_stack.get());
    }
}
