//! The detector's state in this process, and the handling of each detector event.
//!
//! This file fixes the order in which segments are submitted and clocks advance. A segment is submitted to the
//! histories before its thread's next release. If an acquire ends a segment, it is submitted with the clock that it had
//! before.

use super::allocators::Allocators;
use super::channels::Channels;
use super::edges::{self, Edge};
use super::entry_lock::EntryLock;
use super::identify::{AllProgress, IdentifyPass};
use super::last_reads::LastReads;
use super::memory::{self, Mapped, ProcessHost};
use super::openmp::{self, Constructs};
use super::periods::Periods;
use super::process_exit::ProcessExit;
use super::quiescent::Quiescence;
use super::result_file::ResultFile;
use super::robust::RobustOwners;
use super::{DetectorEvent, Pass, redundant_unlocks, release_epoch, single_threaded, spinning, thread_names};
use crate::access_tool;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use atomic_edges::AtomicEdges;
pub(super) use atomic_edges::OrderedAccess;
use core::sync::atomic::{AtomicPtr, AtomicU64, Ordering};
use mixed::Mixed;
use pending_buffers::PendingBuffers;
use relive_accesses::{Later, LineMetadata};
use relive_happens_before::{Clock, Clocks, History, Touch};
use relive_order::Kind;
use relive_rt::state::object_clock::{self, ObjectClock};
use relive_rt::state::{control, shared_mappings, thread};
use relive_sys::sync::lock::Lock;
use relive_trace::control::flag;
use relive_trace::races::{FOUND, word};
use repeated_releases::RepeatedReleases;
use submit::{StickyState, closes_sticky_reads};
use suspects::Suspects;

mod allocators;
mod atomic_edges;
mod atomics;
mod descriptors;
mod hooked;
mod io;
mod low_water;
mod memory_events;
mod mixed;
pub(crate) mod mutexes;
mod pending_buffers;
mod repeated_releases;
mod results;
mod stuck_spin;
mod submit;
mod suspects;
mod variables;

/// A log with at most this many lines delays no other thread if it is submitted later.
const FEW_LINES: u64 = 16;

