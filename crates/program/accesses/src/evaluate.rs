//! Evaluates accesses in a clean call, for instructions whose accessed bytes depend on operand values.
//!
//! The thread leaves the cache before the instruction, with its registers saved. Instructions that are rare, or slow
//! anyway, are evaluated here exactly. Instructions whose effect is unknown are only counted.

mod states;
mod strings;

use crate::atomics::AtomicAccess;
use crate::descriptor::{Class, Descriptor, Kind};
use crate::layout::{LINE_BITS, ones, word};
use crate::segment::{LockedBytes, Segment};
use crate::stored::{self, Stored};
use crate::{Accesses, Sink, calls};
use core::iter::once;
use core::ops::Range;
use relive_dbi::{CleanCall, Context};

/// Handles a clean call, according to the descriptor in the tool's slots.
pub(crate) fn clean_call<S: Sink>(accesses: &Accesses<'_, S>, clean_call: &mut CleanCall<'_>) {
    let memory = clean_call.memory();
    let what = Descriptor::unpack(memory.word(word::WHAT));
    let (address, span, key) = (memory.word(word::ADDRESS), memory.word(word::SPAN), memory.word(word::KEY));
    let found = PendingAccess { what, address, context: *clean_call.context() };
    match what.class {
        Class::Plain => found.touch(accesses, clean_call, 0, u64::from(what.element)),
        Class::Span => found.span(accesses, clean_call, span),
        Class::Keyed => found.touch(accesses, clean_call, 0, u64::from(LockedBytes::of_key(key).bytes)),
        Class::String => strings::clean_call(&found, accesses, clean_call),
        Class::Bit => found.bit(accesses, clean_call),
        Class::Masked | Class::Packed | Class::Broadcast | Class::MaskedBySigns => {
            let span = found.masked(clean_call);
            found.span(accesses, clean_call, span);
        }
        Class::Scattered => found.scattered(accesses, clean_call),
        Class::State => states::clean_call(&found, accesses, clean_call),
        Class::Translate => found.touch(accesses, clean_call, found.context.general[0] & 0xFF, 1),
        Class::Returned => calls::returned(accesses, clean_call),
        Class::Abandoned => calls::abandoned(accesses, clean_call),
        Class::Hook => accesses.sink.hook(&found.context),
        Class::Unknown => accesses.tables.count_unknown(u16::from_le_bytes([what.element, what.lanes])),
    }
}

/// The access that a clean call evaluates.
pub(crate) struct PendingAccess {
    pub(crate) what: Descriptor,
    pub(crate) address: u64,
    pub(crate) context: Context,
}

impl PendingAccess {
    /// Records an access to `bytes` bytes at `offset` from the address.
    pub(crate) fn touch<S: Sink>(
        &self,
        accesses: &Accesses<'_, S>,
        clean_call: &mut CleanCall<'_>,
        offset: u64,
        bytes: u64,
    ) {
        let address = self.address.wrapping_add(offset);
        let stores = self.stores_to_watched(accesses, address, bytes);
        let stored = if stores { stored::of(clean_call, &self.context, address, bytes) } else { Stored::Unknown };
        self.touch_with(accesses, clean_call, address..address.wrapping_add(bytes), stored);
        if (self.what.class, self.what.kind) == (Class::Bit, Kind::Locked) && accesses.sink.variables().is_some() {
            let ip = self.context.ip;
            accesses.sink.atomic(&AtomicAccess {
                ip,
                address,
                bytes: bytes as u8,
                kind: Kind::Locked,
                is_declared: true,
            });
        }
    }

    fn touch_with<S: Sink>(
        &self,
        accesses: &Accesses<'_, S>,
        clean_call: &mut CleanCall<'_>,
        at: Range<u64>,
        stored: Stored,
    ) {
        let mut segment = Segment { accesses, memory: clean_call.memory(), stored };
        segment.touch(&self.context, at.start, at.end.wrapping_sub(at.start), self.what.kind);
    }

