//! Matches the MPI operations of all ranks with each other.
//!
//! MPI delivers the messages of one communicator, sender, receiver and tag in order, so the n-th receive of such a
//! channel gets its n-th send. Likewise the n-th collective operation on a communicator is the same for all members.
//!
//! A call's cost is the time from the last thing that it waited for until it returned. That needs a common clock; without
//! one it is [`ASSUMED_LATENCY_NS`]. Ranks that share a processor preempt each other, and that time is subtracted.

mod unfinished;

use super::epochs::{Epoch, Epochs};
use super::matches::Matches;
use crate::build::graph::Graph;
use crate::messages::Side;
use crate::model::{Event, Kind, NONE, Size, Span, Transfer};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;

/// The latency of a message between ranks that were not replayed together on one host.
const ASSUMED_LATENCY_NS: u64 = 1000;

/// A time stamp, which can be compared with others of the same clock.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) clock: u32,
    pub(super) stamp: u64,
}

/// What the completion of an operation may wait for.
#[derive(Clone, Copy)]
pub(super) enum Part {
    /// The receive with this number in the channel.
    Send { channel: u32, number: u32, is_synchronous: bool },
    /// The arrivals at this collective operation.
    Collective(u32),
    /// The send with this number in the channel.
    Receive { channel: u32, number: u32 },
    /// A wildcard whose message the trace lacks, by its index in [`Job::unmatched`].
    Unmatched(usize),
}

/// An MPI call.
pub(super) struct Call {
    /// Its index in [`Job::matches`].
    pub(super) index: usize,
    pub(super) track: u32,
    pub(super) object: u32,
    /// The function's name without `MPI_`.
    pub(super) name: &'static str,
    pub(super) site: u32,
    pub(super) rank: u32,
    pub(super) start: Moment,
    pub(super) ticks_per_ms: u64,
    /// It is `MPI_Init` or `MPI_Finalize`, whose time is no latency.
    pub(super) is_start_or_end: bool,
    /// It returns when all of its parts are complete, as opposed to one.
    pub(super) needs_all: bool,
    pub(super) parts: Vec<Part>,
    /// It waits for a request that `parts` lacks.
    pub(super) has_unknown_parts: bool,
    pub(super) epoch: Option<Epoch>,
}

/// A call that has returned. It has an event for each of its parts, from `first_event` on.
struct Completed {
    first_event: u32,
    parts: Range<u32>,
    start: Moment,
    end: u64,
    /// The ticks for which the thread was preempted.
    preempted: u64,
    ticks_per_ms: u64,
}

struct Channel {
    /// The world ranks of the sender and the receiver.
    ranks: (u32, u32),
    communicator: usize,
    tag: i32,
    /// The sizes of the last sends or receives, which have no partner yet.
    surplus: VecDeque<Option<Size>>,
    sends: Vec<(Moment, u32)>,
    receives: Vec<(Moment, u32)>,
}

impl Channel {
    /// Notes the size of the send or receive that has just been added.
    fn note_size(&mut self, size: Option<Size>) {
        if self.sends.len().abs_diff(self.receives.len()) > self.surplus.len() {
            self.surplus.push_back(size);
        } else {
            self.surplus.pop_front();
        }
    }
}

/// What all ranks must have in common in a collective operation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Called {
    pub(super) name: &'static str,
    pub(super) root: Option<u32>,
}

#[derive(Clone, Copy)]
struct Arrival {
    moment: Moment,
    event: u32,
    rank: u32,
    called: Called,
    size: Option<Size>,
}

impl fmt::Display for Arrival {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "rank {} calls MPI_{}", self.rank, self.called.name)?;
        self.called.root.map_or(Ok(()), |root| write!(out, " with root {root}"))
    }
}

struct Collective {
    communicator: usize,
    arrivals: Vec<Arrival>,
}

