//! Turns the records of one replay's threads into events, and links creations, joins and the ends of processes.

use super::files::Files;
use super::graph::Graph;
use super::locks::Locks;
use super::mpi::{Job, Rank, waiting_in_openmp};
use super::signals::Sources;
use super::waits::Waits;
use crate::model::{Class, Event, Fate, Group, Kind, NONE, Need, Span};
use crate::source::{Mark, Replay};
use crate::text::printable;
use relive_eventlog::{Op, Record, flag};
use relive_syscall_table::Blocking;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;

/// A record of a thread, with its indices in the timeline.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) record: Record<'a>,
    pub(super) track: u32,
    pub(super) group: u32,
    pub(super) site: u32,
}

impl Step<'_> {
    /// What identifies the record's object in the replay.
    pub(super) fn identity(&self) -> (u32, u64) {
        if self.is_shared() { (NONE, self.record.key) } else { (self.group, self.record.object) }
    }

    pub(super) fn is_shared(&self) -> bool {
        self.record.key != 0
    }

    pub(super) fn has(&self, flag: u64) -> bool {
        self.record.detail & flag != 0
    }

    pub(super) fn value(&self) -> u64 {
        self.record.detail >> flag::VALUE_SHIFT
    }
}

struct Thread<'a> {
    track: u32,
    group: u32,
    /// The request that the thread has not completed.
    request: Option<Step<'a>>,
    /// The racing accesses that the thread has yet to reach, the earliest last.
    marks: Vec<&'a Mark>,
}

pub(super) struct Threads<'a, 'g> {
    pub(super) graph: &'g mut Graph,
    replay: &'a Replay,
    /// By their indices in the recording.
    by_index: FxHashMap<u32, Thread<'a>>,
    groups: BTreeMap<u32, u32>,
    /// By track: the event that created it.
    creations: FxHashMap<u32, u32>,
    /// Each join and the track that it waits for.
    joins: Vec<(u32, u32)>,
    /// At the library level: the writer of each thread, by its group and its `pthread_t`.
    handles: FxHashMap<(u32, u64), u32>,
    /// By group.
    signals: FxHashMap<u32, Sources>,
    locks: Locks,
    waits: Waits,
    files: Files,
    rank: Rank<'a, 'g>,
}

impl<'a, 'g> Threads<'a, 'g> {
    pub(super) fn new(replay: &'a Replay, graph: &'g mut Graph, job: &'g mut Job) -> Self {
        let mut groups = BTreeMap::new();
        for (&index, process) in &replay.processes {
            let name = match replay.rank {
                Some(rank) if replay.processes.len() == 1 => format!("rank {rank}"),
                Some(rank) => format!("rank {rank}, process {index}: {}", process.name),
                None => format!("process {index}: {}", process.name),
            };
            let group = Group {
                name,
                rank: replay.rank,
                process: Some(index),
                forked_from: process.forked_from.and_then(|parent| groups.get(&parent).copied()),
                has_ended: process.has_ended,
                has_failed: process.has_failed,
                ..Group::default()
            };
            groups.insert(index, graph.add_group(group));
        }
        let mut threads = FxHashMap::default();
        let mut listed: Vec<_> = replay.threads.iter().collect();
        // The indices of the library level are hashes.
        if listed.first().is_some_and(|&(&index, _)| index >> 31 != 0) {
            listed.sort_by_key(|(_, thread)| (thread.process, thread.name.len(), &thread.name));
        }
        for (&index, thread) in listed {
            let Some(&group) = groups.get(&thread.process) else { continue };
            let mut marks: Vec<_> = replay.marks.iter().filter(|access| access.thread == index).collect();
            marks.sort_by_key(|access| std::cmp::Reverse(access.events));
            let track = graph.add_track(group, format!("thread {}", thread.name));
            threads.insert(index, Thread { track, group, request: None, marks });
        }
        let (creations, joins, rank) = (FxHashMap::default(), Vec::new(), Rank::new(replay, job));
        let (locks, waits, files) = (Locks::default(), Waits::default(), Files::default());
        Self {
            graph,
            replay,
            by_index: threads,
            groups,
            creations,
            joins,
            handles: FxHashMap::default(),
            signals: FxHashMap::default(),
            locks,
            waits,
            files,
            rank,
        }
    }

