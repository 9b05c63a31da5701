//! Carries the program's seccomp filters across `execve`.
//!
//! A recorded image gets them as arguments of the starter. For any other image the kernel must have them before the call.
//! That cannot be undone, so a call that is going to fail is not made.

use crate::environment::seccomp::keeps_filters;
use crate::state::path::join;
use crate::state::{filters, log};
use relive_patch::syscalls::program_call::program_syscall;
use relive_sys::image::elf::script;
use relive_sys::linux::constants::neg_errno::{EACCES, EPERM};
use relive_sys::linux::constants::{AT_EMPTY_PATH, AT_FDCWD, X_OK};
use relive_sys::linux::seccomp::{self, Filter};
use relive_sys::linux::syscall::number::{EXECVE, FACCESSAT2, OPENAT};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::interference::Kind;

const ENOEXEC: isize = -8;
const ELOOP: isize = -40;
/// With this flag `execveat` executes nothing.
const AT_EXECVE_CHECK: usize = 0x1_0000;
/// The kernel finds the format of a file in this many bytes.
const HEAD_BYTES: usize = 256;
const WORDS_PER_INSTRUCTION: usize = 2;

/// The filter that the next image inherits.
pub(super) fn inherited() -> Option<&'static Filter> {
    if keeps_filters() { filters::current() } else { None }
}

/// The number of the starter's arguments for `filter`, and the number of words that their texts take.
pub(super) fn room(filter: Option<&Filter>) -> [usize; 2] {
    let words = |filter: &Filter| filter.code().len() * WORDS_PER_INSTRUCTION + 1;
    filter.map_or([0; 2], |filter| [filter.chain().count(), filter.chain().map(words).sum()])
}

/// Writes those arguments, the newest filter first. The slices have the lengths that [`room`] gives.
pub(super) fn write_arguments(filter: Option<&Filter>, pointers: &mut [usize], mut texts: &mut [usize]) {
    for (filter, pointer) in filter.into_iter().flat_map(Filter::chain).zip(pointers) {
        let (text, rest) = texts.split_at_mut(filter.code().len() * WORDS_PER_INSTRUCTION + 1);
        text.fill(0);
        for (words, &instruction) in text.as_chunks_mut().0.iter_mut().zip(filter.code()) {
            let digits = u128::from_le_bytes(seccomp::to_text(instruction));
            *words = [digits as usize, (digits >> 64) as usize];
        }
        (*pointer, texts) = (text.as_ptr().expose_provenance(), rest);
    }
}

/// Makes an `execve` or `execveat` that does not go through the starter. Returns only on failure.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(crate) unsafe fn execute_unrecorded(number: usize, arguments: &[usize; 6]) -> isize {
    let (Some(filter), false) = (inherited(), only_checks(number, arguments)) else {
        // SAFETY: guaranteed by the caller.
        return unsafe { program_syscall(number, arguments) };
    };
    if let Err(error) = check(number, arguments) {
        return error;
    }
    if filter.give_to_kernel().is_err() {
        return refuse();
    }
    // SAFETY: guaranteed by the caller.
    let error = unsafe { program_syscall(number, arguments) };
    let what = "its execve has failed after the kernel got its seccomp filter, which now applies to relive's calls too";
    log::interferes(Kind::RefusedCall, format_args!("{what}"));
    log::line(format_args!("process {}: {what}", syscall::getpid()));
    error
}

/// The result of an `execve` whose image could not get the filters.
pub(super) fn refuse() -> isize {
    if crate::mode() != crate::Mode::Replay {
        log::interferes(Kind::RefusedCall, format_args!("it has refused an execve that would lose a seccomp filter"));
        log::line(format_args!(
            "process {}: its execve would lose its seccomp filter and fails with EPERM; --order-only allows it",
            syscall::getpid()
        ));
    }
    EPERM
}

fn only_checks(number: usize, arguments: &[usize; 6]) -> bool {
    number != EXECVE && arguments[4] & AT_EXECVE_CHECK != 0
}

/// Whether the call is going to start an image.
pub(super) fn starts_image(number: usize, arguments: &[usize; 6]) -> bool {
    !only_checks(number, arguments) && check(number, arguments).is_ok()
}

/// Finds the error with which the kernel would reject the file, or one of its interpreters.
#[inline(never)] // Keeps its buffers off the stack of each `execve`.
fn check(number: usize, &[first, second, _, _, fifth, _]: &[usize; 6]) -> Result<(), isize> {
    const INTERPRETERS_MAX: usize = 5;
    let cwd = AT_FDCWD.cast_unsigned();
    let mut file = if number == EXECVE { [cwd, first, 0] } else { [first, second, fifth] };
    let mut interpreter = [0; HEAD_BYTES];
    for _ in 0..=INTERPRETERS_MAX {
        let mut head = [0; HEAD_BYTES];
        if !read_head(file, &mut head)? || head.starts_with(b"\x7FELF") {
            return Ok(());
        }
        let name = script(&head).and_then(|(name, _)| join(&mut interpreter, [name])).ok_or(ENOEXEC)?;
        file = [cwd, name.as_ptr().expose_provenance(), 0];
    }
    Err(ELOOP)
}

/// Checks that a file may be executed. Returns whether it could also be read.
fn read_head([folder, path, flags]: [usize; 3], head: &mut [u8]) -> Result<bool, isize> {
    const AT_EACCESS: usize = 0x200;
    /// `O_RDONLY` with `O_CLOEXEC`, and with `O_NONBLOCK` for a FIFO.
    const OPEN_FLAGS: usize = 0o200_4000;
    // SAFETY: the kernel checks the program's path, and writes nothing.
    let opened = unsafe {
        match syscall6(FACCESSAT2, folder, path, X_OK, flags | AT_EACCESS, 0, 0) {
            0 => u32::try_from(syscall6(OPENAT, folder, path, OPEN_FLAGS, 0, 0, 0)).ok(),
            error => return Err(error),
        }
    };
    let Some(fd) = opened.or((flags & AT_EMPTY_PATH != 0).then_some(folder as u32)) else { return Ok(false) };
    let is_regular = syscall::file_stat(fd).is_some_and(|stat| stat.is_regular());
    let is_read = is_regular && syscall::read_at(fd, head, 0) >= 0;
    if let Some(fd) = opened {
        syscall::close(fd);
    }
    if is_regular { Ok(is_read) } else { Err(EACCES) }
}