/// The detector of this process.
pub(super) struct Detector {
    pass: Pass,
    clocks: Clocks,
    /// The history of the detection pass, and its mapping.
    history: Option<(History<'static, ProcessHost>, Mapped)>,
    /// The number of lines that long segments have submitted since the low-water mark was last raised.
    lines: AtomicU64,
    found: Lock<Found>,
    /// The (thread, key) pairs of the read-write locks that are held for writing.
    writers: Lock<BTreeSet<(u32, u64)>>,
    robust: Lock<RobustOwners>,
    channels: Lock<Channels>,
    allocators: Lock<Allocators>,
    identify: Lock<IdentifyPass>,
    progress: AllProgress,
    entry_lock: EntryLock,
    process_exit: ProcessExit,
    last_reads: LastReads,
    sticky: StickyState,
    quiescence: Quiescence,
    atomic_edges: Option<AtomicEdges>,
    repeated_releases: Lock<RepeatedReleases>,
    mixed: Mixed,
    suspects: Option<Suspects>,
    periods: Periods,
    openmp: Constructs,
    pending: PendingBuffers,
    /// True if the pass takes none of the shortcuts that fail if a thread switches between OpenMP's tasks.
    expects_openmp: bool,
}

/// What the detection pass has reported to the launcher.
struct Found {
    result_file: ResultFile,
    /// For each line, the racing bytes.
    racing: BTreeMap<u64, u64>,
    /// The synchronisation variables, as (record type, line, bytes).
    variables: BTreeSet<(u64, u64, u64)>,
    /// For each process-shared line, the bytes that this process has read and written.
    shared: BTreeMap<u64, [u64; 2]>,
}

impl Found {
    fn new() -> Self {
        Self {
            result_file: ResultFile::new(FOUND),
            racing: BTreeMap::new(),
            variables: BTreeSet::new(),
            shared: BTreeMap::new(),
        }
    }
}

static STATE: AtomicPtr<Detector> = AtomicPtr::new(core::ptr::null_mut());

/// Whether the trace has the events of pthreads, from which two speculations learn what will happen next.
fn has_events() -> bool {
    !relive_rt::state::level::is_syscall_level()
}

/// The key that identifies an object in the vector clocks.
fn key(cell: &ObjectClock) -> u64 {
    object_clock::address(cell)
}

impl Detector {
    /// Creates the process's detector. Returns false if there is not enough memory for it.
    pub(crate) fn begin(pass: Pass, first: u32) -> bool {
        let history = if pass == Pass::Detect { memory::history() } else { None };
        let begun =
            (pass == Pass::Identify || history.is_some()) && object_clock::exact::begin() && crate::atomics::begin();
        let threads = control::control_block().thread_count;
        let expects_openmp = openmp::follows_constructs()
            && (pass == Pass::Identify || control::has_flag(flag::EACH_READ) || access_tool::has_openmp());
        let sticky = StickyState::new(pass, threads, expects_openmp);
        let progress = AllProgress::new(if pass == Pass::Identify { threads } else { 0 });
        let state = Box::new(Self {
            pass,
            clocks: Clocks::new(threads),
            history,
            lines: AtomicU64::new(0),
            found: Lock::new(Found::new()),
            writers: Lock::new(BTreeSet::new()),
            robust: Lock::new(RobustOwners::default()),
            channels: Lock::new(Channels::default()),
            allocators: Lock::default(),
            identify: Lock::new(IdentifyPass::new(pass, progress)),
            progress,
            entry_lock: EntryLock::new(threads),
            process_exit: ProcessExit::new(),
            last_reads: LastReads::new(),
            quiescence: Quiescence::new(sticky.may_speculate() && has_events()),
            sticky,
            atomic_edges: AtomicEdges::load(pass),
            repeated_releases: Lock::default(),
            mixed: Mixed::default(),
            // OpenMP's tasks and chunks need all lines.
            suspects: (pass == Pass::Detect && !expects_openmp).then(Suspects::load).flatten(),
            periods: Periods::load(threads),
            openmp: Constructs::new(threads, expects_openmp),
            pending: PendingBuffers::default(),
            expects_openmp,
        });
        if !expects_openmp {
            release_epoch::begin(pass);
        }
        edges::IGNORES_LOCKS.store(control::has_flag(flag::IGNORES_LOCKS), Ordering::Relaxed);
        start(&state.clocks, first);
        state.report_image(word::BEGUN);
        STATE.store(Box::leak(state), Ordering::Release);
        begun
    }

    /// The detector of this process.
    pub(super) fn get() -> &'static Self {
        // SAFETY: the pointer is null or a leaked box.
        unsafe { STATE.load(Ordering::Acquire).as_ref() }.expect("the race detector is initialised")
    }

    pub(super) fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// True if accesses may be skipped speculatively.
    pub(super) fn may_speculate(&self) -> bool {
        self.sticky.may_speculate()
    }

    /// The location of the history's cells.
    pub(super) fn history_cells(&self) -> Option<LineMetadata> {
        self.history.as_ref().map(|(_, memory)| memory.cells())
    }

