//! Determines whether any branch may lead into a patch window. When in doubt, the answer is yes.
//!
//! Instruction boundaries are known from the liveness walk, and from decoding the functions in the call frame
//! information from their starts. Any other bytes that look like a branch into the window count as one, at any offset.
//! So does a jump table with an offset that may lead there, if code references the table's start, all its earlier
//! entries lead to code, and its first entry does not lead to another function.

use super::memory::{INSTRUCTION_BYTES_MAX, Memory, Module};
use iced_x86::{Decoder, DecoderOptions, Instruction};
use std::collections::BTreeSet;
use std::ops::Range;

/// How many bytes on each side of the window are searched for branches.
const SEARCH_RADIUS_BYTES: u64 = 2048;

/// The known instruction boundaries and function bounds of a file.
#[derive(Debug, Default)]
pub(super) struct CodeLayout {
    /// The addresses at which instructions start, near the target.
    starts: BTreeSet<u64>,
    /// The address ranges of functions and function parts, sorted.
    functions: Vec<Range<u64>>,
}

impl CodeLayout {
    /// Combines the instruction starts in `seen` with those from decoding the functions around `pc`.
    pub(super) fn new(memory: &Memory, seen: BTreeSet<u64>, functions: Vec<Range<u64>>, pc: u64) -> Self {
        let around = pc.saturating_sub(2 * SEARCH_RADIUS_BYTES)..pc + 2 * SEARCH_RADIUS_BYTES;
        let mut starts = seen;
        for function in functions.iter().filter(|it| it.start < around.end && around.start < it.end) {
            let read = instructions(memory, function);
            if !function.contains(&pc) || read.contains(&pc) {
                starts.extend(read);
            }
        }
        Self { starts, functions }
    }

    /// Returns the start of the instruction that ends at `pc`.
    pub(super) fn before(&self, memory: &Memory, pc: u64) -> Option<u64> {
        let mut starts = self.starts.range(pc.saturating_sub(INSTRUCTION_BYTES_MAX as u64)..pc);
        starts.find(|&&start| memory.instruction(start).next_ip() == pc).copied()
    }

    /// Whether a branch near `pc`, or a jump table of its file, may lead into the range `inside`, which lies after
    /// `pc`.
    pub(super) fn may_branch_into(&self, memory: &Memory, pc: u64, inside: &Range<u64>) -> bool {
        // The mapping may start anywhere before `pc`.
        let mut start = pc.saturating_sub(SEARCH_RADIUS_BYTES);
        while start < pc && memory.read(start, 1).is_empty() {
            start += 1;
        }
        let code = memory.read(start, 2 * SEARCH_RADIUS_BYTES as usize);
        let enters = |at: &usize| jump_at(&code, *at).is_some_and(|by| inside.contains(&start.wrapping_add_signed(by)));
        let mut jumps = (0..code.len()).filter(enters);
        let tables = |module: &Module| self.tables_lead_into(module, || memory.read_all(&module.code), inside);
        jumps.any(|at| !self.is_within(memory, start + at as u64)) || memory.module(pc).is_some_and(tables)
    }

    /// Whether `pc` lies strictly inside a known instruction.
    fn is_within(&self, memory: &Memory, pc: u64) -> bool {
        let before = self.starts.range(pc.saturating_sub(INSTRUCTION_BYTES_MAX as u64)..pc).next_back();
        before.is_some_and(|&before| memory.instruction(before).next_ip() > pc)
    }

    fn tables_lead_into(&self, module: &Module, code: impl FnOnce() -> Vec<u8>, inside: &Range<u64>) -> bool {
        let mut tables = Vec::new();
        for (at, data) in &module.tables {
            let Some(found) = tables_with(*at, data, inside) else { return true };
            // In a real jump table, every entry up to the matching one leads to code.
            let targets = |table: u64, to: u64| {
                let entries = data[(table - at) as usize..=(to - at) as usize + 3].as_chunks::<4>().0.iter();
                entries.map(move |entry| table.wrapping_add_signed(i64::from(i32::from_le_bytes(*entry))))
            };
            let of_ours = |&(table, to): &(u64, u64)| {
                targets(table, to).all(|target| module.code.contains(&target))
                    && !targets(table, to).next().is_some_and(|first| self.is_of_another(first, inside.start))
            };
            tables.extend(found.into_iter().filter(of_ours).map(|(table, _)| table));
        }
        tables.sort_unstable();
        !tables.is_empty() && references_any(module.code.start, &code(), &tables)
    }

