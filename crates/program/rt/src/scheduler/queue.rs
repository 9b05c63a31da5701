//! The run queue of a recording: which threads can run, and which one does.
//!
//! One table in the control block holds the threads of all processes. A thread belongs to its process's own domain, or
//! to the one domain of all processes that share memory. In each domain at most one thread, the holder, runs.
//!
//! [`machine`] has the transitions. This file has their lock, and connects them with the kernel and the policy. All code here
//! runs natively, with signals deferred.

mod machine;
#[cfg(test)]
mod model;
pub(super) mod sharers;
mod states;

use super::{policy, script, stalls};
use crate::state::control;
use crate::state::invariant::{self, Invariant};
use crate::stream::chunk;
use crate::tools::dbi;
use core::ops::{Deref, DerefMut};
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use machine::{Host, Machine, Newcomer, Process, Table};
pub(super) use machine::{Members, Poll};
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::scheduler::{Domain, Member, Scheduler, signalled};
use states::Holder;
pub(super) use states::State;

/// The domain of this process while it shares no memory.
static OWN: Domain = Domain {
    holder: AtomicU32::new(0),
    has_woken: AtomicU32::new(0),
    exiting: [AtomicU32::new(0), AtomicU32::new(0)],
    ticket: AtomicU64::new(0),
    clock: AtomicU64::new(0),
};
static IS_SHARED: AtomicBool = AtomicBool::new(false);
/// Whether a signal may make a waiting thread of this process runnable.
pub(super) static MAY_BE_SIGNALLED: AtomicBool = AtomicBool::new(false);

fn scheduler() -> &'static Scheduler {
    &control::control_block().scheduler
}

pub(super) fn member(index: u32) -> &'static Member {
    &scheduler().members[index as usize]
}

/// Whether this process belongs to the domain of the processes that share memory.
pub(super) fn is_shared() -> bool {
    IS_SHARED.load(Relaxed)
}

pub(super) fn domain() -> &'static Domain {
    if is_shared() { &scheduler().shared } else { &OWN }
}

/// Whether member `index` has a run. If it is the caller, the answer needs no lock.
pub(super) fn has_run(index: u32) -> bool {
    Holder::of(domain()) == Holder::Running(index)
}

/// Gives a new image or a fork child an empty domain of its own, and says whether it belongs to the shared one.
pub(super) fn reset(is_shared: bool) {
    IS_SHARED.store(is_shared, Relaxed);
    OWN.exiting.iter().chain([&OWN.holder]).for_each(|word| word.store(0, Relaxed));
    OWN.ticket.store(0, Relaxed);
    sharers::reset();
}

/// The runtime as the machine's [`Host`].
#[derive(Clone, Copy)]
pub(super) struct Runtime;

impl Host for Runtime {
    fn choose<'a>(self, runnable: impl Members<'a>) -> Option<u32> {
        policy::choose(runnable)
    }

    fn must_wait<'a>(self, chosen: &Member, domain: impl Members<'a>) -> bool {
        script::must_wait(chosen, domain)
    }

    fn has_ended(self, tid: u32) -> bool {
        procfs::has_ended(tid)
    }

    fn is_stopped(self, tid: u32) -> bool {
        procfs::is_stopped(tid)
    }

    fn process_exists(self, pid: u32) -> bool {
        procfs::exists(pid)
    }

    fn may_be_signalled(self) -> u32 {
        if MAY_BE_SIGNALLED.load(Relaxed) {
            signalled::PERHAPS
        } else if stalls::handles_termination() {
            signalled::BY_OTHER_PROCESS
        } else {
            signalled::NEVER
        }
    }

    fn sharers(self) -> impl Iterator<Item = machine::Sharer> {
        sharers::all()
    }

    fn forget(self, sharer: machine::Sharer) {
        sharers::forget(sharer.thread);
    }

    fn end_recording(self, _: machine::Sharer) {
        sharers::end_recording();
    }

    fn free_locks(self) {
        // SAFETY: the caller holds the queue's lock, and no thread has a run. Only the syscall level has sharers, and
        // there a thread waits in a method of the kernel or in a stop.
        unsafe {
            policy::free_lock();
            chunk::free_lock();
            dbi::emulator().recover_from_kill();
        }
    }

    fn ring(self, member: &Member) {
        ring(&member.bell);
    }

    fn broken(self, invariant: Invariant) {
        invariant::broken(invariant);
    }
}

/// The machine as the runtime runs it.
pub(super) type Locked = Machine<'static, Runtime>;

/// Holds the lock of the table. Dropping it wakes the thread that has become the holder.
pub(super) struct Queue(Locked);

impl Queue {
    /// Takes the lock for the thread with the kernel id `tid`.
    pub(super) fn lock(tid: u32) -> Self {
        /// After this many attempts the lock's owner may have been killed.
        const CHECK_INTERVAL: u32 = 1024;
        let Scheduler { lock, members, used, sweep_at, arrivals, deadlock, may_be_signalled, shared, .. } = scheduler();
        let tid = procfs::outer_tid(tid);
        for attempt in 1u32.. {
            let Err(owner) = lock.compare_exchange(0, tid, Acquire, Relaxed) else { break };
            let is_dead = attempt.is_multiple_of(CHECK_INTERVAL) && procfs::has_ended(owner);
            if is_dead && lock.compare_exchange(owner, tid, Acquire, Relaxed).is_ok() {
                break;
            }
            syscall::sched_yield();
        }
        let table = Table { members, used, sweep_at, arrivals, deadlock, may_be_signalled, shared };
        let process =
            Process { index: control::process(), pid: control::outer_pid(), own: &OWN, is_shared: &IS_SHARED };
        Self(Machine::new(table, process, Runtime))
    }

    /// Adds a runnable thread of this process, with this kernel id and index. Returns `None` if the table is full.
    pub(super) fn add_thread(&mut self, tid: u32, thread: u32) -> Option<u32> {
        self.add(Newcomer { tid: procfs::outer_tid(tid), thread, priority: policy::first_priority() })
    }
}

impl Deref for Queue {
    type Target = Locked;

    fn deref(&self) -> &Locked {
        &self.0
    }
}

impl DerefMut for Queue {
    fn deref_mut(&mut self) -> &mut Locked {
        &mut self.0
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        scheduler().lock.store(0, Release);
        if let Some(member) = self.to_ring() {
            ring(&member.bell);
        }
    }
}

/// Wakes the threads that sleep on `bell`, or are about to.
pub(super) fn ring(bell: &AtomicU32) {
    bell.fetch_add(1, SeqCst);
    syscall::futex_wake(bell, i32::MAX as u32);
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
