//! The output of `relive doctor --json`.

use relive_binaries::doctor::{Check, ProgramReport};
use schemars::JsonSchema;
use serde::Serialize;

/// Whether recording works on this machine, and for a program.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Report {
    /// No check of the machine is `broken`, and no verdict on the program is `fatal`.
    pub recordable: bool,
    /// The checks of the machine.
    pub host: Vec<Check>,
    /// Null if no program was named.
    pub program: Option<ProgramReport>,
}
