//! Works out what each RPC task waits for where the log ends, if a request waits for a full entry point or a task for a
//! mutex.
//!
//! A caller waits for its handler, or for any handler of a full entry point. Once a handler has returned the headers of
//! a stream, the roles change: it keeps its place until the caller, or a task that the caller has started, ends the
//! stream. A task that waits for several things can go on if one of them can.
//!
//! Ctrl-C often ends a client before its server, which then cancels the client's handlers and admits whatever was
//! waiting. Such a handler counts as still running, because the caller never saw its call end.

use super::local_object;
use crate::build::graph::Graph;
use crate::model::{Class, NONE, Need};
use crate::text::printable;
use relive_interface::RpcEvent;
use std::collections::BTreeMap;

/// The group and name of a task, an entry point or a mutex.
type Key<'a> = (u32, &'a str);
/// The track of each task that is running.
type Tracks<'a> = BTreeMap<Key<'a>, u32>;

/// A call, or an attempt to lock, whose end its task has not seen.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each comes from another event of the log")]
struct Call<'a> {
    caller: Key<'a>,
    /// The method or the mutex.
    target: &'a str,
    is_lock: bool,
    is_timed: bool,
    /// The entry point with its limit, if it has one.
    queue: Option<(Key<'a>, usize)>,
    /// The handler, and how many admissions came before.
    handler: Option<(Key<'a>, u64)>,
    has_headers: bool,
    is_abandoned: bool,
}

/// One thing that a task waits for.
struct Wait {
    object: u32,
    /// The tracks that can end the wait; empty if it may end without them.
    tracks: Vec<u32>,
    text: String,
}

#[derive(Default)]
pub(super) struct Waits<'a> {
    calls: BTreeMap<&'a str, Call<'a>>,
    /// The request of each running handler.
    handlers: BTreeMap<Key<'a>, &'a str>,
    /// The spawned task that each task waits for without a time limit.
    awaited: BTreeMap<Key<'a>, &'a str>,
    /// The task that holds each mutex.
    holders: BTreeMap<Key<'a>, Key<'a>>,
    admissions: u64,
}

