//! Finds the observed functions in the dynamic symbols and the symbol tables of the mapped files.

use super::hand_overs::HandOver;
use super::points;
use super::table::{self, Function};
use crate::gate::allocators;
use crate::gate::observer::Interest;
use crate::gate::operation::are_accesses_wanted;
use crate::state::level;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use relive_patch::analysis::functions::{File, Symbol, each_symbol};
use relive_sys::linux::signal::is_own_code;
use relive_sys::linux::{maps, syscall};

/// The beginnings of the file names of a shared libc and its dynamic loader.
const LIBC_FILES: &[&[u8]] = &[b"libc.so", b"libc-2.", b"libpthread", b"ld-linux", b"ld-2.", b"ld-musl", b"libc.musl"];
/// A file of glibc with pthread functions has one of these, whether it is shared or static.
const OF_GLIBC: &[&[u8]] = &[b"gnu_get_libc_version", b"__lll_lock_wait", b"__pthread_register_cancel"];

/// The implementation of a function, which decides the layout of its objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Libc {
    Glibc,
    Musl,
}

/// A variable of libc.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variable {
    Input,
    Output,
    Error,
    Environment,
}

const VARIABLES: [&[u8]; 4] = [b"_IO_2_1_stdin_", b"_IO_2_1_stdout_", b"_IO_2_1_stderr_", b"__environ"];

/// A mapping of code from a file.
#[derive(Clone)]
struct Mapping {
    range: Range<u64>,
    is_libc: bool,
    /// It is glibc's dynamic loader.
    is_loader: bool,
}

pub(super) struct Symbols {
    /// The mappings that have been searched.
    mappings: Vec<Mapping>,
    entries: BTreeMap<u64, (Function, Libc)>,
    /// The addresses of the [`VARIABLES`].
    variables: [u64; VARIABLES.len()],
    /// The code of libc's function `syscall`.
    raw_call: Range<u64>,
    /// The path of libc, and what the dynamic loader has added to its addresses.
    libc: (Vec<u8>, u64),
    /// One of the files is glibc, or has it.
    has_glibc: bool,
    /// A file may have been mapped since the last search.
    is_stale: bool,
}

fn overlaps(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start < other.end && other.start < one.end
}

/// Whether `path` names a shared libc or its dynamic loader.
pub fn is_libc_file(path: &[u8]) -> bool {
    LIBC_FILES.iter().any(|start| file_name(path).starts_with(start))
}

fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|&byte| byte == b'/').next().unwrap_or_default()
}

