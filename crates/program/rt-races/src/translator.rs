//! The detector's interface to the binary translator and its access instrumentation, which call it natively.

use super::detect::Detector;
use super::{Content, Pass, Touch, fatal_signal, hooks, identify, is_on, wanted};
use alloc::vec::Vec;
use core::ops::Range;
use relive_accesses::atomics::AtomicAccess;
use relive_accesses::{Later, LineMetadata};
use relive_dbi::Context;
use relive_happens_before::{Line, StickyRead};
use relive_rt::state::{thread, vfork_child};

/// An access by the program to a watched line.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) touch: Touch,
    pub(crate) range: Range<u64>,
    /// The general-purpose registers, indexed by their encoding.
    pub(crate) general: [u64; 16],
    /// The address of the instruction.
    pub(crate) ip: u64,
    /// Where to find the value read or written.
    pub(crate) content: Content,
}

/// Reports that the calling thread is about to access watched bytes. Runs natively.
pub(crate) fn access(access: &Access) -> Later {
    let thread = thread::current_if_known().filter(|thread| is_on() && !thread.malloc.is_inside());
    thread.map_or(Later::Report, |thread| Detector::get().access(thread.index.get(), access))
}

/// Reports that the calling thread is about to make an access that may synchronise. Runs natively.
#[inline]
pub(crate) fn atomic(access: &AtomicAccess) {
    if let (Some(atomics), Some(thread)) = (crate::atomics::get(), thread::current_if_known()) {
        Detector::get().atomic(atomics, thread, access);
    }
}

/// Reports that the calling thread has reached a hooked instruction. Runs natively.
pub(crate) fn hook(context: &Context) {
    if is_on() && thread::current_if_known().is_some() {
        Detector::get().hook(thread::current().index.get(), &hooks::Call::new(context));
    }
}

/// The log of the calling thread's accesses in its current segment.
pub(crate) trait AccessLog {
    /// An upper estimate of the number of lines in the log.
    fn count(&self) -> u64;
    /// Drains all lines, in batches.
    fn take_all(&mut self, lines: impl FnMut(&[Line]));
    /// Drains the ranges that locked instructions touched.
    fn take_ranges(&mut self, each: impl FnMut(Range<u64>));
    /// Reports new accesses to the sticky lines in `kept`. Written lines stop being sticky. Call this before draining
    /// the log.
    fn new_sticky_accesses(&mut self, kept: &[StickyRead], each: impl FnMut(Line));
    /// Stops logging the given reads. Call this after draining the log.
    fn make_sticky(&mut self, open: StickyRead);
    /// Stops logging all accesses to a line. Call this after draining the log.
    fn lease(&mut self, line: u64);
    /// Resumes logging all accesses to a line.
    fn resume_logging(&mut self, line: u64);
}

/// Drains the calling thread's log, which is full.
pub(crate) fn log_full(segment: &mut impl AccessLog) {
    if is_on() && thread::current_if_known().is_some() {
        Detector::get().log_full(thread::current().index.get(), segment);
    }
}

/// True in a detection pass that may skip accesses speculatively.
pub(crate) fn may_speculate() -> bool {
    is_on() && Detector::get().may_speculate()
}

/// Reports a misspeculation, so that the launcher repeats the pass without speculation. Runs natively.
pub(crate) fn report_misspeculation() {
    Detector::get().report_misspeculation();
}

/// The location of the history's cells, in the detection pass.
pub(crate) fn history_cells() -> Option<LineMetadata> {
    if is_on() { Detector::get().history_cells() } else { None }
}

/// The lines to watch in the identification pass, each with its byte mask.
pub(crate) fn watched_lines() -> Vec<(u64, u64)> {
    let lines = (wanted() == Some(Pass::Identify)).then(identify::IdentifyPass::lines);
    lines.into_iter().flatten().collect()
}

/// The instructions whose executions the identification pass counts.
pub(crate) fn counted() -> [u64; 2] {
    identify::IdentifyPass::counted()
}

/// Runs `fork` while no other thread is inside the detector. Runs natively.
pub(crate) fn around_fork(fork: &mut dyn FnMut()) {
    if is_on()
        && let Some(thread) = thread::current_if_known()
    {
        Detector::get().around_fork(thread.index.get(), fork);
    } else {
        fork();
    }
}

/// Reports that the process is exiting. Runs natively, at the calling thread's last system call.
pub(crate) fn process_ends() {
    // Ignore a child that shares our memory and ends on its way to `execve`.
    if is_on() && thread::current_if_known().is_some() && vfork_child::is_own_process() {
        Detector::get().process_ends(thread::current().index.get());
    }
}

/// Reports that a signal delivered to the calling thread is killing the process. Runs natively, with all signals
/// blocked.
pub(crate) fn process_dies() {
    // Ignore the death of a child that shares our memory.
    if is_on() && thread::current_if_known().is_some() && vfork_child::is_own_process() {
        let me = thread::current().index.get();
        relive_rt::scheduler::leave_natively(thread::current());
        fatal_signal::wait_for_other_threads(me);
        Detector::get().process_ends(me);
    }
}

/// Reports that the calling thread is exiting. Runs natively, at its last system call.
pub(crate) fn thread_ends() {
    if is_on() && thread::current_if_known().is_some() {
        Detector::get().ends(thread::current().index.get());
    }
}
