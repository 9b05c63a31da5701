//! The options of `relive record --chaos`, which makes one run of the kind that `relive hunt` repeats.

use clap::Args;
use relive_hunt::Request;
use relive_session::record::{Chaos, Plan, random_seed};
use std::time::Duration;

/// The options for an adversarial schedule.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ChaosArgs {
    /// Switch threads at the moments that are likeliest to expose a bug; implies --level serial
    ///
    /// This is one run of `relive hunt`. If the program deadlocks, relive says so and kills it. In an MPI job it
    /// varies the timing, the matching and the buffering of messages instead, and records an order trace.
    #[arg(id = "chaos", long = "chaos", conflicts_with_all = ["learn", "learnt"])]
    pub(crate) is_on: bool,
    /// With --chaos, the seed that selects the strategy and its choices [default: random]
    #[arg(long, value_name = "S", requires = "chaos")]
    seed: Option<u64>,
    /// With --chaos, kill the program after this time
    #[arg(long, value_name = "TIME", value_parser = crate::flags::positive_time, requires = "chaos")]
    timeout: Option<Duration>,
    /// With --chaos, end some waits on condition variables and futexes without a wake-up
    #[arg(long, requires = "chaos")]
    spurious_wakeups: bool,
    /// Make the runs that a hunt asks for on the standard input
    #[arg(long = "for-hunt", hide = true, requires = "chaos")]
    pub(crate) is_for_hunt: bool,
    /// The folder with the matches that each rank must repeat; a hunt passes it to the ranks
    #[arg(long, hide = true, requires = "chaos")]
    choices: Option<std::ffi::OsString>,
    #[arg(skip)]
    hunt: Option<u32>,
    #[arg(skip)]
    plan: Plan,
}

impl ChaosArgs {
    pub(crate) fn has_seed(&self) -> bool {
        self.seed.is_some()
    }

    /// These options, with what a hunt has chosen for one run.
    pub(crate) fn for_run(&self, request: &Request) -> Self {
        Self {
            seed: Some(request.seed),
            timeout: Some(request.timeout),
            choices: request.plan.choices.clone(),
            hunt: Some(request.hunt),
            plan: request.plan.clone(),
            ..*self
        }
    }

    /// The parameters of the run, if it is to be adversarial.
    pub(crate) fn parameters(&self) -> Option<Chaos> {
        let probe = std::env::current_exe().ok();
        self.is_on.then(|| Chaos {
            seed: self.seed.unwrap_or_else(random_seed),
            timeout: self.timeout,
            wakes_spuriously: self.spurious_wakeups,
            probe: probe.map_or_default(|relive| vec![relive.into(), "locks".into(), "--for-hunt".into()]),
            hunt: self.hunt,
            plan: Plan { choices: self.choices.clone(), ..self.plan.clone() },
        })
    }
}
