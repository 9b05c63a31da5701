//! Symbolization: maps addresses to functions, inlined frames, source lines and variables.
//!
//! A module's debug information is read at the first lookup in that module. A *file address* is an address
//! as the ELF file states it, without the load bias.

mod atomics;
mod debug_info;
mod definitions;
mod dwarf;
pub(crate) mod elf;
mod frame;
mod futures;
mod locals;
pub mod lookup;
mod scalar;
pub mod sites;
mod typed;
mod types;
mod typing;
mod units;
pub mod values;
mod variables;

use crate::stacks::{RawModule, RawStack};
pub use addr2line::Location;
pub use atomics::{AtomicRange, is_atomic_operation};
pub use debug_info::{AtomicName, DebugInfo, LineRow, LineTable};
pub use elf::{ElfBytes, hex, with_elf};
use elf::{Image, ImageError, Symbol};
use frame::Declarations;
pub use frame::Frame;
pub use scalar::{Scalar, ScalarKind};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use typing::Units;
pub use units::{CompiledFile, Language, SourceUnit};
use variables::{StorageClass, Variable};

/// The folder in which distributions install separate debug information.
pub const DEBUG_ROOT: &str = "/usr/lib/debug";

/// Calls `visit` with each compilation unit of the file at `path` that is in C, C++, Fortran or Rust.
pub fn source_units(path: &Path, roots: &[PathBuf], mut visit: impl FnMut(&SourceUnit)) {
    let Some(debug) = elf::debug(path, roots) else { return };
    let units = debug.entries().unit_starts().into_iter().filter_map(|offset| units::read(&debug, offset));
    units.filter(|unit| unit.language != Language::Other).for_each(|unit| visit(&unit));
}

/// A global or thread-local variable, or unnamed data in a module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Global {
    /// The name with the member path, e.g. `table[3].count`. `None` without a symbol.
    pub name: Option<String>,
    /// Length in bytes of the member path at the end of `name`.
    pub path_len: usize,
    /// The module's path.
    pub module: String,
    /// The file address.
    pub offset: u64,
    /// Address of the whole variable in the process, if it has a name.
    pub start: u64,
    /// Size of the whole variable.
    pub size: u64,
    /// File and line of the declaration.
    pub declared: Option<(String, u64)>,
    /// Whether the variable or the member has an atomic type.
    pub atomic: bool,
    /// The type of the variable or member, if it is a scalar.
    pub scalar: Option<Scalar>,
}

/// A variable on a stack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Local {
    /// The name with the member path.
    pub name: String,
    /// Length in bytes of the member path at the end of `name`.
    pub path_len: usize,
    /// The function whose frame contains the variable.
    pub function: String,
    /// Its first address.
    pub start: u64,
    /// Its size in bytes.
    pub size: u64,
    /// File and line of the declaration.
    pub declared: Option<(String, u64)>,
    /// Whether the variable or the member has an atomic type.
    pub atomic: bool,
    /// The type of the variable or member, if it is a scalar.
    pub scalar: Option<Scalar>,
}

impl Global {
    /// The name of the whole variable.
    pub fn whole(&self) -> Option<&str> {
        self.name.as_deref().map(|name| without(name, self.path_len))
    }
}

impl Local {
    /// The name of the whole variable.
    pub fn whole(&self) -> &str {
        without(&self.name, self.path_len)
    }
}

fn without(name: &str, part: usize) -> &str {
    name.len().checked_sub(part).and_then(|end| name.get(..end)).unwrap_or(name)
}

/// The symbolizer for the modules of one process.
pub struct Symbols {
    modules: Vec<Module>,
    roots: Vec<PathBuf>,
    relocated: Vec<(PathBuf, PathBuf)>,
    /// Cached frames, by address and whether it is a return address. Stacks share most of their frames.
    known: RefCell<BTreeMap<(u64, bool), Vec<Frame>>>,
}

struct Module {
    raw: RawModule,
    parsed: Rc<Parsed>,
    was_used: Cell<bool>,
}

