//! Says who could end each wait, as a [`Graph`]. A thread that can run may yet do anything: signal, post, send or end.

use super::verdict::{FREE, Graph, NEVER, Node, UNKNOWN, Verdict};
use super::waiters::Waiters;
use crate::model::{Class, Fate, Need, Ranks};
use relive_languages::{Claim, Language, Lock, Role, Wait};
use std::collections::BTreeMap;

/// The nodes of a process. Each goes on if one of some threads does.
#[derive(Clone, Copy)]
struct Process {
    /// All that could end a wait.
    any: Node,
    /// Those of them that need no other, and do not end the process.
    independent: Node,
    /// A signal handler, which may post a semaphore, wake a futex, or run the code of an interpreter.
    handler: Node,
    /// The handler of an armed timer, which may also leave any wait with `siglongjmp`. POSIX leaves that undefined, but it
    /// is a known way to limit the time of a call.
    timer: Node,
}

struct Wiring<'a> {
    waiters: &'a Waiters<'a>,
    graph: Graph,
    /// By waiter, and by group.
    nodes: Vec<Node>,
    processes: Vec<Process>,
    any_process: Node,
    /// Any thread of any process that could send a signal.
    sender: Node,
    ranks: BTreeMap<u32, Node>,
}

/// The verdict of each waiter. Without `has_outside_help`, neither another process nor a signal ends a wait.
pub(super) fn judge(waiters: &Waiters<'_>, has_outside_help: bool) -> Vec<Verdict> {
    let mut graph = Graph::new();
    let nodes = waiters.all.iter().map(|_| graph.any([])).collect();
    let new_process = |_| {
        let timer = graph.any([]);
        Process { any: graph.any([]), independent: graph.any([]), handler: graph.any([timer]), timer }
    };
    let processes = waiters.timeline.groups.iter().map(new_process).collect();
    let (any_process, sender) = (graph.any([]), graph.any([]));
    let mut wiring = Wiring { waiters, graph, nodes, processes, any_process, sender, ranks: BTreeMap::new() };
    if has_outside_help {
        wiring.add_outside_help();
    }
    wiring.add_ranks();
    (0..waiters.all.len()).for_each(|index| wiring.add_waiter(index));
    let verdicts = wiring.graph.judge();
    wiring.nodes.iter().map(|&node| verdicts[node]).collect()
}

impl Ranks {
    /// The ranks that a report names.
    pub(super) fn listed(&self) -> Vec<u32> {
        let mut all = if self.required.is_empty() { self.optional.clone() } else { self.required.concat() };
        all.sort_unstable();
        all.dedup();
        all
    }
}

