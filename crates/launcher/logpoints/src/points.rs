//! Turns `--line` and `--calls` into breakpoints, and says what to log at each.

use crate::error::Near;
use crate::program::Program;
use crate::{Line, LogError};
use relive_checkpoints::pass::Traps;
use relive_debuginfo::frames;
use relive_debuginfo::names::lookup::LookupError;
use relive_debuginfo::names::sites::{Callee, Site, SourceFile};
use relive_debuginfo::names::values::{Absent, Expression, RSP};
use relive_debuginfo::names::{Frame, Symbols, base_name};
use relive_debuginfo::stacks::RawModule;
use relive_trace::control::debugger::BREAKPOINTS_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

pub(crate) type Expressions = Vec<(String, Expression)>;

/// One copy of a function of `--calls`. See [`Callee`].
pub(crate) struct Function {
    pub(crate) name: String,
    pub(crate) place: Frame,
    pub(crate) arguments: Expressions,
    pub(crate) results: Expressions,
    pub(crate) may_jump_out: bool,
    pub(crate) loops_to_entry: bool,
}

#[derive(Clone)]
pub(crate) enum Action {
    Call(Rc<Function>),
    Line { place: Frame, values: Expressions, repeats_at: Option<u64> },
    Return(Rc<Function>),
}

/// What happens at one breakpoint.
#[derive(Clone)]
pub(crate) struct Point {
    /// See [`relive_checkpoints::machine::Halted::frame_rule`].
    pub(crate) frame_rule: Option<(u16, i64)>,
    /// In the order of their views.
    pub(crate) actions: Vec<(u64, Action)>,
}

#[derive(Default)]
pub(crate) struct Points {
    pub(crate) by_address: BTreeMap<u64, Rc<Point>>,
    /// The modules that have been searched, and are still loaded.
    searched: Vec<RawModule>,
    /// The indices of the lines and of the functions that some module has had.
    found_lines: BTreeSet<usize>,
    found_calls: BTreeSet<usize>,
    /// Some line is in optimised code.
    pub(crate) has_optimised_line: bool,
    /// The functions of which some calls are inlined.
    pub(crate) inlined: BTreeSet<String>,
}

/// A name that exists only in other copies of the code has been optimised out of this one.
fn expressions(site: &mut Site) -> Expressions {
    let values = site.values.drain(..);
    values.map(|(name, value)| (name, value.unwrap_or(Expression::absent(Absent::OptimisedOut)))).collect()
}

/// Fails if a value of `line` makes sense at none of its sites in `file`.
fn check_values(symbols: &Symbols, line: &Line, file: &SourceFile) -> Result<(), LogError> {
    for (index, value) in line.values.iter().enumerate() {
        let errors: Option<Vec<&LookupError>> =
            file.sites.iter().map(|site| site.values[index].1.as_ref().err()).collect();
        let Some(errors) = errors else { continue };
        if let Some(&cause) = errors.iter().find(|&&error| *error != LookupError::Unknown) {
            return Err(LogError::Lookup { value: value.text.clone(), cause: cause.clone() });
        }
        let mut known = symbols.global_names();
        known.extend(file.variables.iter().cloned());
        known.remove(&value.name);
        let place = format!("at {}:{}", line.file, line.number);
        return Err(LogError::NoVariable { name: value.name.clone(), place, near: Near::among(&known, &value.name) });
    }
    Ok(())
}

fn no_code(line: &Line, file: &SourceFile) -> LogError {
    if let Some(split) = file.missing_split.clone() {
        return LogError::NoSplit { file: line.file.clone(), split };
    }
    let around = file.lines.range(..line.number).next_back().into_iter().chain(file.lines.range(line.number..).next());
    let near = Near(around.map(|number| format!("line {number}")).collect());
    LogError::NoCode { file: line.file.clone(), line: line.number, near }
}

