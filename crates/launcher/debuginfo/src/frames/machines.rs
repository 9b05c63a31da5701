//! Recognises the frames of an interpreter or a virtual machine, which mean nothing to the author of a script.

use crate::code::is_system_library;
use crate::names::{Frame, elf};
use crate::stacks::RawModule;
use object::{Object, ObjectSymbol};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// What each machine exports to its hosts and extensions, and its language.
const EXPORTS: [(&str, &str); 7] = [
    ("JNI_CreateJavaVM", "Java"),
    ("Py_Initialize", "Python"),
    ("node_module_register", "JavaScript"),
    ("ruby_init", "Ruby"),
    ("perl_alloc", "Perl"),
    ("enif_alloc", "Erlang"),
    ("coreclr_initialize", ".NET"),
];

/// The modules of a process that interpret its program.
#[derive(Debug)]
pub struct VirtualMachine {
    modules: Vec<String>,
}

fn exported_language(module: &Path) -> Option<&'static str> {
    elf::with_elf(module, |file| {
        let mut names = file.dynamic_symbols().filter(ObjectSymbol::is_definition).filter_map(|it| it.name().ok());
        names.find_map(|name| EXPORTS.iter().find(|(export, _)| *export == name)).map(|&(_, language)| language)
    })?
}

fn is_machine(module: &Path) -> bool {
    VirtualMachine::language_of(module).is_some()
}

fn has_source(frame: &Frame) -> bool {
    frame.file.as_ref().is_some_and(|file| Path::new(file).is_file())
}

impl VirtualMachine {
    /// The language that the file `module` runs, if it is a virtual machine.
    pub fn language_of(module: &Path) -> Option<&'static str> {
        /// By the device, the inode and the time of the last change. Each name in a file takes a system call to read.
        static KNOWN: Mutex<BTreeMap<[i64; 4], Option<&str>>> = Mutex::new(BTreeMap::new());
        let it = module.metadata().ok()?;
        let version = [it.dev().cast_signed(), it.ino().cast_signed(), it.ctime(), it.ctime_nsec()];
        *KNOWN
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(version)
            .or_insert_with(|| exported_language(module))
    }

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
