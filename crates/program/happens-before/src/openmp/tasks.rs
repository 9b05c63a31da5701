//! Explicit tasks: their creation, their start and end, and the constructs that wait for them.
//!
//! A runtime starts a task by calling its routine with a pointer into memory that it has allocated for that task. That
//! memory identifies the task. A task that cannot be identified happens after every creation of a task with its routine,
//! and before the end of every later wait for tasks.

use super::{Member, Releases, Scope, TaskFrame};
use crate::clock::Clock;
use crate::clocks::accumulate;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::Ordering::SeqCst;
use relive_sys::sync::lock::Lock;

/// An item of a `depend` clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependence {
    /// The item's address, or [`Dependence::ALL_MEMORY`].
    pub address: u64,
    /// False for `in`, true for all other kinds.
    pub writes: bool,
}

impl Dependence {
    /// The address that stands for `omp_all_memory`.
    pub const ALL_MEMORY: u64 = 0;
}

/// What the program says about a task that it creates.
#[derive(Clone, Debug, Default)]
pub struct NewTask {
    /// The address of the function that the task runs.
    pub routine: u64,
    /// True if an `if` clause makes the creator wait for the task.
    pub is_undeferred: bool,
    /// True if the task's descendants are undeferred.
    pub is_final: bool,
    /// The `depend` clauses.
    pub dependences: Vec<Dependence>,
}

/// A task that has been created.
#[derive(Clone, Debug)]
pub struct Task {
    new: NewTask,
    /// The dependences whose tasks it follows: its own, and those that empty tasks pass on to it.
    awaited: Vec<Dependence>,
    created: Clock,
    scope: Scope,
    siblings: Arc<Children>,
    group: Option<Arc<Releases>>,
    /// If this is a later part of an untied task, the children and the open task groups of the earlier parts.
    continues: Option<(Arc<Children>, Vec<Arc<Releases>>)>,
}

impl Task {
    /// The address of the function that the task runs.
    pub fn routine(&self) -> u64 {
        self.new.routine
    }
}

/// The finished children of one task.
#[derive(Debug, Default)]
pub(super) struct Children {
    all: Releases,
    /// For each address in their `depend` clauses, the readers and the writers. The runtime starts a task only when its
    /// predecessors have finished and before its successors start, so the finished tasks are exactly its predecessors.
    dependences: Lock<BTreeMap<u64, [Releases; 2]>>,
    /// For each dependence of a deferred child without code, all that this child awaits. Nothing shows when it runs, so
    /// its successors await those in its place.
    of_empty_tasks: Lock<BTreeMap<Dependence, BTreeSet<Dependence>>>,
}

impl Children {
    /// What a new child with these `dependences` awaits.
    fn awaited_by(&self, dependences: &[Dependence]) -> Vec<Dependence> {
        let of_empty_tasks = self.of_empty_tasks.lock();
        let mut awaited = dependences.to_vec();
        for &Dependence { address, writes } in dependences {
            let writers = [address, Dependence::ALL_MEMORY].map(|address| Dependence { address, writes: true });
            let conflicting = writers.into_iter().chain(writes.then_some(Dependence { address, writes: false }));
            awaited.extend(conflicting.filter_map(|earlier| of_empty_tasks.get(&earlier)).flatten());
        }
        awaited
    }
}

/// What is known about the tasks that run one function.
#[derive(Debug)]
pub(super) struct Routine {
    latest: Arc<Task>,
    creations: Option<Clock>,
}

/// A deferred task that has started.
#[derive(Debug)]
pub(super) struct Running {
    task: Arc<Task>,
    /// The address by which the task was found, if it was.
    address: Option<u64>,
    is_identified: bool,
    /// True if the task depends on the thread that runs it.
    is_bound: bool,
    /// If the task has a slot, the clocks of the suspended task's last segment and of its next one.
    suspended: Option<[Clock; 2]>,
}

