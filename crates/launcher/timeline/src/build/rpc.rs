//! Turns the records of RPC processors into events, and links requests to handlers and replies to callers.
//!
//! Tasks move between threads, so their durations are elapsed times: a task works unless it waits for a call or a spawned
//! task. Handlers of one entry point share a track unless they overlap, and so do spawned tasks. The track of an entry
//! point with a limit of one thus also carries the order of its admissions.

mod blocked;

use super::graph::Graph;
use crate::model::{Class, Event, Group, Kind, NONE};
use blocked::Waits;
use relive_eventlog::Record;
use relive_interface::RpcEvent;
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

/// The name of the tracks of spawned tasks.
const SPAWNED: &str = "spawned tasks";

struct Task<'a> {
    track: u32,
    /// The stamp of its last event.
    stamp: u64,
    /// How many calls and tasks it is waiting for.
    waits: u32,
    /// The name of its tracks, if it returns its own at its end.
    pool: Option<&'a str>,
    /// For a handler: its request, its entry point and its method as a site.
    handles: Option<(&'a str, u32, u32)>,
}

/// The stamps and events of one request.
#[derive(Default)]
struct Request {
    /// The method, as an object and as a site.
    method: u32,
    site: u32,
    sent: Option<(u64, u32)>,
    arrival: u64,
    replied: Option<(u64, u32)>,
}

