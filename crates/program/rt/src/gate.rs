//! The gate: the API through which every interceptor records or replays an event.
//!
//! An event is one operation on a synchronisation object. `record` gives it a Lamport timestamp, and `replay` makes
//! the thread wait until the event's turn has come. [`event()`] does either, and is all that most new interceptors
//! need.

pub mod allocators;
pub mod boundary;
pub mod call_sites;
pub mod divergence;
pub mod event;
pub mod imposed;
pub mod kernel_clock;
pub mod objects;
pub mod observer;
pub mod operation;
pub mod record;
pub mod replay;
pub mod signals;
pub mod steering;
pub mod stream_memory;

pub use event::event;
