//! The happens-before edges of OpenMP's constructs: parallel regions, barriers, tasks and their dependences.
//!
//! An edge comes from what a construct guarantees, never from how a runtime implements it. A deferred task therefore
//! runs with a clock of its own (`slots.rs`), which starts from the point of its creation and not from what its thread
//! did last. Critical sections and locks need nothing from this module; they are ordinary objects of [`Clocks`].
//!
//! The caller must have submitted the thread's accesses before it calls any method here.

mod slots;
mod tasks;

use crate::clock::Clock;
use crate::clocks::{Clocks, accumulate};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::SeqCst};
use relive_sys::sync::lock::Lock;
use slots::Slots;
use tasks::{Children, Routine, Running};

pub use tasks::{Dependence, NewTask, Task};

/// Names a parallel region by the function that its threads run and by that function's argument.
pub type RegionKey = [u64; 2];

/// The OpenMP state that the threads of a process share.
#[derive(Debug)]
pub struct OpenMp {
    /// The active regions, each with the number of threads that have forked it. Regions with the same key share a team,
    /// which can only add edges.
    regions: Lock<BTreeMap<RegionKey, (Arc<Team>, u32)>>,
    /// The tasks that have not started, by the start of their memory, with its end.
    pending: Lock<BTreeMap<u64, (u64, Arc<Task>)>>,
    routines: Lock<BTreeMap<u64, Routine>>,
    /// The ends of the tasks whose creation is unknown. Everything that waits for tasks acquires this.
    unidentified: Releases,
    slots: Lock<Slots>,
    has_tasks: AtomicBool,
}

/// The OpenMP state of one thread: the stack of its implicit and explicit tasks.
#[derive(Debug, Default)]
pub struct TaskStack {
    /// The last one is running. The first one, the initial task, is added when it is needed.
    frames: Vec<TaskFrame>,
    /// The ends of the tasks that depend on running in this thread.
    bound: Releases,
}

/// A thread's view of the OpenMP state.
#[derive(Debug)]
pub struct Member<'a> {
    /// The process's state.
    pub openmp: &'a OpenMp,
    /// The process's clocks.
    pub clocks: &'a Clocks,
    /// The thread's number.
    pub thread: u32,
    /// The thread's tasks.
    pub stack: &'a mut TaskStack,
}

/// The merged clock of some releases.
#[derive(Debug, Default)]
struct Releases(Lock<Option<Clock>>);

#[derive(Debug, Default)]
struct Team {
    fork: Releases,
    /// The even and the odd barriers. No thread can be two barriers ahead of another.
    barriers: [Releases; 2],
    /// What passes from thread to thread in `ordered`, `copyprivate` and reductions.
    turn: Releases,
}

/// What a task inherits from the task that creates it.
#[derive(Clone, Debug, Default)]
struct Scope {
    /// `None` outside all parallel regions.
    team: Option<Arc<Team>>,
    /// The index of the team's next barrier.
    barrier: usize,
    is_final: bool,
}

/// A task that is running or suspended.
#[derive(Debug, Default)]
struct TaskFrame {
    scope: Scope,
    children: Arc<Children>,
    /// The ends of the tasks in each open `taskgroup`, innermost last.
    groups: Vec<Arc<Releases>>,
    /// `None` unless this is a deferred task.
    deferred: Option<Running>,
}

impl Releases {
    fn add(&self, clock: &Clock) {
        accumulate(&mut self.0.lock(), clock);
    }
}

impl OpenMp {
    /// Creates the state. The clocks of tasks use the thread numbers in `slots`, which no thread may have. If there are
    /// none, each task continues the clock of its thread.
    pub fn new(slots: Range<u32>) -> Self {
        Self {
            regions: Lock::new(BTreeMap::new()),
            pending: Lock::new(BTreeMap::new()),
            routines: Lock::new(BTreeMap::new()),
            unidentified: Releases::default(),
            slots: Lock::new(Slots::new(slots)),
            has_tasks: AtomicBool::new(false),
        }
    }

