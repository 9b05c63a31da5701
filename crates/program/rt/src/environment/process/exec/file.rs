//! Resolves the file of an `execve`, and decides whether the stage-0 loader can run it.
//!
//! The checks mirror the kernel's rules for `execve`.

use super::scratch::{Scratch, read_text, text};
use crate::environment::files::proc_exe;
use crate::state::control::{self, Mode};
use crate::state::path::join;
use relive_patch::nondet::is_loader;
use relive_sys::image::elf::{Elf, is_go, script};
use relive_sys::image::sanitizer::Sanitizer;
use relive_sys::linux::constants::neg_errno::{EAGAIN, EINVAL, ENOSYS, EPERM};
use relive_sys::linux::constants::{self, AT_EMPTY_PATH, PATH_MAX, X_OK};
use relive_sys::linux::copy_file::{Content, save_file};
use relive_sys::linux::syscall::number::{EXECVE, EXECVEAT, FACCESSAT, FCNTL, FGETXATTR};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::flag;

const AT_FDCWD: u32 = constants::AT_FDCWD as u32;

/// Fills in the paths for the stage-0 loader. Returns `None` if the call should go to the kernel unchanged. Sets
/// `sanitizer` to that of the program.
pub(super) fn find(
    number: usize,
    arguments: &[usize; 6],
    scratch: &mut Scratch,
    sanitizer: &mut Option<Sanitizer>,
) -> Option<()> {
    let (folder, path, flags) =
        if number == EXECVE { (AT_FDCWD, arguments[0], 0) } else { (arguments[0] as u32, arguments[1], arguments[4]) };
    read_text(path, &mut scratch.path)?;
    let given = text(&scratch.path).to_bytes();
    if flags & !AT_EMPTY_PATH != 0 || (given.is_empty() && flags == 0) {
        return None;
    }
    if folder == AT_FDCWD || given.starts_with(b"/") {
        scratch.name = scratch.path;
    } else {
        let number = decimal(folder);
        let digits = text(&number).to_bytes();
        let slash: &[u8] = if given.is_empty() { b"" } else { b"/" };
        join(&mut scratch.name, [b"/dev/fd/", digits, slash, given])?;
        let head = scratch.path;
        join(&mut scratch.path, [b"/proc/self/fd/", digits, slash, text(&head).to_bytes()])?;
    }
    if control::mode() == Mode::Replay {
        // The trace names the file, and this machine may not have it.
        return Some(());
    }
    if let Some(file) = proc_exe::resolve_proc_exe(text(&scratch.path)) {
        join(&mut scratch.path, [file.to_bytes()])?;
    }
    // The absolute path must lead to the same file, which is not the case for a file without a name.
    let fd = open(&scratch.path)?;
    let identity = syscall::file_identity(fd);
    let length = syscall::path_of(fd, &mut scratch.file).map(<[u8]>::len);
    scratch.file[length.unwrap_or(0)] = 0;
    let again = open(&scratch.file);
    let is_same = again.is_some_and(|again| syscall::file_identity(again) == identity);
    if let Some(again) = again {
        syscall::close(again);
    }
    let is_found = can_start(scratch, sanitizer) && (is_same || save_nameless(fd, scratch).is_some());
    syscall::close(fd);
    is_found.then_some(())
}

/// Copies a program without a name, such as a memfd, into the trace, and makes that copy the file to start.
#[inline(never)]
fn save_nameless(fd: u32, scratch: &mut Scratch) -> Option<()> {
    let control = control::control_block();
    let thread = crate::state::thread::current_if_known()?;
    let [parent, child] = [thread.index.get(), thread.children.get()].map(decimal);
    let mut name = [0; 48];
    let name = join(&mut name, [b"nameless-", text(&parent).to_bytes(), b"-", text(&child).to_bytes()])?.to_bytes();
    let folder = join(&mut scratch.next, [&control.source[..control.source_len as usize]])?;
    join(&mut scratch.file, [folder.to_bytes(), b"/", name])?;
    save_file(folder, name, Content::Whole(fd, syscall::file_size(fd)?)).then_some(())
}

/// Whether the kernel would execute the file as a dynamically linked program, or as a script whose interpreter is one.
fn can_start(scratch: &mut Scratch, sanitizer: &mut Option<Sanitizer>) -> bool {
    const INTERPRETERS: usize = 5;
    scratch.next = scratch.path;
    for _ in 0..=INTERPRETERS {
        if !may_execute(&scratch.next) {
            return false;
        }
        let Some(fd) = open(&scratch.next) else { return false };
        let next = inspect(fd, scratch, sanitizer);
        syscall::close(fd);
        match next {
            Next::Runs => return true,
            Next::Interpreter => {}
            Next::No => return false,
        }
    }
    false
}

/// The result of inspecting one file.
enum Next {
    Runs,
    /// The file is a script; the path of its interpreter is now in `next`.
    Interpreter,
    No,
}

