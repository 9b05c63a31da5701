//! What the functions of glibc's, musl's and other allocators mean, for the observers that follow their calls.

use core::ops::Range;
use relive_dbi::read_own_memory;

/// A file that defines one of these functions contains jemalloc, tcmalloc, mimalloc or `AddressSanitizer`'s allocator.
pub const MARKERS: &[&[u8]] =
    &[b"mallocx", b"je_mallocx", b"_rjem_mallocx", b"tc_malloc_size", b"mi_malloc_size", b"__asan_init"];
/// The prefixes of all names that [`Function::named`] knows.
pub const PREFIXES: &[&[u8]] = &[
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
pub enum Function {
    /// Returns a block whose size is the argument with this index.
    Allocate(usize),
    /// `calloc`
    Calloc,
    /// `posix_memalign`
    PosixMemalign,
    /// `realloc`
    Reallocate,
    /// Frees the block in its first argument.
    Free,
    /// Returns how much of the block the program may use.
    Measure,
    /// Changes only the allocator's own state.
    Control,
}

impl Function {
    /// The function that has this name in one of the allocators.
    pub fn named(name: &str) -> Option<Self> {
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

    /// Whether it returns memory whose earlier contents are void.
    pub(crate) fn is_allocation(self) -> bool {
        matches!(self, Self::Allocate(_) | Self::Calloc | Self::PosixMemalign)
    }

    /// The block that the program owns after a call with these `arguments` has returned `result`.
    pub fn block(self, arguments: &[u64], result: u64) -> Option<Range<u64>> {
        let [first, second, third] = [0, 1, 2].map(|index| arguments[index]);
        let (start, bytes) = match self {
            Self::Allocate(size) => (result, arguments[size]),
            Self::Calloc => (result, first.saturating_mul(second)),
            Self::PosixMemalign if result as u32 == 0 => (word_at(first), third),
            Self::Reallocate => (result, second),
            Self::Measure => (first, result),
            _ => return None,
        };
        (start != 0).then_some(start..start.saturating_add(bytes))
    }
}

/// The word at an address that the program has passed, or 0 if it is not readable.
pub fn word_at(address: u64) -> u64 {
    let mut bytes = [0; 8];
    read_own_memory(address, &mut bytes);
    u64::from_le_bytes(bytes)
}
