//! `cargo xtask picture`: runs the README's hunt, and draws what it prints as a terminal.

use crate::run::{self, Failure, Outcome};
use std::fmt::Write;
use std::process::Command;

const HUNT: &str = "hunt --why -o found -- ./eviction";
/// The exit status of a hunt that has found a failure.
const FOUND: i32 = 66;
/// Longer lines wrap, as in a terminal.
const COLUMNS: usize = 156;
// Sizes in pixels, for a font of 13.
const COLUMN_WIDTH: usize = 8;
const ROW_HEIGHT: usize = 18;
const MARGIN: usize = 14;

/// Writes `docs/hunt.svg`.
pub(crate) fn run() -> Outcome {
    run::step(&mut run::cargo(&["build", "--quiet", "--release", "--package", "relive"]))?;
    let target = run::target_folder()?;
    let folder = target.join("picture");
    run::recreate(&folder)?;
    let source = run::root().join("guests/demo/eviction.c");
    run::step(Command::new("cc").args(["-g", "-pthread", "-o", "eviction"]).arg(source).current_dir(&folder))?;
    let hunted = run::capture(Command::new(target.join("release/relive")).args(HUNT.split(' ')).current_dir(&folder))?;
    // The picture must not depend on where the checkout is.
    let report = String::from_utf8_lossy(&hunted.stderr).replace(&format!("{}/", folder.display()), "");
    if hunted.status.code() != Some(FOUND) {
        return Err(Failure::Other(format!("the hunt found no failure:\n{report}")));
    }
    let path = run::root().join("docs/hunt.svg");
    std::fs::write(&path, draw(&format!("$ relive {HUNT}\n{report}"))).map_err(run::at(&path))
}

fn draw(text: &str) -> String {
    let mut rows = String::new();
    let mut baseline = MARGIN;
    for line in text.lines() {
        let stands_out = line.starts_with('$') || line.starts_with("relive: >");
        let colour = if stands_out { "#ffd866" } else { "#e6edf3" };
        for part in line.chars().collect::<Vec<char>>().chunks(COLUMNS) {
            baseline += ROW_HEIGHT;
            let row = String::from_iter(part).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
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
        let picture = draw(&format!("{}<b>&x", "-".repeat(COLUMNS)));
        assert_eq!(picture.matches("<text ").count(), 2);
        assert!(picture.contains(">&lt;b&gt;&amp;x</text>"), "{picture}");
    }
}
