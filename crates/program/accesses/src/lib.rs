//! Access instrumentation: a translator tool that records which bytes each segment of a thread reads and writes.
//!
//! Each thread has its own shadow memory, with two bits for each byte of the program: touched and written in the
//! current segment. Before each access, an inline check of a few instructions (see `check`) passes if the bits are
//! already set. The first access to each 64-byte line is also logged, so the cost of ending a segment is proportional
//! to what it touched (see [`Segment::take`]).
//!
//! - [`Accesses`]: the tool.
//! - [`Sink`]: selects what is instrumented, and is notified of full logs and of accesses to watched lines.
//! - [`Tables`]: state that the threads share: watched lines, and memory whose shadow aliases that of other memory.
//! - [`Segment`]: what the calling thread has touched.
//! - [`TrackedFunction`] and [`TrackedCall`]: library functions whose accesses are summarised when they return.
//!
//! A byte that a segment both read and wrote is reported as written. Accesses by `lock` instructions and `xchg` are
//! synchronisation, and are reported separately. They also count as reads, which race with a plain store or a free but not
//! with each other. The `classify` module defines what counts as an
//! access, and `evaluate` determines the accessed bytes where they depend on operand values.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

pub mod atomics;
mod calls;
mod check;
mod classify;
mod descriptor;
mod evaluate;
pub mod explicit_access;
pub mod filter;
mod instrument;
mod layout;
mod masked;
mod plan;
mod processor;
pub mod remote;
mod routines;
mod segment;
mod stored;
mod tables;
pub mod update;

pub use crate::descriptor::Kind;
pub use crate::explicit_access::explicit_access;
pub use calls::{TrackedCall, TrackedFunction};
pub use processor::BmiLevel;
pub use segment::{LockedBytes, Segment, WatchedAccess};
pub use stored::Stored;
pub use tables::{Full, Tables};

use atomics::{AtomicAccess, Atomicity};
use core::ops::Range;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU64};
use iced_x86::Mnemonic;
use layout::{ones, word};
use processor::Processor;
use relive_dbi::{AREA_BYTES, Context, ToolMemory};
use tables::Watched;

/// The location of the sink's per-line metadata: an array with 64 bytes for each 64-byte line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LineMetadata {
    /// The start address, aligned to a line.
    pub start: u64,
    /// The size in bytes, a power of two. Lines that are a multiple of this apart share an entry.
    pub bytes: u64,
}

/// The tool's client, which decides what is instrumented and receives notifications.
pub trait Sink: Sync + Sized {
    /// Whether the accesses of the instruction at `ip` are instrumented. Called at translation time.
    fn observes(&self, ip: u64) -> bool {
        let _ = ip;
        true
    }

    /// Whether the reads of an observed instruction are recorded too.
    fn observes_reads(&self, ip: u64) -> bool {
        let _ = ip;
        true
    }

    /// Whether an observed indirect jump's read of its target is recorded.
    fn observes_jump(&self, ip: u64) -> bool {
        let _ = ip;
        true
    }

    /// Whether these bytes are never written, so that reads of them at a constant address need no check. Called at
    /// translation time, and never in [`exact`](Accesses::exactly) mode.
    fn is_constant(&self, bytes: &Range<u64>) -> bool {
        let _ = bytes;
        false
    }

    /// Whether the process is single-threaded, so that no access can race. Code translated meanwhile has only its
    /// locked instructions instrumented. The sink must switch the engine's view whenever the answer changes.
    fn is_single_threaded(&self) -> bool {
        false
    }

    /// The per-line metadata that the sink reads when it takes a segment, so that the tool can prefetch it. Called when
    /// a thread is attached.
    fn line_metadata(&self) -> Option<LineMetadata> {
        None
    }

    /// Returns the function that starts at `ip`, if its calls should be reported to [`Self::returned`]. Called at
    /// translation time.
    fn tracked_function(&self, ip: u64) -> Option<TrackedFunction> {
        let _ = ip;
        None
    }

