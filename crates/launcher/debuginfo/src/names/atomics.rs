//! Finds atomic accesses by the functions that debug information says they were inlined from.
//!
//! On x86-64 an atomic load and a release store are plain `mov` instructions. But compilers inline them from library
//! functions, such as `std::atomic::load` or `atomic_load` in Rust's `core`, and record each inlined instance.
//! Read-modify-write operations count too, because one that changes nothing, like adding 0, can become a load. C
//! libraries have their own such functions, which are recognised by name: `atomic_load_zu`, `pg_atomic_read_u32`.
//!
//! A whole file is analysed at once, before it runs.

use super::demangle;
use super::dwarf::{Code, Entries, Entry};
use crate::frames::plain;
use std::collections::HashMap;
use std::ops::Range;

/// A range of code that accesses an atomic variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AtomicRange {
    /// The file addresses.
    pub range: Range<u64>,
    /// Whether the code is inlined. A function that is not inlined also accesses its own stack variables.
    pub inlined: bool,
}

/// Finds the code of atomic operations in a file's debug information.
pub(super) fn atomic_code(entries: &Entries<'_>) -> Vec<AtomicRange> {
    let mut known = HashMap::new();
    let mut found = Vec::new();
    for unit in entries.unit_starts() {
        entries.each_code(unit, |Code { entry, origin, inlined }| {
            let is_one = match origin {
                Some(origin) => *known.entry(origin).or_insert_with(|| is_atomic(entries, entry)),
                None => is_atomic(entries, entry),
            };
            if is_one {
                found.extend(entry.ranges().into_iter().map(|range| AtomicRange { range, inlined }));
            }
        });
    }
    found
}

/// Whether a function is an atomic operation or is treated as one.
fn is_atomic<'a>(entries: &Entries<'a>, entry: &Entry<'a>) -> bool {
    match entries.linkage_name(entry) {
        Some(symbol) => synchronises(&plain(&demangle(&symbol))),
        // With line tables only, Rust's functions have no symbol either, but a name such as `atomic_load<usize>`.
        None => entries.name(entry).is_some_and(|name| {
            let name = name.split('<').next().unwrap_or_default();
            c_operation(name).is_some() || matches!(name, "read_volatile" | "write_volatile")
        }),
    }
}

/// Name prefixes of the atomic operations of C++ and Rust. The C++20 waiting operations (`std::barrier`, `wait`) make
/// some accesses without the lower layers, so they are listed too.
const OPERATIONS: [&str; 17] = [
    "std::atomic<",
    "std::atomic_ref<",
    "std::atomic_flag::",
    "std::atomic_",
    "std::__atomic_base<",
    "std::__atomic_float<",
    "std::__atomic_impl::",
    "std::__atomic_ref<",
    "std::__detail::__waiter",
    "std::__detail::__atomic_",
    "std::__1::atomic<",
    "std::__1::atomic_flag::",
    "std::__1::__atomic_base<",
    "std::__1::__cxx_atomic_",
    "boost::atomics::",
    "core::sync::atomic::",
    "<core::sync::atomic::",
];

/// Verbs of the atomic operations that compile to plain instructions. Other operations have a `lock` prefix.
const MOVES: [&str; 6] = ["load", "store", "read", "write", "get", "set"];
/// Verbs of read-modify-write operations. One that changes nothing may compile to a plain load.
const CHANGES: [&str; 15] = [
    "add", "sub", "inc", "dec", "and", "or", "xor", "fetch", "exchange", "xchg", "swap", "cas", "cmpxchg", "compare",
    "test",
];

/// Whether `name`, demangled and shortened by [`plain`], is an atomic operation of C++ or Rust, or an atomic load or
/// store of a C library.
pub fn is_atomic_operation(name: &str) -> bool {
    OPERATIONS.iter().any(|start| name.starts_with(start))
        || c_operation(name).is_some_and(|does| MOVES.contains(&does))
}

/// The verb in the name of a C atomic operation. It follows the word `atomic` and an optional type.
fn c_operation(name: &str) -> Option<&str> {
    const TYPES: [&str; 9] = ["int", "uint", "long", "pointer", "ptr", "bool", "size", "u32", "u64"];
    let is_atomic = |word: &&str| word.trim_end_matches(|digit: char| digit.is_ascii_digit()) == "atomic";
    let mut words = name.split('_').skip_while(|word| !is_atomic(word)).skip(1);
    let next = words.next()?;
    let does = if TYPES.contains(&next) { words.next()? } else { next };
    // Exclude names like `atomic_write_file`.
    let is_one = (MOVES.contains(&does) || CHANGES.contains(&does)) && !matches!(words.next(), Some("file" | "to"));
    is_one.then_some(does)
}

