//! What a program's source says about its atomic operations.
//!
//! A file is used only if it is the compiled text (`file`). What it says is added to the [`Facts`], which the launcher
//! keeps with the trace, and which take precedence over the files from then on. That a file is unusable is not kept.
//!
//! Every reader of C and C++ source builds on [`tokens`], [`directives`] and [`includes`].
#![forbid(unsafe_code)]

pub mod directives;
mod fences;
mod file;
mod fortran;
pub mod includes;
mod operations;
pub mod tokens;
mod unit_atomics;

use file::SourceFile;
pub use file::read_source;
use object::Object;
pub use operations::{Moves, Operation, Sides};
use relive_debuginfo::frames::{is_system, is_system_module};
use relive_debuginfo::names::{CompiledFile, Frame, Language, SourceUnit, hex, source_units, with_elf};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
pub use unit_atomics::UnitAtomics;

/// Why a source file says nothing about a binary.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// The file is not there, or can't be read.
    #[error("the source file {0} is missing")]
    Missing(String),
    /// The file is not known to be the compiled text.
    #[error("the source file {0} has changed since the build")]
    Changed(String),
    /// An included file is in none of the likely folders.
    #[error("the header {0}, which may define a fence, was not found")]
    Header(String),
    /// The binary is stripped, or is a part of the system and has no lines for the code.
    #[error("{0} is stripped of its debug information")]
    Stripped(String),
}

impl Unusable {
    /// What the user can do about it.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Missing(_) | Self::Changed(_) => {
                "build and record again, and run `relive races` or `relive pack` while the source is in place"
            }
            Self::Header(_) => "copy it next to the file that includes it, then build and record again",
            Self::Stripped(_) => "build it with -g, do not strip it, and record again",
        }
    }
}

/// What is missing to decide a possible race.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lacking {
    /// The file, and what is wrong with it.
    pub why: Unusable,
    /// Whether the code in question belongs to one of the system's libraries.
    pub is_of_system: bool,
}

/// What has been learnt from the source of each binary. It holds paths and positions, but no source text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// The key names the version of the format.
    #[serde(rename = "binaries_v1")]
    binaries: BTreeMap<String, BinaryFacts>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct BinaryFacts {
    files: BTreeMap<String, Vec<Operation>>,
    /// Whether each compilation unit uses a fence, by its offset in `.debug_info`.
    fences: BTreeMap<usize, bool>,
    /// By the same offset.
    #[serde(default)]
    units: BTreeMap<usize, UnitAtomics>,
}

impl Facts {
    /// Parses stored facts; `None` if they are damaged or in another format.
    pub fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// The form in which facts are stored.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Adds the facts of `other`, which take precedence.
    pub fn merge(&mut self, other: Self) {
        for (key, facts) in other.binaries {
            let own = self.binaries.entry(key).or_default();
            own.files.extend(facts.files);
            own.fences.extend(facts.fences);
            own.units.extend(facts.units);
        }
    }
}

/// One build of a program or library.
#[derive(Debug)]
pub struct Binary {
    /// Its key in the facts. The build-id is not enough, because another memory order often gives the same bytes.
    key: String,
    built: Duration,
}

/// The source of a recording's binaries. Times count from the epoch.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    facts: RefCell<Facts>,
    recorded: Option<Duration>,
    copies: BTreeMap<OsString, Duration>,
    files: RefCell<HashMap<String, Option<Rc<SourceFile>>>>,
    /// The results of [`Sources::verified`] and [`Sources::find_fence`], by binary and unit.
    checked: RefCell<HashMap<(String, usize, String), bool>>,
    open_fences: RefCell<HashMap<(String, usize), Unusable>>,
}

/// Whether the frame is in a system library, or in a header or crate that comes with the compiler. Their source is never
/// consulted.
pub fn is_library(frame: &Frame) -> bool {
    // clang reaches the system's headers through `/usr/bin/../lib/gcc`.
    const FOLDERS: [&str; 4] = ["/include/c++/", "/lib/gcc/", "/lib/clang/", "/rust/deps/"];
    is_system(frame) || frame.file.as_ref().is_some_and(|file| FOLDERS.iter().any(|folder| file.contains(folder)))
}

fn is_own(path: &str) -> bool {
    // Compilers invent names such as `<built-in>`.
    !path.ends_with('>') && !is_library(&Frame { file: Some(path.to_owned()), ..Frame::default() })
}

/// The files of the user's from which a unit has code.
fn own_files(unit: &SourceUnit) -> impl Iterator<Item = &String> {
    unit.files.iter().filter(|(path, file)| !file.positions.is_empty() && is_own(path)).map(|(path, _)| path)
}

