//! Finds the streams and locales of a libstdc++ that is linked statically.
//!
//! The standard lets threads use `std::cout` at the same time, but libstdc++ does so with plain accesses to the stream and to the
//! caches of its locale. So these functions are not instrumented, as in the shared library.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;
use relive_patch::analysis::functions::{File, each_function};
use relive_sys::linux::{maps, syscall};

/// Only the library itself defines this constructor.
const MARKER: &[u8] = b"_ZNSt8ios_base4InitC";
/// The name prefixes of those functions.
const FUNCTIONS: &[&[u8]] = &[
    b"_ZNSo",
    b"_ZNSi",
    b"_ZNSt13basic_ostreamIw",
    b"_ZNSt13basic_istreamIw",
    b"_ZSt16__ostream_insert",
    b"_ZStlsI",
    b"_ZSt4endl",
    b"_ZNSt8ios_base",
    b"_ZNSt9basic_ios",
    b"_ZNKSt9basic_ios",
    b"_ZN9__gnu_cxx18stdio_sync_filebuf",
    b"_ZNSt6locale",
    b"_ZNKSt6locale",
    b"_ZSt9use_facet",
    b"_ZNKSt5ctype",
    b"_ZNKSt7num_put",
    b"_ZNKSt7num_get",
    b"_ZNKSt11__use_cache",
    b"_ZNSt16__numpunct_cache",
];

/// The functions in each mapping that has been searched, by its start.
pub(super) struct StaticStreams(BTreeMap<u64, Vec<Range<u64>>>);

impl StaticStreams {
    pub(super) const NONE: Self = Self(BTreeMap::new());

    /// Whether `ip`, which is in the mapping of code at `start`, is in such a function.
    pub(super) fn contain(&mut self, start: u64, ip: u64) -> bool {
        let functions = self.0.entry(start).or_insert_with(|| search(ip));
        functions[..functions.partition_point(|code| code.start <= ip)].last().is_some_and(|code| code.contains(&ip))
    }

    /// Forgets the mappings that begin in `range`.
    pub(super) fn forget(&mut self, range: &Range<u64>) {
        self.0.retain(|start, _| !range.contains(start));
    }
}

fn search(ip: u64) -> Vec<Range<u64>> {
    let (mut found, mut has_library) = (Vec::new(), false);
    maps::each_file_of_code(|range, first, path| {
        if !range.contains(&(ip as usize)) {
            return;
        }
        let Ok(descriptor) = u32::try_from(syscall::open(path, syscall::O_RDONLY)) else { return };
        each_function(File::open(descriptor).bytes(), FUNCTIONS, |name, code| {
            let start = range.start.wrapping_add(code.start.wrapping_sub(first)) as u64;
            has_library |= name.starts_with(MARKER);
            found.push(start..start.wrapping_add(code.len() as u64));
        });
        syscall::close(descriptor);
    });
    found.sort_unstable_by_key(|code| code.start);
    if has_library { found } else { Vec::new() }
}
