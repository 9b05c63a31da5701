//! The primitives whose results depend on timing: `spawn` with `test_spawn`, `timeout`, and `nondet`.

use crate::running::Running;
use crate::task::{Context, Task, main_journal, next};
use crate::tracker::{self, Tracker};
use relive_interface::{RpcEvent, Value};
use relive_tape::rpc::{Note, Record};
use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Returns what `source` returns, and in a replay what it returned in the recording. Use it for clocks and random numbers.
///
/// A replay does not call `source`. In a task that `tokio::spawn` has started, the value cannot be recorded, and relive
/// reports that; start the task with [`spawn`] instead.
///
/// ```
/// use std::time::SystemTime;
///
/// let now = relive_rpc::nondet(|| SystemTime::UNIX_EPOCH.elapsed().unwrap());
/// assert!(now.as_secs() > 0);
/// ```
pub fn nondet<T: Value>(source: impl FnOnce() -> T) -> T {
    let task = match Context::current() {
        Context::Task(task) => task,
        // A plain thread has a history tape of its own.
        Context::Foreign if tokio::task::try_id().is_none() => return relive_sync::observe(source),
        context => {
            report_unrecorded(&context, "nondet");
            return source();
        }
    };
    tracker::step(1);
    if !task.is_replayed() {
        let value = source();
        task.event(Some(Note::Value(value.to_bytes())));
        return value;
    }
    let recorded = task.history().notes.values.pop_front();
    let difference = match recorded.map(|bytes| T::from_bytes(&bytes)) {
        Some(Some(value)) => {
            task.event(None);
            return value;
        }
        Some(None) => format!("task {} calls nondet for another type than in the recording", task.id),
        // The recording dropped the task before it came here, and the task can make no call with the value.
        None if task.history().is_at_drop() => return source(),
        None => format!("task {} calls nondet more often than in the recording", task.id),
    };
    if !task.may_overrun() {
        task.journal.diverge(difference);
    }
    // The end of the process interrupted the task here, and is about to do so again.
    task.journal.describe_wait(&task.id.to_string(), Some(difference));
    loop {
        std::thread::park();
    }
}

fn report_unrecorded(context: &Context, primitive: &str) {
    if let (Context::Foreign, Some(journal)) = (context, main_journal()) {
        journal.store(&Record::Unrecorded(format!("relive_rpc::{primitive}")));
    }
}

/// Runs `future` as a task with a history of its own: the paper's `Spawn`. Use it in place of `tokio::spawn`.
///
/// The task goes on if the handle is dropped.
///
/// ```
/// # #[tokio::main] async fn main() {
/// let answer = relive_rpc::spawn(async { 6 * 7 });
/// assert_eq!(answer.wait_spawn().await, 42);
/// # }
/// ```
///
/// # Panics
/// Outside a tokio runtime.
pub fn spawn<F>(future: F) -> Spawned<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let (handle, parent) = match Context::current() {
        Context::Foreign => (tokio::spawn(future), None),
        Context::Unrecorded => (tokio::spawn(Context::Unrecorded.scope(future)), None),
        Context::Task(parent) => {
            tracker::step(1);
            let (child, number) = parent.spawned_child();
            parent.log(RpcEvent::Spawn, &child.id);
            let running = Running::new(Arc::clone(&child));
            let future = Context::Task(Arc::clone(&child)).scope(future);
            let handle = tokio::spawn(async move {
                let result = future.await;
                running.end();
                result
            });
            (handle, Some((parent, number, child)))
        }
    };
    Spawned { handle, result: None, parent, failures: 0 }
}

/// A task that [`spawn`] has started.
pub struct Spawned<T> {
    handle: JoinHandle<T>,
    /// Present after a successful test.
    result: Option<T>,
    /// Under relive: the spawning task, the number of this spawn, and the spawned task.
    parent: Option<(Arc<Task>, u64, Arc<Task>)>,
    failures: u64,
}

impl<T> Spawned<T> {
    /// Waits for the task's result: the paper's `WaitSpawn`.
    ///
    /// # Panics
    /// If the task has panicked.
    pub async fn wait_spawn(mut self) -> T {
        match self.result.take() {
            Some(result) => result,
            None => self.join().await,
        }
    }