impl Wiring<'_> {
    fn add_outside_help(&mut self) {
        let timeline = self.waiters.timeline;
        // A program that has succeeded did not need the workers that still waited for it, and has often killed them.
        if timeline.has_succeeded || timeline.gaps.lacks_processes {
            self.graph.allow(self.any_process, UNKNOWN);
            self.graph.allow(self.sender, UNKNOWN);
        }
        for (group, process) in timeline.groups.iter().zip(&self.processes).filter(|(group, _)| !group.has_ended) {
            self.graph.allow(self.any_process, process.any);
            if group.signals.from_timer {
                self.graph.allow(process.timer, UNKNOWN);
            }
            if group.signals.from_process {
                self.graph.allow(process.handler, self.sender);
            }
        }
    }

    /// A rank goes on with the threads that have called MPI. Others may call it too, if the thread level lets them.
    fn add_ranks(&mut self) {
        let timeline = self.waiters.timeline;
        let mut calling_groups = BTreeMap::new();
        for track in timeline.tracks.iter().filter(|track| track.calls_mpi) {
            calling_groups.extend(timeline.groups[track.group as usize].rank.map(|rank| (rank, track.group)));
        }
        for (index, waiter) in self.waiters.all.iter().enumerate() {
            let group = self.waiters.group(index);
            let (Some(rank), Some(track)) = (group.rank, waiter.track) else { continue };
            let node = *self.ranks.entry(rank).or_insert_with(|| self.graph.any([]));
            let helper = match calling_groups.get(&rank) {
                Some(&calling) if calling != waiter.group => NEVER,
                // The MPI launcher ends the job when a rank fails, and then no rank is at fault for not answering.
                Some(_) if group.has_failed => FREE,
                Some(_) if group.has_ended => UNKNOWN,
                _ if group.only_caller.is_some_and(|caller| caller != track) => NEVER,
                _ if timeline.track(track).calls_mpi => self.nodes[index],
                _ => self.graph.perhaps(self.nodes[index]),
            };
            self.graph.allow(node, helper);
        }
    }

    fn add_waiter(&mut self, index: usize) {
        let wait = self.waiters.wait(index);
        let needed = match wait {
            Wait::Native => self.of_track(index),
            Wait::Running | Wait::Exits | Wait::Timed(_) => FREE,
            Wait::Unknown(_) => UNKNOWN,
            Wait::Others { .. } => self.of_any_thread(index, false),
            Wait::Lock(lock) => self.of_lock(index, lock),
        };
        let node = self.nodes[index];
        self.graph.allow(node, needed);
        let process = self.process(index);
        if *wait == Wait::Native && self.waiters.need(index).is_some() {
            self.graph.allow(node, process.timer);
        }
        if self.waiters.all[index].role() == Role::Housekeeping {
            return;
        }
        self.graph.allow(process.any, node);
        if [FREE, UNKNOWN].contains(&needed) && !self.waiters.exits(index) {
            self.graph.allow(process.independent, node);
        }
        if !self.waiters.group(index).has_ended {
            // Only its child, which is a sender itself, or a handler makes a waiting parent do anything.
            let is_parent = self.waiters.need(index) == Some(&Need::Child);
            self.graph.allow(self.sender, if is_parent { process.handler } else { node });
        }
    }

    fn process(&self, index: usize) -> Process {
        self.processes[self.waiters.all[index].group as usize]
    }

    fn of_any_thread(&mut self, index: usize, is_shared: bool) -> Node {
        let process = self.process(index);
        let helpers = self.graph.any([process.any, if is_shared { self.any_process } else { NEVER }]);
        // A handler may not use other objects than these. But Java runs each handler in a new thread, which may use any.
        let (timeline, waiter) = (self.waiters.timeline, self.waiters.all[index]);
        let object = waiter.track.and_then(|track| timeline.awaited_object(track));
        if object.is_some_and(|object| matches!(object.class, Class::Semaphore | Class::Futex))
            || self.waiters.replaced.get(&waiter.group) == Some(&Language::Java)
        {
            self.graph.allow(helpers, process.handler);
        }
        self.graph.perhaps(helpers)
    }

    fn of_lock(&mut self, index: usize, lock: &Lock) -> Node {
        let any_thread = self.of_any_thread(index, false);
        let mut needed = Vec::new();
        for holder in &lock.holders {
            let found = self.waiters.by_name.get(&(self.waiters.all[index].group, holder.thread.as_str()));
            needed.push(match found {
                Some(&other) if holder.claim != Claim::Took => self.nodes[other],
                // A thread that has ended the process has released no lock of another thread.
                Some(&other) if other != index && self.waiters.group(index).has_ended => {
                    let helpers = self.graph.any([self.nodes[other], self.process(index).independent]);
                    self.graph.perhaps(helpers)
                }
                _ => any_thread,
            });
        }
        if needed.is_empty() { any_thread } else { self.graph.all(needed) }
    }

    /// The node of `track`, as the helper of the waiter `index`.
    fn helper(&self, index: usize, track: u32) -> Node {
        let timeline = self.waiters.timeline;
        let group = timeline.track(track).group;
        // A thread of a process that has ended can help only where the end of that process has cut off both.
        if group != self.waiters.all[index].group && timeline.groups[group as usize].has_ended {
            return NEVER;
        }
        self.node_of(track)
    }

    fn node_of(&self, track: u32) -> Node {
        let unlisted = if self.waiters.timeline.track(track).fate == Fate::Finished { NEVER } else { UNKNOWN };
        self.waiters.by_track.get(&track).map_or(unlisted, |&index| self.nodes[index])
    }

    fn of_track(&mut self, index: usize) -> Node {
        let timeline = self.waiters.timeline;
        match self.waiters.need(index) {
            None if self.waiters.is_idle(index) => self.process(index).any,
            None if timeline.gaps.lacks_syscalls && !self.waiters.group(index).has_ended => UNKNOWN,
            None | Some(Need::Time | Need::Child) => FREE,
            Some(Need::Unknown) => UNKNOWN,
            Some(Need::Inherited(_)) => NEVER,
            Some(Need::End(other)) => self.helper(index, *other),
            Some(Need::Unlocks(held)) => {
                let holders: Vec<Node> = held.iter().map(|&it| self.helper(index, timeline.event(it).track)).collect();
                self.graph.all(holders)
            }
            Some(Need::AnyTask(tracks, _)) => {
                let tasks: Vec<Node> = tracks.iter().map(|&track| self.node_of(track)).collect();
                self.graph.any(tasks)
            }
            Some(Need::AnyThread { is_shared }) => self.of_any_thread(index, *is_shared),
            Some(Need::Ranks(ranks)) => self.of_ranks(ranks),
        }
    }

    fn of_ranks(&mut self, ranks: &Ranks) -> Node {
        let nodes = |set: &[u32]| -> Vec<Node> {
            set.iter().map(|it| self.ranks.get(it).copied().unwrap_or(UNKNOWN)).collect()
        };
        let unknown = ranks.has_unknown.then_some(UNKNOWN);
        // The call has not returned, so one of these holds it up. The optional ranks surely matter only if all are stuck.
        let involved = [&ranks.required.concat()[..], &ranks.optional, &ranks.partners].concat();
        let any_involved = self.graph.any(nodes(&involved).into_iter().chain(unknown));
        let without_optional = self.graph.perhaps(any_involved);
        let with_optional = self.graph.all(nodes(&ranks.optional).into_iter().chain(unknown));
        let mut needed = vec![self.graph.any([with_optional, without_optional])];
        needed.extend(ranks.required.iter().map(|set| self.graph.any(nodes(set))));
        // Of several ranks that could end the wait, the one that runs need not be the one that should.
        needed.extend(ranks.required.iter().any(|set| set.len() > 1).then_some(UNKNOWN));
        self.graph.all(needed)
    }
}
