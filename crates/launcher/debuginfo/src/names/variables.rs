//! Finds the global or thread-local variable at an address, and the member path within it, e.g. `table[3].count`.

use super::dwarf::{Debug, Entries, Entry};
use super::lookup::is_called;
use super::scalar::Scalar;
use super::values::scope::is_named;
use gimli::AttributeValue;
use gimli::UnitOffset;
use std::fmt::Write;
use std::rc::Rc;

/// Maximum length of a chain of type references. Anything longer is corrupt.
pub(super) const DEPTH_MAX: usize = 64;

/// A variable with a fixed address.
pub(super) struct Global {
    address: u64,
    unit: usize,
    offset: UnitOffset,
    /// The enclosing functions and namespaces, outermost first.
    scope: Vec<UnitOffset>,
}

/// The variable at an address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Variable {
    /// Its qualified name.
    pub(super) name: String,
    /// The member path, e.g. `[3].count`; empty for the whole variable.
    pub(super) path: String,
    /// Its file address.
    pub(super) address: u64,
    /// Its size in bytes.
    pub(super) size: u64,
    /// File and line of the declaration.
    pub(super) declared: Option<(String, u64)>,
    /// Whether the member at the address has an atomic type.
    pub(super) atomic: bool,
    /// That member's type, if it is a scalar.
    pub(super) scalar: Option<Scalar>,
}

/// The storage class of the variables to search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StorageClass {
    /// Variables with a fixed address.
    Fixed,
    /// Thread-local variables. Their addresses are offsets in the file's TLS block.
    ThreadLocal,
}

/// The variable that contains `address`.
pub(super) fn find(debug: &Debug, which: StorageClass, address: u64) -> Option<Variable> {
    let entries = debug.entries();
    let globals = match which {
        StorageClass::Fixed => debug.globals.get_or_init(|| collect(&entries, which)),
        StorageClass::ThreadLocal => debug.thread_locals.get_or_init(|| collect(&entries, which)),
    };
    let before = globals.partition_point(|global| global.address <= address);
    let candidates = globals[..before].iter().rev().take(4);
    candidates.into_iter().find_map(|global| describe(&entries, global, address))
}

/// The global or thread-local variable that is called `name`. One in the unit of the function `near` is preferred, and then
/// one outside all functions and namespaces. The static variables of other functions than `near` need their function's name.
pub(super) fn named<'a>(
    debug: &Debug,
    entries: &Entries<'a>,
    name: &str,
    near: Option<&Entry<'a>>,
) -> Option<Entry<'a>> {
    // The linker gives a variable that it has discarded the address 0.
    let fixed = debug.globals.get_or_init(|| collect(entries, StorageClass::Fixed)).iter().filter(|it| it.address != 0);
    let thread_locals = debug.thread_locals.get_or_init(|| collect(entries, StorageClass::ThreadLocal));
    // Go's variables begin with their package, which is the name of the unit.
    let in_package = near.and_then(|function| function.unit.name).map(|it| format!("{}.{name}", it.to_string_lossy()));
    let rank = |global: &Global| {
        let entry = entries.at(global.unit, global.offset)?;
        let own = entries.name(&entry)?;
        let scopes = || global.scope.iter().map(|&offset| entry.sibling(offset));
        let qualified =
            || scopes().filter_map(|it| entries.name(&it)).chain([own.clone()]).collect::<Vec<_>>().join("::");
        let is_meant = if name.contains("::") {
            // gcc defines a variable outside the namespace or the class that declares it.
            let has_symbol = || entries.linkage_name(&entry).is_some_and(|it| is_called(&super::demangle(&it), name));
            name.ends_with(&own) && (is_called(&qualified(), name) || has_symbol())
        } else {
            (is_called(&own, name) || is_named(&entry, &own, name) || Some(&own) == in_package.as_ref())
                && near.is_none_or(|near| {
                    scopes().all(|it| it.tag() != Some(gimli::DW_TAG_subprogram) || is_host(&it, near))
                })
        };
        let is_near = Some(&own) == in_package.as_ref() || near.is_some_and(|it| Rc::ptr_eq(&it.unit, &entry.unit));
        is_meant.then(|| ((!is_near, global.scope.len()), entry.clone()))
    };
    fixed.chain(thread_locals).filter_map(rank).min_by_key(|(rank, _)| *rank).map(|(_, entry)| entry)
}

