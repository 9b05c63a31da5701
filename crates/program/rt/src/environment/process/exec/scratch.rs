//! Scratch memory for preparing an `execve`, and helpers that copy strings and lists from the program.
//!
//! The memory may be used by a child that shares its parent's address space and never returns, so the parent releases
//! it.

use crate::state::checked_memory;
use crate::state::path::join;
use core::ffi::CStr;
use core::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use relive_sys::image::elf::HEAD_BYTES;
use relive_sys::linux::constants::{PAGE, PATH_MAX};
use relive_sys::linux::seccomp::Filter;
use relive_sys::linux::{decimal, syscall};

/// The number of arguments for the stage-0 loader that precede the program's.
pub(super) const STAGE0_ARGUMENTS: usize = 4;
/// The size of the options string: the digits of the random bytes, of the stack limit and of the number of filters.
const OPTIONS_BYTES: usize = 64;
/// The number of concurrent attempts whose memory is reused.
const MAPPINGS_MAX: usize = 16;

/// The buffers for one `execve` attempt. They are not on the stack, which may be small.
#[repr(C)]
pub(super) struct Scratch {
    /// The options string for the stage-0 loader.
    pub(super) options: [u8; OPTIONS_BYTES],
    /// The path argument, prefixed with the directory descriptor of `execveat` if there is one.
    pub(super) path: [u8; PATH_MAX],
    /// The name under which the program will run.
    pub(super) name: [u8; PATH_MAX],
    /// The file's absolute path; empty if the stage-0 loader is not to start it.
    pub(super) file: [u8; PATH_MAX],
    /// The path of the file being checked: the program, or an interpreter.
    pub(super) next: [u8; PATH_MAX],
    /// The first bytes of that file.
    pub(super) head: [u8; HEAD_BYTES],
    /// A part of its string table. Only the pages that are needed get touched.
    pub(super) names: [u8; 16 * PAGE],
    /// Nonzero if a Go compiler built the program.
    pub(super) is_go: u32,
    /// Nonzero if the program needs no dynamic loader and is not itself one.
    pub(super) is_static: u32,
    /// The seccomp filter that the program inherits.
    pub(super) filter: Option<&'static Filter>,
}

impl Scratch {
    /// Writes the options for the stage-0 loader: `random`, the stack limit in decimal, an `f` and the number of seccomp
    /// filters if there are any, and in a replay an `r`.
    pub(super) fn write_options(&mut self, random: &CStr, stack: usize, is_replay: bool) {
        let (mut of_stack, mut of_count) = ([0; _], [0; _]);
        let [letter, count] = match self.filter {
            Some(filter) => [b"f", decimal::digits(filter.chain().count() as u64, &mut of_count)],
            None => [&[][..]; 2],
        };
        let last = if is_replay { &b"r"[..] } else { b"" };
        let parts = [random.to_bytes(), decimal::digits(stack as u64, &mut of_stack), letter, count, last];
        join(&mut self.options, parts).expect("the options fit into their buffer");
    }
}

/// A mapping for the scratch buffers and the argument list, kept for the next attempt.
struct Mapping {
    /// The pid of the process that uses it, or 0. A child that shares this memory does not release it after a
    /// successful `execve`.
    owner: AtomicU32,
    address: AtomicUsize,
    bytes: AtomicUsize,
}

static MAPPINGS: [Mapping; MAPPINGS_MAX] =
    [const { Mapping { owner: AtomicU32::new(0), address: AtomicUsize::new(0), bytes: AtomicUsize::new(0) } };
        MAPPINGS_MAX];

/// Releases the scratch memory of `process`, which has executed a new image, failed to, or exited.
pub(crate) fn release(process: u32) {
    for mapping in &MAPPINGS {
        let _ = mapping.owner.compare_exchange(process, 0, Ordering::AcqRel, Ordering::Relaxed);
    }
}

/// Releases all scratch memory in a fork child, which has no other users.
pub(crate) fn reset_after_fork() {
    for mapping in &MAPPINGS {
        mapping.owner.store(0, Ordering::Relaxed);
    }
}

/// Returns scratch buffers and room for `count` arguments plus those of the stage-0 loader. They belong to the calling
/// process until [`release`].
///
/// # Safety
/// The references must not be used after that.
pub(super) unsafe fn borrow(count: usize) -> Option<(&'static mut Scratch, &'static mut [usize])> {
    let words = count + STAGE0_ARGUMENTS + 2;
    let address = memory_of((size_of::<Scratch>() + words * size_of::<usize>()).next_multiple_of(PAGE))?;
    // SAFETY: the mapping is large enough and has no other user; it holds zeros, or what an earlier attempt wrote.
    unsafe {
        let list = (address + size_of::<Scratch>()) as *mut usize;
        Some((&mut *(address as *mut Scratch), core::slice::from_raw_parts_mut(list, words)))
    }
}

