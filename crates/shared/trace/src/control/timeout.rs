//! Counts the waits inside the program that ended by a timeout. `docs/internals/timeouts.md` has the rules.

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

macro_rules! timeouts {
    ($($name:ident: $awaited:literal,)*) => {
        /// A wait whose expiry may change a recording, a replay or an analysis.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Timeout {
            $(#[doc = concat!("The wait for ", $awaited, ".")] $name,)*
        }

        impl Timeout {
            /// All timeouts.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// What was awaited, as the end of "the wait for …".
            pub const fn awaited(self) -> &'static str {
                match self {
                    $(Self::$name => $awaited,)*
                }
            }
        }
    };
}

timeouts! {
    DebugInformation: "the launcher's list of atomic accesses",
    OutputLock: "another thread's write to the output",
    LastWrites: "the last writes of a dying process",
    FatalSignal: "another thread to end the process",
    LinkMap: "the list of libraries to stop changing",
    Creation: "the turn of a thread creation",
    CatchUp: "other threads to catch up after a timed wait",
    Settling: "threads to block after a timed wait",
    Sleeper: "a thread to take its next event after a timed wait",
    SignalPoint: "the analysis of where a signal arrived",
    EarlierOutput: "an earlier write to the output",
    Crash: "other threads before a crash",
    NonFatalReport: "the report of an earlier difference",
    EventsBeforeSignal: "the remaining events of a dying process",
    LastAccesses: "the threads of an exiting process to stop touching new memory",
    Detector: "threads to leave the race detector",
    Spin: "a stuck thread to run its loop",
    ChildResults: "a killed child to write its races",
    Loop: "a thread of an exiting process to leave its loop",
    OutputHashes: "the hashes of a rank's output to be stored",
    Stop: "another process to stop",
}

impl Timeout {
    /// Whether the race detector has missed accesses if this wait has expired.
    pub const fn cuts_analysis(self) -> bool {
        matches!(
            self,
            Self::EventsBeforeSignal
                | Self::LastAccesses
                | Self::Loop
                | Self::Detector
                | Self::Spin
                | Self::ChildResults
        )
    }
}

/// How often each timeout has expired in a session.
#[derive(Debug)]
#[repr(C)]
pub struct Expiries([AtomicU32; Timeout::ALL.len()]);

impl Expiries {
    /// Counts one expiry.
    pub fn count(&self, timeout: Timeout) {
        self.0[timeout as usize].fetch_add(1, Relaxed);
    }

    /// The timeouts that have expired, with their counts.
    pub fn all(&self) -> impl Iterator<Item = (Timeout, u32)> {
        Timeout::ALL
            .iter()
            .map(|&timeout| (timeout, self.0[timeout as usize].load(Relaxed)))
            .filter(|&(_, count)| count > 0)
    }
}