impl Member<'_> {
    /// The running task creates a child.
    pub fn create_task(&mut self, mut new: NewTask) -> Arc<Task> {
        let created = self.clocks.release_clock(self.thread);
        let parent = self.top();
        new.is_undeferred |= parent.scope.is_final || parent.scope.team.is_none();
        let scope = Scope { is_final: parent.scope.is_final || new.is_final, ..parent.scope.clone() };
        let (siblings, group) = (Arc::clone(&parent.children), parent.groups.last().cloned());
        let awaited = siblings.awaited_by(&new.dependences);
        let task = Arc::new(Task { new, awaited, created, scope, siblings, group, continues: None });
        if !task.new.is_undeferred {
            self.openmp.has_tasks.store(true, SeqCst);
        }
        let mut routines = self.openmp.routines.lock();
        let routine = routines.entry(task.routine()).or_insert(Routine { latest: Arc::clone(&task), creations: None });
        routine.latest = Arc::clone(&task);
        accumulate(&mut routine.creations, &task.created);
        task
    }

    /// The running task has created a child without code, and has waited for it if that is undeferred.
    pub fn created_empty_task(&mut self, new: &NewTask) {
        if new.is_undeferred {
            return self.wait_for_dependences(&new.dependences);
        }
        let children = &self.top().children;
        let awaited = children.awaited_by(&new.dependences);
        for &dependence in &new.dependences {
            children.of_empty_tasks.lock().entry(dependence).or_default().extend(&awaited);
        }
    }

    /// If the running task is the one at `address`, returns its next part. An untied task queues itself again in order
    /// to continue in any thread.
    pub fn continue_task(&mut self, address: u64) -> Option<Arc<Task>> {
        let frame = self.stack.frames.last()?;
        let running = frame.deferred.as_ref().filter(|running| running.address == Some(address))?;
        let continues = Some((Arc::clone(&frame.children), frame.groups.clone()));
        Some(Arc::new(Task { created: self.clocks.release_clock(self.thread), continues, ..(*running.task).clone() }))
    }

    /// Notes that the runtime keeps `task` in this `memory` until it starts.
    pub fn place_task(&mut self, task: &Arc<Task>, memory: Range<u64>) {
        self.openmp.pending.lock().insert(memory.start, (memory.end, Arc::clone(task)));
    }

    /// The thread starts a task that runs `routine`, and whose memory contains `address`. `creating` is the task that
    /// the thread is creating, if any: a runtime may run that at once, without any memory. Returns false if no task has
    /// this routine.
    pub fn begin_task(&mut self, routine: u64, address: u64, creating: Option<&Arc<Task>>) -> bool {
        let placed = self.take_pending(routine, address);
        let address = placed.is_some().then_some(address);
        let known = placed.or_else(|| creating.filter(|task| task.routine() == routine).cloned());
        let is_identified = known.is_some();
        let Some(task) = known.or_else(|| self.any_task_of(routine)) else { return false };
        let inherited = || (Arc::default(), task.group.iter().cloned().collect());
        let (children, groups) = task.continues.clone().unwrap_or_else(inherited);
        let deferred = (!task.new.is_undeferred).then(|| {
            let first = self.openmp.slots.lock().take(&task.created);
            let suspend = |first| [self.clocks.release_clock(self.thread), self.clocks.switch(self.thread, first)];
            Running { task: Arc::clone(&task), address, is_identified, is_bound: false, suspended: first.map(suspend) }
        });
        self.acquire_clock(&task.created);
        self.acquire_dependences(&task.siblings, &task.awaited);
        self.stack.frames.push(TaskFrame { scope: task.scope.clone(), children, groups, deferred });
        true
    }

    fn take_pending(&self, routine: u64, address: u64) -> Option<Arc<Task>> {
        let mut pending = self.openmp.pending.lock();
        let (&start, (end, task)) = pending.range(..=address).next_back()?;
        if address >= *end || task.routine() != routine {
            return None;
        }
        pending.remove(&start).map(|(_, task)| task)
    }

    /// A stand-in for an unidentified task.
    fn any_task_of(&self, routine: u64) -> Option<Arc<Task>> {
        let routines = self.openmp.routines.lock();
        let Routine { latest, creations } = routines.get(&routine)?;
        let new = NewTask { is_undeferred: false, ..latest.new.clone() };
        self.openmp.has_tasks.store(true, SeqCst);
        Some(Arc::new(Task { new, created: creations.clone()?, ..(**latest).clone() }))
    }

    /// The thread starts an undeferred task that the program calls itself.
    pub fn begin_undeferred_task(&mut self, is_final: bool) {
        let parent = self.top();
        let scope = Scope { is_final: parent.scope.is_final || is_final, ..parent.scope.clone() };
        let groups = parent.groups.last().cloned().into_iter().collect();
        self.stack.frames.push(TaskFrame { scope, groups, ..TaskFrame::default() });
    }

    /// Ends the running explicit task. An undeferred one has used its parent's clock, and has nothing to release.
    pub fn end_task(&mut self) {
        let Some(running) = self.stack.frames.pop().and_then(|frame| frame.deferred) else { return };
        let Running { task, is_identified, is_bound, suspended, .. } = running;
        let last = self.clocks.release_clock(self.thread);
        let waiters = [
            Some(&task.siblings.all),
            task.group.as_deref(),
            task.scope.team.as_ref().map(|team| &team.barriers[task.scope.barrier]),
            is_bound.then_some(&self.stack.bound),
            (!is_identified).then_some(&self.openmp.unidentified),
        ];
        waiters.into_iter().flatten().for_each(|releases| releases.add(&last));
        for Dependence { address, writes } in &task.new.dependences {
            task.siblings.dependences.lock().entry(*address).or_default()[usize::from(*writes)].add(&last);
        }
        if let Some([_, next]) = suspended {
            self.clocks.switch(self.thread, next);
            self.openmp.slots.lock().give_back(last);
        }
    }

    fn acquire_dependences(&self, siblings: &Children, dependences: &[Dependence]) {
        if dependences.is_empty() {
            return;
        }
        self.acquire(&self.openmp.unidentified);
        let finished = siblings.dependences.lock();
        let all_memory = Dependence { address: Dependence::ALL_MEMORY, writes: false };
        for Dependence { address, writes } in dependences.iter().chain([&all_memory]) {
            if *writes && *address == Dependence::ALL_MEMORY {
                finished.values().flatten().for_each(|releases| self.acquire(releases));
            } else if let Some([readers, writers]) = finished.get(address) {
                self.acquire(writers);
                if *writes {
                    self.acquire(readers);
                }
            }
        }
    }

    /// The running task has waited for its children (`taskwait`).
    pub fn wait_for_children(&mut self) {
        let children = Arc::clone(&self.top().children);
        self.acquire(&children.all);
        self.acquire(&self.openmp.unidentified);
    }

    /// The running task has waited for those of its children that precede these dependences (`taskwait depend`).
    pub fn wait_for_dependences(&mut self, dependences: &[Dependence]) {
        let children = Arc::clone(&self.top().children);
        self.acquire_dependences(&children, &children.awaited_by(dependences));
    }

    /// The running task opens a `taskgroup`.
    pub fn begin_group(&mut self) {
        self.top().groups.push(Arc::default());
    }

    /// The running task has waited for the tasks of its innermost `taskgroup`, and for their descendants.
    pub fn end_group(&mut self) {
        if let Some(group) = self.top().groups.pop() {
            self.acquire(&group);
        }
        self.acquire(&self.openmp.unidentified);
    }

    /// The thread completes a detached task (`omp_fulfill_event`), and it is not known which.
    pub fn fulfil_event(&mut self) {
        self.release(&self.openmp.unidentified);
    }

    /// The running task selects data by the thread that runs it, as with `omp_get_thread_num`. It then happens after
    /// the tasks that this thread has suspended, and after those that did the same in this thread.
    pub fn bind_to_thread(&mut self) {
        self.acquire(&self.stack.bound);
        let running = self.stack.frames.iter().filter_map(|frame| frame.deferred.as_ref());
        running.filter_map(|running| running.suspended.as_ref()).for_each(|[last, _]| self.acquire_clock(last));
        if let Some(running) = self.stack.frames.iter_mut().rev().find_map(|frame| frame.deferred.as_mut()) {
            running.is_bound = true;
        }
    }
}