impl Points {
    /// Adds the breakpoints in the modules that are new, and drops those in the modules that are gone.
    pub(crate) fn update(&mut self, program: &Program<'_>, traps: &mut Traps) -> Result<(), LogError> {
        for gone in self.searched.iter().filter(|module| !program.modules.contains(module)) {
            let stays = |address: &u64| !(gone.start..gone.end).contains(address);
            self.by_address.retain(|address, _| stays(address));
            traps.breakpoints.retain(stays);
            traps.entries.retain(stays);
            traps.intercepted.retain(stays);
        }
        let new: Vec<RawModule> = program.modules.iter().filter(|it| !self.searched.contains(it)).cloned().collect();
        self.searched.clone_from(&program.modules);
        let symbols = program.symbols_of(&new);
        for (index, name) in program.query.calls.iter().enumerate() {
            if self.add_calls(program, &symbols, name, traps)? {
                self.found_calls.insert(index);
            }
        }
        for (index, line) in program.query.at.iter().enumerate() {
            let mut files = program.symbols.line_sites(&new, &line.file, line.number, &line.values);
            if files.len() > 1 {
                let paths = files.iter().map(|file| file.path.display().to_string()).collect();
                return Err(LogError::SeveralFiles { file: line.file.clone(), paths });
            }
            let Some(file) = files.pop() else { continue };
            // Only a header can have more code in a library that is loaded later.
            if file.sites.is_empty() && file.is_unit {
                return Err(no_code(line, &file));
            }
            if !file.sites.is_empty() && self.found_lines.insert(index) {
                check_values(&program.symbols, line, &file)?;
            }
            self.has_optimised_line |= file.is_optimised;
            for mut site in file.sites {
                let action =
                    Action::Line { values: expressions(&mut site), place: site.place, repeats_at: site.repeats_at };
                self.add(program, site.address, site.view, action);
            }
        }
        traps.breakpoints.extend(self.by_address.keys());
        if traps.breakpoints.len() > BREAKPOINTS_MAX { Err(LogError::TooMany) } else { Ok(()) }
    }

    fn add(&mut self, program: &Program<'_>, address: u64, view: u64, action: Action) {
        let new = || {
            let is_entry = matches!(&action, Action::Call(function) if function.place.line.is_none());
            let frame_rule = program.unwinder.frame_rule(address).or(is_entry.then_some((RSP, 8)));
            Rc::new(Point { frame_rule, actions: Vec::new() })
        };
        let actions = &mut Rc::make_mut(self.by_address.entry(address).or_insert_with(new)).actions;
        actions.insert(actions.partition_point(|(known, _)| *known <= view), (view, action));
    }

    /// Returns whether `symbols` has the function.
    fn add_calls(
        &mut self,
        program: &Program<'_>,
        symbols: &Symbols,
        name: &str,
        traps: &mut Traps,
    ) -> Result<bool, LogError> {
        let mut callees = symbols.callees(name);
        if !callees.iter().any(|callee| crate::program::is_source(&callee.entry.place)) {
            let exports = symbols.exports(name);
            if exports.iter().any(|export| export.is_indirect) && !exports.iter().any(|export| export.is_of_runtime) {
                return Err(LogError::IndirectFunction(name.to_owned()));
            }
            let is_intercepted = program.symbols.exports(name).iter().any(|export| export.is_of_runtime);
            // A wrapper in a system header has the same name as the function that it calls.
            callees.retain(|callee| exports.is_empty() || exports.iter().any(|it| it.address == callee.entry.address));
            for export in exports.iter().filter(|export| !export.is_indirect) {
                callees.retain(|callee| callee.entry.address != export.address);
                callees.push(Callee::untyped(export.address, name));
                traps.entries.insert(export.address);
                // The runtime's own calls of libc are not the program's.
                if !export.is_of_runtime && is_intercepted {
                    traps.intercepted.insert(export.address);
                }
            }
        }
        let is_found = !callees.is_empty();
        for Callee { mut entry, returns, results, may_jump_out, loops_to_entry } in callees {
            if entry.place.inlined {
                self.inlined.insert(name.to_owned());
            }
            let short = frames::function(&entry.place);
            let name = short.strip_suffix("()").unwrap_or(&short).to_owned();
            let arguments = expressions(&mut entry);
            let function =
                Rc::new(Function { name, place: entry.place, arguments, results, may_jump_out, loops_to_entry });
            self.add(program, entry.address, entry.view, Action::Call(Rc::clone(&function)));
            for address in returns {
                self.add(program, address, u64::MAX, Action::Return(Rc::clone(&function)));
            }
        }
        Ok(is_found)
    }

    /// Fails if no module has had one of the lines or functions.
    pub(crate) fn check_all_found(&self, program: &Program<'_>) -> Result<(), LogError> {
        let Program { symbols, query, modules, .. } = program;
        if let Some((_, line)) = query.at.iter().enumerate().find(|(index, _)| !self.found_lines.contains(index)) {
            if let Some(file) = symbols.line_sites(modules, &line.file, line.number, &[]).first() {
                return Err(no_code(line, file));
            }
            let mut known = symbols.file_names();
            known.remove(&line.file);
            let is_script = program.is_python() && line.file.rsplit('.').next() == Some("py");
            let near =
                if is_script { Near(vec!["--lines".to_owned()]) } else { Near::among(&known, base_name(&line.file)) };
            return Err(LogError::NoFile { file: line.file.clone(), near });
        }
        if let Some((_, name)) = query.calls.iter().enumerate().find(|(index, _)| !self.found_calls.contains(index)) {
            let mut known = symbols.function_names();
            known.remove(name);
            let near = Near::among(&known, name.rsplit([':', '.']).next().unwrap_or(name));
            return Err(LogError::NoFunction { name: name.clone(), near });
        }
        Ok(())
    }
}
