//! Why some atomic accesses of a file may be unknown.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;

/// What a file lacks for all its atomic accesses to be known. It is displayed after the file's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", tag = "lacks", content = "detail")]
pub enum Gap {
    /// A program or library that may be the user's own has no debug information.
    DebugInformation,
    /// One of the distribution's has atomic instructions, and no debug information.
    DebugPackage,
    /// A part of its code has none, such as the function with this name.
    Lines(Option<String>),
    /// This C, C++ or Fortran file cannot be read.
    Source(PathBuf),
    /// This one has changed since the build.
    Rebuild(PathBuf),
    /// The header with this name was not found.
    Header(String),
    /// This C file was compiled with debug information that does not show `_Atomic` types.
    Types(PathBuf),
    /// It has more accesses to order than a recording has room for.
    Room,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const BUILD: &str = "build it with -g, or in Rust with line tables";
        match self {
            Self::DebugInformation => write!(f, "has no debug information; {BUILD}"),
            Self::DebugPackage => f.write_str(
                "has atomic instructions and no debug information; install its debug package, or set DEBUGINFOD_URLS",
            ),
            Self::Lines(Some(function)) => write!(f, "has code without debug information, such as {function}; {BUILD}"),
            Self::Lines(None) => write!(f, "has code without debug information; {BUILD}"),
            Self::Source(path) => write!(f, "was built from {}, which cannot be read; restore that", path.display()),
            Self::Rebuild(path) => write!(f, "is older than {}; build it again", path.display()),
            Self::Header(name) => {
                write!(f, "includes {name}, which was not found; build it with -g3, in Clang with -g -fdebug-macro")
            }
            Self::Types(path) => write!(f, "has no _Atomic types for {}; build that with -g -gdwarf-5", path.display()),
            Self::Room => f.write_str("has more atomic accesses than a recording can order; use --level serial"),
        }
    }
}
