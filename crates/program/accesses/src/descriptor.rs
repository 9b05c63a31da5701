//! The descriptor of an access, which inserted code passes to a clean call in one word.
//!
//! Each field takes one of the eight bytes, and emitted code stores the word as an immediate.

/// The kind of an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A read.
    Read,
    /// A write, or a read followed by a write.
    Write,
    /// An atomic read-modify-write by a locked instruction.
    Locked,
}

/// How the accessed bytes are determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Class {
    /// `element` contiguous bytes at the address.
    Plain,
    /// The bytes in the bitmap in the slot `SPAN`.
    Span,
    /// As many bytes as the key in the slot `KEY` says.
    Keyed,
    /// A string instruction with a `rep` prefix; `operation` says which.
    String,
    /// The `element` bytes that contain the bit whose offset is in the general-purpose register `register`.
    Bit,
    /// Those of `lanes` elements whose bits are set in the mask register.
    Masked,
    /// One contiguous element for each set bit of the mask register.
    Packed,
    /// One element, if the mask register has any bit set.
    Broadcast,
    /// Like `Masked`, with the mask in the sign bits of a vector register's elements.
    MaskedBySigns,
    /// A gather or scatter, with the indices in a vector register.
    Scattered,
    /// A save or restore of processor state; `operation` says which.
    State,
    /// `xlat`: the byte at offset al.
    Translate,
    /// Not an access: a tracked function returns.
    Returned,
    /// Not an access: a tracked call starts before the previous one has returned.
    Abandoned,
    /// Not an access: the thread has reached an instruction that the sink has hooked.
    Hook,
    /// Unknown. `element` and `lanes` hold the low and high byte of the mnemonic's number.
    Unknown,
}

const CLASSES: [Class; 16] = [
    Class::Plain,
    Class::Span,
    Class::Keyed,
    Class::String,
    Class::Bit,
    Class::Masked,
    Class::Packed,
    Class::Broadcast,
    Class::MaskedBySigns,
    Class::Scattered,
    Class::State,
    Class::Translate,
    Class::Returned,
    Class::Abandoned,
    Class::Hook,
    Class::Unknown,
];

/// What is known about an access from its instruction alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Descriptor {
    pub(crate) class: Class,
    pub(crate) kind: Kind,
    /// The size in bytes of the whole access, or of one element.
    pub(crate) element: u8,
    pub(crate) lanes: u8,
    /// The register that holds the mask, the sign bits or the bit offset.
    pub(crate) register: u8,
    /// The vector register that holds the indices.
    pub(crate) indices: u8,
    /// The size of an index in the upper four bits, and the scale factor in the lower four.
    pub(crate) scale: u8,
    /// Identifies the instruction within its class, and may carry flags.
    pub(crate) operation: u8,
}

impl Descriptor {
    pub(crate) const fn new(class: Class, kind: Kind, element: u8) -> Self {
        Self { class, kind, element, lanes: 1, register: 0, indices: 0, scale: 0, operation: 0 }
    }

    pub(crate) fn pack(self) -> u64 {
        u64::from_le_bytes([
            self.class as u8,
            self.kind as u8,
            self.element,
            self.lanes,
            self.register,
            self.indices,
            self.scale,
            self.operation,
        ])
    }

    /// The inverse of [`Self::pack`].
    ///
    /// # Panics
    /// If `word` does not come from [`Self::pack`].
    pub(crate) fn unpack(word: u64) -> Self {
        let [class, kind, element, lanes, register, indices, scale, operation] = word.to_le_bytes();
        let kind = [Kind::Read, Kind::Write, Kind::Locked][usize::from(kind)];
        Self { class: CLASSES[usize::from(class)], kind, element, lanes, register, indices, scale, operation }
    }
}

#[cfg(test)]
mod tests {
    use super::{CLASSES, Descriptor, Kind};

    #[test]
    fn every_class_and_kind_round_trips() {
        for (number, class) in CLASSES.into_iter().enumerate() {
            assert_eq!(class as usize, number);
            for kind in [Kind::Read, Kind::Write, Kind::Locked] {
                let what = Descriptor {
                    lanes: 16,
                    register: 31,
                    indices: 30,
                    scale: 0x84,
                    operation: 7,
                    ..Descriptor::new(class, kind, 64)
                };
                assert_eq!(Descriptor::unpack(what.pack()), what);
            }
        }
    }
}
