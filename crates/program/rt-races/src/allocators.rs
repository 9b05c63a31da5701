//! Follows the calls of an allocator other than glibc's, so that its blocks are treated as the heap's.
//!
//! During a call the thread is inside a library, as in OpenMP's runtime: its accesses are dropped, and its locks order
//! nothing. So are the threads that the allocator creates.

use crate::hooks::{Call, word_at};
use alloc::collections::BTreeMap;
use core::ops::Range;

/// A file that defines one of these functions contains jemalloc, tcmalloc, mimalloc or `AddressSanitizer`'s allocator.
pub(crate) const MARKERS: &[&[u8]] =
    &[b"mallocx", b"je_mallocx", b"_rjem_mallocx", b"tc_malloc_size", b"mi_malloc_size", b"__asan_init"];
/// The prefixes of all names that [`Function::named`] knows.
pub(crate) const PREFIXES: &[&[u8]] = &[
    b"je_",
    b"_rjem_",
    b"tc_",
    b"mi_",
    b"_Zn",
    b"_Zd",
    b"mall",
    b"calloc",
    b"realloc",
    b"free",
    b"memalign",
    b"posix_memalign",
    b"aligned_alloc",
    b"valloc",
    b"rallocx",
    b"xallocx",
    b"sallocx",
    b"dallocx",
    b"sdallocx",
];

/// The meaning of an allocator's function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Function {
    /// Returns a block whose size is the argument with this index.
    Allocate(usize),
    Calloc,
    PosixMemalign,
    Reallocate,
    Free,
    /// Returns how much of the block the program may use.
    Measure,
    /// Changes only the allocator's own state.
    Control,
}

impl Function {
    pub(crate) fn named(name: &str) -> Option<Self> {
        let plain = ["je_", "_rjem_", "tc_", "mi_"].iter().find_map(|prefix| name.strip_prefix(prefix));
        Some(match plain.unwrap_or(name) {
            // The cold part of a function, and placement new and delete.
            _ if name.contains('.') || name.ends_with("mPv") || name.ends_with("PvS_") => return None,
            _ if name.starts_with("_Znwm") || name.starts_with("_Znam") => Self::Allocate(0),
            _ if name.starts_with("_ZdlPv") || name.starts_with("_ZdaPv") => Self::Free,
            "malloc" | "mallocx" | "valloc" | "zalloc" | "malloc_aligned" | "zalloc_aligned" => Self::Allocate(0),
            "memalign" | "aligned_alloc" => Self::Allocate(1),
            "calloc" => Self::Calloc,
            "posix_memalign" => Self::PosixMemalign,
            "realloc" | "rallocx" | "realloc_aligned" => Self::Reallocate,
            "free" | "free_sized" | "dallocx" | "sdallocx" => Self::Free,
            "malloc_usable_size" | "usable_size" | "malloc_size" | "sallocx" | "xallocx" => Self::Measure,
            "mallctl" | "mallctlbymib" | "malloc_stats_print" => Self::Control,
            _ => return None,
        })
    }

    /// The block that the program owns after `call` has returned `result`.
    pub(crate) fn block(self, call: &Call, result: u64) -> Option<Range<u64>> {
        let [first, second, third, ..] = call.arguments;
        let (start, bytes) = match self {
            Self::Allocate(size) => (result, call.arguments[size]),
            Self::Calloc => (result, first.saturating_mul(second)),
            Self::PosixMemalign if result as u32 == 0 => (word_at(first), third),
            Self::Reallocate => (result, second),
            Self::Measure => (first, result),
            _ => return None,
        };
        (start != 0).then_some(start..start.saturating_add(bytes))
    }
}

/// A call that has not returned.
#[derive(Clone, Debug)]
pub(crate) struct OpenCall {
    pub(crate) function: Function,
    pub(crate) call: Call,
    /// The block that was taken for freed at the entry.
    pub(crate) freed: Option<Range<u64>>,
}

/// The state of all such allocators in a process.
#[derive(Debug, Default)]
pub(crate) struct Allocators {
    /// By thread.
    pub(crate) open: BTreeMap<u32, OpenCall>,
    /// The end of each block, by its start.
    pub(crate) blocks: BTreeMap<u64, u64>,
}
