//! Extracts from debug information the input of the static type analysis: the variables with fixed addresses, and the
//! register or stack location of every other variable at each instruction.
//!
//! C++ and Rust inline atomic accesses from library functions (see `atomics`). C does not, so only types reveal them.
//! `typed` does the analysis.

use super::dwarf::{Entries, Entry, Slice};
use super::types::{TypeId, Typer, Types};
use crate::locate::Frames;
use gimli::{AttributeValue, DwLang, Expression, Operation};
use std::ops::Range;
use std::path::Path;

/// The types, global variables and functions of a file.
#[derive(Debug, Default)]
pub(super) struct Typing {
    /// All types.
    pub(super) types: Types,
    /// Variables with fixed addresses, sorted by address.
    pub(super) fixed: Vec<Fixed>,
    /// Functions, sorted by address.
    pub(super) functions: Vec<TypedFunction>,
}

/// A variable with a fixed address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fixed {
    /// Its file address.
    pub(super) address: u64,
    /// Its size in bytes.
    pub(super) size: u64,
    /// Its type.
    pub(super) of: TypeId,
}

/// A function that is not inlined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TypedFunction {
    /// The file addresses of its code.
    pub(super) ranges: Vec<Range<u64>>,
    /// The locations of its variables, including those of inlined functions.
    pub(super) variables: Vec<LocatedVariable>,
}

/// The location of a variable within a range of code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LocatedVariable {
    /// The code range.
    pub(super) range: Range<u64>,
    /// Where the variable is in that range.
    pub(super) location: Location,
    /// The variable's type.
    pub(super) of: TypeId,
}

/// Where a variable is. Registers are numbered as in DWARF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Location {
    /// The variable is a pointer whose value is this register plus this offset.
    Value(u16, i64),
    /// The variable is in memory, at this register plus this offset.
    Memory(u16, i64),
}

/// Which units of a file are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Units {
    /// Only C and C++ units, in which a type may be the only sign of a shared variable.
    C,
    /// All units.
    All,
}

/// Reads the typing of the file at `path` from its DWARF entries.
pub(super) fn typing(entries: &Entries<'_>, path: &Path, units: Units) -> Typing {
    let (typer, frames) = (Typer::new(entries), Frames::open(path));
    let mut reading = Reading { entries, typer, frames, fixed: Vec::new(), functions: Vec::new() };
    for unit in entries.unit_starts() {
        if let Some(root) = entries.root(unit).filter(|root| units == Units::All || is_c(root)) {
            reading.unit(&root);
        }
    }
    let Reading { typer, mut fixed, mut functions, .. } = reading;
    fixed.sort_unstable_by_key(|variable| variable.address);
    functions.sort_unstable_by_key(|function: &TypedFunction| function.ranges[0].start);
    functions.dedup_by(|one, other| one.ranges[0].start == other.ranges[0].start);
    Typing { types: typer.finish(), fixed, functions }
}

/// Whether a unit's language is C, C++ or Objective-C.
fn is_c(root: &Entry<'_>) -> bool {
    const LANGUAGES: [DwLang; 12] = [
        gimli::DW_LANG_C89,
        gimli::DW_LANG_C,
        gimli::DW_LANG_C99,
        gimli::DW_LANG_C11,
        gimli::DW_LANG_C17,
        gimli::DW_LANG_C_plus_plus,
        gimli::DW_LANG_C_plus_plus_03,
        gimli::DW_LANG_C_plus_plus_11,
        gimli::DW_LANG_C_plus_plus_14,
        gimli::DW_LANG_C_plus_plus_17,
        gimli::DW_LANG_C_plus_plus_20,
        gimli::DW_LANG_ObjC,
    ];
    matches!(root.value(gimli::DW_AT_language), Some(AttributeValue::Language(language)) if LANGUAGES.contains(&language))
}

struct Reading<'e, 'a> {
    entries: &'e Entries<'a>,
    typer: Typer<'e, 'a>,
    frames: Option<Frames>,
    fixed: Vec<Fixed>,
    functions: Vec<TypedFunction>,
}

/// A function or block whose entries are being read.
struct Scope {
    depth: isize,
    ranges: Vec<Range<u64>>,
    /// The frame base of the enclosing function; `None` if that has no code.
    base: Option<FrameBase>,
}

/// The base from which a function's stack variables are addressed.
#[derive(Clone, Copy)]
enum FrameBase {
    /// The canonical frame address.
    Frame,
    /// The value of a register.
    Register(u16),
    /// Something else.
    Unknown,
}

