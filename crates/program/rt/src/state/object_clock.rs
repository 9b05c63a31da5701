//! The storage of the Lamport clocks of synchronisation objects.
//!
//! A plain `pthread_mutex_t` has sixteen bytes that glibc never touches. Its clock is stored there, on the cache line
//! that the lock operation owns anyway, and is protected by the mutex itself. Every other object has its clock in a
//! table hashed by address and updated by compare-and-swap. A collision only adds ordering. That could hide a race, so
//! race detection uses a collision-free table. Process-shared objects have their clocks in the control block.
//!
//! A conservative garbage collector sees the two words in a mutex on a stack, also after its function has returned. Their
//! values differ between the modes, so from the first lock on neither is zero or looks like an address in any mode.

pub mod exact;

use core::sync::atomic::{AtomicPtr, AtomicU64, Ordering};
use relive_sys::linux::syscall::RUNTIME_AREA;
use relive_sys::sync::lock::Lock;

/// An object's clock and its last accessor.
#[derive(Debug, Default)]
#[repr(C)]
pub struct ObjectClock {
    /// Lamport clock.
    pub clock: AtomicU64,
    /// The last accessor, combined with [`USED`]; 0 before the first. The meaning depends on the mode:
    ///
    /// - In a recording: the thread of the last event, for a mutex with an embedded clock or an atomic variable; the
    ///   last locker, for a robust mutex.
    /// - In a replay that derives the order: the thread and number of the last event; see [`pack_event`].
    /// - In another replay that detects races: the segment that last released the object
    ///   (`crates/program/rt-races/src/release_epoch.rs`).
    pub last: AtomicU64,
}

impl ObjectClock {
    /// Creates the clock of an object that has had no events.
    pub const fn new() -> Self {
        Self { clock: AtomicU64::new(0), last: AtomicU64::new(0) }
    }

    /// The last accessor, or 0 if there is none.
    #[inline(always)]
    pub fn last_accessor(&self) -> u64 {
        accessor_in(self.last.load(Ordering::Acquire))
    }

    /// Stores the last accessor. No other thread may do that at the same time.
    #[inline(always)]
    pub fn set_last_accessor(&self, accessor: u64) {
        self.last.store(accessor ^ USED, Ordering::Release);
    }

    /// Stores the last accessor, and returns the previous one.
    #[inline(always)]
    pub fn swap_last_accessor(&self, accessor: u64) -> u64 {
        accessor_in(self.last.swap(accessor ^ USED, Ordering::AcqRel))
    }

    /// Makes the words of a mutex that the calling thread has locked in a replay non-zero, as they were in the
    /// recording. Only a replay that `keeps_clocks` would write the first, and only some would write the second.
    #[inline(always)]
    pub(crate) fn mark_used(&self, keeps_clocks: bool) {
        if self.last.load(Ordering::Relaxed) == 0 {
            self.set_last_accessor(0);
            if !keeps_clocks {
                self.clock.store(1, Ordering::Relaxed);
            }
        }
    }
}

/// What a last accessor is combined with by exclusive or. It fits the immediate operand of one instruction.
const USED: u64 = -0x2152_4111_i64 as u64;

/// The accessor in a word of [`ObjectClock::last`].
#[inline(always)]
pub const fn accessor_in(word: u64) -> u64 {
    if word == 0 { 0 } else { word ^ USED }
}

const TABLE_BITS: u32 = 16;

static TABLE: [ObjectClock; 1 << TABLE_BITS] = [const { ObjectClock::new() }; 1 << TABLE_BITS];

/// The byte offset of the clock in a `pthread_mutex_t`.
pub const MUTEX_CLOCK_OFFSET: usize = 24;

/// The table clock of the object at `address`. Objects may share a clock, except during race detection.
#[inline]
pub fn clock_at(address: usize) -> &'static ObjectClock {
    exact_clock_at(address).unwrap_or_else(|| hashed(address))
}

/// The unshared clock of the object at `address`. Available only during race detection.
#[inline]
pub fn exact_clock_at(address: usize) -> Option<&'static ObjectClock> {
    exact::of(address)
}

