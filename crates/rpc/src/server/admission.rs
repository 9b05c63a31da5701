//! Entry points: their concurrency limits, and their histories of request receipts (the paper's definition 1).

use super::Limit;
use crate::check::{self, Checkers, Expectations};
use crate::journal::Journal;
use crate::lock;
use crate::task::{Task, next};
use relive_interface::RpcEvent;
use relive_tape::rpc::{self, RequestId, TaskId};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// Clients choose the service names, so their number needs a bound. Further ones share [`OTHER`].
const ENTRIES_MAX: usize = 1024;
const OTHER: &str = "other-services";

/// The entry points of a processor. Each comes into being with its first request.
pub(crate) struct Entries {
    pub(super) journal: Option<&'static Journal>,
    by_name: Mutex<HashMap<String, Arc<Entry>>>,
}

pub(super) struct Entry {
    name: String,
    limit: Limit,
    permits: Option<Arc<Semaphore>>,
    /// In a replay: the recorded admissions.
    recorded: &'static [(RequestId, String)],
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    admitted: u64,
    /// In a replay: how many of the recorded handlers have ended.
    served: usize,
    /// In a replay: the recorded positions of the requests that have not arrived. A retry below the client layer can
    /// give one identifier several positions.
    expected: HashMap<&'static RequestId, VecDeque<u64>>,
    /// In a replay: the requests that wait for their turn, by position.
    held: BTreeMap<u64, oneshot::Sender<()>>,
    /// In a replay: a request that this entry point did not admit in the recording.
    unexpected: Option<String>,
}

/// A replayed request's place in the history of its entry point.
pub(super) struct Turn {
    position: u64,
    has_come: Option<oneshot::Receiver<()>>,
}

impl Entries {
    pub(crate) fn new(journal: Option<&'static Journal>) -> Self {
        if let Some((journal, plan)) = journal.and_then(|journal| Some((journal, journal.plan.as_ref()?))) {
            for (name, recorded) in &plan.admissions {
                journal.describe_wait(name, Some(describe(name, recorded, 0, "none")));
            }
        }
        Self { journal, by_name: Mutex::default() }
    }

    /// In a replay, waits until the entry points that `is_meant` accepts have served every recorded request.
    pub(crate) async fn await_requests(&self, is_meant: impl Fn(&str) -> bool) {
        let Some(plan) = self.journal.and_then(|journal| journal.plan.as_ref()) else { return };
        for (name, recorded) in plan.admissions.iter().filter(|(name, _)| is_meant(name)) {
            while lock(&self.by_name).get(name).is_none_or(|entry| lock(&entry.state).served < recorded.len()) {
                // The time between polls affects only speed.
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    pub(super) fn get(&self, name: &str, limit: Limit) -> Arc<Entry> {
        let mut by_name = lock(&self.by_name);
        if let Some(entry) = by_name.get(name) {
            return Arc::clone(entry);
        }
        let name = if rpc::is_valid_entry(name) && by_name.len() < ENTRIES_MAX { name } else { OTHER };
        let recorded =
            self.journal.and_then(|journal| journal.plan.as_ref()?.admissions.get(name)).map_or(&[][..], Vec::as_slice);
        let entry = by_name.entry(name.to_owned()).or_insert_with(|| {
            let mut state = State::default();
            for (position, (request, _)) in (0..).zip(recorded) {
                state.expected.entry(request).or_default().push_back(position);
            }
            let permits = limit.0.map(|count| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS))));
            Arc::new(Entry { name: name.to_owned(), limit, permits, recorded, state: Mutex::new(state) })
        });
        Arc::clone(entry)
    }
}

/// Says what an entry point expects at `position`, which counts from 1 in messages as handlers do.
fn describe(name: &str, recorded: &[(RequestId, String)], position: u64, received: &str) -> String {
    let expected = recorded.get(position as usize).map(|(id, method)| format!("request {id} for {method}"));
    let expected = expected.as_deref().unwrap_or("no further request");
    format!("entry point `{name}`, position {}: expected {expected}, received {received}", position + 1)
}

impl Entry {
    /// Waits until fewer handlers run than the limit allows.
    pub(super) async fn permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(self.permits.as_ref()?).acquire_owned().await.ok()
    }

    pub(super) fn has_limit(&self) -> bool {
        self.permits.is_some()
    }

    fn handler_task(&self, journal: &'static Journal, position: u64) -> Arc<Task> {
        Task::new(journal, TaskId { entry: self.name.clone(), path: vec![position + 1] })
    }

    /// Appends a request to the history, and returns the task and the checkers of its handler.
    pub(super) fn record_admission(
        &self,
        journal: &'static Journal,
        method: &str,
        request: &RequestId,
    ) -> (Arc<Task>, Checkers) {
        let mut state = lock(&self.state);
        let checkers = check::begin(journal, Some(&self.name), method, request);
        let position = next(&mut state.admitted);
        drop(state);
        (self.handler_task(journal, position), checkers)
    }

    /// Finds the turn of a replayed request. Returns `None` for one that its caller may have sent after the end of its
    /// recording; that request must wait for ever.
    pub(super) fn arrive(&self, journal: &Journal, method: &str, request: &RequestId) -> Option<Turn> {
        if let Limit(Some(limit)) = self.limit {
            journal.log(RpcEvent::Queue, format_args!("\n{request}\n{limit}\n{}", self.name));
        }
        let mut state = lock(&self.state);
        let received = || format!("request {request} for {method}");
        let Some(position) = state.expected.get_mut(request).and_then(VecDeque::pop_front) else {
            if journal.plan.as_ref().is_some_and(|plan| plan.is_orderly(&request.processor)) {
                journal.diverge(describe(&self.name, self.recorded, state.admitted, &received()));
            }
            state.unexpected = Some(received());
            self.describe_wait(journal, &state);
            return None;
        };
        if self.recorded[position as usize].1 != method {
            journal.diverge(describe(&self.name, self.recorded, position, &received()));
        }
        let has_come = (position != state.admitted).then(|| {
            let (sender, receiver) = oneshot::channel();
            state.held.insert(position, sender);
            self.describe_wait(journal, &state);
            receiver
        });
        Some(Turn { position, has_come })
    }

    /// Waits for the turn and for a permit, and returns the permit with the task and the checkers of the handler.
    pub(super) async fn replay_admission(
        &self,
        journal: &'static Journal,
        turn: Turn,
    ) -> (Arc<Task>, Checkers, Option<OwnedSemaphorePermit>) {
        if let Some(has_come) = turn.has_come {
            let _ = has_come.await;
        }
        let permit = self.permit().await;
        let mut state = lock(&self.state);
        state.admitted = turn.position + 1;
        journal.count_event();
        if let Some(successor) = state.held.remove(&(turn.position + 1)) {
            let _ = successor.send(());
        }
        self.describe_wait(journal, &state);
        let checkers = Expectations::of_admission(journal, &self.name, turn.position as usize).unwrap_or_default();
        (self.handler_task(journal, turn.position), checkers, permit)
    }

    /// A replayed handler has ended.
    pub(super) fn count_served(&self) {
        lock(&self.state).served += 1;
    }

    fn describe_wait(&self, journal: &Journal, state: &State) {
        let held =
            || state.held.keys().next().map(|&position| format!("request {}", self.recorded[position as usize].0));
        let received = state.unexpected.clone().or_else(held);
        let waits = received.is_some() || state.admitted < self.recorded.len() as u64;
        let wait =
            waits.then(|| describe(&self.name, self.recorded, state.admitted, received.as_deref().unwrap_or("none")));
        journal.describe_wait(&self.name, wait);
    }
}
