//! The run queue of a recording: which threads can run, and which one does.
//!
//! One table in the control block holds the threads of all processes. A thread belongs to its process's own domain, or
//! to the one domain of all processes that share memory. In each domain at most one thread, the holder, runs. All code
//! here runs natively, with signals deferred.

pub(super) mod sharers;

use super::{policy, script};
use crate::state::control;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::scheduler::{Domain, MEMBERS, Member, Scheduler, member};

/// The domain of this process while it shares no memory.
static OWN: Domain = Domain {
    holder: AtomicU32::new(0),
    is_taken: AtomicU32::new(0),
    has_woken: AtomicU32::new(0),
    exiting: [AtomicU32::new(0), AtomicU32::new(0)],
    ticket: AtomicU64::new(0),
    clock: AtomicU64::new(0),
};
static IS_SHARED: AtomicBool = AtomicBool::new(false);
/// Whether a signal may make a waiting thread of this process runnable.
pub(super) static MAY_BE_SIGNALLED: AtomicBool = AtomicBool::new(false);

fn table() -> &'static Scheduler {
    &control::control_block().scheduler
}

pub(super) fn member(index: u32) -> &'static Member {
    &table().members[index as usize]
}

/// Whether this process belongs to the domain of the processes that share memory.
pub(super) fn is_shared() -> bool {
    IS_SHARED.load(Relaxed)
}

pub(super) fn domain() -> &'static Domain {
    if is_shared() { &table().shared } else { &OWN }
}

/// Gives a new image or a fork child an empty domain of its own, and says whether it belongs to the shared one.
pub(super) fn reset(is_shared: bool) {
    IS_SHARED.store(is_shared, Relaxed);
    OWN.exiting.iter().chain([&OWN.holder]).for_each(|word| word.store(0, Relaxed));
    OWN.ticket.store(0, Relaxed);
    sharers::reset();
}

/// Holds the lock of the table. Dropping it wakes the thread that has become the holder.
pub(super) struct Queue {
    woken: Option<&'static Member>,
}

impl Queue {
    /// Takes the lock for the thread with the kernel id `tid`.
    pub(super) fn lock(tid: u32) -> Self {
        /// After this many attempts the lock's owner may have been killed.
        const CHECK_INTERVAL: u32 = 1024;
        let lock = &table().lock;
        let tid = procfs::outer_tid(tid);
        for attempt in 1u32.. {
            let Err(owner) = lock.compare_exchange(0, tid, Acquire, Relaxed) else { break };
            let is_dead = attempt.is_multiple_of(CHECK_INTERVAL) && procfs::has_ended(owner);
            if is_dead && lock.compare_exchange(owner, tid, Acquire, Relaxed).is_ok() {
                break;
            }
            syscall::sched_yield();
        }
        Self { woken: None }
    }

    /// All members that are in use, with their indices.
    #[expect(clippy::unused_self, reason = "the receiver proves that the queue is locked")]
    fn all(&self) -> impl Iterator<Item = (u32, &'static Member)> + Clone + use<> {
        let used = &table().members[..table().used.load(Relaxed) as usize];
        (0..).zip(used).filter(|(_, member)| member.state.load(Relaxed) != member::FREE)
    }

    /// The members of this process.
    pub(super) fn of_process(&self) -> impl Iterator<Item = (u32, &'static Member)> + Clone + use<> {
        let process = control::process();
        self.all().filter(move |(_, member)| member.process.load(Relaxed) == process)
    }

    /// The members of this process's domain.
    fn of_domain(&self) -> impl Iterator<Item = (u32, &'static Member)> + Clone + use<> {
        let (process, is_shared) = (control::process(), is_shared());
        let belongs = move |member: &Member| {
            if is_shared { member.is_shared.load(Relaxed) != 0 } else { member.process.load(Relaxed) == process }
        };
        self.all().filter(move |(_, member)| belongs(member))
    }

    /// The members of the domain that can run, including the holder.
    pub(super) fn runnable(&self) -> impl Iterator<Item = (u32, &'static Member)> + Clone + use<> {
        self.of_domain().filter(|(_, member)| member.state.load(Relaxed) == member::RUNNABLE)
    }

    /// Whether the domain has other members than `index`, and they all wait without a time limit.
    pub(super) fn do_all_wait_for(&self, index: u32) -> bool {
        let mut others = self.of_domain().filter(|&(other, _)| other != index).peekable();
        others.peek().is_some() && others.all(|(_, member)| member.state.load(Relaxed) == member::WAITING)
    }

