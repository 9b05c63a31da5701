//! Compares recorded runs with a native one, where relive has interfered with the program.

use super::files::RunFiles;
use super::job::{Job, RunPlan};
use super::launchers::Launchers;
use super::trials::Stop;
use super::{Found, HuntError, HuntOptions, native};
use relive_processes::launch::signals::BlockedSignals;
use relive_session::record::Plan;

/// A refusal is taken for the cause of a failure if this many further seeds fail too. Many programs only probe for a
/// call such as `io_uring_setup`, and pass without it.
const FURTHER_SEEDS: u64 = 4;

/// Makes the runs for such a comparison.
pub(super) struct Control<'a> {
    pub(super) options: &'a HuntOptions<'a>,
    pub(super) launchers: &'a mut Launchers,
    pub(super) blocked: &'a BlockedSignals,
}

impl Control<'_> {
    fn passes_natively(&self) -> Result<bool, Stop> {
        Ok(native::run_program(self.options, None, self.blocked)?.is_some())
    }

    /// Fails if the `refusal` of a call explains `found`, before which no run has passed.
    pub(super) fn check_refusal(&mut self, found: &Found, refusal: String) -> Result<(), HuntError> {
        match self.fails_only_when_recorded(found) {
            Ok(true) => Err(HuntError::Refused(refusal)),
            // No error may lose the failure.
            Ok(false) | Err(_) => Ok(()),
        }
    }

    fn fails_only_when_recorded(&mut self, found: &Found) -> Result<bool, Stop> {
        if !self.passes_natively()? {
            return Ok(false);
        }
        for step in 1..=FURTHER_SEEDS {
            let plan = RunPlan {
                run: found.run,
                files: RunFiles(self.options.scratch.join("control")),
                seed: found.chaos.seed.wrapping_add(step),
                plan: Plan { clock_divisor: found.plan.clock_divisor, ..Plan::default() },
                timeout: self.options.timeout,
                script: &[],
                given: None,
                changes: None,
            };
            let mut job = Job::start(self.options, &plan, self.launchers, self.blocked)?;
            let failure = job.finish(self.options, self.launchers, self.blocked, None)?;
            job.remove_files();
            if failure.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fails if the program does not pass natively, although all runs have passed without their leak check.
    pub(super) fn check_leaks(&self) -> Result<(), Stop> {
        if self.passes_natively()? { Ok(()) } else { Err(HuntError::FailsWithLeakCheck.into()) }
    }
}