/// Whether threads may synchronise through this function. Besides atomic operations, this covers volatile accesses, and
/// reference counts, which the last owner reads with a plain load.
fn synchronises(name: &str) -> bool {
    const OTHERS: [&str; 4] = [
        "std::_Sp_counted_base<",
        "std::__1::__shared_count::",
        "core::ptr::read_volatile",
        "core::ptr::write_volatile",
    ];
    is_atomic_operation(name) || c_operation(name).is_some() || OTHERS.iter().any(|start| name.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::{is_atomic_operation, synchronises};
    use crate::frames::plain;
    use crate::names::{DebugInfo, demangle, elf};
    use object::{Object, ObjectSection};
    use std::path::{Path, PathBuf};
    use std::process::Command;

    #[test]
    fn functions_go_by_their_names() {
        for (symbol, expected) in [
            ("_ZN4core4sync6atomic11atomic_load17h0123456789abcdefE", true),
            ("_RINvNtNtCs6ycNlaeJrLF_4core4sync6atomic11atomic_loadjEB6_", true),
            ("_ZN4core3ptr13read_volatile17h0123456789abcdefE", true),
            ("_ZN4core3ptr4read17h0123456789abcdefE", false),
            ("_ZNKSt13__atomic_baseIiE4loadESt12memory_order", true),
            ("_ZNSt6atomicIbE5storeEbSt12memory_order", true),
            ("_ZNVKSt11atomic_flag4testESt12memory_order", true),
            ("_ZNSt16_Sp_counted_baseILN9__gnu_cxx12_Lock_policyE2EE10_M_releaseEv", true),
            ("_ZNKSt3__113__atomic_baseIjLb0EE4loadENS_12memory_orderE", true),
            ("_ZNSt6vectorISt6atomicIbESaIS1_EE4sizeEv", false),
            ("_ZNSt12_Vector_baseIiSaIiEE4sizeEv", false),
            ("atomic_write_file", false),
            ("atomic_load_zu", true),
            ("pg_atomic_read_u32_impl", true),
            ("g_atomic_int_get", true),
            ("rte_atomic64_cmpxchg", true),
            ("rbimpl_atomic_fetch_add", true),
            ("atomic_ops_init", false),
            ("is_atomic", false),
            ("nonatomic_load", false),
        ] {
            assert_eq!(synchronises(&plain(&demangle(symbol))), expected, "{symbol}: {}", plain(&demangle(symbol)));
        }
    }

    #[test]
    fn c_read_modify_write_functions_are_ordered_but_not_atomic_operations() {
        let names = ["atomic_store_zu", "atomic_load_b", "atomic_add", "atomic_fetch_add_u32"];
        assert_eq!(names.map(is_atomic_operation), [true, true, false, false]);
        assert!(names.into_iter().all(synchronises), "but it is ordered");
    }

    fn read_all(path: &Path) -> Option<usize> {
        let debug = DebugInfo::open(path, &[])?;
        let tables = debug.line_tables();
        let names = tables.first().map_or(0, |table| debug.atomic_names(table.unit).len());
        Some(names + debug.atomic_operations().len() + debug.typed_accesses(path, &std::fs::read(path).ok()?).len())
    }

    #[test]
    fn damaged_debug_information_does_not_panic() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = rust_program(folder.path());
        let whole = std::fs::read(&path).expect("its bytes");
        let sections = elf::with_elf(&path, |file| {
            let of = |name| file.section_by_name(name).and_then(|section| section.file_range()).expect("a section");
            [".debug_info", ".debug_abbrev", ".debug_line", ".debug_str"].map(of)
        });
        let is_long = std::env::var_os("RELIVE_LONG").is_some_and(|value| value != "0");
        for (index, (start, size)) in sections.expect("an ELF file").into_iter().enumerate() {
            // The sections take turns at the two kinds of damage; the long run gives each section both.
            let damages = [(0, 0xFF), (5, 0)];
            for &(part, byte) in if is_long { &damages[..] } else { &damages[index % 2..=index % 2] } {
                let mut damaged = whole.clone();
                let from = (start + size * part / 8) as usize;
                damaged[from..=from + (size / 64) as usize].fill(byte);
                std::fs::write(&path, &damaged).expect("room");
                assert!(read_all(&path).is_some());
            }
        }
        std::fs::write(&path, &whole[..whole.len() / 2]).expect("room");
        let _ = read_all(&path);
    }

    /// Builds a program in `folder`. The standard library has its atomic operations.
    fn rust_program(folder: &Path) -> PathBuf {
        std::fs::write(folder.join("empty.rs"), "fn main() {}").expect("room");
        assert!(Command::new("rustc").args(["-g", "empty.rs"]).current_dir(folder).status().expect("rustc").success());
        folder.join("empty")
    }

    #[test]
    fn atomic_accesses_of_a_rust_program_are_found() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = rust_program(folder.path());
        let pieces = DebugInfo::open(&path, &[]).expect("debug information").atomic_operations();
        assert!(!pieces.is_empty() && pieces.iter().all(|access| access.range.start < access.range.end));
        assert!(DebugInfo::open(Path::new("/nowhere"), &[]).is_none());
    }
}