    /// Adds a runnable thread of this process, with this kernel id and index. Returns `None` if the table is full.
    pub(super) fn add(&mut self, tid: u32, thread: u32) -> Option<u32> {
        /// The table may grow by this many entries beyond twice its live ones before it is swept again.
        const SLACK: u32 = 32;
        let table = table();
        let used = table.used.load(Relaxed);
        let find = || (0..used).find(|&index| member(index).state.load(Relaxed) == member::FREE);
        if find().is_none() && used >= table.sweep_at.load(Relaxed) {
            self.free_dead();
            table.sweep_at.store((2 * self.all().count() as u32 + SLACK).min(MEMBERS as u32), Relaxed);
        }
        let index = find().or(((used as usize) < MEMBERS).then_some(used))?;
        let new = member(index);
        new.process.store(control::process(), Relaxed);
        new.is_shared.store(is_shared().into(), Relaxed);
        new.pid.store(control::outer_pid(), Relaxed);
        new.tid.store(procfs::outer_tid(tid), Relaxed);
        new.thread.store(thread, Relaxed);
        new.priority.store(policy::first_priority(), Relaxed);
        // A new thread counts as woken, and so need not wait for the end of a whole slice.
        new.state.store(member::WAITING, Relaxed);
        self.set_state(new, member::RUNNABLE);
        table.used.store(used.max(index + 1), Relaxed);
        Some(index)
    }

    /// Frees the members of processes that have ended.
    fn free_dead(&mut self) {
        let mut last = (0, false);
        for (index, other) in self.all() {
            let pid = other.pid.load(Relaxed);
            if last.0 != pid {
                last = (pid, !procfs::exists(pid));
            }
            if last.1 && table().shared.holder.load(Relaxed) != index + 1 {
                other.state.store(member::FREE, Relaxed);
            }
        }
    }

    /// Changes a member's state, and puts it at the end of the queue for that state.
    #[expect(clippy::unused_self, reason = "the receiver proves that the queue is locked")]
    pub(super) fn set_state(&mut self, member: &Member, state: u32) {
        member.arrival.store(table().arrivals.fetch_add(1, Relaxed), Relaxed);
        let is_woken = member.state.swap(state, Relaxed) > member::RUNNABLE && state == member::RUNNABLE;
        member.is_woken.store(is_woken.into(), Relaxed);
        domain().has_woken.fetch_or(is_woken.into(), Relaxed);
        if state == member::RUNNABLE {
            let _ = table().deadlock.compare_exchange(control::outer_pid(), 0, Release, Relaxed);
        }
    }

    /// Makes the member that the policy chooses the holder, or leaves the domain without one if none can run.
    pub(super) fn pass_on(&mut self) {
        let next = policy::choose(self.runnable()).filter(|&chosen| !script::must_wait(chosen, self.of_domain()));
        self.grant(domain(), next);
        let waits_for_ever = |(_, member): (u32, &Member)| member.state.load(Relaxed) == member::WAITING;
        if next.is_none() && self.of_process().next().is_some() && self.of_process().all(waits_for_ever) {
            table().may_be_signalled.store(MAY_BE_SIGNALLED.load(Relaxed).into(), Relaxed);
            table().deadlock.store(control::outer_pid(), Release);
        }
    }

    /// Like [`Self::pass_on`] for the shared domain, to which this process need not belong.
    fn pass_on_shared(&mut self) {
        let is_ready =
            |member: &Member| member.is_shared.load(Relaxed) != 0 && member.state.load(Relaxed) == member::RUNNABLE;
        let next = policy::choose(self.all().filter(move |(_, member)| is_ready(member)));
        self.grant(&table().shared, next);
    }

    fn grant(&mut self, domain: &Domain, next: Option<u32>) {
        domain.holder.store(next.map_or(0, |index| index + 1), Release);
        domain.is_taken.store(0, Relaxed);
        self.woken = next.map(member);
    }

    /// Returns whether member `index` is the holder. It becomes the holder if it can run and there is none.
    pub(super) fn try_hold(&mut self, index: u32) -> bool {
        if domain().holder.load(Relaxed) == 0 && script::must_wait(index, self.of_domain()) {
            return false;
        }
        self.try_hold_in(domain(), index)
    }

