//! Finds a variable by its name, for `relive why --value`. The name may go on with `.member`, `->member` and `[3]`.
//!
//! The frames of a stack are searched from the inside out, and then the globals of each module.

use super::dwarf::{Debug, Entries, Entry};
use super::variables::{self, DEPTH_MAX};
use super::{Frame, Module, Scalar, Symbols, demangle, locals};
use crate::frames::{is_system, is_system_module};
use crate::stacks::RawStack;
use gimli::Operation;

/// Where a variable is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// At this address.
    Memory(u64),
    /// In the register of the innermost frame that has this DWARF number.
    Register(u16),
}

/// A variable, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Where it is.
    pub storage: Storage,
    /// Its size in bytes.
    pub size: u64,
    /// Its type, if that is a scalar.
    pub scalar: Option<Scalar>,
}

/// Why a name stands for no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// Nothing has that name.
    #[error("no global, and no local of the failing thread, has that name; build with -g, or give an address")]
    Unknown,
    /// The program has no names of variables.
    #[error("the Go program has no symbols; build it with `go build` or `go test -c`, and without -ldflags=-s")]
    StrippedGo,
    /// The variable has no location there.
    #[error("the variable is optimised out there; build with -O0, or name another one")]
    OptimisedOut,
    /// This rest of the name does not fit the type before it.
    #[error("it has no part `{0}`; use .member, ->member and [NUMBER] as its type allows")]
    NoPart(String),
}

/// Reads the pointer in a [`Storage`].
type ReadPointer<'a> = &'a dyn Fn(Storage) -> Option<u64>;

/// The name to look for, and what follows it.
struct Query<'a> {
    name: &'a str,
    path: &'a str,
    read: ReadPointer<'a>,
}

fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.find(['.', '[', '-']).unwrap_or(text.len()))
}

/// Whether `name` is `qualified`, or its last components. Go separates those by slashes and a dot.
pub(super) fn is_called(qualified: &str, name: &str) -> bool {
    let is_scope = |scope: &str| scope.is_empty() || scope.ends_with("::") || scope.ends_with('/') || scope == "main.";
    qualified.strip_suffix(name).is_some_and(is_scope)
}

impl Symbols {
    /// Finds what `text` names in the frames of `stack`, or among the globals. `stack_pointer` is that of the innermost
    /// frame.
    ///
    /// # Errors
    /// [`LookupError`] says why there is no such value.
    pub fn find_variable(
        &self,
        text: &str,
        stack: &RawStack,
        stack_pointer: u64,
        read: ReadPointer<'_>,
    ) -> Result<Found, LookupError> {
        let (name, path) = split_name(text);
        let query = Query { name, path, read };
        let local = (0..stack.slots.len()).find_map(|index| self.find_local(&query, stack, index, stack_pointer));
        let mut modules: Vec<&Module> = self.modules.iter().collect();
        modules.sort_by_key(|it| is_system_module(&Frame { module: Some(it.raw.path().into()), ..Frame::default() }));
        let global = |query: &Query<'_>| modules.iter().find_map(|module| self.find_global(query, module));
        // The name of a variable in Go begins with its package, as in `main.open`.
        let of_package = || {
            let (_, path) = split_name(path.strip_prefix('.')?);
            global(&Query { name: text.strip_suffix(path)?, path, read })
        };
        let is_stripped_go = |module: &&Module| self.image(module).is_some_and(|it| it.go.is_some() && !it.has_symbols);
        local.or_else(|| global(&query)).or_else(of_package).unwrap_or_else(|| {
            Err(if modules.iter().any(is_stripped_go) { LookupError::StrippedGo } else { LookupError::Unknown })
        })
    }

