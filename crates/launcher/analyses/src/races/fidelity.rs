//! Whether the values in a replay of a parallel trace are those of its recording.
//!
//! A replay repeats the order of synchronisation, and compares only what the program writes out. So its memory is that of the
//! recording only if no two accesses race (`RecPlay`, section 3). A race may change each later branch, and through that any value.

use super::RaceAnalysis;
use relive_race_reports::raw::Certainty;
use relive_race_reports::text::headline;
use relive_race_reports::{Report, Verdict};
use relive_trace::manifest::Level;
use serde::{Deserialize, Serialize};

/// What a race analysis says about the values in a replay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fidelity {
    /// They are those of the recording.
    Exact,
    /// The run has a race, which this line describes.
    Race(String),
    /// The same for accesses that may be atomic.
    PossibleRace(String),
    /// Threads share atomic variables, and the level of the trace does not order them.
    UnorderedAtomics,
    /// Plain instructions at these places access atomic variables, and the recording has not known to order them.
    UnorderedAccesses(String),
    /// The analysis has found no race, but has not seen the whole run.
    Incomplete,
}

impl Fidelity {
    /// Judges the analysis of a trace of `level`. A suppressed race changes values like any other.
    pub fn of(analysis: &RaceAnalysis, report: &Report, level: Level) -> Self {
        let certain = report.races.iter().find(|race| race.certainty != Certainty::PossibleAtomic);
        let has_atomics = report.atomic_pairs > 0 || !analysis.watched.variables.is_empty();
        match (certain, report.races.first()) {
            (Some(race), _) => Self::Race(headline(race)),
            (None, Some(race)) => Self::PossibleRace(headline(race)),
            _ if report.verdict() != Verdict::Clean => Self::Incomplete,
            _ if has_atomics && level != Level::Atomics => Self::UnorderedAtomics,
            _ => analysis.unordered.clone().map_or(Self::Exact, Self::UnorderedAccesses),
        }
    }

    /// Why values may differ from the recording, as a clause.
    pub fn doubt(&self) -> Option<String> {
        Some(match self {
            Self::Exact => return None,
            Self::Race(race) => format!("the run has this {race}"),
            Self::PossibleRace(race) => format!("the run may have this {race}"),
            Self::UnorderedAtomics => {
                "its threads share atomic variables, which the sync level does not order".to_owned()
            }
            Self::UnorderedAccesses(places) => {
                format!("its threads share an atomic variable, and {}", unordered_at(places))
            }
            Self::Incomplete => "the search for data races could not cover the whole run".to_owned(),
        })
    }
}

pub(super) fn unordered_at(places: &str) -> String {
    format!("the recording does not order the plain accesses at {places}")
}

/// What to do if a trace has no verdict yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Check {
    /// Run the detector.
    #[default]
    Run,
    /// Doubt all values.
    Skip,
}

impl Check {
    /// [`Self::Run`], unless it `is_skipped`.
    pub fn unless(is_skipped: bool) -> Self {
        if is_skipped { Self::Skip } else { Self::Run }
    }
}
