//! The options of `relive record --chaos`, which makes one run of the kind that `relive hunt` repeats.

use clap::Args;
use relive_session::record::{Chaos, Steering, random_seed};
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
    /// With --chaos, end some waits on condition variables and futexes without a wake-up
    #[arg(long, requires = "chaos")]
    spurious_wakeups: bool,
    /// How many scheduling points the earlier runs of a hunt had
    #[arg(long, hide = true, default_value = "0")]
    expected_points: u64,
    /// The same for the processes whose arguments have one hash, as HASH:POINTS
    #[arg(long, hide = true, value_parser = parse_points)]
    process_points: Vec<(u8, u64)>,
    /// The address of an instruction that raced in an earlier run of a hunt
    #[arg(long, hide = true)]
    preempt_at: Vec<u64>,
    /// For how long a thread sleeps before that instruction
    #[arg(long, hide = true, value_parser = humantime::parse_duration)]
    delay: Option<Duration>,
    /// How many arrivals there pass first
    #[arg(long, hide = true, default_value = "0")]
    delay_after: u32,
    /// The seed of the schedule alone
    #[arg(long, hide = true)]
    schedule_seed: Option<u64>,
    /// The file in which the run logs its turns for `hunt --why`
    #[arg(long, hide = true)]
    script: Option<String>,
    /// Follow the script in that file
    #[arg(long, hide = true, requires = "script")]
    follow_script: bool,
}

fn parse_points(text: &str) -> Result<(u8, u64), std::num::ParseIntError> {
    let (slot, points) = text.split_once(':').unwrap_or_default();
    Ok((slot.parse()?, points.parse()?))
}

impl ChaosArgs {
    pub(crate) fn has_seed(&self) -> bool {
        self.seed.is_some()
    }

    /// The parameters of the run, if it is to be adversarial.
    pub(crate) fn parameters(&self) -> Option<Chaos> {
        self.is_on.then(|| Chaos {
            seed: self.seed.unwrap_or_else(random_seed),
            expected_points: (0..=u8::MAX)
                .map(|slot| (slot, self.expected_points))
                .chain(self.process_points.clone())
                .collect(),
            accesses: self.preempt_at.clone(),
            timeout: self.timeout,
            wakes_spuriously: self.spurious_wakeups,
            script: self.script.clone(),
            steering: match self.delay {
                Some(time) => Steering::Delay { passing: self.delay_after, time },
                None if self.follow_script => Steering::Script,
                None => self.schedule_seed.map_or(Steering::Seed, Steering::OtherSeed),
            },
        })
    }
}
