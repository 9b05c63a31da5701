//! The run queue as a state machine. It makes no system call and has no statics: all else comes from its [`Host`].
//!
//! A thread makes each transition under the queue's lock, with signals deferred. It may be killed between any two stores, and
//! the next owner of the lock then finds the first ones. `model.rs` explores all of that for small sizes.
//!
//! The [`State`] of a member:
//!
//! | from | to | transition | made by |
//! |---|---|---|---|
//! | `Free` | `Runnable` | [`add`](Machine::add) | the thread's creator, or the first thread of a process |
//! | `Runnable` | any but `Killed` | [`end_run`](Machine::end_run) | the thread, which is the running holder |
//! | `Waiting`, `WaitingTimed` | `Runnable` | [`wake`](Machine::wake) | any thread of the process |
//! | `Waiting`, `WaitingTimed` | `Runnable` | [`poll`](Machine::poll) | the thread, at a signal or its timeout |
//! | `InKernel` | `Runnable` | `poll` | the thread |
//! | `Runnable` | `InKernel` | `poll` | a waiting thread, if the holder is dead, or stopped before its run |
//! | `Runnable` | `Killed` | `poll` | a waiting thread, if the holder died during its run |
//! | any | `Free` | [`remove`](Machine::remove) | the thread, or its creator if the kernel refuses it |
//! | any | `Free` | `add`, `poll` | any thread, once the member's process is gone |
//!
//! The [`Holder`] of a domain:
//!
//! | from | to | transition | when |
//! |---|---|---|---|
//! | `Running` | `Chosen`, `None` | `end_run`, `remove`, [`stop_sharing`](Machine::stop_sharing) | the holder passes the domain on |
//! | `Running` | `Running` | `end_run` | it is chosen again |
//! | `None` | `Chosen` | [`pass_on_if_idle`](Machine::pass_on_if_idle) | a thread without a run has woken a member |
//! | `None`, `Chosen` | `Running` | `poll`, [`poll_shared`](Machine::poll_shared) | a runnable member finds no holder, or itself |
//! | `Chosen` | `Chosen`, `None` | `poll`, `poll_shared` | the holder is stopped or dead |
//! | `Running` | `Chosen`, `None` | `poll`, `poll_shared` | the holder is dead |
//!
//! A signal handler of the program makes no transition of its own. A signal ends its thread's wait or system call, the thread
//! polls until it has a run, and only then does the handler start.

mod recovery;
mod sharing;

use super::states::{Holder, State};
use crate::state::invariant::Invariant;
use core::sync::atomic::Ordering::{Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use relive_trace::control::scheduler::{Domain, Member};

/// Members with their indices.
pub(in crate::scheduler) trait Members<'a>: Iterator<Item = (u32, &'a Member)> + Clone {}

impl<'a, T: Iterator<Item = (u32, &'a Member)> + Clone> Members<'a> for T {}

/// What the machine needs from outside: the strategy, what the kernel knows of threads, and ways to act. Ids are those of the
/// launcher's PID namespace.
pub(in crate::scheduler) trait Host: Copy {
    /// Chooses the next holder, if there is a member to choose.
    fn choose<'a>(self, runnable: impl Members<'a>) -> Option<u32>;
    /// Whether the domain must stay without a holder for now, although `chosen` can run. Its members then poll.
    fn must_wait<'a>(self, chosen: &Member, domain: impl Members<'a>) -> bool;
    fn has_ended(self, tid: u32) -> bool;
    fn is_stopped(self, tid: u32) -> bool;
    fn process_exists(self, pid: u32) -> bool;
    /// Whether a signal may make a waiting thread of this process runnable, as a value of `signalled`.
    fn may_be_signalled(self) -> u32;
    /// The sharers of this process that are not forgotten.
    fn sharers(self) -> impl Iterator<Item = Sharer>;
    fn forget(self, sharer: Sharer);
    /// Called for a sharer that has died during a run, because nothing says at which instruction.
    fn end_recording(self, sharer: Sharer);
    /// Frees the locks that such a sharer may have held. No thread of its process has a run.
    fn free_locks(self);
    /// Makes the thread poll.
    fn ring(self, member: &Member);
    fn broken(self, invariant: Invariant);
    /// Called before each store that the protocol depends on. The model kills threads there.
    fn before_store(self) {}
}

