//! Finds the possible targets of a function's indirect jumps, from the jump table patterns that compilers emit.
//!
//! ```text
//! lea rdx, [rip + table]            jmp [table + rcx * 8]           mov rcx, [rdx + rcx * 8]
//! movsxd rcx, [rdx + rcx * 4]                                       jmp rcx
//! add rcx, rdx
//! jmp rcx
//! ```
//!
//! Entries are offsets from the table's address, or absolute addresses. The target of each RIP-relative `lea` in the
//! function is read as a table of offsets, for as long as its entries point to code. That may find too many targets,
//! but never too few.
//!
//! A table of addresses may be known only to a register, as in a threaded interpreter, or the interpreted program may
//! hold the addresses. A target that is not computed by an addition was stored somewhere in memory. So for such a jump,
//! which is usually a tail call, every word in the file counts as a possible target, including the addends of
//! `R_X86_64_RELATIVE` relocations.

use crate::analysis::decode::{Instruction, length};
use crate::analysis::functions::CodeAnalysis;
use crate::analysis::functions::marks::OffsetSet;
use crate::old_rules;
use core::ops::Range;

/// A table counts as ended after so many entries in a row that lead out of its function. Under the old rules, no more
/// entries than this are read at all.
const ENTRIES: usize = 4096;
/// How many instructions to search backwards for the one that set a register.
const BACK: usize = 8;
const NO_BASE: u8 = 5;
/// REX.W: the operand has eight bytes.
const WIDE: u8 = 8;

/// The targets of one function's indirect jumps, computed by the first query about that function.
#[derive(Debug)]
pub(crate) struct IndirectTargets {
    function: Range<usize>,
    marks: OffsetSet,
    /// Whether some jump may lead anywhere.
    unknown: bool,
    /// Whether some jump may lead to any address-taken code.
    loads: bool,
}

impl IndirectTargets {
    pub(crate) const fn new() -> Self {
        Self { function: 0..0, marks: OffsetSet::NONE, unknown: false, loads: false }
    }

    /// Whether an indirect jump in `function` may lead into `window` after its first byte; also `true` if that is
    /// unknown. Both ranges are file offsets.
    pub(crate) fn may_enter(
        &mut self,
        known: &CodeAnalysis<'_>,
        function: &Range<usize>,
        window: &Range<usize>,
    ) -> bool {
        if self.function != *function {
            self.function = function.clone();
            self.unknown = self.marks.start(function.clone()).is_none() || self.mark_targets(known).is_none();
        }
        let inside = window.start + 1..window.end;
        self.unknown || self.marks.any(inside.clone()) || self.loads && known.is_address_taken(inside)
    }

    /// Marks the targets. Returns `None` if those of some jump are unknown.
    fn mark_targets(&mut self, known: &CodeAnalysis<'_>) -> Option<()> {
        let code = known.bytes().get(..self.function.end)?;
        let (mut at, mut before) = (self.function.start, [0; BACK]);
        let (mut adds_up, mut has_tables) = (false, false);
        self.loads = false;
        while at < code.len() {
            let bytes = length(&code[at..])?;
            let wanted = may_be_wanted(&code[at..]).then(|| Instruction::at(&code[at..])).flatten();
            match wanted.map_or(Role::Unrelated, |found| Role::of(&found, code, at, &before)) {
                Role::Unrelated => {}
                Role::Unknown => return None,
                Role::Computed => adds_up = true,
                Role::Loads => self.loads = true,
                Role::Lea(distance) => {
                    has_tables = true;
                    if let Some(after) = known.address_of(at + bytes) {
                        self.mark_table(distances(known, after.wrapping_add_signed(distance)));
                    }
                }
                Role::AddressTable(table) => self.mark_table(addresses(known, table)),
            }
            before.rotate_right(1);
            before[0] = at;
            at += bytes;
        }
        (!adds_up || has_tables).then_some(())
    }

    /// Marks the targets of a table, whose length is unknown.
    fn mark_table(&mut self, targets: impl Iterator<Item = usize>) {
        let mut end = ENTRIES;
        for (index, target) in targets.enumerate() {
            if index == end {
                break;
            }
            self.marks.mark(target);
            if self.function.contains(&target) && !old_rules::apply() {
                end = index + 1 + ENTRIES;
            }
        }
    }
}

/// Whether the opcode is that of `lea` or of an indirect jump.
fn may_be_wanted(code: &[u8]) -> bool {
    let opcode = code.iter().take_while(|byte| matches!(byte, 0x3E | 0x40..=0x4F | 0x66 | 0xF2)).count();
    matches!(code.get(opcode), Some(0x8D | 0xFF))
}

