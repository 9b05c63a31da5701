//! The records of a processor tape (Fagot and Chassin de Kergommeaux, 1995, section 3).
//!
//! The tape holds the order in which each entry point admitted requests. Everything that this order does not determine
//! is a [`Note`]. A run without failures, concurrent calls or non-deterministic primitives has only the final note,
//! [`Note::Finished`].

mod check;
mod codec;
mod note;

pub use check::{Check, Prefix, Total};
pub use codec::{Encoder, decode};
pub use note::{Details, Note, Point, Status};

use crate::Malformed;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

/// The name that stands for the entry point of a processor's main task.
pub const MAIN: &str = "main";

/// A sequential task of a processor: the paper's light-weight process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TaskId {
    /// The entry point that started it or its ancestor, or [`MAIN`].
    pub entry: String,
    /// The handler's position in the history of the entry point, from 1 on, or 0 for the main task. For a spawned task,
    /// the numbers that lead from the handler to it follow.
    pub path: Vec<u64>,
}

/// The identifier of a request. It depends only on the history of the task that emits it.
///
/// As text it is `processor/entry point/path/number`, with dots between the numbers of the path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RequestId {
    /// The caller's processor.
    pub processor: String,
    /// The calling task.
    pub task: TaskId,
    /// How many requests that task has emitted before.
    pub number: u64,
}

/// One record of a processor tape.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An entry point has admitted a request.
    Admitted {
        /// The entry point.
        entry: String,
        /// The gRPC path: `/package.Service/Method`.
        method: String,
        /// The request.
        request: RequestId,
    },
    /// The processor has served a request without an identifier at this method, or a task without a history has used
    /// this primitive.
    Unrecorded(String),
    /// The processor has had its first reply from the processor with this name.
    Peer(String),
    /// Something non-deterministic has happened to a task.
    Note(TaskId, Note),
    /// A server without the layer has begun its reply to a call of this processor.
    Answered {
        /// The gRPC path.
        method: String,
        /// The call.
        request: RequestId,
    },
    /// Checksums of messages.
    Check(Check),
    /// The rest of the status with which a call of this task fails. It precedes the note on that failure.
    Details(TaskId, Details),
}

impl fmt::Display for TaskId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.entry)?;
        let separators = core::iter::once('/').chain(core::iter::repeat('.'));
        separators.zip(&self.path).try_for_each(|(separator, number)| write!(out, "{separator}{number}"))
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}/{}", self.processor, self.task, self.number)
    }
}

impl FromStr for RequestId {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let number = |digits: &str| digits.parse().ok().filter(|_| !digits.starts_with('+')).ok_or(Malformed);
        let mut parts = text.split('/');
        let [Some(processor), Some(entry), Some(path), Some(last), None] = core::array::from_fn(|_| parts.next())
        else {
            return Err(Malformed);
        };
        if !crate::is_valid_name(processor) || !is_valid_entry(entry) {
            return Err(Malformed);
        }
        let task = TaskId { entry: entry.into(), path: path.split('.').map(number).collect::<Result<_, _>>()? };
        Ok(Self { processor: processor.into(), task, number: number(last)? })
    }
}

/// Whether `name` may name an entry point. Every gRPC service name may.
pub fn is_valid_entry(name: &str) -> bool {
    (1..=200).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
