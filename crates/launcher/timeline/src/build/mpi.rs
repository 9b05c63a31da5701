//! Turns the MPI calls of one rank into events. [`Job`] links them to those of the other ranks.
//!
//! A call has an event for each operation that it starts, and then one for each that it completes.

mod epochs;
mod job;
mod matches;

use super::graph::Graph;
use super::threads::Step;
use crate::messages::{self, Chosen, Side};
use crate::model::{Class, Event, Kind, Size};
use crate::source::Replay;
use epochs::Epoch;
pub(super) use job::Job;
use job::{Call, Called, Moment, Part};
pub(super) use matches::Matches;
use relive_eventlog::Op;
use relive_mpi_table::{Class as Function, Form, Start};
use relive_trace::mpi::entry::{Decoder, Entry};
use relive_trace::mpi::plan::Prepared;
use relive_trace::mpi::{Signature, position};
use rustc_hash::{FxHashMap, FxHashSet};

/// The arguments of a send, a receive or a collective operation.
#[derive(Clone, Copy)]
struct Operation {
    op: Op,
    communicator: Option<usize>,
    peer: i32,
    tag: i32,
    size: Option<Size>,
    /// The class of the function that has described it.
    function: Function,
    name: &'static str,
    /// The index of the call that has described it.
    defined: usize,
}

#[derive(Default)]
struct Request {
    /// What `MPI_Start` starts.
    persistent: Option<Operation>,
    parts: Vec<Part>,
}

/// The call that a thread is in.
struct OpenCall {
    call: Call,
    function: Function,
    /// The handles of the requests that it may complete, and whether it has.
    awaited: Vec<(u64, bool)>,
    /// The handle of `MPI_REQUEST_NULL`, if it is among them.
    null: Option<u64>,
    /// The size of the part that comes next.
    size: Option<Size>,
}

/// The MPI state of a thread. Its wildcards and non-blocking receives are numbered as in the trace.
#[derive(Default)]
struct Thread<'a> {
    recorded: Prepared<'a>,
    wildcards: u64,
    receives: u64,
    completions: u64,
    open: Option<OpenCall>,
    /// The calls in whose callbacks that one is made.
    outer: Vec<OpenCall>,
}

pub(super) struct Rank<'a, 'j> {
    job: &'j mut Job,
    replay: &'a Replay,
    number: u32,
    clock: u32,
    threads: FxHashMap<u32, Thread<'a>>,
    /// By group and handle. Sends that are complete at once may share a handle.
    requests: FxHashMap<(u32, u64), Vec<Request>>,
    communicators: FxHashMap<(u32, u64), usize>,
    functions: FxHashMap<u64, Option<(Function, &'static str)>>,
    /// The groups whose threads may only take turns to call MPI.
    serialized: FxHashSet<u32>,
}

impl<'a, 'j> Rank<'a, 'j> {
    pub(super) fn new(replay: &'a Replay, job: &'j mut Job) -> Self {
        let (number, clock) = (replay.rank.unwrap_or(0), job.clock(replay.clock.as_deref()));
        let (threads, requests, communicators, functions, serialized) = Default::default();
        Self { job, replay, number, clock, threads, requests, communicators, functions, serialized }
    }

    pub(super) fn begin(&mut self, graph: &mut Graph, writer: u32, step: &Step<'_>) {
        let id = step.record.object;
        let find = || relive_mpi_table::find_by_id(id as u32).map(|entry| (entry.function.class, entry.function.name));
        let Some((function, name)) = *self.functions.entry(id).or_insert_with(find) else { return };
        graph.timeline.tracks[step.track as usize].calls_mpi = true;
        // A program that ignores its thread level may do so again.
        if self.threads.iter().any(|(&other, thread)| other != writer && thread.open.is_some()) {
            self.serialized.remove(&step.group);
        }
        let listed =
            messages::Call { rank: self.number, thread: writer, name, begin: None, end: None, site: step.site };
        let call = Call {
            index: self.job.matches.as_mut().map_or(0, |matches| matches.add_call(listed)),
            track: step.track,
            object: graph.numbered(Class::MpiFunction, id),
            // `MPI_Init` and `MPI_Init_thread` match each other.
            name: if function == Function::Init { "Init" } else { name },
            site: step.site,
            rank: self.number,
            start: Moment { clock: self.clock, stamp: step.record.stamp },
            ticks_per_ms: graph.ticks_per_ms,
            is_start_or_end: matches!(function, Function::Init | Function::Finalize),
            needs_all: !matches!(
                function,
                Function::Complete(relive_mpi_table::Scope::Any | relive_mpi_table::Scope::Some, _)
            ),
            parts: Vec::new(),
            has_unknown_parts: false,
            epoch: None,
        };
        let recorded = || self.replay.threads.get(&writer).and_then(|thread| Prepared::read(&thread.mpi));
        let thread = self
            .threads
            .entry(writer)
            .or_insert_with(|| Thread { recorded: recorded().unwrap_or_default(), ..Thread::default() });
        thread.outer.extend(thread.open.replace(OpenCall {
            call,
            function,
            awaited: Vec::new(),
            null: None,
            size: None,
        }));
    }

