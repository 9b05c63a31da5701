//! Finds an ordered access again in another build of a program, by its function and by what it accesses.
//!
//! People who chase a race rebuild the program after each change, as does CI, and file offsets then mean nothing. But
//! most functions are unchanged, and even a changed function has few accesses to the same member or variable. If the
//! function has an access of the same kind at the same offset, that is the match. Otherwise all accesses of that kind
//! match, or the nearest ones if there are many. Ordering an extra access costs only time, and `--learn` finds a missed
//! one again.
//!
//! The kind of an access is what stays stable between builds: read or write, the size, and the variable's name or the
//! displacement from the base register. The register itself is ignored, because register allocation changes.

use iced_x86::{Decoder, DecoderOptions, Instruction, InstructionInfoFactory, OpAccess, Register, UsedMemory};
use object::{Object, ObjectSegment, ObjectSymbol, SymbolKind};
use relive_debuginfo::names::ElfBytes;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt::Write;
use std::fs;
use std::ops::Range;
use std::path::Path;

/// The most matches taken for one access in a function that has changed.
const MATCHES_MAX: usize = 8;
/// The decoder's bitness.
const BITS: u32 = 64;

/// Identifies an access in a way that survives rebuilding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct AccessSignature {
    /// The function's symbol, without the suffixes that change with each build.
    function: String,
    /// The instruction's offset from the start of the function.
    offset: u64,
    /// What the instruction accesses: `read 8 at +0x10`, `write 4 at done+0x0`.
    kind: String,
}

/// The code and symbols of an executable or library.
pub(super) struct Code<'a> {
    bytes: &'a [u8],
    /// Each ELF segment's range in the file, and the address of its first byte.
    segments: Vec<(Range<u64>, u64)>,
    functions: Vec<Symbol<'a>>,
    variables: Vec<Symbol<'a>>,
}

/// A function or variable from the symbol table.
struct Symbol<'a> {
    start: u64,
    size: u64,
    name: &'a str,
}