    /// Whether a tracked function may return through the `ret` at `ip`.
    fn may_return(&self, ip: u64) -> bool {
        let _ = ip;
        false
    }

    /// The address range of the library. Calls from inside it are not tracked.
    fn library(&self) -> Range<u64> {
        0..0
    }

    /// Called when a tracked function is about to return. The sink passes each range that the function read or wrote to
    /// `touch`.
    fn returned(&self, call: &TrackedCall, touch: &mut dyn FnMut(Range<u64>, Kind)) {
        let _ = (call, touch);
    }

    /// Called when a call of function `number` was left without returning, or was interrupted by another tracked call.
    fn abandoned(&self, number: u32) {
        let _ = number;
    }

    /// Whether a function starts at `ip` whose call counts as a read of the byte that its first argument points to. The
    /// read is recorded even in a single-threaded process. Called at translation time.
    fn reads_argument(&self, ip: u64) -> bool {
        let _ = ip;
        false
    }

    /// Whether [`Self::hook`] is to be called before the instruction at `ip`. Called at translation time.
    fn is_hooked(&self, ip: u64) -> bool {
        let _ = ip;
        false
    }

    /// Called before a hooked instruction or a [client request](Site::is_client_request), and before its accesses are
    /// recorded. Dead registers may hold any value.
    fn hook(&self, context: &Context) {
        let _ = context;
    }

    /// The address of the bitmap of synchronisation variables, if the sink follows [`atomics`].
    fn variables(&self) -> Option<u64> {
        None
    }

    /// What is known of the scalar or locked access of the instruction at `ip`. Called at translation time.
    fn atomicity(&self, ip: u64, kind: Kind) -> Atomicity {
        let _ = (ip, kind);
        Atomicity::Never
    }

    /// Called before an access that may synchronise, and after [`Self::watched`]. The thread's registers are unknown.
    fn atomic(&self, access: &AtomicAccess) {
        let _ = access;
    }

    /// Called when the thread's log fills up in the middle of a segment. The sink must take both the lines and the
    /// locked bytes, as at the end of a segment. The segment then continues.
    fn full(&self, segment: &mut Segment<'_, '_, '_, Self>);

    /// Whether the sink has no interest in accesses by the instruction at `ip` to `range` in a watched line, because it
    /// watches other bytes of the line or has seen enough of them. The stored value is then not computed.
    fn is_saturated(&self, ip: u64, range: &Range<u64>) -> bool {
        let _ = (ip, range);
        false
    }

    /// Whether the sink needs the values that the instruction at `ip` stores to watched lines.
    fn wants_value(&self, ip: u64) -> bool {
        let _ = ip;
        true
    }

    /// Called before a thread accesses a watched line. `context` holds the program's registers before the instruction
    /// at its `ip`. Dead registers may hold any value.
    fn watched(&self, context: &Context, access: &WatchedAccess) -> Later {
        let _ = (context, access);
        Later::Report
    }
}

/// How further accesses to the same bytes of a watched line are handled in the current segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Later {
    /// They are reported too.
    Report,
    /// In exact mode, those of the same instruction may pass, until the sink answers [`Later::Report`] for any access.
    Skip,
    /// They may pass, and the bytes are logged with the segment. Does not apply to locked instructions.
    Pass,
    /// Like [`Later::Pass`]. Those of the same instruction may pass in later segments too, until
    /// [`Tables::forget_ignored`].
    Ignore,
}

/// The access instrumentation tool. It must not move while threads are attached.
pub struct Accesses<'t, S> {
    pub(crate) tables: &'t Tables,
    pub(crate) watched: Watched<'t>,
    pub(crate) sink: S,
    pub(crate) processor: Processor,
    exact: bool,
    /// The sink keeps the threads' filters up to date, with [`Segment::watch_only`].
    sink_sets_filters: AtomicBool,
    counted: [u64; COUNTED],
    log_lines: u64,
}