#[derive(Default)]
pub(super) struct Processors<'a> {
    /// The stamp of the first record.
    origin: Option<u64>,
    /// By writer.
    groups: FxHashMap<u32, u32>,
    /// By group and name.
    tasks: FxHashMap<(u32, &'a str), Task<'a>>,
    /// The last events of the spawned tasks that have not been joined.
    ended: FxHashMap<(u32, &'a str), u32>,
    /// By group and name: the number of tracks, and the free ones.
    pools: FxHashMap<(u32, &'a str), (u32, VecDeque<u32>)>,
    requests: FxHashMap<&'a str, Request>,
    /// The last unlock of each mutex.
    unlocks: FxHashMap<u32, u32>,
    waits: Waits<'a>,
}

/// The entry point or mutex with this name in this group.
fn local_object(graph: &mut Graph, class: Class, (group, name): (u32, &str)) -> u32 {
    let name = format!("{}/{name}", graph.timeline.groups[group as usize].name);
    graph.named(class, &name)
}

impl<'a> Processors<'a> {
    pub(super) fn add(&mut self, graph: &mut Graph, writer: u32, record: &Record<'a>) {
        let Some(&event) = RpcEvent::ALL.get(record.detail as usize) else { return };
        let mut lines = str::from_utf8(record.payload).unwrap_or_default().split('\n');
        let [task, named, method, entry] = [(); 4].map(|()| lines.next().unwrap_or_default());
        let (stamp, origin) = (record.stamp, *self.origin.get_or_insert(record.stamp));
        let processor = || Group { name: named.to_owned(), is_processor: true, has_ended: true, ..Group::default() };
        let group = *self.groups.entry(writer).or_insert_with(|| graph.add_group(processor()));
        self.waits.add(event, (group, task), [named, method, entry]);
        match event {
            RpcEvent::Arrival => return self.requests.entry(named).or_default().arrival = stamp,
            RpcEvent::Admission => return self.admit(graph, (group, task), stamp, [named, method, entry]),
            RpcEvent::Queue | RpcEvent::Headers | RpcEvent::Abandoned | RpcEvent::Timed => return,
            // The guard has outlived the task that locked.
            RpcEvent::Unlock if !self.tasks.contains_key(&(group, task)) => return,
            _ => {}
        }
        // The main task, and one that tokio has spawned, start at the time at which they did in the replay.
        let own = self.tasks.entry((group, task)).or_insert_with(|| {
            let name = if event == RpcEvent::Start { "main task".to_owned() } else { format!("task {task}") };
            let (track, cost) = (graph.add_track(group, name), graph.span(stamp.saturating_sub(origin)));
            graph.push(track, Event { cost, ..Event::new(Kind::Start, NONE, NONE) });
            Task { track, stamp, waits: 0, pool: None, handles: None }
        });
        let (track, since) = (own.track, std::mem::replace(&mut own.stamp, stamp));
        let has_waited = own.waits > 0 && matches!(event, RpcEvent::Result | RpcEvent::Join);
        match event {
            RpcEvent::Request | RpcEvent::Await | RpcEvent::LockRequest => own.waits += 1,
            _ => own.waits -= u32::from(has_waited),
        }
        if !has_waited {
            graph.add_work(track, stamp.saturating_sub(since));
        }
        match event {
            RpcEvent::Request => {
                let (site, method) = (graph.timeline.names.method(method), graph.named(Class::Method, method));
                let sent = Some((stamp, graph.push(track, Event::new(Kind::Request, method, site))));
                self.requests.insert(named, Request { method, site, sent, ..Request::default() });
            }
            RpcEvent::Result => {
                let Some(request) = self.requests.remove(named) else { return };
                let (replied, link) = request.replied.unwrap_or((since, NONE));
                let cost = graph.span(stamp.saturating_sub(replied.max(since)));
                graph.push(track, Event { cost, link, ..Event::new(Kind::Result, request.method, request.site) });
            }
            RpcEvent::Spawn => {
                let link = graph.push(track, Event::new(Kind::Create, NONE, NONE));
                let track = self.free_track(graph, group, SPAWNED);
                graph.push(track, Event { link, ..Event::new(Kind::Start, NONE, NONE) });
                self.tasks.insert((group, named), Task { track, stamp, waits: 0, pool: Some(SPAWNED), handles: None });
            }
            RpcEvent::Join => {
                let link = self.ended.remove(&(group, named)).unwrap_or(NONE);
                graph.push(track, Event { link, ..Event::new(Kind::Join, NONE, NONE) });
            }
            RpcEvent::Lock | RpcEvent::Unlock => self.use_mutex(graph, track, event, named),
            RpcEvent::End => self.end(graph, (group, task), stamp),
            _ => {}
        }
    }

    /// Ends the tracks of the tasks that are blocked where the log ends.
    pub(super) fn finish(self, graph: &mut Graph) {
        self.waits.block(graph, self.tasks.iter().map(|(&key, task)| (key, task.track)).collect());
    }

    fn use_mutex(&mut self, graph: &mut Graph, track: u32, event: RpcEvent, name: &str) {
        let object = local_object(graph, Class::Mutex, (graph.timeline.track(track).group, name));
        if event == RpcEvent::Unlock {
            self.unlocks.insert(object, graph.push(track, Event::new(Kind::Unlock, object, NONE)));
            return;
        }
        let link = self.unlocks.get(&object).copied().unwrap_or(NONE);
        // The branches of a `join!` share a track, so locks that overlap there need not be nested. `may_fail` keeps them
        // out of the search for inversions.
        graph.push(track, Event { link, may_fail: true, ..Event::new(Kind::Lock, object, NONE) });
    }

    fn free_track(&mut self, graph: &mut Graph, group: u32, pool: &'a str) -> u32 {
        let (count, free) = self.pools.entry((group, pool)).or_default();
        free.pop_front().unwrap_or_else(|| {
            *count += 1;
            graph.add_track(group, if *count == 1 { pool.to_owned() } else { format!("{pool} #{count}") })
        })
    }

    fn admit(&mut self, graph: &mut Graph, task: (u32, &'a str), stamp: u64, [id, method, entry]: [&'a str; 3]) {
        let track = self.free_track(graph, task.0, entry);
        let object = local_object(graph, Class::EntryPoint, (task.0, entry));
        let site = graph.timeline.names.method(method);
        let request = self.requests.get(id).and_then(|request| Some((request.sent?, request.arrival)));
        // The caller of a request may be unknown, or have given up already.
        let ((sent, link), arrival) = request.unwrap_or(((self.origin.unwrap_or(stamp), NONE), stamp));
        let cost = graph.span(arrival.saturating_sub(sent));
        graph.push(track, Event { cost, link, ..Event::new(Kind::Admit, object, site) });
        self.tasks.insert(task, Task { track, stamp, waits: 0, pool: Some(entry), handles: Some((id, object, site)) });
    }

    fn end(&mut self, graph: &mut Graph, key: (u32, &'a str), stamp: u64) {
        let Some(task) = self.tasks.remove(&key) else { return };
        if let Some((id, object, site)) = task.handles {
            let event = graph.push(task.track, Event::new(Kind::Reply, object, site));
            self.requests.get_mut(id).into_iter().for_each(|request| request.replied = Some((stamp, event)));
        } else {
            self.ended.insert(key, graph.push(task.track, Event::new(Kind::Finish, NONE, NONE)));
        }
        task.pool.into_iter().for_each(|pool| self.pools.entry((key.0, pool)).or_default().1.push_back(task.track));
    }
}
