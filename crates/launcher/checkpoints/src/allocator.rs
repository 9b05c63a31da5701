//! Finds libc's allocator in a replayed process, by its symbols.

use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSymbol, ReadCache};
use relive_debuginfo::names::base_name;
use relive_debuginfo::stacks::RawModule;
use relive_trace::control::debugger::history::HEAP_FUNCTIONS;
use std::fs::File;

/// Only glibc's allocator has this function. A static program has it if it has that `malloc`.
const OF_GLIBC: &str = "malloc_trim";
/// The same for the allocator of musl 1.2.1 and later, of which a shared library exports the second.
const OF_MUSL: [&str; 2] = ["__malloc_alloc_meta", "__dls2b"];

/// The allocator of glibc or musl.
#[derive(Clone, Copy, Debug)]
pub struct Allocator {
    /// The addresses of [`HEAP_FUNCTIONS`], or 0 for those that a static program lacks.
    pub functions: [u64; HEAP_FUNCTIONS.len()],
    /// Whether it is glibc's.
    pub is_of_glibc: bool,
}

impl Allocator {
    /// Whether a block may lie among a module's data. musl's dynamic loader gives it the rest of each writable page.
    pub fn uses_modules(&self) -> bool {
        !self.is_of_glibc
    }

    /// Looks in the shared libc among these whole `modules`, or else in the first, which is then a static program.
    pub fn find<'a>(mut modules: impl Iterator<Item = &'a RawModule> + Clone) -> Option<Self> {
        let is_libc =
            |module: &&RawModule| ["libc.so", "ld-musl"].iter().any(|it| base_name(module.path()).starts_with(it));
        let libc = modules.clone().find(is_libc).or(modules.next())?;
        let is_function = |name: &str| HEAP_FUNCTIONS.iter().any(|known| known.1 == name);
        let all = symbols(libc, |name| name == OF_GLIBC || OF_MUSL.contains(&name) || is_function(name));
        let address = |wanted: &str| all.iter().find(|(name, _)| name == wanted).map(|&(_, address)| address);
        let is_of_glibc = address(OF_GLIBC).is_some();
        let is_known = is_of_glibc || OF_MUSL.iter().any(|name| address(name).is_some());
        let functions = HEAP_FUNCTIONS.map(|(_, name)| address(name).unwrap_or(0));
        (is_known && address("malloc").is_some()).then_some(Self { functions, is_of_glibc })
    }
}

/// The mangled names and the addresses of the wanted symbols of a whole `module`.
pub fn symbols(module: &RawModule, is_wanted: impl Fn(&str) -> bool) -> Vec<(String, u64)> {
    let read = || {
        let contents = ReadCache::new(File::open(&module.file).ok()?);
        let file = ElfFile64::<LittleEndian, _>::parse(&contents).ok()?;
        let defined = file.symbols().chain(file.dynamic_symbols()).filter(ObjectSymbol::is_definition);
        let named = defined.filter_map(|it| Some((it.name().ok()?, it.address().wrapping_add(module.bias))));
        Some(named.filter(|(name, _)| is_wanted(name)).map(|(name, at)| (name.to_owned(), at)).collect())
    };
    read().unwrap_or_default()
}