impl Collective {
    /// Describes two calls that do not match, if there are any.
    fn mismatch(&self) -> Option<String> {
        let first = self.arrivals.first()?;
        if let Some(other) = self.arrivals.iter().find(|other| other.called != first.called) {
            return Some(format!("{first} where {other}"));
        }
        // Different numbers of elements may well have the same size.
        let mut sized = self.arrivals.iter().filter(|arrival| matches!(arrival.size, Some(Size::Bytes(_))));
        let first = sized.next()?;
        let other = sized.find(|other| other.size != first.size)?;
        Some(format!("{first} for {} where {other} for {}", first.size?, other.size?))
    }
}

/// Things that several ranks go through in the same order.
#[derive(Default)]
struct Sequence {
    indices: Vec<usize>,
    /// How many each rank has passed.
    counts: FxHashMap<u32, usize>,
}

impl Sequence {
    /// The index of the next thing for `rank`. The first rank that gets there makes it.
    fn next(&mut self, rank: u32, make: impl FnOnce() -> usize) -> usize {
        let count = self.counts.entry(rank).or_default();
        if *count == self.indices.len() {
            self.indices.push(make());
        }
        *count += 1;
        self.indices[*count - 1]
    }
}

#[derive(Default)]
pub(in crate::build) struct Job {
    clocks: Vec<Option<String>>,
    /// The world ranks of the members of each communicator.
    communicators: Vec<Vec<u32>>,
    /// The communicators with these members.
    by_members: FxHashMap<Vec<u32>, Sequence>,
    channels: Vec<Channel>,
    channel_of: FxHashMap<(usize, (u32, u32), i32), u32>,
    collectives: Vec<Collective>,
    /// By communicator: its collective operations.
    sequences: FxHashMap<usize, Sequence>,
    parts: Vec<Part>,
    completed: Vec<Completed>,
    unfinished: Vec<Call>,
    unmatched: Vec<Transfer>,
    epochs: Epochs,
    /// How many operations were on communicators whose members are unknown.
    pub(in crate::build) unknown: u64,
    /// `None` if only a timeline is wanted.
    pub(in crate::build) matches: Option<Matches>,
}

impl Job {
    pub(super) const WORLD: usize = 0;

    pub(in crate::build) fn new(size: u32) -> Self {
        Self { communicators: vec![(0..size).collect()], ..Self::default() }
    }

    /// The number of the clock with this name. A replay without a name has a clock of its own.
    pub(super) fn clock(&mut self, name: Option<&str>) -> u32 {
        self.clocks.iter().position(|known| name.is_some() && known.as_deref() == name).unwrap_or_else(|| {
            self.clocks.push(name.map(str::to_owned));
            self.clocks.len() - 1
        }) as u32
    }

    /// The communicator that `rank` has just created. All members create their common communicators in the same order.
    pub(super) fn create(&mut self, rank: u32, members: Vec<u32>) -> usize {
        self.by_members.entry(members.clone()).or_default().next(rank, || {
            self.communicators.push(members);
            self.communicators.len() - 1
        })
    }

    pub(super) fn duplicate(&mut self, rank: u32, parent: usize) -> usize {
        self.create(rank, self.communicators[parent].clone())
    }

    /// Counts an operation whose communicator is unknown.
    pub(super) fn known(&mut self, communicator: Option<usize>) -> Option<usize> {
        self.unknown += u64::from(communicator.is_none());
        communicator
    }

    fn channel(&mut self, communicator: usize, ranks: (u32, u32), tag: i32) -> u32 {
        *self.channel_of.entry((communicator, ranks, tag)).or_insert_with(|| {
            self.channels.push(Channel {
                ranks,
                communicator,
                tag,
                surplus: VecDeque::new(),
                sends: Vec::new(),
                receives: Vec::new(),
            });
            self.channels.len() as u32 - 1
        })
    }

    fn world_rank(&self, communicator: usize, peer: i32) -> Option<u32> {
        self.communicators[communicator].get(usize::try_from(peer).ok()?).copied()
    }

