//! Decides which code is instrumented: the program and its libraries, but not the internal accesses of libc, the loader
//! and the C++ runtime.
//!
//! Their own state is guarded by internal locks that are not recorded, or is atomic in ways that only they know, so a
//! race there says nothing about the program. Accesses to the program's memory do count if that is the function's
//! purpose (`memcpy`, `strlen`, the members of `std::string` and the like).

use super::calls;
use super::static_streams::StaticStreams;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ffi::CStr;
use core::ops::Range;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_patch::analysis::functions::{File, each_function};
use relive_patch::nondet::jumps;
use relive_rt::state::level::is_syscall_level;
use relive_sys::image::address_map::STUB_AREA;
use relive_sys::linux::signal::is_own_code;
use relive_sys::linux::{maps, syscall};
use relive_sys::sync::lock::Lock;

/// The name prefixes of the files whose code is not instrumented.
const RUNTIME: &[&[u8]] = &[
    b"libc.so",
    b"libc-",
    b"ld-linux",
    b"ld-2",
    b"ld-musl",
    b"libc.musl",
    b"libpthread",
    b"libgcc_s",
    b"libstdc++",
    b"libm.so",
];

/// The name prefixes of OpenMP runtimes. These are instrumented only in a search for accesses to order.
const OPENMP: &[&[u8]] = &[b"libgomp.so", b"libgomp-", b"libomp.so", b"libomp5", b"libiomp5"];

/// The name prefixes of other allocators, whose calls are followed instead (`allocators.rs`).
const ALLOCATORS: &[&[u8]] = &[b"libjemalloc", b"libtcmalloc", b"libmimalloc", b"libasan.so"];

/// The libc functions that operate on their caller's memory and are fully instrumented.
const FUNCTIONS: &[&CStr] = &[
    c"memcpy",
    c"memmove",
    c"mempcpy",
    c"memccpy",
    c"memset",
    c"bcopy",
    c"bzero",
    c"explicit_bzero",
    c"swab",
    c"__mempcpy",
    c"wmemcpy",
    c"wmemmove",
    c"wmemset",
    c"__memcpy_chk",
    c"__memmove_chk",
    c"__memset_chk",
    c"__mempcpy_chk",
    c"__explicit_bzero_chk",
    c"wmempcpy",
    c"__wmemcpy_chk",
    c"__wmemmove_chk",
    c"__wmempcpy_chk",
    c"__wmemset_chk",
];
/// The libc functions that scan for a terminator. They read whole vectors, including bytes before and after the string
/// that are not real accesses. Only their writes are instrumented; their reads are modelled (`calls.rs`).
const STRING_COPY_FUNCTIONS: &[&CStr] = &[
    c"strcpy",
    c"strncpy",
    c"stpcpy",
    c"stpncpy",
    c"strcat",
    c"strncat",
    c"wcscpy",
    c"wcsncpy",
    c"wcscat",
    c"__strcpy_chk",
    c"__strncpy_chk",
    c"__strcat_chk",
    c"__stpcpy_chk",
];
/// The name prefixes of the functions of libstdc++ that work on their caller's container: the members of `std::string`,
/// and the operations on the nodes of `std::map`, `std::set` and `std::list`. All other containers are inlined.
const CONTAINER_FUNCTIONS: &[&[u8]] = &[
    b"_ZNSt7__cxx1112basic_stringI",
    b"_ZNKSt7__cxx1112basic_stringI",
    b"_ZSt18_Rb_tree_",
    b"_ZSt28_Rb_tree_",
    b"_ZSt29_Rb_tree_",
    b"_ZNSt8__detail15_List_node_base",
];
/// An upper bound on the code size of these functions.
const FUNCTION_BYTES_MAX: u64 = 4096;

/// Which of a function's accesses are instrumented.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Counted {
    All,
    Writes,
    /// None. Such a function only marks where an instrumented one ends.
    Nothing,
}

/// The kind of library that code belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CodeOwner {
    Program,
    Runtime,
    OpenMp,
    Allocator,
}

