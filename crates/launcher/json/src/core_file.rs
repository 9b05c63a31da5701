//! The output of `relive core --json`.

use schemars::JsonSchema;
use serde::Serialize;

/// The core file that was written.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CoreFile {
    /// Its path.
    pub core: String,
    /// The path of the program with which to open it.
    pub program: String,
    /// The number of the process.
    pub process: u32,
    /// The position at which the process was.
    pub position: String,
    /// The number of its threads.
    pub threads: usize,
    /// The command that opens the file in gdb.
    pub debug_command: String,
}
