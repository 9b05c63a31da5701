//! Chooses the plain accesses of one file that are to be ordered. One too many costs an event, and one too few a replay.

use super::binary::{Binary, Code};
use super::first_attempt;
use super::function::{Access, Escapes, Function, Place};
use super::marks::{Marks, Ranges};
use iced_x86::Register;
use std::collections::{BTreeSet, HashSet};

/// A merged access to a frame counts if the address of a variable at most this far before it is taken. Most of them
/// only reload a register.
const MERGED_REACH_BYTES: i64 = 256;
/// The most accesses without debug information that are ordered in a file whose other code has some. That is enough for
/// the start-up code and the helper functions that a linker adds.
const UNDESCRIBED_ACCESSES_MAX: usize = 200;
/// Parts of the symbols of the functions in libstdc++ and libc++ that have atomic loads and stores.
const LIBRARY_FUNCTIONS: [&str; 9] = [
    "atomic",
    "call_once",
    "barrier",
    "__shared_count",
    "__shared_weak_count",
    "__wait_impl",
    "__notify_impl",
    "default_resource",
    "exception_ptr",
];

/// The crates, as symbols spell them, that Rust's standard library brings without line tables. They read debug
/// information for a backtrace, or do arithmetic, and share nothing between threads.
const STD_CRATES: [&str; 8] = [
    "9addr2line",
    "5adler",
    "6adler2",
    "17compiler_builtins",
    "5gimli",
    "11miniz_oxide",
    "6object4read",
    "14rustc_demangle",
];

/// What is known about a file, besides its code.
#[derive(Debug)]
pub(super) enum Knowledge {
    /// Any of its accesses may be atomic.
    ThreadLibrary,
    /// The functions with these addresses have its atomic accesses.
    Functions(HashSet<u64>),
    /// Its debug information has these marks. In the functions with these addresses, which have none, any access may be
    /// atomic.
    Marks(Box<Marks>, HashSet<u64>),
    Nothing,
}

impl Knowledge {
    pub(super) fn of_language_library(binary: &Binary<'_>) -> Self {
        let named = binary.symbols().filter(|(name, _)| LIBRARY_FUNCTIONS.iter().any(|part| name.contains(part)));
        Self::Functions(named.map(|(_, address)| address).collect())
    }

    fn has_whole(&self, function: u64) -> bool {
        match self {
            Self::ThreadLibrary => true,
            Self::Functions(whole) | Self::Marks(_, whole) => whole.contains(&function),
            Self::Nothing => false,
        }
    }
}

/// The functions of a file that its line tables leave out.
#[derive(Debug, Default)]
pub(super) struct Undescribed {
    /// Their addresses, with the number of accesses that each makes.
    pub(super) functions: Vec<(u64, usize)>,
    pub(super) has_atomic_instructions: bool,
}

impl Undescribed {
    pub(super) fn in_file(binary: &Binary<'_>, described: &Ranges) -> Self {
        let mut found = Self::default();
        let is_of_std = |name: &str| name.starts_with('_') && STD_CRATES.iter().any(|part| name.contains(part));
        let of_std: HashSet<u64> = binary.symbols().filter(|(name, _)| is_of_std(name)).map(|(_, at)| at).collect();
        let is_missing = |code: &Code<'_>| !described.contains(code.address) && !of_std.contains(&code.address);
        for code in binary.functions().into_iter().filter(is_missing) {
            let function = Function::decode(code);
            let escapes = function.escapes();
            let shared = function.accesses().filter(|access| may_be_shared(binary, &escapes, access, i64::MAX));
            let accesses: Vec<Access> = shared.collect();
            found.has_atomic_instructions |= accesses.iter().any(|access| access.is_locked);
            if !accesses.is_empty() {
                found.functions.push((code.address, accesses.len()));
            }
        }
        found
    }

    /// Whether they have so few accesses that all can be ordered.
    pub(super) fn are_few(&self) -> bool {
        self.functions.iter().map(|(_, accesses)| accesses).sum::<usize>() <= UNDESCRIBED_ACCESSES_MAX
    }
}

