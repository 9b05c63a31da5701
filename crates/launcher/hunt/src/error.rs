//! Why a hunt ends without a verdict about the program.

use super::NoTest;
use std::io;

/// Why a hunt could not go on.
#[derive(Debug, thiserror::Error)]
pub enum HuntError {
    /// A process or a file of a run could not be created.
    #[error("start a run: {0}")]
    Start(#[from] io::Error),
    /// The system does not allow `--isolate`.
    #[error("hunt with --isolate: {0}")]
    Isolation(#[from] relive_processes::isolation::IsolationError),
    /// The command is a test runner that has run no test.
    #[error("hunt: {0}")]
    NoTest(NoTest),
    /// Under `--again`, this tool has failed before the test started.
    #[error("hunt again: {0} failed before the recipe's program started; run the command without relive to see why")]
    NotStarted(String),
    /// A run has passed, but a part of it ran without the scheduler, and a failure there would not have replayed.
    #[error("hunt: run {run} passed, but was recorded only in part: {why}")]
    Partial {
        /// The number of the run.
        run: u64,
        /// What the runtime has said, or else what to do.
        why: String,
    },
    /// A program that the command starts can't be recorded, for this reason.
    #[error("hunt: {0}; build it without")]
    NotRecordable(String),
    /// A run has failed while relive itself was in trouble.
    #[error("hunt: run {run} failed, but relive may have caused that: {why}")]
    OwnTrouble {
        /// The number of the run.
        run: u64,
        /// The trouble.
        why: String,
    },
    /// The program passes natively, but fails in each recorded run, in which relive has refused it this call.
    #[error("hunt: the program passes without relive, and fails whenever relive records it: {0}")]
    Refused(String),
    /// The race analysis has claimed a verdict, but its result cannot be read.
    #[error("read the race analysis of run {run}: {cause}")]
    Findings {
        /// The number of the run.
        run: u64,
        /// What is wrong with the result.
        cause: serde_json::Error,
    },
    /// `relive record` made no complete trace.
    #[error("{message}")]
    Record {
        /// Its exit status.
        status: u8,
        /// What it said.
        message: String,
    },
}
