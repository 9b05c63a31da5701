//! Confines a program that the starter does not load. The starter does that itself, which saves the launcher a `fork`.
#![allow(unsafe_code)]

use relive_sys::linux::confinement::{self, Closing};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Makes the child of `command` enter the confinement with this `description`, which must stay open until it is spawned.
pub fn enter_before_exec(command: &mut Command, description: BorrowedFd<'_>) {
    let description = description.as_raw_fd().cast_unsigned();
    let failed = |negated: isize| io::Error::from_raw_os_error(-negated as i32);
    // SAFETY: the child has one thread and only makes system calls. Its descriptors stay open until it executes the program.
    unsafe { command.pre_exec(move || confinement::enter(description, Closing::OnExec).map_err(failed)) };
}