/// The accesses to order, without the atomic read-modify-write instructions.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) offsets: BTreeSet<u64>,
    /// How many of them the debug information shows to be atomic or volatile.
    pub(super) certain: usize,
}

pub(super) fn accesses(binary: &Binary<'_>, knowledge: &Knowledge) -> Found {
    let mut found = BTreeSet::new();
    let mut certain = 0;
    // A static variable is atomic in all functions if it is in one.
    let mut atomic_variables = HashSet::new();
    let mut static_accesses = Vec::new();
    for code in binary.functions() {
        let function = Function::decode(code);
        let escapes = function.escapes();
        let is_whole = knowledge.has_whole(function.address());
        let marks = if let Knowledge::Marks(marks, _) = knowledge { Some(marks) } else { None };
        for access in function.accesses() {
            if let Place::Static(variable) = access.place {
                if !binary.is_variable(variable) {
                    continue;
                }
                if access.is_locked || marks.is_some_and(|marks| marks.operations.contains(access.address)) {
                    atomic_variables.insert(variable);
                }
                static_accesses.extend((!access.is_locked).then_some((variable, access.offset)));
            }
            let counts = is_whole && may_be_shared(binary, &escapes, &access, i64::MAX)
                || marks.is_some_and(|marks| is_marked(binary, &function, &escapes, &access, marks));
            if counts && !access.is_locked {
                found.insert(access.offset);
                certain += usize::from(marks.is_some_and(|marks| marks.is_certain(access.address)));
            }
        }
        let loads = first_attempt::loads(&function).into_iter();
        found.extend(loads.filter(|load| may_be_shared(binary, &escapes, load, i64::MAX)).map(|load| load.offset));
    }
    static_accesses.retain(|(variable, _)| atomic_variables.contains(variable));
    found.extend(static_accesses.into_iter().map(|(_, offset)| offset));
    Found { offsets: found, certain }
}

/// Whether another thread can reach what `access` touches. A variable in the frame has at most `reach` bytes.
fn may_be_shared(binary: &Binary<'_>, escapes: &Escapes, access: &Access, reach: i64) -> bool {
    match access.place {
        Place::Frame(base, distance) => escapes.reach(base, distance, reach),
        Place::Static(address) => binary.is_variable(address),
        Place::ThreadLocal => false,
        Place::Other => true,
    }
}

fn is_marked(binary: &Binary<'_>, function: &Function<'_>, escapes: &Escapes, access: &Access, marks: &Marks) -> bool {
    let address = access.address;
    if marks.typed.contains(&address) {
        return true;
    }
    if marks.operations.contains(address) || marks.statements.contains(address) {
        return match access.place {
            Place::Frame(..) if marks.functions.contains(function.address()) => false,
            // Code without optimisation keeps every value in its frame.
            Place::Frame(Register::RBP, distance) => escapes.reach(Register::RBP, distance, i64::MAX),
            _ => true,
        };
    }
    marks.merged.contains(address)
        && marks.may_synchronise.overlaps(&function.range())
        && function.has_atomic_form(access)
        && may_be_shared(binary, escapes, access, MERGED_REACH_BYTES)
}

/// Whether the file has an atomic read-modify-write instruction.
pub(super) fn has_atomic_instructions(binary: &Binary<'_>) -> bool {
    const LOCK: u8 = 0xF0;
    const EXCHANGES: [u8; 2] = [0x86, 0x87];
    // Decoding is slow, and few functions have bytes that even look like one.
    let may_have = |bytes: &[u8]| {
        let mut candidates = memchr::memchr3_iter(LOCK, EXCHANGES[0], EXCHANGES[1], bytes);
        candidates.any(|at| relive_patch::atomics::Access::atomic_rmw_at(&bytes[at..]).is_some())
    };
    let mut candidates = binary.functions().into_iter().filter(|code| may_have(code.bytes));
    candidates.any(|code| Function::decode(code).accesses().any(|access| access.is_locked))
}
