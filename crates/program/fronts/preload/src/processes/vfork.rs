//! The interceptor of `vfork`; `vfork` explains how the child is recorded.
//!
//! It falls back to `fork` in replays of traces of format 14, which were recorded that way, and where the calling
//! thread is not recorded.

use super::{call, forked};
use crate::real::set_errno;
use core::ffi::c_int;
use relive_rt::environment::process::vfork;
use relive_rt::environment::seccomp::enforcement;
use relive_sys::linux::syscall::number::VFORK;
use relive_sys::{front, vfork_front};

vfork_front!(vfork, before, after, as_fork);
vfork_front!(__vfork, before, after, as_fork);
front!(private as_fork(), "rdi", fork_instead);

unsafe extern "C" fn fork_instead(return_address: usize) -> c_int {
    if let Some(result) = enforcement::denied_result(VFORK, &[0; 6]) {
        return as_libc(result as c_int);
    }
    // SAFETY: a program that keeps the contract of `vfork` keeps that of `fork`.
    forked(return_address, || unsafe { call::fork() })
}

extern "C" fn before() -> bool {
    vfork::before_vfork()
}

extern "C" fn after(result: isize) -> c_int {
    if result == 0 {
        vfork::child_started();
        return 0;
    }
    as_libc(vfork::parent_resumed(result).unwrap_or(result) as c_int)
}

fn as_libc(seen: c_int) -> c_int {
    if seen < 0 {
        set_errno(-seen);
    }
    seen.max(-1)
}
