//! Finds the instructions of a recipe's functions in the present build.

use super::file::Place;
use super::{Run, program_of};
use crate::generators::log::Log;
use crate::report::visit::inspect;
use iced_x86::{FlowControl, Instruction, Mnemonic, OpKind, Register};
use relive_analyses::logical::code_of;
use relive_debuginfo::code::{CodeFile, is_system_library};
use relive_debuginfo::frames;
use relive_debuginfo::locate::{Unwinder, whole_modules};
use relive_debuginfo::names::{DEBUG_ROOT, Frame, Symbols, base_name};
use relive_debuginfo::runtime_file::is_runtime;
use relive_debuginfo::stacks::RawModule;
use relive_processes::launch::Runtime;
use std::collections::{BTreeMap, BTreeSet};

/// Each program that is searched costs a replay.
const PROGRAMS_MAX: usize = 8;
/// DWARF's number of `rbp`.
const FRAME_POINTER: u16 = 6;

/// The lines of the wanted functions in one program.
#[derive(Clone, Debug, Default)]
pub(super) struct Code {
    /// The program's file name.
    pub(super) program: String,
    pub(super) lines: Vec<Line>,
}

#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) place: Place,
    /// Its calls and its accesses to memory that other threads may share. Never empty.
    pub(super) addresses: Vec<u64>,
}

impl Code {
    /// The line that `place` has become, unless it has changed.
    pub(super) fn line(&self, place: &Place) -> Option<&Line> {
        let same = self.lines.iter().filter(|line| place.is_same_line(&line.place));
        same.min_by_key(|line| (line.place.offset.abs_diff(place.offset), line.place.line != place.line))
    }

    /// The instructions of that line, or else of its whole function.
    pub(super) fn addresses(&self, place: &Place) -> Vec<u64> {
        self.line(place).map_or_else(|| self.of_function(place), |line| line.addresses.clone())
    }

    pub(super) fn of_function(&self, place: &Place) -> Vec<u64> {
        let of_function = self.lines.iter().filter(|line| line.place.function == place.function);
        of_function.flat_map(|line| line.addresses.iter().copied()).collect()
    }
}

/// Searches the programs of `run` for `places`, first those with the name `program`.
pub(super) fn find(run: Run<'_>, runtime: &Runtime, program: &str, places: &[Place]) -> Code {
    let tools = Log::new(Vec::new(), run.trace).tools;
    let scheduled = run.visits.iter().filter(|visit| visit.location.ticket.is_some());
    let scheduled: BTreeSet<u32> = scheduled.map(|visit| visit.location.process).collect();
    let mut members = run.members();
    members.retain(|member| program_of(member) == program || !tools.contains(&member.name()));
    members.sort_by_cached_key(|member| (program_of(member) != program, !scheduled.contains(&member.index)));
    let mut seen = BTreeSet::new();
    members.retain(|member| seen.insert(member.name()));
    for member in members.iter().take(PROGRAMS_MAX) {
        let lines = in_process(run, runtime, member.index, places).unwrap_or_default();
        if !lines.is_empty() {
            return Code { program: member.name(), lines };
        }
    }
    Code::default()
}

fn in_process(run: Run<'_>, runtime: &Runtime, process: u32, places: &[Place]) -> Option<Vec<Line>> {
    let mut lines = Vec::new();
    let inspected = inspect(run.replayer(runtime)?, process, |replayer, inspector| {
        lines = in_modules(code_of(replayer, &inspector.mappings()?), places);
        // A library may be loaded later.
        if !places.iter().all(|place| lines.iter().any(|line| line.place.function == place.function)) {
            inspector.go_to_end()?;
            lines = in_modules(code_of(replayer, &inspector.mappings()?), places);
        }
        Ok(())
    });
    if let Err(error) = inspected {
        log::debug!("not all modules of process {process} are known: {error}");
    }
    Some(lines)
}