    /// Handles a detector event of thread `me`.
    pub(super) fn handle(&self, me: u32, detector_event: &DetectorEvent<'_>) {
        let _entry = self.entry_lock.enter(me);
        redundant_unlocks::clear_segment();
        match detector_event {
            DetectorEvent::Started => self.process_exit.started(me),
            DetectorEvent::MemoryShared => single_threaded::always_instrument(),
            DetectorEvent::Event { kind, cells, exact } => self.event(me, *kind, cells, *exact),
            DetectorEvent::Created { child, is_restored } => self.created(me, *child, *is_restored),
            DetectorEvent::Joined(other) => {
                let ended = self.clocks.join(me, *other);
                self.clocks.forget_thread(*other);
                self.ended(ended);
                if self.clocks.is_sole_thread(me) {
                    self.submit(me);
                    single_threaded::begins();
                }
            }
            DetectorEvent::Robust { cell, taken: true } => self.robust.lock().locked(me, key(cell)),
            DetectorEvent::Robust { cell, taken: false } => self.robust.lock().unlocked(me, key(cell)),
            DetectorEvent::OnceDone(cell) => self.ended(self.clocks.acquire(me, key(cell))),
            DetectorEvent::Release(key) => {
                self.flush(me);
                self.clocks.release(me, *key);
            }
            DetectorEvent::Acquire(key) => {
                self.acquire_pending(me);
                self.ended(self.clocks.acquire(me, *key));
            }
            DetectorEvent::Forget(range) => {
                self.flush(me);
                self.forget_history(me, range);
            }
            DetectorEvent::FencesAllThreads => self.fence_all_threads(me),
            DetectorEvent::Misuse(kind, mutex) => self.misuse(me, *kind, *mutex),
            // The lines would be submitted twice.
            DetectorEvent::Pauses if self.pass == Pass::Detect && access_tool::touched_lines() <= FEW_LINES => {}
            DetectorEvent::Pauses | DetectorEvent::Waits => {
                self.acquire_pending(me);
                self.submit(me);
                if let DetectorEvent::Waits = detector_event {
                    self.clocks.publish(me);
                }
            }
            DetectorEvent::DescriptorsShared => self.channels.lock().share(),
            DetectorEvent::UsesObject(byte) => self.runtime_access(me, false, byte, super::Content::Object),
            DetectorEvent::Forked => self.fork(me),
            DetectorEvent::Reset(range) => self.remapped(me, range),
            DetectorEvent::Allocated { block, asked } => self.allocated(me, block, *asked),
            DetectorEvent::Freed(range) => self.free(me, range),
            DetectorEvent::PassesBuffer { ranges, is_written } => self.pass_buffer(me, ranges, *is_written),
            DetectorEvent::PostsBuffer { number, ranges, is_written } => {
                self.post_buffer(me, *number, ranges, *is_written);
            }
            DetectorEvent::CompletesBuffer(number) => self.complete_buffer(me, *number),
            DetectorEvent::LeavesAllocator => self.submit(me),
            DetectorEvent::Named { thread, name } => thread_names::set(*thread, *name),
            DetectorEvent::OrderedAccess(instruction) => self.ordered_access(me, instruction),
            DetectorEvent::Syscall(call) => self.follow_syscall(me, call),
            DetectorEvent::SyscallAccess { written, range } => self.syscall_access(me, *written, range),
            DetectorEvent::WriteToClosed(descriptor) => self.touch_descriptor(me, *descriptor, false),
        }
    }

    fn created(&self, me: u32, child: u32, is_restored: bool) {
        // The initial thread is not registered until this point.
        self.process_exit.register(me);
        self.process_exit.expect(child);
        self.flush(me);
        self.close_sticky_reads(me);
        let made = self.clocks.create(me, child);
        assert_eq!(made, Ok(()), "a thread is created only once");
        self.openmp.created(me, child);
        if self.pass == Pass::Identify && !is_restored {
            self.identify.lock().created(me, child);
        }
    }

    /// Brings the thread's clock up to date and submits its accesses.
    fn flush(&self, me: u32) {
        self.acquire_pending(me);
        self.submit(me);
    }