/// Whether `function` is `outer`, or is nested in it as in Fortran.
fn is_host<'a>(outer: &Entry<'a>, function: &Entry<'a>) -> bool {
    let is_it = |entry: &Entry<'a>| entry.section_offset() == function.section_offset();
    is_it(outer) || outer.children().iter().any(is_it)
}

fn collect(entries: &Entries<'_>, which: StorageClass) -> Vec<Global> {
    let mut globals = Vec::new();
    for unit in entries.unit_starts() {
        if let Some(root) = entries.root(unit) {
            collect_unit(entries, unit, &root, which, &mut globals);
        }
    }
    globals.sort_by_key(|global| global.address);
    globals
}

fn collect_unit<'a>(
    entries: &Entries<'a>,
    unit: usize,
    root: &Entry<'a>,
    which: StorageClass,
    globals: &mut Vec<Global>,
) {
    let mut cursor = root.unit.entries();
    let mut scope: Vec<(isize, UnitOffset)> = Vec::new();
    while let Ok(Some(entry)) = cursor.next_dfs() {
        let depth = entry.depth();
        while scope.last().is_some_and(|(of, _)| *of >= depth) {
            scope.pop();
        }
        match entry.tag() {
            gimli::DW_TAG_namespace | gimli::DW_TAG_subprogram => scope.push((depth, entry.offset())),
            gimli::DW_TAG_variable => {
                let location = entry.attr_value(gimli::DW_AT_location);
                let address = |location| match which {
                    StorageClass::Fixed => entries.fixed_address(&root.unit, &location),
                    StorageClass::ThreadLocal => entries.thread_local_offset(&root.unit, &location),
                };
                if let Some(address) = location.and_then(address) {
                    let scope = scope.iter().map(|(_, offset)| *offset).collect();
                    globals.push(Global { address, unit, offset: entry.offset(), scope });
                }
            }
            _ => {}
        }
    }
}

fn describe(entries: &Entries<'_>, global: &Global, address: u64) -> Option<Variable> {
    let entry = entries.at(global.unit, global.offset)?;
    let at = address - global.address;
    let mut found = variable(entries, &entry, at)?;
    found.address = global.address;
    let scope = global.scope.iter().filter_map(|&offset| entries.name(&entries.at(global.unit, offset)?));
    let names: Vec<String> = scope.chain([std::mem::take(&mut found.name)]).collect();
    found.name = names.join("::");
    Some(found)
}

/// Describes byte `at` of the variable or parameter `entry`; `None` if `at` is out of bounds.
pub(super) fn variable<'a>(entries: &Entries<'a>, entry: &Entry<'a>, at: u64) -> Option<Variable> {
    let (owner, _) = entries.inherited(entry, gimli::DW_AT_type)?;
    let of = entries.reference(&owner, gimli::DW_AT_type)?;
    let size = size(entries, &of, DEPTH_MAX)?;
    if at >= size {
        return None;
    }
    let mut part = Part::default();
    part.descend(entries, of, at);
    let name = entries.name(entry)?;
    let declared = entries.declared(entry);
    Some(Variable { name, path: part.path, address: 0, size, declared, atomic: part.atomic, scalar: part.scalar })
}

/// The member path to byte `at` of an object of type `of`, and the scalar type there.
pub(super) fn part<'a>(entries: &Entries<'a>, of: Entry<'a>, at: u64) -> (String, Option<Scalar>) {
    let mut part = Part::default();
    part.descend(entries, of, at);
    (part.path, part.scalar)
}

/// Strips typedefs and qualifiers. Returns the underlying type, and whether one of them was `_Atomic`.
pub(super) fn strip<'a>(entries: &Entries<'a>, mut of: Entry<'a>) -> Option<(Entry<'a>, bool)> {
    let mut atomic = false;
    for _ in 0..DEPTH_MAX {
        match of.tag()? {
            gimli::DW_TAG_atomic_type => atomic = true,
            gimli::DW_TAG_typedef
            | gimli::DW_TAG_const_type
            | gimli::DW_TAG_volatile_type
            | gimli::DW_TAG_restrict_type => {}
            _ => return Some((of, atomic)),
        }
        of = entries.reference(&of, gimli::DW_AT_type)?;
    }
    None
}