impl CodeOwner {
    fn is_instrumented(self) -> bool {
        self == Self::Program || self != Self::Runtime && !crate::follows_openmp_constructs()
    }

    fn of(name: &[u8]) -> Self {
        let is_one_of = |names: &[&[u8]]| names.iter().any(|beginning| name.starts_with(beginning));
        if is_one_of(RUNTIME) {
            Self::Runtime
        } else if is_one_of(OPENMP) {
            Self::OpenMp
        } else if is_one_of(ALLOCATORS) {
            Self::Allocator
        } else {
            Self::Program
        }
    }
}

struct Known {
    /// The mapped code ranges and their owners.
    files: Vec<(Range<u64>, CodeOwner)>,
    /// The pages with anonymous code, cached because the kernel's list of mappings is too long to read for each
    /// instruction.
    anonymous_pages: BTreeSet<u64>,
    /// The libc functions, sorted by address, with the accesses to instrument.
    functions: Vec<(Range<u64>, Counted)>,
    /// The start and end of each of the [`CONTAINER_FUNCTIONS`], once they have been looked up.
    containers: Option<BTreeMap<u64, u64>>,
    streams: StaticStreams,
}

const PAGE_BITS: u32 = relive_sys::linux::constants::PAGE.ilog2();

static KNOWN: Lock<Known> = Lock::new(Known {
    files: Vec::new(),
    anonymous_pages: BTreeSet::new(),
    functions: Vec::new(),
    containers: None,
    streams: StaticStreams::NONE,
});

/// Looks the functions up, once, before anything is instrumented.
pub(super) fn look_up() {
    let named = FUNCTIONS.iter().map(|&name| (name, Counted::All));
    let named = named.chain(STRING_COPY_FUNCTIONS.iter().map(|&name| (name, Counted::Writes)));
    let named = named.chain(calls::names().map(|name| (name, Counted::Nothing)));
    let mut found = crate::libc::addresses(named);
    found.extend(crate::libc::boundaries().into_iter().map(|start| (start, Counted::Nothing)));
    // If an address is listed twice, the first entry wins.
    found.sort_unstable();
    found.dedup_by_key(|function| function.0);
    let ends = found.iter().skip(1).map(|function| function.0).chain([u64::MAX]);
    let functions = found
        .iter()
        .zip(ends)
        .filter(|(function, _)| function.1 != Counted::Nothing)
        .map(|(&(start, counted), next)| (start..next.min(start.saturating_add(FUNCTION_BYTES_MAX)), counted));
    KNOWN.lock().functions = functions.collect();
}

/// True if the reads of an instrumented instruction at `ip` count.
pub(super) fn is_read(ip: u64) -> bool {
    !LIBM.code().contains(&ip) && KNOWN.lock().function(ip).is_none_or(|counted| counted == Counted::All)
}

/// True if `ip` is the jump of a PLT stub (`jmp [rip + slot]`, `push number`, `jmp`), which reads a GOT slot.
pub(super) fn is_plt_stub(ip: u64) -> bool {
    let mut code = [0; 12];
    ip.is_multiple_of(16)
        && relive_dbi::read_own_memory(ip, &mut code) == code.len()
        && matches!(code, [0xFF, 0x25, _, _, _, _, 0x68, _, _, _, _, 0xE9])
}

impl Known {
    /// True if the code at `ip` belongs to a file that is instrumented, or to no file.
    fn counts(&mut self, ip: u64) -> bool {
        let page = ip >> PAGE_BITS;
        if let Some(owner) = find(&self.files, ip) {
            return owner.is_instrumented();
        }
        if self.anonymous_pages.contains(&page) {
            return true;
        }
        read(&mut self.files);
        // Anonymous code was generated by the program.
        let found = find(&self.files, ip);
        if found.is_none() {
            self.anonymous_pages.insert(page);
        }
        found.is_none_or(CodeOwner::is_instrumented)
    }

