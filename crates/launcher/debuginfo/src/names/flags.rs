//! Finds a `volatile` or atomic variable that threads can share, such as a stop flag. `--level auto` asks for one,
//! because its loads and stores are plain instructions, which a parallel recording does not order.
//!
//! Only declarations are read, so the answer errs towards "can share". Names that are reserved for the C and C++
//! libraries do not count: their headers declare many such members that a program never uses.

use super::dwarf::{Entries, Entry};
use super::elf;
use super::variables::is_atomic_class;
use gimli::{DW_AT_location, DW_AT_type, DwTag};
use object::{Object, ObjectSymbol};
use std::collections::HashMap;
use std::path::Path;

/// A bound on chains of typedefs, which damaged information could make endless.
const DEPTH_MAX: usize = 32;
/// Parts of the names of the functions that create a thread.
const CREATORS: [&str; 3] = ["pthread_create", "thrd_create", "_M_start_thread"];

/// How a type marks its objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mark {
    None,
    Volatile,
    Atomic,
    /// A pointer or reference to a marked object.
    Pointer,
    /// The handle of a thread.
    Thread,
}

/// The function whose entries are being read. Most volatile locals only have to survive `longjmp`, or count the rounds
/// of a delay. One counts if it lies in the outermost block of a function that creates threads, which can get its address.
#[derive(Debug, Default)]
struct Function {
    depth: isize,
    has_thread: bool,
    volatile: Option<String>,
}

/// The name of such a variable in the ELF file at `path`. Debug information that a distribution has installed
/// separately is not searched, so installing it changes no program's level. `has_handler` says that a signal
/// handler shares variables too.
pub fn shared_flag(path: &Path, has_handler: bool) -> Option<String> {
    let debug = elf::debug(path, &[])?;
    let entries = debug.entries();
    let mut search = Search { entries: &entries, has_threads: has_handler || creates_threads(path), indirect: None };
    entries.unit_starts().into_iter().find_map(|start| search.in_unit(start)).or(search.indirect)
}

fn creates_threads(path: &Path) -> bool {
    let is_creator = |name: &str| CREATORS.iter().any(|creator| name.contains(creator));
    elf::with_elf(path, |file| file.dynamic_symbols().any(|symbol| symbol.name().is_ok_and(is_creator))) == Some(true)
}

fn is_reserved(name: &str) -> bool {
    matches!(name.as_bytes(), [b'_', b'_' | b'A'..=b'Z', ..])
}

struct Search<'e, 'a> {
    entries: &'e Entries<'a>,
    /// The file creates threads itself, or handlers count. If not, its `sig_atomic_t` is taken to be for a signal handler only.
    has_threads: bool,
    /// The first pointer to a marked object. The name of the object itself tells the user more.
    indirect: Option<String>,
}

