//! Finds accesses to shared variables in C code by their static types.
//!
//! In C, `atomic_load` or a read of a volatile variable compiles to a plain instruction in the calling function. Only
//! the type of the accessed object distinguishes it. So a data-flow analysis gives a type to each register that holds a
//! pointer. It starts from the variable locations in the debug information (`typing`), and follows loads of pointer
//! members, address arithmetic and copies along all paths of a function. An access to a whole atomic or volatile scalar
//! counts. One to the function's own stack variable counts only if that is atomic or its address is taken.
//!
//! A variable that a locked instruction modifies anywhere in the file is a synchronisation variable whatever its type,
//! so its other accesses count too. It is identified by its address, or as a member of a type.
//!
//! The result need not be exact: a false positive costs an event, and a missed access has to be found by `--learn`.

mod flow;
mod function;

use super::ElfBytes;
use super::types::{Leaf, Shared, TypeId};
use super::typing::Typing;
use flow::Flow;
use function::Function;
use object::elf::{R_X86_64_GLOB_DAT, R_X86_64_RELATIVE};
use object::{Object, ObjectSegment, ObjectSymbol, ObjectSymbolTable, RelocationFlags, RelocationTarget};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;

/// Identifies a variable across all functions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Variable {
    /// The variable at this address.
    At(u64),
    /// The member at this byte offset in all objects of the type with this name id.
    Member(u32, u64),
}

/// What an instruction accesses.
#[derive(Clone, Copy, Debug, Default)]
struct Accessed {
    variables: [Option<Variable>; 2],
    shared: Shared,
    /// Whether the variable is private to the function, as far as is known.
    own: bool,
}

/// The results so far.
#[derive(Debug, Default)]
struct Found {
    /// File addresses of the accesses that count.
    shared: BTreeSet<u64>,
    /// Accesses that count if one of their variables is in `locked`.
    candidates: Vec<(u64, [Option<Variable>; 2])>,
    /// Variables that locked instructions change.
    locked: HashSet<Variable>,
}

/// The data about a whole file that the analysis needs.
struct File<'a> {
    typing: &'a Typing,
    /// Its segments, by their addresses.
    segments: BTreeMap<u64, &'a [u8]>,
    /// GOT slots and other relocated words, with the file address that the loader stores in each. Position-independent
    /// code finds variables through them.
    slots: HashMap<u64, u64>,
}

/// The file addresses of the shared accesses in the ELF file `bytes`.
pub(super) fn accesses(typing: &Typing, bytes: &[u8]) -> BTreeSet<u64> {
    let Some(file) = File::new(typing, bytes) else { return BTreeSet::new() };
    let mut found = Found::default();
    for typed in &typing.functions {
        let function = Function::new(&file, typed);
        let mut flow = Flow::new(&function);
        flow.follow();
        flow.collect_accesses(&mut found);
    }
    let Found { shared: mut accesses, candidates, locked } = found;
    let counts = |variables: &[Option<Variable>; 2]| variables.iter().flatten().any(|one| locked.contains(one));
    accesses.extend(candidates.iter().filter(|(_, variables)| counts(variables)).map(|(at, _)| *at));
    accesses
}

/// The static target of an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reached {
    /// The type of the object.
    pub(super) of: TypeId,
    /// The offset of the first accessed byte in the object. All array elements count as element 0.
    pub(super) at: u64,
    /// Whether the accessed member has an atomic type.
    pub(super) is_atomic: bool,
    /// The paths to the instruction disagree about the type.
    pub(super) is_disputed: bool,
}

/// What a memory operand points to.
#[derive(Clone, Copy)]
struct Target {
    pointer: Pointer,
    is_disputed: bool,
}

/// The targets of the instructions in the functions that were analysed. An interpreter's loop takes long, and has many races.
#[derive(Default)]
pub(super) struct Targets(HashMap<u64, Option<Target>>);

