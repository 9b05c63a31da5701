//! Checks whether a program that is about to be executed will load the runtime, and reports it if not.

use super::environment::{Strings, find};
use core::ffi::{CStr, c_char};
use relive_patch::nondet::is_loader;
use relive_rt::Mode;
use relive_rt::environment::files::proc_exe;
use relive_rt::environment::process::exec;
use relive_rt::state::parent_link::value_of;
use relive_rt::state::path::join;
use relive_rt::state::{control, log};
use relive_sys::linux::constants::X_OK;
use relive_sys::linux::syscall;

/// Reports the program at `path` if it will run unrecorded because it is statically linked or set-uid.
///
/// # Safety
/// `path` must be null or a C string.
pub(crate) unsafe fn check(path: *const c_char) {
    // A replay of a recorded environment skips such a program and reports that itself.
    let is_left_out = control::has_environment() && control::process_mode() == Mode::Replay;
    if path.is_null() || is_left_out {
        return;
    }
    // SAFETY: guaranteed by the caller.
    let path = unsafe { CStr::from_ptr(path) };
    if let Some(why) = unrecordable(path) {
        let name = path.to_str().unwrap_or("(name is not UTF-8)");
        log::unrecorded(format_args!("{name} is not recorded: {why}"));
    }
}

/// Like [`check`], for a name that is searched for in `PATH` unless it contains a slash.
///
/// # Safety
/// `name` must be null or a C string, and `environment` null or an environment array.
#[inline(never)] // Keeps the large buffer off the stack of every caller that starts a program.
pub(crate) unsafe fn check_searched(name: *const c_char, environment: Strings) {
    if name.is_null() {
        return;
    }
    // SAFETY: guaranteed by the caller.
    let (file, path) = unsafe { (CStr::from_ptr(name), find(environment, PATH)) };
    let path = path.and_then(|entry| value_of(entry, PATH)).map_or(&b"/bin:/usr/bin"[..], CStr::to_bytes);
    let bytes = file.to_bytes();
    if bytes.contains(&b'/') {
        // SAFETY: guaranteed by the caller.
        return unsafe { check(name) };
    }
    let mut buffer = [0u8; 4096];
    for folder in path.split(|&byte| byte == b':') {
        // An empty entry means the current directory.
        let folder = if folder.is_empty() { b"." } else { folder };
        let candidate = join(&mut buffer, [folder, b"/", bytes]);
        if let Some(candidate) = candidate.filter(|candidate| is_executable(candidate)) {
            // SAFETY: `candidate` is a local C string.
            return unsafe { check(candidate.as_ptr()) };
        }
    }
}

fn is_executable(path: &CStr) -> bool {
    // SAFETY: `path` is a C string.
    unsafe { syscall::syscall6(syscall::number::ACCESS, path.as_ptr().addr(), X_OK, 0, 0, 0, 0) == 0 }
}

const PATH: &str = "PATH";

fn unrecordable(path: &CStr) -> Option<&'static str> {
    let mut head = [0u8; 2048];
    let file = proc_exe::resolve_proc_exe(path).unwrap_or(path);
    let fd = syscall::open(file.to_bytes_with_nul(), 0);
    if fd < 0 {
        return None;
    }
    let got = syscall::read(fd as u32, &mut head);
    let stat = syscall::file_stat(fd as u32);
    syscall::close(fd as u32);
    if stat.is_some_and(|stat| stat.changes_user()) {
        return Some("it is set-uid or set-gid, where preloading is switched off");
    }
    let head = &head[..usize::try_from(got).unwrap_or(0)];
    match interpreter(head) {
        // The dynamic linker honours `LD_PRELOAD` when run directly. Other static programs are reported at the system
        // call, which also knows the interpreters of scripts.
        Some(false) if is_loader(file.to_bytes()) || exec::records_attempts() => None,
        Some(false) => Some("it is statically linked; the order of its threads can't be interposed"),
        _ => None,
    }
}

/// Whether an ELF file asks for a dynamic linker; `None` for anything that is not a 64-bit ELF file.
fn interpreter(head: &[u8]) -> Option<bool> {
    const PT_INTERP: u32 = 3;
    let field = |at: usize, bytes: usize| head.get(at..at + bytes);
    if field(0, 5)? != b"\x7fELF\x02" {
        return None;
    }
    let offset = u64::from_le_bytes(field(32, 8)?.try_into().ok()?) as usize;
    let size = u16::from_le_bytes(field(54, 2)?.try_into().ok()?) as usize;
    let count = u16::from_le_bytes(field(56, 2)?.try_into().ok()?) as usize;
    for i in 0..count {
        let kind = u32::from_le_bytes(field(offset + i * size, 4)?.try_into().ok()?);
        if kind == PT_INTERP {
            return Some(true);
        }
    }
    Some(false)
}
