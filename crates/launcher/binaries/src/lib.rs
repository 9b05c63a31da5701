//! What the launcher learns from reading programs and libraries: their instructions and their debug information.
#![forbid(unsafe_code)]

pub mod doctor;
pub mod liveness;
pub mod ordered_accesses;
