//! Tasks: the paper's light-weight processes, each with its own history of requests, and which one is running.
//!
//! A task is the main task, a handler, a future given to [`crate::spawn`], or the tokio task that a clone of a client
//! has moved to. A child's path continues its parent's: with an even number for a spawn, an odd one for a clone.

use crate::journal::{Journal, has_workers};
use crate::lock;
use crate::plan::Notes;
use relive_interface::RpcEvent;
use relive_tape::rpc::{MAIN, Note, Record, TaskId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::Waker;
use std::thread::ThreadId;

pub(crate) struct Task {
    pub(crate) journal: &'static Journal,
    pub(crate) id: TaskId,
    history: Mutex<History>,
    /// Each running [`crate::timeout`] of the task holds a clone.
    pub(crate) time_limits: OnceLock<Arc<()>>,
}

/// What a task has done so far.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) requests: u64,
    pub(crate) timeouts: u64,
    spawns: u64,
    clones: u64,
    /// For the history of a client's clone: the tokio task, or else the thread, that has used it last.
    borrower: Option<Result<tokio::task::Id, ThreadId>>,
    /// The calls that have begun and neither ended nor been dropped.
    pub(crate) open_calls: BTreeSet<u64>,
    pub(crate) ended_calls: u64,
    /// In a replay: the calls that wait for their turn to end, and the recorded notes.
    pub(crate) waiting_calls: Vec<Waker>,
    pub(crate) notes: Notes,
}

/// On whose behalf code runs.
#[derive(Clone)]
pub(crate) enum Context {
    Task(Arc<Task>),
    /// The handler of a request without an identifier. A replay may not run it, so it must leave no history.
    Unrecorded,
    /// A thread or tokio task that this crate has not started, or any code without relive.
    Foreign,
}

struct Main {
    task: Arc<Task>,
    thread: ThreadId,
    tokio_task: Option<tokio::task::Id>,
}

static MAIN_TASK: OnceLock<Main> = OnceLock::new();

thread_local! {
    static RUNNING: RefCell<Context> = const { RefCell::new(Context::Foreign) };
}

impl Task {
    pub(crate) fn new(journal: &'static Journal, id: TaskId) -> Arc<Self> {
        let notes = journal.plan.as_ref().map_or_default(|plan| plan.take_notes(&id));
        Arc::new(Self {
            journal,
            id,
            history: Mutex::new(History { notes, ..History::default() }),
            time_limits: OnceLock::new(),
        })
    }

    /// The main task of `journal`. That of the process's first processor is the caller from now on.
    pub(crate) fn main(journal: &'static Journal) -> Arc<Self> {
        let task = Self::new(journal, TaskId { entry: MAIN.to_owned(), path: vec![0] });
        task.log(RpcEvent::Start, journal.name);
        let (thread, tokio_task) = (std::thread::current().id(), tokio::task::try_id());
        MAIN_TASK.get_or_init(|| Main { task: Arc::clone(&task), thread, tokio_task });
        task
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.history)
    }

    pub(crate) fn is_replayed(&self) -> bool {
        self.journal.plan.is_some()
    }

    /// Whether this is a replay that may run past the end of the processor's tape without having diverged.
    pub(crate) fn may_overrun(&self) -> bool {
        self.journal.plan.as_ref().is_some_and(|plan| !plan.is_orderly(self.journal.name))
    }

    /// The next spawned child, and its number.
    pub(crate) fn spawned_child(&self) -> (Arc<Self>, u64) {
        let number = next(&mut self.history().spawns);
        (self.child(2 * number), number)
    }

    pub(crate) fn cloned_child(&self) -> Arc<Self> {
        let number = next(&mut self.history().clones);
        self.child(2 * number + 1)
    }

    /// Lets a foreign task or thread use this history. Reports a second one, because timing decides their order.
    pub(crate) fn lend(self: &Arc<Self>) -> Arc<Self> {
        let borrower = tokio::task::try_id().ok_or_else(|| std::thread::current().id());
        let previous = self.history().borrower.replace(borrower);
        if previous.is_some_and(|previous| previous != borrower) {
            self.journal.store(&Record::Unrecorded("a client that several tasks share".to_owned()));
        }
        Arc::clone(self)
    }

    fn child(&self, number: u64) -> Arc<Self> {
        Self::new(self.journal, TaskId { entry: self.id.entry.clone(), path: [&self.id.path[..], &[number]].concat() })
    }

    pub(crate) fn record(&self, note: Note) -> Record {
        Record::Note(self.id.clone(), note)
    }

    /// Describes an event of this task for the timeline. `named` has the lines that the event names.
    pub(crate) fn log(&self, event: RpcEvent, named: impl std::fmt::Display) {
        self.journal.log(event, format_args!("{}\n{named}", self.id));
    }

    /// Tells the timeline if a time limit may end the wait for `named`, which then is no part of a deadlock.
    pub(crate) fn log_time_limit(&self, named: impl std::fmt::Display) {
        if self.time_limits.get().is_some_and(|limits| Arc::strong_count(limits) > 1) {
            self.log(RpcEvent::Timed, named);
        }
    }

    /// Counts an event, and stores `note` with it unless this is a replay.
    pub(crate) fn event(&self, note: Option<Note>) {
        self.journal.event(note.map(|note| self.record(note)).as_ref());
    }
}

/// Returns the counter's value and increments it.
pub(crate) fn next(counter: &mut u64) -> u64 {
    std::mem::replace(counter, *counter + 1)
}

/// The journal of the process's first processor, under relive.
pub(crate) fn main_journal() -> Option<&'static Journal> {
    MAIN_TASK.get().map(|main| main.task.journal)
}

impl Context {
    pub(crate) fn current() -> Self {
        let Some(main) = MAIN_TASK.get() else { return Self::Foreign };
        let is_main = || {
            tokio::task::try_id() == main.tokio_task
                && (main.tokio_task.is_some() || std::thread::current().id() == main.thread)
        };
        match RUNNING.with_borrow(Clone::clone) {
            Self::Foreign if is_main() => Self::Task(Arc::clone(&main.task)),
            running => running,
        }
    }

    /// Runs `work`, usually one poll of a future, in this context.
    pub(crate) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        struct Restore(Context);
        impl Drop for Restore {
            fn drop(&mut self) {
                RUNNING.with_borrow_mut(|running| std::mem::swap(running, &mut self.0));
            }
        }
        let _restore = Restore(RUNNING.replace(self.clone()));
        match self {
            // The task may crash or call `exit` as recorded. relive then blocks this thread until the other tasks have
            // caught up, so they must not depend on it.
            Self::Task(task) if task.may_overrun() && has_workers() => tokio::task::block_in_place(work),
            _ => work(),
        }
    }

    /// Runs `future` in this context.
    pub(crate) fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        // An `async fn` would hold the future twice, and those of tonic are large.
        let mut future = Box::pin(future);
        std::future::poll_fn(move |waker| self.enter(|| future.as_mut().poll(waker)))
    }
}
