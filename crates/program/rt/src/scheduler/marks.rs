//! Marks: the moments between two runs at which a trace of the syscall level can be cut.
//!
//! The launcher publishes the time now and then. The next thread that begins a run logs a mark, and takes a snapshot if a cut
//! lies between this mark and the last. An idle process does neither until it wakes. `docs/internals/snapshots.md` describes
//! the design.

use super::{debugger, log, position, queue, restoring};
use crate::state::control::{self, Mode};
use crate::state::slow_path;
use crate::state::thread::{self, Thread};
use crate::stream::gap::{self, SEEN};
use crate::stream::{chunk, writer};
use crate::upcalls;
use alloc::vec::Vec;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use relive_sys::linux::syscall::combine_key;
use relive_trace::control::flight::{Flight, START_TIME};
use relive_trace::saved_process::Progress;
use relive_trace::schedule::{Entry, Mark};

/// A process waits at most this long after its last mark for a moment at which it can take a snapshot. Then the cut
/// fails, and the ring keeps the older one. Only several failures in a row are reported.
const POSTPONEMENT_MAX_US: u64 = 300_000;
/// A replay makes a few switches at a stop that the recording has made inside a call, and its clock counts those too.
const CLOCK_MARGIN: u64 = 16;
/// The bits of an entry of [`Flight::inherited`] that hold the time. The others tell whose it is.
const TIME_MASK: u64 = (1 << 48) - 1;

/// An upper bound of the debugger's clock, which counts the ticks and the preemptions of all threads.
static CLOCK: AtomicU64 = AtomicU64::new(0);

fn flight() -> &'static Flight {
    &control::control_block().flight
}

/// The entry of [`Flight::inherited`] for the child `number` of the thread `parent`, and its upper bits.
fn inherited(parent: u32, number: u32) -> (&'static AtomicU64, u64) {
    let key = combine_key(combine_key(0, parent.into()), number.into());
    (&flight().inherited[(key >> 32) as usize % flight().inherited.len()], key & !TIME_MASK)
}

/// Called before `thread` executes a program.
pub(crate) fn bequeath(thread: &Thread) {
    let (entry, owner) = inherited(thread.index.get(), thread.children.get());
    entry.store(owner | SEEN.load(Relaxed) & TIME_MASK, SeqCst);
}

/// Called in the first thread of a new image. If its entry was overwritten, it takes one snapshot too many.
pub(super) fn inherit(thread: &Thread) {
    if control::logs_marks() {
        let (entry, owner) = inherited(thread.parent.get(), thread.child_number.get());
        let word = entry.load(SeqCst);
        SEEN.store(START_TIME.max(if word & !TIME_MASK == owner { word & TIME_MASK } else { 0 }), Relaxed);
    }
}

/// Called before the first run of an image or of a fork child.
pub(super) fn reset_clock() {
    CLOCK.store(0, Relaxed);
}

/// Adds to the clock. Only the holder calls this.
pub(super) fn count(ticks: u64) {
    CLOCK.store(CLOCK.load(Relaxed) + ticks, Relaxed);
}

/// Called when a recorded run ends.
#[inline]
pub(super) fn run_ends(thread: &Thread) {
    if control::logs_marks() {
        let ticks = thread.serial.progress().ticks();
        count(ticks - thread.serial.counted.replace(ticks));
        thread.serial.key_rights.set(crate::state::protection_keys::rights());
        // A trace may be cut before the thread's next record.
        writer::close_failure_run(thread);
    }
}

/// Whether the launcher has published a new time.
#[inline]
pub(super) fn is_due() -> bool {
    SEEN.load(Relaxed) < flight().now.load(Relaxed)
}

/// Called before a recorded run begins.
#[inline]
pub(super) fn before_run(thread: &Thread) {
    if is_due() {
        log_mark(thread);
    }
    if control::takes_snapshots() {
        // The thread may have a chunk in a new data file.
        slow_path::open_fast_path();
        if queue::is_shared() {
            end_if_abandoned();
        }
    }
}

fn is_abandoned() -> bool {
    queue::is_shared() && control::process_mode() == Mode::Record && control::has_lost_launcher()
}

/// Called when the trace may lack the run that begins. If the launcher is gone, nothing else will list that gap.
#[cold]
fn abandon() {
    if is_abandoned() {
        let _ = flight().abandoned_at.compare_exchange(0, queue::domain().clock.load(Relaxed), SeqCst, SeqCst);
    }
}

