//! Reads Python's objects: types, strings, tuples, dictionaries and attributes. An object is its address.
//!
//! The offsets here count from the end of an object's header, which is longer in a free-threaded build.

use super::layout::Layout;
use crate::process::Process;

const TEXT_MAX: u64 = 4096;
const NAME_BYTES_MAX: u64 = 128;
const BYTES_MAX: u64 = 1 << 20;
const ITEMS_MAX: u64 = 1 << 16;

/// In a `str`, a `bytes` or a tuple.
const LENGTH: u64 = 0;
const STRING_STATE: u64 = 16;
const BYTES: u64 = 16;
/// In a type.
const TYPE_NAME: u64 = 8;
const TYPE_SIZE: u64 = 16;
const TYPE_FLAGS: u64 = 152;
const TYPE_DICTIONARY: u64 = 248;
const TYPE_DICTIONARY_OFFSET: u64 = 272;
const TYPE_ANCESTORS: u64 = 328;
/// Its flags.
const HAS_INLINE_VALUES: u64 = 1 << 2;
const HAS_MANAGED_DICTIONARY: u64 = 1 << 4;
const IS_TUPLE: u64 = 1 << 26;
const IS_STRING: u64 = 1 << 28;
const IS_DICTIONARY: u64 = 1 << 29;
pub(super) const IS_EXCEPTION: u64 = 1 << 30;
/// In the descriptor of a slot, and in that `PyMemberDef`, which has no header.
const SLOT_DEFINITION: u64 = 24;
const SLOT_OFFSET: u64 = 16;
/// In a dictionary.
const KEYS: u64 = 16;
const VALUES: u64 = 24;
/// In its keys, which have no header.
const KEYS_LOG_INDEX_BYTES: u64 = 9;
const KEYS_KIND: u64 = 10;
const KEYS_COUNT: u64 = 24;
const KEYS_INDEX: u64 = 32;

/// The objects of a process at one moment.
#[derive(Clone, Copy)]
pub(super) struct Objects<'a> {
    pub(super) process: &'a Process<'a>,
    pub(super) layout: &'a Layout,
    pub(super) minor: u64,
}

