//! How an interceptor tells the gate what the program does, without knowing who wants to know.
//!
//! The gate passes each description to the [observers](super::observer). With none at work, a call costs a flag test.

use super::observer::{Interest, observers};
use crate::scheduler::locks;
use crate::state::object_clock::ObjectClock;
use core::ffi::CStr;
use core::ops::Range;
use relive_order::Kind;
use relive_sys::linux::signal::Context;
use relive_sys::linux::syscall::number::{WRITE, WRITEV};

/// An operation on a synchronisation object.
#[derive(Clone, Copy, Debug)]
pub struct Operation<D> {
    /// The kind of its event.
    pub kind: Kind,
    /// The address of the object; for a creation or a join, the index of the thread.
    pub object: usize,
    /// The program's call site.
    pub pc: usize,
    /// Returns the [`Details`]. It is called only for an observer that wants them.
    pub details: D,
}

/// An operation as an observer gets it.
pub type Described = Operation<Details>;

/// What else is known about an operation and its object.
#[derive(Clone, Copy, Debug, Default)]
pub struct Details {
    /// What identifies the object in every process that maps it.
    pub shared_key: Option<u64>,
    /// How long the operation may wait.
    pub wait: Wait,
    /// The lock admits its owner again, or fails at once.
    pub is_reentrant: bool,
    /// The lock outlives its owner.
    pub is_robust: bool,
    /// The lock has had no event since it was initialised.
    pub is_fresh: bool,
    /// The value of a semaphore, or the number of threads of a barrier.
    pub count: u32,
}

/// How long an operation waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// For as long as it takes.
    #[default]
    Forever,
    /// It is a try, or has a timeout.
    MayFail,
    /// It has waited until the absolute `struct timespec` at this address.
    TimedOut(usize),
}

impl<D: Fn() -> Details> Operation<D> {
    /// Call it in a replay before an operation that may wait asks for its turn.
    #[inline(always)]
    pub fn requested(&self) {
        if !matches!(self.kind, Kind::StreamLock | Kind::Join) {
            locks::waits_for(self.object, self.kind, self.pc);
        }
        if Interest::Operations.is_declared() {
            observers().requested(&self.described());
        }
    }

    /// Call it while the operation has the turn: after it has acquired its object, or before it releases it.
    #[inline(always)]
    pub fn completed(&self) {
        match self.kind {
            Kind::Lock | Kind::ReadLock | Kind::WriteLock | Kind::SpinLock => {
                locks::holds(self.object, self.kind, self.pc);
            }
            Kind::Unlock | Kind::RwUnlock | Kind::SpinUnlock => locks::releases(self.object),
            _ => {}
        }
        if Interest::Operations.is_declared() {
            observers().completed(&self.described());
        }
    }

    #[inline(always)]
    fn described(&self) -> Described {
        Operation { kind: self.kind, object: self.object, pc: self.pc, details: (self.details)() }
    }
}