    fn event(&self, me: u32, kind: Kind, cells: &[&ObjectClock], exact: bool) {
        spinning::has_progressed();
        self.acquire_pending(me);
        self.quiescence.before_event(me, &self.clocks);
        let first = edges::of(kind, cells.first().copied());
        if matches!(first, Edge::Release | Edge::ReleaseEither | Edge::AcquireRelease | Edge::Arrive | Edge::Flush) {
            self.submit(me);
        }
        if closes_sticky_reads(kind) {
            self.close_sticky_reads(me);
        }
        // What OpenMP's runtime does for itself guarantees nothing to the program.
        let ordering = if self.openmp.is_inside(me) { &[] } else { cells };
        for (index, cell) in ordering.iter().enumerate() {
            if self.io_edge(me, cell) {
                continue;
            }
            self.check_skipped_unlock(me, cell);
            let edge = edges::of(kind, Some(cell));
            self.synchronise_in_chunk(me, key(cell), edge.direction(), || {
                self.edge(me, edge, cell, exact && index == 0);
            });
            if kind == Kind::WaitRelease {
                release_epoch::waits_with(cell);
            }
        }
        if self.quiescence.after_event(me, kind, &self.clocks).is_err() {
            self.report_misspeculation();
        }
        let key = cells.first().map_or(0, |cell| key(cell));
        if self.pass == Pass::Identify && !self.progress.try_event(me, kind, key) {
            self.identify.lock().event(me, kind, key);
        }
    }

    /// Acquires the synchronisation variables that the thread has read, before it does anything else.
    fn acquire_pending(&self, me: u32) {
        crate::atomics::acquire_pending(me, &self.clocks);
        if self.progress.has_accessed(me) {
            self.identify.lock().acquire_pending(me, &self.clocks);
        }
    }

    fn edge(&self, me: u32, edge: Edge, cell: &ObjectClock, exact: bool) {
        let (clocks, key) = (&self.clocks, key(cell));
        let mut known = None;
        let ended = match edge {
            Edge::Acquire => clocks.acquire(me, key),
            Edge::AcquireShared => clocks.acquire_shared(me, key),
            Edge::AcquireAsWriter => {
                self.writers.lock().insert((me, key));
                clocks.acquire(me, key)
            }
            Edge::Depart => clocks.depart(me, key),
            Edge::ReleaseEither if !self.writers.lock().remove(&(me, key)) => {
                clocks.release_shared(me, key);
                None
            }
            Edge::Release | Edge::ReleaseEither => {
                let released = clocks.release(me, key);
                known = if exact { released } else { None };
                None
            }
            Edge::AcquireRelease => {
                clocks.acquire_release(me, key);
                None
            }
            Edge::Arrive => {
                let parties = thread::current().parties.get();
                clocks.arrive(me, key, (parties != 0).then_some(parties));
                None
            }
            Edge::Flush | Edge::Nothing => None,
        };
        if !matches!(edge, Edge::Acquire | Edge::AcquireShared | Edge::Flush | Edge::Nothing) {
            release_epoch::released(cell, known);
        }
        self.ended(ended);
    }

    /// Follows an acquire: submits the segment with `clock`, if the acquire ended one.
    fn ended(&self, clock: Option<Clock>) {
        if let Some(clock) = clock {
            self.check(&clock);
        }
    }

    /// Checks the thread's accesses since its last synchronisation against those of other threads.
    #[inline(never)]
    fn submit(&self, me: u32) {
        self.submit_with(me, |clock| self.check(clock));
    }

    #[inline(always)]
    fn submit_with(&self, me: u32, check: impl FnOnce(&Clock)) {
        let lines = access_tool::touched_lines();
        self.with_low_water(
            me,
            lines,
            #[inline(always)]
            || self.clocks.with_current(me, check),
        );
        if self.progress.has_accessed(me) {
            self.identify.lock().flush(true);
        }
    }

    /// Runs `fork` while no other thread is inside the detector, holding the locks that threads take there.
    pub(super) fn around_fork(&self, me: u32, fork: &mut dyn FnMut()) {
        let _fork_guard = self.entry_lock.lock_for_fork(me);
        let _entry = self.entry_lock.enter(me);
        let first = (self.identify.lock(), self.writers.lock(), self.robust.lock(), self.channels.lock());
        let found = self.found.lock();
        self.process_exit.around(&self.entry_lock, fork);
        drop((found, first));
    }

