//! The documented part of the output of `relive races --format json`.
//!
//! Parsing checks the format itself: a missing field or one of the wrong type is an error that gives its position in
//! the text.

use serde::Deserialize;
use serde_json::Value;

/// The top-level object.
#[derive(Debug, Deserialize)]
pub(crate) struct Report {
    pub(crate) races: Vec<Race>,
    /// What the detector could not observe. The field is present even if it is empty.
    pub(crate) unobserved: Vec<Unobserved>,
    /// Where the replay diverged from the recording.
    #[serde(default)]
    diverged: Value,
    /// Whether the whole recording was analysed.
    #[serde(default = "yes")]
    pub(crate) complete: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Unobserved {
    pub(crate) what: String,
    pub(crate) count: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Race {
    #[serde(rename = "id")]
    _id: Value,
    pub(crate) certainty: Certainty,
    pub(crate) kind: RaceKind,
    #[serde(rename = "address")]
    _address: Value,
    pub(crate) size: u64,
    #[serde(rename = "object")]
    _object: Value,
    pub(crate) count: u64,
    pub(crate) accesses: [Access; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Certainty {
    Certain,
    /// After the first race.
    AfterFirst,
    PossibleAtomic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RaceKind {
    DataRace,
    RaceWithFree,
    UseAfterFree,
    ForeignUnlock,
    DestroyedLocked,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Access {
    pub(crate) thread: String,
    pub(crate) kind: AccessKind,
    pub(crate) size: u64,
    #[serde(rename = "value")]
    _value: Value,
    #[serde(rename = "event")]
    _event: u64,
    pub(crate) stack: Vec<Frame>,
    #[serde(rename = "locks")]
    _locks: Vec<Value>,
    #[serde(rename = "created_at")]
    _created_at: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum AccessKind {
    Read,
    Write,
    AtomicRead,
    AtomicWrite,
    Free,
    Synchronise,
    Lock,
    Unlock,
    Destroy,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Frame {
    pub(crate) function: Option<String>,
    pub(crate) file: Option<String>,
    pub(crate) line: Option<u32>,
    #[serde(rename = "module")]
    _module: Option<String>,
    #[serde(rename = "offset")]
    _offset: Value,
}

const fn yes() -> bool {
    true
}

/// The report's wording for bytes that only the detection pass found racing.
const REFUTED: &str = "nobody raced in the second";

impl Race {
    /// One thread can destroy the mutex that it holds, and can run two OpenMP tasks that race.
    fn may_be_of_one_thread(&self) -> bool {
        let is_of_openmp = |frame: &Frame| frame.function.as_deref().is_some_and(|name| name.contains("omp_"));
        self.kind == RaceKind::DestroyedLocked
            || self.accesses.iter().flat_map(|access| &access.stack).any(is_of_openmp)
    }
}

impl Report {
    /// Checks that the identification pass confirms the detection pass. Both use the same order unless atomics are
    /// involved, and in that case the report does not mention a difference.
    pub(crate) fn agrees_with_itself(&self) -> Result<(), String> {
        let refuted = self.unobserved.iter().find(|one| one.what.contains(REFUTED));
        refuted.map_or(Ok(()), |one| Err(format!("{} racing bytes were not confirmed in the second pass", one.count)))
    }

    /// Parses and validates a report. A report that does not cover the whole recording is an error, unless
    /// `may_be_partial` is set.
    pub(crate) fn parse(text: &[u8], may_be_partial: bool) -> Result<Report, String> {
        let report: Report = serde_json::from_slice(text).map_err(|error| format!("the report: {error}"))?;
        let diverged = !report.diverged.is_null();
        if diverged && report.complete {
            return Err("the replay diverged, but the report claims to be complete".to_owned());
        }
        if diverged && !may_be_partial {
            return Err(format!("the replay diverged: {}", report.diverged));
        }
        if !report.complete && !may_be_partial {
            return Err("the report is incomplete".to_owned());
        }
        for (index, race) in report.races.iter().enumerate() {
            let fault = if race.count == 0 {
                "its count is 0"
            } else if race.size == 0 || race.accesses.iter().any(|access| access.size == 0) {
                "it has no bytes"
            } else if race.accesses[0].thread == race.accesses[1].thread && !race.may_be_of_one_thread() {
                "both sides are the same thread"
            } else if race.accesses.iter().any(|access| access.stack.is_empty()) {
                "a side has no stack"
            } else {
                continue;
            };
            return Err(format!("race {index} of the report: {fault}"));
        }
        Ok(report)
    }
}