    /// Whether the stored value is needed: the access is a write, its first or last byte is in a watched line, and the
    /// sink has not marked it as saturated. `bytes` is at most the size of a line.
    fn stores_to_watched<S: Sink>(&self, accesses: &Accesses<'_, S>, address: u64, bytes: u64) -> bool {
        let end = address.wrapping_add(bytes);
        self.what.kind != Kind::Read
            && [address, end.wrapping_sub(1)].iter().any(|byte| accesses.is_watched(byte >> LINE_BITS))
            && accesses.sink.wants_value(self.context.ip)
            && !accesses.sink.is_saturated(self.context.ip, &(address..end))
    }

    fn span<S: Sink>(&self, accesses: &Accesses<'_, S>, clean_call: &mut CleanCall<'_>, span: u64) {
        let stored = if !self.stores_to_watched(accesses, self.address, 64) {
            Stored::Unknown
        } else if self.what.class == Class::Packed {
            let mask = clean_call.mask(self.what.register.into());
            let lanes = (0..usize::from(self.what.lanes)).filter(|lane| mask >> lane & 1 != 0);
            stored::packed(clean_call, &self.context, lanes, self.what.element.into())
        } else {
            stored::spanned(clean_call, &self.context)
        };
        let mut segment = Segment { accesses, memory: clean_call.memory(), stored };
        segment.touch_span(&self.context, self.address, span, self.what.kind);
    }

    /// Evaluates `bt` and its variants, whose bit offset is signed and relative to the address.
    fn bit<S: Sink>(&self, accesses: &Accesses<'_, S>, clean_call: &mut CleanCall<'_>) {
        let number = self.context.general[usize::from(self.what.register & 15)] as i64;
        let (number, bits) = match self.what.element {
            2 => (i64::from(number as i16), 4),
            4 => (i64::from(number as i32), 5),
            _ => (number, 6),
        };
        let bytes = u64::from(self.what.element);
        self.touch(accesses, clean_call, ((number >> bits) as u64).wrapping_mul(bytes), bytes);
    }

    /// Returns the bytes of a masked access, as a bitmap that starts at the address.
    fn masked(&self, clean_call: &CleanCall<'_>) -> u64 {
        let lanes = u32::from(self.what.lanes);
        let element = u32::from(self.what.element);
        let mask = match self.what.class {
            Class::MaskedBySigns => signs(&clean_call.vector(self.what.register.into()), element as usize),
            _ => clean_call.mask(self.what.register.into()),
        };
        let mask = mask & ones(lanes);
        match self.what.class {
            Class::Packed => ones(mask.count_ones() * element),
            Class::Broadcast if mask == 0 => 0,
            Class::Broadcast => ones(element),
            _ => {
                let bytes = (0..lanes).filter(|lane| mask >> lane & 1 != 0);
                bytes.fold(0, |span, lane| span | ones(element) << (lane * element))
            }
        }
    }

    fn scattered<S: Sink>(&self, accesses: &Accesses<'_, S>, clean_call: &mut CleanCall<'_>) {
        let (element, indices) = (u64::from(self.what.element), clean_call.vector(self.what.indices.into()));
        let (index_bytes, scale) = (usize::from(self.what.scale >> 4), u64::from(self.what.scale & 15));
        let mask = match self.what.operation {
            0 => clean_call.mask(self.what.register.into()),
            _ => signs(&clean_call.vector(self.what.register.into()), element as usize),
        };
        for lane in (0..usize::from(self.what.lanes)).filter(|lane| mask >> lane & 1 != 0) {
            let at = &indices[lane * index_bytes..];
            let index = match (index_bytes, at.first_chunk(), at.first_chunk()) {
                (4, Some(four), _) => i64::from(i32::from_le_bytes(*four)),
                (_, _, Some(eight)) => i64::from_le_bytes(*eight),
                _ => continue,
            };
            let address = self.address.wrapping_add((index as u64).wrapping_mul(scale));
            let stored = if self.stores_to_watched(accesses, address, element) {
                stored::packed(clean_call, &self.context, once(lane), element as usize)
            } else {
                Stored::Unknown
            };
            self.touch_with(accesses, clean_call, address..address.wrapping_add(element), stored);
        }
    }
}

/// Collects the sign bit of each element.
fn signs(vector: &[u8; 64], element: usize) -> u64 {
    let highest = vector.chunks_exact(element).map(|chunk| chunk[element - 1] >> 7);
    highest.enumerate().fold(0, |mask, (lane, sign)| mask | u64::from(sign) << lane)
}