impl<'a> Waits<'a> {
    pub(super) fn add(&mut self, event: RpcEvent, task: Key<'a>, [named, second, entry]: [&'a str; 3]) {
        // A task that does anything has given up that wait, or has another branch that can run.
        self.awaited.remove(&task);
        match event {
            RpcEvent::Request | RpcEvent::LockRequest => {
                let is_lock = event == RpcEvent::LockRequest;
                self.calls.insert(named, Call { caller: task, target: second, is_lock, ..Call::default() });
            }
            RpcEvent::Result => _ = self.calls.remove(named),
            RpcEvent::Admission => {
                self.handlers.insert(task, named);
                self.admissions += 1;
            }
            RpcEvent::End => _ = self.handlers.remove(&task),
            RpcEvent::Await => _ = self.awaited.insert(task, named),
            RpcEvent::Lock => _ = self.holders.insert((task.0, named), task),
            RpcEvent::Unlock => _ = self.holders.remove(&(task.0, named)),
            _ => {}
        }
        let request = if named.is_empty() { self.handlers.get(&task).copied().unwrap_or_default() } else { named };
        let Some(call) = self.calls.get_mut(request) else { return };
        match event {
            RpcEvent::Queue => call.queue = second.parse().ok().map(|limit| ((task.0, entry), limit)),
            RpcEvent::Admission => call.handler = Some((task, self.admissions)),
            RpcEvent::Headers => call.has_headers = true,
            RpcEvent::Abandoned => call.is_abandoned = true,
            RpcEvent::Timed => call.is_timed = true,
            _ => {}
        }
    }

    pub(super) fn block(&self, graph: &mut Graph, mut tracks: Tracks<'a>) {
        let full = self.at_full_entry_points();
        if full.is_empty()
            && let Some((id, call)) = self.calls.iter().find(|(_, call)| call.is_abandoned && !call.has_headers)
        {
            graph.timeline.partial.push(printable(format!(
                "the caller of request {id} for {} ended before its server, which hides what the handler waited for; \
                 end all processors at once, as `timeout` does",
                call.target
            )));
        }
        if full.is_empty() && !self.calls.values().any(|call| call.is_lock) {
            return;
        }
        for (handler, _) in full.values().flatten().filter_map(|id| self.calls[id].handler) {
            // Later handlers have reused the track of one that was abandoned.
            tracks.entry(handler).or_insert_with(|| graph.add_track(handler.0, format!("handler {}", handler.1)));
        }
        for (task, waits) in self.by_task(graph, &tracks, &full) {
            let Some(&track) = tracks.get(&task) else { continue };
            // The deadline of a call cancels its handler.
            let request = self.handlers.get(&task).and_then(|id| self.calls.get(id));
            if request.is_some_and(|call| call.is_timed && !call.has_headers)
                || waits.iter().any(|wait| wait.tracks.is_empty())
            {
                continue;
            }
            let others = waits.iter().flat_map(|wait| &wait.tracks).copied().collect();
            graph.block(track, (waits[0].object, NONE), Need::AnyTask(others, printable(waits[0].text.clone())));
            graph.timeline.groups[task.0 as usize].has_ended = false;
        }
    }

    /// For each request that waits for a full entry point: the requests that fill it.
    fn at_full_entry_points(&self) -> BTreeMap<&'a str, Vec<&'a str>> {
        let mut running: BTreeMap<Key<'a>, BTreeMap<u64, &'a str>> = BTreeMap::new();
        for (&id, call) in &self.calls {
            if let (Some((entry, _)), Some((handler, position))) = (call.queue, call.handler)
                && (call.is_abandoned || self.handlers.contains_key(&handler))
            {
                running.entry(entry).or_default().insert(position, id);
            }
        }
        let holders = |call: &Call<'a>| {
            let (entry, limit) = call.queue?;
            let earlier = running.get(&entry)?.range(..call.handler.map_or(u64::MAX, |(_, position)| position));
            // For the requests of other processors, an abandoned handler has really left its place.
            let counts = |id: &&'a str| {
                let other = &self.calls[id];
                !other.is_abandoned || other.caller.0 == call.caller.0
            };
            let holders: Vec<&'a str> = earlier.map(|(_, &id)| id).filter(counts).take(limit).collect();
            (limit > 0 && holders.len() == limit).then_some(holders)
        };
        self.calls.iter().filter_map(|(&id, call)| Some((id, holders(call)?))).collect()
    }

    fn by_task(
        &self,
        graph: &mut Graph,
        tracks: &Tracks<'a>,
        full: &BTreeMap<&'a str, Vec<&'a str>>,
    ) -> BTreeMap<Key<'a>, Vec<Wait>> {
        let mut waits: BTreeMap<Key<'a>, Vec<Wait>> = BTreeMap::new();
        for (id, call) in &self.calls {
            if let Some(mut wait) = self.of_caller(graph, tracks, id, full.get(id)) {
                if call.is_timed {
                    wait.tracks.clear();
                }
                waits.entry(call.caller).or_default().push(wait);
            }
        }
        for (&task, &other) in &self.awaited {
            if let Some(&track) = tracks.get(&(task.0, other)) {
                let object = graph.numbered(Class::Thread, track.into());
                waits.entry(task).or_default().push(Wait {
                    object,
                    tracks: vec![track],
                    text: format!("waits for task {other}"),
                });
            }
        }
        for (id, call) in self.calls.iter().filter(|(_, call)| call.has_headers) {
            let Some((handler, _)) = call.handler else { continue };
            let (group, caller) = call.caller;
            let prefix = format!("{caller}.");
            let family = tracks
                .range(call.caller..)
                .take_while(|(task, _)| task.0 == group && (task.1 == caller || task.1.starts_with(&prefix)));
            let wait = Wait {
                object: graph.named(Class::Method, call.target),
                tracks: family.map(|(_, &track)| track).collect(),
                text: format!("serves the stream of request {id} for {}, which its caller keeps open", call.target),
            };
            waits.entry(handler).or_insert_with(|| vec![wait]);
        }
        waits
    }

    /// What the task that has made call `id` waits for. `holders` fill its entry point.
    fn of_caller(
        &self,
        graph: &mut Graph,
        tracks: &Tracks<'a>,
        id: &str,
        holders: Option<&Vec<&'a str>>,
    ) -> Option<Wait> {
        let call = &self.calls[id];
        let handler_of = |id: &str| tracks.get(&self.calls[id].handler?.0).copied();
        if let (Some(holders), Some((entry, limit))) = (holders, call.queue) {
            let object = local_object(graph, Class::EntryPoint, entry);
            let name = graph.timeline.object_name(object);
            let text = format!(
                "waits with request {id} for {} at entry point {name}, which is full (limit {limit})",
                call.target
            );
            return Some(Wait { object, tracks: holders.iter().filter_map(|id| handler_of(id)).collect(), text });
        }
        if call.is_lock {
            let mutex = (call.caller.0, call.target);
            let object = local_object(graph, Class::Mutex, mutex);
            let holder = self.holders.get(&mutex).copied().unwrap_or_default();
            let text = format!("waits for mutex {}, which task {} holds", graph.timeline.object_name(object), holder.1);
            return Some(Wait { object, tracks: tracks.get(&holder).copied().into_iter().collect(), text });
        }
        // The caller of a stream may be reading it, or doing anything else.
        (!call.has_headers).then(|| Wait {
            object: graph.named(Class::Method, call.target),
            tracks: handler_of(id).into_iter().collect(),
            text: format!("waits for the reply to request {id} for {}", call.target),
        })
    }
}
