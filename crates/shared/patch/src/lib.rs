//! Patches x86-64 code in the running process, so that the runtime sees instructions that no interceptor covers.
//!
//! There is one module for each kind of patch: [`syscalls`], [`nondet`] (`rdtsc`, `cpuid`, `rdrand`), [`atomics`],
//! [`breakpoint`], [`allocator`] and [`vdso`]. They share [`rewrite`], which makes room for a jump and records the bytes
//! that are taken, and [`analysis`], which finds instructions and function bounds. The crate knows nothing of recording:
//! its caller supplies the handlers.
#![cfg_attr(not(test), no_std)]

pub mod allocator;
pub mod analysis;
pub mod atomics;
pub mod breakpoint;
pub mod handover;
pub mod nondet;
pub mod old_rules;
pub mod rewrite;
mod storage;
pub mod syscalls;
pub mod vdso;
