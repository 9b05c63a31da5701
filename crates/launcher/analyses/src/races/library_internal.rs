//! Filters out library-internal races: those of glibc or an OpenMP runtime on its own data. They are counted but not
//! reported.
//!
//! The owner of the bytes decides, not the code that accesses them. What libc does to its caller's memory inside
//! `fread` or `qsort` counts as the caller's access.
//!
//! An OpenMP runtime's barriers order the program's threads, so its accesses are analysed like the program's. But it
//! creates and destroys teams of threads with unsynchronised plain loads and stores, which the program's author cannot
//! fix.

use relive_debuginfo::names::base_name;
use relive_debuginfo::stacks::RawModule;
use relive_race_reports::raw::{AccessKind, RawAccess, RawRace, RawUnobserved};
use relive_session::replay::Replayer;
use relive_store::saved_files;
use std::path::Path;

/// The file name prefixes of glibc, musl and their dynamic loaders.
const RUNTIME: &[&str] = &["libc.so", "libc-2", "ld-linux", "ld-2", "ld-musl", "libc.musl"];
/// Those of glibc's dynamic loader alone.
const LOADER: &[&str] = &["ld-linux", "ld-2"];
/// The file name prefixes of the OpenMP runtimes of GCC, Clang and Intel.
const OPENMP: &[&str] = &["libgomp.so", "libgomp-", "libomp.so", "libomp5", "libiomp5"];

/// The library to which a race is internal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Library {
    /// glibc or the dynamic loader.
    C,
    /// An OpenMP runtime.
    OpenMp,
}

/// Returns the library to which `race` is internal: the library owns the bytes, and it accesses them on its own behalf.
pub(super) fn owner(race: &RawRace, modules: &[RawModule]) -> Option<Library> {
    let of = |address, names| is_of(address, names, modules);
    let allocated = race.block.as_ref().and_then(|block| block.allocated.stack.addresses.first());
    let is_own = |names| of(race.address, names) || allocated.is_some_and(|&by| of(by, names));
    // The OpenMP runtime may call libc to copy or clear memory, so skip libc's frames.
    let by_openmp = |access: &RawAccess| {
        access.stack.addresses.iter().find(|&&at| !of(at, RUNTIME)).is_some_and(|&at| of(at, OPENMP))
    };
    if race.accesses.iter().all(by_openmp) && is_own(OPENMP) {
        return Some(Library::OpenMp);
    }
    // The loader's blocks are a thread's table of thread-local storage, and that storage. Whichever thread reuses or drops the stack of
    // an ended thread frees them, under a lock of libc.
    let is_of_loader =
        race.block.iter().flat_map(|block| block.allocated.stack.addresses.iter().take(2)).any(|&by| of(by, LOADER));
    if is_of_loader && race.accesses.iter().any(|access| access.kind == AccessKind::Free) {
        return Some(Library::C);
    }
    let is_c = match race.accesses.iter().filter(|access| is_libc_internal(access, modules)).count() {
        0 => false,
        // libc often returns what it allocates to its caller, as `strdup` does, so here only its static data counts.
        1 => of(race.address, RUNTIME),
        _ => is_own(RUNTIME),
    };
    is_c.then_some(Library::C)
}

/// Whether a process may load an OpenMP runtime after the detector has started, as each does at the syscall level.
pub(super) fn loads_openmp_late(replayer: &Replayer) -> bool {
    let is_openmp = |path: &Path| OPENMP.iter().any(|start| base_name(&path.to_string_lossy()).starts_with(start));
    replayer.recording().first_at_syscall_level().is_some()
        && saved_files::binaries(replayer.folder(), replayer.recording()).iter().any(|(path, _)| is_openmp(path))
}

/// Adds the number of filtered races of each library to `unobserved`.
pub(super) fn count(owners: &[Library], unobserved: &mut Vec<RawUnobserved>) {
    let said = [
        (Library::C, "the C library's accesses to its own data, whose locks are not recorded"),
        (Library::OpenMp, "races of OpenMP's runtime in its own data"),
    ];
    for (library, what) in said {
        let count = owners.iter().filter(|&&owner| owner == library).count() as u64;
        if count > 0 {
            unobserved.push(RawUnobserved { what: what.to_owned(), count });
        }
    }
}

