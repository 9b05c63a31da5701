//! Decides which instructions can be relocated, and assembles their copies for a new address.

use crate::analysis::decode::Instruction;

/// How an instruction is relocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relocation {
    /// It is copied unchanged.
    Verbatim,
    /// It has a RIP-relative operand, whose displacement is at this offset.
    RipRelative(usize),
    /// It is a direct jump, with this condition code, if any, and this displacement.
    Jump(Option<u8>, isize),
    /// It is `ret`.
    Return,
}

impl Relocation {
    /// Whether the instruction never falls through.
    pub(crate) fn leaves(self) -> bool {
        matches!(self, Self::Jump(None, _) | Self::Return)
    }

    /// Whether the instruction may transfer control.
    pub(crate) fn jumps(self) -> bool {
        matches!(self, Self::Jump(..) | Self::Return)
    }

    /// Classifies the instruction at the start of `code`. `None` if it cannot be relocated: it pushes its own address,
    /// stops the thread, marks a branch target, or is not understood well enough.
    pub(crate) fn of(found: &Instruction, code: &[u8]) -> Option<Self> {
        let end = found.opcode_at + 1;
        match (found.map, found.opcode) {
            (0, 0x70..=0x7F) => Some(Self::Jump(Some(found.opcode & 15), code[end] as i8 as isize)),
            (0, 0xEB) => Some(Self::Jump(None, code[end] as i8 as isize)),
            (0, 0xE9) if !found.has_size_prefix => Some(Self::Jump(None, displacement(code, end)?)),
            (0, 0xC3) if found.opcode_at == 0 => Some(Self::Return),
            (1, 0x80..=0x8F) if !found.has_size_prefix => {
                Some(Self::Jump(Some(found.opcode & 15), displacement(code, end + 1)?))
            }
            _ if !is_plain(found) => None,
            _ if !found.rip_relative => Some(Self::Verbatim),
            // The displacement follows the ModR/M byte.
            (0, _) => Some(Self::RipRelative(end + 1)),
            (1, _) => Some(Self::RipRelative(end + 2)),
            (2 | 3, _) => Some(Self::RipRelative(end + 3)),
            _ => None,
        }
    }
}

/// Whether the instruction only computes on registers and memory.
fn is_plain(found: &Instruction) -> bool {
    let part = found.modrm.map_or(0, |operands| operands >> 3 & 7);
    match found.map {
        0 => match found.opcode {
            0xC6 | 0xC7 | 0xFE => part <= 1,
            0xFF => matches!(part, 0 | 1 | 6),
            opcode => {
                matches!(opcode, 0x00..=0x3F | 0x50..=0x5F | 0x63 | 0x69 | 0x6B | 0x80 | 0x81 | 0x83..=0x8B | 0x8D
                | 0x90..=0x99 | 0xA8 | 0xA9 | 0xB0..=0xBF | 0xC0 | 0xC1 | 0xD0..=0xD3 | 0xF6 | 0xF7)
            }
        },
        1 => matches!(found.opcode, 0x10..=0x17 | 0x1F | 0x28..=0x2F | 0x40..=0x76 | 0x7E | 0x7F | 0x90..=0x9F
            | 0xA3..=0xA5 | 0xAB..=0xB1 | 0xB3 | 0xB6..=0xB8 | 0xBA..=0xC2 | 0xC6 | 0xC8..=0xCF | 0xD0..=0xFE),
        map => matches!(map, 2 | 3 | 0x11..=0x13),
    }
}

fn displacement(code: &[u8], at: usize) -> Option<isize> {
    Some(i32::from_le_bytes(*code.get(at..)?.first_chunk()?) as isize)
}

const MAX_CODE_BYTES: usize = 96;

/// A buffer of machine code that is assembled for a given address.
#[derive(Debug)]
pub(crate) struct Code {
    start: usize,
    bytes: [u8; MAX_CODE_BYTES],
    length: usize,
    capacity: usize,
}

impl Code {
    pub(crate) fn at(start: usize, capacity: usize) -> Self {
        Self { start, bytes: [0xCC; MAX_CODE_BYTES], length: 0, capacity: capacity.min(MAX_CODE_BYTES) }
    }

    /// The address of the next byte.
    pub(crate) fn address(&self) -> usize {
        self.start + self.length
    }

    pub(crate) fn put(&mut self, bytes: &[u8]) -> Option<()> {
        self.bytes.get_mut(self.length..self.capacity)?.get_mut(..bytes.len())?.copy_from_slice(bytes);
        self.length += bytes.len();
        Some(())
    }

    pub(crate) fn displacement_to(&mut self, target: usize) -> Option<()> {
        let displacement = target as isize - (self.address() + size_of::<i32>()) as isize;
        self.put(&i32::try_from(displacement).ok()?.to_le_bytes())
    }

    pub(crate) fn jump(&mut self, target: usize) -> Option<()> {
        self.put(&[0xE9])?;
        self.displacement_to(target)
    }

    /// Appends the single instruction `code`, relocated from `from`. It must not be a branch; a RIP-relative memory
    /// operand is adjusted.
    pub(crate) fn relocate_access(&mut self, code: &[u8], from: usize) -> Option<()> {
        let found = Instruction::at(code)?;
        if found.rip_relative {
            self.relocate_rip_relative(code, from, found.after_modrm(code)?)
        } else {
            self.put(code)
        }
    }

    /// Appends an instruction with a RIP-relative operand, whose displacement is at offset `at`.
    fn relocate_rip_relative(&mut self, code: &[u8], from: usize, at: usize) -> Option<()> {
        let target = (from + code.len()).wrapping_add_signed(displacement(code, at)?);
        let own = self.address() + code.len();
        self.put(&code[..at])?;
        self.put(&i32::try_from(target as isize - own as isize).ok()?.to_le_bytes())?;
        self.put(&code[at + size_of::<i32>()..])
    }

    /// Appends the instructions in `code`, relocated from `from`.
    pub(crate) fn relocate(&mut self, mut code: &[u8], mut from: usize) -> Option<()> {
        while !code.is_empty() {
            let found = Instruction::at(code)?;
            let end = from + found.length;
            match Relocation::of(&found, code)? {
                Relocation::Verbatim | Relocation::Return => self.put(&code[..found.length])?,
                Relocation::RipRelative(at) => self.relocate_rip_relative(&code[..found.length], from, at)?,
                Relocation::Jump(condition, by) => {
                    let target = end.wrapping_add_signed(by);
                    match condition {
                        Some(condition) => self.put(&[0x0F, 0x80 | condition])?,
                        None => self.put(&[0xE9])?,
                    }
                    self.displacement_to(target)?;
                }
            }
            (code, from) = (&code[found.length..], end);
        }
        Some(())
    }

    /// Copies the code to its address.
    ///
    /// # Safety
    /// That memory must be writable.
    pub(crate) unsafe fn write(&self) {
        // SAFETY: guaranteed by the caller.
        unsafe { core::ptr::copy_nonoverlapping(self.bytes.as_ptr(), self.start as *mut u8, self.length) };
    }
}
