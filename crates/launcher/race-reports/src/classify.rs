//! Classifies an instruction's memory access as plain, relaxed, ordering or undecided.
//!
//! The instruction itself is asked first, then the debug information, and the [source](relive_sources) only for what
//! those leave open. Each binary, compilation unit and source file is read once, and each answer is cached.

mod loads;
mod moves;
mod traits;

pub use loads::LoadUse;

use crate::Options;
use iced_x86::{Instruction, InstructionInfoFactory, OpAccess, OpKind};
use relive_debuginfo::code::{CodeFile, is_locked, is_of_system, is_system_library};
use relive_debuginfo::frames::plain;
use relive_debuginfo::names::{Frame, Language, SourceUnit, Symbols, base_name, current_path, is_atomic_operation};
use relive_debuginfo::stacks::RawModule;
use relive_sources::{Binary, Lacking, Moves, Unusable, is_library};
use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;

/// The library that implements the atomic operations for which there is no instruction.
const ATOMIC_LIBRARY: &str = "libatomic.so";

/// What an instruction's memory access means in the program.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Class {
    /// It is not atomic.
    #[default]
    Plain,
    /// It is atomic and orders nothing.
    Relaxed,
    /// It is atomic and must be taken to order other accesses: its order is stronger than relaxed or is not spelled out
    /// in the call, or its compilation unit uses a fence.
    Ordering,
    /// What is known does not decide.
    Undecided {
        /// Whether it is certainly atomic, so that only its order is open.
        is_atomic: bool,
        /// What is lacking.
        reason: Reason,
    },
}

/// Why an instruction is undecided.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// There is no debug information for it, or no file.
    #[error("the code has no line information")]
    NoLines,
    /// The source suggests an atomic operation, but does not say which of the instructions there it is.
    #[error("the code is part of a macro or a line with an atomic operation")]
    Macro,
    /// The source would decide.
    #[error(transparent)]
    Source(#[from] Unusable),
}

impl Class {
    /// Whether the access is certainly atomic.
    pub fn is_atomic(&self) -> bool {
        matches!(self, Self::Relaxed | Self::Ordering | Self::Undecided { is_atomic: true, .. })
    }

    /// Whether the access is undecided because its code has no line information.
    pub(crate) fn lacks_lines(&self) -> bool {
        matches!(self, Self::Undecided { reason: Reason::NoLines | Reason::Source(Unusable::Stripped(_)), .. })
    }

    /// The source file for want of which the access is undecided.
    pub fn lacks(&self) -> Option<&Unusable> {
        if let Self::Undecided { reason: Reason::Source(why), .. } = self { Some(why) } else { None }
    }
}

/// What an instruction does to memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Locked,
    Load,
    Store,
    /// A read-modify-write without a lock.
    Update,
    /// Nothing that a built-in atomic function compiles to.
    Other,
}

fn shape(instruction: &Instruction) -> Shape {
    let Some(operand) = instruction.op_kinds().position(|kind| kind == OpKind::Memory) else { return Shape::Other };
    if is_locked(instruction) {
        return Shape::Locked;
    }
    if !matches!(instruction.memory_size().size(), 1 | 2 | 4 | 8) {
        return Shape::Other;
    }
    match InstructionInfoFactory::new().info(instruction).op_access(operand as u32) {
        OpAccess::Read | OpAccess::CondRead => Shape::Load,
        OpAccess::Write => Shape::Store,
        OpAccess::ReadWrite => Shape::Update,
        _ => Shape::Other,
    }
}

/// Whether the frame is one of the atomic operations of a library.
pub(crate) fn is_atomic_function(frame: &Frame) -> bool {
    frame.function.as_deref().is_some_and(|function| is_atomic_operation(&plain(function)))
        || frame.module.as_deref().is_some_and(|module| base_name(module).starts_with(ATOMIC_LIBRARY))
        // With line tables only, Rust's functions have no qualified names.
        || frame.file.as_deref().is_some_and(|file| file.ends_with("/core/src/sync/atomic.rs"))
}

/// libstdc++ reads the counts of a `shared_ptr` with built-in functions, and its source is not consulted.
fn is_reference_count(frame: &Frame) -> bool {
    frame.function.as_deref().is_some_and(|function| function.starts_with("std::_Sp_counted_base<"))
}

/// Whether the caller of this library function chooses a memory order. That of `Arc::drop` or `operator++` does not.
fn takes_order(frame: &Frame) -> bool {
    let is_atomic =
        is_atomic_function(frame) || frame.file.as_deref().is_some_and(|it| base_name(it).starts_with("atomic"));
    is_atomic && !frame.function.as_deref().is_some_and(|function| function.contains("operator"))
}

