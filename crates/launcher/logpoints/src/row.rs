//! One row of the list, as text and as JSON.

use relive_checkpoints::position;
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use relive_debuginfo::names::values::{Change, quoted};
use relive_timeline::{frame_json, printable};
use relive_trace::control::debugger::Moment;
use serde_json::{Map, Value, json};
use std::fmt::Write;

/// Readers of JSON round larger integers.
const EXACT_MAX: u64 = 1 << 53;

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

/// A number or a truth value as such, so that `jq` can compare it. Anything else stays text.
fn typed(text: &str) -> Value {
    match (text.parse::<i64>(), text.parse::<f64>(), text.parse::<bool>()) {
        (Ok(number), ..) if number.unsigned_abs() <= EXACT_MAX => number.into(),
        (_, Ok(number), _) if number.is_finite() && text.contains(['.', 'e']) => number.into(),
        (.., Ok(truth)) => truth.into(),
        _ => text.into(),
    }
}

fn object(values: &Values) -> Map<String, Value> {
    values.iter().map(|(name, text)| (name.clone(), typed(text))).collect()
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

    fn json(&self) -> Value {
        match self {
            Self::Line(values) => json!({ "values": object(values) }),
            Self::Call { function, is_inlined, arguments } => {
                json!({ "function": function, "inlined": is_inlined, "values": object(arguments) })
            }
            Self::Return { function, results } => json!({ "function": function, "values": object(results) }),
            Self::Write(changes) => {
                let new: Map<String, Value> = changes.iter().map(|it| (it.part.clone(), typed(&it.new))).collect();
                let old: Map<String, Value> = changes.iter().map(|it| (it.part.clone(), typed(&it.old))).collect();
                json!({ "values": new, "old_values": old })
            }
            Self::Output { descriptor, text, .. } => {
                json!({ "descriptor": descriptor, "text": String::from_utf8_lossy(text) })
            }
        }
    }
}

impl Row {
    /// One line, and another for each frame of the stack.
    pub fn text(&self) -> String {
        let head = format!("[{}] {} {}", position::format(self.at), self.logical_thread, frames::describe(&self.place));
        let event = self.event.text();
        let mut text = printable(if event.is_empty() { head } else { format!("{head}: {event}") });
        for frame in &self.stack {
            let _ = write!(text, "\n    {}", printable(frames::describe(frame)));
        }
        text
    }

    /// One object.
    pub fn json(&self) -> Value {
        let mut row = self.event.json();
        row["kind"] = self.event.kind().into();
        row["position"] = position::format(self.at).into();
        row["thread"] = self.thread.as_str().into();
        row["logical_thread"] = self.logical_thread.as_str().into();
        row["place"] = frame_json(&self.place);
        if !self.stack.is_empty() {
            row["stack"] = self.stack.iter().map(frame_json).collect();
        }
        row
    }
}
