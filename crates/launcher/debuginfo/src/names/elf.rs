//! Reads a module's ELF file: checks its build-id, loads its symbols, and finds its debug information. This much also
//! works for a stripped file.

use super::dwarf::Debug;
use crate::go::GoTables;
use object::read::elf::{ElfFile64, ProgramHeader};
use object::{LittleEndian, Object, ObjectSection, ObjectSegment, ObjectSymbol, ReadCache, SymbolKind};
use std::borrow::Cow;
use std::fmt::Write;
use std::fs::File;
use std::path::{Path, PathBuf};

/// An ELF file in memory. `object::File` would compile the readers of all other formats into each crate that uses it.
pub type ElfBytes<'a> = ElfFile64<'a, LittleEndian>;
/// An ELF file whose parts are read on demand.
pub(crate) type Elf<'a> = ElfFile64<'a, LittleEndian, &'a ReadCache<File>>;

/// The symbols and debug information of a module.
pub(super) struct Image {
    functions: Table,
    data: Table,
    thread_locals: Table,
    /// The addresses of its loaded segments.
    pub(super) segments: Vec<std::ops::Range<u64>>,
    /// Lines and inlined frames.
    pub(super) loader: Option<addr2line::Loader>,
    /// Variables and types.
    pub(super) debug: Option<Debug>,
    /// Whether there is a full symbol table, not just the dynamic one.
    pub(super) has_symbols: bool,
    /// The functions and lines of a Go program.
    pub(super) go: Option<GoTables>,
}

/// Why a module's file can't be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ImageError {
    /// The file is missing or is not ELF.
    Missing,
    /// The file's build-id differs from that of the file that ran.
    Changed,
}

/// A symbol of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Symbol {
    /// Its file address.
    pub(super) address: u64,
    /// Its size in bytes; never 0.
    pub(super) size: u64,
    /// Its mangled name.
    pub(super) name: String,
}

/// Symbols by address.
#[derive(Debug, Default)]
pub(super) struct Table(Vec<Symbol>);

impl Table {
    pub(super) fn new(mut symbols: Vec<Symbol>) -> Self {
        // Of several names for one address, the shortest is the one in the source. The others are aliases with
        // underscores or versions.
        symbols.sort_by(|a, b| (a.address, a.name.len(), &a.name).cmp(&(b.address, b.name.len(), &b.name)));
        symbols.dedup_by_key(|symbol| symbol.address);
        // Hand-written assembly gives no sizes: such a function ends at the next one.
        for index in 0..symbols.len() {
            let next = symbols.get(index + 1).map_or(symbols[index].address + 1, |next| next.address);
            if symbols[index].size == 0 {
                symbols[index].size = next - symbols[index].address;
            }
        }
        Self(symbols)
    }

    pub(super) fn find(&self, address: u64) -> Option<&Symbol> {
        let before = self.0.partition_point(|symbol| symbol.address <= address);
        // A symbol can lie within a larger one, so look a few entries back.
        let near = self.0[..before].iter().rev().take(8);
        near.into_iter().find(|symbol| address - symbol.address < symbol.size)
    }
}

impl Image {
    /// Reads the file at `path` and its debug information. That may be in the file, next to it, or under one of `roots`
    /// by build-id or path.
    pub(super) fn open(path: &Path, build_id: &[u8], roots: &[PathBuf]) -> Result<Self, ImageError> {
        let file = ReadCache::new(File::open(path).map_err(|_| ImageError::Missing)?);
        let elf = Elf::parse(&file).map_err(|_| ImageError::Missing)?;
        let own = elf.build_id().ok().flatten().unwrap_or_default();
        if !build_id.is_empty() && own != build_id {
            return Err(ImageError::Changed);
        }
        let separate_debug_file = (!has_debug(&elf)).then(|| separate_debug_file(path, &elf, own, roots)).flatten();
        let debug_path = separate_debug_file.clone().or_else(|| has_debug(&elf).then(|| path.to_owned()));
        let supplement = debug_path.as_deref().and_then(|path| supplement(path, roots));
        let loader = debug_path.as_ref().map(|path| addr2line::Loader::new_with_sup(path, supplement.as_ref()));
        let debug = debug_path.as_ref().and_then(|path| Debug::open(path, supplement.as_deref()));
        let mut found = symbols(&elf);
        if let Some(more) = separate_debug_file.and_then(|path| with_elf(&path, symbols)) {
            found.functions.extend(more.functions);
            found.data.extend(more.data);
            found.thread_locals.extend(more.thread_locals);
            found.has_symtab |= more.has_symtab;
        }
        let loader = loader.and_then(Result::ok);
        Ok(Self {
            functions: Table::new(found.functions),
            data: Table::new(found.data),
            thread_locals: Table::new(found.thread_locals),
            segments: elf.segments().map(|it| it.address()..it.address().saturating_add(it.size())).collect(),
            loader,
            debug,
            has_symbols: found.has_symtab,
            go: GoTables::open(path),
        })
    }