    fn function_of(&self, pc: u64) -> Option<&Range<u64>> {
        let after = self.functions.partition_point(|function| function.start <= pc);
        self.functions[..after].last().filter(|function| function.contains(&pc))
    }

    /// Whether a table whose first entry leads to `first` belongs to a function other than the one that contains `pc`.
    fn is_of_another(&self, first: u64, pc: u64) -> bool {
        /// The alignment of functions. A part that the compiler has split off is not aligned, and shares its tables
        /// with the other parts.
        const ALIGNED: u64 = 16;
        let whole = |pc| self.function_of(pc).filter(|function| function.start.is_multiple_of(ALIGNED));
        whole(pc).is_some_and(|own| whole(first).is_some_and(|other| other != own))
    }
}

/// Decodes a function linearly and returns its instruction starts. Returns none if decoding does not end exactly at the
/// function's end, because it then contains data.
fn instructions(memory: &Memory, function: &Range<u64>) -> BTreeSet<u64> {
    const LARGEST: u64 = 1 << 16;
    if function.end - function.start > LARGEST {
        return BTreeSet::new();
    }
    let code = memory.read(function.start, (function.end - function.start) as usize);
    let mut decoder = Decoder::with_ip(64, &code, function.start, DecoderOptions::NONE);
    let read = decoder.iter().take_while(|instruction| !instruction.is_invalid());
    let (starts, ends): (BTreeSet<_>, Vec<_>) = read.map(|it: Instruction| (it.ip(), it.next_ip())).unzip();
    if ends.last() == Some(&function.end) { starts } else { BTreeSet::new() }
}

/// If the bytes at `at` look like a branch, returns its target as an offset from the start of `code`.
fn jump_at(code: &[u8], at: usize) -> Option<i64> {
    let next = *code.get(at + 1)?;
    let near = |length: usize| {
        let bytes = code.get(at + length - 4..at + length)?.first_chunk()?;
        Some((at + length, i64::from(i32::from_le_bytes(*bytes))))
    };
    let (end, by) = match code[at] {
        0x70..=0x7F | 0xE0..=0xE3 | 0xEB => Some((at + 2, i64::from(next as i8))),
        0xE8 | 0xE9 => near(5),
        0x0F if next & 0xF0 == 0x80 => near(6),
        _ => None,
    }?;
    Some(end as i64 + by)
}

/// Finds possible jump tables in `data` with an entry that targets one of `places`, as an offset from the table's
/// start. Returns each table's start and the entry's address, or `None` if `data` holds such a target as an absolute
/// address.
fn tables_with(at: u64, data: &[u8], places: &Range<u64>) -> Option<Vec<(u64, u64)>> {
    const TABLE_BYTES: u64 = 8192;
    let (words, halves) = (data.as_chunks::<8>().0, data.as_chunks::<4>().0);
    if words.iter().any(|word| places.contains(&u64::from_le_bytes(*word))) {
        return None;
    }
    let with = |(here, half): (u64, &[u8; 4])| {
        let distance = i64::from(i32::from_le_bytes(*half));
        let tables = places.clone().map(move |pc| pc.wrapping_add_signed(-distance));
        let fits =
            move |table: &u64| table.is_multiple_of(4) && (at..=here).contains(table) && here - table < TABLE_BYTES;
        tables.filter(fits).map(move |table| (table, here))
    };
    Some((at..).step_by(4).zip(halves).flat_map(with).collect())
}

