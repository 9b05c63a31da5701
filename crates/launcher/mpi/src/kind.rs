//! Decides how a job is replayed. Nothing else does, and no replay falls back to another kind.

use crate::{JobTrace, Obstacle};

/// How a job is replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// From the recorded inputs, without any effect outside.
    FromInputs,
    /// On the real MPI library, with real files and sockets.
    OnLibrary,
    /// Not at all, because it would run for real. What an earlier replay has left in the trace can be used.
    NotAllowed,
}

/// Why the flags do not fit the trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Another build is not bound to the recorded inputs.
    Rebuilt,
    /// The trace does not allow a real run.
    CannotRunAgain(Obstacle),
}

/// What the decision depends on, besides the flags.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    has_inputs: bool,
    /// What keeps a trace with inputs from a replay on the library.
    obstacle: Option<Obstacle>,
    /// The user wants to run another build, and there is one.
    is_rebuilt: bool,
}

impl Facts {
    /// `allows_rebuilt` stands for `--allow-rebuilt`.
    pub fn of(trace: &JobTrace, allows_rebuilt: bool) -> Self {
        let is_rebuilt = allows_rebuilt && !trace.has_same_programs();
        Self { has_inputs: trace.has_inputs(), obstacle: trace.obstacle_to_running_again(), is_rebuilt }
    }
}

/// The kind of replay, with or without `--run-again`.
///
/// # Errors
/// If the flags do not fit the trace.
pub fn decide(facts: Facts, run_again: bool) -> Result<Kind, Refusal> {
    match (facts.has_inputs, run_again, facts.obstacle) {
        (false, false, _) => Ok(Kind::NotAllowed),
        (false, true, _) | (true, true, None) => Ok(Kind::OnLibrary),
        (true, true, Some(obstacle)) => Err(Refusal::CannotRunAgain(obstacle)),
        (true, false, None) if facts.is_rebuilt => Err(Refusal::Rebuilt),
        (true, false, _) => Ok(Kind::FromInputs),
    }
}

#[cfg(test)]
mod tests {
    use super::{Facts, Kind, Obstacle, Refusal, decide};

    #[test]
    fn only_the_flag_leads_to_the_library() {
        let windows = Some(Obstacle::Windows);
        let cannot = Err(Refusal::CannotRunAgain(Obstacle::Windows));
        for (has_inputs, obstacle, is_rebuilt, without_flag, with_flag) in [
            (true, None, false, Ok(Kind::FromInputs), Ok(Kind::OnLibrary)),
            (true, None, true, Err(Refusal::Rebuilt), Ok(Kind::OnLibrary)),
            (true, windows, false, Ok(Kind::FromInputs), cannot),
            (true, windows, true, Ok(Kind::FromInputs), cannot),
            (false, Some(Obstacle::NoOrder), false, Ok(Kind::NotAllowed), Ok(Kind::OnLibrary)),
            (false, Some(Obstacle::NoOrder), true, Ok(Kind::NotAllowed), Ok(Kind::OnLibrary)),
        ] {
            let facts = Facts { has_inputs, obstacle, is_rebuilt };
            assert_eq!([decide(facts, false), decide(facts, true)], [without_flag, with_flag], "{facts:?}");
        }
    }
}
