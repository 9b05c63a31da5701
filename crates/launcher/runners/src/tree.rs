//! Finds out from a run's trace whether a test runner is in its process tree.
//!
//! Most runners are libraries or scripts, whose process has the name of the test or of an interpreter. But a trace names
//! each binary, and holds each script that was read. Whatever cannot be read shows no runner, and so refuses no hunt.

use memchr::memmem;
use relive_store::process_tree::{self, Member};
use relive_store::saved_files;
use relive_trace::compressed::Contents;
use relive_trace::job::{rank_folder, ranks_in};
use relive_trace::recording::{Recording, inputs_name};
use std::cell::RefCell;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// A file is searched in parts of this size.
const PART_BYTES: u64 = 1 << 20;

/// What shows that a runner took part in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Sign {
    /// A process runs the program with this name.
    Program(&'static str),
    /// A process has executed, loaded or read a file with this text, which is from the runner's code.
    Code(&'static str),
}

/// The processes of a run.
pub(super) trait Tree {
    fn has(&self, sign: Sign) -> bool;
    /// Whether one is a test that Cargo has built, and lacks this text.
    fn has_test_of_cargo_without(&self, code: &str) -> bool;
    /// Whether `name` is a file in their working folder.
    fn has_file(&self, name: &str) -> bool;
}

/// The signs that a hunt has looked for. All its runs have the same command, so one search for each is enough.
#[derive(Debug, Default)]
pub struct KnownSigns(RefCell<HashMap<Sign, bool>>);

/// The processes in the trace of a run, or of its ranks.
pub(super) struct Recorded<'a> {
    pub(super) trace: &'a Path,
    pub(super) known: &'a KnownSigns,
}

impl Recorded<'_> {
    fn recordings(&self) -> impl Iterator<Item = (Recording, PathBuf)> {
        let ranks = ranks_in(self.trace).into_iter().map(|rank| rank_folder(self.trace, rank));
        ranks.chain([self.trace.to_owned()]).filter_map(|folder| Some((Recording::open(&folder).ok()?, folder)))
    }

    fn members(&self) -> impl Iterator<Item = Member> {
        self.recordings().flat_map(|(recording, folder)| process_tree::members(&recording, &folder))
    }
}

impl Tree for Recorded<'_> {
    fn has(&self, sign: Sign) -> bool {
        *self.known.0.borrow_mut().entry(sign).or_insert_with(|| match sign {
            Sign::Program(name) => self.members().any(|member| member.name() == name),
            Sign::Code(text) => self.recordings().any(|(recording, folder)| has_code(&recording, &folder, text)),
        })
    }

    fn has_test_of_cargo_without(&self, code: &str) -> bool {
        let mut programs = self.members().filter_map(|member| member.program);
        programs.any(|path| is_test_of_cargo(&path) && !has_text(&path, code))
    }

    fn has_file(&self, name: &str) -> bool {
        Path::new(name).is_file()
    }
}

/// Cargo builds a test as `build/PACKAGE/HASH/out/NAME-HASH`. Its older versions use the folders `deps` and `examples`.
fn is_test_of_cargo(program: &Path) -> bool {
    let parts: Vec<_> = program.iter().map(|part| part.to_str().unwrap_or_default()).collect();
    match parts[..] {
        [.., "build", _, hash, "out", name] => name.rsplit_once('-').is_some_and(|(_, end)| end == hash),
        [.., "deps" | "examples", _] => true,
        _ => false,
    }
}

fn has_code(recording: &Recording, folder: &Path, text: &str) -> bool {
    let manifest = &recording.manifest;
    let mut files: Vec<PathBuf> = saved_files::binaries(folder, recording).into_iter().map(|(path, _)| path).collect();
    // The trace of a rank may lack the list of opened files.
    files.extend(manifest.libraries.iter().chain([&manifest.program]).map(|it| it.path.as_path().to_owned()));
    files.extend(recording.processes().map(|process| folder.join(inputs_name(process.index))));
    files.sort();
    files.dedup();
    files.iter().any(|path| has_text(path, text))
}

fn has_text(path: &Path, text: &str) -> bool {
    let Ok(mut file) = Contents::open(path) else { return false };
    let size = file.bytes();
    (0..size).step_by(PART_BYTES as usize).any(|start| {
        let part = file.read_range(start, (PART_BYTES + text.len() as u64).min(size - start));
        part.is_ok_and(|part| memmem::find(&part, text.as_bytes()).is_some())
    })
}
