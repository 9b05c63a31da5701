//! Applies the members, subscripts and stars of a path to a variable.

use super::elements::Elements;
use super::location::Location;
use super::object::Object;
use super::path::{Path, Selector, Subscript};
use super::shape::Shape;
use super::{Absent, Context, Expression, Machine};
use crate::names::dwarf::{Entries, Entry};
use crate::names::lookup::LookupError;
use crate::names::variables::{self, DEPTH_MAX};
use crate::names::{Scalar, ScalarKind, definitions};
use std::ops::Range;

/// Compiles the path of a subscript.
pub(super) type Resolve<'r> = &'r dyn Fn(&Path) -> Result<Expression, LookupError>;

/// Leads from a value to a part of it.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    Target,
    Offset(u64),
    Element { elements: Elements, subscripts: Vec<Expression>, is_from_zero: bool },
}

/// A member of a structure, or one of its base classes.
pub(super) struct Member<'a> {
    pub(super) name: Option<String>,
    pub(super) offset: u64,
    /// For a bit field, its bits from `offset` on.
    pub(super) bits: Option<Range<u64>>,
    pub(super) of: Entry<'a>,
}

impl Operation {
    pub(super) fn apply(&self, object: &Object, machine: &dyn Machine) -> Result<Object, Absent> {
        match self {
            Self::Target => object.target(machine),
            Self::Offset(offset) => Ok(object.part(*offset)),
            Self::Element { elements, subscripts, is_from_zero } => {
                let (mut element, axes) = elements.find(object, machine)?;
                for (subscript, axis) in subscripts.iter().zip(axes) {
                    let subscript = subscript.integer(machine)?;
                    let index = subscript.wrapping_sub(if *is_from_zero { 0 } else { axis.lower }).cast_unsigned();
                    if axis.count.is_some_and(|count| index >= count) {
                        return Err(Absent::NoElement(subscript));
                    }
                    element = element.part(index.wrapping_mul(axis.stride));
                }
                Ok(element)
            }
        }
    }
}

/// The type of `entry`, without typedefs and qualifiers.
pub(super) fn type_of<'a>(entries: &Entries<'a>, entry: &Entry<'a>) -> Option<Entry<'a>> {
    let (owner, _) = entries.inherited(entry, gimli::DW_AT_type)?;
    variables::strip(entries, entries.reference(&owner, gimli::DW_AT_type)?).map(|(bare, _)| bare)
}

/// The size of a type, or 0 if that is unknown.
pub(super) fn size_of<'a>(entries: &Entries<'a>, of: &Entry<'a>) -> u64 {
    variables::size(entries, &definitions::of(entries, of), DEPTH_MAX).unwrap_or(0)
}

pub(super) fn is_pointer(of: &Entry<'_>) -> bool {
    matches!(
        of.tag(),
        Some(gimli::DW_TAG_pointer_type | gimli::DW_TAG_reference_type | gimli::DW_TAG_rvalue_reference_type)
    )
}

/// Whether the user's `name` is the name `own` of `entry`.
pub(in crate::names) fn is_named(entry: &Entry<'_>, own: &str, name: &str) -> bool {
    own == name || own.eq_ignore_ascii_case(name) && entry.is_of_fortran()
}

/// The members that the objects of `owner` hold.
pub(super) fn members<'a>(entries: &Entries<'a>, owner: &Entry<'a>) -> Vec<Member<'a>> {
    let describe = |child: &Entry<'a>| {
        let is_stored = matches!(child.tag()?, gimli::DW_TAG_member | gimli::DW_TAG_inheritance);
        if !is_stored || child.value(gimli::DW_AT_external).is_some() {
            return None;
        }
        // The offset of a virtual base class is no number.
        let offset = child.value(gimli::DW_AT_data_member_location).map_or(Some(0), |value| value.udata_value())?;
        let mut member = Member { name: entries.name(child), offset, bits: None, of: type_of(entries, child)? };
        // Rust calls the members of a tuple `__0` and so on.
        let number = member.name.as_deref().and_then(|name| name.strip_prefix("__")?.parse::<u32>().ok());
        member.name = number.map(|number| number.to_string()).or(member.name);
        if let Some(count) = child.number(gimli::DW_AT_bit_size) {
            let first = child.number(gimli::DW_AT_data_bit_offset).or_else(|| {
                let end = offset.checked_add(child.number(gimli::DW_AT_byte_size)?)?.checked_mul(8)?;
                end.checked_sub(child.number(gimli::DW_AT_bit_offset)?)?.checked_sub(count)
            })?;
            member.offset = first / 8;
            member.bits = Some(first % 8..first % 8 + count.clamp(1, 64));
        }
        Some(member)
    };
    definitions::of(entries, owner).children().iter().filter_map(describe).collect()
}