    /// `to` has the communicator, the peer and the tag.
    pub(super) fn send(
        &mut self,
        call: &Call,
        to: (usize, i32, i32),
        event: u32,
        is_synchronous: bool,
        size: Option<Size>,
    ) -> Option<Part> {
        let channel = self.channel(to.0, (call.rank, self.world_rank(to.0, to.1)?), to.2);
        let state = &mut self.channels[channel as usize];
        state.sends.push((call.start, event));
        state.note_size(size);
        Some(Part::Send { channel, number: state.sends.len() as u32 - 1, is_synchronous })
    }

    /// A probe has no `event`, and leaves the message to the next receive.
    pub(super) fn receive(
        &mut self,
        call: &Call,
        from: (usize, i32, i32),
        event: Option<u32>,
        size: Option<Size>,
    ) -> Option<Part> {
        let channel = self.channel(from.0, (self.world_rank(from.0, from.1)?, call.rank), from.2);
        let state = &mut self.channels[channel as usize];
        let number = state.receives.len() as u32;
        if let Some(event) = event {
            state.receives.push((call.start, event));
            state.note_size(size);
        }
        Some(Part::Receive { channel, number })
    }

    pub(super) fn arrive(
        &mut self,
        call: &Call,
        communicator: usize,
        event: u32,
        called: Called,
        size: Option<Size>,
    ) -> Part {
        let index = self.sequences.entry(communicator).or_default().next(call.rank, || {
            self.collectives.push(Collective { communicator, arrivals: Vec::new() });
            self.collectives.len() - 1
        });
        self.collectives[index].arrivals.push(Arrival { moment: call.start, event, rank: call.rank, called, size });
        Part::Collective(index as u32)
    }

    /// Passes a part that has just been started on to [`Self::matches`].
    pub(super) fn note_start(&mut self, part: Part, side: Side, tag: i32) {
        let Some(matches) = &mut self.matches else { return };
        match part {
            Part::Send { channel, .. } | Part::Receive { channel, .. } => {
                matches.start_message(part, side, self.channels[channel as usize].ranks, tag);
            }
            Part::Collective(index) => {
                let Collective { communicator, arrivals } = &self.collectives[index as usize];
                matches.start_collective(index, side, &self.communicators[*communicator], arrivals[0].called.root);
            }
            Part::Unmatched(_) => {}
        }
    }

    /// `call` opens, flushes or closes an epoch of a window.
    pub(super) fn begin_epoch_call(&mut self, call: &mut Call, epoch: Epoch) {
        self.epochs.begin(call.rank, call.name, epoch);
        call.epoch = Some(epoch);
    }

    /// Adds the events of a call that has returned at the stamp `end`, and was not preempted for `active` ticks.
    pub(super) fn complete(&mut self, graph: &mut Graph, mut call: Call, end: u64, active: u64) {
        if let Some(epoch) = call.epoch {
            self.epochs.end(call.rank, call.name, epoch);
        }
        let event = |kind| Event::new(kind, call.object, call.site);
        if call.parts.is_empty() {
            let cost = graph.span(active);
            graph.push(call.track, Event { cost, ..event(Kind::MpiCall) });
            return;
        }
        // If the call waits for a message anyway, its duration does not show whether a standard send has waited too.
        if call.parts.iter().any(|part| !matches!(part, Part::Send { .. })) {
            call.parts.retain(|part| !matches!(part, Part::Send { is_synchronous: false, .. }));
        }
        // The last event gets the cost, which should count as latency if the call has received anything.
        call.parts.sort_by_key(|part| !matches!(part, Part::Send { .. }));
        let (first_event, first_part) = (graph.next_event(), self.parts.len() as u32);
        for part in &call.parts {
            let kind = match part {
                Part::Receive { .. } => Kind::Receive,
                Part::Collective(_) if !call.is_start_or_end => Kind::Depart,
                _ => Kind::MpiCall,
            };
            graph.push(call.track, event(kind));
        }
        self.parts.append(&mut call.parts);
        let parts = first_part..self.parts.len() as u32;
        // The time of `MPI_Init` is mostly sleep, which is not always distinguished from preemption.
        let preempted =
            if call.is_start_or_end { 0 } else { end.saturating_sub(call.start.stamp).saturating_sub(active) };
        self.completed.push(Completed {
            first_event,
            parts,
            start: call.start,
            end,
            preempted,
            ticks_per_ms: call.ticks_per_ms,
        });
    }

