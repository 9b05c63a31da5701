//! What the runtime needs from the kernel and the processor, without libc. The crate knows nothing of recording.
//!
//! Each module uses only those after it in this list.
//!
//! - [`interpose`]: trampolines and the runtime stack.
//! - [`image`]: ELF images, symbol look-up and the fixed address map.
//! - [`sync`]: locks and wake-ups on futexes.
//! - [`linux`]: system calls, signals, `/proc` and the kernel's constants.
//! - [`abi`]: the TLS slot, `jmp_buf`, `memcpy` and `cpuid`.
#![cfg_attr(not(any(test, loom)), no_std)]

#[cfg(not(loom))]
pub mod abi;
#[cfg(not(loom))]
pub mod image;
#[cfg(not(loom))]
pub mod interpose;
#[cfg(not(loom))]
pub mod linux;
pub mod sync;