/// Maximum number of instructions whose executions can be counted.
pub const COUNTED: usize = 2;

impl<'t, S: Sink> Accesses<'t, S> {
    /// Creates a tool that reports to `sink`. `watched` is zeroed storage for the set of watched lines. For fast
    /// lookups it should have twice as many entries as there will be lines.
    pub fn new(tables: &'t Tables, watched: &'t [AtomicU64], sink: S) -> Self {
        Self {
            tables,
            watched: Watched(watched),
            sink,
            processor: Processor::detect(),
            exact: false,
            sink_sets_filters: AtomicBool::new(false),
            counted: [0; COUNTED],
            log_lines: u64::MAX,
        }
    }

    /// Restricts the emitted code to `bits`, regardless of what the processor supports.
    #[must_use]
    pub fn with(mut self, bits: BmiLevel) -> Self {
        self.processor.bits = bits;
        self
    }

    /// Enables exact mode, for use with watched lines. Accesses are not grouped but checked one by one, so each is
    /// reported just before it happens. Most accesses to other lines are not logged (see [`filter`]).
    #[must_use]
    pub fn exactly(mut self) -> Self {
        self.exact = true;
        self
    }

    /// Makes each thread count how often it reaches the instructions at these addresses; 0 marks an unused entry. An
    /// instruction is counted before its accesses are recorded.
    #[must_use]
    pub fn counting(mut self, counted: [u64; COUNTED]) -> Self {
        self.counted = counted;
        self
    }

    /// How often the thread that owns `memory` has reached each counted instruction.
    pub fn passes(&self, memory: &ToolMemory<'_>) -> [u64; COUNTED] {
        core::array::from_fn(|number| memory.word(word::PASSES + number))
    }

    /// Limits the log of each thread that is attached from now on to `lines` lines. The maximum is 2^27.
    #[must_use]
    pub fn with_log_of(mut self, lines: u64) -> Self {
        self.log_lines = lines.max(segment::ENTRY_WORDS);
        self
    }

    /// Returns the sink.
    pub fn sink(&self) -> &S {
        &self.sink
    }

    /// Returns the tables that the threads share.
    pub fn tables(&self) -> &'t Tables {
        self.tables
    }

    /// Watches the line with this number (its address divided by 64), starting with each thread's next segment. Every
    /// access to the line is reported to the sink. It is logged with the segment only if the sink answers
    /// [`Later::Pass`].
    ///
    /// # Errors
    /// If the set of watched lines is full.
    pub fn watch(&self, line: u64) -> Result<(), Full> {
        self.watched.insert(line)?;
        self.tables.admit(line);
        Ok(())
    }

    pub(crate) fn is_watched(&self, line: u64) -> bool {
        self.tables.may_be_watched(line) && self.watched.contains(line)
    }

    /// Returns the current segment of the thread that owns `memory`.
    pub fn segment<'s, 'm>(&'s self, memory: &'s mut ToolMemory<'m>) -> Segment<'s, 'm, 't, S> {
        Segment { accesses: self, memory, stored: Stored::Unknown }
    }

    /// Returns the executed instructions whose accessed bytes could not be determined, with their execution counts.
    pub fn unobserved(&self) -> impl Iterator<Item = (Mnemonic, u64)> + '_ {
        let found = self.tables.unknown.iter().map(|slot| slot.load(Relaxed));
        found.filter_map(|entry| {
            let mnemonic = Mnemonic::try_from((entry >> tables::COUNT_BITS) as usize).ok()?;
            (entry != 0).then_some((mnemonic, entry & ones(tables::COUNT_BITS)))
        })
    }
}

/// The metadata of a segment's first lines, up to this number, is prefetched as they are logged.
pub const PREFETCHED_LINES: u64 = 64;

const _: () = assert!(AREA_BYTES.is_multiple_of(64), "the shadow must be aligned");
