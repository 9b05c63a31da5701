//! Submits the threads' access logs to the history. Nothing here advances a clock.
//!
//! A thread's log is drained at the end of each segment. Data that the thread reads in many consecutive segments is not
//! in the log. Such reads are sticky (see the history of `relive_happens_before`): their shadow bits stay set, so the
//! instrumentation skips them. The same holds for writes below the stack pointer, where the thread takes leases.

use super::Detector;
use crate::memory::ProcessHost;
use crate::result_file::read_input;
use crate::spinning::signal_progress;
use crate::{AccessLog, Pass, access_tool, is_in_allocator, single_threaded};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;
use relive_accesses::PREFETCHED_LINES;
use relive_dbi::RemoteToolMemory;
use relive_happens_before::{Clock, History, LINE_BYTES, Line, StickyRead, StickyThresholds, ThreadReads};
use relive_order::{Family, Kind};
use relive_rt::state::level;
use relive_rt::state::{control, thread};
use relive_sys::interpose::runtime_stack;
use relive_sys::sync::lock::{BiasedGuard, BiasedLock};
use relive_trace::control::flag;
use relive_trace::races::{WATCH, word};

/// Sticky reads are sampled only in segments of up to this many lines. In longer ones, shared reads are not the main
/// cost.
const SHORT_SEGMENT_LINES: u64 = 256;

/// The sticky reads of each thread, by thread index.
pub(super) struct StickyState {
    threads: Box<[ThreadSlot]>,
    /// True if sticky reads are enabled.
    enabled: bool,
    /// The sorted lines that must not become sticky, because the previous replay misspeculated on them.
    misspeculated: Vec<u64>,
}

/// One thread's state, in its own cache line. Other threads lock it only to end the process or to fork.
#[repr(align(128))]
struct ThreadSlot(BiasedLock<ThreadReads>);

impl StickyState {
    /// Creates the state for `threads` threads.
    ///
    /// If the recording orders memory accesses, sticky reads need the launcher's word that it replays. A stuck replay is
    /// searched for the threads' last reads, which must all be in the logs. They are also disabled for OpenMP, where the
    /// consecutive segments of a thread may be concurrent. A pass that follows atomics has none either: a sticky read
    /// would hide a load, and most hand-overs would misspeculate. In an MPI rank it would hide the read of a pending buffer.
    pub(super) fn new(pass: Pass, threads: u32, openmp: bool) -> Self {
        let without = openmp
            || crate::atomics::get().is_some()
            || control::has_flag(flag::EACH_READ)
            || control::has_flag(flag::MPI);
        let enabled = pass == Pass::Detect
            && !without
            && control::control_block().stuck_thread == 0
            && (!control::has_flag(flag::ATOMICS) || !listed(word::SPECULATE).is_empty());
        let one = |_| ThreadSlot(BiasedLock::new(nothing_read()));
        let threads = if enabled { threads } else { 0 };
        Self {
            threads: (0..threads).map(one).collect(),
            enabled,
            misspeculated: if enabled { listed(word::MISSPECULATED) } else { Vec::new() },
        }
    }

    /// True if speculation is enabled and no earlier replay has misspeculated.
    pub(super) fn may_speculate(&self) -> bool {
        self.enabled && self.misspeculated.is_empty()
    }

    /// Locks the calling thread's state.
    #[inline]
    fn of(&self, me: u32) -> Option<BiasedGuard<'_, ThreadReads>> {
        self.enabled.then(|| self.threads[me as usize].0.lock_often())
    }

    fn of_other(&self, thread: u32) -> Option<BiasedGuard<'_, ThreadReads>> {
        self.enabled.then(|| self.threads[thread as usize].0.lock())
    }
}

/// The state of a thread that has read nothing.
fn nothing_read() -> ThreadReads {
    ThreadReads::new(StickyThresholds::DEFAULT, |line| {
        access_tool::may_stick(line) && Detector::get().sticky.misspeculated.binary_search(&line).is_err()
    })
}