/// Ends the recording of a process in the shared domain if a replay could not reach its next run.
fn end_if_abandoned() {
    if chunk::is_lost() {
        abandon();
    }
    if let clock @ 1.. = flight().abandoned_at.load(SeqCst) {
        chunk::cut(relive_trace::layout::stop::NO_LAUNCHER, clock);
    }
}

#[cold]
fn log_mark(thread: &Thread) {
    if chunk::has_stopped() && !gap::is_open() {
        return SEEN.store(u64::MAX, Relaxed);
    }
    // The launcher publishes a cut before its time.
    let now = flight().now.load(SeqCst);
    let cut = flight().cut.load(SeqCst);
    let mark = Mark { since: SEEN.load(Relaxed), time: now.max(cut), clock: CLOCK.load(Relaxed) };
    // The next process of the shared domain must see the cut too, even if the launcher has lost its CPU in between.
    flight().now.fetch_max(mark.time, SeqCst);
    upcalls::reap_snapshot_writer(false);
    // In the shared domain each run after the first snapshot of a cut must follow its own process's snapshot.
    if mark.is_at(cut)
        && !queue::is_shared()
        && mark.time - mark.since < POSTPONEMENT_MAX_US
        && !upcalls::can_take_snapshot()
    {
        return;
    }
    // A snapshot has no store buffers, and `relive trim` may take one at any mark.
    super::store_buffer::drain(None);
    // A gap that opens during the snapshot begins at this mark.
    SEEN.store(mark.time, Relaxed);
    if mark.is_at(cut) {
        take_snapshot(mark);
    }
    log::append(thread, Entry::Mark(mark));
    gap::report();
    count(CLOCK_MARGIN);
    flight().last_mark.fetch_max(mark.time, Relaxed);
}

fn take_snapshot(mark: Mark) {
    // A snapshot without its segment would spoil the earlier cuts.
    if is_abandoned() || upcalls::take_snapshot(mark).is_none() {
        flight().fail(mark.since);
        abandon();
    }
}

/// Called in a replay when the thread has got the run that follows `mark`.
#[cold]
pub(super) fn replay(mark: Mark) {
    super::store_buffer::drain(None);
    let is_first = restoring::finish();
    debugger::set_clock(if is_first { mark.clock } else { mark.clock.max(debugger::now()) });
    if mark.is_at(flight().cut.load(Relaxed)) {
        take_snapshot(mark);
    }
    flight().last_mark.fetch_max(mark.time, Relaxed);
}

/// Called when a process begins to end. If that end `matters`, no trace may begin at a cut that the process has not seen.
pub(crate) fn process_ends(matters: bool) {
    let since = SEEN.swap(u64::MAX, Relaxed);
    if matters && since < flight().cut.load(SeqCst) {
        flight().fail(since);
    }
}

/// Where a thread that is between two runs stands in its stream and its schedule.
pub(crate) fn progress_of(thread: &Thread) -> Progress {
    let index = thread.index.get();
    let at = position(thread);
    let in_trace = if control::process_mode() == Mode::Replay {
        let length = control::plan().thread(index).schedule_len;
        Progress { schedule_offset: length - thread.serial.replaying.bytes_left(), ..thread.replay.saved(index) }
    } else {
        // SAFETY: a thread that is recorded has a chunk.
        Progress { clock: thread.clock(), hash: unsafe { (*thread.header.get()).hash }, ..Progress::default() }
    };
    Progress {
        index,
        events: at.events,
        anchors: at.anchors,
        ticks: at.ticks,
        children: thread.children.get(),
        has_children: thread.children.get() != thread.adopted.get(),
        is_created: thread.start.get() != [0; 2],
        call_sizes: thread.serial.call_sizes.get().0,
        ..in_trace
    }
}

/// Continues the recording of all `threads` of this process in the files with the index `file`.
pub(crate) fn begin_segment(threads: &[&Thread], file: u32) -> Option<()> {
    control::change_file(file).then_some(())?;
    let headers: Vec<_> = threads.iter().map(|thread| writer::end_segment(thread)).collect();
    thread::forget_chunks_except(threads);
    // SAFETY: the other threads wait for their runs.
    unsafe { chunk::start_file(threads[0].index.get()) };
    for (thread, last) in threads.iter().zip(&headers) {
        writer::begin_segment(thread, last);
        thread.serial.recording.log.restart();
    }
    if gap::is_open() {
        // Other processes can depend on this run through the shared domain, or else only through the kernel.
        let kernel_clock = if queue::is_shared() { 0 } else { control::control_block().kernel_clock.load(SeqCst) };
        flight().note_gap_clock(queue::domain().clock.load(Relaxed).max(kernel_clock));
    }
    (!chunk::has_stopped()).then_some(())
}
