//! System calls that synchronise threads or processes, and are therefore events as well as inputs.

pub(crate) mod futex;
pub mod io;
pub mod ordered_lock;
pub mod sysv_ipc;
pub(crate) mod timed_waits;
