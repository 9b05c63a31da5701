//! Runs one transition of the real machine on a state of the model, and keeps what a kill before each store would leave.

use super::super::machine::{Host, Machine, Members, Process, Sharer, Table};
use super::world::{Entry, Fault, Phase, ProcessWords, THREADS_MAX, Watch, World, pid_of};
use super::{Mutation, Scenario};
use crate::state::invariant::Invariant;
use core::cell::{Cell, RefCell};
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use relive_trace::control::scheduler::{Domain, Member};

/// The memory and the surroundings of one thread during one step.
pub(super) struct Step<'a> {
    scenario: &'a Scenario,
    process: u8,
    /// Which of the runnable members the strategy chooses.
    choice: usize,
    /// The most members among which it had to choose.
    pub(super) choices: Cell<usize>,
    /// The state, except for the fields below.
    world: Cell<World>,
    /// The states before each store, if the thread may be killed.
    pub(super) interrupted: RefCell<Vec<World>>,
    members: [Member; THREADS_MAX],
    shared: Domain,
    own: Domain,
    is_shared: AtomicBool,
    used: AtomicU32,
    deadlock: AtomicU32,
    /// It stays 0, so that a full table is always swept.
    sweep_at: AtomicU32,
    arrivals: AtomicU64,
    may_be_signalled: AtomicU32,
}

fn member_of(entry: Entry) -> Member {
    Member {
        state: u32::from(entry.state).into(),
        is_shared: u32::from(entry.is_shared).into(),
        process: u32::from(entry.process).into(),
        pid: u32::from(pid_of(entry.process)).into(),
        thread: u32::from(entry.thread).into(),
        tid: u32::from(entry.tid).into(),
        address: 1.into(),
        ..Member::default()
    }
}

fn entry_of(member: &Member) -> Entry {
    Entry {
        state: member.state.load(Relaxed) as u8,
        is_shared: member.is_shared.load(Relaxed) != 0,
        process: member.process.load(Relaxed) as u8,
        thread: member.thread.load(Relaxed) as u8,
        tid: member.tid.load(Relaxed) as u8,
    }
}

pub(super) fn domain_with(holder: u32) -> Domain {
    Domain { holder: holder.into(), ..Domain::default() }
}

impl<'a> Step<'a> {
    pub(super) fn new(scenario: &'a Scenario, world: &World, process: u8, choice: usize) -> Self {
        let words = &world.words;
        let own = words.processes[usize::from(process)];
        Self {
            scenario,
            process,
            choice,
            choices: Cell::new(1),
            world: Cell::new(*world),
            interrupted: RefCell::default(),
            members: words.entries.map(member_of),
            shared: domain_with(words.shared_holder),
            own: domain_with(own.holder),
            is_shared: own.is_shared.into(),
            used: u32::from(words.used).into(),
            deadlock: u32::from(words.deadlock).into(),
            sweep_at: 0.into(),
            arrivals: 0.into(),
            may_be_signalled: 0.into(),
        }
    }

    /// Makes transitions as the owner of the lock does, and then rings the chosen member.
    pub(super) fn locked<R>(&self, transitions: impl FnOnce(&mut Machine<'_, &Self>) -> R) -> R {
        let Self { members, shared, own, is_shared, used, deadlock, sweep_at, arrivals, may_be_signalled, .. } = self;
        let table = Table { members, used, sweep_at, arrivals, deadlock, may_be_signalled, shared };
        let process = Process { index: self.process.into(), pid: pid_of(self.process).into(), own, is_shared };
        let mut machine = Machine::new(table, process, self);
        let result = transitions(&mut machine);
        self.before_store();
        if let Some(member) = machine.to_ring()
            && !self.scenario.has(Mutation::ChosenThreadIsNotRung)
        {
            self.ring(member);
        }
        result
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut World)) {
        let mut world = self.world.get();
        change(&mut world);
        self.world.set(world);
    }

    pub(super) fn member(&self, index: u8) -> &Member {
        &self.members[usize::from(index)]
    }

    /// The state as it is now.
    pub(super) fn world(&self) -> World {
        let mut world = self.world.get();
        world.words.entries = self.members.each_ref().map(entry_of);
        world.words.processes[usize::from(self.process)] =
            ProcessWords { holder: self.own.holder.load(Relaxed), is_shared: self.is_shared.load(Relaxed) };
        world.words.shared_holder = self.shared.holder.load(Relaxed);
        world.words.used = self.used.load(Relaxed) as u8;
        world.words.deadlock = self.deadlock.load(Relaxed) as u8;
        world
    }
}

impl Host for &Step<'_> {
    fn choose<'a>(self, mut runnable: impl Members<'a>) -> Option<u32> {
        let count = runnable.clone().count();
        self.choices.set(self.choices.get().max(count));
        runnable.nth(self.choice % count.max(1)).map(|(index, _)| index)
    }

    fn must_wait<'a>(self, _: &Member, _: impl Members<'a>) -> bool {
        false
    }

    fn has_ended(self, tid: u32) -> bool {
        let thread = self.world.get().threads[tid as usize - 1];
        thread.phase == Phase::Gone || thread.is_stopped && self.scenario.has(Mutation::StoppedThreadSeemsDead)
    }

    fn is_stopped(self, tid: u32) -> bool {
        self.world.get().threads[tid as usize - 1].is_stopped
    }

    fn process_exists(self, pid: u32) -> bool {
        let mut threads = self.scenario.roles.iter().zip(self.world.get().threads);
        threads.any(|(role, thread)| u32::from(pid_of(role.process)) == pid && thread.phase.is_alive())
    }

    fn may_be_signalled(self) -> u32 {
        self.scenario.has_signals.into()
    }

    fn sharers(self) -> impl Iterator<Item = Sharer> {
        (0..).zip(self.scenario.roles).filter_map(move |(index, role)| {
            if !role.is_sharer || role.process != self.process {
                return None;
            }
            let thread = self.world.get().threads[index as usize];
            (thread.watch != Watch::None).then_some(Sharer {
                member: thread.member.into(),
                thread: index,
                has_died: thread.phase == Phase::Gone,
                has_finished: thread.watch == Watch::Finished,
            })
        })
    }

    fn forget(self, sharer: Sharer) {
        self.before_store();
        self.change(|world| {
            let watch = core::mem::take(&mut world.threads[sharer.thread as usize].watch);
            if watch == Watch::KilledInRun {
                world.fault = Some(Fault::KillInRunGoesUnnoticed);
            }
        });
    }

    /// The model has no lock but that of the queue.
    fn free_locks(self) {}

    fn end_recording(self, sharer: Sharer) {
        self.before_store();
        self.change(|world| world.threads[sharer.thread as usize].watch = Watch::Watched);
    }

    fn ring(self, member: &Member) {
        let index = self.members.iter().position(|other| core::ptr::eq(other, member)).expect("a member of the table");
        self.change(|world| world.ring(index as u8));
    }

    fn broken(self, invariant: Invariant) {
        self.change(|world| world.fault = Some(Fault::Broken(invariant)));
    }

    fn before_store(self) {
        if self.world.get().kills < self.scenario.kills_max {
            self.interrupted.borrow_mut().push(self.world());
        }
    }
}