impl Module {
    fn is_of_system(&self) -> bool {
        crate::frames::is_system_module(&Frame { module: Some(self.raw.path().into()), ..Frame::default() })
    }

    fn is_runtime(&self) -> bool {
        crate::runtime_file::is_runtime(self.raw.file.as_ref())
    }
}

/// What has been read of one file, wherever it is loaded.
#[derive(Default)]
struct Parsed {
    image: OnceCell<Result<Image, ImageError>>,
    code: OnceCell<Code>,
    has_atomics: OnceCell<bool>,
    has_rust: OnceCell<bool>,
    static_libc: OnceCell<Option<u64>>,
    units: RefCell<BTreeMap<usize, Option<Rc<SourceUnit>>>>,
}

/// A file's current path and its build-id.
type FileKey = (PathBuf, Vec<u8>);

/// The debug information that the symbolizers of one analysis share, so that each file is parsed once.
#[derive(Clone, Default)]
pub struct DebugCache(RefCell<BTreeMap<FileKey, Rc<Parsed>>>);

impl std::fmt::Debug for DebugCache {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_set().entries(self.0.borrow().keys()).finish()
    }
}

/// A module's bytes and type information, for the static analysis of accesses.
struct Code {
    typing: typing::Typing,
    bytes: Vec<u8>,
    /// Cached results of that analysis, by instruction address.
    known: RefCell<typed::Targets>,
}

/// The static type of an access.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Typed {
    /// Whether the accessed variable is atomic.
    pub is_atomic: bool,
    /// The struct type and member path, e.g. `node.next`.
    pub member: Option<String>,
    /// The member path alone, e.g. `.next`. A struct may have no name.
    pub path: String,
    /// The member's type, if it is a scalar.
    pub scalar: Option<Scalar>,
    /// The size of the struct, or 0 if its type is incomplete.
    pub object_size: u64,
    /// The paths to the instruction disagree about the type, as in an interpreter's loop, so this may be the wrong one.
    pub is_disputed: bool,
}

impl Symbols {
    /// Creates a symbolizer for one process. `roots` are searched for separate debug information. `relocated` has the
    /// recorded and the current path of each file that has moved.
    pub fn new(modules: &[RawModule], roots: &[PathBuf], relocated: &[(PathBuf, PathBuf)]) -> Self {
        thread_local! {
            /// One report may look at ten replays, and to unpack the debug information of libc takes longer than each.
            static OF_SYSTEM: DebugCache = DebugCache::default();
        }
        let mut symbols = Self::with_cache(modules, roots, relocated, &DebugCache::default());
        if roots == [Path::new(DEBUG_ROOT)] {
            let shared = OF_SYSTEM.with(|cache| Self::with_cache(modules, roots, relocated, cache));
            for (own, shared) in symbols.modules.iter_mut().zip(shared.modules) {
                // Without a build id, a path may name another file by now.
                if !own.raw.build_id.is_empty() {
                    *own = shared;
                }
            }
        }
        symbols
    }

    /// Like [`Symbols::new`], but shares the parsed files through `cache`.
    pub fn with_cache(
        modules: &[RawModule],
        roots: &[PathBuf],
        relocated: &[(PathBuf, PathBuf)],
        cache: &DebugCache,
    ) -> Self {
        let module = |raw: &RawModule| {
            let key = (current_path(&raw.file, relocated).to_owned(), raw.build_id.clone());
            let parsed = Rc::clone(cache.0.borrow_mut().entry(key).or_default());
            Module { raw: raw.clone(), parsed, was_used: Cell::new(false) }
        };
        let modules = modules.iter().map(module).collect();
        Self { modules, roots: roots.to_vec(), relocated: relocated.to_vec(), known: RefCell::default() }
    }

    /// The frames of a stack, innermost first.
    pub fn stack(&self, stack: &RawStack) -> Vec<Frame> {
        let frames = stack.addresses.iter().enumerate();
        frames.flat_map(|(index, &address)| self.frames(address, !stack.exact.contains(&index))).collect()
    }

