//! The sites of a source line.

use super::flow::{Copies, Mark, Role, Start};
use super::function::{Function, Row, Source, files_of, normal, rows_of};
use super::{Site, keep_nearest, stripped_go};
use crate::names::values::Path;
use crate::names::{Frame, Symbols};
use crate::stacks::RawModule;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// A source file of the program, and what it has at one line.
#[derive(Debug, Default)]
pub struct SourceFile {
    /// Its path.
    pub path: PathBuf,
    /// It was compiled by itself, unlike a header.
    pub is_unit: bool,
    /// Some of `sites` are in optimised code, other than that of Go.
    pub is_optimised: bool,
    /// The `.dwo` file that would have its functions and variables, if that is missing or out of date.
    pub missing_split: Option<PathBuf>,
    /// The lines that have code.
    pub lines: BTreeSet<u64>,
    /// The sites of the wanted line.
    pub sites: Vec<Site>,
    /// The local variables there.
    pub variables: BTreeSet<String>,
    /// A frame in the file, which shows whose code it is.
    pub(super) sample: Frame,
}

/// What the user has asked for.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    /// The end of a file's path.
    pub(super) file: &'a std::path::Path,
    pub(super) line: u64,
    pub(super) values: &'a [Path],
}

impl Symbols {
    /// The files with code in `modules` whose paths end in `file`, each with the sites of `line` and the `values` there. A file of the
    /// user hides those of libraries.
    pub fn line_sites(&self, modules: &[RawModule], file: &str, line: u64, values: &[Path]) -> Vec<SourceFile> {
        let wanted = Wanted { file: &normal(file), line, values };
        let mut found = BTreeMap::new();
        for module in self.own_modules().filter(|module| modules.contains(&module.raw)) {
            let Some(source) = Source::of(self, module) else {
                stripped_go::add_lines(self, module, wanted, &mut found);
                continue;
            };
            for start in source.entries.unit_starts() {
                add_unit(&source, start, wanted, &mut found);
            }
        }
        let mut found: Vec<SourceFile> = found.into_iter().map(|(path, file)| SourceFile { path, ..file }).collect();
        keep_nearest(&mut found, |file| &file.sample);
        found
    }

    /// The names of all source files.
    pub fn file_names(&self) -> BTreeSet<String> {
        let mut paths = Vec::new();
        for image in self.own_modules().filter_map(|module| self.image(module)) {
            paths.extend(image.go.iter().flat_map(crate::go::GoTables::files).map(PathBuf::from));
            let Some(entries) = image.debug.as_ref().map(|debug| debug.entries()) else { continue };
            let roots = entries.unit_starts().into_iter().filter_map(|start| entries.root(start));
            paths.extend(roots.flat_map(|root| files_of(&root)));
        }
        paths.iter().filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect()
    }
}

fn add_unit(source: &Source<'_>, start: usize, wanted: Wanted<'_>, found: &mut BTreeMap<PathBuf, SourceFile>) {
    let Some(root) = source.entries.root(start) else { return };
    let files = files_of(&root);
    for path in files.iter().filter(|path| path.ends_with(wanted.file)).collect::<BTreeSet<_>>() {
        let rows = rows_of(&root);
        let is_of_file: Vec<bool> = files.iter().map(|file| file == path).collect();
        let in_file = |number: usize| is_of_file.get(number) == Some(&true);
        let Some(first) = rows.iter().find(|row| in_file(row.file)) else { continue };
        let file = found.entry(path.clone()).or_default();
        file.is_unit |= root.unit.name.is_some_and(|name| path.ends_with(normal(&name.to_string_lossy())));
        file.missing_split = file.missing_split.take().or_else(|| source.entries.missing_split(start));
        let sample = source.symbols.positions(first.address.wrapping_add(source.bias)).swap_remove(0);
        file.sample = Frame { file: Some(path.to_string_lossy().into_owned()), ..sample };
        file.lines.extend(rows.iter().filter(|row| in_file(row.file) && row.line > 0).map(|row| row.line));
        let own: Vec<&Row> = rows.iter().filter(|row| in_file(row.file) && row.line == wanted.line).collect();
        let mut addresses: Vec<u64> = own.iter().map(|row| row.address).collect();
        source.entries.each_code(start, |code| {
            let attribute = if code.inlined { gimli::DW_AT_call_line } else { gimli::DW_AT_decl_line };
            if source.entries.inherited(code.entry, attribute).and_then(|(_, line)| line.udata_value())
                == Some(wanted.line)
            {
                addresses.extend(code.entry.ranges().first().map(|range| range.start));
            }
        });
        let has_statement = own.iter().any(|row| row.is_statement);
        let line = Line { wanted: Wanted { file: path, ..wanted }, in_file: &in_file, has_statement };
        for function in source.functions_at(start, &rows, &addresses) {
            line.add_sites(&function, file);
        }
    }
}

