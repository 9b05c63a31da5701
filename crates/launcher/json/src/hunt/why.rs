//! What `--why` adds to the output of `relive hunt --json`.

use relive_hunt::report::{Trigger, Verdict};
use relive_timeline::FrameJson;
use relive_timeline::interleaving::Comparison;
use relive_why::json::{Answer, Link};
use schemars::JsonSchema;
use serde::Serialize;

/// What a failure needs.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Why {
    /// What it depends on.
    pub verdict: Verdict,
    /// For `does-not-repeat`, a sentence for each of the first inputs that differed.
    pub inputs: Vec<String>,
    /// The failing and the passing schedule, if they decide.
    pub schedule: Option<Schedule>,
    /// The keys of only programs, or only jobs.
    #[serde(flatten)]
    pub details: Details,
    /// The result of `relive why` for the failing run.
    pub cause: Option<Answer>,
    /// The number of reruns, with those for the recipe.
    pub runs: u64,
}

impl Why {
    /// An explanation without inputs, a schedule, a cause or runs.
    pub fn new(verdict: Verdict, details: Details) -> Self {
        Self { verdict, inputs: Vec::new(), schedule: None, details, cause: None, runs: 0 }
    }

    /// Whether a stall, a variation or an input has been shown to cause the failure.
    pub fn has_decider(&self) -> bool {
        matches!(self.details, Details::Program(OfProgram { decider: Some(_), .. }))
    }
}

/// The keys that depend on what was hunted.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum Details {
    /// A program.
    Program(OfProgram),
    /// An MPI job.
    Job {
        /// The match or completion that decides the failure.
        choice: Option<Box<Choice>>,
    },
}

/// The keys for a program that is no MPI job.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[schemars(inline)]
pub struct OfProgram {
    /// Whether the test has confirmed the cause.
    pub confirmed: bool,
    /// A phrase for another failure of a rerun.
    pub other_failure: Option<String>,
    /// The path of the recipe for `--again`.
    pub recipe: Option<String>,
    /// Present if the schedule decides. For `missing-fence`, it has the buffered stores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reorderings: Option<Vec<Reordering>>,
    /// Present if a stall, a variation or an input decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decider: Option<Decider>,
}

/// Two schedules, of which one fails.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Schedule {
    /// The number of preemptions of the failing run.
    pub preemptions: usize,
    /// Those of the hunt's own run.
    pub preemptions_before: usize,
    /// Whether each remaining preemption was removed on trial, and the failure with it.
    pub minimal: bool,
    /// The folder of the passing run's trace.
    pub passing_trace: String,
    /// The steps of both runs. Null for `missing-fence`, and if they could not be compared.
    pub steps: Option<Comparison>,
}

/// A store that was still buffered when its thread made later loads.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Reordering {
    /// The store.
    pub store: Link,
    /// The loads that overtook it.
    pub loads: Vec<Link>,
}

/// The stall, variation or input that causes a failure.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Decider {
    /// The folder of the passing run's trace.
    pub passing_trace: String,
    /// What the failing run has had.
    #[serde(flatten)]
    pub trigger: Trigger,
}

/// A choice of the MPI library.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Choice {
    /// What was chosen.
    pub kind: ChoiceKind,
    /// The call that has asked for it.
    pub call: MpiCall,
    /// What the failing run chose.
    pub failing: Chosen,
    /// What the passing run chose.
    pub passing: Chosen,
}

/// What the MPI library chooses.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChoiceKind {
    /// The message that a wildcard matches.
    Match,
    /// The request that completes.
    Completion,
}

/// The result of a choice in one run.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Chosen {
    /// The source's rank in the communicator, or the request's index.
    pub value: u32,
    /// The call that has sent the message, if that is known.
    pub send: Option<MpiCall>,
}

/// A call of an MPI function.
#[derive(Debug, Serialize, JsonSchema)]
pub struct MpiCall {
    /// The calling rank.
    pub rank: u32,
    /// The function, such as `MPI_Recv`.
    pub function: String,
    /// Where it was called, if that is known.
    pub place: Option<FrameJson>,
}
