//! The timeline of a replay, and all that relive says about it.
//!
//! A replay waits where the program did not, so its own clock is of little use. Its event log has instead how long each
//! thread ran between two events. [`Timeline::build`] adds which event had to wait for which, as in Instant Replay's
//! history graph, and a [`Schedule`] gives each event the earliest time that this graph allows. The result is the
//! recorded execution on a machine with a processor for each thread.
//!
//! Reading order: `model`, `build`, `schedule`, and then any of [`locks`], [`critical_path`], [`export`] and [`page`].
//!
//! This crate starts no replay, and it prints nothing.
#![forbid(unsafe_code)]

mod build;
pub mod critical_path;
pub mod export;
mod holds;
pub mod interleaving;
mod json;
pub mod locks;
pub mod messages;
mod model;
mod names;
pub mod page;
mod paged;
mod schedule;
mod slices;
pub mod source;
mod text;

pub use build::{BuildError, EVENTS_MAX};
pub use json::{FrameJson, frame_json};
pub use model::Timeline;
pub use names::shown_frames;
pub use schedule::{Scales, Schedule};
pub use text::{printable, share};
