//! Patches the system call sites of a binary, using the scan cache that the processes of a session share.
//!
//! A C library has two megabytes of code. Scanning it for `syscall` instructions, and for branches into their patch
//! windows, takes longer than many programs run.

use super::cancellation;
use crate::state::control;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::Ordering;
use relive_patch::analysis::functions::Found;
use relive_patch::old_rules;
use relive_patch::syscalls::{self, Handlers, Query, Site, Sites};
use relive_sys::image::address_map::STARTER;
use relive_sys::linux::syscall;

/// Patches the system calls in `range`, which maps the file `fd` from `offset`, into jumps. `known` reports whether an
/// instruction starts at an offset in the code.
///
/// # Safety
/// As for [`syscalls::redirect`].
pub(crate) unsafe fn patch_syscalls(
    range: &Range<usize>,
    fd: Option<u32>,
    offset: usize,
    known: impl FnMut(Query, usize) -> Found,
) {
    // The starter's code does not run again.
    if (STARTER..syscall::RUNTIME_AREA.start).contains(&range.start) {
        return;
    }
    let key = fd.and_then(syscall::file_stat).map(|stat| old_rules::cache_key(stat.range_key(range.len(), offset)));
    let handlers = Handlers { cancellable: cancellation::on_site, ordinary: crate::environment::dispatch::on_site };
    // SAFETY: guaranteed by the caller.
    unsafe {
        syscalls::redirect(range.start, range.end, handlers, |code| {
            key.and_then(|key| load_cached(key, code)).unwrap_or_else(|| {
                let found = Sites::find(code, known);
                if let Some(key) = key {
                    store_cached(key, &found);
                }
                found
            })
        });
    }
    cancellation::install();
}

fn load_cached(key: u64, code: &[u8]) -> Option<Sites> {
    let words = control::control_block().syscall_scans.get(key)?;
    Sites::decode(code, words.as_chunks().0.iter().map(|site| site.each_ref().map(|word| word.load(Ordering::Relaxed))))
}

fn store_cached(key: u64, found: &Sites) {
    let packed: Option<Vec<[u32; 2]>> = found.as_slice().iter().map(Site::encode).collect();
    if let Some(packed) = packed {
        control::control_block().syscall_scans.insert(key, packed.into_flattened().into_iter());
    }
}