    /// Returns whether the task has ended: the paper's `TestSpawn`. A test that fails lets other tasks run.
    ///
    /// A recording stores the number of failed tests when one succeeds. In a replay that test waits for the task.
    ///
    /// # Panics
    /// If the task has panicked.
    pub async fn test_spawn(&mut self) -> bool {
        if self.result.is_some() {
            return true;
        }
        let has_ended = match &self.parent {
            Some((parent, spawn, _)) if parent.is_replayed() => {
                parent.history().notes.test_failures.get(spawn) == Some(&self.failures)
            }
            _ => self.handle.is_finished(),
        };
        if !has_ended {
            self.failures += 1;
            tracker::step(1);
            tokio::task::yield_now().await;
            return false;
        }
        match &self.parent {
            Some((parent, spawn, _)) => parent.event(Some(Note::Tested { spawn: *spawn, failures: self.failures })),
            None => report_unrecorded(&Context::current(), "test_spawn"),
        }
        self.result = Some(self.join().await);
        true
    }

    async fn join(&mut self) -> T {
        let Some((.., child)) = self.parent.clone() else { return self.result_of_task().await };
        // The handle may have moved to another task than the parent.
        let log = |event| {
            if let Context::Task(waiter) = Context::current() {
                waiter.log(event, &child.id);
                if event == RpcEvent::Await {
                    waiter.log_time_limit(&child.id);
                }
            }
        };
        log(RpcEvent::Await);
        let result = self.result_of_task().await;
        log(RpcEvent::Join);
        result
    }

    async fn result_of_task(&mut self) -> T {
        poll_fn(|context| {
            if tracker::is_at_last_step() {
                return Poll::Pending;
            }
            match ready!(Pin::new(&mut self.handle).poll(context)).map_err(tokio::task::JoinError::try_into_panic) {
                Ok(result) => {
                    tracker::step(1);
                    Poll::Ready(result)
                }
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, and drops the waiting task too.
                Err(Err(_)) => Poll::Pending,
            }
        })
        .await
    }
}

impl<T> fmt::Debug for Spawned<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Spawned").finish_non_exhaustive()
    }
}

/// The error of a [`timeout`] that has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the time limit has elapsed")]
pub struct Elapsed;

/// Like `tokio::time::timeout`, but a replay gives the recorded outcome however long `future` takes there.
///
/// ```
/// # #[tokio::main] async fn main() {
/// use std::time::Duration;
///
/// let outcome = relive_rpc::timeout(Duration::from_millis(1), std::future::pending::<()>()).await;
/// assert_eq!(outcome, Err(relive_rpc::Elapsed));
/// # }
/// ```
///
/// Calls, streams, [`Spawned`] and [`crate::Mutex`] keep back what `future` did not get in the recording. A channel
/// cannot, so a replay diverges if a value comes through one before a recorded expiry.
///
/// # Errors
/// [`Elapsed`] if `limit` passes first. The future is then dropped.
pub async fn timeout<F: Future>(limit: Duration, future: F) -> Result<F::Output, Elapsed> {
    let task = match Context::current() {
        Context::Task(task) => task,
        context => {
            let outcome = tokio::time::timeout(limit, future).await;
            return outcome.map_err(|_| Elapsed).inspect_err(|_| report_unrecorded(&context, "timeout"));
        }
    };
    let _running = Arc::clone(task.time_limits.get_or_init(Arc::default));
    let number = next(&mut task.history().timeouts);
    let end = task.history().notes.timed_out.remove(&number);
    let (mut future, mut tracker) = (pin!(future), Tracker::new(end));
    let run = poll_fn(|context| match tracker.poll(context, |context| future.as_mut().poll(context)) {
        Poll::Pending if tracker.is_at_end() => Poll::Ready(None),
        Poll::Ready(_) if end.is_some() => {
            if size_of::<F::Output>() > 0 {
                report_lost_result(&task, number);
            }
            Poll::Ready(None)
        }
        polled => polled.map(Some),
    });
    let output = if task.is_replayed() { run.await } else { tokio::time::timeout(limit, run).await.ok().flatten() };
    if output.is_none() {
        // An enclosing future may have been dropped while this one still waited.
        poll_fn(|_| if tracker::is_at_last_step() { Poll::Pending } else { Poll::Ready(()) }).await;
        tracker::step(1);
        task.event(Some(Note::TimedOut { number, point: tracker.point }));
    }
    output.ok_or(Elapsed)
}

/// A future has a result in the replay, although its time limit expired in the recording. It may have taken that from a
/// channel, where the task would never see it.
fn report_lost_result(task: &Task, number: u64) {
    if task.journal.allows_other_data() {
        return;
    }
    let difference = format!(
        "timeout {number} of task {} expired in the recording, but its future has a result already, which is lost; it \
         waits for something that relive does not order, such as a channel",
        task.id
    );
    // An older tape cannot keep back the messages of a stream, and has replayed like this.
    if task.journal.is_paced() {
        task.journal.diverge(format_args!("{difference}; --allow-other-data accepts this"));
    }
    task.journal.warn(difference);
}
