//! The runtime's per-thread state. A thread finds its own state through a TLS slot, and others' by `pthread_t`.
//!
//! The state outlives its thread until the join, because the joining thread needs the final clock. A detached thread's
//! state is reclaimed once the kernel no longer knows the thread. There is no hook for the true end of a thread:
//! destructors of thread-specific data run after the start routine and may still take events.

mod registry;

use super::control;
use crate::state::arena;
use crate::state::lock_deps::LockDeps;
use crate::state::object_clock::SyncDirection;
use crate::state::thread_log::ThreadLog;
use crate::upcalls::{
    AtomicState, ClockCache, Deferred, Malloc, MpiState, Provisional, RedundantUnlocks, Replay, Serial, Stack, Unused,
    VforkChild,
};
use core::ptr::null_mut;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use registry::{REGISTRY, Registry, bucket};
use relive_order::kind::Family;
use relive_sys::abi::tls;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::syscall;
use relive_trace::layout::{ChunkHeader, NONE};

/// A thread's cancellation state, which other threads also read and write.
#[derive(Debug, Default)]
pub struct Cancellation {
    /// The thread has set `PTHREAD_CANCEL_ASYNCHRONOUS`.
    pub asynchronous: AtomicBool,
    /// The thread was sent a cancellation request.
    pub sent: AtomicBool,
    /// The number of the system call that the thread is about to make for glibc's cancellation stub.
    pub system_call: Option<usize>,
}

impl Cancellation {
    /// Whether the thread was cancelled asynchronously, and so may have stopped at any instruction.
    pub fn is_async_cancelled(&self) -> bool {
        self.sent.load(Ordering::SeqCst) && self.asynchronous.load(Ordering::SeqCst)
    }
}

