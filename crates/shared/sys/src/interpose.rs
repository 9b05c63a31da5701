//! The mechanics of interposing a libc function: trampolines, the runtime stack and the look-up of the real symbol.

pub mod hide_segments;
pub mod runtime_stack;
pub mod stubs;
pub mod trampoline;
mod vfork;
pub mod wrappers;