/// Whether `frame` is in the function of one of `places`.
fn is_wanted(frame: &Frame, places: &[Place]) -> bool {
    let Some(function) = frame.function.as_deref().map(frames::short) else { return false };
    // Every lambda of C++ has the same name, and every program a `main`.
    let file = frame.file.as_deref().map(base_name);
    let is_in_file = |place: &Place| place.file.as_deref().zip(file).is_none_or(|(old, new)| old == new);
    places.iter().any(|place| place.function == function && is_in_file(place))
}

fn in_modules(mut code: Vec<RawModule>, places: &[Place]) -> Vec<Line> {
    code.retain(|module| !is_system_library(module.path()) && !is_runtime(module.file.as_ref()));
    let modules = whole_modules(&code, &[]);
    let symbols = Symbols::new(&modules, &[DEBUG_ROOT.into()], &[]);
    let unwinder = Unwinder::new(code);
    let mut lines = BTreeMap::new();
    let mut decoded_until = 0;
    for sample in samples(&symbols, &modules, places) {
        if sample < decoded_until || !symbols.positions(sample).iter().any(|frame| is_wanted(frame, places)) {
            continue;
        }
        let Some((addresses, end)) = function_around(&unwinder, sample) else { continue };
        decoded_until = end;
        for address in addresses {
            let frames = symbols.frames(address, false).into_iter();
            for frame in frames.filter(|frame| is_wanted(frame, places)) {
                let key = (frames::function(&frame), frame.line);
                lines.entry(key).or_insert_with(|| (frame, Vec::new())).1.push(address);
            }
        }
    }
    lines.into_values().filter_map(|(frame, addresses)| Some(Line { place: Place::of(&frame)?, addresses })).collect()
}

/// Some addresses, among which is one in each copy of the wanted functions. A closure is found only by its file, and a
/// function without DWARF only by its name.
fn samples(symbols: &Symbols, modules: &[RawModule], places: &[Place]) -> BTreeSet<u64> {
    let files: BTreeSet<&str> = places.iter().filter_map(|place| place.file.as_deref()).collect();
    let rows = modules.iter().filter_map(|module| symbols.rows(&(module.start..module.end))).flatten();
    let of_files = rows.filter(|(_, position)| position.file.is_some_and(|path| files.contains(base_name(path))));
    let names: BTreeSet<&str> = places.iter().filter_map(|place| place.function.strip_suffix("()")).collect();
    let entries = names.into_iter().flat_map(|name| symbols.callees(name)).map(|callee| callee.entry.address);
    of_files.map(|(code, _)| code.start).chain(entries).collect()
}

/// The instructions of a function before which a hold makes sense, and its end.
fn function_around(unwinder: &Unwinder, sample: u64) -> Option<(Vec<u64>, u64)> {
    let whole = unwinder.functions(sample).into_iter().find(|code| code.contains(&sample))?;
    let mut code = whole.clone();
    let module = unwinder.module(sample)?;
    let file = CodeFile::open(module.file.as_ref())?;
    let mut addresses = Vec::new();
    while !code.is_empty()
        && let Some(instruction) = file.instruction(code.start.wrapping_sub(module.bias))
    {
        let has_frame_pointer = || unwinder.frame_rule(code.start).is_some_and(|(base, _)| base == FRAME_POINTER);
        let target = instruction.near_branch_target().wrapping_add(module.bias);
        let is_tail_call = instruction.is_jmp_short_or_near() && !whole.contains(&target);
        if is_tail_call || may_interact(&instruction, has_frame_pointer) {
            addresses.push(code.start);
        }
        code.start += instruction.len() as u64;
    }
    Some((addresses, code.end))
}

fn may_interact(instruction: &Instruction, has_frame_pointer: impl Fn() -> bool) -> bool {
    if matches!(instruction.flow_control(), FlowControl::Call | FlowControl::IndirectCall | FlowControl::Return) {
        return true;
    }
    let has_operand = instruction.op_kinds().any(|kind| kind == OpKind::Memory);
    if !has_operand || matches!(instruction.mnemonic(), Mnemonic::Lea | Mnemonic::Nop) {
        return false;
    }
    match instruction.memory_base() {
        Register::RSP => false,
        Register::RBP => !has_frame_pointer(),
        _ => instruction.memory_segment() != Register::FS,
    }
}
