//! The kernel's interface without libc: system calls, signals and `/proc`.

pub mod action;
pub mod clock;
pub mod confinement;
pub mod constants;
pub mod copy_file;
pub mod decimal;
pub mod fd_passing;
pub mod identity;
pub mod int80;
pub mod maps;
pub mod procfs;
pub mod seccomp;
pub mod signal;
pub mod spare_fds;
pub mod spawn_signals;
pub mod syscall;
pub mod syscall_dispatch;
pub mod thread_copy;
pub mod tight_limit;
pub mod time_slice;
