//! The counts of `relive races --segments`, and their table: what `RecPlay` would have stored and compared.
//!
//! Frozen: kept because the flag and its JSON are released, and reproduce the paper's table. No verdict depends on it. It
//! gets fixes only.

use crate::text::page::{Page, Paint};
use schemars::JsonSchema;
use serde::Serialize;
use std::fmt;

/// What a detector that keeps segments would have kept, for two policies of freeing them: the columns of `RecPlay`'s
/// table 2 (Ronsse, Christiaens & De Bosschere 2003). The numbers are summed over all processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Segments")]
pub struct RawSegments {
    /// A segment is freed after the last segment that is concurrent with it.
    pub exact: RawStored,
    /// A segment is freed once snooped matrix clocks show that it happens before all threads' current segments.
    pub snooped: RawStored,
}

/// The cost of one policy of freeing segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Stored")]
pub struct RawStored {
    /// Number of completed segments.
    pub created: u64,
    /// Maximum number of segments stored at a time.
    pub stored_max: u64,
    /// Maximum size of their location sets at a time, in bytes.
    pub bytes_max: u64,
    /// Number of concurrent pairs, which had to be compared.
    pub compared: u64,
}

/// Writes one row for each policy of freeing segments.
pub(crate) fn table(page: &mut Page<'_>, segments: &RawSegments) -> fmt::Result {
    page.line(0, Paint::Bold, "Segments, as RecPlay counts them:")?;
    let head = ["created", "most stored", "their bytes", "compared"].map(str::to_owned);
    page.line(2, Paint::Plain, &row("freed", &head))?;
    for (name, stored) in [("after last partner", segments.exact), ("by snooped clocks", segments.snooped)] {
        let RawStored { created, stored_max, bytes_max, compared } = stored;
        page.line(2, Paint::Plain, &row(name, &[created, stored_max, bytes_max, compared].map(|n| n.to_string())))?;
    }
    Ok(())
}

fn row(name: &str, cells: &[String; 4]) -> String {
    cells.iter().fold(format!("{name:<18}"), |row, cell| format!("{row} {cell:>13}"))
}
