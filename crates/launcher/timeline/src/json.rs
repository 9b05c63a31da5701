//! A frame of a stack in JSON, for all reports but that of races.

use relive_debuginfo::names::Frame;
use schemars::JsonSchema;
use serde::Serialize;

/// One frame of a stack.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Frame")]
pub struct FrameJson {
    /// The function's name, demangled.
    function: Option<String>,
    /// The source file.
    file: Option<String>,
    /// The line; of a caller, that of the call.
    line: Option<u32>,
    /// The path of the program or library.
    module: Option<String>,
    /// The address in that module, in hexadecimal.
    offset: String,
}

/// A frame as JSON, with the keys of the race report.
pub fn frame_json(frame: &Frame) -> FrameJson {
    let Frame { function, file, line, module, offset, .. } = frame.clone();
    FrameJson { function, file, line, module, offset: format!("{offset:#x}") }
}
