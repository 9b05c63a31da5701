//! Python's frames among the native ones, the locks of `threading`, and the interpreter lock.

mod layout;
mod lines;
mod waits;

use crate::process::{NativeThread, Process};
use crate::{LogicalThread, Unreadable};
use layout::Layout;
use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSymbol, ReadCache};
use relive_debuginfo::names::Frame;
use relive_debuginfo::stacks::RawModule;
use std::fs::File;
use std::ops::Range;
use std::path::Path;

const THREADS_MAX: usize = 1 << 14;
const FRAMES_MAX: usize = 256;
const TEXT_MAX: u64 = 4096;
const TABLE_BYTES_MAX: u64 = 1 << 20;
/// The owner of a frame that only marks where native code has called the interpreter.
const OWNED_BY_NATIVE_CODE: u64 = 3;
/// Offsets in a `str` or `bytes`.
const LENGTH: u64 = 16;
const STATE: u64 = 32;
const BYTES: u64 = 32;

#[derive(Debug)]
pub(crate) struct Runtime {
    minor: u64,
    layout: Layout,
    /// The addresses of `_PyRuntime`.
    state: Range<u64>,
    /// The path of the interpreter's program or library.
    module: String,
}

/// The frames that one call of the interpreter from native code has now.
struct Call {
    /// An address in the native frame of that call.
    anchor: u64,
    frames: Vec<Frame>,
}

fn exported(path: &Path, name: &str) -> Option<Range<u64>> {
    let contents = ReadCache::new(File::open(path).ok()?);
    let file = ElfFile64::<LittleEndian, _>::parse(&contents).ok()?;
    // Only data is wanted, and reading a name takes system calls.
    let mut data = file.dynamic_symbols().filter(|it| it.is_definition() && it.kind() == object::SymbolKind::Data);
    data.find(|it| it.name() == Ok(name)).map(|it| it.address()..it.address().saturating_add(it.size()))
}

pub(crate) fn is_interpreter(path: &Path) -> bool {
    exported(path, "PyBaseObject_Type").is_some() && exported(path, "PyCode_Type").is_some()
}

/// Whether `file` is a part of the standard library.
pub(crate) fn is_standard(file: &str) -> bool {
    file.starts_with("<frozen ") || file.contains("/python3.") && file.contains("/lib") && !file.contains("-packages/")
}

impl Runtime {
    pub(crate) fn find(process: &Process<'_>, module: &RawModule) -> Result<Self, Unreadable> {
        let placed = |name| {
            let range = exported(module.file.as_ref(), name)?;
            Some(range.start.wrapping_add(module.bias)..range.end.wrapping_add(module.bias))
        };
        let version = placed("Py_Version").and_then(|range| process.word(range.start, 0));
        let Some((version, state)) = version.zip(placed("_PyRuntime")) else {
            return Err(Unreadable::Version("Python before 3.11".to_owned()));
        };
        let minor = version >> 16 & 0xff;
        let unknown = || Unreadable::Version(format!("this build of Python {}.{minor}", version >> 24));
        let layout = Layout::of(process, minor, state.start).ok_or_else(unknown)?;
        Ok(Self { minor, layout, state, module: module.path().to_owned() })
    }

    /// The thread states of the newest interpreter, which is nearly always the only one.
    fn states(&self, process: &Process<'_>) -> impl Iterator<Item = u64> {
        let interpreter = process.pointer(self.state.start, self.layout.interpreters);
        let first = interpreter.and_then(|interpreter| process.pointer(interpreter, self.layout.threads));
        std::iter::successors(first, |&state| process.pointer(state, self.layout.next_thread)).take(THREADS_MAX)
    }

    /// A `pthread_t` is the thread pointer. The state of a new thread has its creator's at first, and is newer.
    fn state_of(&self, process: &Process<'_>, thread: &NativeThread) -> Option<u64> {
        self.states(process).filter(|&it| process.word(it, self.layout.thread_id) == Some(thread.fs_base)).last()
    }

    fn text(&self, process: &Process<'_>, string: u64) -> Option<String> {
        let state = process.number(string, STATE, 1)?;
        let width = state >> 2 & 7;
        let is_ascii = state >> 6 & 1 != 0;
        let header = match (self.minor, is_ascii) {
            (11, true) => 48,
            (11, false) => 72,
            (_, true) => 40,
            (_, false) => 56,
        };
        if ![1, 2, 4].contains(&width) {
            return None;
        }
        let bytes = process.bytes(string.checked_add(header)?, process.word(string, LENGTH)?.min(TEXT_MAX) * width);
        let letter = |unit: &[u8]| char::from_u32(unit.iter().rfold(0, |code, &byte| code << 8 | u32::from(byte)));
        Some(bytes.chunks(width as usize).map(|unit| letter(unit).unwrap_or(char::REPLACEMENT_CHARACTER)).collect())
    }