    /// The frames at `address`, or, if `call` is set, at the call that returns there. The innermost inlined function
    /// comes first. Never empty.
    pub fn frames(&self, address: u64, call: bool) -> Vec<Frame> {
        if let Some(known) = self.known.borrow().get(&(address, call)) {
            return known.clone();
        }
        let frames = self.look_up(address.saturating_sub(call.into()), Declarations::Read);
        self.known.borrow_mut().insert((address, call), frames.clone());
        frames
    }

    /// Like [`Symbols::frames`], but without [`Frame::declared`], which takes most of the time.
    pub fn positions(&self, address: u64) -> Vec<Frame> {
        self.look_up(address, Declarations::Skip)
    }

    fn look_up(&self, probe: u64, declarations: Declarations) -> Vec<Frame> {
        let Some(module) = self.module(probe) else { return vec![Frame { offset: probe, ..Frame::default() }] };
        module.was_used.set(true);
        let offset = probe.wrapping_sub(module.raw.bias);
        let unknown = Frame { module: Some(module.raw.path().to_owned()), offset, ..Frame::default() };
        let Some(image) = self.image(module) else { return vec![unknown] };
        let symbol = image.function(offset);
        let base = Frame { function_offset: symbol.map(|symbol| offset - symbol.address), ..unknown };
        let mut frames = frame::from_go_tables(image, &base);
        if frames.is_empty() {
            frames = frame::from_dwarf(image, &base, declarations);
        }
        if frames.is_empty() {
            let libc = module.parsed.static_libc.get_or_init(|| image.start_of_static_libc());
            frames.push(Frame { is_standard: libc.is_some_and(|start| start <= offset), ..base });
        }
        if let (Some(last), Some(symbol)) = (frames.last_mut(), symbol) {
            last.function.get_or_insert_with(|| demangle(&symbol.name));
        }
        frames
    }

    /// Whether the module that holds `address` has locked instructions, and is stripped or a part of the system. The user has
    /// not built such a module, and so cannot add the missing lines.
    pub fn is_prebuilt_with_atomics(&self, address: u64) -> bool {
        let Some(module) = self.module(address) else { return false };
        let scan = || crate::code::has_locked_instruction(current_path(&module.raw.file, &self.relocated));
        let is_stripped = self.image(module).is_some_and(|image| !image.has_symbols && image.loader.is_none());
        (is_stripped || crate::code::is_of_system(module.raw.path())) && *module.parsed.has_atomics.get_or_init(scan)
    }

    /// Whether the module that holds `address` is at least partly written in Rust.
    pub fn has_rust(&self, address: u64) -> bool {
        let Some(module) = self.module(address) else { return false };
        *module.parsed.has_rust.get_or_init(|| crate::code::has_rust(current_path(&module.raw.file, &self.relocated)))
    }

    /// The rows of the line table for the code in `range`, with their positions; `None` if its module has no such table.
    pub fn rows(&self, range: &Range<u64>) -> Option<Vec<(Range<u64>, Location<'_>)>> {
        let module = self.module(range.start)?;
        let bias = module.raw.bias;
        let loader = self.image(module)?.loader.as_ref()?;
        let rows = loader.find_location_range(range.start.wrapping_sub(bias), range.end.wrapping_sub(bias));
        let placed = |start: u64, bytes: u64| start.wrapping_add(bias)..start.wrapping_add(bias).wrapping_add(bytes);
        Some(rows.into_iter().flatten().map(|(start, bytes, position)| (placed(start, bytes), position)).collect())
    }

    /// The compilation unit of the code at `address`.
    pub fn unit(&self, address: u64) -> Option<Rc<SourceUnit>> {
        let module = self.module(address)?;
        let debug = self.image(module)?.debug.as_ref()?;
        let offset = debug.unit_of(address.wrapping_sub(module.raw.bias))?;
        module
            .parsed
            .units
            .borrow_mut()
            .entry(offset)
            .or_insert_with(|| units::read(debug, offset).map(Rc::new))
            .clone()
    }