/// The role of an instruction in an indirect jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// No role; this includes direct jumps.
    Unrelated,
    /// A jump through a register that was computed by an addition.
    Computed,
    /// A RIP-relative `lea` with this displacement.
    Lea(isize),
    /// A jump through the table of addresses at this address.
    AddressTable(usize),
    /// A jump to an address loaded from memory: a label in a table, or a function.
    Loads,
    /// A jump to an unknown target.
    Unknown,
}

impl Role {
    /// Classifies the instruction at `at`. `before` holds the offsets of the preceding instructions, nearest first.
    fn of(found: &Instruction, code: &[u8], at: usize, before: &[usize]) -> Self {
        let Some(modrm) = found.modrm.filter(|_| found.map == 0) else { return Self::Unrelated };
        let after = &code[at + found.opcode_at + 2..];
        let distance = |bytes: &[u8]| bytes.first_chunk().map(|bytes| i32::from_le_bytes(*bytes));
        let (mode, rest) = (modrm >> 6, modrm & 7);
        match (found.opcode, modrm >> 3 & 7) {
            (0x8D, _) if found.rip_relative => distance(after).map_or(Self::Unknown, |far| Self::Lea(far as isize)),
            // A far jump, which programs do not use.
            (0xFF, 5) => Self::Unknown,
            (0xFF, 4) if mode == 3 => from(rest | (found.rex & 1) << 3, code, before),
            (0xFF, 4) if mode != 3 => Self::by_memory(found, &code[at..]),
            _ => Self::Unrelated,
        }
    }

    /// Classifies a jump whose target this instruction loads from memory.
    fn by_memory(found: &Instruction, code: &[u8]) -> Self {
        let Some(modrm) = found.modrm else { return Self::Unknown };
        let after = &code[found.opcode_at + 2..];
        let scaled = after.first().copied().unwrap_or(0);
        let has_index = modrm & 7 == 4 && (scaled >> 3 & 7 != 4 || found.rex & 2 != 0);
        if !has_index || modrm >> 6 != 0 || scaled & 7 != NO_BASE {
            return Self::Loads;
        }
        let table = after.get(1..).and_then(<[u8]>::first_chunk).map(|bytes| i32::from_le_bytes(*bytes));
        table.map_or(Self::Unknown, |table| Self::AddressTable(table as usize))
    }
}

/// Classifies a jump through `register` by the last instruction that set the register.
fn from(register: u8, code: &[u8], before: &[usize]) -> Role {
    for &at in before.iter().take_while(|&&at| at != 0) {
        let Some(found) = Instruction::at(&code[at..]) else { return Role::Unknown };
        if found.map == 0 && found.opcode & 0xF8 == 0x58 && found.opcode & 7 | (found.rex & 1) << 3 == register {
            return Role::Loads;
        }
        let Some(modrm) = found.modrm else { continue };
        let own = modrm >> 3 & 7 | (found.rex & 4) << 1;
        let other = (modrm >> 6 == 3).then_some(modrm & 7 | (found.rex & 1) << 3);
        match (found.map, found.opcode) {
            (0, 0x01) if other == Some(register) => return Role::Computed,
            (0, 0x03) if own == register => return Role::Computed,
            (0, 0x89) if other == Some(register) => return Role::Loads,
            (0, 0x8B) if own == register && other.is_some() => return Role::Loads,
            // Only hand-written code has tables of 4-byte addresses.
            (0, 0x8B) if own == register && found.rex & WIDE == 0 => return Role::Unknown,
            (0, 0x8B) if own == register => return Role::by_memory(&found, &code[at..]),
            (0, 0x8D | 0x63) if own == register => return Role::Unknown,
            _ => {}
        }
    }
    Role::Unknown
}

/// The file offsets of the targets in `table`, whose entries are offsets from the table's address.
fn distances(known: &CodeAnalysis<'_>, table: usize) -> impl Iterator<Item = usize> {
    let entries = known.offset_of(table).and_then(|at| known.bytes().get(at..)).unwrap_or(&[]);
    let entries = entries.as_chunks::<4>().0.iter().map(|entry| i32::from_le_bytes(*entry));
    entries.map_while(move |far| known.code_at(table.wrapping_add_signed(far as isize)))
}