impl<'a> Reading<'_, 'a> {
    fn unit(&mut self, root: &Entry<'a>) {
        let mut cursor = root.unit.entries();
        let mut scopes = Vec::<Scope>::new();
        while let Ok(Some(found)) = cursor.next_dfs() {
            let depth = found.depth();
            while scopes.last().is_some_and(|scope| scope.depth >= depth) {
                scopes.pop();
            }
            let entry = root.sibling(found.offset());
            match found.tag() {
                gimli::DW_TAG_subprogram => {
                    let (ranges, base) = (entry.ranges(), base(&entry));
                    let base = (!ranges.is_empty()).then_some(base);
                    if base.is_some() {
                        self.functions.push(TypedFunction { ranges: ranges.clone(), variables: Vec::new() });
                    }
                    scopes.push(Scope { depth, ranges, base });
                }
                gimli::DW_TAG_lexical_block | gimli::DW_TAG_inlined_subroutine => {
                    let base = scopes.last().and_then(|scope| scope.base);
                    let own = entry.ranges();
                    let ranges = match scopes.last() {
                        Some(around) if own.is_empty() => around.ranges.clone(),
                        _ => own,
                    };
                    scopes.push(Scope { depth, ranges, base });
                }
                gimli::DW_TAG_variable | gimli::DW_TAG_formal_parameter => self.variable(&entry, scopes.last()),
                _ => {}
            }
        }
    }

    fn variable(&mut self, entry: &Entry<'a>, scope: Option<&Scope>) {
        let Some(location) = entry.value(gimli::DW_AT_location) else { return };
        let Some(of) = self.typer.of_variable(entry) else { return };
        if let Some(address) = self.entries.fixed_address(&entry.unit, &location) {
            self.fixed.push(Fixed { address, size: self.typer.types().size(of), of });
            return;
        }
        let Some((scope, base)) = scope.and_then(|scope| Some((scope, scope.base?))) else { return };
        let mut held = Vec::new();
        for (range, expression) in entry.locations(location) {
            let ranges = range.map_or_else(|| scope.ranges.clone(), |range| vec![range]);
            let Some(place) = place(entry, expression) else { continue };
            held.extend(ranges.into_iter().map(|range| (range, place)));
        }
        let Some(function) = self.functions.last_mut() else { return };
        for (range, place) in held {
            match place {
                Found::At(place @ Location::Memory(..)) => {
                    function.variables.push(LocatedVariable { range, location: place, of });
                }
                Found::At(place) if self.typer.types().pointee(of).is_some() => {
                    function.variables.push(LocatedVariable { range, location: place, of });
                }
                Found::At(_) => {}
                Found::InFrame(distance) => match base {
                    FrameBase::Register(number) => {
                        function.variables.push(LocatedVariable {
                            range,
                            location: Location::Memory(number, distance),
                            of,
                        });
                    }
                    FrameBase::Frame => {
                        let rows = self.frames.as_ref().map_or_default(|frames| frames.within(&range));
                        let at = |(range, register, above): (_, _, i64)| LocatedVariable {
                            range,
                            location: Location::Memory(register, above.wrapping_add(distance)),
                            of,
                        };
                        function.variables.extend(rows.into_iter().map(at));
                    }
                    FrameBase::Unknown => {}
                },
            }
        }
    }
}

/// A function's `DW_AT_frame_base`.
fn base(function: &Entry<'_>) -> FrameBase {
    let expression = function.value(gimli::DW_AT_frame_base).and_then(|value| value.exprloc_value());
    let first = expression.and_then(|expression| expression.operations(function.unit.encoding()).next().ok()?);
    match first {
        Some(Operation::CallFrameCFA) => FrameBase::Frame,
        Some(Operation::Register { register }) => FrameBase::Register(register.0),
        _ => FrameBase::Unknown,
    }
}

#[derive(Clone, Copy)]
enum Found {
    At(Location),
    /// At this offset from the frame base.
    InFrame(i64),
}

/// Decodes a simple location expression; `None` for any other.
fn place<'a>(entry: &Entry<'a>, expression: Expression<Slice<'a>>) -> Option<Found> {
    let mut operations = expression.operations(entry.unit.encoding());
    let (first, second) = (operations.next().ok()??, operations.next().ok()?);
    Some(match (first, second) {
        (Operation::Register { register }, None) => Found::At(Location::Value(register.0, 0)),
        (Operation::RegisterOffset { register, offset, .. }, None) => Found::At(Location::Memory(register.0, offset)),
        (Operation::RegisterOffset { register, offset, .. }, Some(Operation::StackValue)) => {
            operations.next().ok()?.is_none().then_some(Found::At(Location::Value(register.0, offset)))?
        }
        (Operation::FrameOffset { offset }, None) => Found::InFrame(offset),
        _ => return None,
    })
}
