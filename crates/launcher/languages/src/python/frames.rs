//! Reads one of the interpreter's frames: its function, its line and its variables.

use super::objects::Objects;
use super::{is_standard, lines};
use relive_debuginfo::names::Frame;

/// Since 3.14 the lowest bits of a reference in a frame are flags.
const ADDRESS: u64 = !7;

impl Objects<'_> {
    pub(super) fn code(&self, frame: u64) -> Option<u64> {
        Some(self.process.pointer(frame, self.layout.code)? & ADDRESS)
    }

    /// The start of the bytecode that `frame` executes.
    fn bytecode(&self, frame: u64, code: u64) -> Option<u64> {
        let Some(copies) = self.layout.copies else { return code.checked_add(self.layout.bytecode) };
        let index = self.process.number(frame, copies.index, 4)?;
        // The array begins with its length.
        self.process.pointer(self.process.pointer(code, copies.array)?, 8 + 8 * index)
    }

    /// Where `frame` is now.
    pub(super) fn frame(&self, frame: u64) -> Option<Frame> {
        let code = self.code(frame)?;
        self.place(code, self.process.word(frame, self.layout.instruction)?.saturating_sub(self.bytecode(frame, code)?))
    }

    /// The instruction that lies `offset` bytes into `code`.
    pub(super) fn place(&self, code: u64, offset: u64) -> Option<Frame> {
        let Self { process, layout, .. } = self;
        let file = self.known_text(process.pointer(code, layout.file)?)?;
        let table = self.bytes(process.pointer(code, layout.lines)?)?;
        let first_line = process.number(code, layout.first_line, 4)? as u32;
        Some(Frame {
            function: self.known_text(process.pointer(code, layout.name)?),
            line: lines::line_of(&table, first_line, offset / 2).filter(|&line| line > 0).or(Some(first_line)),
            declared: Some(first_line),
            offset: code.checked_add(layout.bytecode)?.checked_add(offset)?,
            is_standard: is_standard(&file),
            file: Some(file),
            ..Frame::default()
        })
    }

    /// The value of a variable of `frame`.
    pub(super) fn local(&self, frame: u64, name: &str) -> Option<u64> {
        let names = self.items(self.process.pointer(self.code(frame)?, self.layout.local_names)?)?;
        let index = names.iter().position(|&it| self.is_text(it, name))?;
        let value = self.process.pointer(frame.checked_add(self.layout.locals)?, 8 * index as u64)? & ADDRESS;
        if self.is_instance(value, "cell") { self.field(value, 0) } else { Some(value) }
    }
}
