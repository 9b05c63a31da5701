//! Links each lock to the unlock that it follows, for all types of lock.
//!
//! A reader follows the last writer, and a writer all earlier holders. Locking a recursive mutex again is no event.

use super::graph::Graph;
use super::threads::Step;
use crate::model::{Class, Event, Fate, Kind, NONE, Need, Timeline};
use relive_eventlog::{Op, flag};
use rustc_hash::FxHashMap;

struct Holder {
    track: u32,
    event: u32,
    depth: u32,
}

struct Lock {
    object: u32,
    holders: Vec<Holder>,
    last_unlock: u32,
    last_exclusive_unlock: u32,
}

#[derive(Default)]
pub(super) struct Locks(FxHashMap<(u32, u64), Lock>);

impl Locks {
    /// The lock that `step` asks for. It is a new one if its memory has been reused.
    fn find(&mut self, graph: &mut Graph, step: &Step<'_>) -> &mut Lock {
        let class = match step.record.op {
            Op::Lock => Class::Mutex,
            Op::SpinLock => Class::SpinLock,
            Op::StreamLock => Class::Stream,
            _ if step.has(flag::SHARED_OBJECT) => Class::SharedObject,
            _ => Class::RwLock,
        };
        let unused = || Lock { object: NONE, holders: Vec::new(), last_unlock: NONE, last_exclusive_unlock: NONE };
        let lock = self.0.entry(step.identity()).or_insert_with(unused);
        if lock.object == NONE || step.has(flag::FRESH) || graph.timeline.object(lock.object).class != class {
            *lock = Lock { object: graph.add_object(class, step.record.object, (step.track, step.site)), ..unused() };
        }
        lock
    }

    pub(super) fn lock(&mut self, graph: &mut Graph, step: &Step<'_>) {
        let lock = self.find(graph, step);
        let is_reader = step.record.op == Op::ReadLock;
        if let Some(own) = lock.holders.iter_mut().find(|holder| holder.track == step.track) {
            own.depth += 1;
            return;
        }
        let (kind, mut link) =
            if is_reader { (Kind::ReadLock, lock.last_exclusive_unlock) } else { (Kind::Lock, lock.last_unlock) };
        // The holder of a robust mutex has ended.
        if !is_reader && let Some(dead) = lock.holders.pop() {
            link = graph.last_event(dead.track);
        }
        let event = Event { link, may_fail: step.has(flag::MAY_FAIL), ..Event::new(kind, lock.object, step.site) };
        lock.holders.push(Holder { track: step.track, event: graph.push(step.track, event), depth: 1 });
    }

    pub(super) fn unlock(&mut self, graph: &mut Graph, step: &Step<'_>) {
        // A fork child may unlock what its parent had locked.
        let Some(lock) = self.0.get_mut(&step.identity()).filter(|lock| !lock.holders.is_empty()) else { return };
        let own = lock.holders.iter().position(|holder| holder.track == step.track);
        if own.is_none() {
            graph.timeline.objects.at_mut(lock.object as usize).is_passed_on = true;
        }
        let holder = &mut lock.holders[own.unwrap_or(0)];
        holder.depth -= 1;
        if holder.depth > 0 {
            return;
        }
        let is_reader = graph.timeline.event(holder.event).kind == Kind::ReadLock;
        lock.holders.swap_remove(own.unwrap_or(0));
        let link = if is_reader { lock.last_unlock } else { NONE };
        lock.last_unlock = graph.push(step.track, Event { link, ..Event::new(Kind::Unlock, lock.object, step.site) });
        if !is_reader {
            lock.last_exclusive_unlock = lock.last_unlock;
        }
    }

    /// The mutex that the condition wait `step` has unlocked, if another track holds it now.
    pub(super) fn need_after_wait(&self, timeline: &Timeline, step: &Step<'_>) -> Option<(u32, Need)> {
        let unlock = timeline.event(timeline.track(step.track).events.last()?);
        if unlock.kind != Kind::Unlock {
            return None;
        }
        let private = self.0.get(&(step.group, timeline.object(unlock.object).address));
        let lock = private.into_iter().chain(self.0.values()).find(|lock| lock.object == unlock.object)?;
        let holder = lock.holders.first()?;
        // Whether the mutex is robust is not known here.
        let is_owned =
            !timeline.object(lock.object).is_passed_on && timeline.track(holder.track).fate != Fate::Finished;
        Some((lock.object, if is_owned { Need::Unlocks(vec![holder.event]) } else { Need::Unknown }))
    }

    /// The lock that the unfinished request `step` asks for, and what it waits for, if anything.
    pub(super) fn need(&mut self, graph: &mut Graph, step: &Step<'_>, all: &[Step<'_>]) -> (u32, Option<Need>) {
        let lock = self.find(graph, step);
        let timeline = &graph.timeline;
        let excludes = |holder: &&Holder| match step.record.op {
            Op::ReadLock if timeline.event(holder.event).kind == Kind::ReadLock => false,
            // glibc refuses the writer of a reader-writer lock with `EDEADLK`.
            Op::ReadLock | Op::WriteLock if timeline.event(holder.event).kind == Kind::Lock => {
                holder.track != step.track || step.has(flag::SHARED_OBJECT)
            }
            _ if holder.track == step.track => !step.has(flag::REENTRANT),
            _ => !step.has(flag::ROBUST) || timeline.track(holder.track).fate != Fate::Finished,
        };
        let held: Vec<u32> = lock.holders.iter().filter(excludes).map(|holder| holder.event).collect();
        let object = lock.object;
        let is_writer = |other: &Step<'_>| other.record.op == Op::WriteLock && other.identity() == step.identity();
        let need = match held[..] {
            [] if lock.holders.is_empty() && lock.last_unlock == NONE => self.inherited(timeline, step),
            // The log does not say whether the lock prefers writers.
            [] if step.record.op == Op::ReadLock && !lock.holders.is_empty() && all.iter().any(is_writer) => {
                Some(Need::Unknown)
            }
            [] => None,
            _ if timeline.object(lock.object).is_passed_on => Some(Need::AnyThread { is_shared: step.is_shared() }),
            _ => Some(Need::Unlocks(held)),
        };
        (object, need)
    }

    /// What a fork child waits for at a lock that it has never taken: another thread of its parent may have held that.
    fn inherited(&self, timeline: &Timeline, step: &Step<'_>) -> Option<Need> {
        let parent = timeline.groups[step.group as usize].forked_from?;
        let object = self.0.get(&(parent, step.record.object))?.object;
        let start = timeline.tracks.iter().find(|track| track.group == step.group)?.events.first()?;
        let fork = timeline.event(start).link;
        let forking = timeline.events.get(fork as usize)?.track;
        let last = (0..fork).rfind(|&event| timeline.event(event).object == object);
        let excludes = |kind| kind == Kind::Lock || kind == Kind::ReadLock && step.record.op == Op::WriteLock;
        let taken = last.filter(|&event| excludes(timeline.event(event).kind));
        // A fork handler may have unlocked what the forking thread held, or have made the lock anew.
        let is_lost = taken.is_some_and(|event| timeline.event(event).track != forking) && !step.has(flag::FRESH);
        (is_lost || timeline.has_deadlocked).then_some(Need::Inherited(taken))
    }
}