/// The size of a type in bytes.
pub(super) fn size<'a>(entries: &Entries<'a>, of: &Entry<'a>, depth: usize) -> Option<u64> {
    let (of, _) = strip(entries, of.clone())?;
    if let Some(size) = of.number(gimli::DW_AT_byte_size) {
        return Some(size);
    }
    match of.tag()? {
        gimli::DW_TAG_array_type => {
            let element = entries.reference(&of, gimli::DW_AT_type)?;
            let counts = counts(&of);
            counts
                .iter()
                .try_fold(size(entries, &element, depth.checked_sub(1)?)?, |all, &count| all.checked_mul(count?))
        }
        gimli::DW_TAG_pointer_type | gimli::DW_TAG_reference_type | gimli::DW_TAG_rvalue_reference_type => Some(8),
        _ => None,
    }
}

/// The lowest subscript of each dimension of an array, and the number of its elements.
fn dimensions(array: &Entry<'_>) -> Vec<(i64, Option<u64>)> {
    let bound = |range: &Entry<'_>, name| match range.value(name)? {
        AttributeValue::Sdata(value) => Some(value),
        value => value.udata_value()?.try_into().ok(),
    };
    let first = i64::from(array.is_of_fortran());
    let ranges = array.children().into_iter().filter(|child| child.tag() == Some(gimli::DW_TAG_subrange_type));
    let dimension = |range: Entry<'_>| {
        let lower = if range.value(gimli::DW_AT_lower_bound).is_some() {
            bound(&range, gimli::DW_AT_lower_bound)
        } else {
            Some(first)
        };
        let span = || u64::try_from(bound(&range, gimli::DW_AT_upper_bound)?.checked_sub(lower?)?).ok()?.checked_add(1);
        (lower.unwrap_or(first), range.number(gimli::DW_AT_count).or_else(span))
    };
    ranges.map(dimension).collect()
}

/// How many elements an array has in each dimension.
pub(super) fn counts(array: &Entry<'_>) -> Vec<Option<u64>> {
    dimensions(array).into_iter().map(|(_, count)| count).collect()
}

/// The path from an object to one of its members or elements.
#[derive(Default)]
struct Part {
    path: String,
    atomic: bool,
    scalar: Option<Scalar>,
}

impl Part {
    fn descend<'a>(&mut self, entries: &Entries<'a>, of: Entry<'a>, at: u64) {
        let (mut of, mut at) = (of, at);
        for _ in 0..DEPTH_MAX {
            let Some((bare, atomic)) = strip(entries, of) else { return };
            self.atomic |= atomic || is_atomic_class(entries, &bare);
            let next = match bare.tag() {
                _ if self.atomic => None,
                Some(gimli::DW_TAG_array_type) => self.element(entries, &bare, at),
                Some(gimli::DW_TAG_structure_type | gimli::DW_TAG_class_type) => self.member(entries, &bare, at),
                _ => None,
            };
            let Some(next) = next else {
                self.scalar = Scalar::of(entries, &bare, at);
                return;
            };
            (of, at) = next;
        }
    }

    fn element<'a>(&mut self, entries: &Entries<'a>, array: &Entry<'a>, at: u64) -> Option<(Entry<'a>, u64)> {
        let element = entries.reference(array, gimli::DW_AT_type)?;
        let size = size(entries, &element, DEPTH_MAX).filter(|&size| size > 0)?;
        let mut index = at / size;
        // The first subscript of Fortran varies fastest, and the last one of other languages.
        let is_fortran = array.is_of_fortran();
        let mut dimensions = dimensions(array);
        if !is_fortran {
            dimensions.reverse();
        }
        let slowest = dimensions.pop().map_or(0, |(lower, _)| lower);
        let mut subscripts = Vec::new();
        for (lower, count) in dimensions {
            let count = count.filter(|&count| count > 0)?;
            subscripts.push(lower.wrapping_add_unsigned(index % count).to_string());
            index /= count;
        }
        subscripts.push(slowest.wrapping_add_unsigned(index).to_string());
        if is_fortran {
            let _ = write!(self.path, "({})", subscripts.join(","));
        } else {
            subscripts.reverse();
            let _ = write!(self.path, "[{}]", subscripts.join("]["));
        }
        Some((element, at % size))
    }

    fn member<'a>(&mut self, entries: &Entries<'a>, of: &Entry<'a>, at: u64) -> Option<(Entry<'a>, u64)> {
        let children = of.children();
        let found: Vec<(Entry<'a>, u64)> =
            children.into_iter().filter_map(|child| Some((child.clone(), within(entries, &child, at)?))).collect();
        let names: Vec<String> = found.iter().filter_map(|(child, _)| entries.name(child)).collect();
        let (child, rest) = found.first()?;
        match names.as_slice() {
            // Bit fields share bytes, so list all candidates.
            [_, _, ..] => {
                let _ = write!(self.path, ".({})", names.join("|"));
                return None;
            }
            [name] => self.path.extend([if of.is_of_fortran() { "%" } else { "." }, name]),
            [] => {}
        }
        Some((entries.reference(child, gimli::DW_AT_type)?, *rest))
    }
}

