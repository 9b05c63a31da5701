//! What a replayed processor needs to know from the tapes of all processors.

use crate::check::Expectations;
use crate::{headers, lock};
use relive_tape::rpc::{self, Details, Note, Point, Record, RequestId, TaskId};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Mutex;
use tonic::Status;

/// The tape of one processor. relive has checked that its records decode.
pub(crate) struct Recording {
    pub(crate) name: String,
    pub(crate) records: &'static [u8],
    pub(crate) events: u64,
    pub(crate) has_exited: bool,
}

#[derive(Default)]
pub(crate) struct Plan {
    /// The number of events in the recording.
    pub(crate) events: u64,
    /// The number of events when the main task dropped the `Processor`, if it did.
    pub(crate) finished_at: Option<u64>,
    /// For each entry point, the requests that it admitted, with their methods.
    pub(crate) admissions: HashMap<String, Vec<(RequestId, String)>>,
    /// For each request of this processor that was admitted anywhere, the admitting processor.
    pub(crate) admitted_by: HashMap<RequestId, String>,
    /// For each reply of this processor that broke off, how many bytes the caller had received.
    pub(crate) cut_replies: HashMap<RequestId, u64>,
    pub(crate) checksums: Expectations,
    /// The tape has the note of [`paced_mark`].
    pub(crate) is_paced: bool,
    /// The processors whose tasks were all dropped before they exited, so that each of their calls has a recorded end.
    orderly: HashSet<String>,
    notes: Mutex<HashMap<TaskId, Notes>>,
}

/// The task of a note which says that the tape's points count the steps of [`crate::paced`]. No real task has this
/// identifier, and a note is a record that every released relive can read.
pub(crate) fn paced_mark() -> TaskId {
    TaskId { entry: rpc::MAIN.to_owned(), path: vec![1] }
}

/// Where a request or reply broke off. Without a status, it was dropped.
#[derive(Clone)]
pub(crate) struct Cut {
    pub(crate) bytes: u64,
    pub(crate) status: Option<Status>,
}

/// Where a handler was cancelled; see [`Note::Cancelled`].
#[derive(Clone, Copy)]
pub(crate) struct Cancellation {
    pub(crate) point: Point,
    pub(crate) received: u64,
    pub(crate) has_read_all: bool,
    pub(crate) sent: Option<u64>,
}

/// The notes of one task, by the number of the call, spawn or timeout that they concern.
#[derive(Default)]
pub(crate) struct Notes {
    pub(crate) values: VecDeque<Vec<u8>>,
    pub(crate) test_failures: BTreeMap<u64, u64>,
    /// The position of each call that ended before an older one, and all those positions.
    pub(crate) overtook: BTreeMap<u64, u64>,
    pub(crate) taken_positions: BTreeSet<u64>,
    pub(crate) failed: BTreeMap<u64, Cut>,
    pub(crate) cut_replies: BTreeMap<u64, Cut>,
    pub(crate) timed_out: BTreeMap<u64, Point>,
    pub(crate) cut_request: Option<Cut>,
    pub(crate) cancellation: Option<Cancellation>,
    pub(crate) has_panicked: bool,
    /// For a spawned task that did not end: the number of beginnings and ends of its calls.
    pub(crate) dropped_after: Option<u64>,
    /// The version of the mutex for each attempt to lock one that succeeded.
    pub(crate) versions: BTreeMap<u64, u64>,
    details: BTreeMap<u64, Details>,
}

impl Notes {
    fn add(&mut self, note: Note) {
        let mut cut = |request: Option<u64>, bytes, status: Option<rpc::Status>| {
            let details = request.and_then(|request| self.details.remove(&request));
            Cut { bytes, status: status.map(|status| headers::restore(&status, details.as_ref())) }
        };
        match note {
            Note::Value(bytes) => self.values.push_back(bytes),
            Note::Tested { spawn, failures } => _ = self.test_failures.insert(spawn, failures),
            Note::Overtook { request, position } => {
                self.overtook.insert(request, position);
                self.taken_positions.insert(position);
            }
            Note::Failed { request, sent, status } => _ = self.failed.insert(request, cut(Some(request), sent, status)),
            Note::ReplyCut { request, received, status } => {
                self.cut_replies.insert(request, cut(Some(request), received, status));
            }
            Note::RequestCut { received, status } => self.cut_request = Some(cut(None, received, status)),
            Note::TimedOut { number, point } => _ = self.timed_out.insert(number, point),
            Note::Cancelled { point, received, has_read_all, sent } => {
                self.cancellation = Some(Cancellation { point, received, has_read_all, sent });
            }
            Note::Panicked => self.has_panicked = true,
            Note::Locked { request, version } => _ = self.versions.insert(request, version),
            Note::Finished { events } => self.dropped_after = Some(events),
        }
    }
}

impl Plan {
    /// The plan of the processor with this name. If `is_checked`, it has the checksums of the messages too.
    pub(crate) fn new(name: &str, recordings: &[Recording], is_checked: bool) -> Self {
        let mut plan = Self::default();
        let mut cuts = HashMap::new();
        for recording in recordings {
            let is_own = recording.name == name;
            plan.events += if is_own { recording.events } else { 0 };
            for record in rpc::decode(recording.records).flatten() {
                if is_own && is_checked {
                    plan.checksums.add(&record);
                }
                match record {
                    Record::Admitted { entry, method, request } => {
                        if request.processor == name {
                            plan.admitted_by.insert(request.clone(), recording.name.clone());
                        }
                        if is_own {
                            plan.admissions.entry(entry).or_default().push((request, method));
                        }
                    }
                    Record::Note(task, Note::Finished { events }) if task.path.len() == 1 => {
                        plan.orderly.extend(recording.has_exited.then(|| recording.name.clone()));
                        plan.finished_at = plan.finished_at.or(is_own.then_some(events));
                    }
                    Record::Note(task, _) if task == paced_mark() => plan.is_paced |= is_own,
                    Record::Note(task, note) => {
                        if let Note::ReplyCut { request: number, received, .. } = note {
                            cuts.insert(
                                RequestId { processor: recording.name.clone(), task: task.clone(), number },
                                received,
                            );
                        }
                        if is_own {
                            lock(&plan.notes).entry(task).or_default().add(note);
                        }
                    }
                    Record::Details(task, details) => {
                        if is_own {
                            lock(&plan.notes).entry(task).or_default().details.insert(details.request, details);
                        }
                    }
                    Record::Unrecorded(_) | Record::Peer(_) | Record::Answered { .. } | Record::Check(_) => {}
                }
            }
        }
        plan.cut_replies =
            plan.admissions.values().flatten().filter_map(|(request, _)| cuts.remove_entry(request)).collect();
        plan
    }

    /// Whether the recording holds the end of every call of this processor. If not, it crashed, was killed or called
    /// `exit`, and its replay may run past the end of its tape.
    pub(crate) fn is_orderly(&self, processor: &str) -> bool {
        self.orderly.contains(processor)
    }

    pub(crate) fn take_notes(&self, task: &TaskId) -> Notes {
        lock(&self.notes).remove(task).unwrap_or_default()
    }
}
