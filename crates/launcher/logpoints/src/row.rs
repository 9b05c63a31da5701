//! One row of the list, and its text.

use relive_checkpoints::position;
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use relive_debuginfo::names::values::{Change, quoted};
use relive_timeline::printable;
use relive_trace::control::debugger::Moment;
use std::fmt::Write;

/// The name and the text of each value.
pub(crate) type Values = Vec<(String, String)>;

/// What a thread has done.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Line(Values),
    Call {
        function: String,
        is_inlined: bool,
        arguments: Values,
    },
    Return {
        function: String,
        results: Values,
    },
    /// The parts have their whole names.
    Write(Vec<Change>),
    Output {
        stage: Stage,
        descriptor: u64,
        text: Vec<u8>,
    },
}

/// A step of a text on its way out of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It is made, and printed then or later.
    Format,
    Print,
    /// The system call, which may come long after the print.
    Flush,
}

/// One hit.
#[derive(Clone, Debug)]
pub struct Row {
    pub(crate) at: Moment,
    /// Such as `0.1`.
    pub(crate) thread: String,
    /// Such as `thread 0.1` or `goroutine 7`.
    pub(crate) logical_thread: String,
    pub(crate) place: Frame,
    /// Empty unless the user has asked for it.
    pub(crate) stack: Vec<Frame>,
    pub(crate) event: Event,
}

fn listed(values: &Values) -> String {
    values.iter().map(|(name, text)| format!("{name} = {text}")).collect::<Vec<_>>().join(", ")
}

impl Event {
    fn text(&self) -> String {
        match self {
            Self::Line(values) => listed(values),
            Self::Call { function, is_inlined, arguments } => {
                format!("call {function}({}){}", listed(arguments), if *is_inlined { ", inlined" } else { "" })
            }
            Self::Return { function, results } if results.is_empty() => format!("return from {function}"),
            Self::Return { function, results } => format!("return from {function}: {}", listed(results)),
            Self::Write(changes) => {
                let parts = changes.iter().map(|Change { part, old, new }| format!("{part} = {new} (was {old})"));
                format!("write {}", parts.collect::<Vec<_>>().join(", "))
            }
            Self::Output { descriptor: 1, text, .. } => format!("{} {}", self.kind(), quoted(text)),
            Self::Output { descriptor, text, .. } => {
                format!("{} {} to descriptor {descriptor}", self.kind(), quoted(text))
            }
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::Line(_) => "line",
            Self::Call { .. } => "call",
            Self::Return { .. } => "return",
            Self::Write(_) => "write",
            Self::Output { stage: Stage::Format, .. } => "format",
            Self::Output { stage: Stage::Print, .. } => "print",
            Self::Output { stage: Stage::Flush, .. } => "flush",
        }
    }
}

impl Row {
    /// One line, and another for each frame of the stack. It is marked if it `may_differ` from the recording.
    pub fn text(&self, may_differ: bool) -> String {
        let head = format!("[{}] {} {}", position::format(self.at), self.logical_thread, frames::describe(&self.place));
        let event = self.event.text();
        let mut text = printable(if event.is_empty() { head } else { format!("{head}: {event}") });
        if may_differ {
            text.push_str("  (may differ)");
        }
        for frame in &self.stack {
            let _ = write!(text, "\n    {}", printable(frames::describe(frame)));
        }
        text
    }
}
