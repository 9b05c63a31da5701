//! The exception with which a program in Python, Java or JavaScript has failed.

mod node;
mod printed;

pub(crate) use node::path_of as node_path;
pub use node::uncaught_in_node;
pub use printed::last_printed;
use relive_debuginfo::frames::{is_dependency, is_system};
use relive_debuginfo::names::Frame;

/// How many lines of a message are joined if its first one only announces them.
const ANNOUNCED_LINES_MAX: usize = 12;

/// An exception. Its text is the program's, so it may contain control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exception {
    /// Why it is reported.
    pub fate: Fate,
    /// Its type and the start of its message, on one line.
    pub text: String,
    /// Where it was raised, innermost first.
    pub stack: Vec<Frame>,
    /// Others that belong to the same failure.
    pub related: Vec<Exception>,
}

/// What is known to have become of an [`Exception`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It has ended the program.
    Uncaught,
    /// A test runner has counted it as a failure.
    FailedTest,
    /// The program has exited from its handler.
    HandledAtExit,
    /// It has ended a thread other than the main one.
    EndedThread,
    /// The program has named it as the cause of the reported one.
    Cause,
    /// It is in one group with the reported one.
    InSameGroup,
    /// It is the last one in the program's output.
    Printed,
}

impl Exception {
    pub(crate) fn new(fate: Fate, text: String, stack: Vec<Frame>) -> Self {
        Self { fate, text, stack, related: Vec::new() }
    }

    pub(crate) fn has_users_frame(&self) -> bool {
        self.stack.iter().any(|frame| !is_system(frame))
    }

    /// The frames from the innermost to the outermost one of the user's code, or else of an installed package, without those
    /// of the standard library. If there are only those, the innermost.
    pub fn shown_frames(&self) -> Vec<&Frame> {
        let is_own = |frame: &&Frame| !is_dependency(frame);
        let shown: Vec<&Frame> = self.stack.iter().filter(|frame| !is_system(frame)).collect();
        match shown.iter().position(is_own).zip(shown.iter().rposition(is_own)) {
            Some((first, last)) => shown[first..=last].to_vec(),
            None if shown.is_empty() => self.stack.iter().take(1).collect(),
            None => shown,
        }
    }
}

/// The first of the `lines` of a message, and the next ones if it ends in a colon.
pub(crate) fn headline<'a>(lines: impl IntoIterator<Item = &'a str>) -> String {
    let mut lines = lines.into_iter().map(str::trim).filter(|line| !line.is_empty()).peekable();
    let count = if lines.peek().is_some_and(|first| first.ends_with(':')) { ANNOUNCED_LINES_MAX } else { 1 };
    lines.take(count).collect::<Vec<_>>().join(" ")
}

/// `output` without the sequences that colour it on a terminal.
fn without_colours(output: &str) -> String {
    let mut pieces = output.split("\x1b[");
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let rest = piece.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == ';');
        plain.push_str(rest.strip_prefix('m').unwrap_or(piece));
    }
    plain
}
