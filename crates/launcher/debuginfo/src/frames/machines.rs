//! Recognises the frames of an interpreter or a virtual machine, which mean nothing to the author of a script.

use crate::code::is_system_library;
use crate::names::{Frame, elf};
use crate::stacks::RawModule;
use object::{Object, ObjectSymbol};
use std::path::Path;

/// What Java, Python, Node.js, Ruby and Perl export to their hosts and extensions.
const EXPORTS: [&str; 5] = ["JNI_CreateJavaVM", "Py_Initialize", "node_module_register", "ruby_init", "perl_alloc"];

/// The modules of a process that interpret its program.
#[derive(Debug)]
pub struct VirtualMachine {
    modules: Vec<String>,
}

fn is_machine(module: &Path) -> bool {
    let has_export = |file: &elf::Elf<'_>| {
        file.dynamic_symbols().any(|it| it.is_definition() && it.name().is_ok_and(|name| EXPORTS.contains(&name)))
    };
    elf::with_elf(module, has_export) == Some(true)
}

fn has_source(frame: &Frame) -> bool {
    frame.file.as_ref().is_some_and(|file| Path::new(file).is_file())
}

impl VirtualMachine {
    /// Whether `frame` is in a virtual machine whose source is not at hand.
    pub fn has(frame: &Frame) -> bool {
        !has_source(frame) && frame.module.as_ref().is_some_and(|module| is_machine(module.as_ref()))
    }

    /// `None` if the process with these `modules` has only native code.
    pub fn find(modules: &[RawModule]) -> Option<Self> {
        let found = modules.iter().filter(|module| is_machine(module.file.as_ref()));
        let modules: Vec<String> = found.map(|module| module.path().to_owned()).collect();
        (!modules.is_empty()).then_some(Self { modules })
    }

    /// The part of `stack` that is outside the machine. Code whose source is at hand always stays, because a program may
    /// have the machine linked in.
    pub fn outside(&self, stack: &[Frame]) -> Vec<Frame> {
        let is_inside = |module: &str| {
            self.modules.iter().any(|it| it == module) || is_system_library(module) || module.contains("/lib-dynload/")
        };
        let count = stack.iter().take_while(|frame| !frame.module.as_deref().is_none_or(is_inside)).count();
        let (extension, rest) = stack.split_at(count);
        extension.iter().chain(rest.iter().filter(|frame| has_source(frame))).cloned().collect()
    }
}
