//! The text of a value, on one line.

use super::elements::{Axis, Elements};
use super::object::{Object, sign_extended};
use super::shape::{Field, Shape};
use super::{Absent, Machine};
use crate::names::ScalarKind;
use std::fmt::Write;

/// The most bytes of a string, and the most elements, members or changes that are shown.
const TEXT_BYTES_MAX: usize = 200;
const PARTS_MAX: usize = 16;
/// No further part is added to a list of this length.
const LIST_BYTES_MAX: usize = 400;
const MORE: &str = "...";

/// A part of a value before and after a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Its path within the value, such as `[2].key`.
    pub part: String,
    /// Its text before.
    pub old: String,
    /// Its text after.
    pub new: String,
}

/// `bytes` in quotes, with escapes for all that a terminal would act on.
pub fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter == '\'' { text.push(letter) } else { text.extend(letter.escape_debug()) }
        }
        let _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    text + "\""
}

pub(super) fn or_reason(text: Result<String, Absent>) -> String {
    text.unwrap_or_else(|why| format!("<{why}>"))
}

fn string(bytes: &[u8], ends_at_zero: bool) -> String {
    let length = bytes.iter().position(|&byte| ends_at_zero && byte == 0).unwrap_or(bytes.len());
    quoted(&bytes[..length.min(TEXT_BYTES_MAX)]) + if length > TEXT_BYTES_MAX { MORE } else { "" }
}

fn terminated(address: u64, machine: &dyn Machine) -> String {
    let mut bytes = [0; TEXT_BYTES_MAX + 1];
    match machine.read(address, &mut bytes) {
        0 if address == 0 => "null".to_owned(),
        0 => format!("{address:#x}"),
        count => string(&bytes[..count], true),
    }
}

fn joined(parts: &mut dyn Iterator<Item = String>) -> String {
    let mut text = String::new();
    for (index, part) in parts.enumerate() {
        text += if index == 0 { "" } else { ", " };
        if index == PARTS_MAX || text.len() > LIST_BYTES_MAX {
            return text + MORE;
        }
        text += &part;
    }
    text
}

fn list(first: &Object, axes: &[Axis], element: &Shape, machine: &dyn Machine) -> String {
    let [axis, inner @ ..] = axes else { return element.show(first, machine) };
    let Some(count) = axis.count else { return format!("[{MORE}]") };
    let mut parts = (0..count).map(|index| list(&first.part(index.wrapping_mul(axis.stride)), inner, element, machine));
    format!("[{}]", joined(&mut parts))
}

fn structure(fields: &[Field], object: &Object, machine: &dyn Machine) -> String {
    let is_tuple = fields.first().is_some_and(|field| field.name == "0");
    let parts = joined(&mut fields.iter().map(|field| {
        let value = field.shape.show(&object.part(field.offset), machine);
        if is_tuple || field.name.is_empty() { value } else { format!("{} = {value}", field.name) }
    }));
    if is_tuple { format!("({parts})") } else { format!("{{{parts}}}") }
}

impl Shape {
    pub(super) fn show(&self, object: &Object, machine: &dyn Machine) -> String {
        or_reason(self.text(object, machine))
    }

    fn text(&self, object: &Object, machine: &dyn Machine) -> Result<String, Absent> {
        Ok(match self {
            Self::Scalar(scalar) => scalar.text(object.number(scalar.size, machine)?),
            Self::Bits { scalar, bits } => {
                let count = bits.end - bits.start;
                let number = (object.wide(self.size(), machine)? >> bits.start) as u64 & u64::MAX >> (64 - count);
                let is_signed = matches!(scalar.kind, ScalarKind::Signed | ScalarKind::Character { signed: true });
                scalar.text(if is_signed { sign_extended(number, count).cast_unsigned() } else { number })
            }
            Self::Wide { is_signed: true } => object.wide(16, machine)?.cast_signed().to_string(),
            Self::Wide { is_signed: false } => object.wide(16, machine)?.to_string(),
            Self::Terminated => terminated(object.number(8, machine)?, machine),
            Self::Reference(target) => target.text(&object.target(machine)?, machine)?,
            Self::Text { elements, ends_at_zero, .. } => {
                let (first, axes) = elements.find(object, machine)?;
                if let (None, Some(address), true) = (axes[0].count, first.address(), ends_at_zero) {
                    return Ok(terminated(address, machine));
                }
                let count = axes[0].count.ok_or(Absent::OptimisedOut)? as usize;
                let mut bytes = vec![0; count.min(TEXT_BYTES_MAX + 1)];
                first.fill(&mut bytes, machine)?;
                string(&bytes, *ends_at_zero)
            }
            Self::List { elements, element, .. } => {
                let (first, axes) = elements.find(object, machine)?;
                list(&first, &axes, element, machine)
            }
            Self::Structure { fields, .. } => structure(fields, object, machine),
            Self::Variants { tag, variants, .. } => {
                let size = tag.end - tag.start;
                let number = object.part(tag.start).signed(size, machine)?;
                let is_meant = |known: u64| sign_extended(known, size.saturating_mul(8)) == number;
                let numbered = variants.iter().find(|(known, _)| known.is_some_and(is_meant));
                let (_, variant) =
                    numbered.or(variants.iter().find(|(known, _)| known.is_none())).ok_or(Absent::Unknown)?;
                let fields = variant.shape.text(&object.part(variant.offset), machine)?;
                variant.name.clone() + if fields == "{}" { "" } else { &fields }
            }
            Self::Opaque(size @ 1..=8) => format!("{:#x}", object.number(*size, machine)?),
            Self::Opaque(_) => format!("{{{MORE}}}"),
        })
    }
}

