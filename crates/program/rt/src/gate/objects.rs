//! Synchronisation objects whose events need more state than one object clock.

pub mod barrier;
pub mod once;