/// The file offsets of the targets in `table`, whose entries are absolute addresses.
fn addresses(known: &CodeAnalysis<'_>, table: usize) -> impl Iterator<Item = usize> {
    let entries = known.offset_of(table).and_then(|at| known.bytes().get(at..)).unwrap_or(&[]);
    let entries = entries.as_chunks::<8>().0.iter().map(|entry| u64::from_le_bytes(*entry));
    entries.map_while(move |address| known.code_at(address as usize))
}

#[cfg(test)]
mod tests {
    use super::Role;
    use crate::analysis::decode::Instruction;

    /// Classifies the last of `instructions`.
    fn role(instructions: &[&[u8]]) -> Role {
        let mut code = vec![0x90];
        let mut before = [0; super::BACK];
        let mut at = 1;
        for instruction in instructions {
            code.extend_from_slice(instruction);
            if code.len() < 1 + instructions.concat().len() {
                before.rotate_right(1);
                before[0] = at;
                at = code.len();
            }
        }
        code.extend([0x90; 16]);
        let found = Instruction::at(&code[at..]).unwrap();
        Role::of(&found, &code, at, &before)
    }

    #[test]
    fn a_long_table_is_read_to_its_end() {
        let mut targets = super::IndirectTargets::new();
        targets.function = 100..200;
        targets.marks.start(100..200).unwrap();
        let cases = std::iter::repeat_n(110, 3 * super::ENTRIES).chain([120]);
        targets.mark_table(cases.chain(std::iter::repeat_n(7, super::ENTRIES)).chain([130]));
        assert!(targets.marks.any(120..121) && !targets.marks.any(130..131));
    }

    #[test]
    fn each_jump_goes_by_a_table_or_away() {
        let (jump_rcx, jump_rax): (&[u8], &[u8]) = (&[0xFF, 0xE1], &[0xFF, 0xE0]);
        assert_eq!(role(&[&[0x48, 0x01, 0xD1], jump_rcx]), Role::Computed, "add rcx, rdx");
        assert_eq!(role(&[&[0x48, 0x01, 0xD1], &[0x5B], jump_rcx]), Role::Computed, "pop rbx in between");
        assert_eq!(
            role(&[&[0x48, 0x03, 0xCA], &[0x3E, 0xFF, 0xE1]]),
            Role::Computed,
            "add rcx, rdx the other way, notrack"
        );
        assert_eq!(role(&[&[0x48, 0x8B, 0x07], &[0x5B], jump_rax]), Role::Loads, "mov rax, [rdi]");
        assert_eq!(role(&[&[0x48, 0x89, 0xF8], jump_rax]), Role::Loads, "mov rax, rdi");
        assert_eq!(role(&[&[0x48, 0x8B, 0x04, 0xC7], jump_rax]), Role::Loads, "mov rax, [rdi + rax * 8]");
        let load = [0x48, 0x8B, 0x04, 0xC5, 0, 0x10, 0x40, 0];
        assert_eq!(role(&[&load, jump_rax]), Role::AddressTable(0x40_1000), "mov rax, [0x401000 + rax * 8]");
        assert_eq!(role(&[&load[1..], jump_rax]), Role::Unknown, "mov eax, [0x401000 + rax * 8]");
        assert_eq!(role(&[&[0x48, 0x8B, 0xC1], jump_rax]), Role::Loads, "mov rax, rcx the other way");
        assert_eq!(role(&[&[0x90], jump_rax]), Role::Unknown, "from nowhere");
        assert_eq!(role(&[&[0x58], jump_rax]), Role::Loads, "pop rax");
        assert_eq!(role(&[&[0xFF, 0x25, 1, 0, 0, 0]]), Role::Loads, "a function of a library");
        assert_eq!(role(&[&[0xFF, 0x60, 0x18]]), Role::Loads, "a function of an object");
        assert_eq!(role(&[&[0xFF, 0x23]]), Role::Loads, "jmp [rbx], where a program has labels");
        assert_eq!(role(&[&[0xFF, 0x24, 0xC5, 0, 0x10, 0x40, 0]]), Role::AddressTable(0x40_1000));
        assert_eq!(role(&[&[0xFF, 0x24, 0xC2]]), Role::Loads, "jmp [rdx + rax * 8]");
        assert_eq!(role(&[&[0xFF, 0x64, 0xC2, 0x08]]), Role::Loads, "jmp [rdx + rax * 8 + 8]");
        assert_eq!(role(&[&[0x48, 0x8D, 0x15, 0x10, 0, 0, 0]]), Role::Lea(16));
        assert_eq!(role(&[&[0x48, 0x8D, 0x50, 0x10]]), Role::Unrelated, "lea rdx, [rax + 16]");
    }
}