    /// The global variable at `address`; `None` if the address is in no module.
    pub fn global(&self, address: u64) -> Option<Global> {
        let module = self.module(address)?;
        let offset = address.wrapping_sub(module.raw.bias);
        let found = Global { module: module.raw.path().to_owned(), offset, ..Global::default() };
        module.was_used.set(true);
        let Some(image) = self.image(module) else { return Some(found) };
        // A dynamic loader uses the rest of a segment's pages as heap.
        if !image.segments.iter().any(|segment| segment.contains(&offset)) {
            return None;
        }
        let variable = image.debug.as_ref().and_then(|debug| variables::find(debug, StorageClass::Fixed, offset));
        Some(named(found, image.object(offset), variable, module.raw.bias))
    }

    /// The thread-local variable at `address`, for the thread with the thread pointer `pointer`. Covers only static
    /// TLS: the program and the libraries loaded at startup.
    pub fn thread_local(&self, pointer: u64, address: u64) -> Option<Global> {
        let below = pointer.checked_sub(address)?;
        // The module whose TLS block starts nearest below the address.
        let holders = self.modules.iter().filter(|module| module.raw.tls_offset >= below);
        let module = holders.min_by_key(|module| module.raw.tls_offset)?;
        let start = pointer.checked_sub(module.raw.tls_offset)?;
        let segment = elf::tls_segment(current_path(&module.raw.file, &self.relocated))?;
        let offset = address.checked_sub(start).filter(|&offset| offset < segment.end - segment.start)?;
        let found = Global { module: module.raw.path().to_owned(), offset, ..Global::default() };
        module.was_used.set(true);
        let image = self.image(module)?;
        let variable = image.debug.as_ref().and_then(|debug| variables::find(debug, StorageClass::ThreadLocal, offset));
        Some(named(found, image.thread_local(offset), variable, start)).filter(|found| found.name.is_some())
    }

    /// Size in bytes of the static TLS below a thread pointer.
    pub fn static_tls_bytes(&self) -> u64 {
        self.modules.iter().map(|module| module.raw.tls_offset).max().unwrap_or(0)
    }

    /// The variable at `address` if it lies in one of the frames of `stack`, whose slots must be known.
    pub fn local(&self, stack: &RawStack, address: u64) -> Option<Local> {
        let index = stack.slots.iter().position(|&slot| slot > address)?;
        let pc = stack.addresses.get(index)?.checked_sub(u64::from(!stack.exact.contains(&index)))?;
        let frame = stack.slots[index].checked_add(8)?;
        let module = self.module(pc)?;
        let debug = self.image(module)?.debug.as_ref()?;
        let (function, found) = locals::find(debug, pc.wrapping_sub(module.raw.bias), frame, address)?;
        let variables::Variable { name, path, address: start, size, declared, atomic, scalar: base } = found;
        let part = path.len();
        Some(Local { name: name + &path, path_len: part, function, start, size, declared, atomic, scalar: base })
    }

    /// The static type of byte `within` of the `size`-byte access that the instruction at `pc` makes. It does not
    /// depend on the accessed address.
    pub fn by_type(&self, pc: u64, size: u64, within: u64) -> Option<Typed> {
        let module = self.module(pc)?;
        let debug = self.image(module)?.debug.as_ref()?;
        let code = module.parsed.code.get_or_init(|| {
            let path = current_path(&module.raw.file, &self.relocated);
            let bytes = std::fs::read(path).unwrap_or_default();
            Code { typing: typing::typing(&debug.entries(), path, Units::All), bytes, known: RefCell::default() }
        });
        let pc = pc.wrapping_sub(module.raw.bias);
        let reached = code.known.borrow_mut().reached(&code.typing, &code.bytes, pc, size)?;
        let entries = debug.entries();
        let (supplementary, place) = code.typing.types.entry_offset(reached.of)?;
        let of = entries.at_section_offset(supplementary, place)?;
        let is_fortran = of.is_of_fortran();
        let (mut path, base) = variables::part(&entries, of, reached.at + within);
        // The array index is not known statically.
        path.truncate(path.find('(').filter(|_| is_fortran).unwrap_or(path.len()));
        let member = code.typing.types.name(reached.of).map(|of| of.to_owned() + &path.replace("[0]", "[]"));
        Some(Typed {
            is_atomic: reached.is_atomic,
            member,
            path,
            scalar: base,
            object_size: code.typing.types.size(reached.of),
            is_disputed: reached.is_disputed,
        })
    }

