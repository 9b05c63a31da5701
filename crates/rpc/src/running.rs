//! Spawned tasks that have not ended when the main task does.
//!
//! The tokio runtime drops them wherever they are, so timing decides how far they come. A recording notes how many calls
//! each had begun and ended. A replay waits until the task has come as far, and lets it begin no further call.

use crate::journal::{Journal, has_workers};
use crate::lock;
use crate::task::{History, Task};
use relive_tape::rpc::Note;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the main task waits without any event. The wait needs a limit, because a task may in turn wait for what the
/// main task does after it has dropped the `Processor`. The expiry is reported only if a recorded call is then dropped.
const PATIENCE: Duration = Duration::from_secs(2);

/// Lives as long as the future of a spawned task.
pub(crate) struct Running {
    task: Arc<Task>,
    has_ended: bool,
}

impl Running {
    pub(crate) fn new(task: Arc<Task>) -> Self {
        if task.is_replayed() {
            lock(&task.journal.spawned).insert(task.id.clone(), Arc::clone(&task));
        }
        Self { task, has_ended: false }
    }

    pub(crate) fn end(mut self) {
        self.has_ended = true;
        self.task.log(relive_interface::RpcEvent::End, "");
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let task = &self.task;
        if task.is_replayed() {
            lock(&task.journal.spawned).remove(&task.id);
        } else if !self.has_ended {
            let events = task.history().call_events();
            task.journal.store(&task.record(Note::Finished { events }));
        }
    }
}

impl History {
    fn call_events(&self) -> u64 {
        self.requests + self.ended_calls
    }

    /// In a replay: whether the task has begun and ended all the calls that it had when it was dropped in the recording.
    pub(crate) fn is_at_drop(&self) -> bool {
        self.notes.dropped_after.is_some_and(|events| self.call_events() >= events)
    }
}

/// Blocks until each spawned task of a replay has ended, or has come to where it was dropped in the recording.
pub(crate) fn catch_up(journal: &Journal) {
    let is_behind = || lock(&journal.spawned).values().any(|task| !task.history().is_at_drop());
    if !is_behind() || !has_workers() {
        return;
    }
    tokio::task::block_in_place(|| {
        let mut events = journal.events();
        let mut deadline = Instant::now() + PATIENCE;
        while is_behind() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
            if journal.events() > events {
                events = journal.events();
                deadline = Instant::now() + PATIENCE;
            }
        }
    });
}
