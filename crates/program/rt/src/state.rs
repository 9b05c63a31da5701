//! The lowest layer: the state of the process and its threads.
//!
//! It holds the mode, the control block that the launcher shares, the thread registry, the object clocks, the runtime's
//! memory and its log. Every other layer uses it, and it calls none of them.

pub mod allocator;
pub mod arena;
pub mod cell;
pub mod checked_memory;
pub mod control;
pub(crate) mod filters;
pub(crate) mod footprint;
pub(crate) mod fork_child;
pub(crate) mod invariant;
pub(crate) mod launcher_fds;
pub mod level;
pub(crate) mod lock_deps;
pub mod log;
pub mod object_clock;
pub mod opaque;
pub mod parent_link;
pub mod path;
pub(crate) mod program_memory;
pub(crate) mod protection_keys;
pub mod replay_options;
pub(crate) mod reserved_fds;
pub mod shared_identity;
pub mod shared_mappings;
pub mod signal_masks;
pub mod slow_path;
pub mod thread;
pub mod vfork_child;
pub(crate) mod yields;
