//! Opens the session's files, falling back on a descriptor from the launcher (`SCM_RIGHTS`).
//!
//! The fallback is needed when the process has changed its user ID or sees the trace on a read-only mount.
//! [`crate::state::reserved_fds`] does not cover this case, because a new image has no open descriptors yet.

use super::control;
use relive_sys::linux::constants::neg_errno::EACCES;
use relive_sys::linux::fd_passing::request_fd;
use relive_sys::linux::syscall;
use relive_trace::fd_passing::{FdRequest, launcher_of, name};

pub(crate) const EROFS: isize = -30;

/// Opens a session file by path, or gets it from the launcher on `EACCES` or `EROFS`. Returns what [`syscall::open`]
/// returns.
pub(crate) fn open(path: &[u8], flags: u32, wanted: FdRequest) -> isize {
    or_from_launcher(syscall::open(path, flags), || request(wanted))
}

/// Like [`open`] for the control block, in a process that knows only the block's path.
pub(crate) fn open_control(path: &[u8]) -> isize {
    let from_launcher = || launcher_of(path).and_then(|launcher| ask_of(launcher, &FdRequest::Control.to_bytes()));
    or_from_launcher(syscall::open(path, syscall::O_RDWR), from_launcher)
}

/// Requests a descriptor for a session file from the launcher.
pub(crate) fn request(wanted: FdRequest) -> Option<u32> {
    ask(&wanted.to_bytes())
}

/// Like [`request`], for a request that is encoded already.
pub(crate) fn ask(request: &[u8]) -> Option<u32> {
    ask_of(control::control_block().launcher, request)
}

fn ask_of(launcher: u32, request: &[u8]) -> Option<u32> {
    if control::is_launcher_stalled() { None } else { request_fd(&name(launcher), launcher, request) }
}

fn or_from_launcher(opened: isize, from_launcher: impl FnOnce() -> Option<u32>) -> isize {
    if matches!(opened, EACCES | EROFS) { from_launcher().map_or(opened, |fd| fd as isize) } else { opened }
}