impl<'a> Search<'_, 'a> {
    fn in_unit(&mut self, start: usize) -> Option<String> {
        let root = self.entries.root(start)?;
        let (mut marks, mut function) = (HashMap::new(), Function::default());
        let mut cursor = root.unit.entries();
        while let Ok(Some(found)) = cursor.next_dfs() {
            let (tag, depth) = (found.tag(), found.depth());
            if tag == gimli::DW_TAG_subprogram {
                function = Function { depth, ..Function::default() };
            }
            if !is_declaration(tag) {
                continue;
            }
            let entry = root.sibling(found.offset());
            let Some(of) = self.type_of(&entry) else { continue };
            let key = (of.supplementary(), of.section_offset());
            let mark = *marks.entry(key).or_insert_with(|| self.mark(of, false));
            if mark == Mark::None {
                continue;
            }
            let Some(name) = self.name_of(&entry) else { continue };
            match mark {
                Mark::Pointer => _ = self.indirect.get_or_insert(name),
                Mark::Thread => function.has_thread |= depth > function.depth && tag == gimli::DW_TAG_variable,
                _ if tag == gimli::DW_TAG_member || self.is_static(&entry) => return Some(name),
                Mark::Atomic if self.is_local(&entry) => return Some(name),
                Mark::Volatile if depth == function.depth + 1 && self.is_local(&entry) => {
                    function.volatile = Some(name);
                }
                _ => {}
            }
            if function.has_thread && function.volatile.is_some() {
                return function.volatile;
            }
        }
        None
    }

    fn type_of(&self, entry: &Entry<'a>) -> Option<Entry<'a>> {
        self.entries.reference(&self.entries.inherited(entry, DW_AT_type)?.0, DW_AT_type)
    }

    /// For a method of `std::atomic`, whose object may lie in any container, this is the name of the class.
    fn name_of(&self, entry: &Entry<'a>) -> Option<String> {
        let name = self.entries.name(entry)?;
        if name == "this" {
            return Some("std::atomic".to_owned());
        }
        (!is_reserved(&name)).then_some(name)
    }

    /// Whether a variable has a fixed address, in this file or in another.
    fn is_static(&self, entry: &Entry<'a>) -> bool {
        match entry.value(DW_AT_location) {
            Some(location) => self.entries.fixed_address(&entry.unit, &location).is_some(),
            None => entry.value(gimli::DW_AT_declaration).is_some(),
        }
    }

    fn is_local(&self, entry: &Entry<'a>) -> bool {
        let is_thread_local = |location| self.entries.thread_local_offset(&entry.unit, &location).is_some();
        entry.value(DW_AT_location).is_some_and(|location| !is_thread_local(location))
    }

    /// The mark of the type `of`, or of its elements. `is_target` says that a pointer has led here.
    fn mark(&self, mut of: Entry<'a>, is_target: bool) -> Mark {
        let mut mark = Mark::None;
        for _ in 0..DEPTH_MAX {
            let next = self.entries.reference(&of, DW_AT_type);
            let name = || self.entries.name(&of).unwrap_or_default();
            match of.tag() {
                Some(gimli::DW_TAG_atomic_type) => return Mark::Atomic,
                Some(gimli::DW_TAG_volatile_type) if mark == Mark::None => mark = Mark::Volatile,
                Some(gimli::DW_TAG_typedef) => match name().as_str() {
                    // relive orders the calls on a spin lock.
                    "pthread_spinlock_t" => return Mark::None,
                    "pthread_t" | "thrd_t" if mark == Mark::None && !is_target => return Mark::Thread,
                    "sig_atomic_t" if !self.has_threads => return Mark::None,
                    // Before DWARF 5 nothing else shows an atomic type of C.
                    name if name.starts_with("atomic_") => return Mark::Atomic,
                    _ => {}
                },
                Some(gimli::DW_TAG_pointer_type | gimli::DW_TAG_reference_type) if mark == Mark::None => {
                    let is_marked = !is_target && next.is_some_and(|target| self.mark(target, true) != Mark::None);
                    return if is_marked { Mark::Pointer } else { Mark::None };
                }
                Some(tag) if is_transparent(tag) => {}
                Some(gimli::DW_TAG_base_type) if name().starts_with("atomic_") => return Mark::Atomic,
                _ if is_atomic_class(self.entries, &of) => return Mark::Atomic,
                // A pointer to volatile bytes serves to wipe or touch memory.
                _ if is_target && name().ends_with("char") => return Mark::None,
                _ => return mark,
            }
            let Some(next) = next else { break };
            of = next;
        }
        Mark::None
    }
}

fn is_declaration(tag: DwTag) -> bool {
    matches!(tag, gimli::DW_TAG_variable | gimli::DW_TAG_member | gimli::DW_TAG_formal_parameter)
}

/// Whether a type has the mark of the type that it refers to.
fn is_transparent(tag: DwTag) -> bool {
    use gimli::{DW_TAG_array_type, DW_TAG_const_type, DW_TAG_restrict_type, DW_TAG_volatile_type};
    [DW_TAG_array_type, DW_TAG_const_type, DW_TAG_restrict_type, DW_TAG_volatile_type].contains(&tag)
}