/// The wanted line in one unit.
struct Line<'a> {
    /// It has the whole path of the file.
    wanted: Wanted<'a>,
    in_file: &'a dyn Fn(usize) -> bool,
    /// Some row of the line begins a statement. The other rows do not count then.
    has_statement: bool,
}

impl Line<'_> {
    fn has(&self, row: &Row) -> bool {
        (self.in_file)(row.file) && row.line == self.wanted.line && (row.is_statement || !self.has_statement)
    }

    /// The marks of the line, for each function or inlined call that has some.
    fn marks(&self, function: &Function<'_, '_>) -> BTreeMap<usize, Vec<Mark>> {
        let Wanted { file, line, .. } = self.wanted;
        let mark = |row: &Row, role| Mark { address: row.address, view: row.view, role };
        let mut all: BTreeMap<usize, Vec<Mark>> = BTreeMap::new();
        for row in function.rows.iter().filter(|row| self.has(row)) {
            all.entry(function.owner_of(row, file)).or_default().push(mark(row, Role::Own(row.column)));
        }
        // gfortran gives the `nop` after a loop the line of the loop's last statement.
        let is_code = |mark: &Mark| !function.flow.is_nop(mark.address);
        for marks in
            all.values_mut().filter(|marks| function.scopes[0].entry.is_of_fortran() && marks.iter().any(is_code))
        {
            marks.retain(is_code);
        }
        if function.copies != Copies::None {
            for (&owner, marks) in &mut all {
                let first = function.declared(owner).map_or(0, |(_, line)| line);
                let is_earlier =
                    |row: &&Row| (self.in_file)(row.file) && row.is_statement && (first..line).contains(&row.line);
                marks.extend(function.rows.iter().filter(is_earlier).map(|row| mark(row, Role::Earlier)));
            }
        }
        let marks_inlined_calls = function.copies == Copies::ByStatement && self.has_statement || function.is_of_go();
        if !marks_inlined_calls {
            // LLVM has no row for a line that only calls an inlined function.
            for callee in
                function.owners().filter(|&it| function.called(it).is_some_and(|at| at.0 == file && at.1 == line))
            {
                let scope = &function.scopes[callee];
                let marks =
                    scope.ranges.iter().map(|range| Mark { address: range.start, view: 0, role: Role::Inlined });
                all.entry(scope.outer).or_default().extend(marks);
            }
        }
        all
    }

    fn add_sites(&self, function: &Function<'_, '_>, file: &mut SourceFile) {
        let Wanted { file: path, line, values } = self.wanted;
        let Source { symbols, bias, .. } = *function.source;
        let is_header =
            function.rows.iter().find(|row| row.address == function.entry()).is_some_and(|row| self.has(row))
                || function.declared(0).is_some_and(|(of, own)| of == path && own == line);
        let mut all = self.marks(function);
        if is_header {
            all.entry(0).or_default();
        }
        for (owner, mut marks) in all {
            marks.sort_by_key(|mark| (mark.address, mark.view));
            let starts = if owner == 0 && is_header {
                vec![Start::at(Mark { address: function.body(), view: 0, role: Role::Own(0) })]
            } else {
                function.flow.starts(&marks, function.copies)
            };
            for Start { mark: Mark { address, view, .. }, is_in_loop, repeats_at } in starts {
                file.is_optimised |= function.is_optimised() && !function.is_of_go();
                let viewpoint = function.viewpoint(owner, address, view, line + u64::from(is_in_loop));
                file.variables.extend(viewpoint.names());
                file.sites.push(Site {
                    address: address.wrapping_add(bias),
                    view: if function.copies == Copies::ByStatement { view } else { owner as u64 },
                    repeats_at: repeats_at.map(|address| address.wrapping_add(bias)),
                    place: function.place(owner, address, Some((path.to_owned(), line))),
                    values: values
                        .iter()
                        .map(|value| (value.text.clone(), viewpoint.compile(symbols, value)))
                        .collect(),
                });
            }
        }
    }
}
