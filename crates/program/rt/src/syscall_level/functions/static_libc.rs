//! Finds libc's code in a program that is linked statically.
//!
//! A linker places the members of an archive after the objects that need them, and libc is the last archive. So its code runs
//! from `__libc_start_main`, which the first object needs, to the end.

use super::symbols::{each_symbol_in, is_libc_file};
use core::ops::Range;
use relive_sys::linux::maps;
use relive_sys::linux::signal::is_own_code;
use relive_sys::sync::lock::Lock;

static CODE: Lock<Option<Range<u64>>> = Lock::new(None);

/// That code. It is empty if libc is shared, or if the program's symbols do not show it in that order.
pub fn static_libc() -> Range<u64> {
    CODE.lock().get_or_insert_with(find).clone()
}

fn find() -> Range<u64> {
    let (mut code, mut is_shared) = (0..0, false);
    maps::each_file_of_code(|range, offset, path| {
        is_shared |= is_libc_file(path);
        if is_shared || is_own_code(range.start) {
            return;
        }
        let (mut main, mut start, mut exit) = (0, 0, 0);
        each_symbol_in(path, &[b"main", b"__libc_start_main", b"_Exit"], |symbol| {
            let address = range.start.wrapping_add(symbol.offsets.start.wrapping_sub(offset));
            match symbol.name {
                b"main" => main = address,
                b"__libc_start_main" => start = address,
                b"_Exit" => exit = address,
                _ => {}
            }
        });
        if range.contains(&main) && main < start && start < exit {
            code = start as u64..range.end as u64;
        }
    });
    if is_shared { 0..0 } else { code }
}