impl Objects<'_> {
    pub(super) fn number(&self, object: u64, offset: u64, size: usize) -> Option<u64> {
        self.process.number(object, self.layout.header + offset, size)
    }

    /// A pointer in `object`, unless it is null.
    pub(super) fn field(&self, object: u64, offset: u64) -> Option<u64> {
        self.process.pointer(object, self.layout.header + offset)
    }

    pub(super) fn class(&self, object: u64) -> Option<u64> {
        self.process.pointer(object, self.layout.header - 8)
    }

    pub(super) fn has_flag(&self, object: u64, flag: u64) -> bool {
        self.class(object).and_then(|class| self.number(class, TYPE_FLAGS, 8)).is_some_and(|flags| flags & flag != 0)
    }

    fn name_of_class(&self, class: u64) -> Option<String> {
        let bytes = self.process.bytes(self.field(class, TYPE_NAME)?, NAME_BYTES_MAX);
        Some(String::from_utf8_lossy(bytes.split(|&byte| byte == 0).next()?).into_owned())
    }

    /// The name of the class of `object` as a traceback has it.
    pub(super) fn class_name(&self, object: u64) -> Option<String> {
        let class = self.class(object)?;
        let name = self.name_of_class(class)?;
        let module = self.field(class, TYPE_DICTIONARY).and_then(|it| self.text(self.lookup(it, "__module__")?));
        Some(match module.as_deref() {
            Some(module) if !name.contains('.') && !["builtins", "__main__"].contains(&module) => {
                format!("{module}.{name}")
            }
            _ => name,
        })
    }

    /// The class of `object`, and those that it inherits from.
    fn classes(&self, object: u64) -> Vec<u64> {
        self.class(object).and_then(|class| self.items(self.field(class, TYPE_ANCESTORS)?)).unwrap_or_default()
    }

    pub(super) fn is_instance(&self, object: u64, name: &str) -> bool {
        self.classes(object).into_iter().any(|class| self.name_of_class(class).as_deref() == Some(name))
    }

    /// The start of a `str`.
    pub(super) fn text(&self, string: u64) -> Option<String> {
        if self.has_flag(string, IS_STRING) { self.known_text(string) } else { None }
    }

    /// Like [`Self::text`], without the check of the type.
    pub(super) fn known_text(&self, string: u64) -> Option<String> {
        let interning_bits = if self.layout.is_free_threaded && self.minor >= 14 { 8 } else { 2 };
        let state = self.number(string, STRING_STATE, 2)? >> interning_bits;
        let width = Some(state & 7).filter(|width| [1, 2, 4].contains(width))?;
        let is_compact = state & 8 != 0;
        let is_ascii = state & 16 != 0;
        let offset = match (self.minor, is_compact && is_ascii) {
            (11, true) => 32,
            (11, false) => 56,
            (_, true) => 24,
            (_, false) => 40,
        };
        let start =
            if is_compact { string.checked_add(self.layout.header + offset) } else { self.field(string, offset) };
        let bytes = self.process.bytes(start?, self.number(string, LENGTH, 8)?.min(TEXT_MAX) * width);
        let letter = |unit: &[u8]| char::from_u32(unit.iter().rfold(0, |code, &byte| code << 8 | u32::from(byte)));
        Some(bytes.chunks(width as usize).map(|unit| letter(unit).unwrap_or(char::REPLACEMENT_CHARACTER)).collect())
    }

    pub(super) fn is_text(&self, string: u64, ascii: &str) -> bool {
        self.number(string, LENGTH, 8) == Some(ascii.len() as u64) && self.text(string).as_deref() == Some(ascii)
    }

    pub(super) fn bytes(&self, bytes: u64) -> Option<Vec<u8>> {
        let length = self.number(bytes, LENGTH, 8)?.min(BYTES_MAX);
        Some(self.process.bytes(bytes.checked_add(self.layout.header + BYTES)?, length))
    }

    /// An `int` or a `bool` of up to four digits, which have 30 bits each.
    pub(super) fn integer(&self, integer: u64) -> Option<i128> {
        let tag = self.number(integer, LENGTH, 8)?;
        let (count, is_negative) = match self.minor {
            11 => (tag.cast_signed().unsigned_abs(), tag.cast_signed() < 0),
            _ => (tag >> 3, tag & 3 == 2),
        };
        if count > 4 || !self.is_instance(integer, "int") {
            return None;
        }
        let append = |value: i128, index| Some(value << 30 | i128::from(self.number(integer, 8 + 4 * index, 4)?));
        let magnitude = (0..count).try_rfold(0, append)?;
        Some(if is_negative { -magnitude } else { magnitude })
    }

    /// The items of a tuple.
    pub(super) fn items(&self, tuple: u64) -> Option<Vec<u64>> {
        // Since 3.14 a tuple keeps its hash.
        let start = tuple.checked_add(self.layout.header + if self.minor >= 14 { 16 } else { 8 })?;
        let count = self.number(tuple, LENGTH, 8)?.min(ITEMS_MAX);
        self.has_flag(tuple, IS_TUPLE).then(|| self.process.words(start, count))
    }

    /// `values` is there if several dictionaries share the `keys`.
    fn entry(&self, keys: u64, values: Option<u64>, name: &str) -> Option<u64> {
        let index_bytes = 1u64.checked_shl(self.process.number(keys, KEYS_LOG_INDEX_BYTES, 1)? as u32)?;
        // An entry begins with a hash, unless all keys are strings.
        let key = usize::from(self.process.number(keys, KEYS_KIND, 1)? == 0);
        let count = self.process.word(keys, KEYS_COUNT)?.min(ITEMS_MAX);
        let words = self.process.words(keys.checked_add(KEYS_INDEX + index_bytes)?, count * (key as u64 + 2));
        let (index, entry) = words.chunks_exact(key + 2).enumerate().find(|(_, it)| self.is_text(it[key], name))?;
        match values {
            Some(values) => self.process.pointer(values, 8 * index as u64 + if self.minor >= 13 { 8 } else { 0 }),
            None => Some(entry[key + 1]),
        }
    }

    pub(super) fn lookup(&self, dictionary: u64, name: &str) -> Option<u64> {
        if !self.has_flag(dictionary, IS_DICTIONARY) {
            return None;
        }
        self.entry(self.field(dictionary, KEYS)?, self.field(dictionary, VALUES), name)
    }

    /// An entry of the `__dict__` of `object`. Until something asks for that, an object has only the values.
    fn own_attribute(&self, object: u64, name: &str) -> Option<u64> {
        let class = self.class(object)?;
        if !self.has_flag(object, HAS_MANAGED_DICTIONARY) {
            return self.lookup(self.process.pointer(object, self.field(class, TYPE_DICTIONARY_OFFSET)?)?, name);
        }
        let before = |bytes| self.process.pointer(object.checked_sub(bytes)?, 0);
        let values = match before(if self.layout.is_free_threaded { 8 } else { 24 }) {
            Some(tagged) if self.minor == 12 && tagged & 1 != 0 => tagged.checked_add(1)?,
            Some(dictionary) => return self.lookup(dictionary, name),
            None if self.minor == 11 => before(32)?,
            None if self.has_flag(object, HAS_INLINE_VALUES) => {
                object.checked_add(self.number(class, TYPE_SIZE, 8)?)?
            }
            None => return None,
        };
        self.entry(self.field(class, self.layout.shared_keys)?, Some(values), name)
    }

    /// An attribute that a class of `object` lists in its `__slots__`.
    fn slot(&self, object: u64, name: &str) -> Option<u64> {
        let in_class = |class| self.lookup(self.field(class, TYPE_DICTIONARY)?, name);
        let slot = self
            .classes(object)
            .into_iter()
            .find_map(in_class)
            .filter(|&it| self.is_instance(it, "member_descriptor"))?;
        self.process.pointer(object, self.process.word(self.field(slot, SLOT_DEFINITION)?, SLOT_OFFSET)?)
    }

    pub(super) fn attribute(&self, object: u64, name: &str) -> Option<u64> {
        self.own_attribute(object, name).or_else(|| self.slot(object, name))
    }

    pub(super) fn text_attribute(&self, object: u64, name: &str) -> Option<String> {
        self.text(self.attribute(object, name)?)
    }
}
