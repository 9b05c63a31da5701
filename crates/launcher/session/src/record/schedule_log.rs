//! Writes the context switches and the signals of a trace to the debug log.
//!
//! They are read from the trace, so the log costs the program nothing and cannot change its schedule.

use log::{Level, debug, log_enabled};
use relive_processes::launch::signals;
use relive_trace::record::{DELIVERY, Record};
use relive_trace::recording::Recording;
use relive_trace::schedule::{Entry, Position, Wake};
use relive_trace::stream::ThreadStream;
use std::collections::BTreeMap;
use std::path::Path;

/// `RELIVE_LOG=debug` shows this many of the last runs of a domain, and of the last signals of a thread. `trace` shows all.
const LINES_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Domain {
    OfProcess(u32),
    Shared,
}

/// A thread's time as the holder of its domain.
struct Run {
    thread: u32,
    wake: Wake,
    /// Its signals, and then the entry that ends it unless that is the thread's last run.
    entries: Vec<Entry>,
}

/// Like [`write`], for the trace that has just been recorded into `folder`.
pub(super) fn write_recorded(folder: &Path) {
    if log_enabled!(Level::Debug)
        && let Ok(recording) = Recording::open(folder)
    {
        write(&recording);
    }
}

/// Logs the runs of each domain in their order, and then the signals of each process.
pub(crate) fn write(recording: &Recording) {
    if !log_enabled!(Level::Debug) {
        return;
    }
    for (domain, runs) in runs_of(recording) {
        let domain = match domain {
            Domain::OfProcess(process) => format!("process {process}"),
            Domain::Shared => "the processes that share memory".to_owned(),
        };
        debug!("{domain}: {} runs", runs.len());
        for (ticket, run) in runs.iter().skip(left_out(runs.len())) {
            debug!("run {ticket}: thread {} {}", recording.name(run.thread), describe(run));
        }
    }
    for process in recording.processes() {
        for thread in process.threads.iter().filter_map(|&index| recording.thread(index)) {
            let handled = handled_signals(thread, recording.is_at_syscall_level(process.index));
            for &(event, number) in handled.iter().skip(left_out(handled.len())) {
                debug!(
                    "thread {} handles {} after {event} events",
                    recording.name(thread.index),
                    signals::name(number)
                );
            }
        }
        if let Some(fatal) = process.fatal_signal {
            debug!("process {} dies of {}", process.index, signals::name(fatal.signal.cast_signed()));
        }
    }
}

/// How many of `count` lines are left out, which the log then says.
fn left_out(count: usize) -> usize {
    let skipped = if log_enabled!(Level::Trace) { 0 } else { count.saturating_sub(LINES_MAX) };
    if skipped > 0 {
        debug!("{skipped} lines are left out here; RELIVE_LOG=trace shows them");
    }
    skipped
}

/// The runs of each domain by their tickets.
fn runs_of(recording: &Recording) -> BTreeMap<Domain, BTreeMap<u64, Run>> {
    let mut domains: BTreeMap<Domain, BTreeMap<u64, Run>> = BTreeMap::new();
    for process in recording.processes() {
        for thread in process.threads.iter().filter_map(|&index| recording.thread(index)) {
            let mut entries = thread.schedule().peekable();
            while let Some(entry) = entries.next() {
                let Entry::Resume { ticket, is_shared, wake } = entry else { continue };
                let entries = std::iter::from_fn(|| entries.next_if(|next| next.position().is_some())).collect();
                let domain = if is_shared { Domain::Shared } else { Domain::OfProcess(process.index) };
                domains.entry(domain).or_default().insert(ticket, Run { thread: thread.index, wake, entries });
            }
        }
    }
    domains
}

fn describe(run: &Run) -> String {
    let place = |at: Position| format!("at event {}, anchor {}, tick {}", at.events, at.anchors, at.ticks);
    let start = match run.wake {
        Wake::Woken => "runs",
        Wake::TimedOut => "runs after a timeout",
        Wake::Interrupted | Wake::Restarted => "runs after a signal",
    };
    let rest = run.entries.iter().filter_map(|entry| match *entry {
        Entry::Wait(at) => Some(format!("waits {}", place(at))),
        Entry::Preempt(at, ip) => Some(format!("is preempted before {ip:#x} {}", place(at))),
        Entry::Signal(at, ip, number) => {
            Some(format!("gets {} before {ip:#x} {}", signals::name(number.into()), place(at)))
        }
        Entry::Buffer(_, ip) => Some(format!("buffers its stores from {ip:#x} on")),
        Entry::Return(_, ip) => Some(format!("wakes spuriously at {ip:#x}")),
        Entry::Mark(_) | Entry::Start { .. } | Entry::Resume { .. } => None,
    });
    std::iter::once(start.to_owned()).chain(rest).collect::<Vec<_>>().join("; ")
}

/// The number of the thread's events before each signal, and the signal.
fn handled_signals(thread: &ThreadStream, is_at_syscall_level: bool) -> Vec<(u64, i32)> {
    let signal = |record| match record {
        Record::Signal { number, .. } => Some(number.into()),
        Record::Call { number: DELIVERY, result, .. } => i32::try_from(result).ok(),
        _ => None,
    };
    let mut handled: Vec<_> = thread.entries().filter_map(|entry| Some((entry.event, signal(entry.record)?))).collect();
    // At the other levels a signal with a position has no record.
    if !is_at_syscall_level {
        handled.extend(thread.schedule().filter_map(|entry| match entry {
            Entry::Signal(at, _, number) => Some((at.events, number.into())),
            _ => None,
        }));
        handled.sort_by_key(|&(event, _)| event);
    }
    handled
}
