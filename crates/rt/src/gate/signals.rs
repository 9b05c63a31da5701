//! Asynchronous signals as events: deferred while recording, and delivered at the recorded point in a replay.

pub(crate) mod async_replay;
pub mod deferred;
pub mod positioned;
pub(crate) mod replay;
mod siginfo;
mod snapshot;
