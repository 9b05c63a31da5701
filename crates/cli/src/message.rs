//! relive's own messages: one line each on stderr, with the prefix `relive:`.
//!
//! Commands print through this module, so that all messages and errors have the same form.

use anyhow::Error;
use relive_timeline::printable;
use std::fmt::Display;
use std::io::Write;

/// Said before a replay without inputs, even with `--quiet`.
pub(crate) const RUNS_AGAIN: &str = "the trace has no inputs, so the program runs again, on real files and sockets";

/// Prints one `relive: …` line, with its control characters escaped. Write errors, such as a closed stderr, are ignored.
pub(crate) fn say(line: impl Display) {
    let line = printable(line.to_string());
    // Use a single write, because the ranks of an MPI job share their standard error.
    let _ = std::io::stderr().write_all(format!("relive: {line}\n").as_bytes());
}

/// Prints `error` and its chain of causes as one line.
pub(crate) fn error(error: &Error) {
    let line = flatten(&format!("{error:#}"));
    // An `ExitWith` without a message stands for a failure that another process has reported.
    if !line.is_empty() {
        say(line);
    }
}

fn flatten(text: &str) -> String {
    text.split(['\n', '\r']).map(str::trim).filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ")
}

/// Prints the text of the line that shows the progress of a replay.
pub(crate) fn status(text: &str) {
    let _ = std::io::stderr().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::flatten;

    #[test]
    fn a_message_is_one_line() {
        assert_eq!(flatten("cannot open x:\n  no such file\r\n"), "cannot open x:; no such file");
    }
}
