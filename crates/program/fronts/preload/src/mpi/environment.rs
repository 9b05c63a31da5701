//! The MPI library's changes of environment variables while a self-contained trace is recorded.
//!
//! libc's `setenv` keeps state that decides what later calls allocate. The replay does not run the library, so the
//! library gets these functions instead. They replace the array and free nothing, because other threads may be reading
//! it.

use alloc::vec::Vec;
use core::ffi::{CStr, c_char, c_int};
use relive_rt::environment::memory::heap;

type Strings = *const *const c_char;

unsafe extern "C" {
    static mut environ: Strings;
}

pub(super) fn current() -> Strings {
    // SAFETY: libc's variable; reading it races with changes as any `getenv` does.
    unsafe { environ }
}

fn entries() -> impl Iterator<Item = &'static CStr> {
    let array = current();
    // SAFETY: `array` is null or a null-terminated array of strings.
    (0..)
        .map_while(move |index| unsafe { (!array.is_null()).then(|| (*array.add(index)).as_ref())? })
        // SAFETY: as above.
        .map(|entry| unsafe { CStr::from_ptr(entry) })
}

fn name_of(entry: &[u8]) -> &[u8] {
    entry.split(|&byte| byte == b'=').next().unwrap_or(entry)
}

/// Removes the variable `name`, and appends `entry`.
fn replace(name: &[u8], entry: Option<*const c_char>) -> c_int {
    let kept = entries().filter(|kept| name_of(kept.to_bytes()) != name).map(CStr::as_ptr);
    let array: Vec<_> = kept.chain(entry).chain([core::ptr::null()]).collect();
    // SAFETY: the array is null-terminated and never freed.
    unsafe { environ = array.leak().as_ptr() };
    0
}

/// `setenv`.
pub(crate) fn set_variable(name: &CStr, value: &CStr, overwrite: bool) -> c_int {
    let name = name.to_bytes();
    if !overwrite && entries().any(|entry| name_of(entry.to_bytes()) == name) {
        return 0;
    }
    replace(name, Some([name, b"=", value.to_bytes_with_nul()].concat().leak().as_ptr().cast()))
}

/// `putenv`.
pub(crate) fn put_variable(entry: &CStr) -> c_int {
    replace(name_of(entry.to_bytes()), entry.to_bytes().contains(&b'=').then_some(entry.as_ptr()))
}

/// `unsetenv`.
pub(crate) fn remove_variable(name: &CStr) -> c_int {
    replace(name.to_bytes(), None)
}

/// Appends all variables to `out`, unless the array is still the one at `before`.
pub(super) fn describe_change(before: Strings, out: &mut Vec<u8>) {
    if current() != before {
        out.extend(entries().flat_map(CStr::to_bytes_with_nul));
    }
}

/// Puts the variables that [`describe_change`] appended on the program's heap, and makes them the environment.
pub(super) fn apply(variables: &[u8]) {
    let entries = || variables.split_inclusive(|&byte| byte == 0);
    let array_bytes = (entries().count() + 1) * size_of::<usize>();
    let block = (!variables.is_empty()).then(|| heap::allocate(array_bytes + variables.len())).flatten();
    let Some(block) = block else { return };
    // SAFETY: the block is aligned, and has room for the array and the texts.
    unsafe {
        let (array, texts) = (block.address.cast::<*const c_char>(), block.address.add(array_bytes));
        core::ptr::copy_nonoverlapping(variables.as_ptr(), texts, variables.len());
        let starts = entries().map(|entry| texts.add(entry.as_ptr().addr() - variables.as_ptr().addr()).cast_const());
        starts.chain([core::ptr::null()]).enumerate().for_each(|(index, start)| array.add(index).write(start.cast()));
        environ = array;
    }
}
