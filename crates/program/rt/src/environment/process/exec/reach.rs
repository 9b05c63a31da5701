//! Checks whether a new image can be recorded: the process must be able to execute the stage-0 loader, and the dynamic
//! loader must preload the runtime. Either can fail after a process has changed its user.

use crate::state::launcher_fds;
use core::ffi::CStr;
use relive_patch::syscalls::program_call::program_syscall;
use relive_sys::image::sanitizer::{LEAK_CHECK_OBSTACLE, Sanitizer};
use relive_sys::linux::constants::neg_errno::EACCES;
use relive_sys::linux::constants::{AT_EMPTY_PATH, X_OK};
use relive_sys::linux::spare_fds;
use relive_sys::linux::syscall::number::{ACCESS, EXECVE, EXECVEAT, GETRESGID, GETRESUID};
use relive_sys::linux::syscall::{self, syscall6};
use relive_sys::linux::tight_limit::TightLimit;
use relive_trace::fd_passing::FdRequest;

const R_OK: usize = 4;
/// The prefix of the name that the kernel gives a file executed by descriptor. That descriptor is closed by now.
const BY_DESCRIPTOR: &[u8] = b"/dev/fd/";

/// How this process can execute the stage-0 loader.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stage0<'a> {
    Named(&'a CStr),
    /// Through a descriptor that the launcher passed.
    Descriptor(u32),
}

/// Why an image that this process starts can't be recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Real and effective ids differ, so the kernel sets `AT_SECURE` and the dynamic loader preloads nothing.
    Secure,
    /// The user with this id cannot open relive's files.
    OutOfReach(u32),
    /// A Go program makes system calls on 2 KiB stacks with only 800 bytes kept free, too little for the runtime or a
    /// signal frame.
    Go,
    /// A static program has no dynamic loader to preload the runtime. Its children could be recorded, but replay could
    /// reach them only by running this program, which would repeat its external effects.
    Static,
    /// Neither `/proc` nor a socket leads to the launcher from the process's namespaces.
    Sandbox,
    /// The process that starts it has no data file, so a replay could not reach it.
    ParentLost,
    /// Its sanitizer needs the addresses at which relive keeps its own memory.
    Sanitizer(Sanitizer),
    /// It is part of a test, and a recording would skip its sanitizer's leak check.
    LeakCheck,
    /// It inherits a seccomp filter, and the starter cannot load it. The kernel would apply the filter to the runtime.
    Filter,
    /// It is part of a test, and might fail for this limit only when recorded.
    Limit(TightLimit),
}

impl core::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Secure => f.write_str("real and effective user or group differ, so preloading is switched off"),
            Self::Static => f.write_str("it is statically linked; --level syscall records it"),
            Self::Sandbox => f.write_str(
                "the recorder has exited, or a sandbox hides it; run relive inside the sandbox, or turn that off",
            ),
            Self::ParentLost => f.write_str("the process that starts it is not recorded"),
            Self::Go => {
                f.write_str("it is a Go program, whose stacks are too small for this level; --level syscall records it")
            }
            Self::Sanitizer(sanitizer) => {
                write!(f, "it is built with {}, which has no room for what records it", sanitizer.name())
            }
            Self::Filter => f.write_str("it inherits a seccomp filter, and only the kernel can load it"),
            Self::LeakCheck => f.write_str(LEAK_CHECK_OBSTACLE),
            Self::Limit(limit) => limit.fmt(f),
            Self::OutOfReach(user) => write!(f, "user {user} can't open the recorder's files"),
        }
    }
}

/// Finds the stage-0 loader ahead of the `execve`, so that an image that cannot be recorded is not started as a
/// recorded one.
pub(super) fn find_stage0<'a>(named: &'a CStr, control: Option<&CStr>) -> Result<Stage0<'a>, Obstacle> {
    let user = unprivileged_user()?;
    let open =
        |path: &CStr| u32::try_from(launcher_fds::open_control(path.to_bytes_with_nul())).map(syscall::close).is_ok();
    let reaches = |path: &CStr| open(path) || spare_fds::run(|| open(path)) == Some(true);
    if access(X_OK, named) != EACCES && !control.is_none_or(reaches) {
        return Err(Obstacle::Sandbox);
    }
    // The path is also missing after a `chroot`. But paths lead to other files there than in replay, which uses the
    // machine's root.
    match stage0_by_path(named).filter(|_| access(X_OK, named) != EACCES) {
        Some(stage0) => Ok(stage0),
        None => launcher_fds::request(FdRequest::Starter).map(Stage0::Descriptor).ok_or(Obstacle::OutOfReach(user)),
    }
}