/// A member of `owner`, of its base classes, or of its anonymous members.
pub(super) fn member<'a>(entries: &Entries<'a>, owner: &Entry<'a>, name: &str) -> Option<Member<'a>> {
    let name = name.strip_prefix("__").filter(|number| number.parse::<u32>().is_ok()).unwrap_or(name);
    let mut unread = vec![(0u64, owner.clone())];
    for _ in 0..DEPTH_MAX {
        let (base, of) = unread.pop()?;
        for member in members(entries, &of) {
            let offset = base.checked_add(member.offset)?;
            match &member.name {
                Some(own) if is_named(&of, own, name) => return Some(Member { offset, ..member }),
                Some(_) => {}
                None => unread.push((offset, member.of)),
            }
        }
    }
    None
}

/// The part of a variable that a path has led to so far.
struct Part<'c, 'e, 'a> {
    context: &'c Context<'e, 'a>,
    operations: Vec<Operation>,
    of: Entry<'a>,
    bits: Option<Range<u64>>,
}

impl Part<'_, '_, '_> {
    fn enter_target(&mut self) -> Option<()> {
        if !is_pointer(&self.of) {
            return None;
        }
        self.of = type_of(self.context.entries, &self.of)?;
        self.operations.push(Operation::Target);
        Some(())
    }

    /// As in gdb, a member follows pointers.
    fn enter_member(&mut self, name: &str) -> Option<()> {
        while self.operations.len() < DEPTH_MAX && self.enter_target().is_some() {}
        let Member { offset, bits, of, .. } = member(self.context.entries, &self.of, name)?;
        self.operations.push(Operation::Offset(offset));
        self.of = of;
        self.bits = bits;
        Some(())
    }

    /// Only C and C++ count elements from a pointer. In other languages the subscript is for the pointer's target.
    fn enter_elements(&mut self) -> Option<Elements> {
        let is_of_c = !matches!(self.of.language(), Some(gimli::DW_LANG_Go | gimli::DW_LANG_Rust));
        let target = type_of(self.context.entries, &self.of);
        let leads_to_elements = target.is_some_and(|target| Elements::of(self.context, &target).is_some());
        if leads_to_elements && !(is_of_c && self.of.tag() == Some(gimli::DW_TAG_pointer_type)) {
            self.enter_target();
        }
        let (elements, element) = Elements::of(self.context, &self.of)?;
        self.of = element;
        Some(elements)
    }
}

fn subscript(selector: &Selector, resolve: Resolve<'_>) -> Result<Option<Expression>, LookupError> {
    Ok(match selector {
        Selector::Element { subscript: Subscript::Number(number), .. } => Some(Expression {
            variable: Location::Fixed(Object::known(&number.to_le_bytes())),
            operations: Vec::new(),
            shape: Shape::Opaque(8),
        }),
        Selector::Element { subscript: Subscript::Value(path), .. } => {
            let value = resolve(path).or(Err(LookupError::NoPart(format!("[{}]", path.text))))?;
            let is_integer = matches!(&value.shape, Shape::Scalar(Scalar { kind, .. }) if *kind != ScalarKind::Float);
            (is_integer || matches!(value.variable, Location::Absent(_))).then_some(value)
        }
        _ => None,
    })
}

/// Compiles `path`, whose name stands for `variable`.
pub(super) fn compile<'a>(
    context: &Context<'_, 'a>,
    variable: &Entry<'a>,
    path: &Path,
    resolve: Resolve<'_>,
) -> Result<Expression, LookupError> {
    let of = type_of(context.entries, variable).ok_or(LookupError::Unknown)?;
    let mut part = Part { context, operations: Vec::new(), of, bits: None };
    // Go describes a variable that it has moved to the heap by a pointer of this name.
    if context.entries.name(variable).is_some_and(|name| name.starts_with('&')) {
        part.enter_target();
    }
    let mut selectors = path.selectors.iter();
    while let Some((offset, selector)) = selectors.next() {
        let missing = || LookupError::NoPart(path.text[*offset..].to_owned());
        match selector {
            Selector::Target => part.enter_target().ok_or_else(missing)?,
            Selector::Member(name) => part.enter_member(name).ok_or_else(missing)?,
            Selector::Element { is_from_zero, .. } => {
                let elements = part.enter_elements().ok_or_else(missing)?;
                let mut subscripts = vec![subscript(selector, resolve)?.ok_or_else(missing)?];
                while subscripts.len() < elements.rank() {
                    let (_, next) = selectors.next().ok_or_else(missing)?;
                    subscripts.push(subscript(next, resolve)?.ok_or_else(missing)?);
                }
                part.operations.push(Operation::Element { elements, subscripts, is_from_zero: *is_from_zero });
            }
        }
    }
    let shape = Shape::of(context, &part.of).with_bits(part.bits);
    Ok(Expression { variable: Location::of(context, variable), operations: part.operations, shape })
}