    /// Resets the detector in a fork child. Nothing that other threads did can race with its only thread.
    fn fork(&self, me: u32) {
        release_epoch::forked();
        redundant_unlocks::forked();
        self.forget_reads(me);
        crate::atomics::LAST_LOAD.abandon(thread::current());
        self.clocks.reset();
        start(&self.clocks, me);
        // This also clears the cell locks that other threads held.
        if let Some((_, memory)) = &self.history {
            memory.clear();
        }
        *self.found.lock() = Found::new();
        self.writers.lock().clear();
        self.robust.lock().clear();
        self.repeated_releases.lock().clear();
        self.mixed.fork();
        self.periods.fork(me);
        self.quiescence.fork();
        self.openmp.fork();
        self.pending.fork();
        self.process_exit.fork();
        self.report_image(word::BEGUN);
        self.report_shared_files();
        self.identify.lock().fork(self.pass, me);
        access_tool::watch_only(|_| true);
        single_threaded::forked();
    }

    /// Ends the thread's quiescent phase, because it creates another thread or exits.
    pub(super) fn end_quiescence(&self, me: u32) {
        self.quiescence.end(me, &self.clocks);
    }

    /// Handles a thread's exit, at its last system call.
    pub(super) fn ends(&self, me: u32) {
        let _entry = self.entry_lock.enter(me);
        self.end_quiescence(me);
        self.process_exit.unregister(me);
        self.acquire_pending(me);
        self.submit(me);
        self.end_reads(me);
        self.suspects.iter().for_each(Suspects::run_ends);
        // The kernel passes these mutexes to other threads after the exit.
        let left = self.robust.lock().take_those_of(me);
        for key in left {
            self.clocks.release(me, key);
        }
        self.clocks.end(me);
    }

    /// Handles the last system call of the thread that ends the process. There is no event if libc exits for the last
    /// thread.
    pub(super) fn process_ends(&self, me: u32) {
        self.acquire_pending(me);
        self.last_reads.begins();
        self.submit(me);
        self.process_exit.let_others_run(me, &self.entry_lock, |other| !self.openmp.is_inside(other));
        let earlier_logs = self.isolate_spin_loops(me);
        self.process_exit.collect_logs(me, &self.entry_lock, |other, memory| {
            let clock = self.clocks.current(other);
            self.check_earlier_log(&earlier_logs, &clock);
            if !self.openmp.is_inside(other) {
                self.check_other_thread(&clock, memory);
            }
        });
        if self.pass == Pass::Detect {
            self.report_unobserved();
            self.report_image(word::ENDED);
        }
    }

    /// Handles an access to watched bytes before it executes.
    pub(super) fn access(&self, me: u32, access: &super::Access) -> Later {
        let _entry = self.entry_lock.enter(me);
        spinning::note(access);
        spinning::signal_progress();
        // Ignore the only thread's accesses, as `check_lines` does, unless other processes may be waiting for them.
        let counts = access.touch == Touch::Locked
            || !single_threaded::has_one_thread()
            || shared_mappings::is_process_shared(access.range.start as usize);
        let is_checked = !self.openmp.is_inside(me);
        if is_checked {
            self.identify_pending(me, access);
        }
        if counts && is_checked {
            self.touched_range(me, &access.range);
            let segment = || self.clocks.current(me).epoch();
            if let Some(chunk) = self.openmp.chunks(me).and_then(|mut chunks| chunks.running(segment)) {
                self.identify.lock().access_in_chunk(me, chunk, &self.clocks.current(me), access);
            }
        }
        if counts { self.identify.lock().access(me, &self.clocks, access, is_checked) } else { Later::Pass }
    }
}

fn start(clocks: &Clocks, thread: u32) {
    let started = clocks.start(thread);
    assert_eq!(started, Ok(()), "the initial thread starts only once");
}
