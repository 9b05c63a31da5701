//! What a manifest says about a rank of an MPI job.

use serde::{Deserialize, Serialize};

/// One rank of an MPI job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rank {
    /// Its number, by the launcher's environment.
    pub rank: u32,
    /// The number of ranks.
    pub size: u32,
    /// The same in all ranks of one run of the job; empty if the launcher does not identify its jobs.
    pub job: String,
    /// This self-contained trace was derived from an order trace.
    pub derived: bool,
    /// The rank was asked to terminate, as an MPI launcher does when another rank has failed.
    pub terminated: bool,
    /// The trace has the inputs, and also what an order trace has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_order: bool,
    /// The processors that the rank had, if its trace holds the order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processors: Option<Processors>,
}

/// What a program can find out about the number of its processors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Processors {
    /// Those in its affinity mask.
    pub allowed: Vec<u32>,
    /// How many the host had online.
    pub online: u32,
    /// How many it had configured.
    pub configured: u32,
}