/// The runtime's state of one thread. Only the thread itself writes it, except for the registry's fields.
#[derive(Debug)]
#[repr(C)]
pub struct Thread {
    /// The current chunk, or null if the thread doesn't record.
    pub header: *mut ChunkHeader,
    /// The event number of the last record.
    pub stored: u64,
    /// The records at the end of the stream that the next record replaces.
    pub(crate) provisional: Option<Provisional>,
    /// A clock value joined since the last event, or 0.
    pub joined: u64,
    /// The event number at the last clock read, and the number of clock reads at that event number.
    pub clock_reads: (u64, u32),
    /// The millisecond of the last clock read through the vDSO, and the number of such reads in it.
    pub vdso_clock_reads: (u32, u32),
    /// The thread's index in the recording.
    pub index: u32,
    /// The parent's index, or [`NONE`].
    pub parent: u32,
    /// The thread's position among its parent's children.
    pub child_number: u32,
    /// The number of children that the thread has created.
    pub children: u32,
    /// The kernel thread ID.
    pub tid: u32,
    /// The ID that libc has for the thread. It differs from the kernel's only under the gdb server.
    pub libc_tid: u32,
    /// During `fork`: the identity that the child will take.
    pub forking: Option<crate::state::fork_child::ForkChildId>,
    /// Set while a `vfork` child runs on this thread's state.
    pub(crate) vfork: Option<VforkChild>,
    /// The thread was not created through an interceptor.
    pub is_foreign: bool,
    /// The thread being created by this one, or null.
    pub newborn: *mut Thread,
    /// The thread being joined by this one, or null. Set only in a recording.
    pub joining: *mut Thread,
    /// State prepared for a child whose creation failed. The next creation reuses it.
    pub spare: *mut Thread,
    /// The start routine and its argument.
    pub start: [usize; 2],
    /// The signal mask for the start routine, if the creator blocked signals during the creation.
    pub start_mask: Option<u64>,
    /// The thread called `pthread_exit`, or is acting on a recorded cancellation.
    pub ending: bool,
    /// The cancellation type, and whether cancellation was requested.
    pub cancellation: Cancellation,
    /// The thread has returned from its start routine, or is about to.
    pub finished: bool,
    /// The thread is detached and will not be joined.
    pub detached: bool,
    /// The number of calls of once routines since the last event.
    pub once_calls: u32,
    /// The number of events per family since the last tally. Mutex events are not counted.
    pub tally: [u32; Family::ALL.len()],
    /// Since the last event: cancellation points entered, sleeps that a replay skips, and faults that the program
    /// handles.
    pub calls: u32,
    /// The event number to which `once_calls` and `calls` belong.
    pub counted_at: u64,
    /// `pthread_self()`, 0 until known.
    pub handle: usize,
    /// Deferred signals and related state.
    pub signals: Deferred,
    /// The thread's heap cache, or null; see [`crate::environment::memory::heap`].
    pub heap: *mut relive_heap::Cache,
    /// The thread's state for glibc's allocator.
    pub malloc: Malloc,
    /// The thread's frees are deferred; see [`crate::environment::memory::heap::set_defer_frees`].
    pub defers_frees: bool,
    /// The stack that the runtime allocated for the thread; see [`crate::environment::memory::thread_stacks`].
    pub stack: Option<Stack>,
    /// The top of the runtime stack that belongs to this state, or 0; see [`runtime_stack`].
    pub runtime_stack: usize,
    /// Whether the stack may be reused, because the thread has ended and will not be joined.
    pub stack_unused: Unused,
    /// A copy of the `pthread_attr_t` with which the thread is created.
    pub attributes: [u64; 7],
    /// A copy of the attributes' extension, which glibc allocates separately.
    pub attributes_extension: [u64; 19],
    /// In a replay: the recorded kernel thread ID, once the program has asked for it.
    pub recorded_tid: u32,
    /// The thread is inside an operation that is recorded as a whole; see
    /// [`crate::environment::dispatch::passthrough`].
    pub passthrough: bool,
    /// The `sigaltstack` on which a handler is running; see [`crate::environment::signals::altstack`].
    pub altstack: Option<[u64; 3]>,
    /// The thread is in glibc's setxid signal handler; see [`crate::environment::process::setxid`].
    pub in_setxid_handler: bool,
    /// The thread is between a write to the session's output and its record; see
    /// [`crate::environment::signals::fatal`].
    pub(crate) is_writing: bool,
    /// The return address of the thread's call of `abort`, or 0.
    pub(crate) abort_site: usize,
    /// `rdtsc` traps in this thread; see [`crate::environment::code::jit`].
    pub traps_tsc: bool,
    /// During the replay of an I/O synchronisation event: whether it releases or acquires.
    pub sync_direction: Option<SyncDirection>,
    /// During the replay of a barrier arrival: the number of threads in one generation.
    pub parties: u32,
    /// The ordered instruction or call that the thread is executing; see [`crate::environment::code::atomics`].
    pub(crate) ordered_operation: AtomicState,
    /// For the race detector: the segments of other threads that happen before the current one.
    pub(crate) happens_after: ClockCache,
    /// The thread's redundant unlocks, which the race detector need not see.
    pub(crate) redundant_unlocks: RedundantUnlocks,
    /// The event count, in rounds of a fixed size, when the thread last passed a segment to the race detector.
    pub(crate) round: u64,
    /// In a recording: the thread's lock dependencies so far.
    pub(crate) lock_deps: LockDeps,
    /// The state at the serial level.
    pub serial: Serial,
    /// The replay state.
    pub replay: Replay,
    /// The state of the event log.
    pub(crate) log: ThreadLog,
    /// The thread's MPI state, or null.
    pub(crate) mpi: *mut MpiState,
    next: *mut Thread,
}

impl Thread {
    /// The clock from which the next event starts, including any joined clock.
    pub fn clock_base(&self) -> u64 {
        self.clock().max(self.joined)
    }

    /// The timestamp of the thread's last event, in a recording.
    pub fn clock(&self) -> u64 {
        if self.header.is_null() {
            return 0;
        }
        // SAFETY: the chunk belongs to a thread of this process. Another thread may read a value that is one event old.
        unsafe { (&raw const (*self.header).clock).read_volatile() }
    }

    /// Sets `LC(t) = max(LC(t), clock)` without an event. The next event stores the clock jump.
    pub fn join_clock(&mut self, clock: u64) {
        if clock > self.clock_base() {
            self.joined = clock;
            crate::state::slow_path::raise(crate::state::slow_path::JOINED);
        }
    }

    /// Whether the process has never had another thread, judging by this thread's history, on which a replay agrees.
    pub fn was_always_single_threaded(&self) -> bool {
        self.children == 0 && self.start == [0; 2]
    }

