//! A frame of a stack, and the frames that the tables of a file give for one address.

use super::elf::Image;
use gimli::{ReaderOffset, UnitOffset};
use std::borrow::Cow;

/// One frame of a stack; an inlined function has one of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frame {
    /// The function's name, demangled.
    pub function: Option<String>,
    /// The source file.
    pub file: Option<String>,
    /// The line in it.
    pub line: Option<u32>,
    /// The column.
    pub column: Option<u32>,
    /// The line at which the function is declared.
    pub declared: Option<u32>,
    /// The module's path; `None` if no module holds the address.
    pub module: Option<String>,
    /// The file address, as `addr2line` takes it: for a call, the return address minus one. If there is no module, the
    /// address in the process.
    pub offset: u64,
    /// The byte offset from the start of the function, if a symbol table has the function.
    pub function_offset: Option<u64>,
    /// Whether the function is inlined into the next frame's function.
    pub inlined: bool,
    /// Whether the function belongs to the runtime or the standard library of Go, Python or Java.
    pub is_standard: bool,
}

/// Whether to look up the line on which each frame's function is declared.
#[derive(Clone, Copy)]
pub(super) enum Declarations {
    Read,
    Skip,
}

/// Expands `base` into frames with source lines and inlined functions from the debug information.
pub(super) fn from_dwarf(image: &Image, base: &Frame, declarations: Declarations) -> Vec<Frame> {
    let mut frames: Vec<Frame> = Vec::new();
    let Some(mut found) = image.loader.as_ref().and_then(|loader| loader.find_frames(base.offset).ok()) else {
        return frames;
    };
    let entries = match declarations {
        Declarations::Read => image.debug.as_ref().map(|debug| (debug.entries(), debug.unit_of(base.offset))),
        Declarations::Skip => None,
    };
    while let Ok(Some(frame)) = found.next() {
        let function = frame.function.and_then(|name| name.demangle().ok().map(Cow::into_owned));
        let declared = entries.as_ref().and_then(|(entries, unit)| {
            let offset = UnitOffset(frame.dw_die_offset?.0.into_u64() as usize);
            let entry = entries.at((*unit)?, offset)?;
            let (_, line) = entries.inherited(&entry, gimli::DW_AT_decl_line)?;
            u32::try_from(line.udata_value()?).ok()
        });
        let place = frame.location.as_ref();
        if let Some(outer) = frames.last_mut() {
            outer.inlined = true;
        }
        frames.push(Frame {
            function,
            declared,
            file: place.and_then(|place| place.file).map(str::to_owned),
            line: place.and_then(|place| place.line).filter(|&line| line > 0),
            column: place.and_then(|place| place.column).filter(|&column| column > 0),
            ..base.clone()
        });
    }
    frames
}

/// The same from the tables of a Go program.
pub(super) fn from_go_tables(image: &Image, base: &Frame) -> Vec<Frame> {
    let positions = image.go.as_ref().map_or_default(|tables| tables.positions(base.offset));
    let count = positions.len();
    let frame = |(index, position): (usize, crate::go::Position)| Frame {
        function: Some(position.function),
        file: Some(position.file),
        line: Some(position.line).filter(|&line| line > 0),
        inlined: index + 1 < count,
        is_standard: position.is_standard,
        ..base.clone()
    };
    positions.into_iter().enumerate().map(frame).collect()
}