/// Whether `code`, loaded at `start`, may contain a `rip`-relative reference to one of the sorted `addresses`. A real
/// jump table has such a reference; data that only looks like one does not.
fn references_any(start: u64, code: &[u8], addresses: &[u64]) -> bool {
    let (Some(&lowest), Some(&highest)) = (addresses.first(), addresses.last()) else { return false };
    (start + 4..).zip(code.windows(4)).any(|(end, bytes)| {
        let distance = bytes.first_chunk().map_or(0, |bytes| i64::from(i32::from_le_bytes(*bytes)));
        let address = end.wrapping_add_signed(distance);
        (lowest..=highest).contains(&address) && addresses.binary_search(&address).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::super::memory::{Memory, Module};
    use super::{CodeLayout, references_any, tables_with};
    use std::collections::BTreeSet;

    #[test]
    fn a_function_is_read_from_its_beginning_to_its_end() {
        // mov rax, [rip + 2]; add rax, 1; ret; a byte of something else
        let code = [0x48, 0x8B, 0x05, 2, 0, 0, 0, 0x48, 0x83, 0xC0, 1, 0xC3, 0x06];
        let memory = Memory::of(0x1000, &code);
        let starts = |function, pc| {
            CodeLayout::new(&memory, BTreeSet::new(), vec![function], pc).starts.into_iter().collect::<Vec<_>>()
        };
        assert_eq!(starts(0x1000..0x100C, 0x100B), [0x1000, 0x1007, 0x100B]);
        assert_eq!(starts(0x1000..0x100C, 0x1020), [0x1000, 0x1007, 0x100B], "another one");
        assert_eq!(starts(0x1000..0x100C, 0x4020), [] as [u64; 0], "far away");
        assert_eq!(starts(0x1000..0x100C, 0x1008), [] as [u64; 0], "within one");
        assert_eq!(starts(0x1000..0x100D, 0x1007), [] as [u64; 0], "it ends in an invalid instruction");
        assert_eq!(starts(0x1000..0x1009, 0x1007), [] as [u64; 0], "it ends within one");
    }

    #[test]
    fn a_table_is_of_the_function_that_it_first_leads_to_or_of_one_of_several_parts() {
        let known =
            CodeLayout { starts: BTreeSet::new(), functions: vec![0x1000..0x1100, 0x1107..0x1180, 0x1200..0x1300] };
        assert!(known.is_of_another(0x1200, 0x1010));
        assert!(!known.is_of_another(0x1010, 0x1020), "its own");
        assert!(!known.is_of_another(0x1110, 0x1010), "it may be a part of the same");
        assert!(!known.is_of_another(0x1010, 0x1110), "the target may lie in a split-off part");
        assert!(!known.is_of_another(0x1190, 0x1010), "of none");
        assert!(!known.is_of_another(0x1200, 0x1190), "its function is unknown");
    }

    #[test]
    fn a_table_holds_distances_from_its_beginning_and_is_named_by_code() {
        const AT: u64 = 0x9000;
        let data: Vec<u8> =
            [0x1234, 0x1300].iter().flat_map(|to: &u64| (to.wrapping_sub(AT) as u32).to_le_bytes()).collect();
        let with = |pc: u64| tables_with(AT, &data, &(pc..pc + 1));
        assert_eq!(with(0x1234), Some(vec![(AT, AT)]));
        assert_eq!(with(0x1300), Some(vec![(AT, AT + 4)]));
        assert_eq!(with(0x1304), Some(vec![(AT + 4, AT + 4)]), "of another table, which begins there, if any");
        assert_eq!(with(0x1306), Some(vec![]), "tables begin at whole words");
        assert_eq!(tables_with(AT, &0x1234u64.to_le_bytes(), &(0x1230..0x1238)), None, "an address");
        // lea rdx, [rip + 0x7FF9], which ends at 0x1007
        let code = [0x48, 0x8D, 0x15, 0xF9, 0x7F, 0, 0, 0x90];
        assert!(references_any(0x1000, &code, &[0x8FFC, AT]));
        assert!(!references_any(0x1000, &code, &[0x8FFC, AT + 4]));
        assert!(!references_any(0x1001, &code, &[AT]));
    }

    #[test]
    fn a_table_leads_to_what_it_holds_if_it_is_one_of_the_function() {
        const AT: u64 = 0x9000;
        // lea rdx, [rip + 0x7FF9], at 0x1000
        let named = [0x48, 0x8D, 0x15, 0xF9, 0x7F, 0, 0];
        let entered = |targets: &[u64], code: &[u8]| {
            let data = targets.iter().flat_map(|to| (to.wrapping_sub(AT) as u32).to_le_bytes()).collect();
            let module = Module { code: 0x1000..0x3000, tables: vec![(AT, data)] };
            let functions = vec![0x1000..0x1100, 0x1107..0x1180, 0x1200..0x1300];
            CodeLayout { starts: BTreeSet::new(), functions }.tables_lead_into(
                &module,
                || code.to_vec(),
                &(0x1010..0x1012),
            )
        };
        assert!(entered(&[0x1080, 0x1010], &named));
        assert!(entered(&[0x1110, 0x1010], &named), "another part may be of the same function");
        assert!(!entered(&[0x1080, 0x1012], &named), "after the window");
        assert!(!entered(&[0x1080, 0x1010], &[0x90; 7]), "no code references it");
        assert!(!entered(&[0x5000, 0x1010], &named), "it does not lead to code");
        assert!(!entered(&[0x1200, 0x1010], &named), "it is one of another function");
    }
}
