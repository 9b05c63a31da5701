//! Reads `.gopclntab`, the table with which Go's runtime prints its own stacks: functions, lines, inlined calls and the
//! sizes of frames. Even a stripped program has it, and `go test` and `go run` strip theirs.
//!
//! All addresses are file addresses. The format is that of Go 1.18 and later; see `runtime/symtab.go`.
#![forbid(unsafe_code)]

mod image;
mod outline;

pub use outline::{Outline, Row};
use std::ops::Range;
use std::path::Path;

/// The first word of the table in Go 1.18 and 1.19, and since 1.20.
const MAGIC_OLD: u32 = 0xffff_fff0;
const MAGIC: u32 = 0xffff_fff1;
/// The positions of the offsets of its parts among the words of its header.
const NAMES: usize = 4;
const UNITS: usize = 5;
const FILES: usize = 6;
const VALUES: usize = 7;
const FUNCTIONS: usize = 8;
/// Offsets in the record of a function.
const NAME: usize = 4;
const FRAME_SIZES: usize = 16;
const FILE_NUMBERS: usize = 20;
const LINES: usize = 24;
const TABLE_COUNT: usize = 28;
const UNIT: usize = 32;
/// Of the tables and the data that follow that record, these describe inlined calls.
const INLINING_TABLE: usize = 2;
const INLINING_DATA: usize = 3;
/// The flags of a function that has no caller, or that switches stacks.
const ENDS_STACK: u8 = 3;
const INLINED_MAX: usize = 64;
/// With `-trimpath`, the path of a file of the standard library begins with one of these.
const STANDARD_FOLDERS: &str = "archive bufio bytes cmp compress container context crypto database debug embed encoding \
    errors expvar flag fmt go hash html image index internal io iter log maps math mime net os path plugin reflect regexp \
    runtime slices sort strconv strings sync syscall testing text time unicode unique vendor weak";

/// The table of one file.
#[derive(Debug)]
pub struct GoTables {
    bytes: Vec<u8>,
    is_old: bool,
    /// The address from which the table counts those of functions.
    text: u64,
    /// The data that the records of functions refer to. Empty if it was not found.
    data: Vec<u8>,
    /// The folder of the standard library's sources, with a slash at its end.
    standard: String,
    /// The path of the main module, if the file has it.
    main_module: Option<String>,
    /// The kind of the functions that the compiler makes up, as for a `go` statement. It is the last of all kinds.
    wrapper: Option<u8>,
}

/// A function, or a call that is inlined into one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// Its name, such as `main.(*client).send`.
    pub function: String,
    /// The source file.
    pub file: String,
    /// The line in it.
    pub line: u32,
    /// It belongs to the standard library, or the compiler has made it up.
    pub is_standard: bool,
}

#[derive(Clone, Debug)]
struct Function {
    code: Range<u64>,
    /// The offset of its record in the table.
    record: usize,
}