/// Parses the file at `path` and calls `use_it` on it. Returns `None` if the file is unreadable or has no function
/// symbols.
pub(super) fn with_code<T>(path: &Path, use_it: impl FnOnce(&Code<'_>) -> T) -> Option<T> {
    Code::parse(&fs::read(path).ok()?).as_ref().map(use_it)
}

impl<'a> Code<'a> {
    /// Returns `None` if `bytes` is not an object file with function symbols.
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let file = ElfBytes::parse(bytes).ok()?;
        let segments = file.segments().map(|segment| {
            let (from, size) = segment.file_range();
            (from..from.saturating_add(size), segment.address())
        });
        let mut code = Self { bytes, segments: segments.collect(), functions: Vec::new(), variables: Vec::new() };
        for symbol in file.symbols().chain(file.dynamic_symbols()) {
            let of_kind = match symbol.kind() {
                SymbolKind::Text => &mut code.functions,
                SymbolKind::Data => &mut code.variables,
                _ => continue,
            };
            if symbol.size() > 0
                && let Ok(name) = symbol.name()
            {
                of_kind.push(Symbol { start: symbol.address(), size: symbol.size(), name: stable_name(name) });
            }
        }
        for symbols in [&mut code.functions, &mut code.variables] {
            // Sort aliases by name, so that every build keeps the same one.
            symbols.sort_unstable_by_key(|symbol| (symbol.start, symbol.name));
            symbols.dedup_by_key(|symbol| symbol.start);
        }
        (!code.functions.is_empty()).then_some(code)
    }

    /// Returns the build-independent description of the instruction at file offset `at`.
    pub(super) fn name(&self, at: u64) -> Option<AccessSignature> {
        let (range, start) = self.segments.iter().find(|(range, _)| range.contains(&at))?;
        let address = at - range.start + start;
        let function = containing(&self.functions, address)?;
        let (_, instruction) = self.instructions(function).find(|(found, _)| *found == at)?;
        let kind = self.kind(&instruction)?;
        Some(AccessSignature { function: function.name.to_owned(), offset: address - function.start, kind })
    }

    /// Returns, for each access in `wanted`, the file offsets of its matches in this build.
    pub(super) fn find<'n>(&self, wanted: impl Iterator<Item = &'n AccessSignature>) -> Vec<Vec<u64>> {
        let mut by_name: HashMap<&str, Vec<&Symbol<'_>>> = HashMap::new();
        for function in &self.functions {
            by_name.entry(source_name(function.name)).or_default().push(function);
        }
        let none = Vec::new();
        let found = wanted.map(|named| {
            let all = by_name.get(source_name(&named.function)).unwrap_or(&none);
            let same: Vec<_> = all.iter().filter(|function| function.name == named.function).collect();
            // A function that is split or specialised in one build may be whole in another.
            let same = if same.is_empty() { all.iter().collect() } else { same };
            same.into_iter().flat_map(|function| self.find_in(function, named)).collect()
        });
        found.collect()
    }

    fn find_in(&self, function: &Symbol<'_>, named: &AccessSignature) -> Vec<u64> {
        let of_kind = self
            .instructions(function)
            .filter(|(_, instruction)| self.kind(instruction).is_some_and(|kind| kind == named.kind));
        let mut found: Vec<(u64, u64)> =
            of_kind.map(|(at, found)| (at, (found.ip() - function.start).abs_diff(named.offset))).collect();
        found.sort_by_key(|(_, distance)| *distance);
        let count = if found.first().is_some_and(|(_, distance)| *distance == 0) { 1 } else { MATCHES_MAX };
        found.into_iter().take(count).map(|(at, _)| at).collect()
    }

    /// Decodes the instructions of `function`, each with its file offset.
    fn instructions(&self, function: &Symbol<'_>) -> impl Iterator<Item = (u64, Instruction)> {
        let first = function.start;
        let at = self.segments.iter().find_map(|(range, start)| {
            let at = first.checked_sub(*start)?.checked_add(range.start)?;
            (range.contains(&at) && function.size <= range.end - at).then_some(at)
        });
        let code = at.and_then(|at| self.bytes.get(at as usize..)?.get(..function.size as usize)).unwrap_or_default();
        let decoder = Decoder::with_ip(BITS, code, first, DecoderOptions::NONE);
        decoder.into_iter().map(move |found| (found.ip() - first + at.unwrap_or_default(), found))
    }

    /// Describes the memory that `instruction` accesses, or returns `None` if it accesses none.
    fn kind(&self, instruction: &Instruction) -> Option<String> {
        let mut text = String::new();
        for memory in InstructionInfoFactory::new().info(instruction).used_memory() {
            let does = match memory.access() {
                OpAccess::Read | OpAccess::CondRead => "read",
                OpAccess::Write | OpAccess::CondWrite => "write",
                OpAccess::ReadWrite | OpAccess::ReadCondWrite => "change",
                _ => continue,
            };
            let and = if text.is_empty() { "" } else { ", " };
            // Writing to a `String` cannot fail.
            let _ = write!(text, "{and}{does} {} at {}", memory.memory_size().size(), self.describe_address(memory));
        }
        (!text.is_empty()).then_some(text)
    }

    fn describe_address(&self, memory: &UsedMemory) -> String {
        let distance = memory.displacement();
        let scale = if memory.index() == Register::None { String::new() } else { format!("*{}", memory.scale()) };
        let segment = match memory.segment() {
            Register::FS => "fs:",
            Register::GS => "gs:",
            _ => "",
        };
        // With no base register or with `rip`, the displacement is an absolute address.
        let is_address = segment.is_empty() && matches!(memory.base(), Register::None | Register::RIP);
        match containing(&self.variables, distance) {
            Some(variable) if is_address => format!("{}+{:#x}{scale}", variable.name, distance - variable.start),
            None if is_address => format!("?{scale}"),
            _ => format!("{segment}{}{scale}", signed(distance as i64)),
        }
    }
}

fn signed(distance: i64) -> String {
    format!("{}{:#x}", if distance < 0 { '-' } else { '+' }, distance.unsigned_abs())
}

fn containing<'s, 'a>(symbols: &'s [Symbol<'a>], address: u64) -> Option<&'s Symbol<'a>> {
    let before = symbols.partition_point(|symbol| symbol.start <= address);
    symbols[..before].last().filter(|symbol| address - symbol.start < symbol.size)
}

/// Strips rustc's trailing hash and LLVM's `.llvm.N` module suffix from a symbol.
fn stable_name(name: &str) -> &str {
    const HASH: usize = "17h0123456789abcdefE".len();
    let name = name.split_once(".llvm.").map_or(name, |(name, _)| name);
    let Some((front, end)) = name.len().checked_sub(HASH).and_then(|at| name.split_at_checked(at)) else { return name };
    let hash = end.strip_prefix("17h").and_then(|end| end.strip_suffix('E'));
    if hash.is_some_and(|hash| hash.bytes().all(|digit| digit.is_ascii_hexdigit())) { front } else { name }
}