/// A member that shares this process's memory but is a process of its own, so that a signal may kill or stop it alone.
#[derive(Clone, Copy, Debug)]
pub(in crate::scheduler) struct Sharer {
    pub(super) member: u32,
    /// Its [`Member::thread`], which shows whether the entry is still its own.
    pub(super) thread: u32,
    pub(super) has_died: bool,
    /// It has recorded its end, and only has to leave the queue.
    pub(super) has_finished: bool,
}

/// The words that all processes share; see [`relive_trace::control::scheduler::Scheduler`].
#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    pub(super) members: &'a [Member],
    pub(super) used: &'a AtomicU32,
    pub(super) sweep_at: &'a AtomicU32,
    pub(super) arrivals: &'a AtomicU64,
    pub(super) deadlock: &'a AtomicU32,
    pub(super) may_be_signalled: &'a AtomicU32,
    pub(super) shared: &'a Domain,
}

/// The process of the thread that makes the transitions.
#[derive(Clone, Copy)]
pub(super) struct Process<'a> {
    pub(super) index: u32,
    pub(super) pid: u32,
    /// Its domain while it shares no memory.
    pub(super) own: &'a Domain,
    pub(super) is_shared: &'a AtomicBool,
}

/// A thread for [`Machine::add`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Newcomer {
    /// Its kernel id, or that of its creator.
    pub(super) tid: u32,
    pub(super) thread: u32,
    pub(super) priority: u64,
}

/// Why a thread polls.
#[derive(Clone, Copy, Debug)]
pub(in crate::scheduler) struct Poll {
    /// It has a signal, or its timeout has expired.
    pub(in crate::scheduler) ends_wait: bool,
    /// The thread has slept until its timeout, so it checks `/proc` for a dead holder.
    pub(in crate::scheduler) has_slept_long: bool,
}

/// The result of [`Machine::poll`].
#[derive(Clone, Copy, Debug)]
pub(in crate::scheduler) struct Polled {
    /// The state in which the thread has found itself.
    pub(in crate::scheduler) found: State,
    pub(in crate::scheduler) has_run: bool,
}

/// The run queue, as a thread sees it that holds its lock.
pub(in crate::scheduler) struct Machine<'a, H> {
    table: Table<'a>,
    process: Process<'a>,
    host: H,
    chosen: Option<u32>,
}

impl<'a, H: Host> Machine<'a, H> {
    pub(super) fn new(table: Table<'a>, process: Process<'a>, host: H) -> Self {
        Self { table, process, host, chosen: None }
    }

