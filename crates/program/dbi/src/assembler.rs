//! A minimal x86-64 assembler for the few dozen instructions that translated and inserted code need.
//!
//! iced's assembler takes tens of microseconds per block, allocates, and chooses its own encodings. Here every encoding
//! is fixed, so a displacement can be patched in place later. Code is written at the address where it will run. After
//! the buffer overflows, all further output is dropped and [`Assembler::is_full`] returns true, so one check at the end
//! is enough.

mod bits;

use crate::register::Gpr;

/// A memory operand for emitted code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operand {
    /// The operand has a gs prefix, so it is relative to the thread's spill area.
    gs_relative: bool,
    base: Option<Gpr>,
    index: Option<(Gpr, u8)>,
    displacement: i32,
}

impl Operand {
    /// `gs:[offset]`, in the thread's spill area.
    pub const fn area(offset: usize) -> Self {
        Self { gs_relative: true, base: None, index: None, displacement: offset as i32 }
    }

    /// `gs:[index + offset]`, relative to the thread's spill area.
    pub const fn area_at(index: Gpr, offset: i32) -> Self {
        Self { gs_relative: true, base: Some(index), index: None, displacement: offset }
    }

    /// `gs:[index * scale + offset]`, relative to the thread's spill area. `scale` must be 1, 2, 4 or 8, and `index`
    /// must not be rsp.
    pub const fn area_indexed(index: Gpr, scale: u8, offset: i32) -> Self {
        Self { gs_relative: true, base: None, index: Some((index, scale)), displacement: offset }
    }

    /// `[base + displacement]`.
    pub const fn at(base: Gpr, displacement: i32) -> Self {
        Self { gs_relative: false, base: Some(base), index: None, displacement }
    }

    /// `[base + index * scale + displacement]`. `scale` must be 1, 2, 4 or 8, and `index` must not be rsp.
    pub const fn indexed(base: Option<Gpr>, index: Gpr, scale: u8, displacement: i32) -> Self {
        Self { gs_relative: false, base, index: Some((index, scale)), displacement }
    }
}

/// An x86 condition code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Condition {
    /// Unsigned less.
    Below = 2,
    /// Unsigned greater or equal.
    AboveOrEqual = 3,
    /// Equal, or zero.
    Equal = 4,
    /// Not equal, or not zero.
    NotEqual = 5,
}

impl Condition {
    /// Returns the opposite condition.
    #[must_use]
    pub const fn inverse(self) -> Self {
        match self {
            Self::Below => Self::AboveOrEqual,
            Self::AboveOrEqual => Self::Below,
            Self::Equal => Self::NotEqual,
            Self::NotEqual => Self::Equal,
        }
    }
}

/// A forward branch whose target is still to be set by [`Assembler::bind`].
#[derive(Debug)]
#[must_use = "a forward branch has no target until it is bound"]
pub struct Forward {
    /// Offset of the first byte after the displacement.
    end: usize,
    short: bool,
}

/// Writes code into a slice that will run at a known address.
#[derive(Debug)]
pub struct Assembler<'a> {
    code: &'a mut [u8],
    address: u64,
    at: usize,
    full: bool,
}

impl<'a> Assembler<'a> {
    /// Creates an assembler for code that will run at `address`.
    pub fn new(code: &'a mut [u8], address: u64) -> Self {
        Self { code, address, at: 0, full: false }
    }

    /// Creates an assembler that appends to the `at` bytes already in `code`, whose final address is not known yet.
    pub(crate) fn continuing(code: &'a mut [u8], at: usize, full: bool) -> Self {
        Self { code, address: 0, at, full }
    }

    /// Bytes written so far.
    pub fn offset(&self) -> usize {
        self.at
    }

    /// The address of the next instruction.
    pub fn here(&self) -> u64 {
        self.address + self.at as u64
    }

    /// Whether the buffer overflowed. If so, its contents must not be executed.
    pub fn is_full(&self) -> bool {
        self.full
    }

    /// Marks the buffer as overflowed.
    pub(crate) fn overflow(&mut self) {
        self.full = true;
    }