/// Strips compiler suffixes such as `.part.0`, `.constprop.1` and `.cold` from a symbol.
fn source_name(name: &str) -> &str {
    match name.get(1..).and_then(|rest| rest.find('.')) {
        Some(dot) => &name[..=dot],
        None => name,
    }
}

#[cfg(test)]
mod tests {
    use super::{AccessSignature, Code, Symbol, signed, source_name, stable_name};

    #[test]
    fn build_specific_suffixes_are_stripped() {
        let other = "_ZN4team4work17h0123456789abcdegE";
        for (name, lasts, is_written) in [
            ("work", "work", "work"),
            ("work.part.0", "work.part.0", "work"),
            ("work.llvm.4711", "work", "work"),
            ("_ZN4team4work17h0123456789abcdefE", "_ZN4team4work", "_ZN4team4work"),
            (other, other, other),
            (".hidden", ".hidden", ".hidden"),
            ("ä", "ä", "ä"),
        ] {
            assert_eq!((stable_name(name), source_name(stable_name(name))), (lasts, is_written));
        }
    }

    #[test]
    fn distances_have_a_sign() {
        assert_eq!([signed(-16), signed(0), signed(255)], ["-0x10", "+0x0", "+0xff"]);
    }

    /// Builds a file with one function at address 0x1000 and one variable at 0x2000.
    fn code<'a>(bytes: &'a [u8], function: &'a str) -> Code<'a> {
        let size = bytes.len() as u64;
        Code {
            bytes,
            segments: vec![(0..size, 0x1000)],
            functions: vec![Symbol { start: 0x1000, size, name: function }],
            variables: vec![Symbol { start: 0x2000, size: 8, name: "done" }],
        }
    }

    /// Asserts that the access at offset `at` of `old` matches the offsets `found` in `new`.
    fn check(old: &[u8], at: u64, new: &[u8], found: &[u64]) {
        let named = code(old, "work").name(at).unwrap();
        assert_eq!(code(new, "work").find([&named].into_iter()), [found], "{named:?}");
    }

    /// `mov rax, [rdi + 16]`, and `mov rbx, [rsi + 16]`.
    const READS: [u8; 4] = [0x48, 0x8B, 0x47, 0x10];
    const READS_OTHERWISE: [u8; 4] = [0x48, 0x8B, 0x5E, 0x10];
    /// `mov rax, [rdi + 24]`
    const READS_ELSEWHERE: [u8; 4] = [0x48, 0x8B, 0x47, 0x18];
    /// `mov [rdi + 16], rax`
    const WRITES: [u8; 4] = [0x48, 0x89, 0x47, 0x10];
    const NOP: [u8; 4] = [0x0F, 0x1F, 0x40, 0x00];

    #[test]
    fn an_access_matches_at_its_offset_or_else_by_kind() {
        let old = [NOP, READS, READS].concat();
        check(&old, 4, &[NOP, READS_OTHERWISE, READS].concat(), &[4]);
        check(&old, 4, &[NOP, NOP, READS_OTHERWISE, READS, WRITES].concat(), &[8, 12]);
        check(&old, 4, &[NOP, READS_ELSEWHERE, WRITES].concat(), &[]);
        let many = [NOP.repeat(16), READS.repeat(16)].concat();
        check(&old, 4, &many, &[64, 68, 72, 76, 80, 84, 88, 92]);
    }

    #[test]
    fn a_variable_is_known_by_its_name_and_not_by_its_distance() {
        // mov eax, [rip + …], to 0x2004.
        let reads = |next: u32| [&[0x8B, 0x05][..], &(0x2004 - next).to_le_bytes()].concat();
        let old = [reads(0x1006), NOP.to_vec()].concat();
        let named = code(&old, "work").name(0).unwrap();
        assert_eq!(named, AccessSignature { function: "work".into(), offset: 0, kind: "read 4 at done+0x4".into() });
        check(&old, 0, &[NOP.to_vec(), reads(0x100A)].concat(), &[4]);
        assert_eq!(code(&old, "work").name(1), None, "no instruction begins there");
        assert_eq!(code(&old, "work").name(6), None, "nor does this one access memory");
    }

    #[test]
    fn a_part_of_a_function_is_looked_for_in_the_whole() {
        let old = [READS, NOP].concat();
        let named = code(&old, "work.part.0").name(0).unwrap();
        assert_eq!(code(&old, "work").find([&named].into_iter()), [[0]]);
        assert_eq!(code(&old, "works").find([&named].into_iter()), [[0; 0]]);
    }
}
