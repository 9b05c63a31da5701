//! The small records that a thread's state holds for higher layers.

use core::cell::Cell;
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use relive_heap::Cache;
use relive_trace::layout::ChunkHeader;

/// A thread's cancellation state, which other threads also read and write.
#[derive(Debug, Default)]
pub struct Cancellation {
    /// The thread has set `PTHREAD_CANCEL_ASYNCHRONOUS`.
    pub asynchronous: AtomicBool,
    /// The thread was sent a cancellation request.
    pub sent: AtomicBool,
    /// The number of the system call that the thread is about to make for glibc's cancellation stub.
    pub system_call: Cell<Option<usize>>,
}

impl Cancellation {
    /// Whether the thread was cancelled asynchronously, and so may have stopped at any instruction.
    pub fn is_async_cancelled(&self) -> bool {
        self.sent.load(Ordering::SeqCst) && self.asynchronous.load(Ordering::SeqCst)
    }
}

/// A stack and the guard below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stack {
    /// Lowest address of the guard.
    pub(crate) start: usize,
    pub(crate) guard: usize,
    /// The size in bytes, without the guard.
    pub(crate) size: usize,
    /// The previous owner's heap cache, or null. It stays with the stack, because libc frees memory until the very end
    /// of a thread.
    pub(crate) heap: *mut Cache,
}

impl Stack {
    /// The lowest usable address.
    pub fn bottom(&self) -> usize {
        self.start + self.guard
    }

    /// The size of the guard in bytes.
    pub fn guard(&self) -> usize {
        self.guard
    }

    /// The usable size in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// The heap cache that goes with the stack, or null.
    pub fn heap(&self) -> *mut Cache {
        self.heap
    }
}

/// The two conditions under which a thread's stack is released without a join.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unused {
    pub(crate) ended: bool,
    pub(crate) detached: bool,
}

/// A thread's state during an ordered instruction or futex call.
#[derive(Debug, Default)]
pub(crate) struct AtomicState {
    /// The number of consecutive loads in a spin loop, and the thread's event count at the last one.
    pub(crate) spins: Cell<(u32, u64)>,
    /// The addresses of the last of those loads.
    pub(crate) polled: Cell<[usize; 4]>,
    /// In a recording: the line that the thread is using without its lock, or 0.
    pub(crate) announced: AtomicU32,
    /// In a recording: the last mark.
    pub(crate) mark: Mark,
    /// The number of such events so far. It stays 0 before format 18.
    pub(crate) events: Cell<u64>,
    /// In a replay: what the instruction does, between the two halves of its event.
    pub(crate) replayed: Cell<Replayed>,
    /// The address that it accesses.
    pub(crate) address: Cell<usize>,
    /// The registers that the second half of the fast path saves. The recording has not put them on the program's stack.
    pub(crate) spilled: Cell<[u64; 4]>,
    /// For the race detector: the instruction's address, its bytes, and the address of its operand.
    pub(crate) access: Cell<Option<(usize, &'static [u8], usize)>>,
    /// The futex word that the thread is waiting on or waking.
    pub(crate) futex_word: Cell<Option<usize>>,
}

/// A record that counts a series of atomic events.
#[derive(Debug, Default)]
pub(crate) struct Mark {
    pub(crate) chunk: Cell<*mut ChunkHeader>,
    /// The number of the event that would continue the series.
    pub(crate) next_event: Cell<u64>,
    /// The count in the record, or null if there is none.
    pub(crate) count: Cell<*mut u16>,
}

/// The ordered instruction that has its turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Replayed {
    #[default]
    None = 0,
    Load,
    Store,
}

impl Replayed {
    pub(crate) const fn of(is_load: bool) -> Self {
        if is_load { Self::Load } else { Self::Store }
    }
}

/// Where the provisional records at the end of a stream begin and end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Provisional {
    pub(crate) header: *mut ChunkHeader,
    pub(crate) used: [u32; 2],
    pub(crate) stored: u64,
}

/// A moment of a `poll` inside a host lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Poll {
    /// The call is about to be made.
    Begins,
    /// It has returned.
    Ends,
}

/// The state of a thread inside libc's resolver.
#[derive(Debug, Default)]
pub struct Lookup {
    /// What runs before and after each `poll`.
    pub around_poll: Cell<Option<fn(Poll)>>,
    /// The address of the interceptor's frame.
    pub frame: Cell<usize>,
    /// Other lookups may run.
    pub is_waiting: Cell<bool>,
    /// The program's state of cancellation, while the interceptor has disabled that.
    pub cancellation: Cell<Option<i32>>,
}
