//! Notes: what can happen to a task that the order of admissions does not determine.

use crate::Malformed;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

/// A gRPC status that the transport has produced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Its code; never 0.
    pub code: u64,
    /// Its message.
    pub message: String,
}

/// What the status of a failed call has besides its code and message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The number of the call.
    pub request: u64,
    /// The status's binary details.
    pub bytes: Vec<u8>,
    /// The names and values of its metadata, in their order.
    pub metadata: Vec<(String, Vec<u8>)>,
}

/// How far a future had progressed when it was dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Point {
    /// What its task had done through the library: calls begun and ended, bytes of replies, spawns, tests and values.
    pub steps: u64,
    /// How often it had been woken since the last step, for instance by timers.
    pub wakeups: u64,
}

/// Something non-deterministic that has happened to a task. Where a `status` is `None`, the task has dropped the call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comment of each variant explains its fields")]
pub enum Note {
    /// `nondet` has returned these bytes.
    Value(Vec<u8>),
    /// `test_spawn` on the task's child `spawn` has succeeded after `failures` failures.
    Tested { spawn: u64, failures: u64 },
    /// Call `request` has ended before an older one, after `position` other calls of the task had ended.
    Overtook { request: u64, position: u64 },
    /// Call `request` has failed before any reply came, when `sent` bytes of it had been sent.
    Failed { request: u64, sent: u64, status: Option<Status> },
    /// The reply to call `request` has broken off after `received` bytes.
    ReplyCut { request: u64, received: u64, status: Option<Status> },
    /// The request of this handler has broken off after `received` bytes; without a status, like a regular end.
    RequestCut { received: u64, status: Option<Status> },
    /// The task's `timeout` with this `number` has expired.
    TimedOut { number: u64, point: Point },
    /// This handler was cancelled. It had read `received` bytes, and its request's end if `has_read_all`. If it had
    /// begun its reply, `sent` is the number of bytes produced.
    Cancelled { point: Point, received: u64, has_read_all: bool, sent: Option<u64> },
    /// This handler has panicked.
    Panicked,
    /// The main task has dropped its `Processor`, which had completed `events` events by then. For a spawned task:
    /// the runtime has dropped it before its end, after `events` beginnings and ends of its calls.
    Finished { events: u64 },
    /// The task has locked a mutex that had been locked `version` times before. The attempt counts as call `request`.
    Locked { request: u64, version: u64 },
}

impl Note {
    /// The note's name in `relive dump`, and the names of the numbers in [`Note::parts`].
    pub fn names(&self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::Value(_) => ("value", &[]),
            Self::Tested { .. } => ("tested", &["spawn", "failures"]),
            Self::Overtook { .. } => ("overtook", &["request", "position"]),
            Self::Failed { .. } => ("failed", &["request", "sent", "code"]),
            Self::ReplyCut { .. } => ("reply-cut", &["request", "received", "code"]),
            Self::RequestCut { .. } => ("request-cut", &["received", "code"]),
            Self::TimedOut { .. } => ("timed-out", &["number", "steps", "wakeups"]),
            Self::Cancelled { .. } => ("cancelled", &["steps", "wakeups", "received", "read_all", "replying", "sent"]),
            Self::Panicked => ("panicked", &[]),
            Self::Finished { .. } => ("finished", &["events"]),
            Self::Locked { .. } => ("locked", &["request", "version"]),
        }
    }

    /// The note as a tag, numbers and bytes.
    pub fn parts(&self) -> (u64, Vec<u64>, &[u8]) {
        fn with_status(tag: u64, mut numbers: Vec<u64>, status: Option<&Status>) -> (u64, Vec<u64>, &[u8]) {
            numbers.push(status.map_or(0, |status| status.code));
            (tag, numbers, status.map_or(&[], |status| status.message.as_bytes()))
        }
        match *self {
            Self::Value(ref bytes) => (0, vec![], bytes),
            Self::Tested { spawn, failures } => (1, vec![spawn, failures], &[]),
            Self::Overtook { request, position } => (2, vec![request, position], &[]),
            Self::Failed { request, sent, ref status } => with_status(3, vec![request, sent], status.as_ref()),
            Self::ReplyCut { request, received, ref status } => {
                with_status(4, vec![request, received], status.as_ref())
            }
            Self::RequestCut { received, ref status } => with_status(5, vec![received], status.as_ref()),
            Self::TimedOut { number, point } => (6, vec![number, point.steps, point.wakeups], &[]),
            Self::Cancelled { point, received, has_read_all, sent } => {
                let reply = [sent.is_some().into(), sent.unwrap_or(0)];
                (7, [&[point.steps, point.wakeups, received, has_read_all.into()][..], &reply].concat(), &[])
            }
            Self::Panicked => (8, vec![], &[]),
            Self::Finished { events } => (9, vec![events], &[]),
            Self::Locked { request, version } => (10, vec![request, version], &[]),
        }
    }

    /// For the note with this tag: how many numbers it has, and whether it has bytes.
    pub(super) fn shape(tag: u64) -> Result<(u64, bool), Malformed> {
        let shapes = [
            (0, true),
            (2, false),
            (2, false),
            (3, true),
            (3, true),
            (2, true),
            (3, false),
            (6, false),
            (0, false),
            (1, false),
            (2, false),
        ];
        shapes.get(tag as usize).copied().ok_or(Malformed)
    }

    /// The inverse of [`Note::parts`].
    pub(super) fn from_parts(tag: u64, numbers: &[u64], bytes: &[u8]) -> Result<Self, Malformed> {
        let status = |code| (code != 0).then(|| Status { code, message: String::from_utf8_lossy(bytes).into_owned() });
        Ok(match (tag, numbers) {
            (0, []) => Self::Value(bytes.to_vec()),
            (1, &[spawn, failures]) => Self::Tested { spawn, failures },
            (2, &[request, position]) => Self::Overtook { request, position },
            (3, &[request, sent, code]) => Self::Failed { request, sent, status: status(code) },
            (4, &[request, received, code]) => Self::ReplyCut { request, received, status: status(code) },
            (5, &[received, code]) => Self::RequestCut { received, status: status(code) },
            (6, &[number, steps, wakeups]) => Self::TimedOut { number, point: Point { steps, wakeups } },
            (7, &[steps, wakeups, received, read_all, replying, sent]) => {
                let sent = (replying != 0).then_some(sent);
                Self::Cancelled { point: Point { steps, wakeups }, received, has_read_all: read_all != 0, sent }
            }
            (8, []) => Self::Panicked,
            (9, &[events]) => Self::Finished { events },
            (10, &[request, version]) => Self::Locked { request, version },
            _ => return Err(Malformed),
        })
    }
}
