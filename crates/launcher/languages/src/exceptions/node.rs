//! Reads the report that Node.js prints when an exception ends it:
//!
//! ```text
//! /a/b.js:3
//!   throw new Error('no');
//!   ^
//!
//! Error: no
//!     at check (/a/b.js:3:9)
//!
//! Node.js v20.20.2
//! ```
//!
//! An error that the program has only logged lacks the last line.

use super::{Exception, Fate, headline, without_colours};
use crate::process::exported;
use relive_debuginfo::names::Frame;
use relive_debuginfo::stacks::RawModule;

const FRAME_PREFIX: &str = "    at ";

/// An ES module is named by its URL.
pub(crate) fn path_of(name: &str) -> String {
    let Some(encoded) = name.strip_prefix("file://") else { return name.to_owned() };
    let mut pieces = encoded.split('%');
    let mut path = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        match piece.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => path.extend([byte].into_iter().chain(piece.bytes().skip(2))),
            None => path.extend("%".bytes().chain(piece.bytes())),
        }
    }
    String::from_utf8_lossy(&path).into_owned()
}

/// `/a/b.js:3`
fn place(text: &str) -> Option<Frame> {
    let (file, line) = text.rsplit_once(':')?;
    Some(Frame {
        line: Some(line.parse().ok()?),
        is_standard: ["node:", "<anonymous", "eval at ", "[eval]-wrapper"].iter().any(|it| file.starts_with(it)),
        file: Some(path_of(file)),
        ..Frame::default()
    })
}

/// `    at async check [as run] (/a/b.js:3:9)` or `    at /a/b.js:3:9`. A brace opens the error's properties.
fn frame(line: &str) -> Option<Frame> {
    let text = line.strip_prefix(FRAME_PREFIX)?.trim_end_matches(" {");
    let text = text.trim_start_matches("async ").trim_start_matches("new ");
    let (function, location) = text.strip_suffix(')').and_then(|text| text.split_once(" (")).unzip();
    let (location, column) = location.unwrap_or(text).rsplit_once(':')?;
    let function = function.and_then(|name| name.split(" [as ").next()).filter(|name| !name.ends_with("<anonymous>"));
    Some(Frame { function: function.map(str::to_owned), column: Some(column.parse().ok()?), ..place(location)? })
}

/// The place of the `throw`, if these lines quote it. The mark is missing at the end of a file and in a very long line.
fn quoted(lines: &[&str]) -> Option<Frame> {
    let [location, _, mark] = lines else { return None };
    let is_marked = mark.contains('^') || location.starts_with('/') || location.starts_with("file://");
    if is_marked && !location.starts_with(' ') && mark.trim().chars().all(|it| it == '^') {
        place(location)
    } else {
        None
    }
}

fn in_report(output: &str) -> Option<Exception> {
    let mut lines: Vec<&str> = output.trim_end().lines().collect();
    lines.pop().filter(|last| last.starts_with("Node.js v"))?;
    let (start, thrown) = lines.windows(3).enumerate().rev().find_map(|(index, it)| Some((index + 3, quoted(it)?)))?;
    let report = &lines[start..];
    let (message, rest) = report.split_at(report.iter().take_while(|line| !line.starts_with(FRAME_PREFIX)).count());
    let frames = rest.iter().take_while(|line| line.starts_with("    ")).filter_map(|line| frame(line));
    let mut found = Exception::new(Fate::Uncaught, headline(message.iter().copied()), frames.collect());
    // A plain value has no stack, and code that does not compile is in none.
    let is_unlisted = !thrown.is_standard && found.stack.iter().all(|frame| frame.file != thrown.file);
    if found.stack.is_empty() || is_unlisted && (!found.has_users_frame() || found.text.starts_with("SyntaxError")) {
        found.stack.insert(0, thrown);
    }
    Some(found)
}

/// The exception that has ended the process with this `output`, if one of its `modules` is Node.js.
pub fn uncaught_in_node(modules: &[RawModule], output: &str) -> Option<Exception> {
    let found = in_report(&without_colours(output))?;
    let is_node = |file: &str| exported(file.as_ref(), object::SymbolKind::Text, "node_module_register").is_some();
    modules.iter().any(|module| is_node(&module.file)).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::in_report;
    use relive_debuginfo::frames::describe;

    const LOGGED: &str = "Error: harmless\n    at log (/a/b.js:1:1)\n";
    const CASES: [(&str, &str); 4] = [
        ("/a/b.js:2\nthrow 'é'\n^\né\n(Use `node --trace-uncaught ...`)", "é at b.js:2"),
        ("/a/c.js:7\n\n\n\nSyntaxError: end\n    at Object.<anonymous> (/a/b.js:1:1)", "SyntaxError: end at c.js:7"),
        (
            "node:x:1\n throw e\n ^\n\nE: a:\n1\n    at async f [as g] (file:///a%20b.mjs:3:9) {\n}",
            "E: a: 1 at f() a b.mjs:3",
        ),
        ("node:x:1\nt\n^\n\nE\n    at f (/node_modules/d.js:1:1)\n    at /a (1)/b.js:4:2", "E at b.js:4"),
    ];

    #[test]
    fn only_the_final_report_counts() {
        for (report, expected) in CASES {
            let output = format!("{LOGGED}{report}\n\nNode.js v20.1.0\n");
            let found = in_report(&output).unwrap();
            assert_eq!(format!("{} at {}", found.text, describe(found.shown_frames()[0])), expected);
            assert_eq!(in_report(&format!("{output}{LOGGED}")), None);
            for (start, _) in output.char_indices() {
                assert!(in_report(&output[start..]).is_none_or(|it| !it.stack.is_empty()));
            }
        }
    }
}