impl Sources {
    /// Starts from the stored `facts` of a recording that began at `recorded`. `copies` has the file name of each saved
    /// copy of a binary, with the modification time of its original.
    pub fn new(facts: Facts, recorded: Duration, copies: BTreeMap<OsString, Duration>) -> Self {
        Self { facts: facts.into(), recorded: Some(recorded), copies, ..Self::default() }
    }

    /// Returns a function that makes a copy in another thread.
    pub fn for_thread(&self) -> impl FnOnce() -> Self + Send + use<> {
        let (facts, recorded, copies) = (self.facts(), self.recorded, self.copies.clone());
        move || Self { facts: facts.into(), recorded, copies, ..Self::default() }
    }

    /// All that is known by now.
    pub fn facts(&self) -> Facts {
        self.facts.borrow().clone()
    }

    /// Learns all that an analysis could ask about the binary at `path`. `roots` are searched for its debug information.
    pub fn learn_all(&self, path: &Path, roots: &[PathBuf]) {
        let module = Frame { module: Some(path.to_string_lossy().into_owned()), ..Frame::default() };
        let Some(binary) = self.binary(path).filter(|_| !is_system_module(&module)) else { return };
        source_units(path, roots, |unit| {
            let mut has_weak_order = false;
            for file in unit.files.keys().filter(|file| is_own(file)) {
                has_weak_order |= self.with_operations(&binary, unit, file, |all| {
                    all.iter().any(|it| it.relaxed || it.sides != Sides::Both)
                }) == Ok(true);
            }
            // The analysis reports what stays unknown.
            if unit.language != Language::Rust {
                let _ = self.atomics_of(&binary, unit);
            }
            if has_weak_order || unit.language == Language::Fortran {
                let _ = self.has_fence(&binary, unit);
            }
        });
    }

    /// Identifies the build at `path`; `None` if that is no readable ELF file.
    pub fn binary(&self, path: &Path) -> Option<Binary> {
        let status = path.metadata().ok()?;
        let original = self.copies.get(path.file_name()?).copied();
        let built = original.unwrap_or(file::time(status.mtime(), status.mtime_nsec()));
        let id = with_elf(path, |file| hex(file.build_id().ok().flatten().unwrap_or_default()))?;
        Some(Binary { key: format!("{id}-{}-{}", status.len(), built.as_nanos()), built })
    }

    /// The atomic operation at a frame's position, if there is one.
    ///
    /// # Errors
    /// If the facts lack the file, and it is [`Unusable`].
    pub fn operation(&self, binary: &Binary, unit: &SourceUnit, frame: &Frame) -> Result<Option<Operation>, Unusable> {
        let (Some(path), Some(line)) = (&frame.file, frame.line) else { return Ok(None) };
        self.with_operations(binary, unit, path, |all| operations::at(all, line, frame.column))
    }

    /// The text of a frame's line, if its file is still the compiled one.
    pub fn line(&self, binary: &Binary, unit: &SourceUnit, frame: &Frame) -> Option<String> {
        let file = self.verified(binary, unit, frame.file.as_ref()?).ok()?;
        Some(file.line(frame.line?)?.trim().to_owned()).filter(|text| !text.is_empty())
    }

    /// Whether the code of a unit uses a fence.
    ///
    /// # Errors
    /// If none is found, but one of its files is [`Unusable`].
    pub fn has_fence(&self, binary: &Binary, unit: &SourceUnit) -> Result<bool, Unusable> {
        if let Some(&known) = self.facts.borrow().binaries.get(&binary.key).and_then(|it| it.fences.get(&unit.offset)) {
            return Ok(known);
        }
        let key = (binary.key.clone(), unit.offset);
        if let Some(why) = self.open_fences.borrow().get(&key) {
            return Err(why.clone());
        }
        let found = self
            .find_fence(binary, unit)
            .inspect_err(|why| _ = self.open_fences.borrow_mut().insert(key, why.clone()))?;
        self.facts.borrow_mut().binaries.entry(binary.key.clone()).or_default().fences.insert(unit.offset, found);
        Ok(found)
    }