struct Module {
    raw: RawModule,
    file: OnceCell<Option<(CodeFile, Binary)>>,
}

/// Classifies the instructions of one process image.
pub struct Classifier<'a> {
    /// The symbolizer of the image.
    pub symbols: Symbols,
    modules: Vec<Module>,
    options: &'a Options,
    known: RefCell<HashMap<u64, Class>>,
    load_uses: RefCell<HashMap<u64, LoadUse>>,
}

impl<'a> Classifier<'a> {
    /// `modules` are whole modules, or code mappings as a process reports them. What is learnt from the source is added
    /// to [`Options::sources`].
    pub fn new(modules: &[RawModule], options: &'a Options) -> Self {
        Self::of_whole(&relive_debuginfo::locate::whole_modules(modules, &options.relocated), options)
    }

    pub(crate) fn of_whole(modules: &[RawModule], options: &'a Options) -> Self {
        let symbols = Symbols::with_cache(modules, &options.debug_roots, &options.relocated, &options.debug_cache);
        let modules = modules.iter().map(|raw| Module { raw: raw.clone(), file: OnceCell::new() }).collect();
        Self { symbols, modules, options, known: RefCell::default(), load_uses: RefCell::default() }
    }

    /// Classifies the instruction at `address` in the process. The user's annotations are not applied.
    pub fn classify(&self, address: u64) -> Class {
        self.known.borrow_mut().entry(address).or_insert_with(|| self.look_up(address)).clone()
    }

    /// Classifies the call of libatomic whose last byte is at `address`. [`Self::lacking`] then knows that address too.
    pub fn classify_call(&self, address: u64) -> Class {
        let class = self.look_up_call(address).unwrap_or(Class::Ordering);
        self.known.borrow_mut().insert(address, class.clone());
        class
    }

    fn look_up_call(&self, address: u64) -> Option<Class> {
        let frames = self.symbols.positions(address);
        let own = frames.iter().position(|frame| !is_library(frame))?;
        let unit = self.symbols.unit(address)?;
        if own > 0 && !takes_order(&frames[own - 1]) || matches!(unit.language, Language::Fortran | Language::Other) {
            return None;
        }
        let (_, binary) = self.open(self.module_at(address)?)?;
        Some(self.by_source(binary, &unit, &frames[own], Shape::Locked, true))
    }

    /// What the code does with the value that the instruction at `address` loads. Only Rust is taken to synchronise:
    /// C and C++ have the same instructions for `volatile` variables, which race.
    pub(crate) fn load_use(&self, address: u64) -> LoadUse {
        *self.load_uses.borrow_mut().entry(address).or_insert_with(|| self.follow_load(address))
    }

    fn follow_load(&self, address: u64) -> LoadUse {
        let Some((load, _)) = self.decode(address) else { return LoadUse::Control };
        let bias = address.wrapping_sub(load.ip());
        match loads::use_of(&load, &|ip| Some(self.decode(ip.wrapping_add(bias))?.0)) {
            LoadUse::Synchronising if !self.symbols.has_rust(address) => LoadUse::Control,
            found => found,
        }
    }

    /// Whether debug information says that the code at `address` is C++.
    pub(crate) fn is_cpp(&self, address: u64) -> bool {
        self.symbols.unit(address).is_some_and(|unit| unit.language == Language::Cpp)
    }

    /// What is missing to classify the instruction at `address`, if anything.
    pub fn lacking(&self, address: u64) -> Option<Lacking> {
        let why = self.classify(address).lacks()?.clone();
        let module = self.module_at(address)?;
        Some(Lacking { why, is_of_system: is_system_library(module.raw.path()) })
    }

    /// The text of a frame's source line, if its file is the compiled one.
    pub fn source_line(&self, frame: &Frame) -> Option<String> {
        let module = self.modules.iter().find(|module| Some(module.raw.path()) == frame.module.as_deref())?;
        let unit = self.symbols.unit(frame.offset.wrapping_add(module.raw.bias))?;
        self.options.sources.line(&self.open(module)?.1, &unit, frame)
    }

    fn module_at(&self, address: u64) -> Option<&Module> {
        self.modules.iter().find(|module| (module.raw.start..module.raw.end).contains(&address))
    }