    /// The function that contains `address`.
    pub(super) fn function(&self, address: u64) -> Option<&Symbol> {
        self.functions.find(address)
    }

    /// The thread-local object that contains this offset of the TLS block.
    /// Where libc's code begins, if this is a static program. A linker places it last.
    pub(super) fn start_of_static_libc(&self) -> Option<u64> {
        let find =
            |is_it: fn(&str) -> bool| self.all_functions().iter().find(|it| is_it(&it.name)).map(|it| it.address);
        let start = find(|name| name.starts_with("__libc_start_main"))?;
        (find(|name| name == "main")? < start).then_some(start)
    }

    pub(super) fn thread_local(&self, offset: u64) -> Option<&Symbol> {
        self.thread_locals.find(offset)
    }

    pub(super) fn all_functions(&self) -> &[Symbol] {
        &self.functions.0
    }

    pub(super) fn objects(&self) -> &[Symbol] {
        &self.data.0
    }

    /// The object that contains `address`.
    pub(super) fn object(&self, address: u64) -> Option<&Symbol> {
        self.data.find(address)
    }
}

/// The debug information of the file at `path`, found as for an [`Image`].
pub(super) fn debug(path: &Path, roots: &[PathBuf]) -> Option<Debug> {
    let found = debug_file(path, roots)?;
    Debug::open(&found, supplement(&found, roots).as_deref())
}

/// The file that has the debug information of the file at `path`.
pub(super) fn debug_file(path: &Path, roots: &[PathBuf]) -> Option<PathBuf> {
    with_elf(path, |elf| {
        if has_debug(elf) {
            return Some(path.to_owned());
        }
        separate_debug_file(path, elf, elf.build_id().ok().flatten().unwrap_or_default(), roots)
    })?
}

/// The file addresses of the `PT_TLS` segment of the file at `path`.
pub(super) fn tls_segment(path: &Path) -> Option<std::ops::Range<u64>> {
    with_elf(path, |elf| {
        let endian = elf.endian();
        let found = elf.elf_program_headers().iter().find(|header| header.p_type(endian) == object::elf::PT_TLS)?;
        Some(found.p_vaddr(endian)..found.p_vaddr(endian).checked_add(found.p_memsz(endian))?)
    })?
}

fn has_debug(elf: &Elf<'_>) -> bool {
    elf.section_by_name(".debug_info").is_some_and(|section| section.size() > 0)
}

/// The symbols of one file.
#[derive(Default)]
pub(super) struct Symbols {
    pub(super) functions: Vec<Symbol>,
    data: Vec<Symbol>,
    thread_locals: Vec<Symbol>,
    /// Whether the file has a full symbol table, not just the dynamic one.
    has_symtab: bool,
}

