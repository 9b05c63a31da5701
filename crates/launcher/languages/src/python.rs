//! Python's frames among the native ones, the locks of `threading`, and the interpreter lock.

mod frames;
mod interpreter;
mod layout;
mod lines;
mod objects;
mod raised;
mod runners;
mod waits;

use crate::process::{NativeThread, Process, exported};
use crate::{LogicalThread, Unreadable};
pub use interpreter::{Interpreter, Landmarks};
use layout::Layout;
use object::SymbolKind::Data;
use objects::Objects;
use relive_debuginfo::names::Frame;
use relive_debuginfo::stacks::RawModule;
pub use runners::FailedTest;
use std::ops::Range;
use std::path::Path;

const THREADS_MAX: usize = 1 << 14;
const FRAMES_MAX: usize = 256;
/// The owner of a frame that only marks where native code has called the interpreter.
const OWNED_BY_NATIVE_CODE: u64 = 3;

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

pub(crate) fn is_interpreter(path: &Path) -> bool {
    exported(path, Data, "PyBaseObject_Type").is_some() && exported(path, Data, "PyCode_Type").is_some()
}

/// Whether `file` is a part of the standard library.
pub(crate) fn is_standard(file: &str) -> bool {
    file.starts_with("<frozen ") || file.contains("/python3.") && file.contains("/lib") && !file.contains("-packages/")
}

impl Runtime {
    pub(crate) fn find(process: &Process<'_>, module: &RawModule) -> Result<Self, Unreadable> {
        let placed = |name| {
            let range = exported(module.file.as_ref(), Data, name)?;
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

    fn objects<'a>(&'a self, process: &'a Process<'a>) -> Objects<'a> {
        Objects { process, layout: &self.layout, minor: self.minor }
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
            frames.extend(self.objects(process).frame(frame));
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
        let calls = self.state_of(process, thread).map_or_default(|state| self.calls(process, state));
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
        self.objects(process).frame(frame).filter(|frame| !frame.is_standard)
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