    pub(super) fn add_part(&mut self, graph: &mut Graph, writer: u32, step: &Step<'_>) {
        let record = &step.record;
        if record.op == Op::MpiCommunicator {
            return self.define_communicator(step);
        }
        let Some(thread) = self.threads.get_mut(&writer) else { return };
        let Some(open) = &mut thread.open else { return };
        let (function, handle) = (open.function, (step.group, record.key));
        match record.op {
            Op::MpiSerialized => _ = self.serialized.insert(step.group),
            Op::MpiEpoch => {
                if let Some(&window) = self.communicators.get(&(step.group, record.object)) {
                    let target = (record.key as u32).checked_sub(1);
                    self.job
                        .begin_epoch_call(&mut open.call, Epoch { window, target, is_exclusive: record.detail != 0 });
                }
            }
            Op::MpiSteps => {
                if let Some(matches) = &mut self.job.matches {
                    matches.set_steps(open.call.index, record.object, record.key);
                }
            }
            Op::MpiSize if record.key == 0 && record.object > 0 => open.size = Some(Size::Elements(record.object)),
            Op::MpiSize => open.size = Some(Size::Bytes(record.object.saturating_mul(record.key))),
            Op::MpiAwait => {
                open.awaited.push((record.key, false));
                if record.detail != 0 {
                    open.null = Some(record.key);
                }
            }
            Op::MpiComplete => open.awaited.get_mut(record.detail as usize).into_iter().for_each(|it| it.1 = true),
            Op::MpiStart => {
                if let Some(request) = self.requests.get_mut(&handle).and_then(|all| all.last_mut()) {
                    request.parts =
                        request.persistent.and_then(|it| thread.start(self.job, graph, it)).into_iter().collect();
                }
            }
            op => {
                let communicator = self.communicators.get(&(step.group, record.object)).copied();
                let (peer, tag) = ((record.detail >> 32) as i32, record.detail as i32);
                let Call { name, index: defined, .. } = open.call;
                let operation =
                    Operation { op, communicator, peer, tag, size: open.size.take(), function, name, defined };
                if is_persistent(function) {
                    self.requests.insert(handle, [Request { persistent: Some(operation), parts: Vec::new() }].into());
                    return;
                }
                let part = thread.start(self.job, graph, operation);
                if record.key == 0 {
                    return thread.open.iter_mut().for_each(|open| open.call.parts.extend(part));
                }
                let sharing = self.requests.entry(handle).or_default();
                // The program has freed an earlier request with this handle, unless that is a send.
                sharing.retain(|old| old.persistent.is_none());
                let is_second_half = op == Op::MpiReceive && !matches!(function, Function::Receive(_));
                match sharing.last_mut() {
                    Some(request) if is_second_half => request.parts.extend(part),
                    _ => sharing.push(Request { persistent: None, parts: part.into_iter().collect() }),
                }
            }
        }
    }

    fn define_communicator(&mut self, step: &Step<'_>) {
        let record = &step.record;
        let members = record.payload.as_chunks().0.iter().map(|rank| u32::from_le_bytes(*rank));
        let found = match record.key {
            _ if !record.payload.is_empty() => Some(self.job.create(self.number, members.collect())),
            0 => Some(Job::WORLD),
            parent => self.communicators.get(&(step.group, parent)).map(|&it| self.job.duplicate(self.number, it)),
        };
        match found {
            Some(found) => self.communicators.insert((step.group, record.object), found),
            None => self.communicators.remove(&(step.group, record.object)),
        };
    }

    pub(super) fn end(&mut self, graph: &mut Graph, writer: u32, step: &Step<'_>) {
        let Some(thread) = self.threads.get_mut(&writer) else { return };
        let Some(mut open) = thread.open.take() else { return };
        thread.open = thread.outer.pop();
        let first_completed = open.awaited.iter().position(|&(_, is_complete)| is_complete);
        for (handle, _) in open.awaited.into_iter().filter(|&(_, is_complete)| is_complete) {
            let Some(sharing) = self.requests.get_mut(&(step.group, handle)) else { continue };
            open.call
                .parts
                .extend(sharing.last_mut().into_iter().flat_map(|request| std::mem::take(&mut request.parts)));
            sharing.pop_if(|request| request.persistent.is_none());
        }
        if let Some(matches) = &mut self.job.matches {
            matches.complete(open.call.index, &open.call.parts);
            if let (Function::Complete(relive_mpi_table::Scope::Any, _), Some(index)) = (open.function, first_completed)
            {
                matches.choose(
                    open.call.index,
                    Chosen::Completion(thread.completions),
                    index as u32,
                    open.call.parts.last().copied(),
                );
                thread.completions += 1;
            }
        }
        self.job.complete(graph, open.call, step.record.stamp, step.record.detail);
    }

