//! MPI jobs. Each rank runs under a relive process of its own, which the MPI launcher starts in place of the program.
//!
//! - [`Member`]: whether this process is a rank, according to the MPI launcher's environment variables.
//! - [`Launcher`]: the command line of `mpirun`, with the programs replaced by relive.
//! - [`JobTrace`]: the traces of all ranks, and which rank failed first.
//! - [`Board`]: the status files that the relive processes of a replay share.
//! - [`Spool`]: the files through which replaying ranks pass the payloads that their traces lack.
//!
//! The crate `session` records and replays one rank.
#![forbid(unsafe_code)]

mod board;
mod error;
pub mod files;
mod keeper;
pub mod kind;
mod launcher;
mod member;
mod nested;
pub mod processors;
mod spool;
mod trace;

pub use board::Board;
pub use board::{Activity, Stage, Status};
pub use error::JobError;
pub use keeper::{Keeper, printed_by_rank};
pub use launcher::{Launcher, Output, Ran, find_program, has_started_launcher};
pub use member::{Linked, Member, linked};
pub use member::{environment_for_replay, without_memory_hooks};
pub use nested::{create_job_folder, job_command, jobs_of};
pub use spool::Spool;
pub use trace::{Calls, JobTrace, Obstacle, create_rank_folder, derived_folder, keep_unfinished};
pub use trace::{DERIVING, abort_of, function_name};

/// The empty file that marks a trace which was derived under `--allow-other-data`.
pub const UNCHECKED: &str = "unchecked";
