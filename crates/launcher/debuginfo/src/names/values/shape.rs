//! As much of a type as it takes to show its values.

use super::Context;
use super::elements::Elements;
use super::select::{Member, is_pointer, members, size_of, type_of};
use crate::names::dwarf::Entry;
use crate::names::variables::is_atomic_class;
use crate::names::{Scalar, ScalarKind, definitions};
use gimli::AttributeValue;
use std::ops::Range;

/// How deep a value is described. A structure of several members takes [`STRUCTURE_DEPTH`] of that, any other type 1.
const DEPTH: usize = 12;
const STRUCTURE_DEPTH: usize = 5;

#[derive(Clone, Debug)]
pub(super) enum Shape {
    Scalar(Scalar),
    Bits {
        scalar: Scalar,
        bits: Range<u64>,
    },
    /// An integer of 128 bits.
    Wide {
        is_signed: bool,
    },
    /// A pointer to a string of C.
    Terminated,
    /// A reference of C++ or Rust.
    Reference(Box<Shape>),
    /// In an array of C the text ends at a zero.
    Text {
        elements: Elements,
        size: u64,
        ends_at_zero: bool,
    },
    List {
        elements: Elements,
        size: u64,
        element: Box<Shape>,
    },
    Structure {
        size: u64,
        fields: Vec<Field>,
    },
    /// An enumeration of Rust. The variant without a number has all other values of the tag.
    Variants {
        size: u64,
        tag: Range<u64>,
        variants: Vec<(Option<u64>, Field)>,
    },
    /// So many bytes of an unknown type.
    Opaque(u64),
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    /// Empty for a base class or an anonymous member.
    pub(super) name: String,
    pub(super) offset: u64,
    pub(super) shape: Shape,
}

fn field<'a>(context: &Context<'_, 'a>, member: Member<'a>, depth: usize) -> Field {
    let shape = Shape::nested(context, &member.of, depth).with_bits(member.bits);
    Field { name: member.name.unwrap_or_default(), offset: member.offset, shape }
}

fn variants<'a>(context: &Context<'_, 'a>, of: &Entry<'a>, depth: usize) -> Option<Shape> {
    let entries = context.entries;
    let part = of.children().into_iter().find(|child| child.tag() == Some(gimli::DW_TAG_variant_part))?;
    let tag =
        members(entries, &part).pop().map_or(0..0, |it| it.offset..it.offset.saturating_add(size_of(entries, &it.of)));
    let variant = |variant: &Entry<'a>| {
        let number = variant.value(gimli::DW_AT_discr_value);
        let number = number.and_then(|it| it.udata_value().or(it.sdata_value().map(i64::cast_unsigned)));
        Some((number, field(context, members(entries, variant).pop()?, depth)))
    };
    Some(Shape::Variants {
        size: size_of(entries, of),
        tag,
        variants: part.children().iter().filter_map(variant).collect(),
    })
}

/// The base types that are no [`Scalar`].
fn large_number(of: &Entry<'_>, size: u64) -> Option<Shape> {
    let half = |name: &str, offset| Field {
        name: name.to_owned(),
        offset,
        shape: Shape::Scalar(Scalar { kind: ScalarKind::Float, size: size / 2, offset: 0 }),
    };
    let AttributeValue::Encoding(encoding) = of.value(gimli::DW_AT_encoding)? else { return None };
    match (encoding, size) {
        (gimli::DW_ATE_signed | gimli::DW_ATE_unsigned, 16) => {
            Some(Shape::Wide { is_signed: encoding == gimli::DW_ATE_signed })
        }
        (gimli::DW_ATE_complex_float, 8 | 16) => {
            Some(Shape::Structure { size, fields: vec![half("re", 0), half("im", size / 2)] })
        }
        _ => None,
    }
}

