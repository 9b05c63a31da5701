//! Describes synchronisation objects and lock operations for the event log. Nothing happens unless a replay writes one.

use crate::real::Object as Pointer;
use crate::sharing;
use relive_order::Kind;
use relive_rt::tools::event_log::{self, Object, Op, flag};

/// Whether an operation waits for as long as it takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    Forever,
    /// It is a try, or has a timeout.
    MayFail,
}

impl Wait {
    pub(crate) const fn flags(self) -> u64 {
        match self {
            Self::Forever => 0,
            Self::MayFail => flag::MAY_FAIL,
        }
    }
}

/// The object at `address`, given its own process-shared flag.
pub(crate) fn object(address: Pointer, is_shared: bool) -> Object {
    let key = is_shared.then(|| sharing::identity(address.addr())).flatten();
    Object { address: address.addr() as u64, key: key.unwrap_or(0) }
}

/// Logs an event of a stdio stream's lock, which is recursive.
#[inline]
pub(crate) fn stream_event(kind: Kind, stream: Pointer, pc: usize) {
    let op = if kind == Kind::StreamLock { Op::StreamLock } else { Op::Unlock };
    event_log::complete(op, pc, || (object(stream, false), flag::REENTRANT));
}
