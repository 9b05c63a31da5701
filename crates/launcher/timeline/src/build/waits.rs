//! Links the waits on condition variables, futex words, semaphores and barriers to the events that end them.
//!
//! A replay does not say which signal woke which waiter. A waiter gets the first one since the start of its wait that
//! has not woken enough threads already.

use super::graph::Graph;
use super::threads::Step;
use crate::model::{Class, Event, Kind, NONE, Need, Span};
use crate::paged::{Paged, stored};
use relive_eventlog::{Op, flag};
use rustc_hash::FxHashMap;

#[derive(Default)]
struct State {
    object: u32,
    /// The signals, wake-ups or posts, and for how many more waiters each is good.
    wake_ups: Paged<(u32, u64)>,
    /// How many posts of a semaphore have been used up.
    used: usize,
    /// A semaphore's value, once an operation has completed.
    value: Option<u64>,
    /// A barrier's current generation, as an index into [`Waits::generations`].
    generation: Option<usize>,
}

/// One cycle of a barrier.
#[derive(Clone, Copy)]
struct Generation {
    last_arrival: u32,
    missing: u64,
}

stored!(Generation { last_arrival: u32, missing: u64 });

#[derive(Default)]
pub(super) struct Waits {
    objects: FxHashMap<(Class, (u32, u64)), State>,
    generations: Paged<Generation>,
    /// By track: the first event that may end its wait.
    since: FxHashMap<u32, u32>,
    /// By track: the generation at which it has arrived.
    arrived_at: FxHashMap<u32, usize>,
    /// The track that runs each one-time initialiser.
    initialisers: FxHashMap<(u32, u64), u32>,
}

fn find<'a>(
    objects: &'a mut FxHashMap<(Class, (u32, u64)), State>,
    graph: &mut Graph,
    step: &Step<'_>,
) -> &'a mut State {
    let class = match step.record.op {
        Op::ConditionWait | Op::Signal | Op::Broadcast => Class::Condition,
        Op::FutexWait | Op::FutexWake => Class::Futex,
        Op::SemaphoreWait | Op::Post => Class::Semaphore,
        Op::Once => Class::Initialiser,
        _ => Class::Barrier,
    };
    objects.entry((class, step.identity())).or_insert_with(|| State {
        object: graph.add_object(class, step.record.object, (step.track, step.site)),
        ..State::default()
    })
}

impl State {
    /// Takes the first wake-up from the event `since` on.
    fn take_wake_up(&mut self, since: u32) -> Option<u32> {
        let first = self.wake_ups.partition_point(|(event, _)| event < since);
        let index = (first..self.wake_ups.len()).find(|&index| self.wake_ups.at(index).1 > 0)?;
        let (event, left) = self.wake_ups.at_mut(index);
        *left -= 1;
        Some(*event)
    }
}

impl Waits {
    pub(super) fn begin(&mut self, graph: &Graph, step: &Step<'_>) {
        // A condition wait starts when it unlocks its mutex, which is just before its request.
        let since = if step.record.op == Op::ConditionWait { graph.last_event(step.track) } else { graph.next_event() };
        self.since.insert(step.track, since);
    }

    pub(super) fn complete(&mut self, graph: &mut Graph, step: &Step<'_>) {
        let state = find(&mut self.objects, graph, step);
        let object = state.object;
        let mut push =
            |kind, link, cost| graph.push(step.track, Event { cost, link, ..Event::new(kind, object, step.site) });
        let free = Span::default();
        match step.record.op {
            Op::Signal => state.wake_ups.push((push(Kind::Signal, NONE, free), 1)),
            Op::Broadcast => state.wake_ups.push((push(Kind::Signal, NONE, free), u64::MAX)),
            Op::FutexWake => state.wake_ups.push((push(Kind::Signal, NONE, free), step.record.detail)),
            Op::ConditionWait | Op::FutexWait if step.has(flag::NOT_WOKEN) => {
                let kind = if step.value() > 0 || step.has(flag::MAY_FAIL) { Kind::Timeout } else { Kind::Wait };
                push(kind, NONE, Span::of_nanoseconds(step.value()));
            }
            Op::ConditionWait | Op::FutexWait => {
                let woken_by = self.since.get(&step.track).and_then(|&since| state.take_wake_up(since));
                push(Kind::Wait, woken_by.unwrap_or(NONE), free);
            }
            Op::Post => {
                state.wake_ups.push((push(Kind::Post, NONE, free), 1));
                state.value = Some(step.value() + 1);
            }
            Op::SemaphoreWait => {
                // The initial value is used up first, and then the posts in their order.
                let used = state.wake_ups.len().saturating_sub(step.value() as usize);
                push(
                    Kind::Wait,
                    state.wake_ups.range(state.used..used).next_back().map_or(NONE, |(post, _)| post),
                    free,
                );
                state.used = state.used.max(used);
                state.value = Some(step.value());
            }
            Op::Arrive => {
                let open = state.generation.filter(|&index| self.generations.at(index).missing > 0);
                let index = *state.generation.insert(open.unwrap_or_else(|| {
                    self.generations.push(Generation { last_arrival: NONE, missing: step.record.detail.max(1) });
                    self.generations.len() - 1
                }));
                let generation = self.generations.at_mut(index);
                generation.last_arrival = push(Kind::Arrive, generation.last_arrival, free);
                generation.missing -= 1;
                self.arrived_at.insert(step.track, index);
            }
            _ => {
                let generation = self.arrived_at.get(&step.track).map(|&index| self.generations.at(index));
                push(Kind::Depart, generation.map_or(NONE, |generation| generation.last_arrival), free);
            }
        }
    }

    pub(super) fn note_initialiser(&mut self, step: &Step<'_>) {
        if step.value() == 1 {
            self.initialisers.insert(step.identity(), step.track);
        } else if self.initialisers.get(&step.identity()) == Some(&step.track) {
            self.initialisers.remove(&step.identity());
        }
    }

    /// Like [`Self::need`], for a one-time initialiser.
    pub(super) fn need_of_initialiser(&mut self, graph: &mut Graph, step: &Step<'_>) -> (u32, Option<Need>) {
        let object = find(&mut self.objects, graph, step).object;
        (object, self.initialisers.get(&step.identity()).copied().map(Need::End))
    }

    /// The object that the unfinished request `step` waits on, and what it waits for, if anything.
    pub(super) fn need(&mut self, graph: &mut Graph, step: &Step<'_>) -> (u32, Option<Need>) {
        let state = find(&mut self.objects, graph, step);
        let is_over = match step.record.op {
            Op::SemaphoreWait => state.value.unwrap_or(step.value()) > 0,
            Op::Depart => self.arrived_at.get(&step.track).is_none_or(|&index| self.generations.at(index).missing == 0),
            _ => self.since.get(&step.track).and_then(|&since| state.take_wake_up(since)).is_some(),
        };
        let is_shared = step.is_shared() || step.record.op == Op::FutexWait && !step.has(flag::PRIVATE);
        (state.object, (!is_over).then_some(Need::AnyThread { is_shared }))
    }
}
