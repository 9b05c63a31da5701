//! Takes over the seccomp filters that an image inherits, and applies them to the dynamic loader's system calls.

use crate::arguments::Passed;
use crate::fail;
use crate::scratch::need;
use core::ffi::CStr;
use relive_sys::image::address_map::{FILTERS, OWN};
use relive_sys::linux::constants::neg_errno::EINVAL;
use relive_sys::linux::constants::{PAGE, SIGSYS};
use relive_sys::linux::seccomp::{self, Call, Denial, Filter, Instruction};
use relive_sys::linux::{signal, syscall};

/// Decodes the filters into [`FILTERS`], the newest first. Returns whether there are any.
///
/// # Safety
/// Call it once.
pub(crate) unsafe fn take_over(passed: &Passed) -> bool {
    if passed.filters.is_empty() {
        return false;
    }
    // SAFETY: the arguments are C strings.
    let texts = || passed.filters.iter().map(|&text| unsafe { CStr::from_ptr(text) }.to_bytes().as_chunks().0);
    let code_offset = passed.filters.len() * size_of::<Filter>();
    let code_bytes = texts().map(<[_]>::len).sum::<usize>() * size_of::<Instruction>();
    need(FILTERS, (code_offset + code_bytes).next_multiple_of(PAGE), 0);
    let (mut next, mut earlier) = ((FILTERS + code_offset) as *mut Instruction, None);
    for (index, text) in texts().enumerate().rev() {
        // SAFETY: the mapping is never removed, and has room for all filters and instructions, as counted above.
        unsafe {
            let code = core::slice::from_raw_parts_mut(next, text.len());
            next = next.add(text.len());
            for (instruction, digits) in code.iter_mut().zip(text) {
                *instruction =
                    seccomp::from_text(digits).unwrap_or_else(|| fail(passed.file, "a filter is malformed", EINVAL));
            }
            let place = (FILTERS as *mut Filter).add(index);
            place.write(Filter::new(code, earlier));
            earlier = Some(&*place);
        }
    }
    true
}

/// The result of a call of the loader that `filter` denies. The program has neither handlers nor other threads yet, so
/// each other action ends the process.
pub(crate) fn denial(filter: &Filter, call: &Call) -> Option<isize> {
    // The runtime ends the interception with a call of its own.
    if OWN.contains(&call.ip) {
        return None;
    }
    if let Denial::Returns(result) = filter.denial(call)? {
        return Some(result);
    }
    signal::restore_default_action(SIGSYS);
    syscall::tgkill(syscall::getpid(), syscall::gettid(), SIGSYS);
    // The first process of a PID namespace ignores that signal.
    syscall::exit_group(128 + SIGSYS)
}

/// Called when the starter stops intercepting, although no runtime has taken over.
pub(crate) fn leave_to_kernel(filter: &Filter) {
    if let Err(error) = filter.give_to_kernel() {
        fail(crate::handover::file(), "its seccomp filter can't be installed", error);
    }
}
