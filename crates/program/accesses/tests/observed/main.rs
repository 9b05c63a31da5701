//! Integration tests of the access instrumentation: run code under the tool, and compare the log with an oracle or with
//! the instruction manual.
//!
//! All subjects are modules of one binary because they share the helpers in `observe`. The `process` and `program`
//! modules come from the translator's tests.

#[path = "../../../dbi/tests/translated/process.rs"]
#[allow(dead_code)] // The translator's tests use more of it.
mod process;
#[path = "../../../dbi/tests/translated/program.rs"]
#[allow(dead_code)]
mod program;

mod calls;
mod fixed;
mod functions;
mod instructions;
mod observe;
mod oracle;
mod random;
mod segments;
mod signals;
mod vectors;
mod watching;
