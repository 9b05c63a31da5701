//! One function of a compilation unit, with its rows of the line table, its scopes and its control flow.

use super::flow::{Copies, Flow};
use crate::code::CodeFile;
use crate::names::dwarf::{Debug, Entries, Entry};
use crate::names::values::Context;
use crate::names::values::scope::{Scope, Viewpoint, has_location_list, scopes_of};
use crate::names::{Frame, Symbols, demangle, units};
use gimli::{AttributeValue, ColumnType, Operation};
use std::path::{Component, PathBuf};

/// What the sites of one module are read from.
pub(super) struct Source<'a> {
    pub(super) symbols: &'a Symbols,
    pub(super) debug: &'a Debug,
    pub(super) entries: Entries<'a>,
    pub(super) file: CodeFile,
    pub(super) bias: u64,
}

/// A row of the line table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) address: u64,
    /// The number of earlier rows with this address.
    pub(super) view: u64,
    /// An index into the result of [`files_of`].
    pub(super) file: usize,
    pub(super) line: u64,
    pub(super) column: u64,
    pub(super) is_statement: bool,
    ends_prologue: bool,
}

pub(super) struct Function<'s, 'a> {
    pub(super) source: &'s Source<'a>,
    pub(super) scopes: Vec<Scope<'a>>,
    pub(super) rows: Vec<Row>,
    pub(super) flow: Flow,
    pub(super) copies: Copies,
}

/// `path` without `.` and `..`, so that all units spell a header alike.
pub(super) fn normal(path: &str) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in std::path::Path::new(path).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => _ = normal.pop(),
            other => normal.push(other),
        }
    }
    normal
}

/// The source file with this number in the unit of `entry`.
fn file_of(entry: &Entry<'_>, number: u64) -> Option<PathBuf> {
    let unit = entry.unit_ref();
    let header = entry.unit.line_program.as_ref()?.header();
    let folder = unit.comp_dir.map_or_default(|folder| folder.to_string_lossy());
    Some(normal(&units::path_of(unit, header, header.file(number)?, &folder)?))
}

/// The source files of a unit, by number.
pub(super) fn files_of(root: &Entry<'_>) -> Vec<PathBuf> {
    let count = root.unit.line_program.as_ref().map_or(0, |program| program.header().file_names().len());
    (0..=count as u64).map(|number| file_of(root, number).unwrap_or_default()).collect()
}

/// The file and the line that two attributes of `entry`, or of its declaration, give.
fn position<'a>(entries: &Entries<'a>, entry: &Entry<'a>, [file, line]: [gimli::DwAt; 2]) -> Option<(PathBuf, u64)> {
    let (owner, AttributeValue::FileIndex(number)) = entries.inherited(entry, file)? else { return None };
    Some((file_of(&owner, number)?, entries.inherited(entry, line)?.1.udata_value()?))
}

/// The rows of a unit in the order of their addresses, without the code that the linker has discarded.
pub(super) fn rows_of(root: &Entry<'_>) -> Vec<Row> {
    let Some(mut program) = root.unit.line_program.clone().map(gimli::IncompleteLineProgram::rows) else {
        return Vec::new();
    };
    let mut rows = Vec::new();
    let mut sequence: Vec<Row> = Vec::new();
    while let Ok(Some((_, row))) = program.next_row() {
        let address = row.address();
        if row.end_sequence() {
            let is_discarded = sequence.first().is_some_and(|first| first.address == 0);
            rows.extend(sequence.drain(..).filter(|row| !is_discarded && row.address < address));
            continue;
        }
        sequence.push(Row {
            address,
            view: sequence.last().filter(|last| last.address == address).map_or(0, |last| last.view + 1),
            file: row.file_index() as usize,
            line: row.line().map_or(0, u64::from),
            column: if let ColumnType::Column(column) = row.column() { column.get() } else { 0 },
            is_statement: row.is_stmt(),
            ends_prologue: row.prologue_end(),
        });
    }
    rows.sort_by_key(|row| row.address);
    rows
}