impl Targets {
    /// The static target of the `size`-byte access at `pc`. `bytes` are those of the file.
    pub(super) fn reached(&mut self, typing: &Typing, bytes: &[u8], pc: u64, size: u64) -> Option<Reached> {
        if !self.0.contains_key(&pc)
            && let Some(typed) = typing.functions.iter().find(|it| it.ranges.iter().any(|range| range.contains(&pc)))
            && let Some(file) = File::new(typing, bytes)
        {
            let function = Function::new(&file, typed);
            let mut flow = Flow::new(&function);
            flow.follow();
            flow.collect_targets(&mut self.0);
        }
        let Target { pointer, is_disputed } = (*self.0.entry(pc).or_default())?;
        let is_atomic = pointer.leaf(typing, size as usize).shared == Shared::Atomic;
        Some(Reached { of: pointer.of, at: u64::try_from(pointer.at).ok()?, is_atomic, is_disputed })
    }
}

/// Maps each word that the loader relocates to an address in this file to that address.
fn slots(file: &ElfBytes<'_>) -> HashMap<u64, u64> {
    let symbols = file.dynamic_symbol_table();
    let address = |relocation: &object::Relocation| match (relocation.flags(), relocation.target()) {
        (RelocationFlags::Elf { r_type: R_X86_64_RELATIVE }, _) => u64::try_from(relocation.addend()).ok(),
        (RelocationFlags::Elf { r_type: R_X86_64_GLOB_DAT }, RelocationTarget::Symbol(symbol)) => {
            let symbol = symbols.as_ref()?.symbol_by_index(symbol).ok()?;
            Some(symbol.address()).filter(|address| *address != 0)
        }
        _ => None,
    };
    let relocations = file.dynamic_relocations().into_iter().flatten();
    relocations.filter_map(|(at, relocation)| Some((at, address(&relocation)?))).collect()
}

impl<'a> File<'a> {
    fn new(typing: &'a Typing, bytes: &'a [u8]) -> Option<Self> {
        let file = ElfBytes::parse(bytes).ok()?;
        let segments = file.segments().filter_map(|segment| Some((segment.address(), segment.data().ok()?))).collect();
        Some(Self { typing, segments, slots: slots(&file) })
    }

    /// The code at these addresses.
    fn code(&self, range: &Range<u64>) -> Option<&'a [u8]> {
        let (first, bytes) = self.segments.range(..=range.start).next_back()?;
        bytes.get((range.start - first) as usize..usize::try_from(range.end - first).ok()?)
    }
}

impl Found {
    /// Adds the access of the instruction at `at`. `locked` says whether it is an atomic read-modify-write.
    fn add(&mut self, at: u64, accessed: Accessed, locked: bool) {
        if locked {
            self.locked.extend(accessed.variables.iter().flatten());
            return;
        }
        match accessed.shared {
            Shared::No if accessed.variables != [None; 2] && !accessed.own => {
                self.candidates.push((at, accessed.variables));
            }
            Shared::No => {}
            Shared::Volatile if accessed.own => {}
            Shared::Volatile | Shared::Atomic => _ = self.shared.insert(at),
        }
    }
}

/// A typed pointer: the type of an object, and a byte offset in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pointer {
    of: TypeId,
    at: i64,
}

impl Pointer {
    /// The scalar of `bytes` bytes that the pointer points to.
    fn leaf(self, typing: &Typing, bytes: usize) -> Leaf {
        u64::try_from(self.at).map_or_default(|at| typing.types.leaf(self.of, at, bytes as u64))
    }

    /// Reduces the offset modulo the object's size, as if the object were an array element.
    fn wrapped(self, typing: &Typing) -> Self {
        let size = i64::try_from(typing.types.size(self.of)).unwrap_or(0);
        Self { at: self.at.checked_rem_euclid(size).unwrap_or(self.at), ..self }.moved(0, typing)
    }

    /// Adds `by` bytes to the pointer. All array elements count as element 0.
    fn moved(self, by: i64, typing: &Typing) -> Self {
        Self { at: typing.types.canonical(self.of, self.at.wrapping_add(by)), ..self }
    }
}
