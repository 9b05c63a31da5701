//! Patches atomic read-modify-write instructions (those with a `lock` prefix, and `xchg` with memory), so that the
//! runtime can order them at the `atomics` level.
//!
//! As in [`crate::nondet`], the instruction becomes a jump to a nearby stub. The stub runs the instruction between two
//! calls into the runtime:
//!
//! ```text
//! f0 0f c1 07   lock xadd [rdi], eax   e9 …  jmp stub    stub:   call enter, below the red zone
//! 85 c0         test eax, eax          c0                        lock xadd [rdi], eax
//!                                                                call leave
//!                                                                test eax, eax
//!                                                                jmp back
//! ```
//!
//! Both calls preserve all registers and flags. Most atomic instructions are long enough for the five-byte jump. A
//! shorter one whose neighbours cannot be relocated becomes `ud2`, and the `SIGILL` handler sends the thread to the
//! stub ([`stub_for_trap`]).
//!
//! Signal handling treats a thread in a stub as being inside the runtime, because between the calls the instruction has
//! been ordered but may not have run yet.

mod access;
mod calls;
pub mod effects;
pub mod encoding;
pub mod fast_path;
pub mod hops;
mod lock;
pub mod neighbour;
mod routines;
mod sites;
pub mod spins;
mod stubs;
#[cfg(test)]
mod tests;

pub use access::{Access, Operand};
pub use encoding::{decode_sites, encode_sites};
pub use lock::AtomicInsnLock;
pub use routines::{Hooks, QuickHandler};
pub use sites::{Site, at, drop_unsafe_windows, each_atomic, find, find_counter_reads, join};
pub use stubs::{
    code, copy_of, forget, instruction_pc, is_ordered, only_reads, operand, original, patch_sites, spins, stub_for_trap,
};

/// Which instructions become `ud2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traps {
    /// None, because no handler is installed. An instruction that cannot become a jump stays as it is.
    Never,
    /// Those that cannot become jumps.
    IfNeeded,
    /// All, because a debugger may put breakpoints into the bytes of a jump.
    Always,
}

/// How many instructions were patched, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PatchCounts {
    /// Replaced by jumps.
    pub jumps: usize,
    /// Replaced by `ud2`.
    pub traps: usize,
    /// Left unpatched because a debugger's breakpoint is there.
    pub breakpoints: usize,
}
