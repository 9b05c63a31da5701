//! Formats the values that all reports share, and makes the program's own text safe to show.

use std::fmt::Write;

pub use relive_debuginfo::printable::printable;

/// What every report says about its times.
pub(crate) const TIMES: &str =
    "Durations were measured in a replay. Times show the recorded order with a processor for each thread.";

/// A duration with three significant digits.
#[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
pub(crate) fn duration(nanoseconds: u64) -> String {
    let units = [(1e9, "s"), (1e6, "ms"), (1e3, "µs")];
    let Some((size, unit)) = units.into_iter().find(|unit| nanoseconds as f64 >= unit.0) else {
        return format!("{nanoseconds} ns");
    };
    let value = nanoseconds as f64 / size;
    format!("{value:.*} {unit}", usize::from(value < 100.0) + usize::from(value < 10.0))
}

/// `part` as a fraction of `whole`.
#[expect(clippy::cast_precision_loss, reason = "a share needs few digits")]
pub fn share(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

/// A count with its noun: `1 thread`, `2 threads`.
pub(crate) fn counted(count: usize, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}

/// An indented table. The first `right` columns are aligned to the right.
pub(crate) fn table<const N: usize>(head: [&str; N], right: usize, rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<[String; N]> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let mut text = String::new();
    for row in &rows {
        for (column, (cell, width)) in row.iter().zip(widths).enumerate() {
            let _ = if column < right { write!(text, "  {cell:>width$}") } else { write!(text, "  {cell:<width$}") };
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
    }
    text
}

/// The lines that end a report: why it is partial, and its notes.
pub(crate) fn remarks(partial: &[String], notes: &[String]) -> String {
    let partial = partial.iter().map(|why| format!("Partial: {why}.\n"));
    partial.chain(notes.iter().map(|note| format!("Note: {note}.\n"))).collect()
}

#[cfg(test)]
mod tests {
    use super::{duration, printable};

    #[test]
    fn durations_have_three_digits() {
        let shown = [0, 999, 1000, 12_345, 123_456_789, 2_500_000_000].map(duration);
        assert_eq!(shown, ["0 ns", "999 ns", "1.00 µs", "12.3 µs", "123 ms", "2.50 s"]);
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(printable("a\n\u{1b}[0m é".to_owned()), "a\\n\\u{1b}[0m é");
    }
}