/// Converts offset `at` in a struct to an offset in its member or base class `child`, if it lies there.
fn within<'a>(entries: &Entries<'a>, child: &Entry<'a>, at: u64) -> Option<u64> {
    if !matches!(child.tag()?, gimli::DW_TAG_member | gimli::DW_TAG_inheritance) {
        return None;
    }
    if let Some(bits) = child.number(gimli::DW_AT_bit_size) {
        let first = match child.number(gimli::DW_AT_data_bit_offset) {
            Some(bit) => bit,
            None => child.number(gimli::DW_AT_data_member_location)?.checked_mul(8)?,
        };
        let bytes = first / 8..first.checked_add(bits)?.div_ceil(8);
        return bytes.contains(&at).then(|| at - bytes.start);
    }
    // A static member is not stored in the object.
    let start = match child.value(gimli::DW_AT_data_member_location) {
        Some(_) => child.number(gimli::DW_AT_data_member_location)?,
        None if child.value(gimli::DW_AT_external).is_some() => return None,
        None => 0,
    };
    let size = size(entries, &entries.reference(child, gimli::DW_AT_type)?, DEPTH_MAX)?;
    let rest = at.checked_sub(start)?;
    (rest < size).then_some(rest)
}

/// Recognises classes like `std::atomic<int>` and `AtomicUsize`, which DWARF does not mark as atomic.
pub(super) fn is_atomic_class<'a>(entries: &Entries<'a>, of: &Entry<'a>) -> bool {
    let class = matches!(of.tag(), Some(gimli::DW_TAG_structure_type | gimli::DW_TAG_class_type));
    class && entries.name(of).is_some_and(|name| is_atomic_name(&name) || is_generic_atomic(entries, of, &name))
}

/// Rust's `AtomicUsize` is an alias of `Atomic<usize>`. Other libraries have classes of that name too, which hold more
/// than the value.
fn is_generic_atomic<'a>(entries: &Entries<'a>, of: &Entry<'a>, name: &str) -> bool {
    let is_cell = |child: &Entry<'a>| {
        let held = entries.reference(child, gimli::DW_AT_type).and_then(|held| entries.name(&held));
        held.is_some_and(|name| name.starts_with("UnsafeCell<core::sync::atomic::"))
    };
    name.starts_with("Atomic<") && of.children().iter().any(is_cell)
}

fn is_atomic_name(name: &str) -> bool {
    let plain = name.split('<').next().unwrap_or(name);
    let rust = ["Bool", "Ptr", "I8", "U8", "I16", "U16", "I32", "U32", "I64", "U64", "Isize", "Usize"];
    matches!(plain, "atomic" | "__atomic_base" | "__atomic_float" | "atomic_flag" | "__atomic_flag_base")
        || plain.strip_prefix("Atomic").is_some_and(|rest| rust.contains(&rest))
}