    fn find_local(
        &self,
        query: &Query<'_>,
        stack: &RawStack,
        index: usize,
        stack_pointer: u64,
    ) -> Option<Result<Found, LookupError>> {
        let pc = stack.addresses.get(index)?.checked_sub(u64::from(!stack.exact.contains(&index)))?;
        if self.positions(pc).iter().all(is_system) {
            return None;
        }
        let module = self.module(pc)?;
        let debug = self.image(module)?.debug.as_ref()?;
        let pc = pc.wrapping_sub(module.raw.bias);
        let entries = debug.entries();
        let function = locals::function(&entries, &entries.root(debug.unit_of(pc)?)?, pc)?;
        let variable = in_scope(&entries, &function, pc, query.name)?;
        // The only other frame base that compilers use is the stack pointer.
        let stack_pointer = index.checked_sub(1).map_or(stack_pointer, |inner| stack.slots[inner] + 8);
        let base = locals::frame_base(&function, stack.slots[index] + 8).unwrap_or(stack_pointer);
        let storage = match location(&entries, &variable, pc) {
            Some(Operation::FrameOffset { offset }) => Storage::Memory(base.wrapping_add_signed(offset)),
            Some(Operation::Register { register }) if index == 0 => Storage::Register(register.0),
            Some(Operation::Address { address }) => Storage::Memory(address.wrapping_add(module.raw.bias)),
            Some(Operation::AddressIndex { .. }) => return None,
            _ => return Some(Err(LookupError::OptimisedOut)),
        };
        Some(select(&entries, &variable, storage, query))
    }

    fn find_global(&self, query: &Query<'_>, module: &Module) -> Option<Result<Found, LookupError>> {
        let image = self.image(module)?;
        let storage = |address: u64| Storage::Memory(address.wrapping_add(module.raw.bias));
        let typed = |debug: &Debug| {
            let entries = debug.entries();
            let (address, variable) = variables::named(debug, &entries, query.name)?;
            Some(select(&entries, &variable, storage(address), query))
        };
        image.debug.as_ref().and_then(typed).or_else(|| {
            let symbol = image.objects().iter().find(|symbol| is_called(&demangle(&symbol.name), query.name))?;
            let found = Found { storage: storage(symbol.address), size: symbol.size, scalar: None };
            Some(if query.path.is_empty() { Ok(found) } else { Err(LookupError::NoPart(query.path.to_owned())) })
        })
    }
}

/// The innermost variable called `name` in `scope` and its blocks that contain `pc`.
fn in_scope<'a>(entries: &Entries<'a>, scope: &Entry<'a>, pc: u64, name: &str) -> Option<Entry<'a>> {
    let mut found = None;
    for child in scope.children() {
        match child.tag()? {
            gimli::DW_TAG_lexical_block | gimli::DW_TAG_inlined_subroutine if entries.contains(&child, pc) => {
                if let Some(inner) = in_scope(entries, &child, pc, name) {
                    return Some(inner);
                }
            }
            gimli::DW_TAG_variable | gimli::DW_TAG_formal_parameter
                if entries.name(&child).as_deref() == Some(name) && child.value(gimli::DW_AT_declaration).is_none() =>
            {
                found = Some(child);
            }
            _ => {}
        }
    }
    found
}

/// The location of a variable at `pc`, if it is a single operation.
pub(super) fn location<'a>(
    entries: &Entries<'a>,
    variable: &Entry<'a>,
    pc: u64,
) -> Option<Operation<super::dwarf::Slice<'a>>> {
    let all = entries.locations(variable, variable.value(gimli::DW_AT_location)?);
    let (_, expression) = all.into_iter().find(|(range, _)| range.as_ref().is_none_or(|it| it.contains(&pc)))?;
    let mut operations = expression.operations(variable.unit.encoding());
    let first = operations.next().ok()??;
    operations.next().ok()?.is_none().then_some(first)
}