    /// Restores the initial state, for a fork child.
    pub fn reset(&self) {
        self.regions.lock().clear();
        self.pending.lock().clear();
        self.routines.lock().clear();
        *self.unidentified.0.lock() = None;
        self.slots.lock().reset();
    }

    /// Notes that the memory at `start` is freed, so that it holds no task.
    pub fn free(&self, start: u64) {
        self.pending.lock().remove(&start);
    }

    /// True once a deferred task has been created. The [low-water mark](Clocks::low_water) is invalid from then on,
    /// because a task may start with a clock that is older than that of every thread.
    pub fn has_tasks(&self) -> bool {
        self.has_tasks.load(SeqCst)
    }
}

impl Member<'_> {
    fn top(&mut self) -> &mut TaskFrame {
        if self.stack.frames.is_empty() {
            self.stack.frames.push(TaskFrame::default());
        }
        self.stack.frames.last_mut().expect("the initial task was just added")
    }

    fn release(&self, to: &Releases) {
        to.add(&self.clocks.release_clock(self.thread));
    }

    fn acquire(&self, from: &Releases) {
        if let Some(clock) = &*from.0.lock() {
            self.acquire_clock(clock);
        }
    }

    fn acquire_clock(&self, clock: &Clock) {
        // The segment that ends has no accesses that are still to be submitted.
        drop(self.clocks.acquire_clock(self.thread, clock));
    }

    /// The thread is about to start a parallel region.
    pub fn fork(&mut self, key: RegionKey) {
        let mut regions = self.openmp.regions.lock();
        let (team, masters) = regions.entry(key).or_default();
        *masters += 1;
        self.release(&team.fork);
    }

    /// The region that the thread has forked has ended, with all its tasks.
    pub fn join(&mut self, key: RegionKey) {
        let mut regions = self.openmp.regions.lock();
        let Some((team, masters)) = regions.get_mut(&key) else { return };
        for releases in team.barriers.iter().chain([&self.openmp.unidentified]) {
            self.acquire(releases);
        }
        *masters -= 1;
        if *masters == 0 {
            regions.remove(&key);
        }
    }

    /// The thread begins its share of a region. Returns false if no such region is active.
    pub fn begin_implicit_task(&mut self, key: RegionKey) -> bool {
        let Some(team) = self.openmp.regions.lock().get(&key).map(|(team, _)| Arc::clone(team)) else { return false };
        self.acquire(&team.fork);
        self.push_team(team);
        true
    }

    /// The thread begins a region that has no other thread.
    pub fn begin_serial_region(&mut self) {
        self.push_team(Arc::default());
    }

    fn push_team(&mut self, team: Arc<Team>) {
        let scope = Scope { team: Some(team), ..Scope::default() };
        self.stack.frames.push(TaskFrame { scope, ..TaskFrame::default() });
    }

    /// Ends what [`Self::begin_implicit_task`] began.
    pub fn end_implicit_task(&mut self) {
        self.arrive();
        self.stack.frames.pop();
    }

    /// Ends what [`Self::begin_serial_region`] began.
    pub fn end_serial_region(&mut self) {
        self.depart();
        self.stack.frames.pop();
    }

    /// The thread arrives at its team's next barrier. It may do so repeatedly before it departs.
    pub fn arrive(&mut self) {
        if let Scope { team: Some(team), barrier, .. } = self.top().scope.clone() {
            self.release(&team.barriers[barrier]);
        }
    }

    /// The thread departs from a barrier, after all threads of the team and all tasks that they created before it.
    pub fn depart(&mut self) {
        if let Scope { team: Some(team), barrier, .. } = self.top().scope.clone() {
            self.acquire(&team.barriers[barrier]);
            self.acquire(&self.openmp.unidentified);
            self.top().scope.barrier ^= 1;
        }
    }

    /// The thread waits for its turn in the team, as at the start of an `ordered` block.
    pub fn take_turn(&mut self) {
        if let Some(team) = self.top().scope.team.clone() {
            self.acquire(&team.turn);
        }
    }

    /// The thread passes the turn on, as at the end of an `ordered` block.
    pub fn pass_turn(&mut self) {
        if let Some(team) = self.top().scope.team.clone() {
            self.release(&team.turn);
        }
    }
}
