//! A replacement for glibc's helper threads for asynchronous I/O and `getaddrinfo_a`, used while the environment is
//! recorded.
//!
//! Which glibc thread takes a request, and on which stack, is nondeterministic. Here each request gets its own thread,
//! created through the `pthread_create` interceptor. All shared state is guarded by a mutex and a condition variable
//! that also go through the interceptors, like those of the program. So their order is recorded, and replay waits at
//! the same points.

use crate::callbacks::SigEvent;
use crate::notify::{attributes, block_signals, create, destroy};
use crate::real::without_cancellation;
use crate::{condition, mutex};
use core::cell::UnsafeCell;
use core::ffi::{c_int, c_void};
use core::sync::atomic::{AtomicU32, Ordering};
use relive_rt::environment::dispatch::call;
use relive_rt::environment::seccomp::enforcement::filtered_call;
use relive_rt::state::control;
use relive_sys::linux::constants::SIGEV_THREAD;
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{CLOCK_GETTIME, GETPID, RT_SIGQUEUEINFO};

const CLOCK_MONOTONIC: usize = 1;
const JOBS: usize = 1024;
const LISTS: usize = 128;

/// One asynchronous request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Job {
    /// The address of the program's `aiocb` or `gaicb`.
    pub(crate) block: usize,
    /// Performs the request. Called without the lock.
    pub(crate) perform: unsafe fn(block: usize, how: c_int) -> isize,
    pub(crate) how: c_int,
    /// Stores the result in the program's block. Called under the lock.
    pub(crate) publish: unsafe fn(block: usize, result: isize),
    /// Requests with the same key run one after another, in submission order. Those without a key run in any order.
    pub(crate) queue: Option<c_int>,
    /// The index of the list that the request belongs to.
    pub(crate) list: Option<usize>,
    /// The notification to send on completion.
    pub(crate) event: Option<SigEvent>,
}

/// Requests that were submitted together, and the notification to send when all have completed.
#[derive(Clone, Copy, Debug)]
struct List {
    left: usize,
    event: Option<SigEvent>,
}

#[derive(Debug)]
struct Table {
    /// Each job with its sequence number.
    jobs: [Option<(u64, Job)>; JOBS],
    /// The entries whose jobs were cancelled. They stay taken until their threads have seen that.
    is_cancelled: [bool; JOBS],
    lists: [Option<List>; LISTS],
    made: u64,
}

#[derive(Debug)]
struct JobQueue {
    process: AtomicU32,
    /// All-zero bytes are the static initialisers of a mutex and a condition variable.
    mutex: UnsafeCell<[u64; 5]>,
    condition: UnsafeCell<[u64; 6]>,
    table: UnsafeCell<Table>,
}

// SAFETY: the table is accessed only under the mutex, and the other cells only through the pthread functions.
unsafe impl Sync for JobQueue {}

static JOB_QUEUE: JobQueue = JobQueue {
    process: AtomicU32::new(0),
    mutex: UnsafeCell::new([0; 5]),
    condition: UnsafeCell::new([0; 6]),
    table: UnsafeCell::new(Table { jobs: [None; JOBS], is_cancelled: [false; JOBS], lists: [None; LISTS], made: 0 }),
};

type OnMutex = unsafe extern "C" fn(*mut [u64; 5]) -> c_int;
type OnCondition = unsafe extern "C" fn(*mut [u64; 6]) -> c_int;
type Wait = unsafe extern "C" fn(*mut [u64; 6], *mut [u64; 5], c_int, *const [i64; 2]) -> c_int;
type WaitForever = unsafe extern "C" fn(*mut [u64; 6], *mut [u64; 5]) -> c_int;

/// Resets the state on first use in a fork child, whatever the parent's threads were doing. Concurrent first callers
/// wait for the thread that resets it.
fn reset_after_fork() {
    const BUSY: u32 = 1 << 31;
    let own = control::pid();
    loop {
        let now = JOB_QUEUE.process.load(Ordering::Acquire);
        if now == own {
            return;
        }
        let mine = own | BUSY;
        let relaxed = Ordering::Relaxed;
        if now == mine || JOB_QUEUE.process.compare_exchange(now, mine, Ordering::Acquire, relaxed).is_err() {
            syscall::sched_yield();
            continue;
        }
        if now != 0 {
            // SAFETY: this is the first use in this process. The parent's threads do not exist here, and no other
            // thread proceeds before the store below.
            unsafe {
                (*JOB_QUEUE.mutex.get(), *JOB_QUEUE.condition.get()) = ([0; 5], [0; 6]);
                (*JOB_QUEUE.table.get()).jobs.fill(None);
                (*JOB_QUEUE.table.get()).is_cancelled.fill(false);
                (*JOB_QUEUE.table.get()).lists.fill(None);
            }
        }
        return JOB_QUEUE.process.store(own, Ordering::Release);
    }
}

