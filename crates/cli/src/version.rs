//! The text of `relive --version`: the version, the commit and the trace format.
//!
//! Only `main` uses it. Traces and reports carry the plain package version, so their bytes do not depend on the commit.

use relive_trace::layout::FORMAT_VERSION;
use std::sync::LazyLock;

/// The commit that the build script found, or `unknown`.
const COMMIT: &str = include_str!(concat!(env!("OUT_DIR"), "/commit"));

/// Returns what follows the program's name, such as `0.4.0 (commit 0123456789ab, trace format 18)`.
pub(crate) fn text() -> &'static str {
    static TEXT: LazyLock<String> =
        LazyLock::new(|| format!("{} (commit {COMMIT}, trace format {FORMAT_VERSION})", env!("CARGO_PKG_VERSION")));
    &TEXT
}
