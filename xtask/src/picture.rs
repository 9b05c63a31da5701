//! `cargo xtask picture`: runs the demo's hunt in a terminal, and draws its report.
//!
//! The picture leaves out the positions, which mean nothing without the trace, and the lines after the comparison.

use crate::demo::{self, FOUND, HUNT};
use crate::run::{self, Failure, Outcome};
use regex_lite::Regex;
use std::fmt::Write;
use std::process::Command;

/// The picture is then 800 pixels wide.
const COLUMNS: usize = 97;
// Sizes in pixels, for a font of 13.
const COLUMN_WIDTH: usize = 8;
const ROW_HEIGHT: usize = 18;
const MARGIN: usize = 12;

/// Writes `docs/hunt.svg`.
pub(crate) fn run() -> Outcome {
    let (relive, folder) = (demo::build()?, demo::prepare()?);
    // relive fits its comparison to the terminal, and draws no progress on a dumb one.
    let line = format!("stty cols {COLUMNS} rows 50; TERM=dumb NO_COLOR=1 \"$RELIVE\" {HUNT}");
    let mut script = Command::new("script");
    let hunted = run::capture(script.args(["-qec", &line, "/dev/null"]).env("RELIVE", relive).current_dir(folder))?;
    let report = String::from_utf8_lossy(&hunted.stdout);
    let Some((shown, _)) = report.split_once("relive: to check a fix") else {
        return Err(Failure::Other(format!("the hunt explained no failure:\n{report}")));
    };
    assert_eq!(hunted.status.code(), Some(FOUND));
    let shown = Regex::new(r" +\[\d+:[0-9a-f]+\]").expect("a valid pattern").replace_all(shown, "");
    let path = run::root().join("docs/hunt.svg");
    std::fs::write(&path, draw(&format!("$ relive {HUNT}\n{shown}"))).map_err(run::at(&path))
}

/// Breaks a long line at blanks, and indents its rest.
fn wrap(line: &str) -> Vec<String> {
    let mut rows = vec![String::new()];
    for word in line.split_inclusive(' ') {
        let row = rows.last_mut().expect("there is a first row");
        if row.chars().count() + word.trim_end().chars().count() > COLUMNS {
            rows.push(format!("          {word}"));
        } else {
            row.push_str(word);
        }
    }
    rows
}

fn draw(text: &str) -> String {
    let mut rows = String::new();
    let mut baseline = MARGIN;
    for line in text.lines() {
        let stands_out = line.starts_with('$') || line.starts_with("relive: >");
        let colour = if stands_out { "#ffd866" } else { "#e6edf3" };
        for part in wrap(line) {
            baseline += ROW_HEIGHT;
            let row = part.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            let _ = writeln!(
                rows,
                r#"<text x="{MARGIN}" y="{baseline}" fill="{colour}" xml:space="preserve">{row}</text>"#
            );
        }
    }
    let width = COLUMNS * COLUMN_WIDTH + 2 * MARGIN;
    let height = baseline + MARGIN;
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="monospace" font-size="13">
<rect width="{width}" height="{height}" rx="8" fill="#161b22"/>
{rows}</svg>
"##
    )
}

#[cfg(test)]
mod tests {
    use super::{COLUMNS, draw};

    #[test]
    fn source_text_stays_text_and_long_lines_wrap() {
        let picture = draw(&format!("{} <b>&x", "-".repeat(COLUMNS)));
        assert_eq!(picture.matches("<text ").count(), 2);
        assert!(picture.contains(" &lt;b&gt;&amp;x</text>"), "{picture}");
    }
}
