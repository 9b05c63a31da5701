//! What a scan collects for `relive why`: a log of one thread's steps, and the heap calls that concern one address.

use core::sync::atomic::AtomicU64;

/// The number of steps that the log keeps. Step `n` is at index `n % STEPS_MAX`.
pub const STEPS_MAX: usize = 1 << 14;
/// The words of a logged step: the sixteen general registers, the flags, the instruction pointer, the clock, the thread
/// pointer, and the clock at which the thread's run began.
pub const STEP_WORDS: usize = 21;
/// The index in [`Reason::Watch`](super::Reason::Watch) that stands for the [`HeapWatch`].
pub const HEAP_WATCH: u32 = u32::MAX;

/// The log of the stepping thread's registers before each instruction.
#[derive(Debug)]
#[repr(C)]
pub struct StepLog {
    /// Not 0 if a scan is to log its steps.
    pub is_on: AtomicU64,
    /// The address of the log in the debugged process.
    pub address: AtomicU64,
    /// The number of steps so far.
    pub count: AtomicU64,
}

/// A function of libc's allocator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeapFunction {
    /// `free`
    Free,
    /// `malloc`
    Malloc,
    /// `calloc`
    Calloc,
    /// `realloc`
    Realloc,
    /// `aligned_alloc` or `memalign`
    Aligned,
    /// `posix_memalign`
    PosixMemalign,
}

/// The watched functions, with their symbols.
pub const HEAP_FUNCTIONS: [(HeapFunction, &str); 7] = [
    (HeapFunction::Free, "free"),
    (HeapFunction::Malloc, "malloc"),
    (HeapFunction::Calloc, "calloc"),
    (HeapFunction::Realloc, "realloc"),
    (HeapFunction::Aligned, "aligned_alloc"),
    (HeapFunction::Aligned, "memalign"),
    (HeapFunction::PosixMemalign, "posix_memalign"),
];

/// Makes a scan note the calls that allocate or free the block around an address.
#[derive(Debug)]
#[repr(C)]
pub struct HeapWatch {
    /// The address, or 0.
    pub address: AtomicU64,
    /// The addresses of [`HEAP_FUNCTIONS`]. The request must have breakpoints at all but the first two, which
    /// translated code checks, and no others.
    pub functions: [AtomicU64; HEAP_FUNCTIONS.len()],
    /// The number of the scan. A checkpoint may have calls that began in another one.
    pub scan: AtomicU64,
    /// Calls that begin after this clock value are ignored.
    pub until: AtomicU64,
    /// The number of calls that have begun in this scan, and have not returned.
    pub open_calls: AtomicU64,
    /// The last hit: the block's address, its size or 0 if it was freed, and its address before a `realloc` or 0.
    pub found: [AtomicU64; 3],
}

/// The thread run that has begun last, and one at whose start the process is to halt.
#[derive(Debug)]
#[repr(C)]
pub struct Run {
    /// Its ticket.
    pub ticket: AtomicU64,
    /// The clock value at its start.
    pub start: AtomicU64,
    /// One more than the wanted ticket, or 0.
    pub wanted: AtomicU64,
}