/// The name of a function or an inlined call, with its scopes.
pub(super) fn qualified_name<'a>(entries: &Entries<'a>, entry: &Entry<'a>) -> Option<String> {
    let demangled =
        entries.linkage_name(entry).and_then(|symbol| Some(demangle(&symbol)).filter(|name| *name != symbol));
    demangled.or_else(|| entries.name(entry))
}

impl<'a> Source<'a> {
    pub(super) fn of(symbols: &'a Symbols, module: &'a crate::names::Module) -> Option<Self> {
        let debug = symbols.image(module)?.debug.as_ref()?;
        Some(Self { symbols, debug, entries: debug.entries(), file: symbols.code_file(module)?, bias: module.raw.bias })
    }

    /// The functions of the unit at `start` that have code at one of `addresses`. `rows` are those of the unit.
    pub(super) fn functions_at(&self, start: usize, rows: &[Row], addresses: &[u64]) -> Vec<Function<'_, 'a>> {
        let mut found = Vec::new();
        self.entries.each_code(start, |code| {
            let ranges = if code.inlined { Vec::new() } else { code.entry.ranges() };
            if ranges.iter().any(|range| range.start != 0 && addresses.iter().any(|address| range.contains(address))) {
                found.push(Function::read(self, code.entry, rows));
            }
        });
        found
    }
}

impl<'s, 'a> Function<'s, 'a> {
    fn read(source: &'s Source<'a>, entry: &Entry<'a>, rows: &[Row]) -> Self {
        let scopes = scopes_of(entry);
        let start = scopes[0].ranges[0].start;
        let mut rows: Vec<Row> = rows.iter().filter(|row| scopes[0].contains(row.address)).copied().collect();
        // gcc may end the previous function with a row at this address, and counts the views of this one from 0.
        let first_view = rows.iter().find(|row| row.address == start && row.is_statement).map_or(0, |row| row.view);
        rows.retain(|row| row.address != start || row.view >= first_view);
        rows.iter_mut().filter(|row| row.address == start).for_each(|row| row.view -= first_view);
        let mut variables = scopes.iter().flat_map(|scope| &scope.variables);
        // gfortran has views, but does not mark where statements begin.
        let copies = if entry.is_of_fortran() {
            Copies::None
        } else if variables.clone().any(|variable| variable.value(gimli::DW_AT_GNU_locviews).is_some()) {
            Copies::ByStatement
        } else if variables.any(has_location_list) {
            Copies::ByInstruction
        } else {
            Copies::None
        };
        Self { source, flow: Flow::read(&source.file, &scopes[0].ranges), scopes, rows, copies }
    }

    pub(super) fn entry(&self) -> u64 {
        self.scopes[0].ranges[0].start
    }

    pub(super) fn is_of_go(&self) -> bool {
        self.scopes[0].entry.language() == Some(gimli::DW_LANG_Go)
    }

    pub(super) fn is_optimised(&self) -> bool {
        self.scopes.iter().flat_map(|scope| &scope.variables).any(has_location_list)
    }