    /// The number of events so far, in a recording or a replay.
    pub fn events(&self) -> u64 {
        if crate::mode() == crate::Mode::Replay {
            return self.replay.events();
        }
        if self.header.is_null() {
            return 0;
        }
        // SAFETY: the chunk belongs to a thread of this process. Another thread may read a value that is one event old.
        unsafe { (&raw const (*self.header).events).read_volatile() }
    }

    /// Counts a call since the last event and returns the previous count. `once` selects the counter.
    pub fn count_call(&mut self, once: bool) -> u32 {
        let now = self.events();
        if self.counted_at != now {
            (self.once_calls, self.calls, self.counted_at) = (0, 0, now);
        }
        let counter = if once { &mut self.once_calls } else { &mut self.calls };
        *counter += 1;
        *counter - 1
    }

    /// Carries `calls` calls, which were counted before the last event, over to the count after it.
    pub fn count_calls(&mut self, calls: u32) {
        (0..calls).for_each(|_| _ = self.count_call(false));
    }

    /// The number of calls counted since the last event.
    pub fn calls_so_far(&self) -> u32 {
        if self.counted_at == self.events() { self.calls } else { 0 }
    }
}

/// The calling thread's state.
///
/// # Panics
/// If the thread is unknown to the runtime.
pub fn current() -> &'static mut Thread {
    current_if_known().expect("the runtime knows the calling thread")
}

/// The calling thread's state, or `None` for a foreign or opaque thread.
#[inline]
pub fn current_if_known() -> Option<&'static mut Thread> {
    // SAFETY: the word is null or points to this thread's state, which only this thread changes.
    unsafe { (tls::get::<{ tls::THREAD }>() as *mut Thread).as_mut() }
}

/// Returns memory for a thread state, and the top of the runtime stack that belongs to it.
fn allocate_memory() -> Option<(*mut Thread, usize)> {
    let reused = {
        let mut r = REGISTRY.lock();
        if r.unclaimed > 256 {
            r.sweep();
        }
        let state = r.free;
        if !state.is_null() {
            // SAFETY: a state on the free list belongs to the registry.
            r.free = unsafe { (*state).next };
        }
        state
    };
    Some(if reused.is_null() {
        (arena::allocate(size_of::<Thread>())?.cast::<Thread>(), control::allocate_runtime_stack())
    } else {
        // SAFETY: the state was initialised by its last use, and no other thread refers to it any more.
        (reused, unsafe { (*reused).runtime_stack })
    })
}

/// Allocates and initialises a thread state. Returns `None` if memory is exhausted.
pub fn allocate(index: u32, parent: u32, child_number: u32) -> Option<*mut Thread> {
    let (state, runtime_stack) = allocate_memory()?;
    let fresh = Thread {
        header: null_mut(),
        stored: 0,
        provisional: None,
        joined: 0,
        clock_reads: (0, 0),
        vdso_clock_reads: (0, 0),
        index,
        parent,
        child_number,
        children: 0,
        tid: 0,
        libc_tid: 0,
        forking: None,
        vfork: None,
        is_foreign: false,
        newborn: null_mut(),
        joining: null_mut(),
        spare: null_mut(),
        start: [0; 2],
        start_mask: None,
        ending: false,
        cancellation: Cancellation::default(),
        finished: false,
        detached: false,
        once_calls: 0,
        tally: [0; Family::ALL.len()],
        calls: 0,
        counted_at: 0,
        handle: 0,
        signals: Deferred::NONE,
        heap: null_mut(),
        malloc: Malloc::NEW,
        defers_frees: false,
        happens_after: ClockCache::EMPTY,
        redundant_unlocks: RedundantUnlocks::INITIAL,
        round: 0,
        lock_deps: LockDeps::EMPTY,
        stack: None,
        runtime_stack,
        stack_unused: Unused::default(),
        attributes: [0; 7],
        attributes_extension: [0; 19],
        traps_tsc: false,
        sync_direction: None,
        parties: 0,
        ordered_operation: AtomicState::NOTHING,
        recorded_tid: 0,
        passthrough: false,
        altstack: None,
        in_setxid_handler: false,
        is_writing: false,
        abort_site: 0,
        serial: Serial::OFF,
        replay: Replay::idle(),
        log: ThreadLog::new(index),
        mpi: null_mut(),
        next: null_mut(),
    };
    // SAFETY: the memory has the right size, and no other thread refers to it.
    unsafe { state.write(fresh) };
    Some(state)
}