/// Whether the access was made by a libc function that another libc function called.
fn is_libc_internal(access: &RawAccess, modules: &[RawModule]) -> bool {
    let frames = &access.stack.addresses;
    let of_runtime = |&address: &u64| is_of(address, RUNTIME, modules);
    frames.len() > 3 && frames[..2].iter().all(of_runtime) && !frames[2..].iter().all(of_runtime)
}

/// Whether `address` lies in a file whose name starts with one of `names`.
fn is_of(address: u64, names: &[&str], modules: &[RawModule]) -> bool {
    let module = modules.iter().find(|module| (module.start..module.end).contains(&address));
    let name = module.and_then(|module| module.path().rsplit('/').next());
    name.is_some_and(|name| names.iter().any(|beginning| name.starts_with(beginning)))
}

#[cfg(test)]
mod tests {
    use super::{Library, owner};
    use relive_debuginfo::stacks::{RawModule, RawStack};
    use relive_race_reports::raw::{RawAccess, RawBlock, RawOrigin, RawRace};

    const PROGRAM: u64 = 0x1000;
    const LIBRARY: u64 = 0x7000;
    const OPENMP: u64 = 0x5000;

    fn owner_of(address: u64, allocated: Option<u64>, stacks: [&[u64]; 2]) -> Option<Library> {
        let module =
            |file: &str, start| RawModule { file: file.to_owned(), start, end: start + 0x1000, ..RawModule::default() };
        let modules = [
            module("/bin/program", PROGRAM),
            module("/lib/libc.so.6", LIBRARY),
            module("/usr/lib/libgomp.so.1.0.0", OPENMP),
        ];
        let access = |frames: &[u64]| RawAccess { stack: RawStack::of_access(frames.to_vec()), ..RawAccess::default() };
        let block = allocated.map(|by| RawBlock {
            allocated: RawOrigin { stack: RawStack::of_call(vec![by]), ..RawOrigin::default() },
            ..RawBlock::default()
        });
        owner(&RawRace { address, block, accesses: stacks.map(access), ..RawRace::default() }, &modules)
    }

    #[test]
    fn it_is_decided_by_the_bytes() {
        let inner = &[LIBRARY, LIBRARY + 1, PROGRAM, LIBRARY + 2][..];
        let outer = &[LIBRARY, PROGRAM, PROGRAM, LIBRARY + 2][..];
        let is_own = |address, allocated, stacks| owner_of(address, allocated, stacks) == Some(Library::C);
        assert!(is_own(LIBRARY + 0x800, None, [inner, outer]), "its own variables");
        assert!(!is_own(LIBRARY + 0x800, None, [outer, outer]), "the program's doing");
        assert!(!is_own(PROGRAM + 0x800, None, [inner, inner]), "the program's variables");
        assert!(!is_own(0x9000, None, [inner, inner]), "the owner is unknown");
        assert!(is_own(0x9000, Some(LIBRARY), [inner, inner]), "a stream's buffer");
        assert!(!is_own(0x9000, Some(LIBRARY), [inner, outer]), "a copy made for the program");
        assert!(!is_own(0x9000, Some(PROGRAM), [inner, inner]), "two threads sort one block");
    }

    #[test]
    fn openmp_sets_up_its_teams_by_itself() {
        let (inner, outer) = (&[OPENMP, PROGRAM][..], &[PROGRAM, OPENMP][..]);
        let is_own = |address, allocated, stacks| owner_of(address, allocated, stacks) == Some(Library::OpenMp);
        assert!(is_own(0x9000, Some(OPENMP + 8), [inner, inner]), "a team");
        assert!(is_own(OPENMP + 0x800, None, [inner, inner]), "its settings");
        assert!(is_own(0x9000, Some(OPENMP + 8), [inner, &[LIBRARY, OPENMP, PROGRAM]]), "memset, called by it");
        assert!(!is_own(0x9000, Some(PROGRAM), [inner, inner]), "what a program copies by it");
        assert!(!is_own(0x9000, Some(OPENMP), [inner, outer]), "what it gave to the program");
        assert!(!is_own(0x9000, Some(OPENMP), [outer, outer]), "what a loop's threads do");
    }
}
