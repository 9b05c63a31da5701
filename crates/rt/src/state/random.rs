//! The scheduler's random number generator, for the choices of `--chaos` in an MPI job.

pub(crate) use relive_strategy::random::{STEP, output};
