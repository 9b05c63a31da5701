//! Output on stdout: tables, JSON and colours.
//!
//! This is the result of a command, which scripts read; relive's own messages go to stderr through [`crate::message`].
//! A closed pipe (`relive dump | head`) is not an error.

use anstream::AutoStream;
use anstyle::{AnsiColor, Style};
use anyhow::Result;
use relive_debuginfo::printable::{printable, printable_json};
pub(crate) use relive_processes::shell::{command, word};
use serde::Serialize;
use std::fmt::Write as _;
use std::io::{self, BufWriter, ErrorKind, Write};

/// The style for success.
pub(crate) const GOOD: Style = AnsiColor::Green.on_default();
/// The style for warnings and notes.
pub(crate) const WARNING: Style = AnsiColor::Yellow.on_default();
/// The style for failures.
pub(crate) const BAD: Style = AnsiColor::Red.on_default().bold();
/// The style for headings.
pub(crate) const HEAD: Style = Style::new().bold();

/// Calls `print` with buffered stdout. Colours are stripped if stdout is not a terminal or `NO_COLOR` is set.
pub(crate) fn print(print: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<()> {
    let mut out = BufWriter::new(AutoStream::auto(io::stdout().lock()));
    match print(&mut out).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        Err(error) => Err(anyhow::anyhow!("write to stdout: {error}; check where it is redirected")),
        Ok(()) => Ok(()),
    }
}

/// Prints one JSON value.
pub(crate) fn json(value: &impl Serialize) -> Result<()> {
    let text = printable_json(&serde_json::to_string_pretty(value)?);
    print(|out| writeln!(out, "{text}"))
}

/// Formats one JSON value as one line.
pub(crate) fn json_line(value: &impl Serialize) -> String {
    printable_json(&serde_json::to_string(value).expect("the keys are strings"))
}

/// The alignment of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Align {
    Left,
    Right,
}

/// Prints a table whose columns fit their widest cell. Lines have no trailing spaces.
pub(crate) fn columns<const N: usize>(
    out: &mut dyn Write,
    head: [(&str, Align); N],
    rows: &[[String; N]],
) -> io::Result<()> {
    let rows: Vec<_> = rows.iter().map(|row| row.clone().map(printable)).collect();
    let mut widths = head.map(|(name, _)| name.len());
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let line = |cells: [&str; N]| {
        let mut line = String::new();
        for ((cell, &width), (_, align)) in cells.iter().zip(&widths).zip(&head) {
            let _ = match align {
                Align::Left => write!(line, "{cell:<width$}  "),
                Align::Right => write!(line, "{cell:>width$}  "),
            };
        }
        line.trim_end().to_owned()
    };
    writeln!(out, "{HEAD}{}{HEAD:#}", line(head.map(|(name, _)| name)))?;
    for row in rows {
        writeln!(out, "{}", line(row.each_ref().map(String::as_str)))?;
    }
    Ok(())
}

/// Formats a size in binary units, or as an exact number of bytes below 100 KiB.
#[expect(clippy::cast_precision_loss, reason = "a size is shown with one decimal place")]
pub(crate) fn bytes(count: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if count < 100 << 10 {
        return format!("{count} B");
    }
    let mut value = count as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

/// Formats a count with its noun: `1 thread`, `2 threads`.
pub(crate) fn counted(count: u64, thing: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {thing}{plural}")
}

#[cfg(test)]
mod tests {
    use super::{Align, bytes, columns};

    #[test]
    fn columns_fit_their_widest_cell_without_trailing_spaces() {
        let mut out = Vec::new();
        let rows =
            [["a".to_owned(), "1".to_owned(), "x".to_owned()], ["bbb".to_owned(), "22".to_owned(), String::new()]];
        columns(&mut out, [("NAME", Align::Left), ("N", Align::Right), ("", Align::Left)], &rows).unwrap();
        let text = anstream::adapter::strip_str(std::str::from_utf8(&out).unwrap()).to_string();
        assert_eq!(text, "NAME   N\na      1  x\nbbb   22\n");
    }

    #[test]
    fn sizes_are_exact_while_small() {
        assert_eq!(bytes(102_399), "102399 B");
        assert_eq!(bytes(102_400), "100.0 KiB");
        assert_eq!(bytes(3 << 30), "3.0 GiB");
    }
}
