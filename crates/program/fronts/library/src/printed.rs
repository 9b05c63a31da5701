//! Copies the output of every process of the command, for the launcher to check.

use crate::{libc, text};
use core::sync::atomic::{AtomicU8, Ordering::Relaxed};
use relive_output_copy::{PATH_BYTES, Paths, VARIABLE};

static PATHS: Paths = [const { [const { AtomicU8::new(0) }; PATH_BYTES] }; 2];

#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = start;

extern "C" fn start() {
    let Some(value) = libc::variable(VARIABLE) else { return };
    for (path, given) in PATHS.iter().zip(value.to_bytes().split(|&byte| byte == b':')) {
        path[..PATH_BYTES - 1].iter().zip(given).for_each(|(to, &byte)| to.store(byte, Relaxed));
    }
    relive_output_copy::start(&PATHS);
    // SAFETY: `copy` makes only raw system calls. Only the constructors of other libraries have run; a thread of theirs
    // would have to be within the first bytes of `write` at this moment to notice the patch.
    if unsafe { relive_output_copy::wrap_libc(copy) }.is_none() {
        relive_output_copy::give_up(&PATHS);
        text::print(format_args!("the output of this program is not checked: libc's `write` cannot be patched"));
    }
}

unsafe fn copy(number: usize, arguments: &[usize; 3], result: isize) {
    // SAFETY: the wrapper passes a call that has returned.
    unsafe { relive_output_copy::copy(&PATHS, number, arguments, result) };
}
