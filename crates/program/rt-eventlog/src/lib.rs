//! Writes the event log of a replay, from which the launcher builds the timeline.
//!
//! The gate calls [`request`] before an operation that may wait, and [`complete`] after any operation, while it
//! still has the turn. A thread whose last record is a request was blocked when the recording ended.
//!
//! Each record carries the time for which the thread has run since its previous one. The waits that only the replay
//! has are left out (`stop_clock`); the launcher works out the program's own waits from the order of the records.
//!
//! When no log is wanted, each hook costs one flag test.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod accesses;
mod observer;
mod sites;
mod stopwatch;
pub(crate) mod syscalls;
mod thread_log;

use core::ptr::null_mut;
use core::sync::atomic::{AtomicPtr, Ordering};
pub use observer::EventLog;
use relive_eventlog::{LogFile, Record};
pub(crate) use relive_eventlog::{Op, flag};
use relive_rt::gate::observer::Interest;
use relive_rt::lifecycle;
use relive_rt::state::control;
use relive_rt::state::thread::{self, Local, Thread};
use relive_sys::linux::signal::Context;
use thread_log::ThreadLog;

/// The process's log file, or null if the launcher wants no log.
static FILE: AtomicPtr<LogFile<'static>> = AtomicPtr::new(null_mut());

static LOG: Local<ThreadLog> = Local::new(|thread| ThreadLog::new(thread.index.get()));

/// A synchronisation object.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Object {
    /// Its address.
    pub address: u64,
    /// What identifies it in every process that maps it; 0 if it is private.
    pub key: u64,
}

impl Object {
    /// An object that no other process maps.
    pub(crate) const fn private(address: usize) -> Self {
        Self { address: address as u64, key: 0 }
    }

    fn record(self, op: Op, detail: u64) -> Record<'static> {
        Record { object: self.address, key: self.key, detail, ..Record::new(op) }
    }
}

/// Whether this process writes an event log.
#[inline(always)]
pub fn is_on() -> bool {
    !FILE.load(Ordering::Relaxed).is_null()
}

fn file() -> &'static LogFile<'static> {
    // SAFETY: callers have tested `is_on`, and `start_process` stores a pointer to memory that is never freed.
    unsafe { &*FILE.load(Ordering::Acquire) }
}

/// The calling thread, if it writes to the log.
#[inline(always)]
pub fn logging_thread() -> Option<&'static Thread> {
    let thread = if is_on() { thread::current_if_known()? } else { return None };
    // The fork handlers of other libraries run before the runtime's, and a child must not write to its parent's chunk.
    if thread.forking.get().is_some() {
        lifecycle::init_fork_child(thread);
    }
    Some(thread)
}

/// The stopwatch of a thread that writes to the log.
pub fn stopwatch(thread: &Thread) -> &thread_log::Stopwatch {
    &LOG.of(thread).stopwatch
}

