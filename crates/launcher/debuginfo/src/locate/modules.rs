//! Expands the code mappings that a process reported to whole, deduplicated modules. Unwinding needs their code ranges.
//! Symbolization needs their full extent, because variables lie outside the code mapping.

use super::epilogue::Epilogue;
use super::signal;
use super::tables::Tables;
use crate::code::CodeFile;
use crate::go::GoTables;
use crate::names::current_path;
use crate::names::elf::{self, Elf};
use crate::stacks::RawModule;
use object::{Object, ObjectSegment, SegmentFlags};
use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::iter;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The encoding of `syscall`.
const SYSCALL: [u8; 2] = [0x0F, 0x05];
/// The page size in bytes.
const PAGE: u64 = relive_sys::linux::constants::PAGE as u64;

/// The modules of a process.
pub(super) struct Modules(Vec<Module>);

/// A mapped program or library.
pub(super) struct Module {
    pub(super) raw: RawModule,
    /// The address ranges of its code in the process.
    code: Vec<Range<u64>>,
    /// The path of its file, if that file matches the mapping.
    file: Option<PathBuf>,
    /// Whether the mapping starts at the start of one of the file's code segments.
    begins: bool,
    is_runtime: OnceCell<bool>,
    tables: OnceCell<Option<Tables>>,
    go: OnceCell<Option<GoTables>>,
    contents: OnceCell<Option<CodeFile>>,
    /// Cached results of [`Module::undescribed`].
    undescribed: RefCell<HashMap<u64, Option<Undescribed>>>,
    epilogues: RefCell<HashMap<u64, Option<Epilogue>>>,
}

/// Code that has no call frame information, and that unwinders recognise by its bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Undescribed {
    /// The signal trampoline, to which a handler returns.
    SignalReturn,
    /// The `clone` system call. The function's frame description ends before it, because the new thread has no caller.
    Clone,
}

impl Modules {
    /// Builds the modules from the reported mappings and the files' ELF segments.
    pub(super) fn new(raw: &[RawModule], relocated: &[(PathBuf, PathBuf)]) -> Self {
        let mut all: Vec<(&RawModule, Module)> = Vec::new();
        for raw in raw {
            if all.iter().all(|(seen, _)| *seen != raw) {
                all.push((raw, Module::new(raw, current_path(&raw.file, relocated))));
            }
        }
        // A second mapping of some code may lie below the module.
        all.sort_by_key(|(_, module)| !module.begins);
        let mut modules: Vec<Module> = Vec::new();
        for (raw, mut module) in all {
            if !module.begins && modules.iter().any(|known| known.is_elsewhere(&module)) {
                module.restrict_to(raw);
            }
            if modules.iter().all(|known| known.raw != module.raw) {
                modules.push(module);
            }
        }
        Self(modules)
    }

    /// The module that contains `address`.
    pub(super) fn find(&self, address: u64) -> Option<&Module> {
        self.0.iter().find(|module| (module.raw.start..module.raw.end).contains(&address))
    }

    /// The module whose code contains `address`.
    pub(super) fn with_code(&self, address: u64) -> Option<&Module> {
        self.find(address).filter(|module| module.code.iter().any(|range| range.contains(&address)))
    }

    /// Converts the whole modules back to their raw form.
    pub(super) fn into_raw(self) -> Vec<RawModule> {
        self.0.into_iter().map(|module| module.raw).collect()
    }
}

impl Module {
    /// Whether the module is relive's preloaded library.
    pub(super) fn is_runtime(&self) -> bool {
        *self.is_runtime.get_or_init(|| crate::runtime_file::is_runtime(Path::new(&self.raw.file)))
    }

    fn new(raw: &RawModule, path: &Path) -> Self {
        let whole = raw.file.starts_with('/').then(|| elf::with_elf(path, |file| whole(raw, file))).flatten().flatten();
        let file = whole.is_some().then(|| path.to_owned());
        let part = || (raw.clone(), iter::once(raw.start..raw.end).collect(), true);
        let (raw, code, begins) = whole.unwrap_or_else(part);
        Self {
            raw,
            code,
            file,
            begins,
            tables: OnceCell::new(),
            go: OnceCell::new(),
            contents: OnceCell::new(),
            is_runtime: OnceCell::new(),
            undescribed: RefCell::default(),
            epilogues: RefCell::default(),
        }
    }

    /// Whether `other` is the same file, mapped at another address.
    fn is_elsewhere(&self, other: &Self) -> bool {
        self.raw.file == other.raw.file && self.raw.bias != other.raw.bias
    }

