//! The types of the `--json` outputs that the binary puts together. The other outputs have theirs in the crates that
//! make them.
//!
//! The doc comments are the descriptions in the schemas under `docs`, which `crates/cli/tests/cli/json_schemas.rs`
//! generates. A released key must stay.
#![forbid(unsafe_code)]

pub mod core_file;
pub mod doctor;
pub mod hunt;
pub mod ls;
pub mod ps;
pub mod stats;
