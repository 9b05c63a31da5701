//! Reads that can't race: of what the loader has mapped read-only, and of the loader's own word in a stub of a PLT.
//!
//! Apart from whose accesses count because here it is the memory that decides. Each number of a formula is such a read, and each
//! call of a library. A program that makes its constants writable is not followed there, as by `ThreadSanitizer`.

use alloc::vec::Vec;
use core::ops::Range;
use relive_dbi::read_own_memory;
use relive_sys::lock::Lock;
use relive_sys::maps;

static READ_ONLY: Lock<Vec<Range<u64>>> = Lock::new(Vec::new());

/// Looks what is mapped so, before the program runs: what that protects later may be its variables.
pub(super) fn look_up() {
    let mut read_only = READ_ONLY.lock();
    maps::each_with_rights(|range, rights, name| {
        if rights == b"r--p" && name.starts_with(b"/") {
            read_only.push(range.start as u64..range.end as u64);
        }
    });
}

/// Whether it is such a read if the instruction at `ip` reads these bytes.
pub(super) fn is_read(ip: u64, bytes: &Range<u64>) -> bool {
    READ_ONLY.lock().iter().any(|range| range.start <= bytes.start && bytes.end <= range.end) || is_stub(ip)
}

/// `jmp [rip + slot]`, `push number`, `jmp` to the loader: sixteen bytes.
fn is_stub(ip: u64) -> bool {
    let mut code = [0; 12];
    ip.is_multiple_of(16)
        && read_own_memory(ip, &mut code) == code.len()
        && matches!(code, [0xFF, 0x25, _, _, _, _, 0x68, _, _, _, _, 0xE9])
}
