//! Why there is no list, and the names that the user may have meant.

use relive_checkpoints::{EngineError, position};
use relive_debuginfo::names::lookup::LookupError;
use relive_trace::control::debugger::{BREAKPOINTS_MAX, Moment, WATCHES_MAX};
use std::collections::BTreeSet;
use std::fmt;

const SUGGESTIONS_MAX: usize = 3;

/// Why the list is missing or incomplete.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum LogError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("the trace has no recorded inputs; record it again with the default options")]
    NeedsInputs,
    #[error("the replay diverged: {0}")]
    Diverged(String),
    #[error("interrupted by signal {0}")]
    Interrupted(i32),
    #[error(transparent)]
    Print(std::io::Error),
    #[error("the process has no position {}; take one from `relive log` or `relive why`", position::format(*.0))]
    NoSuchPosition(Moment),
    #[error("the position {} lies before the first snapshot; record with a longer --keep-last", position::format(*.0))]
    BeforeSnapshot(Moment),
    #[error("--from lies after --to; swap them")]
    EmptyStretch,
    #[error("the process has no thread {name:?}{near}")]
    NoThread { name: String, near: Near },
    #[error("the process has no machine code from {file:?}, or that was built without -g{near}")]
    NoFile { file: String, near: Near },
    #[error("several files are called {file:?}; give more of the path: {}", paths.join(", "))]
    SeveralFiles { file: String, paths: Vec<String> },
    #[error("line {line} of {file:?} has no code{near}")]
    NoCode { file: String, line: u64, near: Near },
    #[error("{file:?} was built with -gsplit-dwarf, and {} is missing or belongs to another build", split.display())]
    NoSplit { file: String, split: std::path::PathBuf },
    #[error("the process has no function {name:?}{near}")]
    NoFunction { name: String, near: Near },
    #[error("the C library chooses the code of {0:?} at run time, and shares it with other functions; log its callers")]
    IndirectFunction(String),
    #[error("no variable {name:?} is in scope {place}{near}")]
    NoVariable { name: String, place: String, near: Near },
    #[error("find {value:?}: {cause}")]
    Lookup { value: String, cause: LookupError },
    #[error("find {0:?}: an address has the form 0x4010 or 0x4010:BYTES")]
    BadAddress(String),
    #[error("watch {0:?}: it is kept in a register; log the lines that set it with --line, or build with -O0")]
    InRegister(String),
    #[error("watch {0:?}: it is on the stack of a goroutine, which moves; log the lines that set it with --line")]
    OnMovingStack(String),
    #[error("watch {value:?}: the address {address:#x} is not mapped; give a position at which it is with --to")]
    Unmapped { value: String, address: u64 },
    #[error("watch {value:?}: it has {size} bytes; name a part with 1 to {} bytes", crate::watches::BYTES_MAX)]
    BadSize { value: String, size: u64 },
    #[error("that takes more than {BREAKPOINTS_MAX} breakpoints or {WATCHES_MAX} watchpoints; log less at once")]
    TooMany,
    #[error("--lines needs CPython 3.11 or later; for compiled code use --line")]
    NotInterpreted,
}

/// What the user may have meant.
#[derive(Clone, Debug, Default)]
pub struct Near(pub(crate) Vec<String>);

impl Near {
    /// Those of `known` that are spelt most like `name`.
    pub(crate) fn among(known: &BTreeSet<String>, name: &str) -> Self {
        let name = name.to_lowercase();
        let mut near = Vec::new();
        for candidate in known {
            let lower = candidate.to_lowercase();
            let edits = strsim::osa_distance(&lower, &name);
            if edits <= (name.len() + 1) / 3 || name.len() > 3 && lower.contains(&name) {
                near.push((edits, candidate));
            }
        }
        near.sort();
        Self(near.into_iter().take(SUGGESTIONS_MAX).map(|(_, candidate)| format!("{candidate:?}")).collect())
    }
}

impl fmt::Display for Near {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { Ok(()) } else { write!(out, "; did you mean {}?", self.0.join(" or ")) }
    }
}