    pub(super) fn add(&mut self, writer: u32, record: &Record<'a>) {
        let Some(thread) = self.by_index.get_mut(&writer) else { return };
        let (track, group, names) = (thread.track, thread.group, &mut self.graph.timeline.names);
        let step = Step { record: *record, track, group, site: names.site(group, record.site) };
        match record.op {
            Op::Site | Op::Backtrace => return names.define_site(step.site, record),
            Op::Module => return names.add_module(group, record, self.replay.recorded_paths.as_deref()),
            Op::Read | Op::Write | Op::Free | Op::Switch | Op::Argument | Op::MpiRegions => return,
            Op::Handler => return self.signals.entry(group).or_default().add(&step),
            Op::HiddenLocks => return self.graph.timeline.lacks_locks = true,
            Op::Name => return self.rename(record),
            Op::MpiSend
            | Op::MpiReceive
            | Op::MpiCollective
            | Op::MpiStart
            | Op::MpiAwait
            | Op::MpiComplete
            | Op::MpiCommunicator
            | Op::MpiEpoch
            | Op::MpiSteps
            | Op::MpiSize
            | Op::MpiSerialized => {
                return self.rank.add_part(self.graph, writer, &step);
            }
            _ => {}
        }
        thread.request = record.is_request.then_some(step);
        let is_syscall = matches!(record.op, Op::Syscall | Op::ChildSyscall | Op::Sleep);
        if record.is_request || !is_syscall {
            self.graph.add_work(track, record.work);
        }
        let first = self.graph.next_event();
        if record.is_request {
            self.begin(writer, &step);
        } else {
            self.complete(writer, &step);
        }
        let marks = &mut self.by_index.get_mut(&writer).expect("it was found above").marks;
        while first < self.graph.next_event()
            && let Some(access) = marks.pop_if(|access| access.events <= record.events)
        {
            self.graph.timeline.marks.push((first, Mark { text: printable(access.text.clone()), ..*access }));
        }
    }

    fn rename(&mut self, record: &Record<'_>) {
        let index = record.object as u32;
        if let (Some(thread), Some(recorded)) = (self.by_index.get(&index), self.replay.threads.get(&index)) {
            let name = format!("thread {} ({})", recorded.name, String::from_utf8_lossy(record.payload));
            self.graph.timeline.tracks[thread.track as usize].name = printable(name);
        }
    }

    fn begin(&mut self, writer: u32, step: &Step<'_>) {
        match step.record.op {
            Op::ConditionWait | Op::FutexWait => self.waits.begin(self.graph, step),
            Op::MpiCall => self.rank.begin(self.graph, writer, step),
            _ => {}
        }
    }

    fn complete(&mut self, writer: u32, step: &Step<'_>) {
        let (graph, record) = (&mut *self.graph, &step.record);
        let plain = |kind| Event::new(kind, NONE, step.site);
        match record.op {
            Op::Start => {
                if record.key != 0 {
                    self.handles.insert((step.group, record.key), writer);
                }
                let link = self.creations.get(&step.track).copied().unwrap_or(NONE);
                graph.push(step.track, Event { link, ..plain(Kind::Start) });
            }
            Op::Finish => {
                graph.push(step.track, plain(Kind::Finish));
                graph.timeline.tracks[step.track as usize].fate = Fate::Finished;
            }
            Op::Exit => _ = graph.push(step.track, plain(Kind::Exit)),
            Op::Crash => {
                let object = graph.numbered(Class::Signal, record.detail);
                graph.push(step.track, Event { object, ..plain(Kind::Crash) });
            }
            Op::Create | Op::Join => self.create_or_join(step),
            Op::Lock | Op::SpinLock | Op::StreamLock | Op::ReadLock | Op::WriteLock => self.locks.lock(graph, step),
            Op::Unlock => self.locks.unlock(graph, step),
            Op::Syscall | Op::ChildSyscall => {
                let (object, cost) = (graph.numbered(Class::Syscall, record.object), graph.span(record.work));
                let event = graph.push(step.track, Event { cost, object, ..plain(Kind::Syscall) });
                self.files.add(step, event);
                self.signals.entry(step.group).or_default().add(step);
            }
            Op::Sleep => {
                let (object, cost) =
                    (graph.numbered(Class::Syscall, record.object), Span::of_nanoseconds(record.detail));
                graph.push(step.track, Event { cost, object, ..plain(Kind::Syscall) });
            }
            Op::Blocked => {
                let (object, cost) = (graph.named(Class::Syscall, "(not intercepted)"), graph.span(record.detail));
                graph.push(step.track, Event { cost, object, ..plain(Kind::Syscall) });
            }
            Op::MpiCall => self.rank.end(graph, writer, step),
            Op::Once => self.waits.note_initialiser(step),
            _ => self.waits.complete(graph, step),
        }
    }

    /// The index of the thread that a creation or a join is about.
    fn other_thread(&self, step: &Step<'_>) -> u32 {
        self.handles.get(&(step.group, step.record.key)).copied().unwrap_or(step.record.object as u32)
    }

    fn create_or_join(&mut self, step: &Step<'_>) {
        let Some(other) = self.by_index.get(&self.other_thread(step)) else { return };
        let object = self.graph.numbered(Class::Thread, other.track.into());
        if step.record.op == Op::Join {
            return self
                .joins
                .push((self.graph.push(step.track, Event::new(Kind::Join, object, step.site)), other.track));
        }
        self.creations.insert(other.track, self.graph.push(step.track, Event::new(Kind::Create, object, step.site)));
        if other.group != step.group {
            self.files.inherit(step, other.group);
        }
        if self.graph.timeline.groups[other.group as usize].forked_from == Some(step.group) {
            let inherited = self.signals.entry(step.group).or_default().of_child();
            self.signals.entry(other.group).or_insert(inherited);
        }
    }