/// Checks that the dynamic loader could preload the library `named`, for an `execve` without the stage-0 loader.
///
/// # Errors
/// The reason why it could not.
pub fn check_preload(named: &CStr) -> Result<(), Obstacle> {
    if crate::stream::chunk::is_lost() {
        return Err(Obstacle::ParentLost);
    }
    let user = unprivileged_user()?;
    if access(R_OK, named) == 0 { Ok(()) } else { Err(Obstacle::OutOfReach(user)) }
}

/// The user id, provided that real and effective ids are equal, so that the kernel will not set `AT_SECURE`.
fn unprivileged_user() -> Result<u32, Obstacle> {
    let (user, group) = (identity(GETRESUID), identity(GETRESGID));
    if user[0] == user[1] && group[0] == group[1] { Ok(user[0]) } else { Err(Obstacle::Secure) }
}

/// The stage-0 loader by its path, unless it was executed by descriptor and has none.
pub(super) fn stage0_by_path(named: &CStr) -> Option<Stage0<'_>> {
    (!named.to_bytes().starts_with(BY_DESCRIPTOR)).then_some(Stage0::Named(named))
}

impl Stage0<'_> {
    /// Executes the stage-0 loader. Returns only on failure.
    ///
    /// # Safety
    /// `list` and `environment` must be valid as `argv` and `envp` of `execve`.
    pub(super) unsafe fn execute(self, list: usize, environment: usize) -> isize {
        // SAFETY: guaranteed by the caller; the paths are NUL-terminated.
        unsafe {
            match self {
                Self::Named(path) => program_syscall(EXECVE, &[path.as_ptr().addr(), list, environment, 0, 0, 0]),
                Self::Descriptor(fd) => {
                    let given = [fd as usize, c"".as_ptr().addr(), list, environment, AT_EMPTY_PATH, 0];
                    let result = program_syscall(EXECVEAT, &given);
                    syscall::close(fd);
                    result
                }
            }
        }
    }
}

/// The real, effective and saved id from `getresuid` or `getresgid`.
fn identity(number: usize) -> [u32; 3] {
    let mut ids = [0u32; 3];
    let [real, effective, saved] = &mut ids;
    let [real, effective, saved] = [real, effective, saved].map(|id| core::ptr::from_mut(id).addr());
    // SAFETY: the three pointers refer to local words.
    unsafe { syscall6(number, real, effective, saved, 0, 0, 0) };
    ids
}

/// Calls `access`. That checks the real user, which equals the effective user here.
fn access(what: usize, path: &CStr) -> isize {
    // SAFETY: the string is NUL-terminated.
    unsafe { syscall6(ACCESS, path.as_ptr().addr(), what, 0, 0, 0, 0) }
}

#[cfg(test)]
mod tests {
    use super::{BY_DESCRIPTOR, Stage0, access, check_preload, stage0_by_path};
    use relive_sys::linux::constants::X_OK;
    use relive_sys::linux::constants::neg_errno::EACCES;

    #[test]
    fn a_stage0_loader_passed_by_descriptor_has_no_path() {
        assert!(matches!(stage0_by_path(c"/a/start"), Some(Stage0::Named(path)) if path == c"/a/start"));
        assert!(stage0_by_path(c"/dev/fd/7").is_none() && BY_DESCRIPTOR.len() == 8);
        assert_eq!([c"/bin/true", c"/etc/passwd", c"/nowhere"].map(|path| access(X_OK, path)), [0, EACCES, -2]);
        assert!(check_preload(c"/bin/true").is_ok() && check_preload(c"/nowhere").is_err());
    }
}