    fn frame(&self, process: &Process<'_>, frame: u64) -> Option<Frame> {
        let layout = &self.layout;
        // Since 3.14 the lowest bits are flags.
        let code = process.pointer(frame, layout.code)? & !7;
        let file = self.text(process, process.pointer(code, layout.file)?)?;
        let table = process.pointer(code, layout.lines)?;
        let table = process.bytes(table.checked_add(BYTES)?, process.word(table, LENGTH)?.min(TABLE_BYTES_MAX));
        let first_line = process.number(code, layout.first_line, 4)? as u32;
        let bytecode = process.word(frame, layout.instruction)?;
        let index = bytecode.saturating_sub(code.checked_add(layout.bytecode)?) / 2;
        Some(Frame {
            function: self.text(process, process.pointer(code, layout.name)?),
            line: lines::line_of(&table, first_line, index).filter(|&line| line > 0).or(Some(first_line)),
            declared: Some(first_line),
            offset: bytecode,
            is_standard: is_standard(&file),
            file: Some(file),
            ..Frame::default()
        })
    }

    /// The addresses of the frames of a thread state, innermost first.
    fn frames(&self, process: &Process<'_>, state: u64) -> impl Iterator<Item = u64> {
        let head = process.pointer(state, self.layout.frame);
        let first = match self.minor {
            11 => head.and_then(|native| process.pointer(native, 8)),
            12 => head.and_then(|native| process.pointer(native, 0)),
            _ => head,
        };
        std::iter::successors(first, |&frame| process.pointer(frame, self.layout.previous)).take(FRAMES_MAX)
    }

    fn is_marker(&self, process: &Process<'_>, frame: u64) -> bool {
        self.minor > 11 && process.number(frame, self.layout.entry_mark, 1) >= Some(OWNED_BY_NATIVE_CODE)
    }

    fn calls(&self, process: &Process<'_>, state: u64) -> Vec<Call> {
        let mut calls = Vec::new();
        let mut frames = Vec::new();
        // 3.11 has no markers, but a list of records on the native stack.
        let mut record = process.word(state, self.layout.frame).unwrap_or(0);
        for frame in self.frames(process, state) {
            if self.is_marker(process, frame) {
                calls.push(Call { anchor: frame, frames: std::mem::take(&mut frames) });
                continue;
            }
            frames.extend(self.frame(process, frame));
            if self.minor == 11 && process.number(frame, self.layout.entry_mark, 1) == Some(1) {
                calls.push(Call { anchor: record, frames: std::mem::take(&mut frames) });
                record = process.word(record, 16).unwrap_or(0);
            }
        }
        calls.push(Call { anchor: u64::MAX, frames });
        calls
    }

    pub(crate) fn running_on(&self, process: &Process<'_>, thread: &NativeThread) -> LogicalThread {
        let native = process.unwind(thread.registers, u64::MAX);
        let calls = self.state_of(process, thread).map(|state| self.calls(process, state)).unwrap_or_default();
        let mut calls = calls.into_iter().peekable();
        let mut stack = Vec::new();
        for (index, mut frame) in process.image.frames(&native) {
            let top = native.slots.get(index).copied().unwrap_or(0);
            while let Some(call) = calls.next_if(|call| call.anchor < top) {
                stack.extend(call.frames);
            }
            let module = frame.module.as_deref().unwrap_or_default();
            frame.is_standard |=
                module == self.module || module.contains("/lib-dynload/") || module.contains("/libffi.");
            // What lies beyond Python's outermost frame has only started the interpreter.
            frame.is_standard |=
                !stack.is_empty() && calls.peek().is_some_and(|it| it.frames.is_empty()) && module.contains("python");
            stack.push(frame);
        }
        stack.extend(calls.flat_map(|call| call.frames));
        LogicalThread { name: thread.name.clone(), native: Some(thread.name.clone()), stack, ..Default::default() }
    }

    /// The innermost frame of `thread`, unless it belongs to the standard library.
    pub(crate) fn users_frame(&self, process: &Process<'_>, thread: &NativeThread) -> Option<Frame> {
        let frame = self.frames(process, self.state_of(process, thread)?).find(|&it| !self.is_marker(process, it))?;
        self.frame(process, frame).filter(|frame| !frame.is_standard)
    }

    pub(crate) fn threads(&self, process: &Process<'_>) -> Vec<LogicalThread> {
        let describe = |thread: &NativeThread| {
            let mut logical = self.running_on(process, thread);
            logical.wait = self.wait(process, thread, &logical.stack);
            logical
        };
        let mut all: Vec<LogicalThread> = process.threads.iter().map(describe).collect();
        let mut files = all.iter().flat_map(|thread| &thread.stack).filter_map(|frame| frame.file.as_deref());
        if files.any(|file| is_standard(file) && file.contains("/asyncio/")) {
            all.push(LogicalThread::unread_tasks("relive does not read the tasks of asyncio"));
        }
        all
    }
}
