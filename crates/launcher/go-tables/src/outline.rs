//! Lists the lines and the inlined calls of each function, for the search from a name to its code.

use super::{FILE_NUMBERS, FILES, FRAME_SIZES, Function, GoTables, LINES, NAME, NAMES, UNIT, UNITS, VALUES};
use super::{u32_at, varint};
use std::collections::BTreeSet;
use std::ops::Range;

/// One function.
#[derive(Debug)]
pub struct Outline<'a> {
    tables: &'a GoTables,
    function: Function,
}

/// The start of some code of one line.
#[derive(Debug)]
pub struct Row<'a> {
    /// Its file address.
    pub address: u64,
    /// The source file.
    pub file: &'a str,
    /// The line in it.
    pub line: u64,
    /// The number of the inlined call that it belongs to, or -1.
    pub inlined_call: i32,
}

impl GoTables {
    /// All functions.
    pub fn outlines(&self) -> impl Iterator<Item = Outline<'_>> {
        self.all_functions().map(|function| Outline { tables: self, function })
    }

    /// The paths of the source files.
    pub fn files(&self) -> impl Iterator<Item = &str> {
        let all = self.part(FILES).zip(self.part(VALUES)).and_then(|(start, end)| self.bytes.get(start..end));
        all.unwrap_or_default().split(|&byte| byte == 0).filter_map(|path| str::from_utf8(path).ok())
    }

    /// The entries of the table at `offset`, which holds differences of values and of addresses in turn.
    pub(crate) fn runs(&self, function: &Function, offset: u32) -> impl Iterator<Item = (Range<u64>, i32)> {
        let table =
            if offset == 0 { None } else { self.part(VALUES).and_then(|it| self.bytes.get(it + offset as usize..)) };
        let mut bytes = table.unwrap_or_default().iter().copied();
        let mut value = -1i32;
        let mut end = function.code.start;
        std::iter::from_fn(move || {
            let start = end;
            let change = varint(&mut bytes).filter(|&change| change != 0 || start == function.code.start)?;
            value = value.wrapping_add((change >> 1).cast_signed() ^ -(change & 1).cast_signed());
            end = start.checked_add(varint(&mut bytes)?.into())?;
            Some((start..end, value))
        })
    }
}

impl<'a> Outline<'a> {
    /// Its name, with the package.
    pub fn name(&self) -> &'a str {
        self.tables.field(&self.function, NAME).and_then(|name| self.tables.string(NAMES, name)).unwrap_or_default()
    }

    /// Its file addresses.
    pub fn code(&self) -> Range<u64> {
        self.function.code.clone()
    }

    fn runs(&self, offset: Option<u32>) -> Vec<(Range<u64>, i32)> {
        self.tables.runs(&self.function, offset.unwrap_or(0)).collect()
    }

    /// The first instruction with a frame. The code before it runs again if the stack has to grow.
    pub fn body(&self) -> u64 {
        let sizes = self.runs(self.tables.field(&self.function, FRAME_SIZES));
        sizes.get(1).map_or(self.function.code.start, |(code, _)| code.start)
    }

    fn file(&self, number: i32) -> Option<&'a str> {
        let tables = self.tables;
        let number = tables.field(&self.function, UNIT)? as usize + usize::try_from(number).ok()?;
        tables.string(FILES, u32_at(&tables.bytes, tables.part(UNITS)? + 4 * number)?)
    }

    /// The rows of the files that are wanted, in the order of their addresses.
    pub fn rows(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<Row<'a>> {
        let mut files = self.runs(self.tables.field(&self.function, FILE_NUMBERS));
        files.retain(|&(_, number)| self.file(number).is_some_and(is_wanted));
        if files.is_empty() {
            return Vec::new();
        }
        let lines = self.runs(self.tables.field(&self.function, LINES));
        let calls = self.runs(self.tables.inlining_table(&self.function));
        let starts: BTreeSet<u64> = files.iter().chain(&lines).chain(&calls).map(|(code, _)| code.start).collect();
        let row = |address: u64| {
            let value =
                |runs: &[(Range<u64>, i32)]| runs.iter().find(|(code, _)| code.contains(&address)).map(|run| run.1);
            let line = value(&lines)?.try_into().ok()?;
            Some(Row { address, file: self.file(value(&files)?)?, line, inlined_call: value(&calls).unwrap_or(-1) })
        };
        starts.into_iter().filter_map(row).collect()
    }

    /// The address and the function of each inlined call.
    pub fn inlined_calls(&self) -> Vec<(u64, &'a str)> {
        let tables = self.tables;
        let last = self.runs(tables.inlining_table(&self.function)).iter().map(|run| run.1).max().unwrap_or(-1);
        let call = |index: i32| {
            let call = tables.inlined_call(&self.function, index as usize, &tables.data)?;
            Some((self.function.code.start.checked_add(call.caller.into())?, tables.string(NAMES, call.name)?))
        };
        (0..=last).map_while(call).collect()
    }
}
