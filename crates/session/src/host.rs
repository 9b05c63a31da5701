//! Facts about this machine, its programs and its processes. Nothing here starts a program.

pub mod binary_id;
pub mod cpu_features;
pub(crate) mod cpuid;
pub mod file_limit;
pub(crate) mod maps;
pub mod nested;
pub mod private_folder;
pub mod procfs;
pub mod program;
pub mod restrictions;
pub mod shell;
