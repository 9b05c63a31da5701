//! Compiles guests into a cache that test binaries share while they run in parallel.
//!
//! An output's name is a hash of all its inputs, and it appears under that name only when it is complete.

use super::registry::{self, Guest};
use super::scratch;
use crate::needs;
use crate::runner::skip;
use std::collections::hash_map::DefaultHasher;
use std::ffi::OsString;
use std::hash::{Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Part of every hash. Increase it when the build procedure changes.
const BUILD_VERSION: u32 = 1;

/// A compiled guest.
#[derive(Clone, Debug)]
pub struct Program {
    /// The executable.
    pub path: PathBuf,
}

impl Guest {
    /// Builds the guest, unless it is already in the cache.
    pub fn program(&self) -> Result<Program, String> {
        if let Some(path) = self.needs.iter().find(|path| !path.exists()) {
            skip(&format!("needs {}, which this machine lacks", path.display()));
        }
        if self.compiler.as_deref() == Some("clang") {
            needs::CLANG.require();
        }
        if self.flags.iter().any(|flag| flag == "-latomic") {
            needs::LIBATOMIC.require();
        }
        let folder = scratch().join(format!("{}-{:016x}", self.name, self.input_hash()));
        let program = Program { path: folder.join(stem(&self.source)) };
        if !program.path.exists() {
            self.build_into(&folder)?;
        }
        Ok(program)
    }

    fn build_into(&self, folder: &Path) -> Result<(), String> {
        let fresh = tempfile::tempdir_in(scratch()).expect("a folder to build in");
        let c = self.compiler.as_deref().unwrap_or("gcc");
        for plugin in &self.plugins {
            let output = fresh.path().join(format!("{}.so", stem(plugin)));
            compile(c, plugin, &output, &["-shared".to_owned(), "-fPIC".to_owned()])?;
        }
        for program in &self.programs {
            compile(c, program, &fresh.path().join(stem(program)), &self.flags)?;
        }
        compile(c, &self.source, &fresh.path().join(stem(&self.source)), &self.flags)?;
        // If another test wins the race, its directory is already in place and holds the same program.
        if std::fs::rename(fresh.path(), folder).is_ok() {
            let _ = fresh.keep();
        }
        if folder.is_dir() { Ok(()) } else { Err(format!("cannot create {}", folder.display())) }
    }

    fn input_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        BUILD_VERSION.hash(&mut hasher);
        (&self.compiler, &self.flags).hash(&mut hasher);
        for source in self.sources().chain(["transcript.h", "rounds.h", "races/twins.h"]) {
            let path = registry::folder().join(source);
            source.hash(&mut hasher);
            std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display())).hash(&mut hasher);
            // The race detector distrusts source that is newer than the program, as it is after a checkout.
            path.metadata().and_then(|file| file.modified()).ok().hash(&mut hasher);
        }
        hasher.finish()
    }
}

fn stem(source: &str) -> &str {
    Path::new(source).file_stem().and_then(|stem| stem.to_str()).expect("a source has a name")
}

/// Compiles one source file, with the compiler `c` if it is in C. The compiler runs in the guests' directory, so that
/// line tables have short relative paths.
fn compile(c: &str, source: &str, output: &Path, flags: &[String]) -> Result<(), String> {
    let mut command = match Path::new(source).extension().and_then(|kind| kind.to_str()) {
        Some("c") => c_like(c, "-std=gnu11"),
        Some("cpp") => c_like("g++", "-std=gnu++20"),
        Some("rs") => rust(),
        _ => return Err(format!("{source} is not a C, C++ or Rust source")),
    };
    command.current_dir(registry::folder()).arg(source).arg("-o").arg(output).args(flags);
    let done = command.output().map_err(|error| format!("cannot start {command:?}: {error}"))?;
    if done.status.success() {
        return Ok(());
    }
    Err(format!("{source} does not compile\n{}", String::from_utf8_lossy(&done.stderr)))
}

fn c_like(compiler: &str, standard: &str) -> Command {
    let mut command = Command::new(compiler);
    command.args([standard, "-O1", "-g", "-Wall", "-Wextra", "-Werror", "-pthread", "-D_GNU_SOURCE"]);
    // Guests truncate strings on purpose, and newer compilers warn about more such cases.
    command.arg(if compiler == "clang" { "-Wno-format" } else { "-Wno-format-truncation" });
    command
}

fn rust() -> Command {
    let compiler = std::env::var_os("RUSTC").unwrap_or_else(|| OsString::from("rustc"));
    let mut command = Command::new(compiler);
    command.args(["--edition", "2024", "-g", "-O", "-D", "warnings"]);
    command
}