    /// The accesses to instrument in the listed libc function that contains `ip`, if any.
    fn function(&self, ip: u64) -> Option<Counted> {
        let after = self.functions.partition_point(|function| function.0.start <= ip);
        let (range, counted) = &self.functions[after.checked_sub(1)?];
        range.contains(&ip).then_some(*counted)
    }

    fn is_of_static_streams(&mut self, ip: u64) -> bool {
        let file = self.files.get(self.files.partition_point(|(range, _)| range.end <= ip));
        file.is_some_and(|(range, _)| range.contains(&ip) && self.streams.contain(range.start, ip))
    }

    fn is_of_container(&mut self, ip: u64) -> bool {
        is_of_cxx_runtime(ip)
            && self.containers.get_or_insert_with(find_containers).range(..=ip).next_back().is_some_and(|it| ip < *it.1)
    }
}

fn find_containers() -> BTreeMap<u64, u64> {
    let mut found = BTreeMap::new();
    maps::each_file_of_code(|range, first, path| {
        if !is_of_cxx_runtime(range.start as u64) {
            return;
        }
        let Ok(descriptor) = u32::try_from(syscall::open(path, syscall::O_RDONLY)) else { return };
        each_function(File::open(descriptor).bytes(), CONTAINER_FUNCTIONS, |_, code| {
            let start = range.start.wrapping_add(code.start.wrapping_sub(first));
            if range.contains(&start) {
                found.insert(start as u64, (start + code.len()) as u64);
            }
        });
        syscall::close(descriptor);
    });
    found
}

/// True if the accesses of the instruction at `ip` are instrumented.
pub(super) fn is_observed(ip: u64) -> bool {
    // A patch stub counts as the code that it replaces. One such stub wipes the stack after the loader has run.
    let original = STUB_AREA.contains(&(ip as usize)).then(|| jumps::original(ip as usize)).flatten();
    let ip = original.map_or(ip, |pc| pc as u64);
    let mut known = KNOWN.lock();
    let known = &mut *known;
    known.counts(ip) && !known.is_of_static_streams(ip)
        || LIBM.code().contains(&ip)
        || known.function(ip).is_some()
        || known.is_of_container(ip)
}

/// Forgets what is cached about a range, because something new was mapped there.
pub(super) fn forget(range: &Range<u64>) {
    let mut known = KNOWN.lock();
    known.files.retain(|(file, _)| file.end <= range.start || range.end <= file.start);
    known.streams.forget(range);
    if range.start < CXX_RUNTIME.code().end && CXX_RUNTIME.code().start < range.end {
        known.containers = None;
    }
    let pages = range.start >> PAGE_BITS..range.end.div_ceil(1 << PAGE_BITS);
    while let Some(&page) = known.anonymous_pages.range(pages.clone()).next() {
        known.anonymous_pages.remove(&page);
    }
}

/// True if `ip` is in the code of libc, the loader or the C++ runtime.
pub(super) fn is_of_runtime(ip: u64) -> bool {
    owner(ip) == Some(CodeOwner::Runtime)
}

/// True if all accesses of the code at `ip` are instrumented.
pub(crate) fn is_of_program(ip: u64) -> bool {
    !is_own_code(ip as usize) && !STUB_AREA.contains(&(ip as usize)) && KNOWN.lock().counts(ip)
}

/// Where a library has its code. Threads read that without the lock.
struct Library {
    name: &'static [u8],
    start: AtomicU64,
    end: AtomicU64,
}

impl Library {
    const fn named(name: &'static [u8]) -> Self {
        Self { name, start: AtomicU64::new(0), end: AtomicU64::new(0) }
    }

    #[inline]
    fn code(&self) -> Range<u64> {
        self.start.load(Relaxed)..self.end.load(Relaxed)
    }
}

static CXX_RUNTIME: Library = Library::named(b"libstdc++");
/// Only its writes count. It reads nothing but its tables, and writes only to its stack and to its results.
static LIBM: Library = Library::named(b"libm.so");
static LIBATOMIC: Library = Library::named(b"libatomic.so");