/// Applies the path of `query` to a variable.
fn select<'a>(
    entries: &Entries<'a>,
    variable: &Entry<'a>,
    storage: Storage,
    query: &Query<'_>,
) -> Result<Found, LookupError> {
    let owner = entries.inherited(variable, gimli::DW_AT_type);
    let of = owner.and_then(|(owner, _)| type_of(entries, &owner)).ok_or(LookupError::Unknown)?;
    let mut part = Part { storage, of };
    let mut path = query.path;
    while !path.is_empty() {
        path = part.enter(entries, path, query.read).ok_or_else(|| LookupError::NoPart(path.to_owned()))?;
    }
    let size = variables::size(entries, &part.of, DEPTH_MAX).ok_or(LookupError::OptimisedOut)?;
    let scalar = variables::part(entries, part.of, 0).1.filter(|scalar| scalar.size == size);
    Ok(Found { storage: part.storage, size, scalar })
}

/// The type of `entry`, without typedefs and qualifiers.
fn type_of<'a>(entries: &Entries<'a>, entry: &Entry<'a>) -> Option<Entry<'a>> {
    variables::strip(entries, entries.reference(entry, gimli::DW_AT_type)?).map(|(bare, _)| bare)
}

/// An object and its type.
struct Part<'a> {
    storage: Storage,
    of: Entry<'a>,
}

impl<'a> Part<'a> {
    /// Goes to the member or element with which `path` begins, and returns the rest. As in gdb, `.` follows a pointer.
    fn enter<'p>(&mut self, entries: &Entries<'a>, mut path: &'p str, read: ReadPointer<'_>) -> Option<&'p str> {
        let is_pointer = matches!(self.of.tag()?, gimli::DW_TAG_pointer_type | gimli::DW_TAG_reference_type);
        let address = match self.storage {
            storage if is_pointer => read(storage)?,
            Storage::Memory(address) => address,
            Storage::Register(_) => return None,
        };
        if let Some(rest) = path.strip_prefix('.').or(path.strip_prefix("->")) {
            let (name, rest) = split_name(rest);
            let owner = if is_pointer { type_of(entries, &self.of)? } else { self.of.clone() };
            let (offset, of) = member(entries, &owner, name, DEPTH_MAX)?;
            *self = Self { storage: Storage::Memory(address.checked_add(offset)?), of };
            return Some(rest);
        }
        let counts = match self.of.tag()? {
            gimli::DW_TAG_array_type => variables::counts(&self.of),
            gimli::DW_TAG_pointer_type => vec![None],
            _ => return None,
        };
        let mut index = 0u64;
        for count in Some(counts).filter(|counts| !counts.is_empty())? {
            let (number, rest) = path.strip_prefix('[')?.split_once(']')?;
            let number = number.parse().ok().filter(|&number| count.is_none_or(|count| number < count))?;
            index = index.checked_mul(count.unwrap_or(0))?.checked_add(number)?;
            path = rest;
        }
        let of = type_of(entries, &self.of)?;
        let offset = index.checked_mul(variables::size(entries, &of, DEPTH_MAX)?)?;
        *self = Self { storage: Storage::Memory(address.checked_add(offset)?), of };
        Some(path)
    }
}

/// The offset and type of a member of `owner`, of its base classes, or of its anonymous members.
fn member<'a>(entries: &Entries<'a>, owner: &Entry<'a>, name: &str, depth: usize) -> Option<(u64, Entry<'a>)> {
    owner.children().iter().find_map(|child| {
        let is_stored = matches!(child.tag()?, gimli::DW_TAG_member | gimli::DW_TAG_inheritance);
        if !is_stored || child.value(gimli::DW_AT_external).or(child.value(gimli::DW_AT_bit_size)).is_some() {
            return None;
        }
        let offset = child.number(gimli::DW_AT_data_member_location).unwrap_or(0);
        let of = type_of(entries, child)?;
        if let Some(own) = entries.name(child) {
            return (own == name).then_some((offset, of));
        }
        let (inner, of) = member(entries, &of, name, depth.checked_sub(1)?)?;
        Some((offset.checked_add(inner)?, of))
    })
}
