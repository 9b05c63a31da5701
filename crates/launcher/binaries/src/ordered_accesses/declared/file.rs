//! Decides what is known about the atomic accesses of one file, and what it lacks.

use super::binary::Binary;
use super::gap::Gap;
use super::headers::{Reach, Search};
use super::marks::{self, Marks, Ranges};
use super::search::{self, Found, Knowledge, Undescribed};
use relive_debuginfo::names::{DEBUG_ROOT, DebugInfo, Language, LineTable, demangle, hex};
use relive_processes::program_names::Kind;
use relive_sources::read_source;
use std::collections::{BTreeSet, HashSet};
use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Where a distribution installs programs and libraries.
const SYSTEM_FOLDERS: [&str; 8] =
    ["/bin", "/lib", "/lib64", "/usr/bin", "/usr/sbin", "/usr/lib", "/usr/lib64", "/usr/libexec"];

/// Whether a missing debug file may be fetched from the servers in `DEBUGINFOD_URLS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fetch {
    Never,
    IfSetUp,
}

/// An executable or library that is being examined.
pub(super) struct File<'a> {
    path: &'a Path,
    binary: Binary<'a>,
    origin: Origin,
}

/// What the knowledge about a file comes from.
enum Origin {
    ThreadLibrary,
    LanguageLibrary,
    /// Its debug information, the line tables in that, and the functions that those leave out.
    Debug(Box<DebugInfo>, Vec<LineTable>, Undescribed),
    /// One of the distribution's files without atomic instructions is taken to have no atomic accesses.
    NoAtomics,
    Stripped,
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

pub(super) fn is_glibc(path: &Path) -> bool {
    Kind::Glibc.includes(name(path))
}

fn is_of_distribution(path: &Path) -> bool {
    path.canonicalize().is_ok_and(|real| SYSTEM_FOLDERS.iter().any(|folder| real.starts_with(folder)))
}

fn roots() -> [PathBuf; 1] {
    [PathBuf::from(DEBUG_ROOT)]
}

pub(super) fn has_debug_information(path: &Path) -> bool {
    DebugInfo::exists(path, &roots())
}

pub(super) fn has_debuginfod() -> bool {
    env::var_os("DEBUGINFOD_URLS").is_some_and(|urls| !urls.is_empty())
}

/// Asks the client of elfutils for the debug file with this build ID. It keeps a cache of its own.
fn fetch_debug(build_id: &[u8], fetch: Fetch) -> Option<PathBuf> {
    if fetch == Fetch::Never || !has_debuginfod() {
        return None;
    }
    let id = hex(build_id);
    let mut command = Command::new("debuginfod-find");
    let found = command.args(["debuginfo", &id]).stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    let path = str::from_utf8(&found.stdout).ok()?.trim_end();
    found.status.success().then(|| path.into())
}

impl<'a> File<'a> {
    /// Returns `None` if `bytes`, the content of `path`, are no ELF file.
    pub(super) fn open(path: &'a Path, bytes: &'a [u8], fetch: Fetch) -> Option<Self> {
        let binary = Binary::parse(bytes)?;
        let origin = Self::origin(path, &binary, fetch);
        Some(Self { path, binary, origin })
    }

    fn origin(path: &Path, binary: &Binary<'_>, fetch: Fetch) -> Origin {
        if !binary.has_sections() {
            return Origin::Stripped;
        }
        if Kind::LanguageLibrary.includes(name(path)) {
            return Origin::LanguageLibrary;
        }
        // Even with debug information: these libraries also poll variables that they do not declare atomic.
        if Kind::ThreadLibrary.includes(name(path)) {
            return Origin::ThreadLibrary;
        }
        let open = |file: &Path| DebugInfo::open_whole(file, &roots(), |build_id| fetch_debug(build_id, fetch));
        let debug = open(path);
        if debug.is_none() && is_of_distribution(path) && !search::has_atomic_instructions(binary) {
            return Origin::NoAtomics;
        }
        let debug = debug.or_else(|| open(&fetch_debug(binary.build_id()?, fetch)?));
        let Some(debug) = debug else { return Origin::Stripped };
        let tables = debug.line_tables();
        let undescribed = Undescribed::in_file(binary, &Ranges::described_by(&tables));
        Origin::Debug(Box::new(debug), tables, undescribed)
    }

    /// The plain accesses to order.
    pub(super) fn accesses(&self) -> Found {
        let knowledge = match &self.origin {
            Origin::NoAtomics => return Found::default(),
            Origin::Stripped => Knowledge::Nothing,
            Origin::ThreadLibrary => Knowledge::ThreadLibrary,
            Origin::LanguageLibrary => Knowledge::of_language_library(&self.binary),
            Origin::Debug(debug, tables, undescribed) => {
                let addresses = undescribed.functions.iter().map(|(address, _)| *address);
                let whole = if undescribed.are_few() { addresses.collect() } else { HashSet::new() };
                Knowledge::Marks(Box::new(Marks::of(self.path, self.binary.bytes, debug, tables)), whole)
            }
        };
        search::accesses(&self.binary, &knowledge)
    }

    /// Why [`Self::accesses`] may lack some.
    pub(super) fn gap(&self) -> Option<Gap> {
        let is_users = !is_of_distribution(self.path);
        match &self.origin {
            Origin::Stripped if is_users => Some(Gap::DebugInformation),
            Origin::Stripped => Some(Gap::DebugPackage),
            Origin::Debug(_, _, undescribed)
                if !undescribed.are_few() && (is_users || undescribed.has_atomic_instructions) =>
            {
                Some(Gap::Lines(self.largest(undescribed)))
            }
            // A distribution installs no sources with its debug information.
            Origin::Debug(debug, tables, _) if is_users => self.gap_in_sources(debug, tables),
            Origin::Debug(..) | Origin::NoAtomics | Origin::ThreadLibrary | Origin::LanguageLibrary => None,
        }
    }

    /// The name of the function that makes the most accesses.
    fn largest(&self, undescribed: &Undescribed) -> Option<String> {
        let (largest, _) = undescribed.functions.iter().max_by_key(|(_, accesses)| accesses)?;
        let (symbol, _) = self.binary.symbols().find(|(_, address)| address == largest)?;
        Some(relive_debuginfo::frames::plain(&demangle(symbol)))
    }

    fn gap_in_sources(&self, debug: &DebugInfo, tables: &[LineTable]) -> Option<Gap> {
        let built = self.path.metadata().and_then(|file| file.modified()).ok()?;
        let mut sources: BTreeSet<PathBuf> = tables.iter().flat_map(marks::sources_of).map(PathBuf::from).collect();
        let missing = Search::of(tables).read(Reach::Own, |header, _| _ = sources.insert(header.to_owned()));
        for source in sources {
            match source.metadata().and_then(|file| file.modified()) {
                Ok(modified) if modified > built => return Some(Gap::Rebuild(source)),
                Ok(_) if read_source(&source).is_some() => {}
                _ => return Some(Gap::Source(source)),
            }
        }
        if let Some(name) = missing {
            return Some(Gap::Header(name));
        }
        let in_c = tables.iter().filter(|table| table.language == Language::C);
        let untyped = in_c.filter(|table| !debug.shows_atomic_types(table.unit));
        let has_atomics = |text: String| text.contains("_Atomic") || text.contains("stdatomic.h");
        let source = untyped.flat_map(marks::sources_of).find(|source| read_source(source).is_some_and(has_atomics))?;
        Some(Gap::Types(source.to_owned()))
    }
}
