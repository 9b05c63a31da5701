//! Black-box tests of the trace format: a reader gets back what a writer stored, and no input makes the reader panic or
//! hang.

mod corpus;
mod damage;
mod derived;
mod files;
mod fuzzed;
mod golden;
mod golden_job;
mod job;
mod manifest;
mod model;
mod mpi_entries;
mod mpi_logs;
mod packed;
mod plan;
mod random;
mod records;
mod schema;
mod sources;
mod writer;
