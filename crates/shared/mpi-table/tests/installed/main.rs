//! Compares the table and the constants with the installed MPI implementations.
//!
//! Debian's Open MPI and MPICH are always checked. `RELIVE_LONG=1` adds Open MPI 5, MPICH 5 and the standard ABI from
//! `target/mpi`. No test calls `MPI_Init`.

#[macro_use]
extern crate relive_testing;

mod constants;
mod exports;
mod implementation;
mod prototypes;

main!();