    /// The first instruction at which the locations of the parameters hold.
    pub(super) fn body(&self) -> u64 {
        // LLVM may move code of the body into the prologue.
        if self.is_optimised() && !self.is_of_go() && self.parameters(0).all(has_location_list) {
            return self.entry();
        }
        let mut rows = self.rows.iter().filter(|row| row.address >= self.entry());
        let is_in_frame = |variable: &Entry<'a>| {
            let expression = variable.value(gimli::DW_AT_location).and_then(|value| value.exprloc_value());
            let first = expression.and_then(|it| it.operations(variable.unit.encoding()).next().ok().flatten());
            matches!(
                first,
                Some(Operation::FrameOffset { offset: ..0 } | Operation::RegisterOffset { offset: ..0, .. })
            )
        };
        // gcc does not mark the end of a prologue. Without optimisation, it begins another row there.
        let needs_prologue = !self.is_optimised() && self.parameters(0).any(is_in_frame);
        // gfortran then sets the bounds of the arrays, still in the first line.
        let header = if self.scopes[0].entry.is_of_fortran() { rows.clone().next().map(|row| row.line) } else { None };
        let marked = rows.clone().find(|row| row.ends_prologue);
        marked
            .or_else(|| rows.find(|row| needs_prologue && row.address > self.entry() && Some(row.line) != header))
            .map_or(self.entry(), |row| row.address)
    }

    pub(super) fn parameters(&self, owner: usize) -> impl Iterator<Item = &Entry<'a>> {
        self.scopes[owner].variables.iter().filter(|it| it.tag() == Some(gimli::DW_TAG_formal_parameter))
    }

    /// The indices of the function itself and of the inlined calls among its scopes.
    pub(super) fn owners(&self) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.scopes.len()).filter(|&index| self.scopes[index].owner == index)
    }

    pub(super) fn declared(&self, owner: usize) -> Option<(PathBuf, u64)> {
        position(&self.source.entries, &self.scopes[owner].entry, [gimli::DW_AT_decl_file, gimli::DW_AT_decl_line])
    }

    pub(super) fn called(&self, owner: usize) -> Option<(PathBuf, u64)> {
        position(&self.source.entries, &self.scopes[owner].entry, [gimli::DW_AT_call_file, gimli::DW_AT_call_line])
    }

    /// Where gcc says that an inlined call begins.
    pub(super) fn inlined_entry(&self, owner: usize) -> Option<(u64, u64)> {
        let entry = &self.scopes[owner].entry;
        let address = entry.unit_ref().attr_address(entry.value(gimli::DW_AT_entry_pc)?).ok()??;
        Some((address, entry.number(gimli::DW_AT_GNU_entry_view).unwrap_or(0)))
    }

    /// The function or the inlined call whose statement begins at `row`, which is in `file`.
    pub(super) fn owner_of(&self, row: &Row, file: &std::path::Path) -> usize {
        let innermost = self.owners().rfind(|&owner| self.scopes[owner].contains(row.address)).unwrap_or(0);
        if self.copies != Copies::ByStatement {
            return innermost;
        }
        // With gcc the instruction there may be that of another statement, even of another function.
        if let Some(callee) = self.owners().find(|&owner| {
            self.scopes[owner].contains(row.address)
                && self.called(owner).is_some_and(|(of, line)| of == file && line == row.line)
        }) {
            return self.scopes[callee].outer;
        }
        let fit = |owner: usize| {
            let (_, line) = self.declared(owner).filter(|(of, line)| of == file && *line <= row.line)?;
            // A lambda that is declared in the same function does not have the lines from its call on.
            let is_lambda =
                self.declared(self.scopes[owner].outer).is_some_and(|(of, outer)| of == file && outer < line)
                    && self.called(owner).is_some_and(|(_, call)| (line..=row.line).contains(&call));
            let entered = self.inlined_entry(owner).filter(|&entry| entry <= (row.address, row.view));
            let is_near = self.scopes[owner].contains(row.address) || entered.is_some_and(|(at, _)| at == row.address);
            (!is_lambda).then_some((line, is_near, entered, owner))
        };
        self.owners().filter_map(fit).max().map_or(innermost, |(.., owner)| owner)
    }

    pub(super) fn viewpoint(&self, owner: usize, pc: u64, view: u64, next_line: u64) -> Viewpoint<'_, '_, 'a> {
        let Source { debug, entries, bias, .. } = self.source;
        let function = Some(self.scopes[0].entry.clone());
        let context = Context {
            debug,
            entries,
            bias: *bias,
            function,
            pc,
            view: (self.copies == Copies::ByStatement).then_some(view),
            spills: self.flow.spills(pc),
        };
        Viewpoint { context, scopes: &self.scopes, owner: Some(owner), next_line }
    }

    /// The frame of `owner` at the file address `pc`, with another file and line if those are given.
    pub(super) fn place(&self, owner: usize, pc: u64, position: Option<(PathBuf, u64)>) -> Frame {
        let function = qualified_name(&self.source.entries, &self.scopes[owner].entry);
        let mut frames = self.source.symbols.positions(pc.wrapping_add(self.source.bias));
        let index = frames.iter().position(|frame| frame.function == function).unwrap_or(frames.len() - 1);
        let mut place = Frame { function, column: None, inlined: owner != 0, ..frames.swap_remove(index) };
        if let Some((file, line)) = position {
            place.file = Some(file.to_string_lossy().into_owned());
            place.line = Some(line as u32);
        }
        place
    }
}
