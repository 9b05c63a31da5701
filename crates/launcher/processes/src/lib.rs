//! Facts about this machine, its programs and its processes. Only [`launch`] starts a program.
#![deny(unsafe_code)]

pub mod binary_id;
pub mod cpu_features;
pub mod cpuid;
pub mod draft;
pub mod file_limit;
pub mod isolation;
pub mod launch;
pub mod leftovers;
pub mod maps;
pub mod nested;
pub mod output_file;
pub mod own_output;
pub mod private_folder;
pub mod procfs;
pub mod program;
pub mod program_names;
pub mod redact;
pub mod resources;
pub mod restrictions;
pub mod sampler;
pub mod shell;
pub mod syscalls;

/// The variable that makes the CLI print what the launcher logs. Never log the program's arguments, environment or data.
pub const ENV_LOG: &str = "RELIVE_LOG";
pub mod wrapper;