    /// Restricts the module to the range that is really mapped. Some programs (node) map part of their code a second
    /// time, and the memory around it belongs to something else.
    fn restrict_to(&mut self, mapped: &RawModule) {
        (self.raw.start, self.raw.end) = (mapped.start, mapped.end);
        self.raw.is_located_part = true;
        self.code = iter::once(mapped.start..mapped.end).collect();
    }

    /// The module's call frame information, which is read on first use.
    pub(super) fn tables(&self) -> Option<&Tables> {
        self.tables.get_or_init(|| Tables::open(self.file.as_deref()?)).as_ref()
    }

    /// The tables of a Go program, which are read on first use.
    pub(super) fn go(&self) -> Option<&GoTables> {
        self.go.get_or_init(|| GoTables::open(self.file.as_deref()?)).as_ref()
    }

    fn contents(&self) -> Option<&CodeFile> {
        self.contents.get_or_init(|| CodeFile::open(self.file.as_deref()?)).as_ref()
    }

    /// Whether a call ends at `address` of the process.
    pub(super) fn has_call_before(&self, address: u64) -> bool {
        let end = address.wrapping_sub(self.raw.bias);
        let mut before = (2..=7).filter_map(|bytes| self.contents()?.instruction(end.checked_sub(bytes)?));
        before.any(|it| it.next_ip() == end && it.mnemonic() == iced_x86::Mnemonic::Call)
    }

    /// The way to a return from `address` of the process.
    pub(super) fn epilogue(&self, address: u64) -> Option<Epilogue> {
        let find = || Epilogue::find(self.contents()?, address.wrapping_sub(self.raw.bias));
        self.epilogues.borrow_mut().entry(address).or_insert_with(find).clone()
    }

    /// Recognises the code at the file address `address` by its bytes, if it has no call frame information.
    pub(super) fn undescribed(&self, address: u64) -> Option<Undescribed> {
        if self.tables()?.find(address).is_some() {
            return None;
        }
        let file = self.contents()?;
        let recognise = || {
            let is =
                |at: Option<u64>, bytes: &[u8]| at.and_then(|at| file.bytes(at, bytes.len())).as_deref() == Some(bytes);
            if is(Some(address), &signal::RETURN) {
                return Some(Undescribed::SignalReturn);
            }
            let call = is(Some(address), &SYSCALL) || is(address.checked_sub(2), &SYSCALL);
            call.then_some(Undescribed::Clone)
        };
        *self.undescribed.borrow_mut().entry(address).or_insert_with(recognise)
    }
}

/// An ELF segment: its address range, its file offset, and whether it is executable.
struct Segment {
    memory: Range<u64>,
    offset: u64,
    code: bool,
}

fn segments(file: &Elf<'_>) -> Vec<Segment> {
    let segments = file.segments().filter_map(|segment| {
        let SegmentFlags::Elf { p_flags, .. } = segment.flags() else { return None };
        let memory = segment.address()..segment.address().checked_add(segment.size())?;
        Some(Segment { memory, offset: segment.file_range().0, code: p_flags.contains(object::elf::PF_X) })
    });
    segments.collect()
}

/// Returns the whole module, its code ranges, and whether the mapping starts at the start of a code segment. `None` if
/// the mapping is not code of this file.
fn whole(raw: &RawModule, file: &Elf<'_>) -> Option<(RawModule, Vec<Range<u64>>, bool)> {
    if raw.is_located_part {
        return Some((raw.clone(), iter::once(raw.start..raw.end).collect(), false));
    }
    let segments = segments(file);
    let first = segments.iter().map(|segment| segment.memory.start).min()? / PAGE * PAGE;
    let last = segments.iter().map(|segment| segment.memory.end).max()?;
    let with = |bias: u64| {
        let end = bias.wrapping_add(last).checked_next_multiple_of(PAGE)?;
        let module = RawModule { start: bias.wrapping_add(first), end, bias, ..raw.clone() };
        let code = segments.iter().filter(|segment| segment.code);
        let code = code.map(|it| bias.wrapping_add(it.memory.start)..bias.wrapping_add(it.memory.end)).collect();
        (module.start < end).then_some((module, code, true))
    };
    // The module is already whole if its range and bias agree with the file.
    let known = with(raw.bias)?;
    if known.0.start == raw.start && known.0.end <= raw.end {
        return Some((raw.clone(), known.1, true));
    }
    let offset = raw.start.wrapping_sub(raw.bias);
    let pages = |it: &Segment| {
        let end = it.offset.checked_add(it.memory.end - it.memory.start)?;
        Some(it.offset / PAGE * PAGE..end)
    };
    // If segments share a page, prefer the segment that starts there. A mapping may also be only part of a segment.
    let code = || segments.iter().filter(|it| it.code).filter_map(|it| Some((it, pages(it)?)));
    let begins = code().find(|(_, pages)| pages.start == offset);
    let (segment, pages) = begins.or_else(|| code().find(|(_, pages)| pages.contains(&offset)))?;
    let whole = with(raw.start.wrapping_sub(offset).wrapping_add(segment.offset).wrapping_sub(segment.memory.start));
    whole.map(|(module, code, _)| (module, code, pages.start == offset))
}