    /// What could make a load of the unit atomic. A header that is not found is taken to have nothing of the kind.
    ///
    /// # Errors
    /// If one of its files is [`Unusable`].
    pub fn atomics_of(&self, binary: &Binary, unit: &SourceUnit) -> Result<UnitAtomics, Unusable> {
        if let Some(known) = self.facts.borrow().binaries.get(&binary.key).and_then(|it| it.units.get(&unit.offset)) {
            return Ok(known.clone());
        }
        let (files, unusable) = self.files_of(binary, unit);
        if let Some(why) = unusable.into_iter().find(|why| !matches!(why, Unusable::Header(_))) {
            return Err(why);
        }
        let found = UnitAtomics::of(&files);
        self.facts
            .borrow_mut()
            .binaries
            .entry(binary.key.clone())
            .or_default()
            .units
            .insert(unit.offset, found.clone());
        Ok(found)
    }

    fn with_operations<T>(
        &self,
        binary: &Binary,
        unit: &SourceUnit,
        path: &str,
        read: impl FnOnce(&[Operation]) -> T,
    ) -> Result<T, Unusable> {
        let binaries = &mut self.facts.borrow_mut().binaries;
        if let Some(known) = binaries.get(&binary.key).and_then(|facts| facts.files.get(path)) {
            return Ok(read(known));
        }
        let file = self.verified(binary, unit, path)?;
        binaries.entry(binary.key.clone()).or_default().files.insert(path.to_owned(), file.operations.clone());
        Ok(read(&file.operations))
    }

    /// The file at `path`, if `unit` was compiled from it.
    fn verified(&self, binary: &Binary, unit: &SourceUnit, path: &str) -> Result<Rc<SourceFile>, Unusable> {
        let read = || SourceFile::read(path, unit.language).map(Rc::new);
        let file = self.files.borrow_mut().entry(path.to_owned()).or_insert_with(read).clone();
        let file = file.ok_or_else(|| Unusable::Missing(path.to_owned()))?;
        let check = || file.is(unit.files.get(path).unwrap_or(&CompiledFile::default()), binary.built, self.recorded);
        let key = (binary.key.clone(), unit.offset, path.to_owned());
        let is_compiled = *self.checked.borrow_mut().entry(key).or_insert_with(check);
        if is_compiled { Ok(file) } else { Err(Unusable::Changed(path.to_owned())) }
    }

    /// A fence in the usable files is enough.
    fn find_fence(&self, binary: &Binary, unit: &SourceUnit) -> Result<bool, Unusable> {
        if unit.language == Language::Fortran {
            return Ok(unit.files.keys().any(|path| self.verified(binary, unit, path).is_ok_and(|it| it.has_flush)));
        }
        let (files, mut unusable) = self.files_of(binary, unit);
        let compiled = files.iter().flat_map(|(path, file)| {
            let table = unit.files.get(path);
            file.definitions.iter().filter(move |it| table.is_some_and(|table| table.has_code_in(&it.lines)))
        });
        if fences::reach_fence(compiled.collect(), files.iter().flat_map(|(_, file)| &file.definitions)) {
            return Ok(true);
        }
        unusable.pop().map_or(Ok(false), Err)
    }

    /// Reads the files of a unit and all that they include. Also returns what is unusable, the worst last.
    fn files_of(&self, binary: &Binary, unit: &SourceUnit) -> (Vec<(String, Rc<SourceFile>)>, Vec<Unusable>) {
        let named = || unit.files.keys().filter(|path| is_own(path));
        let mut search = includes::HeaderSearch::around(named().chain([&unit.folder]).map(Path::new));
        // A header's checksum and positions are under the line table's spelling of its path.
        let spellings: HashMap<PathBuf, &String> =
            named().filter_map(|path| Some((Path::new(path).canonicalize().ok()?, path))).collect();
        let mut pending: Vec<String> = own_files(unit).cloned().collect();
        let mut seen = BTreeSet::new();
        let mut files = Vec::new();
        let mut unusable = Vec::new();
        while let Some(path) = pending.pop() {
            if !is_own(&path) || !seen.insert(path.clone()) {
                continue;
            }
            let Ok(file) = self.verified(binary, unit, &path).map_err(|why| unusable.push(why)) else { continue };
            // A name without a suffix is a macro, or the header of a C++ library.
            for include in file.includes.iter().filter(|include| include.name.contains('.')) {
                let spelt = |real: PathBuf| {
                    spellings.get(&real).map_or_else(|| real.to_string_lossy().into_owned(), |&it| it.clone())
                };
                match search.find(include, Path::new(&path)) {
                    Some(headers) => pending.extend(headers.iter().flat_map(|it| it.canonicalize()).map(spelt)),
                    None => unusable.insert(0, Unusable::Header(include.name.clone())),
                }
            }
            files.push((path, file));
        }
        (files, unusable)
    }
}

#[cfg(test)]
mod tests;
