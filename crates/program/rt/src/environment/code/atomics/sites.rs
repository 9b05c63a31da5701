//! Completes a list of instructions that are to run in stubs, and keeps it in the scan cache.

use crate::state::control;
use alloc::vec::Vec;
use core::sync::atomic::Ordering::Relaxed;
use relive_patch::analysis::functions::{CodeAnalysis, File, Found};
use relive_patch::atomics::{self, Site, Traps};
use relive_sys::linux::syscall;
use relive_trace::control::flag;

/// Which instructions become traps in this session.
pub fn traps() -> Traps {
    if !control::has_environment() {
        Traps::Never
    } else if control::has_flag(flag::DEBUGGER) {
        Traps::Always
    } else {
        Traps::IfNeeded
    }
}

/// Sorts the sites in `code`, which starts at `offset` of its file, and settles how to patch each.
pub fn with_safe_windows(mut sites: Vec<Site>, code: &[u8], offset: usize, known: &mut CodeAnalysis<'_>) -> Vec<Site> {
    sites.sort_unstable_by_key(|site| site.offset);
    sites.dedup_by_key(|site| site.offset);
    atomics::join(&mut sites);
    let is_none = |at| known.with_opcode(offset + at) == Found::Nothing;
    let kept = atomics::drop_unsafe_windows(code, &mut sites, is_none);
    sites.truncate(kept);
    sites
}

/// The result of `find`, unless a process of this or an earlier session has cached it. `variant` tells apart searches
/// of the same code.
pub fn cached(
    file: &File,
    code: &[u8],
    offset: usize,
    variant: impl IntoIterator<Item = u64>,
    find: impl FnOnce() -> Vec<Site>,
) -> Vec<Site> {
    let Some(key) = file.range_key(code.len(), offset) else { return find() };
    let key = variant.into_iter().fold(key, syscall::combine_key);
    let cache = &control::control_block().atomic_scans;
    let mut sites = Vec::new();
    if let Some(words) = cache.get(key)
        && atomics::decode_sites(words.iter().map(|word| word.load(Relaxed)), code, |site| sites.push(site))
    {
        return sites;
    }
    let sites = find();
    let mut words = Vec::with_capacity(sites.len());
    if atomics::encode_sites(&sites, |word| words.push(word)) {
        cache.insert(key, words.into_iter());
    }
    sites
}
