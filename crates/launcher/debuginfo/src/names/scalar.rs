//! Scalar types (numbers, characters, pointers, enumerations), and the formatting of their values.

use super::dwarf::{Entries, Entry};
use gimli::AttributeValue;

/// The type of a scalar variable or member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scalar {
    /// How its bytes are interpreted.
    pub kind: ScalarKind,
    /// Its size in bytes; at most eight.
    pub size: u64,
    /// The offset within the scalar of the address that was looked up.
    pub offset: u64,
}

/// The kind of a scalar type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScalarKind {
    /// A signed integer.
    Signed,
    /// An unsigned integer.
    Unsigned,
    /// An IEEE 754 number.
    Float,
    /// A character.
    Character {
        /// Whether the type is signed.
        signed: bool,
    },
    /// True or false.
    Bool,
    /// An address.
    Pointer,
    /// An enumeration: the 64-bit value and the name of each enumerator.
    Enumeration(Vec<(u64, String)>),
}

impl Scalar {
    /// Describes the type `of`, which must have no typedefs or qualifiers, for a lookup at its byte `at`.
    pub(super) fn of<'a>(entries: &Entries<'a>, of: &Entry<'a>, at: u64) -> Option<Self> {
        let size = of.number(gimli::DW_AT_byte_size);
        let (meaning, size) = match of.tag()? {
            gimli::DW_TAG_base_type => (meaning(of)?, size?),
            gimli::DW_TAG_pointer_type | gimli::DW_TAG_reference_type | gimli::DW_TAG_rvalue_reference_type => {
                (ScalarKind::Pointer, size.unwrap_or(8))
            }
            gimli::DW_TAG_enumeration_type => (ScalarKind::Enumeration(enumerators(entries, of)), size?),
            _ => return None,
        };
        let fits = match meaning {
            ScalarKind::Float => matches!(size, 4 | 8),
            _ => matches!(size, 1 | 2 | 4 | 8),
        };
        fits.then_some(Self { kind: meaning, size, offset: at })
    }

    /// Formats `bits` as a value of this type.
    pub fn text(&self, bits: u64) -> String {
        let unused = 64 - 8 * self.size as u32;
        let number = (bits << unused) >> unused;
        let signed = ((bits << unused) as i64) >> unused;
        match &self.kind {
            ScalarKind::Signed => format!("{signed}"),
            ScalarKind::Float if self.size == 4 => format!("{:?}", f32::from_bits(number as u32)),
            ScalarKind::Float => format!("{:?}", f64::from_bits(number)),
            ScalarKind::Character { signed: has_sign } => {
                let code = if *has_sign { signed.to_string() } else { number.to_string() };
                match u8::try_from(number) {
                    Ok(byte @ b' '..=b'~') => format!("{code} '{}'", char::from(byte)),
                    _ => code,
                }
            }
            ScalarKind::Bool if number <= 1 => format!("{}", number == 1),
            ScalarKind::Unsigned | ScalarKind::Bool => format!("{number}"),
            ScalarKind::Pointer if number == 0 => "null".to_owned(),
            ScalarKind::Pointer => format!("{number:#x}"),
            ScalarKind::Enumeration(names) => {
                let is = |known: u64| (known << unused) >> unused == number;
                match names.iter().find(|(known, _)| is(*known)) {
                    Some((_, name)) => format!("{name} ({signed})"),
                    None => format!("{signed}"),
                }
            }
        }
    }
}

fn meaning(of: &Entry<'_>) -> Option<ScalarKind> {
    let AttributeValue::Encoding(encoding) = of.value(gimli::DW_AT_encoding)? else { return None };
    Some(match encoding {
        gimli::DW_ATE_signed => ScalarKind::Signed,
        gimli::DW_ATE_unsigned => ScalarKind::Unsigned,
        gimli::DW_ATE_float => ScalarKind::Float,
        gimli::DW_ATE_signed_char => ScalarKind::Character { signed: true },
        gimli::DW_ATE_unsigned_char | gimli::DW_ATE_UTF => ScalarKind::Character { signed: false },
        gimli::DW_ATE_boolean => ScalarKind::Bool,
        gimli::DW_ATE_address => ScalarKind::Pointer,
        _ => return None,
    })
}

fn enumerators<'a>(entries: &Entries<'a>, of: &Entry<'a>) -> Vec<(u64, String)> {
    let children = of.children().into_iter().filter(|child| child.tag() == Some(gimli::DW_TAG_enumerator));
    let number = |child: &Entry<'a>| match child.value(gimli::DW_AT_const_value)? {
        AttributeValue::Sdata(value) => Some(value as u64),
        // Only the type knows the sign of these forms, so values are compared in the type's width.
        AttributeValue::Data1(value) => Some(value.into()),
        AttributeValue::Data2(value) => Some(value.into()),
        AttributeValue::Data4(value) => Some(value.into()),
        AttributeValue::Data8(value) => Some(value),
        value => value.udata_value(),
    };
    children.filter_map(|child| Some((number(&child)?, entries.name(&child)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::{Scalar, ScalarKind};

    #[test]
    fn values_are_formatted_by_type() {
        let names = vec![(0, "IDLE".to_owned()), (u64::MAX, "BROKEN".to_owned())];
        let cases = [
            (ScalarKind::Signed, 2, 65_529, "-7"),
            (ScalarKind::Signed, 4, 0xffff_ff93, "-109"),
            (ScalarKind::Signed, 8, u64::MAX, "-1"),
            (ScalarKind::Unsigned, 4, 0xffff_ff93, "4294967187"),
            (ScalarKind::Float, 8, 0x3ff8_0000_0000_0000, "1.5"),
            (ScalarKind::Float, 4, 0x3fc0_0000, "1.5"),
            (ScalarKind::Character { signed: true }, 1, 252, "-4"),
            (ScalarKind::Character { signed: false }, 1, 252, "252"),
            (ScalarKind::Character { signed: true }, 1, 97, "97 'a'"),
            (ScalarKind::Bool, 1, 1, "true"),
            (ScalarKind::Bool, 1, 2, "2"),
            (ScalarKind::Pointer, 8, 0, "null"),
            (ScalarKind::Pointer, 8, 0x1000, "0x1000"),
            (ScalarKind::Enumeration(names.clone()), 4, 0, "IDLE (0)"),
            (ScalarKind::Enumeration(names.clone()), 4, 0xffff_ffff, "BROKEN (-1)"),
            (ScalarKind::Enumeration(names), 4, 7, "7"),
        ];
        for (meaning, size, bits, expected) in cases {
            assert_eq!(Scalar { kind: meaning, size, offset: 0 }.text(bits), expected);
        }
    }
}
