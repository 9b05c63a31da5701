//! The checks of `relive doctor`: whether this machine can record, and how well a given program will record.
//!
//! The program is only read, never started. `host` checks the machine, `module` reads one ELF file, `code` counts its
//! instructions, `search` finds libraries as the dynamic loader would, and `verdict` turns the findings into advice.

mod code;
mod host;
mod module;
mod search;
mod verdict;

pub use code::CodeCounts;
pub use host::{Check, State, check_host, check_runtime};
pub use module::{Language, Module, Role};
pub use verdict::{Level, Verdict};

use crate::ordered_accesses::declared::{self, FileAtomics, Incomplete};
use relive_processes::program::{Program, ProgramError, checks_leaks};
use schemars::JsonSchema;
use search::Search;
use serde::Serialize;
use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Why a program cannot be examined.
#[derive(Debug, thiserror::Error)]
pub enum DoctorError {
    /// The file does not exist or is not a program.
    #[error(transparent)]
    Program(#[from] ProgramError),
    /// The file cannot be read.
    #[error("read {}: {cause}; make it readable", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// The file is not valid ELF.
    #[error("read {}: not a valid ELF file ({cause}); build it again", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The ELF parser's error.
        cause: object::Error,
    },
}

/// The findings for a program and its libraries.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ProgramReport {
    /// The path of the examined file. For a script this is its interpreter.
    pub program: String,
    /// Why the program cannot be recorded at all, if that is the case.
    pub not_recordable: Option<String>,
    /// The program first, then its libraries in the loader's order.
    pub modules: Vec<Module>,
    /// Libraries that were not found.
    pub missing: Vec<String>,
    /// Whether `--level atomics` knows all atomic accesses of the program and its libraries.
    pub atomics_complete: bool,
    /// The files whose atomic accesses it does not all know.
    pub incomplete: Vec<Incomplete>,
    /// The conclusions, most serious first. Never empty.
    pub verdicts: Vec<Verdict>,
}

/// Examines the program `name`, looked up as a shell would, and all libraries that it depends on.
///
/// # Errors
/// [`DoctorError`] if the program is missing, unreadable or damaged. A program that cannot be recorded yields a
/// verdict, not an error.
pub fn check_program(name: &OsString) -> Result<ProgramReport, DoctorError> {
    let found = Program::find_any(std::slice::from_ref(name));
    let lacks_glibc = found.as_ref().is_ok_and(|program| program.lacks_glibc().is_some());
    let (path, not_recordable) = match found {
        Ok(program) => (program.executable, None),
        Err(ProgramError::NotRecordable { path, why }) => (path, Some(why)),
        Err(other) => return Err(other.into()),
    };
    let bytes = fs::read(&path).map_err(|cause| DoctorError::Read { path: path.clone(), cause })?;
    let main = module::read(&path, &bytes, Role::Program).map_err(|cause| match not_recordable {
        // A program for another architecture fails to parse, but is not damaged.
        Some(why) => ProgramError::NotRecordable { path: path.clone(), why }.into(),
        None => DoctorError::Damaged { path: path.clone(), cause },
    })?;
    let mut search = Search::from_environment();
    let mut missing = Vec::new();
    let mut modules = vec![main];
    let mut known: BTreeSet<String> = BTreeSet::new();
    let mut queue: VecDeque<(String, usize)> = modules[0].needed.iter().map(|name| (name.clone(), 0)).collect();
    while !lacks_glibc && let Some((name, by)) = queue.pop_front() {
        if !known.insert(name.clone()) {
            continue;
        }
        match library(&mut search, &name, &modules[by]) {
            Some(found) => {
                let index = modules.len();
                queue.extend(found.needed.iter().map(|name| (name.clone(), index)));
                modules.push(found);
            }
            None => missing.push(name),
        }
    }
    let has_level = !lacks_glibc && not_recordable.is_none() && modules[0].language != Some(Language::Go);
    let examined = if has_level { &modules[..] } else { &[] };
    let paths = examined.iter().map(|module| Path::new(&module.path));
    let atomics: Vec<(&Path, FileAtomics)> = paths.filter_map(|path| Some((path, FileAtomics::of(path)?))).collect();
    let incomplete = declared::incomplete(atomics.iter().map(|(path, found)| (*path, found)));
    let atomics_complete = atomics.len() == modules.len() && incomplete.is_empty() && missing.is_empty();
    let mut verdicts = if lacks_glibc {
        vec![verdict::without_glibc()]
    } else {
        let certain = atomics.first().map_or(0, |(_, found)| found.certain);
        verdict::verdicts_for(not_recordable, &modules, &missing, certain as u64, atomics_complete)
    };
    if not_recordable.is_none() && checks_leaks(&path) {
        verdicts.push(verdict::of_leak_check());
    }
    verdicts.extend(verdict::of_atomics_level(atomics_complete, &incomplete));
    verdicts.sort_by_key(|verdict| std::cmp::Reverse(verdict.level));
    let program = path.to_string_lossy().into_owned();
    let not_recordable = not_recordable.map(str::to_owned);
    Ok(ProgramReport { program, not_recordable, modules, missing, atomics_complete, incomplete, verdicts })
}

/// Finds and reads the library `name` that the module `by` needs. Like the dynamic loader, skips candidates that are
/// not 64-bit x86 objects.
fn library(search: &mut Search, name: &str, by: &Module) -> Option<Module> {
    search.candidates(name, by).into_iter().find_map(|path| {
        let bytes = fs::read(&path).ok()?;
        let path = fs::canonicalize(&path).unwrap_or(path);
        module::read(&path, &bytes, role(name)).ok()
    })
}

/// Classifies a library by its file name. glibc and libstdc++ are special because the symbol table in `relive_libc_table`
/// already covers their internal locks.
fn role(name: &str) -> Role {
    const GLIBC: [&str; 9] = [
        "libc.so.",
        "ld-linux-x86-64.so.",
        "libpthread.so.",
        "libm.so.",
        "libmvec.so.",
        "libdl.so.",
        "librt.so.",
        "libresolv.so.",
        "libutil.so.",
    ];
    const CXX: [&str; 3] = ["libstdc++.so.", "libc++.so.", "libc++abi.so."];
    let file = Path::new(name).file_name().map_or_default(|f| f.to_string_lossy());
    let is_one_of = |prefixes: &[&str]| prefixes.iter().any(|prefix| file.starts_with(prefix));
    if is_one_of(&GLIBC) {
        Role::Glibc
    } else if is_one_of(&CXX) {
        Role::Cxx
    } else {
        Role::Library
    }
}

#[cfg(test)]
mod tests {
    use super::{Level, Role, check_program};
    use relive_libc_table::Treatment;

    #[test]
    fn a_small_program_of_the_system_can_be_recorded() {
        let report = check_program(&"true".into()).unwrap();
        assert_eq!(report.not_recordable, None);
        assert_eq!(report.modules[0].role, Role::Program);
        assert!(report.modules.iter().any(|module| module.role == Role::Glibc), "{:?}", report.modules);
        assert!(report.missing.is_empty(), "{:?}", report.missing);
        assert!(report.modules[0].imports.iter().any(|s| s.name == "exit" && s.treatment == Treatment::Ordered));
        assert!(report.verdicts.iter().all(|verdict| verdict.level < Level::Fatal), "{:?}", report.verdicts);
    }
}