/// The lines of the frames that the calling thread has returned from. If its stack ends sooner (a coroutine stack on
/// the heap), these lines hold other data. A lease there may cost another pass but hides no race.
fn dead_frame_lines() -> Range<u64> {
    const LINES: u64 = 128;
    let pointer = level::program_registers().map(|context| context.general[4] as usize);
    let end = pointer.or_else(runtime_stack::program_stack_pointer).map_or(0, |pointer| pointer as u64 / LINE_BYTES);
    end.saturating_sub(LINES)..end
}

/// Reads the lines that the launcher lists in records of this `kind`.
fn listed(kind: u64) -> Vec<u64> {
    let input = read_input(WATCH);
    let mut lines: Vec<u64> = input
        .as_chunks::<{ word::COUNT }>()
        .0
        .iter()
        .filter(|record| record[0] == kind)
        .map(|record| record[1])
        .collect();
    lines.sort_unstable();
    lines
}

/// True if a thread must close its sticky reads at an event of this kind. Such an event publishes more than the data
/// under one lock, so other threads may then write what the thread has read.
pub(super) fn closes_sticky_reads(kind: Kind) -> bool {
    matches!(kind, Kind::WaitRelease | Kind::Exit | Kind::ThreadExit)
        || matches!(kind.family(), Family::Barrier | Family::Semaphore | Family::Thread)
}

/// Begins and ends sticky reads and leases, after a segment's lines have been checked.
#[inline(never)]
fn update_sticky_lines(
    history: &History<'_, ProcessHost>,
    clock: &Clock,
    reads: &mut ThreadReads,
    segment: &mut impl AccessLog,
) {
    let (sticky_reads, changes) = (history.sticky_reads(), access_tool::changes());
    let (me, time) = (clock.epoch().thread(), clock.epoch().time());
    sticky_reads.take_ended(me, reads, |line| segment.resume_logging(line));
    history.update_leases(clock, reads, changes, dead_frame_lines, |line, leased| {
        if leased { segment.lease(line) } else { segment.resume_logging(line) }
    });
    if reads.should_close(time, changes) {
        sticky_reads.close(me, reads, time, |line| segment.resume_logging(line));
    }
    reads.begun().for_each(|open| segment.make_sticky(open));
}

impl Detector {
    /// Submits the calling thread's log as part of the segment with `clock`.
    #[inline(never)]
    pub(super) fn check(&self, clock: &Clock) {
        if is_in_allocator() {
            let mut reads = self.sticky.of(clock.epoch().thread());
            return access_tool::with_access_log(|segment| self.take(clock, reads.as_deref_mut(), segment));
        }
        self.check_inline(clock);
    }

    /// The inlined form of `check`. It makes no call if the segment is short and nothing else is due, as at most
    /// unlocks.
    #[inline(always)]
    pub(super) fn check_inline(&self, clock: &Clock) {
        let (Some((history, _)), Some(mut reads)) = (&self.history, self.sticky.of(clock.epoch().thread())) else {
            return self.check_without_sticky_reads(clock);
        };
        // With sticky reads enabled, none of the other consumers in `check_lines` needs the lines.
        if access_tool::touched_lines() > PREFETCHED_LINES || reads.is_sampling() || single_threaded::has_one_thread() {
            access_tool::with_access_log(|segment| self.take(clock, Some(&mut reads), segment));
        } else {
            if !reads.open().is_empty() {
                access_tool::with_access_log(|segment| self.submit_sticky_lines(clock, &mut reads, segment));
            }
            self.check_few(history, clock);
        }
        if history.needs_sticky_update(clock, &reads, access_tool::changes()) {
            access_tool::with_access_log(|segment| update_sticky_lines(history, clock, &mut reads, segment));
        }
    }

    /// Atomics make many short segments, whose lines go straight to the history if nothing else needs them.
    #[inline(never)]
    fn check_without_sticky_reads(&self, clock: &Clock) {
        let is_plain = crate::atomics::get().is_some()
            && self.suspects.is_none()
            && !self.mixed.is_used()
            && !self.pending.is_used()
            && access_tool::touched_lines() <= PREFETCHED_LINES
            && !self.openmp.is_used()
            && !self.openmp.is_inside(clock.epoch().thread())
            && !is_in_allocator()
            && !single_threaded::has_one_thread();
        match &self.history {
            Some((history, _)) if is_plain => self.check_few(history, clock),
            _ => access_tool::with_access_log(|segment| self.take(clock, None, segment)),
        }
    }

