//! One call in the history of its task: its number, and the order in which concurrent calls of that task end.
//!
//! The paper needs no record of that order, because its tasks wait for one result at a time. With `join!` and `select!`
//! the order decides what a task does next, so a call that ends before an older one leaves a note.
//!
//! An attempt to lock a [`crate::Mutex`] is a call too, because its end can race with those of others in the same way.

use crate::task::{History, Task, next};
use crate::tracker;
use relive_interface::RpcEvent;
use relive_tape::rpc::{Note, RequestId};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

pub(crate) struct Call {
    pub(crate) task: Arc<Task>,
    pub(crate) id: RequestId,
    pub(crate) is_open: bool,
}

impl Call {
    /// Begins a call to `target`, which the timeline shows as `event`.
    pub(crate) fn begin(task: Arc<Task>, event: RpcEvent, target: impl std::fmt::Display) -> Self {
        let mut history = task.history();
        let number = next(&mut history.requests);
        history.open_calls.insert(number);
        drop(history);
        tracker::step(1);
        let id = RequestId { processor: task.journal.name.to_owned(), task: task.id.clone(), number };
        if task.journal.logs_calls() {
            task.log(event, format_args!("{id}\n{target}"));
            task.log_time_limit(&id);
        }
        task.journal.count_event();
        Self { task, id, is_open: true }
    }

    /// Recording: the task sees the call end, by success or with the failure in `note`.
    pub(crate) fn end(&mut self, note: Option<Note>) {
        let (task, request) = (Arc::clone(&self.task), self.id.number);
        let mut history = task.history();
        if history.open_calls.first() != Some(&request) {
            task.journal.store(&task.record(Note::Overtook { request, position: history.ended_calls }));
        }
        history.ended_calls += 1;
        self.close(&mut history, note);
        tracker::step(1);
    }

    /// Replay: ends the call if it is its turn.
    pub(crate) fn poll_end(&mut self, context: &Context<'_>) -> Poll<()> {
        let task = Arc::clone(&self.task);
        let mut history = task.history();
        let position = history.ended_calls;
        let is_turn = match history.notes.overtook.get(&self.id.number) {
            Some(&recorded) => recorded == position,
            None => {
                history.open_calls.first() == Some(&self.id.number)
                    && !history.notes.taken_positions.contains(&position)
            }
        };
        if !is_turn || self.is_held_back() {
            if !history.waiting_calls.iter().any(|waiting| waiting.will_wake(context.waker())) {
                history.waiting_calls.push(context.waker().clone());
            }
            tracker::touch_network();
            return Poll::Pending;
        }
        history.ended_calls += 1;
        self.close(&mut history, None);
        tracker::step(1);
        Poll::Ready(())
    }

    /// Replay: whether the running future was dropped in the recording before the call's next step. A later future may
    /// go on with the call.
    pub(crate) fn is_held_back(&self) -> bool {
        self.task.journal.is_paced() && tracker::is_at_last_step()
    }

    /// The task drops the call before its end.
    pub(crate) fn abandon(&mut self, note: Option<Note>) {
        let task = Arc::clone(&self.task);
        self.close(&mut task.history(), note);
    }

    fn close(&mut self, history: &mut History, note: Option<Note>) {
        self.is_open = false;
        if self.task.journal.logs_calls() {
            self.task.log(RpcEvent::Result, &self.id);
        }
        history.open_calls.remove(&self.id.number);
        history.waiting_calls.drain(..).for_each(Waker::wake);
        self.task.event(note);
    }
}

/// Awaits `future` as a wait for the network; see [`tracker`].
///
/// The result is pending at least once. A call that ended in its first poll would begin its successor before the other
/// branches of a `join!` have begun theirs, and timing would decide their numbers.
pub(crate) async fn on_network<F: Future>(future: F) -> F::Output {
    let (mut future, mut was_pending) = (std::pin::pin!(future), false);
    let output = poll_fn(|context| {
        tracker::touch_network();
        let polled = future.as_mut().poll(context);
        was_pending |= polled.is_pending();
        polled
    })
    .await;
    poll_fn(|context| {
        tracker::touch_network();
        if std::mem::replace(&mut was_pending, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
    output
}