fn inspect(fd: u32, scratch: &mut Scratch, sanitizer: &mut Option<Sanitizer>) -> Next {
    let mut capabilities = [0u8; 64];
    let (attribute, value) = (c"security.capability".as_ptr().addr(), capabilities.as_mut_ptr().addr());
    // SAFETY: the name is NUL-terminated, and the buffer has the stated size.
    let has_capabilities = unsafe { syscall6(FGETXATTR, fd as usize, attribute, value, capabilities.len(), 0, 0) } > 0;
    if syscall::file_size(fd).is_none() || syscall::file_stat(fd).is_none_or(|s| s.changes_user()) || has_capabilities {
        return Next::No;
    }
    let got = syscall::read_at(fd, &mut scratch.head, 0);
    let head = &scratch.head[..usize::try_from(got).unwrap_or(0)];
    if let Some((interpreter, _)) = script(head) {
        return if join(&mut scratch.next, [interpreter]).is_some() { Next::Interpreter } else { Next::No };
    }
    let read = |into: &mut [u8], at| usize::try_from(syscall::read_at(fd, into, at as u64)).unwrap_or(0);
    *sanitizer = Sanitizer::of_program(head, &mut scratch.names, read);
    let takes_any = control::has_flag(flag::SYSCALL_IF_NEEDED);
    scratch.is_go = u32::from(!takes_any && is_go(head, read));
    let has_no_loader = Elf::read(head).is_some_and(|elf| elf.interpreter(head).is_none());
    let is_static = has_no_loader && (control::has_flag(flag::SYSCALL) || !is_loader(text(&scratch.next).to_bytes()));
    if is_static && takes_any {
        return Next::Runs;
    }
    scratch.is_static = u32::from(is_static);
    let loader = Elf::read(head).and_then(|elf| elf.interpreter(head)).filter(|&(_, length)| length < PATH_MAX);
    let Some((offset, length)) = loader else { return Next::No };
    scratch.next[length] = 0;
    if syscall::read_at(fd, &mut scratch.next[..length], offset as u64) != length as isize
        || !may_execute(&scratch.next)
    {
        return Next::No;
    }
    let Some(loader) = open(&scratch.next) else { return Next::No };
    let got = syscall::read_at(loader, &mut scratch.head, 0);
    syscall::close(loader);
    if Elf::read(&scratch.head[..usize::try_from(got).unwrap_or(0)]).is_some() { Next::Runs } else { Next::No }
}

/// Whether the kernel would execute `path`. Without support for `AT_EXECVE_CHECK`, checks the permission and that no
/// process has the file open for writing.
fn may_execute(path: &[u8]) -> bool {
    const AT_EXECVE_CHECK: usize = 0x1_0000;
    const F_SETLEASE: usize = 1024;
    const F_RDLCK: usize = 0;
    const F_UNLCK: usize = 2;
    let (folder, path_address) = (AT_FDCWD as i32 as isize as usize, path.as_ptr().addr());
    let none = [0usize];
    // SAFETY: the path is NUL-terminated. With this flag nothing is executed, and older kernels reject the flag.
    let verdict = unsafe {
        syscall6(EXECVEAT, folder, path_address, none.as_ptr().addr(), none.as_ptr().addr(), AT_EXECVE_CHECK, 0)
    };
    if !matches!(verdict, EINVAL | ENOSYS | EPERM) {
        return verdict == 0;
    }
    // SAFETY: the string is NUL-terminated.
    if unsafe { syscall6(FACCESSAT, folder, path_address, X_OK, 0, 0, 0) } != 0 {
        return false;
    }
    let Some(fd) = open(path) else { return false };
    // SAFETY: no pointers. The lease ends with the descriptor.
    let lease = unsafe { syscall6(FCNTL, fd as usize, F_SETLEASE, F_RDLCK, 0, 0, 0) };
    if lease == 0 {
        // SAFETY: as above.
        unsafe { syscall6(FCNTL, fd as usize, F_SETLEASE, F_UNLCK, 0, 0, 0) };
    }
    syscall::close(fd);
    lease != EAGAIN
}

fn open(path: &[u8]) -> Option<u32> {
    let path = text(path).to_bytes_with_nul();
    u32::try_from(syscall::open(path, syscall::O_RDONLY)).ok()
}

fn decimal(mut value: u32) -> [u8; 12] {
    let mut digits = [0; 12];
    let count = value.checked_ilog10().unwrap_or(0) as usize + 1;
    for digit in digits[..count].iter_mut().rev() {
        *digit = b'0' + (value % 10) as u8;
        value /= 10;
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::{decimal, may_execute};
    use crate::environment::process::exec::scratch::text;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn descriptors_are_written_in_digits() {
        assert_eq!(
            [0, 7, 70, u32::MAX].map(|value| text(&decimal(value)).to_owned()),
            [c"0", c"7", c"70", c"4294967295"].map(ToOwned::to_owned)
        );
    }

    #[test]
    fn what_the_kernel_would_refuse_is_refused() {
        let folder = std::env::temp_dir().join(format!("relive-images-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let path = folder.join("program");
        std::fs::copy("/bin/true", &path).unwrap();
        let name = std::ffi::CString::new(path.to_str().unwrap()).unwrap();
        assert!(may_execute(name.as_bytes_with_nul()));
        let writer = std::fs::File::options().append(true).open(&path).unwrap();
        assert!(!may_execute(name.as_bytes_with_nul()), "the file is open for writing");
        drop(writer);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert!(!may_execute(name.as_bytes_with_nul()));
        std::fs::remove_dir_all(&folder).unwrap();
        assert!(!may_execute(name.as_bytes_with_nul()));
    }
}