impl Shape {
    /// Describes the type `of`, which has no typedefs or qualifiers.
    pub(super) fn of<'a>(context: &Context<'_, 'a>, of: &Entry<'a>) -> Self {
        Self::nested(context, of, DEPTH)
    }

    fn nested<'a>(context: &Context<'_, 'a>, of: &Entry<'a>, depth: usize) -> Self {
        let entries = context.entries;
        let of = &definitions::of(entries, of);
        let name = entries.name(of).unwrap_or_default();
        let size = size_of(entries, of);
        let is_character = |of: &Entry<'a>| entries.name(of).as_deref() == Some("char") && size_of(entries, of) == 1;
        if is_pointer(of)
            && let Some(target) = type_of(entries, of)
        {
            let is_reference = of.tag() != Some(gimli::DW_TAG_pointer_type) || name.starts_with('&');
            if is_reference && depth > STRUCTURE_DEPTH * 2 {
                return Self::Reference(Box::new(Self::nested(context, &target, depth - 1)));
            } else if is_character(&target) && !is_reference {
                return Self::Terminated;
            }
        }
        if let Some(shape) = Scalar::of(entries, of, 0).map(Self::Scalar).or_else(|| large_number(of, size)) {
            return shape;
        }
        if of.tag() == Some(gimli::DW_TAG_string_type) {
            return Self::Text { elements: Elements::of_string(context, of), size, ends_at_zero: false };
        }
        let Some(depth) = depth.checked_sub(1) else { return Self::Opaque(size) };
        if let Some((elements, element)) = Elements::of(context, of) {
            let is_array = of.tag() == Some(gimli::DW_TAG_array_type);
            let size = if is_array { elements.size_in_place().unwrap_or(0) } else { size };
            let is_text = is_character(&element) || matches!(&*name, "string" | "String" | "&str" | "&mut str");
            if is_text && elements.rank() == 1 {
                return Self::Text { elements, size, ends_at_zero: is_array };
            }
            return Self::List { elements, size, element: Box::new(Self::nested(context, &element, depth)) };
        }
        if let Some(shape) = variants(context, of, depth) {
            return shape;
        }
        let mut members = members(entries, of);
        members.retain(|member| member.of.number(gimli::DW_AT_byte_size) != Some(0));
        let depth = if members.len() > 1 { depth.checked_sub(STRUCTURE_DEPTH - 1) } else { Some(depth) };
        let is_described = of.tag() != Some(gimli::DW_TAG_base_type) && of.number(gimli::DW_AT_byte_size).is_some();
        let (Some(depth), true) = (depth, is_described) else { return Self::Opaque(size) };
        let whole = Self::Structure { size, fields: members.into_iter().map(|it| field(context, it, depth)).collect() };
        match whole.scalar() {
            Some(scalar) if is_atomic_class(entries, of) => Self::Scalar(scalar),
            _ => whole,
        }
    }

    pub(super) fn with_bits(self, bits: Option<Range<u64>>) -> Self {
        match (self, bits) {
            (Self::Scalar(scalar), Some(bits)) => Self::Bits { scalar, bits },
            (other, _) => other,
        }
    }

    /// The size of a value, or 0 if that varies.
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Bits { bits, .. } => bits.end.div_ceil(8),
            Self::Wide { .. } => 16,
            Self::Terminated | Self::Reference(_) => 8,
            Self::Scalar(Scalar { size, .. })
            | Self::Text { size, .. }
            | Self::List { size, .. }
            | Self::Structure { size, .. }
            | Self::Variants { size, .. }
            | Self::Opaque(size) => *size,
        }
    }

    /// The scalar that fills the whole value, if there is one.
    pub(super) fn scalar(&self) -> Option<Scalar> {
        match self {
            Self::Scalar(scalar) => Some(scalar.clone()),
            Self::Terminated | Self::Reference(_) => Some(Scalar { kind: ScalarKind::Pointer, size: 8, offset: 0 }),
            Self::Structure { size, fields } if let [only] = &fields[..] => {
                only.shape.scalar().filter(|it| it.size == *size)
            }
            _ => None,
        }
    }
}