/// Collects the parts in which two copies of a value differ.
struct Comparison<'a> {
    old: &'a [u8],
    new: &'a [u8],
    machine: &'a dyn Machine,
    changes: Vec<Change>,
}

/// The subscripts of the element at `offset`.
fn subscripts(elements: &Elements, axes: &[Axis], offset: u64) -> String {
    let subscript = |axis: &Axis| {
        let index = offset / axis.stride.max(1) % axis.count.unwrap_or(u64::MAX).max(1);
        axis.lower.wrapping_add_unsigned(index).to_string()
    };
    let all: Vec<String> = axes.iter().map(subscript).collect();
    if elements.is_fortran() { format!("({})", all.join(",")) } else { format!("[{}]", all.join("][")) }
}

impl Comparison<'_> {
    fn differs(&self, offset: u64, size: u64) -> bool {
        let range = offset as usize..offset.saturating_add(size) as usize;
        self.changes.len() < PARTS_MAX && self.old.get(range.clone()) != self.new.get(range)
    }

    fn change(&self, shape: &Shape, offset: u64, part: String) -> Change {
        let text = |bytes: &[u8]| shape.show(&Object::known(bytes).part(offset), self.machine);
        Change { part, old: text(self.old), new: text(self.new) }
    }

    fn add(&mut self, shape: &Shape, offset: u64, part: &str) {
        if !self.differs(offset, shape.size()) {
            return;
        }
        match shape {
            Shape::Structure { fields, .. } => {
                for field in fields {
                    let dot = if field.name.is_empty() { "" } else { "." };
                    self.add(&field.shape, offset.saturating_add(field.offset), &format!("{part}{dot}{}", field.name));
                }
            }
            Shape::List { elements, size, element } if elements.size_in_place().is_some() => {
                let Ok((_, axes)) = elements.find(&Object::known(&[]), self.machine) else { return };
                for start in (0..*size).step_by(element.size().max(1) as usize) {
                    if self.differs(offset + start, element.size()) {
                        self.add(element, offset + start, &(part.to_owned() + &subscripts(elements, &axes, start)));
                    }
                }
            }
            Shape::Opaque(size @ 9..) => {
                for start in (0..*size).step_by(8) {
                    self.add(&Shape::Opaque((size - start).min(8)), offset + start, &format!("{part}+{start}"));
                }
            }
            _ => {
                let change = self.change(shape, offset, part.to_owned());
                // Another bit field in the same byte may have changed.
                if change.old != change.new || !matches!(shape, Shape::Bits { .. }) {
                    self.changes.push(change);
                }
            }
        }
    }
}

pub(super) fn changes(shape: &Shape, old: &[u8], new: &[u8], machine: &dyn Machine) -> Vec<Change> {
    let mut comparison = Comparison { old, new, machine, changes: Vec::new() };
    comparison.add(shape, 0, "");
    if comparison.changes.is_empty() { vec![comparison.change(shape, 0, String::new())] } else { comparison.changes }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_string_cannot_control_a_terminal() {
        assert_eq!(super::quoted(b"it's \"\xc3\xa9\"\n\x1b[2J\xc2\x9b\xff"), r#""it's \"é\"\n\u{1b}[2J\u{9b}\xff""#);
    }
}