/// Opens the log, if the launcher wants one, and logs the start of the first thread. A fork child calls it again.
pub(crate) fn start_process(thread: &Thread) {
    if !is_on() {
        let Some(file) = control::event_log_path().and_then(LogFile::open) else { return };
        let Some(memory) = relive_rt::state::arena::allocate(size_of::<LogFile<'_>>()) else { return };
        // SAFETY: the memory is fresh, and has the size of the value.
        unsafe { memory.cast::<LogFile<'static>>().write(file) };
        FILE.store(memory.cast(), Ordering::Release);
        Interest::Operations.declare();
    }
    // A fork child has inherited its parent's chunk.
    LOG.of(thread).writer.borrow_mut().close();
    let own_stack = LOG.of(thread).own_stack.take();
    LOG.abandon(thread);
    LOG.of(thread).own_stack.replace(own_stack);
    sites::start_process(thread);
    log_start(thread);
}

/// Logs the start of the calling thread, which another thread of the process has created.
pub(crate) fn start_thread(thread: &Thread) {
    if is_on() {
        // glibc puts the thread control block at the upper end of the stack.
        let top = relive_rt::state::level::program_thread_pointer() as usize;
        LOG.of(thread).own_stack.replace(top..top);
        log_start(thread);
    }
}

fn log_start(thread: &Thread) {
    let stamp = LOG.of(thread).stopwatch.pause();
    append(thread, Record { stamp, ..Record::new(Op::Start) });
    LOG.of(thread).stopwatch.resume();
}

/// Discards the time that the runtime has taken to start up in this process. `auxiliary` is the address of the
/// auxiliary vector, which lies above all frames of the main thread.
pub(crate) fn program_starts(auxiliary: usize) {
    if let Some(thread) = logging_thread() {
        LOG.of(thread).own_stack.replace(auxiliary..auxiliary);
        LOG.of(thread).stopwatch.resume();
        LOG.of(thread).stopwatch.exchange((0, 0));
    }
}

/// Logs that the calling thread leaves its start routine ([`Op::Finish`]) or ends its process image ([`Op::Exit`]). The
/// replay's waits for other threads follow, so the thread's time counts again only after a further record.
pub(crate) fn end_thread(op: Op) {
    if let Some(thread) = logging_thread() {
        let stamp = LOG.of(thread).stopwatch.pause();
        append(thread, Record { stamp, ..Record::new(op) });
        LOG.of(thread).writer.borrow_mut().close();
    }
}

/// Logs that the calling thread has crashed with `signal` in `context`.
pub(crate) fn crashed(signal: u32, context: &Context) {
    // A signal from another thread may have interrupted the log's own code.
    if let Some(thread) = logging_thread().filter(|thread| !LOG.of(thread).is_in_use()) {
        let stamp = LOG.of(thread).stopwatch.pause();
        let site = sites::of_context(thread, context);
        append(thread, Record { stamp, site, detail: signal.into(), ..Record::new(Op::Crash) });
    }
}

/// Logs that the calling thread asks at `pc` for an operation that may wait. `describe` returns its object and detail.
#[inline(always)]
pub(crate) fn request(op: Op, pc: usize, describe: impl FnOnce() -> (Object, u64)) {
    if let Some(thread) = logging_thread() {
        let (object, detail) = describe();
        log_request(thread, object.record(op, detail), pc);
    }
}

/// Logs that an operation of the calling thread has taken effect. It must be called before another thread can see that.
#[inline(always)]
pub(crate) fn complete(op: Op, pc: usize, describe: impl FnOnce() -> (Object, u64)) {
    if let Some(thread) = logging_thread() {
        let (object, detail) = describe();
        log_completion(thread, object.record(op, detail), pc);
    }
}

#[inline(never)]
fn log_request(thread: &Thread, record: Record<'_>, pc: usize) {
    let stamp = LOG.of(thread).stopwatch.pause();
    log_request_at(thread, Record { stamp, ..record }, pc);
}

/// Logs a request that has its stamp already.
pub fn log_request_at(thread: &Thread, record: Record<'_>, pc: usize) {
    let site = sites::of_call(thread, pc, record.op);
    LOG.of(thread).requested.set(Some((record.op, site)));
    append(thread, Record { is_request: true, site, ..record });
}

/// Logs that the operation of `record`, called at `pc`, has taken effect.
#[inline(never)]
pub fn log_completion(thread: &Thread, record: Record<'_>, pc: usize) {
    let stamp = LOG.of(thread).stopwatch.pause();
    // A signal handler may have left the requested operation, or be running inside it.
    let site = match LOG.of(thread).requested.take() {
        Some((op, site)) if op == record.op || record.op == Op::Sleep => site,
        _ => sites::of_call(thread, pc, record.op),
    };
    append(thread, Record { stamp, site, ..record });
    LOG.of(thread).stopwatch.resume();
}

/// Appends `record` with the time that the thread has run since its previous one.
#[inline]
fn append(thread: &Thread, record: Record<'_>) {
    let (log, events) = (LOG.of(thread), thread.replay.events());
    let (mut work, blocked) = log.stopwatch.exchange((0, 0));
    if blocked > 0 {
        let (stamp, work) = (record.stamp, core::mem::take(&mut work));
        log.writer
            .borrow_mut()
            .append(file(), &Record { stamp, work, events, detail: blocked, ..Record::new(Op::Blocked) });
    }
    log.writer.borrow_mut().append(file(), &Record { work, events, ..record });
}

/// Appends a record that only defines or describes something, and takes no time.
pub fn append_note(thread: &Thread, record: Record<'_>) {
    let (stamp, events) = (LOG.of(thread).stopwatch.since.get(), thread.replay.events());
    LOG.of(thread).writer.borrow_mut().append(file(), &Record { stamp, events, ..record });
}

/// Logs that the program has given thread `index` the zero-terminated `name`.
///
/// # Safety
/// `name` must be readable up to its zero or the kernel's limit for thread names.
pub(crate) unsafe fn named(index: u32, name: usize) {
    const NAME_BYTES_MAX: usize = 15;
    let Some(thread) = logging_thread() else { return };
    // SAFETY: no earlier byte was zero, so the caller guarantees that this one is readable.
    let length = (0..NAME_BYTES_MAX).take_while(|at| unsafe { *((name + at) as *const u8) } != 0).count();
    // SAFETY: these bytes have just been read.
    let payload = unsafe { core::slice::from_raw_parts(name as *const u8, length) };
    append_note(thread, Record { object: index.into(), payload, ..Record::new(Op::Name) });
}

/// The detail of a wait that has timed out at `deadline`, the address of an absolute `struct timespec`.
pub(crate) fn timed_out_at(deadline: usize) -> u64 {
    let nanoseconds = logging_thread().map_or(0, |thread| syscalls::until(thread, deadline));
    flag::MAY_FAIL | flag::NOT_WOKEN | nanoseconds << flag::VALUE_SHIFT
}