/// The address of the object that owns this clock. If several objects or processes share the clock, returns another
/// number that identifies it uniquely.
pub fn address(found: &ObjectClock) -> u64 {
    let own = core::ptr::from_ref(found).addr();
    // The program's heap is inside the address range of the runtime's mappings.
    let is_ours = RUNTIME_AREA.contains(&own) && !relive_heap::RANGE.contains(&own);
    let is_shared = is_ours || TABLE.as_ptr_range().contains(&core::ptr::from_ref(found));
    exact::address(found).unwrap_or(if is_shared { own } else { own - MUTEX_CLOCK_OFFSET }) as u64
}

#[inline]
fn hashed(address: usize) -> &'static ObjectClock {
    let hash = (address as u64 >> 2).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    &TABLE[(hash >> (64 - TABLE_BITS)) as usize]
}

/// An object that has no address in the program's memory, mostly internal state of libc.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Internal {
    /// `rand`, `random`, `srand` and related functions.
    Random = 1,
    /// The `drand48` family.
    Drand48,
    /// `atexit`, `on_exit`, `__cxa_atexit`.
    AtExit,
    /// `pthread_key_create`, `pthread_key_delete`.
    Keys,
    /// The environment variables.
    Environment,
    /// The locale and the time zone.
    Locale,
    /// The dynamic linker's load lock.
    Loader,
    /// The list of all stdio streams.
    Streams,
    /// Process creation.
    Processes,
    /// Cancellation and signals between threads.
    Signals,
    /// The dynamic linker's list of loaded objects, which is locked while callbacks of `dl_iterate_phdr` run.
    Images,
    /// The list of named semaphores.
    Names,
    /// The address space.
    Memory,
    /// The state that the heap and the stack allocator share between threads.
    Heap,
    /// Notification callbacks that the program has requested.
    Notifiers,
    /// The MPI library, as far as the order of calls matters.
    Mpi,
}

/// Whether `found` is the clock of an [`Internal`] object. An object of the program may share that clock.
pub fn is_internal(found: &ObjectClock) -> bool {
    (1..=Internal::Mpi as usize).any(|object| core::ptr::eq(found, clock_at(object * 64)))
}

/// The clock of an internal object.
pub fn internal(object: Internal) -> &'static ObjectClock {
    clock_at(object as usize * 64)
}

/// The lock and the clock of some of glibc's arenas, on cache lines of their own.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct ArenaLock {
    pub(crate) lock: Lock<()>,
    pub(crate) object: ObjectClock,
}

pub(crate) static ARENAS: [ArenaLock; u32::BITS as usize] =
    [const { ArenaLock { lock: Lock::new(()), object: ObjectClock::new() } }; _];

/// Whether `found` is the clock of an arena.
pub fn is_of_arena(found: &ObjectClock) -> bool {
    ARENAS.as_ptr_range().contains(&core::ptr::from_ref(found).cast())
}

/// The value that a recording stores in [`ObjectClock::last`] for `thread`.
#[inline(always)]
pub const fn thread_tag(thread: u32) -> u64 {
    thread as u64 ^ USED
}

const EVENT_BITS: u32 = 40;

/// Packs a thread index and its number of completed events into one word, which is never 0.
pub const fn pack_event(thread: u32, events: u64) -> u64 {
    ((thread as u64 + 1) << EVENT_BITS) | (events & ((1 << EVENT_BITS) - 1))
}

/// Reverses [`pack_event`]. Returns `None` for 0, which means an object without events.
pub const fn unpack_event(word: u64) -> Option<(u32, u64)> {
    match (word >> EVENT_BITS) as u32 {
        0 => None,
        thread => Some((thread - 1, word & ((1 << EVENT_BITS) - 1))),
    }
}

pub(crate) static SHARED_MAPPINGS: AtomicU64 = AtomicU64::new(0);

/// Notes a new process-shared mapping. Addresses that were private before may be shared now.
pub fn note_shared_mapping() {
    SHARED_MAPPINGS.fetch_add(1, Ordering::Release);
}

/// The number of process-shared mappings that the runtime has seen being created.
#[inline(always)]
pub fn shared_mapping_count() -> u64 {
    SHARED_MAPPINGS.load(Ordering::Acquire)
}