    fn try_hold_in(&mut self, domain: &Domain, index: u32) -> bool {
        if domain.holder.load(Relaxed) == 0 && member(index).state.load(Relaxed) == member::RUNNABLE {
            domain.holder.store(index + 1, Relaxed);
        }
        if domain.holder.load(Relaxed) != index + 1 {
            return false;
        }
        self.woken = None;
        domain.is_taken.store(1, Relaxed);
        member(index).is_woken.store(0, Relaxed);
        if domain.has_woken.load(Relaxed) != 0 {
            domain.has_woken.store(self.runnable().any(|(_, other)| other.is_woken.load(Relaxed) != 0).into(), Relaxed);
        }
        true
    }

    /// Replaces the holder of the shared domain if its process was killed, or was stopped before its run began.
    pub(super) fn replace_dead_holder(&mut self) {
        let Some(holder) = table().shared.holder.load(Relaxed).checked_sub(1).map(member) else { return };
        let (process, tid) = (holder.process.load(Relaxed), holder.tid.load(Relaxed));
        let of_holder = self.all().filter(|(_, member)| member.process.load(Relaxed) == process);
        if process == control::process() {
            return;
        } else if procfs::has_ended(tid) && procfs::has_ended(holder.pid.load(Relaxed)) {
            of_holder.for_each(|(_, member)| member.state.store(member::FREE, Relaxed));
        } else if table().shared.is_taken.load(Relaxed) == 0 && procfs::is_stopped(tid) {
            // The thread makes itself runnable again when its process continues.
            holder.state.store(member::IN_KERNEL, Relaxed);
        } else {
            return;
        }
        self.pass_on_shared();
    }

    /// Moves the holder of this process's own domain, member `index`, into the queue of the shared domain. The process's
    /// other threads follow with [`Self::finish_sharing`] once it runs there: a replay must know that it has stopped.
    pub(super) fn begin_sharing(&mut self, index: u32) {
        member(index).is_shared.store(1, Relaxed);
        self.set_state(member(index), member::RUNNABLE);
    }

    /// Whether member `index` holds the shared domain, which it takes if that has no holder.
    pub(super) fn try_hold_shared(&mut self, index: u32) -> bool {
        member(index).state.store(member::RUNNABLE, Relaxed);
        self.try_hold_in(&table().shared, index)
    }

    /// Moves the whole process into the shared domain, which one of its threads holds.
    pub(super) fn finish_sharing(&mut self) {
        table().shared.clock.fetch_max(OWN.clock.load(Relaxed), Relaxed);
        IS_SHARED.store(true, Relaxed);
        for (_, member) in self.of_process() {
            member.is_shared.store(1, Relaxed);
            // From now on a sleeping thread must also watch for the death of a holder.
            ring(&member.bell);
        }
    }

    /// Takes this process out of the shared domain, which member `index` holds. That thread goes on running.
    pub(super) fn stop_sharing(&mut self, index: u32) {
        self.of_process().for_each(|(_, member)| member.is_shared.store(0, Relaxed));
        self.pass_on_shared();
        OWN.holder.store(index + 1, Relaxed);
        IS_SHARED.store(false, Relaxed);
    }
}

/// Wakes the threads that sleep on `bell`, or are about to.
pub(super) fn ring(bell: &AtomicU32) {
    bell.fetch_add(1, SeqCst);
    syscall::futex_wake(bell, i32::MAX as u32);
}

impl Drop for Queue {
    fn drop(&mut self) {
        table().lock.store(0, Release);
        self.woken.into_iter().for_each(|member| ring(&member.bell));
    }
}

/// Waits until the thread that ended the last run by exiting is gone. The kernel then has cleared its id and released
/// its robust mutexes, which the next thread must see in every execution.
pub(super) fn await_exit([pid, tid]: &[AtomicU32; 2]) {
    /// A main thread stays a zombie, which only `/proc` shows.
    const PROCFS_INTERVAL: u32 = 64;
    let (pid, tid) = (pid.load(Relaxed), tid.swap(0, Relaxed));
    for attempt in 1u32.. {
        let is_zombie = || attempt.is_multiple_of(PROCFS_INTERVAL) && procfs::has_ended(tid);
        let is_gone = || if procfs::is_nested() { !procfs::is_listed(tid) } else { !syscall::thread_exists(pid, tid) };
        if tid == 0 || is_gone() || is_zombie() {
            return;
        }
        syscall::sched_yield();
    }
}