fn memory_of(bytes: usize) -> Option<usize> {
    let process = syscall::getpid();
    let free =
        |mapping: &&Mapping| mapping.owner.compare_exchange(0, process, Ordering::AcqRel, Ordering::Relaxed).is_ok();
    let map = || usize::try_from(syscall::mmap(bytes, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0)).ok();
    let Some(mapping) = MAPPINGS.iter().find(free) else { return map() };
    let (old, had) = (mapping.address.load(Ordering::Relaxed), mapping.bytes.load(Ordering::Relaxed));
    if had >= bytes {
        return Some(old);
    }
    let new = map()?;
    mapping.address.store(new, Ordering::Relaxed);
    mapping.bytes.store(bytes, Ordering::Relaxed);
    if had > 0 {
        // SAFETY: the mapping belongs to this entry, which this process has claimed.
        unsafe { syscall::munmap(old, had) };
    }
    Some(new)
}

/// The NUL-terminated string at the start of a buffer.
pub(super) fn text(bytes: &[u8]) -> &CStr {
    CStr::from_bytes_until_nul(bytes).unwrap_or(c"")
}

/// Copies a string from the program. Returns `None` if it is unreadable or too long for a path.
pub(super) fn read_text(address: usize, into: &mut [u8; PATH_MAX]) -> Option<()> {
    let mut got = 0;
    while got < into.len() {
        let here = address.checked_add(got)?;
        let length = (PAGE - here % PAGE).min(into.len() - got);
        if !checked_memory::read(here, &mut into[got..got + length]) {
            return None;
        }
        if into[got..got + length].contains(&0) {
            return Some(());
        }
        got += length;
    }
    None
}

/// Visits the pointers of a null-terminated list while `visit` returns `true`. Returns their number, or `None` if the
/// list is not readable.
pub(crate) fn each_pointer(list: usize, mut visit: impl FnMut(usize, usize) -> bool) -> Option<usize> {
    const AT_ONCE: usize = 64;
    let mut words = [0u8; AT_ONCE * size_of::<usize>()];
    let mut count = 0;
    if list == 0 {
        return Some(0);
    }
    loop {
        let here = list.checked_add(count * size_of::<usize>())?;
        // Stay within the page: the list may end just before an unmapped one.
        let left = (PAGE - here % PAGE).max(size_of::<usize>()) / size_of::<usize>();
        let part = &mut words[..left.min(AT_ONCE) * size_of::<usize>()];
        if !checked_memory::read(here, part) {
            return None;
        }
        for word in part.as_chunks::<8>().0 {
            let word = usize::from_le_bytes(*word);
            if word == 0 || !visit(count, word) {
                return Some(count);
            }
            count += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{each_pointer, read_text, text};
    use relive_sys::linux::constants::PATH_MAX;

    #[test]
    fn lists_and_strings_are_copied_only_if_readable() {
        crate::state::control::remember_pid();
        let words: Vec<usize> = (1..=200).chain([0]).collect();
        let mut seen = Vec::new();
        assert_eq!(
            each_pointer(words.as_ptr().addr(), |_, word| {
                seen.push(word);
                true
            }),
            Some(200)
        );
        assert_eq!(seen, words[..200]);
        assert_eq!(each_pointer(0, |_, _| true), Some(0));
        assert_eq!(each_pointer(8, |_, _| true), None);
        let mut into = [0; PATH_MAX];
        assert!(read_text(c"/a/b".as_ptr().addr(), &mut into).is_some() && text(&into) == c"/a/b");
        assert!(read_text(8, &mut into).is_none());
    }

    #[test]
    fn the_starter_learns_that_an_image_belongs_to_a_replay() {
        // SAFETY: zeros are valid for each field, and the runtime too gets it as zeroed memory.
        let mut scratch: super::Scratch = unsafe { core::mem::zeroed() };
        for (stack, is_replay, expected) in [(81920, true, c"ab81920r"), (0, true, c"ab0r"), (7, false, c"ab7")] {
            scratch.write_options(c"ab", stack, is_replay);
            assert_eq!(core::ffi::CStr::from_bytes_until_nul(&scratch.options), Ok(expected));
        }
    }
}
