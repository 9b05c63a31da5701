//! The analyses of a trace. Each is a function over a [`Replayer`](relive_session::replay::Replayer).
#![forbid(unsafe_code)]

pub mod core_dump;
pub mod logical;
pub mod races;
pub mod timeline;
