//! The options of `relive record --chaos`, which makes one run of the kind that `relive hunt` repeats.

use clap::Args;
use relive_session::record::{Chaos, random_seed};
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
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration, requires = "chaos")]
    timeout: Option<Duration>,
    /// How many scheduling points the earlier runs of a hunt had
    #[arg(long, hide = true, default_value = "0")]
    expected_points: u64,
    /// The address of an instruction that raced in an earlier run of a hunt
    #[arg(long, hide = true)]
    preempt_at: Vec<u64>,
}

impl ChaosArgs {
    pub(crate) fn has_seed(&self) -> bool {
        self.seed.is_some()
    }

    /// The parameters of the run, if it is to be adversarial.
    pub(crate) fn parameters(&self) -> Option<Chaos> {
        self.is_on.then(|| Chaos {
            seed: self.seed.unwrap_or_else(random_seed),
            expected_points: self.expected_points,
            accesses: self.preempt_at.clone(),
            timeout: self.timeout,
        })
    }
}