    /// The member that has become a holder. The caller rings it once the lock is free, because it will need the lock.
    pub(super) fn to_ring(&self) -> Option<&'a Member> {
        self.chosen.map(|index| self.member(index))
    }

    fn member(&self, index: u32) -> &'a Member {
        &self.table.members[index as usize]
    }

    fn is_shared(&self) -> bool {
        self.process.is_shared.load(Relaxed)
    }

    fn domain(&self) -> &'a Domain {
        if self.is_shared() { self.table.shared } else { self.process.own }
    }

    /// All members that are in use.
    pub(in crate::scheduler) fn all(&self) -> impl Members<'a> + use<'a, H> {
        let used = &self.table.members[..self.table.used.load(Relaxed) as usize];
        (0..).zip(used).filter(|(_, member)| State::of(member) != State::Free)
    }

    /// The members of this process.
    pub(in crate::scheduler) fn of_process(&self) -> impl Members<'a> + use<'a, H> {
        let process = self.process.index;
        self.all().filter(move |(_, member)| member.process.load(Relaxed) == process)
    }

    /// The members of this process's domain.
    fn of_domain(&self) -> impl Members<'a> + use<'a, H> {
        let process = self.process.index;
        let is_shared = self.is_shared();
        self.all().filter(move |(_, member)| {
            if is_shared { member.is_shared.load(Relaxed) != 0 } else { member.process.load(Relaxed) == process }
        })
    }

    /// The members of the domain that can run, including the holder.
    pub(in crate::scheduler) fn runnable(&self) -> impl Members<'a> + use<'a, H> {
        self.of_domain().filter(|(_, member)| State::of(member) == State::Runnable)
    }

    /// Whether the domain has other members than `index`, and they all wait without a time limit.
    pub(in crate::scheduler) fn do_all_wait_for(&self, index: u32) -> bool {
        let mut others = self.of_domain().filter(|&(other, _)| other != index).peekable();
        others.peek().is_some() && others.all(|(_, member)| State::of(member) == State::Waiting)
    }

    /// Whether a thread that waits for a run must poll without being rung, because the one that would ring may be killed.
    pub(in crate::scheduler) fn needs_timeout(&self) -> bool {
        self.is_shared() || self.host.sharers().next().is_some()
    }

    /// `Release` keeps the stores in the order of the code, on which the recovery from a kill depends.
    fn store(&self, word: &AtomicU32, value: u32) {
        self.host.before_store();
        word.store(value, Release);
    }

    /// Changes a member's state, and puts it at the end of the queue for that state.
    pub(in crate::scheduler) fn set_state(&mut self, member: &Member, state: State) {
        let is_woken = state == State::Runnable && State::of(member) != State::Runnable;
        member.arrival.store(self.table.arrivals.fetch_add(1, Relaxed), Relaxed);
        member.is_woken.store(is_woken.into(), Relaxed);
        self.domain().has_woken.fetch_or(is_woken.into(), Relaxed);
        if state == State::Runnable && self.table.deadlock.load(Relaxed) == self.process.pid {
            self.store(self.table.deadlock, 0);
        }
        self.store(&member.state, state as u32);
    }

    /// Adds a runnable thread of this process. Returns its index, or `None` if the table is full.
    pub(super) fn add(&mut self, newcomer: Newcomer) -> Option<u32> {
        let index = self.free_index()?;
        let new = self.member(index);
        new.process.store(self.process.index, Relaxed);
        new.is_shared.store(self.is_shared().into(), Relaxed);
        new.pid.store(self.process.pid, Relaxed);
        new.tid.store(newcomer.tid, Relaxed);
        new.thread.store(newcomer.thread, Relaxed);
        new.priority.store(newcomer.priority, Relaxed);
        self.table.used.fetch_max(index + 1, Relaxed);
        // A new thread counts as woken, and so need not wait for the end of a whole slice.
        self.set_state(new, State::Runnable);
        Some(index)
    }

    fn free_index(&mut self) -> Option<u32> {
        /// The table may grow by this many entries beyond twice its live ones before it is swept again.
        const SLACK: u32 = 32;
        let Table { members, used, sweep_at, shared, .. } = self.table;
        let used = used.load(Relaxed);
        let capacity = members.len() as u32;
        // A thread that was killed in `end_run` may have freed its entry and still be the holder.
        let is_held = |index| [shared, self.domain()].iter().any(|domain| Holder::of(domain).index() == Some(index));
        let find = || (0..used).find(|&index| State::of(self.member(index)) == State::Free && !is_held(index));
        if find().is_none() && used >= sweep_at.load(Relaxed) {
            self.free_dead();
            sweep_at.store((2 * self.all().count() as u32 + SLACK).min(capacity), Relaxed);
        }
        find().or((used < capacity).then_some(used))
    }

    /// Takes a member out of the queue, whatever it does.
    pub(in crate::scheduler) fn remove(&mut self, index: u32) {
        self.store(&self.member(index).state, State::Free as u32);
        if Holder::of(self.domain()).index() == Some(index) {
            self.pass_on();
        }
    }

    /// Ends the run of member `index`, and puts it into `state`. `prepare` runs before the next holder is chosen.
    pub(in crate::scheduler) fn end_run(&mut self, index: u32, state: State, prepare: impl FnOnce(&mut Self)) {
        let holder = Holder::of(self.domain());
        if holder != Holder::Running(index) {
            self.host.broken(Invariant::OneHolder);
        }
        self.set_state(self.member(index), state);
        prepare(self);
        // If another member is the holder after all, it passes the domain on itself.
        if holder.index().is_none_or(|holder| holder == index) {
            self.pass_on();
            self.try_hold(index);
        }
    }

    /// Makes up to `count` waiting members of this process runnable, in the order in which they began to wait.
    pub(in crate::scheduler) fn wake(&mut self, count: usize, is_meant: impl Fn(&Member) -> bool) -> usize {
        let members = self.of_process().map(|(_, member)| member);
        let waiters = members.filter(|member| State::of(member).waits() && is_meant(member));
        let mut woken = 0;
        while woken < count
            && let Some(first) = waiters.clone().min_by_key(|member| member.arrival.load(Relaxed))
        {
            self.set_state(first, State::Runnable);
            woken += 1;
        }
        woken
    }

    /// Follows [`Self::wake`] in a thread that may have no run.
    pub(in crate::scheduler) fn pass_on_if_idle(&mut self) {
        if Holder::of(self.domain()) == Holder::None {
            self.pass_on();
        }
    }

    /// One step of member `index`, which waits for a run.
    pub(in crate::scheduler) fn poll(&mut self, index: u32, poll: Poll) -> Polled {
        self.check_sharers(poll.has_slept_long);
        self.check_holder();
        let own = self.member(index);
        let found = State::of(own);
        if found != State::Runnable && (poll.ends_wait || !found.waits()) {
            self.set_state(own, State::Runnable);
        }
        if poll.has_slept_long && self.is_shared() {
            self.replace_shared_holder();
        }
        Polled { found, has_run: self.try_hold(index) }
    }

    /// Makes the member that the host chooses the holder, or leaves the domain without one if none can run.
    fn pass_on(&mut self) {
        let next = match self.host.choose(self.runnable()) {
            Some(chosen) if self.host.must_wait(self.member(chosen), self.of_domain()) => None,
            next => next,
        };
        self.hand_over(self.domain(), next);
        let mut states = self.of_process().map(|(_, member)| State::of(member)).peekable();
        if next.is_none() && states.peek().is_some() && states.all(|state| state == State::Waiting) {
            self.table.may_be_signalled.store(self.host.may_be_signalled(), Relaxed);
            self.store(self.table.deadlock, self.process.pid);
        }
    }

    fn hand_over(&mut self, domain: &Domain, next: Option<u32>) {
        self.store(&domain.holder, next.map_or(Holder::None, Holder::Chosen).word());
        self.chosen = next;
    }

    /// Returns whether member `index` is the holder. It becomes the holder if it can run and there is none.
    fn try_hold(&mut self, index: u32) -> bool {
        if Holder::of(self.domain()) == Holder::None && self.host.must_wait(self.member(index), self.of_domain()) {
            return false;
        }
        self.try_hold_in(self.domain(), index)
    }

    fn try_hold_in(&mut self, domain: &Domain, index: u32) -> bool {
        let own = self.member(index);
        let may_hold = match Holder::of(domain).index() {
            Some(holder) => holder == index,
            None => State::of(own) == State::Runnable,
        };
        if !may_hold {
            return false;
        }
        self.store(&domain.holder, Holder::Running(index).word());
        self.chosen.take_if(|chosen| *chosen == index);
        own.is_woken.store(0, Relaxed);
        if domain.has_woken.load(Relaxed) != 0 {
            let has_woken = self.runnable().any(|(_, other)| other.is_woken.load(Relaxed) != 0);
            domain.has_woken.store(has_woken.into(), Relaxed);
        }
        true
    }
}