    #[inline(always)]
    fn check_few(&self, history: &History<'_, ProcessHost>, clock: &Clock) {
        signal_progress();
        let report = &mut |race| self.gather(|found| self.report_race(race, found));
        access_tool::with_access_log(
            #[inline(always)]
            |segment| {
                segment.take_few(
                    #[inline(always)]
                    |line| history.check_one(clock, line, report),
                );
            },
        );
        self.gather(|found| access_tool::with_access_log(|segment| self.take_variables(segment, found)));
    }

    /// Drains a log that has filled up in the middle of a segment.
    pub(crate) fn log_full(&self, me: u32, segment: &mut impl AccessLog) {
        let _entry = self.entry_lock.enter(me);
        self.take(&self.clocks.current(me), self.sticky.of(me).as_deref_mut(), segment);
    }

    #[inline(never)]
    fn take(&self, clock: &Clock, mut reads: Option<&mut ThreadReads>, segment: &mut impl AccessLog) {
        if let Some(reads) = reads.as_deref_mut().filter(|reads| !reads.open().is_empty()) {
            self.submit_sticky_lines(clock, reads, segment);
        }
        let mut reads = reads.filter(|_| segment.count() <= SHORT_SEGMENT_LINES);
        let me = thread::current().index.get();
        // libc's `memcpy` is instrumented even if OpenMP's runtime calls it.
        let is_dropped = self.openmp.is_inside(me) || is_in_allocator();
        self.gather(|found| self.take_variables(segment, found));
        if let Some(suspects) = self.suspects.as_ref().filter(|_| !is_dropped) {
            signal_progress();
            return suspects.take(segment, |lines| self.check_lines(clock, lines, None));
        }
        segment.take_all(|lines| {
            if !is_dropped {
                self.openmp.touched(me, lines);
                self.compare_chunks(me, clock, lines);
                self.check_lines(clock, lines, reads.as_deref_mut());
            }
        });
    }

    #[inline(always)]
    fn take_variables(&self, segment: &mut impl AccessLog, found: &mut Vec<u64>) {
        segment.take_ranges(|range| {
            // A pass that follows atomics tells the chunks of each one.
            if crate::atomics::get().is_none() {
                self.depend_on_thread(thread::current().index.get());
            }
            self.variable(word::VARIABLE, &range, found);
        });
    }

    /// Submits the new accesses to lines on which the thread has sticky reads.
    #[inline(never)]
    fn submit_sticky_lines(&self, clock: &Clock, reads: &mut ThreadReads, segment: &mut impl AccessLog) {
        let Some((history, _)) = &self.history else { return };
        if single_threaded::has_one_thread() {
            // The only thread's accesses are ignored, as in `check_lines`.
            let (me, time) = (clock.epoch().thread(), clock.epoch().time());
            return history.sticky_reads().close(me, reads, time, |line| segment.resume_logging(line));
        }
        let mut new_lines: Vec<Line> = Vec::new();
        segment.new_sticky_accesses(reads.open(), |line| new_lines.push(line));
        for line in new_lines {
            if line.written != 0 {
                history.sticky_reads().close_one(clock.epoch().thread(), reads, clock.epoch().time(), line.number);
                if !is_in_allocator() {
                    self.check_lines(clock, &[line], None);
                }
            } else {
                let more = StickyRead { line: line.number, bytes: line.read };
                self.gather(|found| {
                    history.extend_sticky_read(clock, more, reads, &mut |race| self.report_race(race, found));
                });
            }
        }
    }

