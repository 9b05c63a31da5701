//! Details of the x86-64 ABI that the runtime depends on: the TLS slot, `jmp_buf`, `memcpy` and `cpuid`.

pub mod caller_frame;
pub mod cpuid;
pub mod jmp_buf;
mod mem_functions;
pub mod personality;
pub mod tls;
pub mod valgrind;
pub mod xmm_save;
