//! [`Mutex`]: an async lock whose order is recorded and replayed.
//!
//! This is Instant Replay's protocol for mutual exclusion. A mutex counts how often it has been locked, and a task notes
//! that version in its own history, so the mutex needs no identifier. A replayed task waits for its version before it
//! joins the queue of tokio's mutex.

use crate::client::call::{Call, on_network};
use crate::lock;
use crate::task::{Context, Task, main_journal, next};
use relive_interface::RpcEvent;
use relive_tape::rpc::{Note, Record};
use std::collections::BTreeMap;
use std::fmt;
use std::future::{pending, poll_fn};
use std::ops::{Deref, DerefMut};
use std::panic::Location;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

/// Like `tokio::sync::Mutex`, but in a replay tasks get it in the recorded order.
///
/// Use it for state that concurrent handlers share, as those of a service with a long stream do. Handlers, the main
/// task and tasks of [`crate::spawn`] may lock it. In a task of `tokio::spawn` it still excludes other tasks, but
/// relive reports it as unrecorded.
///
/// ```
/// # #[tokio::main] async fn main() {
/// static NOTES: relive_rpc::Mutex<Vec<u32>> = relive_rpc::Mutex::new(Vec::new());
///
/// let other = relive_rpc::spawn(async { NOTES.lock().await.push(1) });
/// NOTES.lock().await.push(2);
/// other.wait_spawn().await;
/// assert_eq!(NOTES.lock().await.len(), 2);
/// # }
/// ```
pub struct Mutex<T: ?Sized> {
    name: Name,
    turns: std::sync::Mutex<Turns>,
    is_reported: AtomicBool,
    value: tokio::sync::Mutex<T>,
}

/// The name of a mutex in reports: where it was created, and a number that sets it apart from others of that line.
struct Name {
    created: &'static Location<'static>,
    value_type: fn() -> &'static str,
    number: OnceLock<u64>,
}

struct Turns {
    version: u64,
    /// In a replay: the tasks that wait, by their versions.
    waiting: BTreeMap<u64, Waker>,
}

/// Access to the value of a [`Mutex`]. It may be held across an `await`. Dropping it unlocks the mutex.
#[must_use = "dropping the guard unlocks the mutex"]
pub struct MutexGuard<'a, T: ?Sized> {
    value: tokio::sync::MutexGuard<'a, T>,
    name: &'a Name,
    holder: Option<Arc<Task>>,
}

/// One attempt to lock. An attempt that is dropped leaves no note, and never succeeds in a replay.
struct Attempt(Call);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    #[track_caller]
    pub const fn new(value: T) -> Self {
        Self {
            name: Name { created: Location::caller(), value_type: std::any::type_name::<T>, number: OnceLock::new() },
            turns: std::sync::Mutex::new(Turns { version: 0, waiting: BTreeMap::new() }),
            is_reported: AtomicBool::new(false),
            value: tokio::sync::Mutex::const_new(value),
        }
    }

    /// Returns the value.
    pub fn into_inner(self) -> T {
        self.value.into_inner()
    }
}

impl<T: ?Sized> Mutex<T> {
    /// Waits for the mutex, and in a replay for this task's turn. To limit the wait, use [`crate::timeout`].
    pub async fn lock(&self) -> MutexGuard<'_, T> {
        let Some(task) = self.recorded_task() else {
            return MutexGuard { value: self.value.lock().await, name: &self.name, holder: None };
        };
        if task.history().is_at_drop() {
            return std::future::pending().await;
        }
        let mut attempt = Attempt(Call::begin(Arc::clone(&task), RpcEvent::LockRequest, &self.name));
        let call = &mut attempt.0;
        let value = if task.is_replayed() { self.replay(call).await } else { self.record(call).await };
        task.log(RpcEvent::Lock, &self.name);
        MutexGuard { value, name: &self.name, holder: Some(task) }
    }

    /// The value. It needs no lock, because nothing else can refer to the mutex.
    pub fn get_mut(&mut self) -> &mut T {
        self.value.get_mut()
    }

    fn recorded_task(&self) -> Option<Arc<Task>> {
        let journal = main_journal()?;
        match Context::current() {
            Context::Task(task) => return Some(task),
            // Its request has been reported.
            Context::Unrecorded => {}
            Context::Foreign if self.is_reported.swap(true, Ordering::Relaxed) => {}
            Context::Foreign => journal.store(&Record::Unrecorded("relive_rpc::Mutex".to_owned())),
        }
        None
    }

    async fn record(&self, call: &mut Call) -> tokio::sync::MutexGuard<'_, T> {
        let value = on_network(self.value.lock()).await;
        let version = next(&mut lock(&self.turns).version);
        call.end(Some(Note::Locked { request: call.id.number, version }));
        value
    }

    async fn replay(&self, call: &mut Call) -> tokio::sync::MutexGuard<'_, T> {
        let version = call.task.history().notes.versions.remove(&call.id.number);
        let wait = match version {
            Some(version) => format!("task {} waits for version {version} of mutex {}", call.task.id, self.name),
            None => format!("task {} waits for mutex {}, and did not get it in the recording", call.task.id, self.name),
        };
        call.task.journal.describe_wait(&call.id.to_string(), Some(wait));
        let value = on_network(async {
            let Some(version) = version else { return pending().await };
            poll_fn(|context| self.poll_turn(&call.task, version, context.waker())).await;
            self.value.lock().await
        })
        .await;
        poll_fn(|context| call.poll_end(context)).await;
        let turns = &mut *lock(&self.turns);
        turns.version += 1;
        if let Some(successor) = turns.waiting.remove(&turns.version) {
            successor.wake();
        }
        value
    }

    fn poll_turn(&self, task: &Task, version: u64, waker: &Waker) -> Poll<()> {
        let mut turns = lock(&self.turns);
        if turns.version > version {
            task.journal
                .diverge(format_args!("task {} locks mutex {}, but another one in the recording", task.id, self.name));
        }
        if turns.version == version {
            return Poll::Ready(());
        }
        turns.waiting.insert(version, waker.clone());
        Poll::Pending
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let Self(call) = self;
        if call.task.is_replayed() {
            call.task.journal.describe_wait(&call.id.to_string(), None);
        }
        if call.is_open {
            call.abandon(None);
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let number = self.number.get_or_init(|| NEXT.fetch_add(1, Ordering::Relaxed));
        // `Arc::default` has created it, so the line says nothing.
        if self.created.file().contains("/library/alloc/") {
            return write!(out, "Mutex<{}>#{number}", (self.value_type)());
        }
        let file = self.created.file().rsplit('/').next().unwrap_or_default();
        write!(out, "{file}:{}#{number}", self.created.line())
    }
}

impl<T: Default> Default for Mutex<T> {
    #[track_caller]
    fn default() -> Self {
        Self::new(T::default())
    }
}

/// The value is left out, because reading it would be an unrecorded access.
impl<T: ?Sized> fmt::Debug for Mutex<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Mutex").finish_non_exhaustive()
    }
}

impl<T: ?Sized> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: ?Sized> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T: ?Sized> Drop for MutexGuard<'_, T> {
    fn drop(&mut self) {
        if let Some(holder) = &self.holder {
            holder.log(RpcEvent::Unlock, self.name);
        }
    }
}

impl<T: ?Sized + fmt::Debug> fmt::Debug for MutexGuard<'_, T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(out)
    }
}
