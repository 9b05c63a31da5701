//! Finds the instructions at which a source line begins and at which a function is entered or left, for `relive log`.
//! Each such *site* has the expressions of the values that are wanted there.

mod calls;
mod flow;
mod function;
mod lines;
mod stripped_go;

use super::lookup::LookupError;
use super::values::Expression;
use super::{Frame, Module, Symbols, current_path};
use crate::code::CodeFile;
use crate::frames;
pub use calls::{Callee, Export};
pub use lines::SourceFile;

/// An instruction at which a row is logged.
#[derive(Clone, Debug)]
pub struct Site {
    /// Its address in the process.
    pub address: u64,
    /// Orders the sites of one instruction.
    pub view: u64,
    /// Another site, which the same execution of the line passes next.
    pub repeats_at: Option<u64>,
    /// Its function and line.
    pub place: Frame,
    /// The name of each value, and how to read it.
    pub values: Vec<(String, Result<Expression, LookupError>)>,
}

/// Keeps those of `found` that are nearest to the user: the own code, or else the dependencies, or else the system's.
fn keep_nearest<T>(found: &mut Vec<T>, place: impl Fn(&T) -> &Frame) {
    let distance = |it: &T| (frames::is_system(place(it)), frames::is_dependency(place(it)));
    let least = found.iter().map(distance).min();
    found.retain(|it| Some(distance(it)) == least);
}

impl Symbols {
    /// The modules whose debug information is searched for a name. That of libc is large, and a replay does not run
    /// all of libc's code.
    pub(super) fn own_modules(&self) -> impl Iterator<Item = &Module> {
        self.modules.iter().filter(|module| !module.is_of_system() && !module.is_runtime())
    }

    fn code_file(&self, module: &Module) -> Option<CodeFile> {
        CodeFile::open(current_path(&module.raw.file, &self.relocated))
    }
}
