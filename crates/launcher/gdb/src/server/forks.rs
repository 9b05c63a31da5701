//! Tells gdb about the children of the debugged process, for `catch fork` and `catch vfork`.
//!
//! gdb takes its breakpoints out of each new child, and detaches from it. The server never debugs a child, so this module
//! answers those requests by itself.

use super::packets::ERROR;
use gdbstub::common::{Signal, Tid};
use gdbstub::stub::MultiThreadStopReason as StopReason;

const FEATURES: &str = ";fork-events+;vfork-events+";

/// What gdb knows about children.
#[derive(Debug, Default)]
pub(super) struct Forks {
    /// The client has asked for these events.
    are_reported: bool,
    /// It has a catchpoint, and wants them in runs backwards too.
    pub(super) are_caught_backwards: bool,
    /// The child from which it has not detached yet.
    child: Option<Tid>,
    /// Its requests are about that child.
    is_in_child: bool,
    /// The thread whose `vfork` it believes to be in progress.
    vforking: Option<Tid>,
}

impl Forks {
    pub(super) fn features(&self) -> &'static str {
        if self.are_reported { FEATURES } else { "" }
    }

    /// Whether the coming run halts at forks.
    pub(super) fn are_wanted(&self, is_reverse: bool) -> bool {
        self.are_reported && (!is_reverse || self.are_caught_backwards)
    }

    pub(super) fn forget(&mut self) {
        (self.child, self.is_in_child, self.vforking) = (None, false, None);
    }

    /// The thread whose `vfork` is to be reported as done. gdb inserts no breakpoints until then.
    pub(super) fn take_vfork(&mut self) -> Option<Tid> {
        self.vforking.take()
    }

    /// Whether the client that has just left wanted to go on with a child.
    pub(super) fn is_child_followed(&self) -> bool {
        self.child.is_some()
    }

    /// Splits `stop` into a reply that `gdbstub` can write, and the field to add to it.
    pub(super) fn report(&mut self, stop: StopReason<u64>) -> (StopReason<u64>, Option<String>) {
        let (tid, event) = match stop {
            StopReason::Fork { cur_tid, new_tid } => {
                self.child = Some(new_tid);
                (cur_tid, format!("fork:p{new_tid:x}.{new_tid:x};"))
            }
            StopReason::VFork { cur_tid, new_tid } => {
                (self.child, self.vforking) = (Some(new_tid), Some(cur_tid));
                (cur_tid, format!("vfork:p{new_tid:x}.{new_tid:x};"))
            }
            StopReason::VForkDone(tid) => (tid, "vforkdone:;".to_owned()),
            _ => return (stop, None),
        };
        (StopReason::SignalWithThread { tid, signal: Signal::SIGTRAP }, Some(event))
    }

    /// The reply to the packet with this body, if it is about a child.
    pub(super) fn answer(&mut self, body: &str) -> Option<&'static [u8]> {
        if let Some(features) = body.strip_prefix("qSupported:") {
            let has = |wanted| features.split(';').any(|feature| feature == wanted);
            // lldb has no catchpoints, and would show the user a stop. Only it lists these architectures.
            let is_lldb = features.contains("xmlRegisters=i386,arm,mips");
            self.are_reported = has("multiprocess+") && has("fork-events+") && has("vfork-events+") && !is_lldb;
        }
        let is_child = |id: &str| {
            let pid = id.split('.').next().and_then(|pid| usize::from_str_radix(pid, 16).ok());
            pid.is_some_and(|pid| pid > 1)
        };
        if let Some(thread) = body.strip_prefix("Hg") {
            self.is_in_child = thread.strip_prefix('p').is_some_and(is_child);
            return self.is_in_child.then_some(b"OK");
        }
        if body.strip_prefix("D;").or(body.strip_prefix("vKill;")).is_some_and(is_child) {
            (self.child, self.is_in_child) = (None, false);
            return Some(b"OK");
        }
        match body.as_bytes() {
            [b'z' | b'Z', ..] if self.is_in_child => Some(b"OK"),
            [b'G' | b'P' | b'M' | b'X', ..] if self.is_in_child => Some(ERROR),
            _ => None,
        }
    }
}