struct InlinedCall {
    name: u32,
    /// An instruction whose position is that of the call, as an offset in the function.
    caller: u32,
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn varint(bytes: &mut impl Iterator<Item = u8>) -> Option<u32> {
    let mut value = 0;
    for shift in (0..32).step_by(7) {
        let byte = bytes.next()?;
        value |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Whether the file at `path` has Go's runtime, of whatever version.
pub fn is_go(path: &Path) -> bool {
    image::with_elf(path, image::has_runtime).unwrap_or(false)
}

impl GoTables {
    /// Reads the table of the file at `path`. `None` if it has none, or one of an unknown format.
    pub fn open(path: &Path) -> Option<Self> {
        image::with_elf(path, image::read)?
    }

    fn new(bytes: Vec<u8>, text: u64) -> Option<Self> {
        let magic = u32_at(&bytes, 0).filter(|magic| [MAGIC_OLD, MAGIC].contains(magic))?;
        let mut tables = Self {
            bytes,
            is_old: magic == MAGIC_OLD,
            text,
            data: Vec::new(),
            standard: String::new(),
            main_module: None,
            wrapper: None,
        };
        let files = tables.bytes.get(tables.part(FILES)?..tables.part(VALUES)?)?;
        let folder = files.split(|&byte| byte == 0).find_map(|file| file.strip_suffix(b"runtime/proc.go"))?;
        tables.standard = String::from_utf8_lossy(folder).into_owned();
        tables.wrapper = tables.all_functions().filter_map(|function| tables.kind(&function)).max();
        Some(tables)
    }

    /// A word of the header. All of them are small.
    fn part(&self, index: usize) -> Option<usize> {
        u32_at(&self.bytes, index * 8).map(|word| word as usize)
    }

    fn field(&self, function: &Function, offset: usize) -> Option<u32> {
        u32_at(&self.bytes, function.record + offset)
    }

    fn string(&self, part: usize, offset: u32) -> Option<&str> {
        let rest = self.bytes.get(self.part(part)? + offset as usize..)?;
        str::from_utf8(rest.split(|&byte| byte == 0).next()?).ok()
    }

    fn function(&self, index: usize) -> Option<Function> {
        let start = self.part(FUNCTIONS)?;
        let entry = |word: usize| u32_at(&self.bytes, start + index * 8 + word * 4);
        let code = self.text.checked_add(entry(0)?.into())?..self.text.checked_add(entry(2)?.into())?;
        Some(Function { code, record: start + entry(1)? as usize })
    }

    fn all_functions(&self) -> impl Iterator<Item = Function> {
        (0..self.part(1).unwrap_or(0)).map_while(|index| self.function(index))
    }

    fn function_at(&self, address: u64) -> Option<Function> {
        let mut indices = 0..self.part(1)?;
        while indices.len() > 1 {
            let middle = indices.start.midpoint(indices.end);
            if self.function(middle)?.code.start <= address {
                indices.start = middle;
            } else {
                indices.end = middle;
            }
        }
        self.function(indices.start).filter(|function| function.code.contains(&address))
    }

    /// The size of a function's record. Go 1.20 has added the function's first line.
    fn record_bytes(&self) -> usize {
        if self.is_old { 40 } else { 44 }
    }

    fn kind(&self, function: &Function) -> Option<u8> {
        self.bytes.get(function.record + self.record_bytes() - 4).copied()
    }

    /// Looks `address` up in the table at `offset`.
    fn value(&self, function: &Function, offset: u32, address: u64) -> Option<i32> {
        self.runs(function, offset).find(|(code, _)| address < code.end).map(|(_, value)| value)
    }

    /// Entry `index` of the function's list of inlined calls, if `data` is what its record refers to.
    fn inlined_call(&self, function: &Function, index: usize, data: &[u8]) -> Option<InlinedCall> {
        let data_count = *self.bytes.get(function.record + self.record_bytes() - 1)?;
        if usize::from(data_count) <= INLINING_DATA {
            return None;
        }
        let tables = self.field(function, TABLE_COUNT)? as usize;
        let list = self.field(function, self.record_bytes() + 4 * (tables + INLINING_DATA))? as usize;
        let name = if self.is_old { list + 20 * index + 12 } else { list + 16 * index + 4 };
        Some(InlinedCall { name: u32_at(data, name)?, caller: u32_at(data, name + 4)? })
    }

    /// The offset of the table that says which inlined call each instruction belongs to.
    fn inlining_table(&self, function: &Function) -> Option<u32> {
        if self.field(function, TABLE_COUNT)? as usize <= INLINING_TABLE {
            return None;
        }
        self.field(function, self.record_bytes() + 4 * INLINING_TABLE).filter(|&offset| offset != 0)
    }

    /// Whether the inlined calls of the first functions make sense if `data` is what their records refer to.
    fn fits(&self, data: &[u8]) -> bool {
        const SAMPLES: usize = 32;
        let makes_sense = |function: &Function| {
            let call = self.inlined_call(function, 0, data)?;
            let is_name = self.string(NAMES, call.name.checked_sub(1)?)?.is_empty();
            Some(is_name && u64::from(call.caller) < function.code.end.saturating_sub(function.code.start))
        };
        let inlining = self.all_functions().filter(|function| self.inlining_table(function).is_some());
        inlining.take(SAMPLES).all(|function| makes_sense(&function) == Some(true))
    }

    fn is_standard(&self, file: &str) -> bool {
        if !self.standard.is_empty() {
            return file.starts_with(&self.standard);
        }
        let Some((first, _)) = file.split_once('/') else { return false };
        // A module may be called `log/shipper`. The runtime's own packages are never the user's.
        let rest = self.main_module.as_deref().and_then(|module| file.strip_prefix(module));
        let is_in_main_module =
            rest.is_some_and(|rest| rest.starts_with('/')) && !["runtime", "internal"].contains(&first);
        !is_in_main_module && STANDARD_FOLDERS.split(' ').any(|folder| folder == first)
    }

    fn position(&self, function: &Function, name: u32, address: u64) -> Option<Position> {
        let value = |field| u32::try_from(self.value(function, self.field(function, field)?, address)?).ok();
        let number = self.field(function, UNIT)? as usize + value(FILE_NUMBERS)? as usize;
        let file = self.string(FILES, u32_at(&self.bytes, self.part(UNITS)? + 4 * number)?)?;
        Some(Position {
            function: self.string(NAMES, name)?.to_owned(),
            file: file.to_owned(),
            line: value(LINES)?,
            is_standard: self.is_standard(file) || file == "<autogenerated>" || file.ends_with("_testmain.go"),
        })
    }

    /// The positions of the instruction at `address`, the innermost inlined call first. Empty outside Go's code.
    pub fn positions(&self, mut address: u64) -> Vec<Position> {
        let Some(function) = self.function_at(address) else { return Vec::new() };
        let call_at = |address| {
            let index = self.value(&function, self.inlining_table(&function)?, address)?;
            self.inlined_call(&function, index.try_into().ok()?, &self.data)
        };
        let mut positions = Vec::new();
        for _ in 0..INLINED_MAX {
            let Some(call) = call_at(address) else { break };
            positions.extend(self.position(&function, call.name, address));
            address = function.code.start.saturating_add(call.caller.into());
        }
        let is_wrapper = self.kind(&function) == self.wrapper;
        let outermost = self.field(&function, NAME).and_then(|name| self.position(&function, name, address));
        positions.extend(outermost.map(|it| Position { is_standard: it.is_standard || is_wrapper, ..it }));
        positions
    }

    /// The name and the code of the function around `address`.
    pub fn function_around(&self, address: u64) -> Option<(&str, Range<u64>)> {
        let function = self.function_at(address)?;
        Some((self.string(NAMES, self.field(&function, NAME)?)?, function.code))
    }

    /// The code of the functions with this name. One of two is a wrapper for callers in assembly.
    pub fn functions_named(&self, name: &str) -> Vec<Range<u64>> {
        let has_name = |it: &Function| self.field(it, NAME).and_then(|at| self.string(NAMES, at)) == Some(name);
        self.all_functions().filter(has_name).map(|function| function.code).collect()
    }

    /// The distance from the stack pointer to the return address at the instruction `address`. `None` if the function
    /// has no caller on this stack.
    pub fn frame_bytes(&self, address: u64) -> Option<u64> {
        let function = self.function_at(address)?;
        if self.bytes.get(function.record + self.record_bytes() - 3)? & ENDS_STACK != 0 {
            return None;
        }
        self.value(&function, self.field(&function, FRAME_SIZES)?, address)?.try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::{GoTables, MAGIC, MAGIC_OLD};
    use proptest::prelude::*;

    /// A header whose parts lie in the random bytes after it.
    fn table(is_old: bool, parts: [u8; 3], rest: &[u8]) -> Vec<u8> {
        let magic = if is_old { MAGIC_OLD } else { MAGIC };
        let [names, units, functions] = parts.map(|offset| 88 + u64::from(offset));
        let header = [magic.into(), 8, 1, 0, names, units, 72, 88, functions].map(u64::to_le_bytes);
        [header.as_flattened(), b"runtime/proc.go\0", rest].concat()
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn a_damaged_table_gives_positions_only_inside_its_functions(
            is_old: bool,
            parts: [u8; 3],
            rest in prop::collection::vec(prop_oneof![5 => Just(0u8), 2 => 0u8..40, 1 => any::<u8>()], 0..600),
        ) {
            let mut tables = GoTables::new(table(is_old, parts, &rest), 0).expect("a header");
            tables.fits(&rest);
            tables.data = rest;
            for address in 0..64 {
                let is_known = !tables.positions(address).is_empty() || tables.frame_bytes(address).is_some();
                prop_assert!(!is_known || tables.function_at(address).is_some());
            }
        }
    }
}