/// The number of slots of the control block's table that are probed for one object.
const PROBES: usize = 16;

/// The session-wide entry of a process-shared object, where `key` identifies the object's memory. If all probed slots
/// are taken, the object shares the first one.
pub fn shared(key: u64) -> &'static relive_trace::control::SharedObject {
    let table = &crate::state::control::control_block().shared;
    let key = key | 1;
    let start = (key.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40) as usize;
    let slot = |i: usize| &table[(start + i) % table.len()];
    let own =
        (0..PROBES).map(slot).find(|o| match o.key.compare_exchange(0, key, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => true,
            Err(found) => found == key,
        });
    own.unwrap_or_else(|| slot(0))
}

/// The clock in the entry that [`shared`] returns.
pub fn process_shared_clock(key: u64) -> &'static ObjectClock {
    let object = shared(key);
    // SAFETY: an `ObjectClock` is the two words `clock` and `last`, which `SharedObject` lays out alike (checked
    // below).
    unsafe { &*(&raw const object.clock).cast::<ObjectClock>() }
}

const _: () = {
    use relive_trace::control::SharedObject;
    assert!(core::mem::offset_of!(SharedObject, last) == core::mem::offset_of!(SharedObject, clock) + 8);
    assert!(core::mem::offset_of!(ObjectClock, clock) == 0 && core::mem::offset_of!(ObjectClock, last) == 8);
};

/// The direction of the happens-before edge at an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncDirection {
    /// The event starts an edge to later acquire events.
    Release,
    /// The event ends the edges from earlier release events.
    Acquire,
    /// A release before an I/O call, which only threads that observe the same channel acquire.
    ReleaseTo(IoTarget),
    /// An acquire after an I/O call, of the channels that the call has observed.
    AcquireObserved,
    /// The event is replayed like a release, but starts no edge, because what it sends leaves the program.
    Outward,
}

/// What an I/O call may change for other threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoTarget {
    /// Anything.
    Unknown,
    /// Files and their names.
    Names,
    /// The file whose path is at this address.
    Path(usize),
    /// Whatever this descriptor refers to.
    Descriptor(u32),
    /// The same for the descriptor of a stream, whose lock protects it.
    Stream(u32),
}

/// The session-wide key of the object for descriptors and files. It is above the keys that are hashed from mapped
/// files.
const DESCRIPTORS: u64 = 0x4445_5343_0000_0000;

/// The clock is cached, because looking it up writes to memory that all processes share.
static CLOCK_OF_FILES: AtomicPtr<ObjectClock> = AtomicPtr::new(core::ptr::null_mut());

/// Whether `cell` is the object of the events on descriptors and files.
pub fn is_clock_of_files(cell: &ObjectClock) -> bool {
    core::ptr::eq(cell, CLOCK_OF_FILES.load(Ordering::Relaxed))
}

/// The object of all events on descriptors and files.
pub(crate) fn clock_of_files() -> &'static ObjectClock {
    // SAFETY: the pointer is null or the earlier result; a fork child has the control block at the same address.
    unsafe { CLOCK_OF_FILES.load(Ordering::Relaxed).as_ref() }.unwrap_or_else(|| {
        let found = process_shared_clock(DESCRIPTORS);
        CLOCK_OF_FILES.store(core::ptr::from_ref(found).cast_mut(), Ordering::Relaxed);
        found
    })
}

/// The two clocks that order signals: the process's and the session's.
pub fn clocks_of_signals() -> [&'static ObjectClock; 2] {
    [internal(Internal::Signals), process_shared_clock(SIGNALS)]
}

/// The session-wide key of the object for signals between processes.
pub(crate) const SIGNALS: u64 = 0x5349_474E_0000_0000;

#[cfg(test)]
mod tests {
    use super::{pack_event, unpack_event};

    #[test]
    fn pack_round_trips() {
        assert_eq!(unpack_event(0), None);
        for (t, e) in [(0, 0), (0, 1), (7, 1 << 39), ((1 << 24) - 2, 12345)] {
            assert_eq!(unpack_event(pack_event(t, e)), Some((t, e)));
        }
    }
}
