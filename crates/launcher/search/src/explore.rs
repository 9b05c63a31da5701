//! The loop of a search: tries the frontier's choices one by one. An [`Oracle`] makes the attempts.

use super::failure::Failure;
use super::frontier::{Choice, Frontier, Holds};

/// After this many attempts without progress, dense races end the search.
const DENSE_ATTEMPTS: u64 = 8;

/// Replays a process, or a model of one.
pub(super) trait Oracle {
    /// Why the oracle ends the search.
    type End;

    /// Makes an attempt with `holds`, the newest of which lies at about the clock value `near`. Returns `None` if it agrees
    /// with the recording.
    fn attempt(&mut self, holds: &Holds, near: u64) -> Result<Option<Failure>, Self::End>;

    /// The last attempt, which had `holds`, is the best one so far.
    fn keep(&mut self, holds: Holds);

    /// Is called after each failed attempt. After the `is_last` one, nothing is left to try.
    fn after_failure(&mut self, is_last: bool) -> Result<(), Self::End>;
}

/// How the attempts have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Explored {
    /// The holds with which the search began agree with the recording.
    SolvedBefore,
    Solved,
    Dense,
    Exhausted,
}

/// Tries `first_holds`, and then whatever the failures propose.
pub(super) fn explore<O: Oracle>(first_holds: Holds, oracle: &mut O) -> Result<Explored, O::End> {
    let mut frontier = Frontier::new(first_holds.clone());
    let mut next: Option<(Option<Choice>, Holds)> = Some((None, first_holds));
    let mut without_progress = 0;
    while let Some((choice, holds)) = next {
        let Some(failure) = oracle.attempt(&holds, choice.map_or(0, |it| it.proposal.clock))? else {
            oracle.keep(holds);
            return Ok(if choice.is_some() { Explored::Solved } else { Explored::SolvedBefore });
        };
        let is_best = frontier.add(choice, &failure);
        let newest = choice.map(|it| it.proposal.hold);
        log::debug!(
            "an attempt with {} holds fails at {:?}; best: {is_best}; newest: {newest:x?}",
            holds.len(),
            failure.place()
        );
        if is_best {
            oracle.keep(holds);
            without_progress = 0;
        } else {
            without_progress += 1;
            if failure.is_dense && without_progress >= DENSE_ATTEMPTS {
                return Ok(Explored::Dense);
            }
        }
        next = frontier.next().map(|(choice, holds)| (Some(choice), holds));
        oracle.after_failure(next.is_none())?;
    }
    Ok(Explored::Exhausted)
}

#[cfg(test)]
mod tests;