/// Frees a thread state that was never registered, or whose thread was joined.
///
/// # Safety
/// The state must not be used afterwards.
pub unsafe fn release(state: *mut Thread) {
    let mut r = REGISTRY.lock();
    // SAFETY: guaranteed by the caller.
    unsafe { r.put_free(state) };
}

/// Registers a thread under its `pthread_t`. Both parent and child call this, and the first call takes effect.
///
/// # Safety
/// `state` must be a live thread state.
pub unsafe fn announce(state: *mut Thread, handle: usize) {
    let mut r = REGISTRY.lock();
    // SAFETY: guaranteed by the caller; the registry is locked.
    unsafe {
        if (*state).handle == 0 {
            r.link(state, handle);
        }
    }
}

/// The most recent thread with this `pthread_t` that has not been joined. In [`crate::Mode::Off`] it returns `None`
/// without taking the registry's lock, because nothing would reset that lock in a fork child.
pub fn find(handle: usize) -> Option<*mut Thread> {
    if crate::mode() == crate::Mode::Off {
        return None;
    }
    let r = REGISTRY.lock();
    let mut at = r.buckets[bucket(handle)];
    while !at.is_null() {
        // SAFETY: states in the registry are live.
        unsafe {
            if (*at).handle == handle {
                return Some(at);
            }
            at = (*at).next;
        }
    }
    None
}

/// The largest final clock of the threads whose states were freed.
static FORGOTTEN: AtomicU64 = AtomicU64::new(0);

/// Applies `read` to the thread with this index, if it is registered.
fn of_index<R>(index: u32, read: impl Fn(&Thread) -> R) -> Option<R> {
    let mut found = None;
    each(|t| {
        if t.index == index {
            found = Some(read(t));
        }
        t.index != index
    });
    found
}

/// The clock of a thread of this process. If the thread has ended, the result is at least its final clock.
pub fn clock_of(index: u32) -> u64 {
    of_index(index, Thread::clock_base).unwrap_or_else(|| FORGOTTEN.load(Ordering::Acquire))
}

/// The `pthread_self()` of a live thread, or 0 if it is not known.
pub fn handle_of(index: u32) -> usize {
    of_index(index, |thread| thread.handle).unwrap_or(0)
}

/// The live thread whose static TLS may contain `address`. glibc puts that just below the `pthread_self()` address.
pub fn tls_owner(address: usize) -> Option<u32> {
    /// Enough for the thread-local variables of all libraries loaded at start-up.
    const STATIC_TLS_BYTES: usize = 1 << 16;
    let mut found = None;
    each(|t| {
        if (t.handle.saturating_sub(STATIC_TLS_BYTES)..t.handle).contains(&address) {
            found = Some(t.index);
        }
        found.is_none()
    });
    found
}

/// The largest clock of any thread of this process, including those that have ended.
pub fn clock_of_all() -> u64 {
    let mut clock = FORGOTTEN.load(Ordering::Acquire);
    each(|t| {
        clock = clock.max(t.clock_base());
        true
    });
    clock
}

/// Removes a joined thread from the registry and frees its state.
///
/// # Safety
/// The thread must have ended, and the state must not be used afterwards.
pub unsafe fn forget(state: *mut Thread) {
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
pub unsafe fn detach(state: *mut Thread) {
    let mut r = REGISTRY.lock();
    // SAFETY: guaranteed by the caller.
    unsafe { (*state).detached = true };
    r.unclaimed += 1;
}

/// Calls `visit` for each known thread of this process until it returns `false`.
pub fn each(mut visit: impl FnMut(&Thread) -> bool) {
    let r = REGISTRY.lock();
    for first in r.firsts() {
        let mut at = first;
        while !at.is_null() {
            // SAFETY: states in the registry are live.
            unsafe {
                if !visit(&*at) {
                    return;
                }
                at = (*at).next;
            }
        }
    }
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
pub unsafe fn adopt(state: *mut Thread) {
    tls::set::<{ tls::THREAD }>(state as usize);
    // SAFETY: guaranteed by the caller; the runtime stack belongs to this state.
    unsafe {
        (*state).tid = syscall::gettid();
        if (*state).libc_tid < relive_trace::control::debugger::FIRST_FIXED_TID {
            (*state).libc_tid = (*state).tid;
        }
        runtime_stack::install((*state).runtime_stack);
    }
}

/// The parent index of a thread without a parent.
pub const NO_PARENT: u32 = NONE;
