//! What the state of the interpreter says about exceptions, and at which functions that state is worth a look.

use super::objects::{IS_EXCEPTION, Objects};
use super::runners::{self, Active, FailedTest};
use super::{FRAMES_MAX, Runtime};
use crate::exceptions::{Exception, Fate};
use crate::process::{NativeThread, Process};

/// In a thread state, the list of the exceptions that it handles lies this far before its id.
const HANDLED_BEFORE_ID: u64 = 32;
const HANDLED_NEXT: u64 = 8;
/// In a `PyMethodDef`.
const METHOD_CODE: u64 = 8;
/// In a type, after the header.
const TYPE_INITIALISER: u64 = 280;

/// Python's interpreter at one moment, seen from one thread. It has its modules until it is finalised.
pub struct Interpreter<'a> {
    runtime: &'a Runtime,
    objects: Objects<'a>,
    state: Option<u64>,
}

/// The addresses of native functions. They come from Python's objects, so they need no symbols, and are never inlined.
#[derive(Clone, Debug)]
pub struct Landmarks {
    /// `sys.exit`.
    pub exit: Option<u64>,
    /// `SystemExit.__init__`.
    pub exit_exception: Option<u64>,
    /// Those at which [`Interpreter::failure`] may find one.
    pub inquiries: Vec<u64>,
}

impl<'a> Interpreter<'a> {
    pub(crate) fn new(runtime: &'a Runtime, process: &'a Process<'a>, thread: &NativeThread) -> Self {
        Self { runtime, objects: runtime.objects(process), state: runtime.state_of(process, thread) }
    }

    /// If finalising has begun, the address of the word that was written then.
    pub fn finalising_mark(&self) -> Option<u64> {
        let address = self.runtime.state.start.checked_add(self.runtime.layout.finalising)?;
        self.objects.process.pointer(address, 0).and(Some(address))
    }

    fn of_sys(&self, name: &str) -> Option<u64> {
        let Objects { process, layout, .. } = self.objects;
        let interpreter = process.pointer(self.runtime.state.start, layout.interpreters)?;
        self.objects.lookup(process.pointer(interpreter, layout.sys)?, name)
    }

    fn module(&self, name: &str) -> Option<u64> {
        self.objects.lookup(self.of_sys("modules")?, name)
    }

    /// The functions to halt at.
    pub fn landmarks(&self) -> Landmarks {
        let objects = self.objects;
        let native = |name| {
            let function = self.of_sys(name).filter(|&it| objects.is_instance(it, "builtin_function_or_method"))?;
            objects.process.pointer(objects.field(function, 0)?, METHOD_CODE)
        };
        let class = self.module("builtins").and_then(|module| objects.attribute(module, "SystemExit"));
        Landmarks {
            exit: native("exit"),
            exit_exception: class.and_then(|class| objects.field(class, TYPE_INITIALISER)),
            inquiries: ["exc_info", "exception"].into_iter().filter_map(native).collect(),
        }
    }

    fn stack(&self) -> impl Iterator<Item = Active> {
        let process = self.objects.process;
        let all = self.state.into_iter().flat_map(move |state| self.runtime.frames(process, state));
        let real = all.filter(move |&address| !self.runtime.is_marker(process, address));
        real.filter_map(|address| Some(Active { address, frame: self.objects.frame(address)? }))
    }

    /// Whether the thread is inside a test.
    pub fn runs_test(&self) -> bool {
        self.stack().any(|frame| frame.runs_test())
    }

    /// Whether a runner of tests or of worker processes has been imported.
    pub fn has_runner(&self) -> bool {
        runners::MODULES.into_iter().any(|name| self.module(name).is_some())
    }

    /// The exception that has ended the main program.
    pub fn uncaught(&self) -> Option<Exception> {
        // Test runners, consoles and toolkits also keep exceptions there that they have caught.
        let last = self.of_sys("last_value").filter(|&it| self.objects.has_flag(it, IS_EXCEPTION))?;
        if self.objects.has_escaped(last) { self.objects.exception(last, Fate::Uncaught) } else { None }
    }

    fn handled_object(&self) -> Option<u64> {
        let Objects { process, layout, .. } = self.objects;
        let first = process.pointer(self.state?, layout.thread_id.checked_sub(HANDLED_BEFORE_ID)?);
        let items = std::iter::successors(first, |&item| process.pointer(item, HANDLED_NEXT)).take(FRAMES_MAX);
        items.filter_map(|item| process.pointer(item, 0)).find(|&it| self.objects.has_flag(it, IS_EXCEPTION))
    }

    /// The exception in whose handler the thread is.
    pub fn handled(&self) -> Option<Exception> {
        self.objects.exception(self.handled_object()?, Fate::HandledAtExit)
    }

    /// The tests that pytest has counted as failed.
    pub fn failed_tests(&self) -> Vec<FailedTest> {
        let class = |(module, name)| self.objects.attribute(self.module(module)?, name);
        self.objects.failed_tests(&runners::REPORTS.into_iter().filter_map(class).collect::<Vec<_>>())
    }

    /// At one of [`Landmarks::inquiries`]: the exception that has just ended a test, the thread or the worker process.
    /// `failed` is from the end of the run.
    pub fn failure(&self, failed: &[FailedTest]) -> Option<Exception> {
        self.objects.failure(self.handled_object()?, self.stack(), failed)
    }
}