pub(super) fn each_symbol_in(path: &[u8], prefixes: &[&[u8]], mut visit: impl FnMut(Symbol<'_>)) {
    if path.is_empty() {
        return;
    }
    let Ok(descriptor) = u32::try_from(syscall::open(path, syscall::O_RDONLY)) else { return };
    each_symbol(File::open(descriptor).bytes(), prefixes, &mut visit);
    syscall::close(descriptor);
}

impl Symbols {
    pub(super) const NONE: Self = Self {
        mappings: Vec::new(),
        entries: BTreeMap::new(),
        variables: [0; _],
        raw_call: 0..0,
        libc: (Vec::new(), 0),
        has_glibc: false,
        is_stale: true,
    };

    pub(super) fn expect_new_file(&mut self) {
        self.is_stale = true;
    }

    /// Forgets the files in `range`, because something else is there now.
    pub(super) fn forget(&mut self, range: &Range<u64>) {
        for gone in self.mappings.extract_if(.., |mapping| overlaps(&mapping.range, range)) {
            self.entries.retain(|address, _| !gone.range.contains(address));
            self.is_stale = true;
        }
    }

    pub(super) fn update(&mut self) {
        if !core::mem::take(&mut self.is_stale) {
            return;
        }
        let mut new = Vec::new();
        maps::each_file_of_code(|range, offset, path| {
            let mapping = Mapping {
                range: range.start as u64..range.end as u64,
                is_libc: is_libc_file(path),
                is_loader: file_name(path).starts_with(b"ld-linux"),
            };
            if !is_own_code(range.start) && !self.mappings.iter().any(|known| overlaps(&known.range, &mapping.range)) {
                new.push((mapping.clone(), offset, path.to_vec()));
                self.mappings.push(mapping);
            }
        });
        for (mapping, offset, path) in new {
            self.search(&mapping, offset, &path);
        }
    }

    /// Adds the functions of the file at `path`, which is mapped from `offset` on.
    fn search(&mut self, &Mapping { ref range, is_libc, .. }: &Mapping, offset: usize, path: &[u8]) {
        // The first file of libc is the dynamic loader, which is there from the start.
        let is_static = !self.mappings.iter().any(|mapping| mapping.is_libc);
        if points::are_wanted() && !is_libc && !is_static {
            return;
        }
        let has_hand_overs = are_accesses_wanted() || points::are_wanted();
        // Only the event log needs to know when a mutex's memory is used anew.
        let of_allocators = if Interest::Operations.is_declared() { allocators::PREFIXES } else { &[] };
        let of_races: &[&[u8]] = match (has_hand_overs, is_libc || is_static) {
            (false, _) => &[],
            (true, false) => &[b"_Unwind_ForcedUnwind"],
            (true, true) => &[b""],
        };
        let (mut found, mut libc, mut has_pthread, mut has_allocator) = (Vec::new(), Libc::Musl, false, false);
        let (mut variables, mut bias) = (Vec::new(), 0);
        let prefixes = [table::PREFIXES, OF_GLIBC, of_allocators, allocators::MARKERS, of_races].concat();
        each_symbol_in(path, &prefixes, |symbol| {
            let Symbol { name, kind, .. } = symbol;
            variables.extend(VARIABLES.iter().position(|known| *known == name).zip(Some(symbol.address as u64)));
            let address = range.start.wrapping_add(symbol.offsets.start.wrapping_sub(offset) as u64);
            if kind != Symbol::FUNCTION || !range.contains(&address) {
                return;
            }
            bias = address.wrapping_sub(symbol.address as u64);
            if OF_GLIBC.contains(&name) {
                libc = Libc::Glibc;
            } else if name == b"syscall" {
                self.raw_call = address..address + symbol.offsets.len() as u64;
            }
            has_pthread |= matches!(name, b"pthread_create" | b"pthread_mutex_lock");
            has_allocator |= name == b"malloc" || allocators::MARKERS.contains(&name);
            let name = str::from_utf8(name).unwrap_or_default();
            let allocator = if of_allocators.is_empty() { None } else { allocators::Function::named(name) };
            let hand_over = HandOver::named(name).filter(|&function| has_hand_overs || function == HandOver::Once);
            let function = hand_over.map(Function::HandOver).or(Function::named(name));
            found.extend(function.or(allocator.map(Function::Allocator)).map(|it| (address, it)));
        });
        self.has_glibc |= libc == Libc::Glibc;
        if !variables.is_empty() {
            self.libc = (path.to_vec(), bias);
        }
        for (index, address) in variables {
            self.variables[index] = bias.wrapping_add(address);
        }
        // Any program may have a function `sem_post` or `mi_free` of its own. A sanitizer's wrappers end in libc's.
        let is_meant = |address, function| match function {
            Function::Allocator(_) => has_allocator,
            Function::HandOver(function) => self.is_in_libc(address) || function == HandOver::Unwinds,
            _ => has_pthread && (is_libc || is_static),
        };
        found.retain(|&(address, function)| is_meant(address, function));
        self.entries.extend(found.into_iter().map(|(address, function)| (address, (function, libc))));
    }

    pub(super) fn variable(&self, variable: Variable) -> u64 {
        self.variables[variable as usize]
    }

    /// Whether the system call at `ip` is the program's own, and not one that libc makes for itself.
    pub(super) fn is_raw_call(&self, ip: u64) -> bool {
        !self.is_in_libc(ip) || self.raw_call.contains(&ip)
    }

    /// The addresses of those functions of libc that have these `names`. The dynamic loader must have relocated it.
    pub(super) fn of_libc<'a>(&mut self, names: &BTreeSet<&'a [u8]>) -> Vec<(&'a [u8], u64)> {
        self.update();
        let (mut found, (path, bias)) = (Vec::new(), &self.libc);
        each_symbol_in(path, &[b""], |Symbol { name, kind, address, .. }| {
            let address = bias.wrapping_add(address as u64);
            // SAFETY: a resolver has no arguments, and only reads what the dynamic loader knows of the processor.
            let resolve = || unsafe { core::mem::transmute::<u64, extern "C" fn() -> u64>(address)() };
            match (names.get(name), kind) {
                (Some(&name), Symbol::FUNCTION) => found.push((name, address)),
                (Some(&name), Symbol::RESOLVER) => found.push((name, level::with_program_thread_pointer(resolve))),
                _ => {}
            }
        });
        found
    }

    /// The addresses of those functions of libc whose names are `wanted`.
    pub(super) fn all_of_libc(&mut self, wanted: impl Fn(&[u8]) -> bool) -> Vec<u64> {
        self.update();
        let (mut found, (path, bias)) = (Vec::new(), &self.libc);
        each_symbol_in(path, &[b""], |Symbol { name, kind, address, .. }| {
            found.extend((kind == Symbol::FUNCTION && wanted(name)).then(|| bias.wrapping_add(address as u64)));
        });
        found
    }

    pub(super) fn has_entry_in(&mut self, block: &Range<u64>) -> bool {
        self.update();
        self.entries.range(block.clone()).next().is_some()
    }

    pub(super) fn entry_at(&self, ip: u64) -> Option<(Function, Libc)> {
        self.entries.get(&ip).copied()
    }

    /// Whether any function that synchronises is known.
    pub(super) fn has_pthread(&mut self) -> bool {
        self.update();
        self.entries.values().any(|(function, _)| function.synchronises())
    }

    fn mapping(&self, address: u64) -> Option<&Mapping> {
        self.mappings.iter().find(|mapping| mapping.range.contains(&address))
    }

    pub(super) fn are_in_one_file(&mut self, one: u64, other: u64) -> bool {
        self.update();
        self.mapping(one).is_some_and(|mapping| mapping.range.contains(&other))
    }

    pub(super) fn has_glibc(&mut self) -> bool {
        self.update();
        self.has_glibc
    }

    pub(super) fn is_in_loader(&self, address: u64) -> bool {
        self.mapping(address).is_some_and(|mapping| mapping.is_loader)
    }

    pub(super) fn is_code(&self, address: u64) -> bool {
        self.mapping(address).is_some()
    }

    /// Whether `address` is in libc or its dynamic loader.
    pub(super) fn is_in_libc(&self, address: u64) -> bool {
        self.mapping(address).is_some_and(|mapping| mapping.is_libc) || super::static_libc().contains(&address)
    }
}
