//! Race reports: their data model, suppressions, and output as text, JSON or SARIF 2.1.0.
//!
//! A replayed process writes its results as 64-bit words ([`wire`]), which decode to a report with bare addresses
//! ([`raw`]). [`Report::new`] unwinds the stacks ([`locate`]), names them through [`relive_debuginfo`], groups races
//! with the same source locations, and hides those that match [`suppressions`]. The report is then formatted as
//! [`text`], JSON or SARIF.
//! [`classify`] says which instructions are atomic, from the binary and its sources.
//!
//! This crate does not know how races are detected, and it prints nothing.
#![forbid(unsafe_code)]

pub mod annotations;
pub mod classify;
pub mod fingerprint;
#[cfg(test)]
mod fixture;
pub mod images;
mod json;
pub mod locate;
pub mod raw;
pub mod report;
pub mod rule_file;
pub mod sarif;
pub mod suppressions;
pub mod text;
pub mod wire;

pub use annotations::Annotations;
pub use json::Document;
pub use report::{Options, Report, Verdict};
pub use suppressions::Suppressions;
pub use text::Style;
