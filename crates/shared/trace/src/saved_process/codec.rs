//! Encodes, decodes and checks the items of a description. Each is a code and its fields, and each number is a varint.

use super::{Backing, Item, Mapping, Span};
use relive_tape::varint;

const PAGE: u64 = 4096;
const ADDRESS_END: u64 = 1 << 47;
const PATH_BYTES_MAX: usize = 4095;

pub(super) type Sink<'a> = &'a mut dyn FnMut(&[u8]);

/// A part of an item.
pub(super) trait Field<'a>: Sized {
    fn put(&self, to: Sink<'_>);
    fn take(from: &mut &'a [u8]) -> Option<Self>;
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Field<'_> for $type {
            fn put(&self, to: Sink<'_>) {
                let mut bytes = [0; 10];
                let length = varint::write_at(&mut bytes, 0, u64::from(*self));
                to(&bytes[..length]);
            }

            fn take(from: &mut &[u8]) -> Option<Self> {
                varint::read(from).ok()?.try_into().ok()
            }
        }
    )*};
}
numbers!(u8, u32, u64, bool);

impl Field<'_> for Option<u64> {
    fn put(&self, to: Sink<'_>) {
        self.is_some().put(to);
        self.unwrap_or(0).put(to);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        Some(bool::take(from)?.then_some(u64::take(from)?))
    }
}

impl<'a, T: Field<'a> + Copy + Default, const N: usize> Field<'a> for [T; N] {
    fn put(&self, to: Sink<'_>) {
        for element in self {
            element.put(to);
        }
    }

    fn take(from: &mut &'a [u8]) -> Option<Self> {
        let mut elements = [T::default(); N];
        for element in &mut elements {
            *element = T::take(from)?;
        }
        Some(elements)
    }
}

impl<'a> Field<'a> for &'a [u8] {
    fn put(&self, to: Sink<'_>) {
        (self.len() as u64).put(to);
        to(self);
    }

    fn take(from: &mut &'a [u8]) -> Option<Self> {
        let length = u64::take(from)? as usize;
        from.split_off(..length)
    }
}

/// Defines structures that are stored as their fields in order.
macro_rules! fields {
    ($($(#[$about:meta])* $name:ident { $($(#[$text:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$text])* pub $field: $type,)*
        }

        impl codec::Field<'_> for $name {
            fn put(&self, to: codec::Sink<'_>) {
                $(self.$field.put(to);)*
            }

            fn take(from: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: codec::Field::take(from)?,)* })
            }
        }
    )*};
}
pub(super) use fields;

/// Gives each variant of an enum its code.
macro_rules! codes {
    ($name:ident { $($code:literal => $variant:ident $(($($field:ident),*))?,)* }) => {
        impl<'a> Field<'a> for $name<'a> {
            fn put(&self, to: Sink<'_>) {
                match self {
                    $(Self::$variant $(($($field),*))? => {
                        to(&[$code]);
                        $($($field.put(to);)*)?
                    })*
                }
            }

            fn take(from: &mut &'a [u8]) -> Option<Self> {
                match u8::take(from)? {
                    $($code => {
                        $($(let $field = Field::take(from)?;)*)?
                        Some(Self::$variant $(($($field),*))?)
                    })*
                    _ => None,
                }
            }
        }
    };
}

codes!(Backing {
    0 => Zeros,
    1 => Stack,
    2 => Start,
    3 => Binary(version, path),
    4 => Saved(reference),
    5 => Shared(file, end),
});

codes!(Item {
    1 => Process(process),
    2 => Thread(progress, task, vectors),
    3 => Filter(code),
    4 => Action(signal, action),
    5 => Output(descriptor, output),
    6 => Attachment(span),
    7 => UndoSet(id),
    8 => Mapping(mapping),
    9 => Pages(span, offset),
    10 => Advice(span, advice),
    11 => Opened(entries),
    12 => Program(path),
    13 => Arguments(words),
    14 => Keys(set),
    15 => Key(span, protection, key),
    16 => Sealed(span),
});

impl<'a> Field<'a> for Mapping<'a> {
    fn put(&self, to: Sink<'_>) {
        self.span.put(to);
        self.protection.put(to);
        self.offset.put(to);
        self.backing.put(to);
    }

    fn take(from: &mut &'a [u8]) -> Option<Self> {
        Some(Self {
            span: Field::take(from)?,
            protection: Field::take(from)?,
            offset: Field::take(from)?,
            backing: Field::take(from)?,
        })
    }
}

impl Item<'_> {
    /// Appends the item to a description.
    pub fn encode(&self, to: &mut impl for<'b> Extend<&'b u8>) {
        self.put(&mut |bytes| to.extend(bytes));
    }
}

/// Decodes a description. As an iterator it ends at the first malformed item.
#[derive(Clone, Copy, Debug)]
pub struct Items<'a>(pub &'a [u8]);

#[expect(clippy::copy_iterator, reason = "a copy is a bookmark, which the runtime keeps in a cell")]
impl<'a> Iterator for Items<'a> {
    type Item = Item<'a>;

    fn next(&mut self) -> Option<Item<'a>> {
        let mut rest = self.0;
        let item = Field::take(&mut rest)?;
        self.0 = rest;
        Some(item)
    }
}

fn is_valid(span: Span) -> bool {
    span.start < span.end && span.end <= ADDRESS_END && (span.start | span.end).is_multiple_of(PAGE)
}

fn is_path(path: &[u8]) -> bool {
    path.starts_with(b"/") && path.len() <= PATH_BYTES_MAX && !path.contains(&0)
}

/// Checks a description whose pages lie in a file of `file_bytes` bytes. Returns the offset of the first item that is
/// wrong, if there is one.
pub fn first_fault(description: &[u8], file_bytes: u64) -> Option<usize> {
    let mut items = Items(description);
    let mut mapped = Span::default();
    let mut has_thread = false;
    loop {
        let at = description.len() - items.0.len();
        let Some(item) = items.next() else { return (at < description.len() || !has_thread).then_some(at) };
        let is_right = match item {
            Item::Process(process) => {
                let [lowest, highest, now] = process.end_of_data;
                at == 0 && [lowest, now, highest, ADDRESS_END].is_sorted()
            }
            _ if at == 0 => false,
            Item::Thread(progress, task, _) => {
                has_thread = true;
                task.tid != 0 && task.thread_pointer < ADDRESS_END && progress.stored <= progress.events
            }
            Item::Filter(code) => has_thread && code.len().is_multiple_of(8),
            Item::Action(signal, _) => (1..=64).contains(&signal),
            Item::Output(_, output) => matches!(output, 1 | 2),
            Item::Attachment(span) | Item::Advice(span, _) | Item::Key(span, ..) | Item::Sealed(span) => is_valid(span),
            Item::Mapping(Mapping { span, protection, offset, backing }) => {
                mapped = span;
                let has_file = if let Backing::Binary(_, path) = backing { is_path(path) } else { true };
                is_valid(span) && protection < 8 && offset < 1 << 63 && has_file
            }
            Item::Pages(span, offset) => {
                let is_mapped = is_valid(span) && mapped.start <= span.start && span.end <= mapped.end;
                is_mapped && offset.saturating_add(span.bytes() as u64) <= file_bytes
            }
            Item::Program(path) => is_path(path),
            Item::UndoSet(_) | Item::Opened(_) | Item::Arguments(_) | Item::Keys(_) => true,
        };
        if !is_right {
            return Some(at);
        }
    }
}
