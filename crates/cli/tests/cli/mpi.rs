//! Tests MPI jobs under Open MPI and MPICH: default and order traces, failures, replay of a single rank, and bad input.

mod across_ranks;
mod applications;
mod atomics;
mod bad_input;
mod causes;
mod deadlocks;
mod debugging;
mod default_trace;
mod failures;
mod heap;
mod hunting;
mod hybrid;
mod launching;
mod outputs;
mod pending_buffers;
mod replays;
mod single_rank;
mod surroundings;
mod verdicts;