    pub(super) fn leave_unfinished(&mut self, call: Call) {
        self.unfinished.push(call);
    }

    /// Links all calls, once the logs of all ranks have been read.
    pub(in crate::build) fn finish(mut self, graph: &mut Graph) {
        graph.timeline.mismatch = self.collectives.iter().find_map(Collective::mismatch);
        for Collective { arrivals, .. } in &mut self.collectives {
            arrivals.sort_by_key(|arrival| arrival.moment.stamp);
            arrivals.windows(2).for_each(|pair| graph.event_mut(pair[1].event).link = pair[0].event);
        }
        let assumed = self.completed.iter().filter(|call| !self.link(graph, call)).count();
        if assumed > 0 {
            let note = "messages between ranks that did not run together on one host are assumed to take 1 µs";
            graph.timeline.notes.push(note.to_owned());
        }
        if self.unknown > 0 {
            graph.timeline.notes.push(format!(
                "{} MPI operations have no arrows, because the members of their communicators are unknown",
                self.unknown
            ));
        }
        self.describe_unfinished(graph);
    }

    /// Links the events of a call and sets its cost. Returns whether that cost was measured.
    fn link(&self, graph: &mut Graph, call: &Completed) -> bool {
        let (mut ready, mut is_measured, mut event) = (call.start.stamp, true, NONE);
        for (index, part) in (call.first_event..).zip(&self.parts[call.parts.start as usize..call.parts.end as usize]) {
            event = index;
            let Some((moment, cause)) = self.cause(*part, call) else { continue };
            graph.event_mut(event).link = cause;
            if moment.clock == call.start.clock {
                ready = ready.max(moment.stamp);
            } else {
                is_measured = false;
            }
        }
        let elapsed = call.end.saturating_sub(ready);
        // The preemption may have come before the message, so it does not explain all of the time.
        let least = elapsed.min(call.ticks_per_ms / (1_000_000 / ASSUMED_LATENCY_NS));
        let measured = Span::of_ticks(elapsed.saturating_sub(call.preempted).max(least), call.ticks_per_ms);
        graph.event_mut(event).cost = if is_measured { measured } else { Span::of_nanoseconds(ASSUMED_LATENCY_NS) };
        is_measured
    }

    /// The event that `part` of `call` has waited for.
    fn cause(&self, part: Part, call: &Completed) -> Option<(Moment, u32)> {
        let is_comparable = |moment: Moment| moment.clock == call.start.clock;
        match part {
            Part::Receive { channel, number } => self.channels[channel as usize].sends.get(number as usize).copied(),
            Part::Send { channel, number, is_synchronous } => {
                let &(posted, event) = self.channels[channel as usize].receives.get(number as usize)?;
                // A standard send waits for its receive only if the library does not buffer the message.
                let has_waited = is_comparable(posted) && (call.start.stamp..call.end).contains(&posted.stamp);
                (is_synchronous || has_waited).then_some((posted, event))
            }
            Part::Collective(index) => {
                let arrivals = &self.collectives[index as usize].arrivals;
                // Some members of a broadcast or a reduction leave before others arrive.
                let is_timed = self.clocks.len() == 1;
                let count = arrivals.partition_point(|arrival| !is_timed || arrival.moment.stamp <= call.end);
                let &Arrival { moment, event, .. } = arrivals[..count].last()?;
                Some((if is_timed { moment } else { Moment { clock: NONE, ..moment } }, event))
            }
            Part::Unmatched(_) => None,
        }
    }
}