#[cfg(test)]
mod tests {
    use super::{Modules, PAGE};
    use crate::names::elf;
    use crate::stacks::RawModule;
    use object::{Object, ObjectSegment, SegmentFlags};

    /// This test program as if loaded with `bias`: its code mapping, and its whole module.
    fn mapped(bias: u64) -> (RawModule, RawModule) {
        let path = std::env::current_exe().expect("a path");
        let file = path.to_str().expect("a path of letters").to_owned();
        let (code, end) = elf::with_elf(&path, |elf| {
            let is_code =
                |flags| matches!(flags, SegmentFlags::Elf { p_flags, .. } if p_flags.contains(object::elf::PF_X));
            let code = elf.segments().find(|it| is_code(it.flags())).expect("code");
            let end = elf.segments().map(|it| it.address() + it.size()).max().expect("segments");
            ((code.address(), code.size(), code.file_range().0), end)
        })
        .expect("an ELF file");
        let (address, size, offset) = code;
        let start = (bias + address) / PAGE * PAGE;
        let reported_bias = start - offset / PAGE * PAGE;
        let part = RawModule { file, start, end: start + size, bias: reported_bias, ..RawModule::default() };
        let end = (bias + end).next_multiple_of(PAGE);
        let whole = RawModule { start: bias, end, bias, ..part.clone() };
        (part, whole)
    }

    fn corrected(raw: &[RawModule]) -> Vec<RawModule> {
        Modules::new(raw, &[]).into_raw()
    }

    #[test]
    fn code_mappings_become_one_module_per_load_address() {
        let ((one, whole_one), (two, whole_two)) = (mapped(0x5555_5555_4000), mapped(0x7fff_0000_0000));
        assert_ne!(one.start, whole_one.start, "the code is not all of the program");
        let found = corrected(&[one.clone(), two.clone(), one, two]);
        assert_eq!(found, [whole_one, whole_two]);
    }

    #[test]
    fn a_part_of_the_code_becomes_the_same_module() {
        let (code, whole) = mapped(0x5555_5555_4000);
        let rest = RawModule { start: code.start + 2 * PAGE, ..code.clone() };
        assert!(rest.start < rest.end);
        assert_eq!(corrected(&[code, rest]), [whole]);
    }

    #[test]
    fn a_second_partial_mapping_is_not_expanded() {
        let (code, whole) = mapped(0x5555_5555_4000);
        let shift = 0x2000_0000_0000;
        let again = RawModule {
            start: code.start + 2 * PAGE + shift,
            end: code.start + 3 * PAGE + shift,
            bias: code.bias + shift,
            ..code.clone()
        };
        let bias = whole.bias + shift;
        let once = corrected(&[code, again.clone()]);
        assert_eq!(once, [whole, RawModule { bias, is_located_part: true, ..again }]);
        assert_eq!(corrected(&once), once, "a report is located more than once");
    }

    #[test]
    fn whole_modules_and_fileless_mappings_are_unchanged() {
        let (code, whole) = mapped(0x5555_5555_4000);
        let page = RawModule { file: "[vdso]".to_owned(), start: 0x1000, end: 0x2000, ..RawModule::default() };
        let gone = RawModule { file: "/nowhere/program".to_owned(), ..code.clone() };
        let other = RawModule { bias: code.start.wrapping_sub(1 << 40), ..code };
        let all = [whole, page, gone, other];
        assert_eq!(corrected(&all), all);
    }

    #[test]
    fn a_file_that_moved_is_read_where_it_is() {
        let (code, whole) = mapped(0x5555_5555_4000);
        let moved = [("/nowhere/program".into(), code.file.clone().into())];
        let gone = |module: RawModule| RawModule { file: "/nowhere/program".to_owned(), ..module };
        assert_eq!(Modules::new(&[gone(code)], &moved).into_raw(), [gone(whole)]);
    }
}