/// True if `ip`, which has been translated, is in libstdc++.
#[inline]
pub(crate) fn is_of_cxx_runtime(ip: u64) -> bool {
    CXX_RUNTIME.code().contains(&ip)
}

/// True if `ip`, which has been translated, is in libatomic.
#[inline]
pub(crate) fn is_of_libatomic(ip: u64) -> bool {
    LIBATOMIC.code().contains(&ip)
}

/// True if `ip` is in the code of an OpenMP runtime.
pub(super) fn is_of_openmp(ip: u64) -> bool {
    owner(ip) == Some(CodeOwner::OpenMp)
}

/// True if `path` names an OpenMP runtime.
pub(crate) fn is_openmp_file(path: &[u8]) -> bool {
    path.rsplit(|&byte| byte == b'/').next().map(CodeOwner::of) == Some(CodeOwner::OpenMp)
}

/// True if an OpenMP runtime is loaded.
pub(crate) fn has_openmp() -> bool {
    let mut known = KNOWN.lock();
    read(&mut known.files);
    known.files.iter().any(|(_, owner)| *owner == CodeOwner::OpenMp)
}

/// The mapping that contains `ip`, if it is from a file other than libc, the loader and the C++ runtime.
pub(crate) fn mapping_of_code(ip: u64) -> Option<Range<u64>> {
    mapping(ip, false)
}

/// The mapping that contains `ip`, if its file may have hooked functions. At the syscall level libc's allocator has.
pub(crate) fn mapping_to_search(ip: u64) -> Option<Range<u64>> {
    mapping(ip, is_syscall_level())
}

fn mapping(ip: u64, may_be_runtime: bool) -> Option<Range<u64>> {
    let mut known = KNOWN.lock();
    // This reads the list of mappings again if `ip` is new.
    known.counts(ip);
    let file = known
        .files
        .iter()
        .find(|(range, owner)| range.contains(&ip) && (may_be_runtime || *owner != CodeOwner::Runtime));
    file.map(|(range, _)| range.clone())
}

/// True if `ip` is in file-backed code.
pub(super) fn is_in_file(ip: u64) -> bool {
    owner(ip).is_some()
}

fn owner(ip: u64) -> Option<CodeOwner> {
    let mut known = KNOWN.lock();
    if known.files.is_empty() {
        read(&mut known.files);
    }
    find(&known.files, ip)
}

/// `files` are in address order, as the kernel lists them.
fn find(files: &[(Range<u64>, CodeOwner)], ip: u64) -> Option<CodeOwner> {
    let (range, owner) = files.get(files.partition_point(|(range, _)| range.end <= ip))?;
    range.contains(&ip).then_some(*owner)
}

fn read(files: &mut Vec<(Range<u64>, CodeOwner)>) {
    files.clear();
    let libc = crate::libc::static_code();
    let mut libraries = [(&CXX_RUNTIME, 0..0), (&LIBATOMIC, 0..0), (&LIBM, 0..0)];
    maps::each_file_of_code(|range, _, path| {
        let name = path.rsplit(|&b| b == b'/').next().unwrap_or(path);
        let (start, end) = (range.start as u64, range.end as u64);
        if (start..end).contains(&libc.start) {
            files.extend([(start..libc.start, CodeOwner::Program), (libc.start..end, CodeOwner::Runtime)]);
        } else {
            files.push((start..end, CodeOwner::of(name)));
        }
        if let Some((_, code)) = libraries.iter_mut().find(|(library, _)| name.starts_with(library.name)) {
            *code = if code.end == range.start { code.start..range.end } else { range };
        }
    });
    for (library, code) in libraries {
        library.start.store(code.start as u64, Relaxed);
        library.end.store(code.end as u64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::is_observed;

    #[test]
    fn own_code_counts_and_the_c_librarys_does_not() {
        assert!(is_observed(own_code_counts_and_the_c_librarys_does_not as *const () as u64));
        let exit = relive_sys::image::real_symbol::next_symbol(c"exit", None);
        assert!(exit != 0 && !is_observed(exit as u64));
    }
}