pub(super) fn symbols(elf: &Elf<'_>) -> Symbols {
    let mut symbols = Symbols { has_symtab: elf.symbols().next().is_some(), ..Symbols::default() };
    let all = elf.symbols().chain(elf.dynamic_symbols());
    // The `object` crate does not count TLS symbols as definitions.
    for symbol in all.filter(|one| one.is_definition() || one.kind() == SymbolKind::Tls && !one.is_undefined()) {
        let Some(name) = symbol.name().ok().filter(|name| !name.is_empty()) else { continue };
        let name = name.split('@').next().unwrap_or(name).to_owned();
        let found = Symbol { address: symbol.address(), size: symbol.size(), name };
        match symbol.kind() {
            SymbolKind::Text => symbols.functions.push(found),
            SymbolKind::Data if found.size > 0 => symbols.data.push(found),
            SymbolKind::Tls if found.size > 0 => symbols.thread_locals.push(found),
            _ => {}
        }
    }
    symbols
}

/// Finds the separate debug file, as made by `objcopy --only-keep-debug`.
fn separate_debug_file(path: &Path, elf: &Elf<'_>, build_id: &[u8], roots: &[PathBuf]) -> Option<PathBuf> {
    let by_id = roots.iter().filter_map(|root| Some(root.join(by_build_id(build_id)?)));
    let link = elf.gnu_debuglink().ok().flatten().map(|(name, _)| String::from_utf8_lossy(name).into_owned());
    let folder = path.parent().unwrap_or(Path::new("/"));
    let beside = link.into_iter().flat_map(|name| {
        let under = roots.iter().map(|root| root.join(folder.strip_prefix("/").unwrap_or(folder)).join(&name));
        [folder.join(".debug").join(&name), folder.join(&name)].into_iter().chain(under).collect::<Vec<_>>()
    });
    by_id.chain(beside).find(|candidate| candidate != path && is_of(candidate, build_id))
}

/// Finds the supplementary file, into which `dwz` moves debug information that several files share.
pub(super) fn supplement(path: &Path, roots: &[PathBuf]) -> Option<PathBuf> {
    let file = ReadCache::new(File::open(path).ok()?);
    let (name, build_id) = Elf::parse(&file).ok()?.gnu_debugaltlink().ok()??;
    let by_id = roots.iter().filter_map(|root| Some(root.join(by_build_id(build_id)?)));
    let beside = path.parent().map(|folder| folder.join(String::from_utf8_lossy(name).as_ref()));
    by_id.chain(beside).find(|candidate| is_of(candidate, build_id))
}

/// The build ID of the supplementary file that the debug file at `path` needs, if any.
pub(super) fn supplement_id(path: &Path) -> Option<Vec<u8>> {
    with_elf(path, |elf| Some(elf.gnu_debugaltlink().ok()??.1.to_vec()))?
}

fn is_of(path: &Path, build_id: &[u8]) -> bool {
    with_elf(path, |elf| elf.build_id().ok().flatten().unwrap_or_default() == build_id) == Some(true)
}

fn by_build_id(build_id: &[u8]) -> Option<PathBuf> {
    let (first, rest) = build_id.split_first().filter(|(_, rest)| !rest.is_empty())?;
    Some(PathBuf::from(format!(".build-id/{first:02x}/{}.debug", hex(rest))))
}

/// Formats bytes in hexadecimal, as `readelf` prints a build-id.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// A section's decompressed bytes; empty if the file lacks the section.
pub(crate) fn section(elf: &Elf<'_>, name: &str) -> Vec<u8> {
    let data = elf.section_by_name(name).and_then(|section| section.uncompressed_data().ok());
    data.map_or_default(Cow::into_owned)
}

/// Parses the ELF file at `path` and passes it to `read`; `None` if that fails.
pub fn with_elf<T>(path: &Path, read: impl FnOnce(&Elf<'_>) -> T) -> Option<T> {
    let file = ReadCache::new(File::open(path).ok()?);
    let elf = Elf::parse(&file).ok()?;
    Some(read(&elf))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_function_ends_where_its_size_says() {
        let symbol = |address, size, name: &str| super::Symbol { address, size, name: name.to_owned() };
        let table = super::Table::new(vec![symbol(0x30, 4, "last"), symbol(0x10, 0x10, "first")]);
        let at = |address| table.find(address).map(|symbol| &*symbol.name);
        assert_eq!(
            [0xF, 0x10, 0x1F, 0x20, 0x33, 0x34].map(at),
            [None, Some("first"), Some("first"), None, Some("last"), None]
        );
    }
}