/// Runs `use_it` with the lock held.
pub(crate) fn with<R>(use_it: impl FnOnce(&mut Locked) -> R) -> R {
    reset_after_fork();
    // SAFETY: the interceptors have the signatures of the functions that they interpose.
    unsafe {
        let lock: OnMutex = core::mem::transmute(mutex::pthread_mutex_lock as *const ());
        let unlock: OnMutex = core::mem::transmute(mutex::pthread_mutex_unlock as *const ());
        lock(JOB_QUEUE.mutex.get());
        let result = use_it(&mut Locked(&JOB_QUEUE));
        unlock(JOB_QUEUE.mutex.get());
        result
    }
}

/// What to send when a job has completed: its own notification, and that of its list if it was the last.
pub(crate) type Notifications = [Option<SigEvent>; 2];

/// Proof that the lock is held.
#[derive(Debug)]
pub(crate) struct Locked(&'static JobQueue);

/// The end of a wait on `CLOCK_MONOTONIC`, or `None` to wait forever.
pub(crate) type Deadline = Option<[i64; 2]>;

/// Converts a relative timeout into a deadline. Null means no deadline.
///
/// # Safety
/// `after` must be null or point to a `struct timespec`.
pub(crate) unsafe fn deadline(after: *const [i64; 2]) -> Deadline {
    const SECOND: i64 = 1_000_000_000;
    let mut now = [0i64; 2];
    // SAFETY: the caller guarantees `after`, and `now` has the size of a `struct timespec`.
    unsafe {
        let after = after.as_ref()?;
        call(CLOCK_GETTIME, [CLOCK_MONOTONIC, now.as_mut_ptr().addr(), 0, 0, 0, 0]);
        let [seconds, rest] = [now[0].saturating_add(after[0]), now[1] + after[1]];
        Some([seconds.saturating_add(rest / SECOND), rest % SECOND])
    }
}

impl Locked {
    fn table(&mut self) -> &mut Table {
        // SAFETY: the lock is held, and only a wait, which also borrows this proof, releases it.
        unsafe { &mut *self.0.table.get() }
    }

    /// Waits until a job completes. Returns `false` if the deadline has passed.
    pub(crate) fn wait(&mut self, until: Deadline) -> bool {
        // SAFETY: the interceptors have these signatures. Cancellation is disabled, because nothing may unwind through
        // this frame.
        without_cancellation(|| unsafe {
            let error = match until {
                None => {
                    let wait: WaitForever = core::mem::transmute(condition::pthread_cond_wait as *const ());
                    wait(self.0.condition.get(), self.0.mutex.get())
                }
                Some(time) => {
                    let wait: Wait = core::mem::transmute(condition::pthread_cond_clockwait as *const ());
                    wait(self.0.condition.get(), self.0.mutex.get(), CLOCK_MONOTONIC as c_int, &raw const time)
                }
            };
            error == 0
        })
    }

    /// Wakes all waiters.
    fn wake(&mut self) {
        // SAFETY: the interceptor has this signature.
        unsafe {
            let wake: OnCondition = core::mem::transmute(condition::pthread_cond_broadcast as *const ());
            wake(self.0.condition.get());
        }
    }

    /// Allocates a list for the requests that follow. Returns `None` if there are too many lists.
    pub(crate) fn list(&mut self, event: Option<SigEvent>) -> Option<usize> {
        let lists = &mut self.table().lists;
        let index = lists.iter().position(Option::is_none)?;
        // The initial count keeps the list open until its last request has been submitted.
        lists[index] = Some(List { left: 1, event });
        Some(index)
    }

    /// Decrements the count of a list. Returns the list's notification if the count reached zero.
    pub(crate) fn release_list(&mut self, list: usize) -> Option<SigEvent> {
        let slot = &mut self.table().lists[list];
        let list = slot.as_mut()?;
        list.left -= 1;
        if list.left > 0 {
            return None;
        }
        slot.take()?.event
    }

    /// Starts a request in a new thread. Returns `false` if the table is full or the thread cannot be created.
    pub(crate) fn begin(&mut self, job: Job) -> bool {
        let table = self.table();
        let is_free = |&index: &usize| table.jobs[index].is_none() && !table.is_cancelled[index];
        let Some(index) = (0..JOBS).find(is_free) else { return false };
        table.made += 1;
        table.jobs[index] = Some((table.made, job));
        // SAFETY: the attributes are a local default object, and the start routine never unwinds.
        let error = unsafe {
            let mut detached = attributes(core::ptr::null(), true);
            let at = detached.as_mut_ptr().cast();
            let error = create(at, carry_out_request as *const () as usize, index);
            destroy(at.cast());
            error
        };
        if error != 0 {
            self.table().jobs[index] = None;
        } else if let Some(list) = job.list.and_then(|list| self.table().lists[list].as_mut()) {
            list.left += 1;
        }
        error == 0
    }

    /// Whether any pending request satisfies `wanted`.
    pub(crate) fn any(&mut self, wanted: impl Fn(&Job) -> bool) -> bool {
        self.table().jobs.iter().flatten().any(|(_, job)| wanted(job))
    }

    /// Takes the latest job that satisfies `wanted` and waits behind another, and completes it with `result`. Returns the
    /// notifications to send once the lock is released.
    pub(crate) fn cancel_waiting(&mut self, wanted: impl Fn(&Job) -> bool, result: isize) -> Option<Notifications> {
        let jobs = self.table().jobs.iter().enumerate();
        let (_, index) = jobs
            .filter_map(|(index, entry)| entry.filter(|(_, job)| wanted(job)).map(|(made, _)| (made, index)))
            .max()?;
        if self.runnable_job(index).is_some() {
            return None;
        }
        self.table().is_cancelled[index] = true;
        Some(self.complete(index, result))
    }

    fn complete(&mut self, index: usize, result: isize) -> Notifications {
        let (_, job) = self.table().jobs[index].take().expect("a job is completed once");
        // SAFETY: the program keeps its block alive until it learns that the request has completed.
        unsafe { (job.publish)(job.block, result) };
        let list_event = job.list.and_then(|list| self.release_list(list));
        self.wake();
        [job.event, list_event]
    }

    fn runnable_job(&mut self, index: usize) -> Option<Job> {
        let jobs = &self.table().jobs;
        let (made, job) = jobs[index]?;
        let is_ahead = |&(other, before): &(u64, Job)| other < made && before.queue == job.queue;
        let waits = job.queue.is_some() && jobs.iter().flatten().any(is_ahead);
        (!waits).then_some(job)
    }
}

/// The start routine of a request's thread.
extern "C" fn carry_out_request(index: usize) -> usize {
    block_signals();
    let job = with(|locked| {
        loop {
            if core::mem::take(&mut locked.table().is_cancelled[index]) {
                return None;
            }
            if let Some(job) = locked.runnable_job(index) {
                return Some(job);
            }
            locked.wait(None);
        }
    });
    let Some(job) = job else { return 0 };
    // SAFETY: the program keeps its block alive until it learns that the request has completed.
    let result = unsafe { (job.perform)(job.block, job.how) };
    with(|locked| locked.complete(index, result)).iter().flatten().for_each(send_notification);
    0
}

/// Sends the completion notification that the program requested.
pub(crate) fn send_notification(event: &SigEvent) {
    const SIGEV_SIGNAL: c_int = 0;
    const SI_ASYNCIO: u64 = -4i32 as u32 as u64;
    match event.notify {
        // SAFETY: the attributes and the function come from the program's `sigevent`.
        SIGEV_THREAD => unsafe {
            let mut own = attributes(event.attributes as *const _, false);
            let at: *mut c_void = own.as_mut_ptr().cast();
            create(at, event.function, event.value);
            destroy(at.cast());
        },
        SIGEV_SIGNAL if event.number > 0 => {
            // SAFETY: the buffer is a `siginfo_t` of 128 bytes.
            unsafe {
                let own = call(GETPID, [0; 6]) as usize;
                let mut siginfo = [0u64; 16];
                (siginfo[0], siginfo[1]) = (event.number as u64, SI_ASYNCIO);
                (siginfo[2], siginfo[3]) = (own as u64, event.value as u64);
                filtered_call(RT_SIGQUEUEINFO, [own, event.number as usize, siginfo.as_ptr().addr(), 0, 0, 0]);
            }
        }
        _ => {}
    }
}