    pub(super) fn finish(mut self) {
        for &(join, track) in &self.joins {
            self.graph.event_mut(join).link = self.graph.last_event(track);
        }
        let ends = self.ends_of_processes();
        self.files.finish(self.graph, &ends);
        let mut requests: Vec<Step<'_>> = self.by_index.values().filter_map(|thread| thread.request).collect();
        requests.sort_by_key(|step| step.track);
        for step in &requests {
            self.block(step, &requests);
        }
        let mut alarms: FxHashMap<u32, bool> = FxHashMap::default();
        for (index, process) in &self.replay.processes {
            let group = self.groups[index];
            let signals = self.signals.entry(group).or_default().signals(alarms.entry(process.pid).or_default());
            self.graph.timeline.groups[group as usize].signals = signals;
        }
        // A thread that never ran again has no event after its switch.
        for thread in self.by_index.values() {
            let last = self.graph.last_event(thread.track);
            let switches = thread.marks.iter().filter(|mark| mark.is_switch && last != NONE);
            self.graph
                .timeline
                .marks
                .extend(switches.map(|&mark| (last, Mark { text: printable(mark.text.clone()), ..*mark })));
        }
        if self.replay.rank.is_some() {
            self.mark_idle_threads();
        }
        self.rank.finish(self.graph, |writer| self.by_index.get(&writer).map(|thread| thread.track));
    }

    /// The order trace of a rank has no events for the waits inside an OpenMP runtime and `OpenBLAS`.
    fn mark_idle_threads(&mut self) {
        let waiting = waiting_in_openmp(self.replay);
        let timeline = &mut self.graph.timeline;
        for (index, thread) in &self.by_index {
            let creation = self.creations.get(&thread.track).map(|&event| timeline.event(event).site);
            let creator = creation.and_then(|site| timeline.names.calling_module(site));
            let is_of_openblas = creator.is_some_and(|name| relive_mpi_table::is_openblas(name.as_bytes()));
            timeline.tracks[thread.track as usize].is_idle = is_of_openblas || waiting.contains(index);
        }
    }

    /// The last event of the thread that ended each process, by recorded process id. A later image replaces an earlier.
    fn ends_of_processes(&self) -> FxHashMap<u64, u32> {
        let timeline = &self.graph.timeline;
        let mut last: BTreeMap<u32, (bool, u32)> = BTreeMap::new();
        for thread in self.by_index.values() {
            let track = timeline.track(thread.track);
            let found = last.entry(thread.group).or_default();
            *found = track.events.last().map_or(*found, |event| (track.ends_process, event).max(*found));
        }
        let ended = self.replay.processes.iter().filter(|(_, process)| process.has_ended);
        ended.filter_map(|(index, process)| Some((process.pid.into(), last.get(&self.groups[index])?.1))).collect()
    }

    /// Ends a track whose last record is a request, unless the operation could complete at once.
    /// `all` has the last requests of all tracks.
    fn block(&mut self, step: &Step<'_>, all: &[Step<'_>]) {
        let joined = self.other_thread(step);
        let (graph, record) = (&mut *self.graph, &step.record);
        let (object, need) = match record.op {
            Op::Syscall | Op::ChildSyscall => {
                (graph.numbered(Class::Syscall, record.object), Some(need_of_syscall(record.object)))
            }
            Op::Join => {
                let Some(other) = self.by_index.get(&joined) else { return };
                let is_over = graph.timeline.track(other.track).fate == Fate::Finished;
                (graph.numbered(Class::Thread, other.track.into()), (!is_over).then_some(Need::End(other.track)))
            }
            Op::Lock | Op::SpinLock | Op::StreamLock | Op::ReadLock | Op::WriteLock => {
                self.locks.need(graph, step, all)
            }
            Op::Once => self.waits.need_of_initialiser(graph, step),
            Op::MpiCall => return,
            _ => self.waits.need(graph, step),
        };
        let may_fail = record.op != Op::Depart && step.has(flag::MAY_FAIL);
        // After a signal or a timeout, the wait still needs its mutex.
        if record.op == Op::ConditionWait
            && (may_fail || need.is_none())
            && let Some((mutex, need)) = self.locks.need_after_wait(&graph.timeline, step)
        {
            graph.block(step.track, (mutex, step.site), need);
        } else if let Some(need) = need {
            graph.block(step.track, (object, step.site), if may_fail { Need::Time } else { need });
        }
    }
}

/// A call that waits for descriptors is unknown even with a timeout: it serves an event loop, whose tasks may hang.
fn need_of_syscall(number: u64) -> Need {
    match relive_syscall_table::find(number as usize).map(|call| call.blocking) {
        Some(None | Some(Blocking::ForTime)) => Need::Time,
        Some(Some(Blocking::ForChild(_))) => Need::Child,
        _ => Need::Unknown,
    }
}
