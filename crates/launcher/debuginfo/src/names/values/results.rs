//! Finds the results of a function at its return. The debug information has only their types, so their places follow from
//! the calling convention: the System V ABI (AMD64 supplement, section 3.2.3), or Go's internal one.

use super::location::Location;
use super::object::{Object, Piece, Place};
use super::select::{Operation, members, size_of, type_of};
use super::shape::Shape;
use super::{Absent, Context, Expression, XMM0};
use crate::names::dwarf::{Entries, Entry};
use crate::names::units::{Language, language_of};
use crate::names::{Scalar, ScalarKind};
use gimli::{AttributeValue, Register, X86_64 as X};

const GO_REGISTERS: [Register; 9] = [X::RAX, X::RBX, X::RCX, X::RDI, X::RSI, X::R8, X::R9, X::R10, X::R11];
/// A larger result is returned in memory.
const REGISTER_BYTES_MAX: u64 = 16;
const NESTING_MAX: usize = 8;

/// A scalar within a result.
struct Leaf {
    offset: u64,
    size: u64,
    is_float: bool,
}

/// The scalars of the type `of`, or `None` if it has other parts too.
fn leaves<'a>(entries: &Entries<'a>, of: &Entry<'a>, offset: u64, nesting: usize) -> Option<Vec<Leaf>> {
    if let Some(scalar) = Scalar::of(entries, of, 0) {
        return Some(vec![Leaf { offset, size: scalar.size, is_float: scalar.kind == ScalarKind::Float }]);
    }
    if of.tag()? != gimli::DW_TAG_structure_type {
        return None;
    }
    let mut all = Vec::new();
    for member in members(entries, of) {
        all.extend(leaves(entries, &member.of, offset.checked_add(member.offset)?, nesting.checked_sub(1)?)?);
    }
    Some(all)
}

/// The registers that have not been given to a result.
struct Free<'r> {
    general: std::slice::Iter<'r, Register>,
    next_vector: u16,
}

impl Free<'_> {
    /// Gives each of `leaves` the next register of its class.
    fn assign(&mut self, leaves: &[Leaf]) -> Option<Object> {
        let mut pieces = Vec::new();
        let mut end = 0;
        for leaf in leaves {
            let number = if leaf.is_float { self.next_vector } else { self.general.next()?.0 };
            self.next_vector += u16::from(leaf.is_float);
            pieces.push(Piece { size: leaf.offset.checked_sub(end)?, place: Place::Lost });
            pieces.push(Piece { size: leaf.size, place: Place::Register { number, offset: 0 } });
            end = leaf.offset.checked_add(leaf.size)?;
        }
        Some(Object(pieces))
    }
}

/// Whether this parameter is one of a Go function's results.
pub(in crate::names) fn is_result<'a>(parameter: &Entry<'a>, entries: &Entries<'a>) -> bool {
    matches!(entries.inherited(parameter, gimli::DW_AT_variable_parameter), Some((_, AttributeValue::Flag(true))))
}

fn of_go<'a>(context: &Context<'_, 'a>, function: &Entry<'a>) -> Vec<(String, Expression)> {
    let entries = context.entries;
    let mut free = Some(Free { general: GO_REGISTERS.iter(), next_vector: XMM0 });
    let mut results: Vec<(String, Expression)> = Vec::new();
    for parameter in function.children().iter().filter(|child| is_result(child, entries)) {
        let own = entries.name(parameter).unwrap_or_default();
        let name = own.trim_start_matches('&').replace("~r0", "result").replace("~r", "result");
        // Some versions of Go describe a result twice.
        if results.iter().any(|(known, _)| *known == name) {
            continue;
        }
        let mut assign = || {
            let of = type_of(entries, parameter)?;
            let of = if own.starts_with('&') { type_of(entries, &of)? } else { of };
            let object = free.as_mut()?.assign(&leaves(entries, &of, 0, NESTING_MAX)?)?;
            Some(Expression {
                variable: Location::Fixed(object),
                operations: Vec::new(),
                shape: Shape::of(context, &of),
            })
        };
        let result = assign();
        if result.is_none() {
            free = None;
        }
        results.push((name, result.unwrap_or(Expression::absent(Absent::Unknown))));
    }
    results
}

/// The parts of a small structure that C returns in one register each.
fn eightbytes(leaves: &[Leaf], size: u64) -> Option<Vec<Leaf>> {
    let is_float = |offset: u64| leaves.iter().all(|leaf| leaf.is_float || leaf.offset / 8 != offset / 8);
    let is_aligned = leaves.iter().all(|leaf| leaf.offset.is_multiple_of(leaf.size));
    is_aligned
        .then(|| (0..size).step_by(8).map(|offset| Leaf { offset, size: 8, is_float: is_float(offset) }).collect())
}

fn of_system_v<'a>(context: &Context<'_, 'a>, function: &Entry<'a>, of: &Entry<'a>) -> Option<Expression> {
    let shape = Shape::of(context, of);
    let size = size_of(context.entries, of);
    let language = language_of(function.language()?);
    let is_aggregate = matches!(of.tag()?, gimli::DW_TAG_structure_type | gimli::DW_TAG_class_type);
    // LLVM does not return the address from a function of Rust that it has given a convention of its own.
    if is_aggregate && size > REGISTER_BYTES_MAX && language != Language::Rust {
        let variable = Location::Fixed(Object::in_register(X::RAX.0));
        return Some(Expression { variable, operations: vec![Operation::Target], shape });
    }
    let mut parts = leaves(context.entries, of, 0, NESTING_MAX)?;
    match language {
        _ if !is_aggregate => {}
        Language::C => parts = eightbytes(&parts, size)?,
        Language::Rust if size == REGISTER_BYTES_MAX && matches!(shape, Shape::Text { .. } | Shape::List { .. }) => {}
        // C++ returns a class with a destructor in memory, and Rust has no fixed convention.
        _ => return None,
    }
    let object = Free { general: [X::RAX, X::RDX].iter(), next_vector: XMM0 }.assign(&parts)?;
    Some(Expression { variable: Location::Fixed(object), operations: Vec::new(), shape })
}

/// The names and the values of the results of `function`. A clone that the optimiser has made may return nothing.
pub(in crate::names) fn of<'a>(
    context: &Context<'_, 'a>,
    function: &Entry<'a>,
    is_clone: bool,
) -> Vec<(String, Expression)> {
    if function.language() == Some(gimli::DW_LANG_Go) {
        return of_go(context, function);
    }
    let Some(of) = type_of(context.entries, function) else { return Vec::new() };
    let convention = context.entries.inherited(function, gimli::DW_AT_calling_convention).map(|(_, value)| value);
    let result = if is_clone || convention == Some(AttributeValue::CallingConvention(gimli::DW_CC_nocall)) {
        Expression::absent(Absent::OptimisedOut)
    } else {
        of_system_v(context, function, &of).unwrap_or(Expression::absent(Absent::Unknown))
    };
    vec![("result".to_owned(), result)]
}
