//! The bytes of a value. Optimised code may spread them over registers and memory, and may have lost some.

use super::{Absent, Machine};
use crate::names::lookup::Storage;

/// Where some of the bytes are.
#[derive(Clone, Debug)]
pub(super) enum Place {
    Memory(u64),
    Register { number: u16, offset: u64 },
    Known(Vec<u8>),
    Lost,
}

#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) size: u64,
    pub(super) place: Place,
}

/// The pieces of a value, in order. The last one may be longer than the value.
#[derive(Clone, Debug)]
pub(super) struct Object(pub(super) Vec<Piece>);

impl Place {
    fn after(&self, bytes: u64) -> Self {
        match self {
            Self::Memory(address) => Self::Memory(address.wrapping_add(bytes)),
            Self::Register { number, offset } => {
                Self::Register { number: *number, offset: offset.saturating_add(bytes) }
            }
            Self::Known(known) => Self::Known(known.get(bytes as usize..).unwrap_or_default().to_vec()),
            Self::Lost => Self::Lost,
        }
    }

    fn fill(&self, into: &mut [u8], machine: &dyn Machine) -> Result<(), Absent> {
        let register;
        let source = match self {
            Self::Memory(address) if machine.read(*address, into) == into.len() => return Ok(()),
            Self::Memory(address) => return Err(Absent::Unmapped(*address)),
            Self::Register { number, offset } => {
                register = machine.register(*number).ok_or(Absent::OptimisedOut)?.to_le_bytes();
                register.get(*offset as usize..).unwrap_or_default()
            }
            Self::Known(known) => known,
            Self::Lost => &[],
        };
        into.copy_from_slice(source.get(..into.len()).ok_or(Absent::OptimisedOut)?);
        Ok(())
    }
}

/// Takes the lowest `bits` bits of `number` as a signed number.
pub(super) fn sign_extended(number: u64, bits: u64) -> i64 {
    let unused = 64 - bits.clamp(1, 64);
    (number << unused).cast_signed() >> unused
}

impl Object {
    fn whole(place: Place) -> Self {
        Self(vec![Piece { size: u64::MAX, place }])
    }

    pub(super) fn at(address: u64) -> Self {
        Self::whole(Place::Memory(address))
    }

    pub(super) fn in_register(number: u16) -> Self {
        Self::whole(Place::Register { number, offset: 0 })
    }

    pub(super) fn known(bytes: &[u8]) -> Self {
        Self::whole(Place::Known(bytes.to_vec()))
    }

    /// Its address, if all of it is in memory.
    pub(super) fn address(&self) -> Option<u64> {
        if let [Piece { place: Place::Memory(address), size: u64::MAX }] = self.0[..] { Some(address) } else { None }
    }

    /// The part that begins at `offset`. In memory that may wrap around, for a negative subscript.
    pub(super) fn part(&self, mut offset: u64) -> Self {
        if let Some(address) = self.address() {
            return Self::at(address.wrapping_add(offset));
        }
        let mut pieces = Vec::new();
        for piece in &self.0 {
            if offset < piece.size {
                pieces.push(Piece { size: piece.size - offset, place: piece.place.after(offset) });
            }
            offset = offset.saturating_sub(piece.size);
        }
        Self(pieces)
    }

    /// Where its first `size` bytes are, if they are together.
    pub(super) fn storage(&self, size: u64) -> Option<Storage> {
        match self.0.first().filter(|piece| piece.size >= size)?.place {
            Place::Memory(address) => Some(Storage::Memory(address)),
            Place::Register { number, offset: 0 } => Some(Storage::Register(number)),
            _ => None,
        }
    }

    pub(super) fn fill(&self, mut into: &mut [u8], machine: &dyn Machine) -> Result<(), Absent> {
        let mut pieces = self.0.iter();
        while !into.is_empty() {
            let piece = pieces.next().ok_or(Absent::OptimisedOut)?;
            let (front, rest) = into.split_at_mut(into.len().min(piece.size as usize));
            piece.place.fill(front, machine)?;
            into = rest;
        }
        Ok(())
    }

    /// Its first `size` bytes, or at most 16.
    pub(super) fn wide(&self, size: u64, machine: &dyn Machine) -> Result<u128, Absent> {
        let mut bytes = [0; 16];
        self.fill(&mut bytes[..size.min(16) as usize], machine)?;
        Ok(u128::from_le_bytes(bytes))
    }

    pub(super) fn number(&self, size: u64, machine: &dyn Machine) -> Result<u64, Absent> {
        Ok(self.wide(size, machine)? as u64)
    }

    pub(super) fn signed(&self, size: u64, machine: &dyn Machine) -> Result<i64, Absent> {
        Ok(sign_extended(self.number(size, machine)?, size.saturating_mul(8)))
    }

    /// What it points to.
    pub(super) fn target(&self, machine: &dyn Machine) -> Result<Self, Absent> {
        self.number(8, machine).map(Self::at)
    }
}
