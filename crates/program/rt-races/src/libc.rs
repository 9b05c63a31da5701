//! Finds the functions of the program's libc. A preloaded runtime asks the dynamic loader. At the syscall level the runtime is
//! unknown to that, and reads libc's symbols.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ffi::CStr;
use core::ops::Range;
use relive_rt::state::level::is_syscall_level;
use relive_rt::syscall_level::functions;
use relive_sys::image::real_symbol::{self, next_default_symbol};

/// The address of each function that exists, with its value. At the syscall level each version of a name counts.
pub(crate) fn addresses<T: Copy>(named: impl Iterator<Item = (&'static CStr, T)>) -> Vec<(u64, T)> {
    if !is_syscall_level() {
        let found = named.map(|(name, value)| (next_default_symbol(name) as u64, value));
        return found.filter(|&(address, _)| address != 0).collect();
    }
    let named: Vec<_> = named.map(|(name, value)| (name.to_bytes(), value)).collect();
    let names: BTreeSet<_> = named.iter().map(|&(name, _)| name).collect();
    let mut found = Vec::new();
    for (name, address) in functions::of_libc(&names) {
        found.extend(named.iter().filter(|(known, _)| *known == name).map(|&(_, value)| (address, value)));
    }
    found
}

/// The address of one function, or 0.
pub(crate) fn address(name: &'static CStr) -> u64 {
    addresses([(name, ())].into_iter()).first().map_or(0, |&(address, ())| address)
}

/// Where the function before ends, as far as symbols show that. The variants of `memcpy` and `memset` run into each other.
pub(crate) fn boundaries() -> Vec<u64> {
    let is_apart = |name: &[u8]| !name.starts_with(b"__mem") && !name.starts_with(b"__wmem");
    if is_syscall_level() { functions::all_of_libc(is_apart) } else { Vec::new() }
}

/// The code of a libc that is linked statically. Otherwise it is empty.
pub(crate) fn static_code() -> Range<u64> {
    if is_syscall_level() { functions::static_libc() } else { 0..0 }
}

/// The address of libc's variable `environ`.
pub(crate) fn environ_address() -> u64 {
    if is_syscall_level() { functions::environ_address() } else { real_symbol::environ_address() as u64 }
}
