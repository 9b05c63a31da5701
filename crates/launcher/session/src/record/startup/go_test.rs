//! Makes `go test` run its tests. Without `-count=1` it prints a cached result for a package that has passed before.
//!
//! The flag goes into a copy of the file that `go env -w` writes, which `GOENV` names. It thus reaches a `go` behind a
//! script. `GOFLAGS` is extended only if it is set, and so hides that file: many makefiles pass `$(GOFLAGS)` to
//! `go build`, which refuses `-count` on its command line.

use relive_processes::program::Program;
use relive_trace::reader::checksum;
use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

const FLAG: &str = "-count=1";
const SETTING: &str = "GOFLAGS=";
/// How much of a script is searched.
const SCRIPT_BYTES: u64 = 64 << 10;

/// Whether the command or its script mentions `go test`, or runs inside a Go module. Other recordings keep their
/// environment as it is.
pub(super) fn may_be_started_by(program: &Program) -> bool {
    let words: Vec<&[u8]> = program.command.iter().map(|word| word.as_bytes()).collect();
    let mentions = |text: &[u8]| memchr::memmem::find(text, b"go test").is_some();
    let is_module = |folder: &Path| folder.join("go.mod").is_file() || folder.join("go.work").is_file();
    let script =
        if program.path == program.executable { program.command.get(1).map(Path::new) } else { Some(&*program.path) };
    let is_make_folder = |pair: &[OsString]| pair[0] == "-C" && is_module(Path::new(&pair[1]));
    mentions(&words.join(&b' '))
        || env::current_dir().is_ok_and(|folder| folder.ancestors().any(is_module))
        || program.command.windows(2).any(is_make_folder)
        || script.and_then(head_of).is_some_and(|text| mentions(&text))
        || program.path.ends_with("make") && head_of(Path::new("Makefile")).is_some_and(|text| mentions(&text))
}

fn head_of(path: &Path) -> Option<Vec<u8>> {
    // Reading a pipe or a file of the kernel would take the data from the program.
    if !fs::metadata(path).is_ok_and(|found| found.is_file() && found.len() > 0) {
        return None;
    }
    let mut head = Vec::new();
    File::open(path).ok()?.take(SCRIPT_BYTES).read_to_end(&mut head).ok()?;
    Some(head)
}

/// The environment variable that turns off the cache of test results. Its file is created in `cache`.
pub(super) fn uncached(cache: &Path) -> Option<(&'static str, OsString)> {
    if let Some(flags) = env::var_os("GOFLAGS").filter(|flags| !flags.is_empty()) {
        // Of two counts the last one holds, so the user's own does.
        let mut value = OsString::from(format!("{FLAG} "));
        value.push(flags);
        return Some(("GOFLAGS", value));
    }
    let settings = with_flag(&settings_file().and_then(|file| fs::read_to_string(file).ok()).unwrap_or_default());
    let path = cache.join(format!("go-env-{:016x}", checksum(settings.as_bytes()).ok()?));
    if fs::read(&path).ok().as_deref() != Some(settings.as_bytes()) {
        let mut fresh = NamedTempFile::new_in(cache).ok()?;
        fresh.write_all(settings.as_bytes()).ok()?;
        fresh.persist(&path).ok()?;
    }
    Some(("GOENV", path.into()))
}

/// The file that `go` would read, as `go help environment` describes it.
fn settings_file() -> Option<PathBuf> {
    let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    match set("GOENV") {
        Some(file) => (file != Path::new("off")).then_some(file),
        None => Some(set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?.join("go/env")),
    }
}

fn with_flag(settings: &str) -> String {
    let flags = settings.lines().rev().find_map(|line| line.strip_prefix(SETTING)).unwrap_or_default();
    let mut lines: Vec<&str> = settings.lines().filter(|line| !line.starts_with(SETTING)).collect();
    let own = format!("{SETTING}{FLAG} {flags}\n");
    lines.push(&own);
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::with_flag;

    #[test]
    fn the_users_settings_and_flags_stay() {
        assert_eq!(with_flag(""), "GOFLAGS=-count=1 \n");
        assert_eq!(with_flag("GOFLAGS=-tags=a\nGOPROXY=off\n"), "GOPROXY=off\nGOFLAGS=-count=1 -tags=a\n");
    }
}