    /// Appends raw bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        match self.code.get_mut(self.at..self.at + bytes.len()) {
            Some(destination) if !self.full => {
                destination.copy_from_slice(bytes);
                self.at += bytes.len();
            }
            _ => self.full = true,
        }
    }

    /// Pads with as few no-ops as possible until the current address plus `ahead` is a multiple of `to`.
    pub(crate) fn align(&mut self, to: usize, ahead: usize) {
        const LONG: [&[u8]; 4] = [&[0x90], &[0x66, 0x90], &[0x0F, 0x1F, 0], &[0x0F, 0x1F, 0x40, 0]];
        loop {
            let here = self.address as usize + self.at + ahead;
            let gap = here.next_multiple_of(to) - here;
            if self.full || gap == 0 {
                return;
            }
            self.bytes(LONG[gap.min(LONG.len()) - 1]);
        }
    }

    /// Emits a branch that a single store can retarget while other threads execute it. `operation` holds the bytes
    /// before the displacement. Returns the offset of the displacement.
    pub(crate) fn linkable_branch(&mut self, operation: &[u8]) -> u32 {
        // The displacement must lie within one aligned 8-byte word. Pad with ignored prefixes: unlike no-ops they are
        // not executed, and they let the processor fuse the preceding comparison with the branch.
        while !self.full && (self.here() as usize + operation.len()) % 8 > 4 {
            self.bytes(&[0x2E]);
        }
        self.bytes(operation);
        let at = self.offset() as u32;
        self.bytes(&[0; 4]);
        at
    }

    /// Appends a word of data, and returns its address.
    pub(crate) fn literal(&mut self, word: u64) -> u64 {
        let address = self.here();
        self.bytes(&word.to_le_bytes());
        address
    }

    /// Appends the displacement from rip to `address` that ends an instruction.
    pub(crate) fn refer_to(&mut self, address: u64) {
        let distance = address.wrapping_sub(self.here() + 4) as i64;
        self.bytes(&i32::try_from(distance).expect("the cache is smaller than 2 GiB").to_le_bytes());
    }

    /// `jmp [rip]` and its operand, which reach any address.
    pub(crate) fn jump_far(&mut self, target: u64) {
        self.bytes(&[0xFF, 0x25, 0, 0, 0, 0]);
        self.literal(target);
    }

    /// `sub dword [at], 1`.
    pub(crate) fn decrement(&mut self, at: Operand) {
        self.with_memory(false, &[0x83], 5, at);
        self.bytes(&[1]);
    }

    /// Overwrites the four bytes before the offset `end`. After an overflow it does nothing, because those bytes may
    /// never have been written, and `end` may even be zero.
    pub(crate) fn patch_before(&mut self, end: usize, value: i32) {
        if !self.full {
            self.code[end - 4..end].copy_from_slice(&value.to_le_bytes());
        }
    }

    /// Emits an instruction with a register operand and a memory operand. `opcode` may have several bytes. The
    /// register is not a byte register, which might need an empty REX prefix.
    fn with_memory(&mut self, wide: bool, opcode: &[u8], register: u8, operand: Operand) {
        if operand.gs_relative {
            self.bytes(&[0x65]);
        }
        let base = operand.base.map_or(0, Gpr::high);
        let index = operand.index.map_or(0, |(index, _)| index.high());
        let rex = 0x40 | u8::from(wide) << 3 | (register >> 3) << 2 | index << 1 | base;
        if rex != 0x40 {
            self.bytes(&[rex]);
        }
        self.bytes(opcode);
        self.operand(register & 7, operand);
    }

    fn operand(&mut self, register: u8, operand: Operand) {
        let far = operand.displacement.to_le_bytes();
        let near = i8::try_from(operand.displacement);
        let scale = |scale: u8| (scale.trailing_zeros() as u8) << 6;
        match (operand.base, operand.index) {
            (None, index) => {
                let bits = index.map_or(0x20, |(index, times)| scale(times) | index.low() << 3);
                self.bytes(&[register << 3 | 4, bits | 5]);
                self.bytes(&far);
            }
            (Some(base), index) => {
                let mode = match near {
                    Ok(0) if base.low() != 5 => 0,
                    Ok(_) => 0x40,
                    Err(_) => 0x80,
                };
                match index {
                    Some((index, times)) => {
                        self.bytes(&[mode | register << 3 | 4, scale(times) | index.low() << 3 | base.low()]);
                    }
                    None if base.low() == 4 => self.bytes(&[mode | register << 3 | 4, 0x24]),
                    None => self.bytes(&[mode | register << 3 | base.low()]),
                }
                match (mode, near) {
                    (0, _) => {}
                    (0x40, Ok(near)) => self.bytes(&near.to_le_bytes()),
                    _ => self.bytes(&far),
                }
            }
        }
    }

    fn with_registers(&mut self, wide: bool, opcode: &[u8], register: Gpr, other: Gpr) {
        self.bytes(&[0x40 | u8::from(wide) << 3 | register.high() << 2 | other.high()]);
        self.bytes(opcode);
        self.bytes(&[0xC0 | register.low() << 3 | other.low()]);
    }

    /// `mov to, [from]`, 64 bits.
    pub fn load(&mut self, to: Gpr, from: Operand) {
        self.with_memory(true, &[0x8B], to.number(), from);
    }

    /// `mov [to], from`, 64 bits.
    pub fn store(&mut self, to: Operand, from: Gpr) {
        self.with_memory(true, &[0x89], from.number(), to);
    }

    /// `movzx to, word [from]`.
    pub(crate) fn load_16_bits(&mut self, to: Gpr, from: Operand) {
        self.with_memory(false, &[0x0F, 0xB7], to.number(), from);
    }

    /// `mov word [to], from`.
    pub(crate) fn store_16_bits(&mut self, to: Operand, from: Gpr) {
        self.bytes(&[0x66]);
        self.with_memory(false, &[0x89], from.number(), to);
    }

    /// `mov dword [to], value`.
    pub fn store_immediate(&mut self, to: Operand, value: u32) {
        self.with_memory(false, &[0xC7], 0, to);
        self.bytes(&value.to_le_bytes());
    }

    /// `lea to, [from]`, 64 bits.
    pub fn lea(&mut self, to: Gpr, from: Operand) {
        self.with_memory(true, &[0x8D], to.number(), from);
    }

    /// `lea to, [from]`, 32 bits: the upper half becomes zero.
    pub fn lea_short(&mut self, to: Gpr, from: Operand) {
        self.with_memory(false, &[0x8D], to.number(), from);
    }

    /// `mov to, from`, 64 bits.
    pub fn copy(&mut self, to: Gpr, from: Gpr) {
        self.with_registers(true, &[0x8B], to, from);
    }

    /// `mov to, value`, in its shortest encoding. Preserves flags.
    pub fn constant(&mut self, to: Gpr, value: u64) {
        if let Ok(value) = u32::try_from(value) {
            if to.high() != 0 {
                self.bytes(&[0x41]);
            }
            self.bytes(&[0xB8 | to.low()]);
            self.bytes(&value.to_le_bytes());
        } else if let Ok(value) = i32::try_from(value as i64) {
            self.bytes(&[0x48 | to.high(), 0xC7, 0xC0 | to.low()]);
            self.bytes(&value.to_le_bytes());
        } else {
            self.bytes(&[0x48 | to.high(), 0xB8 | to.low()]);
            self.bytes(&value.to_le_bytes());
        }
    }

    /// `not register`, which leaves the flags alone.
    pub fn not(&mut self, register: Gpr) {
        self.with_registers(true, &[0xF7], Gpr::numbered(2), register);
    }

    /// `shr register, by`. Changes flags.
    pub fn shift_right(&mut self, register: Gpr, by: u8) {
        self.with_registers(true, &[0xC1], Gpr::numbered(5), register);
        self.bytes(&[by]);
    }

    /// `add qword [to], value`. Changes flags.
    pub fn add_to(&mut self, to: Operand, value: i8) {
        self.with_memory(true, &[0x83], 0, to);
        self.bytes(&value.to_le_bytes());
    }

    /// `test byte [at], mask`. Changes flags.
    pub fn test(&mut self, at: Operand, mask: u8) {
        self.with_memory(false, &[0xF6], 0, at);
        self.bytes(&[mask]);
    }

    /// `cmp register, [with]`, 64 bits. Changes flags.
    pub fn compare(&mut self, register: Gpr, with: Operand) {
        self.with_memory(true, &[0x3B], register.number(), with);
    }

    /// `add register, [from]`, 64 bits. Changes flags.
    pub fn add_from(&mut self, register: Gpr, from: Operand) {
        self.with_memory(true, &[0x03], register.number(), from);
    }

    /// `prefetchw [at]`. Processors that lack the instruction ignore it.
    pub fn prefetch_write(&mut self, at: Operand) {
        self.with_memory(false, &[0x0F, 0x0D], 1, at);
    }

    /// `pop to`.
    pub(crate) fn pop(&mut self, to: Gpr) {
        if to.high() != 0 {
            self.bytes(&[0x41]);
        }
        self.bytes(&[0x58 | to.low()]);
    }

    /// `jmp [at]`.
    pub(crate) fn jump_through(&mut self, at: Operand) {
        self.with_memory(false, &[0xFF], 4, at);
    }

    /// `lahf; seto al`: copies all six arithmetic flags into ax.
    pub(crate) fn flags_to_rax(&mut self) {
        self.bytes(&[0x9F, 0x0F, 0x90, 0xC0]);
    }

    /// `cmp al, -127; sahf`: restores the flags that [`Self::flags_to_rax`] saved, and leaves rax alone.
    pub(crate) fn flags_from_rax(&mut self) {
        self.bytes(&[0x3C, 0x81, 0x9E]);
    }

    /// Emits a jump to a known address in the cache.
    ///
    /// # Panics
    /// If `target` is more than 2 GiB away, which is never true of an address in the cache.
    pub fn jump_to(&mut self, target: u64) {
        let distance = target.wrapping_sub(self.here() + 5) as i64;
        assert!(i32::try_from(distance).is_ok(), "jump target must be within 2 GiB");
        self.bytes(&[0xE9]);
        self.bytes(&(distance as i32).to_le_bytes());
    }

    /// A near forward jump.
    pub fn jump(&mut self) -> Forward {
        self.bytes(&[0xE9, 0, 0, 0, 0]);
        Forward { end: self.at, short: false }
    }

    /// A near forward conditional jump.
    pub fn jump_if(&mut self, condition: Condition) -> Forward {
        self.bytes(&[0x0F, 0x80 | condition as u8, 0, 0, 0, 0]);
        Forward { end: self.at, short: false }
    }

    /// `jrcxz`: a short forward jump if rcx is zero. Preserves flags.
    pub fn jump_if_rcx_zero(&mut self) -> Forward {
        self.bytes(&[0xE3, 0]);
        Forward { end: self.at, short: true }
    }

    /// A short forward jump.
    pub(crate) fn jump_short(&mut self) -> Forward {
        self.bytes(&[0xEB, 0]);
        Forward { end: self.at, short: true }
    }

    /// Sets the target of a forward branch to the current position. A short branch that would span more than 127 bytes
    /// counts as an overflow.
    #[allow(clippy::needless_pass_by_value)] // Taken by value so that it is bound only once.
    pub fn bind(&mut self, branch: Forward) {
        let Forward { end, short } = branch;
        // If the branch itself did not fit, `end` does not point past a displacement.
        if self.full {
            return;
        }
        let distance = self.at - end;
        if !short {
            self.patch_before(end, distance as i32);
        } else if let Ok(distance) = i8::try_from(distance) {
            self.code[end - 1] = distance as u8;
        } else {
            self.full = true;
        }
    }
}

#[cfg(test)]
mod tests;