    /// Passes on the calls that never returned. `track_of` gives the track of a writer.
    pub(super) fn finish(self, graph: &mut Graph, track_of: impl Fn(u32) -> Option<u32>) {
        for (&writer, thread) in &self.threads {
            // A test that fails has no record. A thread that ends with one may be waiting in a loop.
            let head = thread.recorded.head;
            if head.polling != 0
                && head.ended_job_ms().is_none()
                && let Some(track) = track_of(writer)
            {
                let function = graph.numbered(Class::MpiFunction, head.polling);
                graph.poll(track, function);
            }
        }
        let mut unfinished: Vec<OpenCall> = self.threads.into_values().filter_map(|thread| thread.open).collect();
        unfinished.sort_by_key(|open| open.call.track);
        for OpenCall { mut call, awaited, null, .. } in unfinished {
            let group = graph.timeline.track(call.track).group;
            if self.serialized.contains(&group) {
                graph.timeline.groups[group as usize].only_caller = Some(call.track);
            }
            for (handle, _) in awaited.into_iter().filter(|&(handle, _)| Some(handle) != null) {
                let request = self.requests.get(&(group, handle)).and_then(|sharing| sharing.last());
                let parts = request.map_or(&[][..], |request| &request.parts);
                call.has_unknown_parts |= parts.is_empty();
                call.parts.extend(parts);
            }
            self.job.leave_unfinished(call);
        }
    }
}

/// The indices of the threads that waited in the OpenMP runtime when the recording ended.
pub(super) fn waiting_in_openmp(replay: &Replay) -> FxHashSet<u32> {
    let last_position = |log| {
        let mut entries = Decoder::new(Prepared::read(log)?.entries);
        entries.find_map(|entry| if let Entry::LastPosition(last) = entry { Some(last) } else { None })
    };
    let positions: Vec<(u32, u64)> =
        replay.threads.iter().filter_map(|(&index, thread)| Some((index, last_position(&thread.mpi)?))).collect();
    if positions.iter().any(|(_, last)| last & position::HAS_UNORDERED_WORK != 0) {
        return FxHashSet::default();
    }
    positions.into_iter().filter(|(_, last)| last & position::WAITS != 0).map(|(index, _)| index).collect()
}

fn is_persistent(function: Function) -> bool {
    matches!(
        function,
        Function::Send { form: Form::Persistent, .. }
            | Function::Receive(Form::Persistent)
            | Function::Request { start: Start::Persistent, .. }
    )
}

impl Thread<'_> {
    /// Starts an operation in the open call. Returns what its completion waits for, if that is known.
    fn start(&mut self, job: &mut Job, graph: &mut Graph, operation: Operation) -> Option<Part> {
        let Operation { op, mut peer, mut tag, function, defined, .. } = operation;
        let wildcard = self.wildcards;
        if op == Op::MpiReceive {
            if peer == Signature::ANY || tag == Signature::ANY && peer != Signature::NO_PROCESS {
                self.recorded.matched(self.wildcards).into_iter().for_each(|it| (peer, tag) = (it.source, it.tag));
                self.wildcards += 1;
            }
            if matches!(function, Function::Receive(Form::Nonblocking | Form::Persistent)) {
                self.receives += 1;
                if self.recorded.was_cancelled(self.receives - 1) {
                    return None;
                }
            }
        }
        let call = &self.open.as_ref()?.call;
        let part = Operation { peer, tag, ..operation }.start(job, graph, call);
        if let Some(part) = part {
            job.note_start(part, Side { defined, started: call.index, completed: None }, tag);
        }
        if peer != operation.peer
            && let Some(matches) = &mut job.matches
        {
            matches.choose(call.index, Chosen::Match(wildcard), peer as u32, part);
        }
        part
    }
}

impl Operation {
    fn start(self, job: &mut Job, graph: &mut Graph, call: &Call) -> Option<Part> {
        let Self { op, communicator, peer, tag, size, function, name, .. } = self;
        let communicator = job.known(communicator)?;
        let mut push = |kind| graph.push(call.track, Event::new(kind, call.object, call.site));
        match op {
            Op::MpiCollective => {
                let called = Called { name, root: (tag as u32).checked_sub(1) };
                Some(job.arrive(call, communicator, push(Kind::Arrive), called, size))
            }
            _ if peer == Signature::NO_PROCESS => None,
            Op::MpiSend => {
                let is_synchronous = matches!(function, Function::Send { nonblocking: "Issend", .. });
                job.send(call, (communicator, peer, tag), push(Kind::Send), is_synchronous, size)
            }
            _ if peer == Signature::ANY || tag == Signature::ANY => {
                Some(job.leave_unmatched(call, (communicator, peer, tag), size))
            }
            _ if matches!(function, Function::Probe(_)) => job.receive(call, (communicator, peer, tag), None, size),
            _ => job.receive(call, (communicator, peer, tag), Some(push(Kind::PostReceive)), size),
        }
    }
}