    fn open<'m>(&self, module: &'m Module) -> Option<&'m (CodeFile, Binary)> {
        let path = current_path(&module.raw.file, &self.options.relocated);
        module.file.get_or_init(|| Some((CodeFile::open(path)?, self.options.sources.binary(path)?))).as_ref()
    }

    fn decode(&self, address: u64) -> Option<(Instruction, &Binary)> {
        let module = self.module_at(address)?;
        let (code, binary) = self.open(module)?;
        Some((code.instruction(address.wrapping_sub(module.raw.bias))?, binary))
    }

    fn look_up(&self, address: u64) -> Class {
        let Some((instruction, binary)) = self.decode(address) else {
            return Class::Undecided { is_atomic: false, reason: Reason::NoLines };
        };
        let shape = shape(&instruction);
        let frames = self.symbols.positions(address);
        let is_atomic = shape == Shape::Locked
            || is_atomic_function(&frames[0])
            || shape == Shape::Load && is_reference_count(&frames[0]);
        let by_binary = if is_atomic { Class::Ordering } else { Class::Plain };
        let Some(own) = frames.iter().position(|frame| !is_library(frame)) else { return by_binary };
        if shape == Shape::Other || own > 0 && !takes_order(&frames[own - 1]) {
            return by_binary;
        }
        let Some(unit) = self.symbols.unit(address).filter(|_| frames[own].line.is_some()) else {
            // Packages also synchronise through assembly and `volatile`, which the user can't annotate.
            let is_packaged = frames[own].module.as_deref().is_some_and(is_of_system);
            let is_open = self.options.uses_atomics
                && matches!(shape, Shape::Load | Shape::Store)
                && (is_packaged || loads::is_move(&instruction))
                && self.symbols.is_prebuilt_with_atomics(address);
            let stripped = frames[own].module.clone().filter(|_| is_open).map(Unusable::Stripped);
            return Class::Undecided { is_atomic, reason: stripped.map_or(Reason::NoLines, Reason::Source) };
        };
        let is_atomic = is_atomic
            || own > 0
            || unit.language == Language::C && self.has_atomic_type(address, &instruction) == Some(true);
        // Rust has no built-in atomic functions, and only clang merges an atomic load and store into one instruction.
        let is_plain = !is_atomic && (unit.language == Language::Rust || shape == Shape::Update && unit.is_from_gcc);
        if is_plain || unit.language == Language::Other {
            return by_binary;
        }
        match self.by_source(binary, &unit, &frames[own], shape, is_atomic) {
            // Few Fortran programs have atomic moves, so a race stands without their source.
            Class::Undecided { is_atomic: false, reason: Reason::Source(_) } if unit.language == Language::Fortran => {
                by_binary
            }
            class => class,
        }
    }

    /// In C, any use of an `_Atomic` variable is an atomic operation. `None` if the type is not known.
    fn has_atomic_type(&self, address: u64, instruction: &Instruction) -> Option<bool> {
        if instruction.is_ip_rel_memory_operand() {
            let bias = address.wrapping_sub(instruction.ip());
            let variable = self.symbols.global(instruction.ip_rel_memory_address().wrapping_add(bias));
            return variable.map(|variable| variable.atomic);
        }
        self.symbols.by_type(address, instruction.memory_size().size() as u64, 0).map(|typed| typed.is_atomic)
    }

    fn by_source(&self, binary: &Binary, unit: &SourceUnit, frame: &Frame, shape: Shape, is_atomic: bool) -> Class {
        let operation = match self.options.sources.operation(binary, unit, frame) {
            Ok(operation) => operation,
            Err(why) => return Class::Undecided { is_atomic, reason: why.into() },
        };
        // Outside `omp atomic`, Fortran has atomic instructions only in reductions.
        let is_relaxed = operation.map_or(unit.language == Language::Fortran, |operation| operation.relaxed);
        // The other accesses of the statement, such as the load of the value to store, are plain.
        match (operation.map(|operation| operation.moves), shape) {
            _ if is_atomic => {}
            (Some(Moves::Perhaps), _) if !is_relaxed => return Class::Undecided { is_atomic, reason: Reason::Macro },
            (Some(Moves::Perhaps), _)
            | (Some(Moves::Loads), Shape::Load)
            | (Some(Moves::Stores), Shape::Store | Shape::Update) => {}
            _ => return Class::Plain,
        }
        if !is_relaxed {
            return Class::Ordering;
        }
        match self.options.sources.has_fence(binary, unit) {
            Ok(true) => Class::Ordering,
            Ok(false) => Class::Relaxed,
            Err(why) => Class::Undecided { is_atomic: true, reason: why.into() },
        }
    }
}
