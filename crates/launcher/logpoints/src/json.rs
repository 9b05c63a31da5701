//! A row as JSON. The doc comments of the types are the descriptions in `docs/log.schema.json`.

use crate::row::{Event, Row, Stage, Values};
use relive_checkpoints::position;
use relive_timeline::{FrameJson, frame_json};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// Readers of JSON round larger integers.
const EXACT_MAX: u64 = 1 << 53;

/// One row: something that a thread has done. Each is printed on a line of its own.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RowJson<'a> {
    /// The argument for `--at` of `relive why`, and for gdb's `goto`.
    position: String,
    /// The thread's name, such as `0.1`.
    thread: &'a str,
    /// The logical thread, such as `goroutine 7` or `thread 0.1`.
    logical_thread: &'a str,
    /// Where the thread was.
    place: FrameJson,
    #[serde(flatten)]
    event: EventJson<'a>,
    /// Present if threads ran in parallel, and a data race may have made the row differ from the recording.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_differ: bool,
    /// The frames, innermost first. Only with `--stack`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stack: Vec<FrameJson>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum EventJson<'a> {
    /// The thread has reached a line.
    Line {
        /// The values that were asked for, by name.
        values: Named<'a>,
    },
    /// It has called a function.
    Call {
        /// The function's name.
        function: &'a str,
        /// Whether it was inlined.
        inlined: bool,
        /// The arguments, by name.
        values: Named<'a>,
    },
    /// A function has returned.
    Return {
        /// The function's name.
        function: &'a str,
        /// The results, by name.
        values: Named<'a>,
    },
    /// It has written to a variable.
    Write {
        /// The new values, by name.
        values: Named<'a>,
        /// The values before the write.
        old_values: Named<'a>,
    },
    /// It has made a text, which is printed then or later.
    Format(Output),
    /// It has printed a text.
    Print(Output),
    /// It has made the system call for a text, which may come long after the print.
    Flush(Output),
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct Output {
    /// The file descriptor.
    descriptor: u64,
    /// The line of output.
    text: String,
}

type Named<'a> = BTreeMap<&'a str, Scalar<'a>>;

/// A number or a truth value as such, so that `jq` can compare it. Anything else is a string, and so are integers
/// beyond 2⁵³.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
enum Scalar<'a> {
    Integer(i64),
    Real(f64),
    Truth(bool),
    Text(&'a str),
}

fn typed(text: &str) -> Scalar<'_> {
    match (text.parse::<i64>(), text.parse::<f64>(), text.parse::<bool>()) {
        (Ok(number), ..) if number.unsigned_abs() <= EXACT_MAX => Scalar::Integer(number),
        (_, Ok(number), _) if number.is_finite() && text.contains(['.', 'e']) => Scalar::Real(number),
        (.., Ok(truth)) => Scalar::Truth(truth),
        _ => Scalar::Text(text),
    }
}

fn named(values: &Values) -> Named<'_> {
    values.iter().map(|(name, text)| (name.as_str(), typed(text))).collect()
}

fn event(event: &Event) -> EventJson<'_> {
    match event {
        Event::Line(values) => EventJson::Line { values: named(values) },
        Event::Call { function, is_inlined, arguments } => {
            EventJson::Call { function, inlined: *is_inlined, values: named(arguments) }
        }
        Event::Return { function, results } => EventJson::Return { function, values: named(results) },
        Event::Write(changes) => EventJson::Write {
            values: changes.iter().map(|it| (it.part.as_str(), typed(&it.new))).collect(),
            old_values: changes.iter().map(|it| (it.part.as_str(), typed(&it.old))).collect(),
        },
        Event::Output { stage, descriptor, text } => {
            let output = Output { descriptor: *descriptor, text: String::from_utf8_lossy(text).into_owned() };
            match stage {
                Stage::Format => EventJson::Format(output),
                Stage::Print => EventJson::Print(output),
                Stage::Flush => EventJson::Flush(output),
            }
        }
    }
}

impl Row {
    /// One object. It says so if the row `may_differ` from the recording.
    pub fn json(&self, may_differ: bool) -> RowJson<'_> {
        RowJson {
            may_differ,
            position: position::format(self.at),
            thread: &self.thread,
            logical_thread: &self.logical_thread,
            place: frame_json(&self.place),
            event: event(&self.event),
            stack: self.stack.iter().map(frame_json).collect(),
        }
    }
}
