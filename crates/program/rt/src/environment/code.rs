//! Applies the patches of `relive-patch` to the program's code, and handles the calls and faults that they cause.

pub mod atomics;
mod cancellation;
pub(crate) mod faults;
pub(crate) mod jit;
pub(crate) mod nondet_insns;
pub(crate) mod relocated;
pub(crate) mod syscall_sites;