/// Something that the calling thread does besides its events.
#[derive(Clone)]
pub enum Action<'a> {
    /// The runtime has started up. The auxiliary vector is at this address.
    StartsProgram(usize),
    /// The program that has just started has this argument.
    HasArgument(&'a CStr),
    /// It is about to create a process.
    CreatesProcess,
    /// It gives the thread with this index this name.
    NamesThread(u32, &'a CStr),
    /// It installs a handler of this signal.
    InstallsHandler(u32),
    /// It is about to run the handler of this signal.
    StartsHandler(u32),
    /// It takes the dynamic loader's lock, to load, unload or list modules.
    LocksLoader,
    /// It releases that lock.
    UnlocksLoader,
    /// What it has done so far happens before each later [`Self::FollowsOthers`].
    PrecedesOthers,
    /// It may have acquired anything, because its process begins at a snapshot.
    FollowsOthers,
    /// It still uses the synchronisation object at this address, after its event.
    UsesObject(usize),
    /// It calls `pthread_once`.
    CallsOnce,
    /// It is about to unlock the mutex at this address, which it does not hold.
    UnlocksForeignMutex(usize),
    /// It is about to destroy the mutex at this address, which is locked.
    DestroysLockedMutex(usize),
    /// It has locked the robust mutex with this clock.
    LocksRobustMutex(&'a ObjectClock),
    /// It has unlocked that.
    UnlocksRobustMutex(&'a ObjectClock),
    /// It is about to unlock a stream whose lock protects only this buffer.
    LeavesStreamBuffer(Range<usize>),
    /// libc or the kernel reads so many bytes at this address for it.
    Reads(usize, usize),
    /// libc or the kernel has written so many bytes at this address for it.
    Writes(usize, usize),
    /// It has got a heap block with this address and size, for a request of so many bytes.
    Allocates(usize, usize, usize),
    /// It is about to free the heap block with this address and size.
    Frees(usize, usize),
    /// It passes these bytes to an MPI call, which writes them if the flag is set, and otherwise reads them.
    PassesBuffer(&'a [Range<u64>], bool),
    /// That call has returned, and the library keeps the bytes as the pending buffer with this number.
    PostsBuffer(u64, &'a [Range<u64>], bool),
    /// Its MPI call has completed the operation of the buffer with this number, unless an earlier call has.
    CompletesBuffer(u64),
    /// It is about to leave glibc's allocator.
    LeavesAllocator,
    /// The memory with this address and size now holds a new object, such as a stack or a mapping.
    ReusesMemory(usize, usize),
    /// The process shares memory with other processes from now on.
    SharesMemory,
    /// It waits on, or wakes, the futex word at this address.
    UsesFutex(usize),
    /// It has called `membarrier` while the scheduler had suspended all other threads.
    FencesAllThreads,
    /// The ordered instruction with this address and these bytes has accessed this address during its turn.
    OrderedAccess(usize, &'static [u8], usize),
    /// It finds that another thread has completed the initialiser with this clock.
    FindsOnceDone(&'a ObjectClock),
    /// It starts to run in a replay. Another thread of the process has created it.
    Starts,
    /// It is about to create the thread with this index in a replay.
    CreatesThread(u32),
    /// The same for a thread of a snapshot, whose real creator is unknown.
    RestoresThread(u32),
    /// It has joined the thread with this index in a replay.
    Joined(u32),
    /// It must wait for its turn, at least briefly.
    Pauses,
    /// It is about to wait for a long time, or has diverged.
    Waits,
    /// Its run ends in the replay of a serial trace. This and the next two actions are reported natively.
    EndsRun,
    /// It is about to execute this instruction, near a context switch that the launcher has named.
    Executes(&'a relive_dbi::Context),
    /// It is at such a switch, or begins the run after one that is a wait.
    PassesSwitch(Option<&'a relive_dbi::Context>),
    /// Its time counts as the program's again.
    Resumes,
    /// It has written to standard output or error in a recording, with this system call, these arguments and this result.
    Prints(usize, [usize; 3], isize),
    /// The operation that it has requested has failed. If it has waited until a `struct timespec`, this is its address.
    GivesUp(usize),
    /// Its process has several threads, and no symbols by which their locks could be observed.
    HidesLocks,
    /// It leaves its start routine.
    Finishes,
    /// It ends its process image. The replay's waits for the other threads follow.
    Exits,
    /// It is about to call `execve`, after those waits. At the syscall level its process may also exit or die.
    LeavesImage,
    /// It has crashed with this signal.
    Crashes(u32, &'a Context),
}

impl Action<'_> {
    /// Passes the action to the observers.
    #[inline(always)]
    pub fn report(&self) {
        if Interest::is_any_declared() {
            observers().action(self);
        }
    }
}

/// Whether an observer wants the actions on memory and on foreign mutexes, which take work to find out.
#[inline(always)]
pub fn are_accesses_wanted() -> bool {
    Interest::Accesses.is_declared()
}

/// Whether an observer wants [`Action::Prints`] for this system call.
#[inline(always)]
pub(crate) fn is_print_wanted(number: usize, descriptor: usize) -> bool {
    Interest::Output.is_declared() && matches!(number, WRITE | WRITEV) && matches!(descriptor as u32, 1 | 2)
}

/// Reports a replayed event. Call it during the event's turn. `exact` is as for [`super::replay::leave`].
#[inline(always)]
pub(crate) fn report_event(kind: Kind, objects: &[&ObjectClock], exact: bool) {
    if are_accesses_wanted() {
        observers().replayed(kind, objects, exact);
    }
}

/// A faster [`report_event`] for a mutex that has an object clock of its own.
#[inline(always)]
pub(crate) fn report_mutex(kind: Kind, mutex: &ObjectClock) {
    if are_accesses_wanted() {
        observers().replayed_mutex(kind, mutex);
    }
}

/// While a value exists, the calling thread's time does not count as the program's.
#[derive(Debug)]
pub(crate) struct Pause(bool);

impl Pause {
    #[inline(always)]
    pub(crate) fn begin() -> Self {
        Self(Interest::Operations.is_declared() && observers().stop_clock())
    }
}

impl Drop for Pause {
    #[inline(always)]
    fn drop(&mut self) {
        if self.0 {
            Action::Resumes.report();
        }
    }
}