    /// Closes all of the thread's sticky reads.
    pub(super) fn close_sticky_reads(&self, me: u32) {
        let Some((history, _)) = &self.history else { return };
        if self.sticky.of(me).is_some_and(|reads| reads.is_any()) {
            let clock = self.clocks.current(me);
            // New accesses to sticky lines are recorded only in their shadow bits, so submit them first.
            self.check(&clock);
            if let Some(mut reads) = self.sticky.of(me) {
                access_tool::with_access_log(|segment| {
                    history
                        .sticky_reads()
                        .close(me, &mut reads, clock.epoch().time(), |line| segment.resume_logging(line));
                });
            }
        }
    }

    /// Resumes logging on the thread's sticky lines that some thread has freed or reallocated.
    pub(super) fn take_ended(&self, me: u32) {
        let (Some((history, _)), Some(mut reads)) = (&self.history, self.sticky.of(me)) else { return };
        // Allocations are far more common than sticky reads. If there are none, leave this to the end of the next
        // segment.
        if !reads.is_any() {
            return;
        }
        access_tool::with_access_log(|segment| {
            history.sticky_reads().take_ended(me, &mut reads, |line| segment.resume_logging(line));
        });
    }

    fn end_leases(&self, me: u32) {
        let (Some((history, _)), Some(mut reads)) = (&self.history, self.sticky.of(me)) else { return };
        access_tool::with_access_log(|segment| {
            history.end_leases(&self.clocks.current(me), &mut reads, |line| segment.resume_logging(line));
        });
    }

    /// Closes the sticky reads and leases of an exiting thread.
    pub(super) fn end_reads(&self, me: u32) {
        self.close_sticky_reads(me);
        self.end_leases(me);
        if let Some(ThreadSlot(reads)) = self.sticky.threads.get(me as usize) {
            *reads.lock() = nothing_read();
            reads.retire();
        }
    }

    /// Forgets all sticky reads and leases in a fork child. What its only thread did in the parent cannot race here.
    pub(super) fn forget_reads(&self, me: u32) {
        if let Some(reads) = self.sticky.of(me) {
            let lines = reads.open().iter().map(|open| &open.line).chain(reads.leased());
            access_tool::with_access_log(|segment| lines.for_each(|&line| segment.resume_logging(line)));
        }
        for thread in &self.sticky.threads {
            *thread.0.lock() = nothing_read();
        }
        if let Some((history, _)) = &self.history {
            history.sticky_reads().reset();
        }
    }

    /// Checks lines of one segment against the history. Their reads may become sticky if the thread's `reads` are
    /// given.
    pub(super) fn check_lines(&self, clock: &Clock, lines: &[Line], reads: Option<&mut ThreadReads>) {
        if self.mixed.is_used() && self.history.is_some() && !single_threaded::has_one_thread() {
            self.check_plain_loads(clock, lines);
        }
        self.check_pending(lines);
        self.check_history(clock, lines, reads);
    }

    /// The same, if the reads are no plain loads of mixed variables.
    pub(super) fn check_history(&self, clock: &Clock, lines: &[Line], reads: Option<&mut ThreadReads>) {
        signal_progress();
        self.report_shared_accesses(lines);
        // The identification pass gets its accesses individually. The only thread's accesses are ignored even when they
        // are instrumented.
        if let Some((history, _)) = self.history.as_ref().filter(|_| !single_threaded::has_one_thread()) {
            self.gather(|found| {
                let mut report = |race| self.report_race(race, found);
                match reads {
                    Some(reads) => history.check_reads(clock, lines, reads, &mut report),
                    None => history.check(clock, lines, &mut report),
                }
                self.last_reads.write_results(clock.epoch().thread(), lines, found);
            });
        }
    }

    /// Submits another thread's log for the segment with `clock`. That thread must not be inside the detector.
    pub(super) fn check_other_thread(&self, clock: &Clock, memory: &RemoteToolMemory) {
        let reads = self.sticky.of_other(clock.epoch().thread());
        let kept = reads.as_deref().map_or(&[][..], ThreadReads::open);
        self.gather(|found| {
            access_tool::read_other_log(
                memory,
                kept,
                |lines| self.check_lines(clock, lines, None),
                |range: Range<u64>| self.variable(word::VARIABLE, &range, found),
            );
        });
    }
}