    /// One line of advice for each module that was looked up but has no line information.
    pub fn advice(&self) -> Vec<String> {
        let asked = self.modules.iter().filter(|module| module.was_used.get());
        let mut advice: Vec<String> = asked.filter_map(advise).collect();
        advice.sort();
        advice.dedup();
        advice
    }

    fn module(&self, address: u64) -> Option<&Module> {
        self.modules.iter().find(|module| (module.raw.start..module.raw.end).contains(&address))
    }

    fn image<'a>(&self, module: &'a Module) -> Option<&'a Image> {
        let read = || Image::open(current_path(&module.raw.file, &self.relocated), &module.raw.build_id, &self.roots);
        module.parsed.image.get_or_init(read).as_ref().ok()
    }
}

/// Adds the name of the variable, or else of the symbol, to `found`. `base` converts file addresses to process
/// addresses.
fn named(found: Global, symbol: Option<&Symbol>, variable: Option<Variable>, base: u64) -> Global {
    let qualified = symbol.map(|symbol| demangle(&symbol.name)).filter(|name| name.contains("::"));
    if let Some(Variable { name, path, address, size, declared, atomic, scalar: holds }) = variable {
        let name = qualified.filter(|name| !name.contains('(')).unwrap_or(name) + &path;
        let start = address.wrapping_add(base);
        return Global {
            name: Some(name),
            path_len: path.len(),
            start,
            size,
            declared,
            atomic,
            scalar: holds,
            ..found
        };
    }
    let Some(symbol) = symbol else { return found };
    let into = found.offset - symbol.address;
    let path = if into == 0 { String::new() } else { format!("+{into:#x}") };
    let name = qualified.unwrap_or_else(|| symbol.name.clone()) + &path;
    let start = symbol.address.wrapping_add(base);
    Global { name: Some(name), path_len: path.len(), start, size: symbol.size, ..found }
}

/// The advice for a module that has no line information.
fn advise(module: &Module) -> Option<String> {
    let RawModule { build_id, .. } = &module.raw;
    let file = module.raw.path();
    if !file.starts_with('/') {
        return None;
    }
    let name = base_name(file);
    let id = if build_id.is_empty() { String::new() } else { format!(" (build id {})", elf::hex(build_id)) };
    match module.parsed.image.get()? {
        Err(ImageError::Missing) => Some(format!("{file} is gone: its functions have no names")),
        Err(ImageError::Changed) => Some(format!("{file} is not the file that ran{id}: its functions have no names")),
        Ok(Image { loader: Some(_), .. } | Image { go: Some(_), .. }) => None,
        Ok(image) => {
            let (what, lacks) =
                if image.has_symbols { ("has no", "lines") } else { ("is stripped of its", "names and lines") };
            let how = if name.starts_with("libc.so") || name.starts_with("ld-linux") {
                "install libc6-dbg".to_owned()
            } else {
                format!("install the debug symbols of its package{id}, or build it with -g")
            };
            Some(format!("{file} {what} debug information, so {lacks} are missing: {how}"))
        }
    }
}

/// The name that a symbol of C++ or Rust has in the source. Any other symbol is unchanged.
pub fn demangle(name: &str) -> String {
    addr2line::demangle_auto(name.into(), None).into_owned()
}

/// The current path of a module's file.
pub fn current_path<'a>(file: &'a str, relocated: &'a [(PathBuf, PathBuf)]) -> &'a Path {
    let path = Path::new(file);
    relocated.iter().find(|(then, _)| then == path).map_or(path, |(_, current_path)| current_path)
}

/// The last part of a path.
pub fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
