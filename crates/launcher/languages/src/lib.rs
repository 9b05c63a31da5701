//! The interface to language runtimes: at any moment of a replay, the *logical threads* of a process, which are the
//! threads, goroutines or tasks that its source code speaks of.
//!
//! This crate only reads the memory and the registers that its caller gives it as a [`Process`]. That memory may be in
//! any state, so every list has a limit, and what is cut off or makes no sense is reported as unknown.
//! `docs/internals/languages.md` describes the design.
#![forbid(unsafe_code)]

pub mod exceptions;
mod go;
mod java;
mod javascript;
mod ownership;
mod process;
mod python;
mod rust;
mod thread;

pub use java::LIBRARY as JAVA_LIBRARY;
pub use ownership::settle_claims;
pub use process::{Halted, Image, NativeThread, Process, Region};
pub use python::{FailedTest, Interpreter, Landmarks};
use relive_debuginfo::names::base_name;
use relive_debuginfo::stacks::RawModule;
use std::path::Path;
pub use thread::{Claim, Holder, Lock, LockState, LockWord, LogicalThread, Role, Wait};

/// A language whose runtime has logical threads or frames of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Language {
    /// Go, since 1.19.
    Go,
    /// Java on `HotSpot`.
    Java,
    /// `CPython`, since 3.11.
    Python,
    /// JavaScript on Node.js.
    JavaScript,
    /// Rust's standard library, and tokio.
    Rust,
}

/// Why the logical threads of a process are unknown. It reads as a whole sentence.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Unreadable {
    /// The runtime is too old, too new, or built in an unusual way.
    #[error("relive does not know the runtime of {0}, so it shows only native threads and frames")]
    Version(String),
    /// The language's own tool is missing or has failed.
    #[error("the Java threads are unknown: {0}")]
    Tool(String),
}

impl Language {
    /// Whether a virtual machine runs its programs, so that their lines and variables are not those of the machine code.
    pub fn is_interpreted(self) -> bool {
        matches!(self, Self::Java | Self::Python | Self::JavaScript)
    }

    /// The module with a language's runtime. Of several, the one that calls the others counts.
    pub fn of_modules(modules: &[RawModule]) -> Option<(Self, &RawModule)> {
        let own = modules.iter().filter(|it| !relive_debuginfo::runtime_file::is_runtime(it.file.as_ref()));
        // V8 maps a part of its code a second time.
        let all = own.filter_map(|module| Some((Self::of(module)?, module)));
        all.min_by_key(|(language, module)| (*language, module.is_located_part))
    }

    fn of(module: &RawModule) -> Option<Self> {
        let name = base_name(module.path());
        let file = Path::new(&module.file);
        if name == java::LIBRARY {
            Some(Self::Java)
        } else if relive_debuginfo::go::is_go(file) {
            Some(Self::Go)
        } else if python::is_interpreter(file) {
            Some(Self::Python)
        } else if javascript::is_node(file) {
            Some(Self::JavaScript)
        } else {
            relive_debuginfo::code::has_rust(file).then_some(Self::Rust)
        }
    }
}

/// The runtime of one process. It stays valid when the process moves to another moment.
#[derive(Debug)]
pub struct Runtime(Reader);

#[derive(Debug)]
enum Reader {
    Go(Box<go::Runtime>),
    Java(java::Runtime),
    Python(Box<python::Runtime>),
    JavaScript(javascript::Runtime),
    Rust,
}

impl Runtime {
    /// Finds the runtime of `process`, which must have started up.
    ///
    /// # Errors
    /// [`Unreadable`] if there is one that relive does not know.
    pub fn find(process: &Process<'_>) -> Result<Option<Self>, Unreadable> {
        let Some((language, module)) = process.image.runtime_module() else { return Ok(None) };
        Ok(Some(Self(match language {
            Language::Go => Reader::Go(Box::new(go::Runtime::find(process, module)?)),
            Language::Java => Reader::Java(java::Runtime::of(module)),
            Language::Python => Reader::Python(Box::new(python::Runtime::find(process, module)?)),
            Language::JavaScript => Reader::JavaScript(javascript::Runtime::find(process, module)?),
            Language::Rust => Reader::Rust,
        })))
    }

    /// Its language.
    pub fn language(&self) -> Language {
        match self.0 {
            Reader::Go(_) => Language::Go,
            Reader::Java(_) => Language::Java,
            Reader::Python(_) => Language::Python,
            Reader::JavaScript(_) => Language::JavaScript,
            Reader::Rust => Language::Rust,
        }
    }

    /// The functions at whose last call a failing process still has the threads and tasks that its exit destroys.
    pub fn shutdown_functions(&self, process: &Process<'_>) -> Vec<u64> {
        let names: &[&str] = match self.0 {
            Reader::Python(_) => &["Py_FinalizeEx", "Py_Exit"],
            Reader::Rust => &["std::panicking::panic_with_hook", "std::panicking::rust_panic_with_hook"],
            Reader::Go(_) | Reader::Java(_) | Reader::JavaScript(_) => &[],
        };
        let Some((_, module)) = process.image.runtime_module() else { return Vec::new() };
        names.iter().flat_map(|name| process.image.symbols.instances(module.start, name)).collect()
    }

    /// Where a goroutine has its number. Reading only that is much cheaper than [`Self::running_on`].
    pub fn goroutine_id_offset(&self) -> Option<u64> {
        let Reader::Go(go) = &self.0 else { return None };
        Some(go.id_offset())
    }

    /// All logical threads. The holder of a lock is known only where the runtime keeps it.
    ///
    /// # Errors
    /// [`Unreadable`] if the language's tool fails.
    pub fn threads(&self, process: &Process<'_>) -> Result<Vec<LogicalThread>, Unreadable> {
        Ok(match &self.0 {
            Reader::Go(go) => go.threads(process),
            Reader::Java(java) => java.threads(process)?,
            Reader::Python(python) => python.threads(process),
            // An addon may be written in Rust.
            Reader::JavaScript(_) | Reader::Rust => rust::threads(process),
        })
    }

    /// The logical thread that runs on `thread`, with its stack. For Java that would take seconds, so it is the native one.
    pub fn running_on(&self, process: &Process<'_>, thread: &NativeThread) -> LogicalThread {
        let found = match &self.0 {
            Reader::Go(go) => go.running_on(process, thread),
            Reader::Python(python) => Some(python.running_on(process, thread)),
            Reader::JavaScript(node) => Some(node.running_on(process, thread)),
            Reader::Java(_) | Reader::Rust => None,
        };
        found.unwrap_or_else(|| process.native(thread))
    }

    /// Python's interpreter as `thread` sees it. `None` for another language.
    pub fn interpreter<'a>(&'a self, process: &'a Process<'a>, thread: &NativeThread) -> Option<Interpreter<'a>> {
        let Reader::Python(python) = &self.0 else { return None };
        Some(Interpreter::new(python, process, thread))
    }

    /// The file and the line that the interpreter executes on `thread`, if that is the user's own code. This is cheap
    /// enough to call every few instructions.
    pub fn interpreted_line(
        &self,
        process: &Process<'_>,
        thread: &NativeThread,
    ) -> Option<relive_debuginfo::names::Frame> {
        let Reader::Python(python) = &self.0 else { return None };
        python.users_frame(process, thread)
    }
}
