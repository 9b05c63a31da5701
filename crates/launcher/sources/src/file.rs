//! Reads one source file, and decides whether it is the text that was compiled.
//!
//! A checksum in the line table decides alone. gcc and rustc usually write none. The file must then be no newer than the
//! binary, untouched since the recording, and have a token at each position of the line table.

use super::directives::{self, Include};
use super::fences::{self, Definition};
use super::fortran;
use super::operations::{self, Operation};
use super::tokens::{Kind, Position, Syntax, Token, tokens};
use md5::{Digest, Md5};
use relive_debuginfo::names::{CompiledFile, Language};
use std::fs;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// A larger file counts as unreadable.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// A source file as it is on this machine. Times count from the epoch.
#[derive(Debug, Default)]
pub(super) struct SourceFile {
    pub(super) lines: Vec<String>,
    md5: [u8; 16],
    modified: Duration,
    /// The last change of status, which `mv` and `cp -p` cannot set back.
    touched: Duration,
    /// The positions that a line table may have, in ascending order.
    anchors: Vec<RangeInclusive<Position>>,
    pub(super) operations: Vec<Operation>,
    pub(super) definitions: Vec<Definition>,
    pub(super) includes: Vec<Include>,
    /// The name of each macro, and the words of its replacement.
    pub(super) macros: Vec<(String, Vec<String>)>,
    pub(super) has_atomic_types: bool,
    /// It is Fortran, and has an `omp flush`.
    pub(super) has_flush: bool,
}

pub(super) fn time(seconds: i64, nanoseconds: i64) -> Duration {
    Duration::new(seconds.max(0) as u64, nanoseconds as u32)
}

fn read_bytes(path: &Path) -> Option<Vec<u8>> {
    // Debug information may name anything, such as a device or a pipe.
    path.metadata().ok().filter(|found| found.is_file() && found.len() <= FILE_BYTES_MAX)?;
    fs::read(path).ok()
}

/// The text of a source file, whether or not it has changed since the build.
pub fn read_source(path: &Path) -> Option<String> {
    Some(String::from_utf8_lossy(&read_bytes(path)?).into_owned())
}

impl SourceFile {
    pub(super) fn read(path: &str, language: Language) -> Option<Self> {
        let text = read_bytes(Path::new(path))?;
        // Taken last, the times also show an edit during the read.
        let status = fs::metadata(path).ok()?;
        let modified = time(status.mtime(), status.mtime_nsec());
        let touched = time(status.ctime(), status.ctime_nsec());
        let parsed = match language {
            Language::Fortran => Self::parse_fortran(&text),
            Language::Rust => Self::parse(&text, Syntax::Rust),
            Language::C | Language::Cpp | Language::Other => Self::parse(&text, Syntax::C),
        };
        Some(Self { modified, touched, ..parsed })
    }

    fn unparsed(text: &[u8]) -> Self {
        let lines = String::from_utf8_lossy(text).lines().map(str::to_owned).collect();
        Self { lines, md5: Md5::digest(text).into(), ..Self::default() }
    }

    fn parse_fortran(text: &[u8]) -> Self {
        let unparsed = Self::unparsed(text);
        let (operations, has_flush) = fortran::search(&unparsed.lines);
        Self { operations, has_flush, ..unparsed }
    }

    pub(super) fn parse(text: &[u8], syntax: Syntax) -> Self {
        let tokens = tokens(text, syntax);
        let owned =
            |(name, words): (&str, Vec<&str>)| (name.to_owned(), words.into_iter().map(str::to_owned).collect());
        Self {
            anchors: tokens.iter().map(|token| anchor(token, syntax)).collect(),
            operations: operations::find(&tokens),
            definitions: fences::definitions(&tokens),
            includes: directives::includes(&tokens),
            macros: directives::macros(&tokens).into_iter().map(owned).collect(),
            has_atomic_types: tokens.iter().any(|token| matches!(token.text, "_Atomic" | "<stdatomic.h>" | "<atomic>")),
            ..Self::unparsed(text)
        }
    }

    pub(super) fn line(&self, number: u32) -> Option<&str> {
        self.lines.get(number.checked_sub(1)? as usize).map(String::as_str)
    }

    /// Whether this is the `compiled` text of a binary that was written at `built`, and `recorded` at that time.
    pub(super) fn is(&self, compiled: &CompiledFile, built: Duration, recorded: Option<Duration>) -> bool {
        if let Some(md5) = compiled.md5 {
            return md5 == self.md5;
        }
        self.modified <= built
            && recorded.is_none_or(|recorded| self.touched <= recorded.max(built))
            && compiled.positions.iter().all(|&position| self.has_token_at(position))
    }

    fn has_token_at(&self, position: Position) -> bool {
        let next = self.anchors.partition_point(|anchor| *anchor.end() < position);
        if self.anchors.get(next).is_some_and(|anchor| anchor.contains(&position)) {
            return true;
        }
        // Column 0 is unknown, generated code has column 1, and compilers count other characters in different ways.
        self.line(position.0).is_some_and(|line| position.1 <= 1 || !line.is_ascii())
    }
}

/// rustc also uses the end of a token and the inside of a format string, and clang the end of a directive.
fn anchor(token: &Token<'_>, syntax: Syntax) -> RangeInclusive<Position> {
    if token.directive.is_some() {
        (token.start.0, 0)..=(token.end.0, u32::MAX)
    } else if syntax == Syntax::Rust || token.kind == Kind::Literal {
        token.start..=token.end
    } else {
        token.start..=token.start
    }
}
