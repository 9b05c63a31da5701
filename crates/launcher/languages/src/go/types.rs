//! The layouts of the runtime's structs, from the type descriptors that every Go program has for reflection.

use crate::process::{Process, Region};
use std::collections::BTreeMap;

/// The size of the part that all descriptors have. The element of a pointer or a slice follows it.
const COMMON_BYTES: u64 = 48;
const KIND: u64 = 23;
const KIND_MASK: u64 = 31;
const KIND_STRUCT: u64 = 25;
/// In the descriptor of a struct: the slice of its fields. Each has a name, a type and an offset.
const FIELDS: u64 = COMMON_BYTES + 8;
const FIELD_BYTES: u64 = 24;
const FIELDS_MAX: u64 = 256;

/// The address of a type descriptor.
#[derive(Clone, Copy, Debug)]
pub(super) struct Type(u64);

/// The fields of a struct by name, each with its offset.
#[derive(Debug)]
pub(super) struct Fields(BTreeMap<String, (u64, Type)>);

impl Type {
    pub(super) fn size(self, process: &Process<'_>) -> Option<u64> {
        process.word(self.0, 0)
    }

    /// What a pointer or a slice refers to.
    pub(super) fn element(self, process: &Process<'_>) -> Option<Self> {
        process.pointer(self.0, COMMON_BYTES).map(Self)
    }

    /// `None` unless this is a struct.
    pub(super) fn fields(self, process: &Process<'_>) -> Option<Fields> {
        if process.number(self.0, KIND, 1)? & KIND_MASK != KIND_STRUCT {
            return None;
        }
        let count = process.word(self.0, FIELDS + 8)?.min(FIELDS_MAX);
        let words = process.words(process.word(self.0, FIELDS)?, 3 * count);
        let field = |&[name, of, offset]: &[u64; 3]| {
            // A byte of flags and a byte of length precede the text.
            let text = process.bytes(name.checked_add(2)?, process.number(name, 1, 1)?);
            Some((String::from_utf8(text).ok()?, (offset, Self(of))))
        };
        Some(Fields(words.as_chunks().0.iter().filter_map(field).collect()))
    }
}

impl Fields {
    /// The struct in `constants` that has a field called `name`. The name must be unique in the program.
    pub(super) fn having(process: &Process<'_>, constants: &[Region], name: &str) -> Option<Self> {
        let pointers_to = |address: u64| process.search(constants, &[&address.to_le_bytes()]);
        let encoded = [&[0, name.len() as u8], name.as_bytes()].concat();
        let names = process.search(constants, &[&encoded]);
        names.into_iter().flat_map(pointers_to).find_map(|field| {
            let mut earlier = (0..FIELDS_MAX).filter_map(|index| field.checked_sub(index * FIELD_BYTES));
            let first = earlier.find(|&it| process.word(it, 16) == Some(0))?;
            let mut structs =
                pointers_to(first).into_iter().filter_map(|it| Type(it.checked_sub(FIELDS)?).fields(process));
            structs.find(|fields| fields.0.contains_key(name))
        })
    }

    pub(super) fn offset(&self, name: &str) -> Option<u64> {
        self.0.get(name).map(|&(offset, _)| offset)
    }

    pub(super) fn type_of(&self, name: &str) -> Option<Type> {
        self.0.get(name).map(|&(_, of)| of)
    }

    /// The fields of the struct to which the field `name` points.
    pub(super) fn behind(&self, process: &Process<'_>, name: &str) -> Option<Self> {
        self.type_of(name)?.element(process)?.fields(process)
    }
}
