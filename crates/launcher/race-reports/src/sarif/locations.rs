//! Converts frames to SARIF locations: source files as URIs, and modules with addresses.

use relive_debuginfo::names::Frame;
use serde_json::{Value, json};
use std::fmt::Write;
use std::path::{Component, Path, PathBuf};

/// The `uriBaseId` of relative paths.
const BASE: &str = "SRCROOT";

/// The folder that paths should be relative to: the Git repository that contains the current folder or else one of
/// `files`. Without any, it is the current folder.
pub fn source_root<'a>(files: impl Iterator<Item = &'a str>) -> Option<PathBuf> {
    let repository = |path: &Path| path.ancestors().find(|folder| folder.join(".git").exists()).map(Path::to_owned);
    let current = std::env::current_dir().ok();
    let mut files = files.map(resolved).filter(|file| file.is_absolute());
    current.as_deref().and_then(repository).or_else(|| files.find_map(|file| repository(&file))).or(current)
}

/// A path without `..` and, if the file exists here, without symbolic links. Builds outside the source tree have both.
fn resolved(file: &str) -> PathBuf {
    let path = Path::new(file);
    if !path.is_absolute() {
        return path.to_owned();
    }
    path.canonicalize().unwrap_or_else(|_| {
        let mut plain = PathBuf::new();
        for part in path.components() {
            if part == Component::ParentDir {
                plain.pop();
            } else {
                plain.push(part);
            }
        }
        plain
    })
}

/// Builds SARIF locations, with paths relative to an optional source root.
#[derive(Debug)]
pub struct Locations {
    root: Option<String>,
}

impl Locations {
    /// Files under `root` get relative paths.
    pub fn new(root: Option<&Path>) -> Self {
        let root = root.map(|root| root.to_string_lossy().trim_end_matches('/').to_owned());
        Self { root: root.filter(|root| !root.is_empty()) }
    }

    /// The value of `originalUriBaseIds`, if there is a source root.
    pub(super) fn bases(&self) -> Option<Value> {
        let root = self.root.as_ref()?;
        Some(json!({ BASE: { "uri": format!("{}/", uri(root)) } }))
    }

    /// The location of a frame.
    pub fn location(&self, frame: &Frame, message: Option<String>) -> Value {
        let mut location = json!({ "physicalLocation": self.physical(frame) });
        if let Some(function) = &frame.function {
            location["logicalLocations"] = json!([{ "fullyQualifiedName": function, "kind": "function" }]);
        }
        if let Some(message) = message {
            location["message"] = json!({ "text": message });
        }
        location
    }

    /// The location of code of which only the address is known.
    pub(super) fn address_only(address: u64) -> Value {
        json!({ "physicalLocation": { "address": { "absoluteAddress": address } } })
    }

    pub(super) fn stack(&self, frames: &[Frame], message: &str) -> Value {
        let frame = |frame: &Frame| {
            let mut found = json!({ "location": self.location(frame, None) });
            if let Some(module) = &frame.module {
                found["module"] = json!(module);
            }
            found
        };
        json!({ "message": { "text": message }, "frames": frames.iter().map(frame).collect::<Vec<_>>() })
    }

    fn physical(&self, frame: &Frame) -> Value {
        let Some(module) = &frame.module else { return json!({ "address": { "absoluteAddress": frame.offset } }) };
        let (Some(file), Some(line)) = (&frame.file, frame.line) else {
            let address = json!({ "relativeAddress": frame.offset, "kind": "instruction" });
            return json!({ "artifactLocation": { "uri": uri(module) }, "address": address });
        };
        let mut region = json!({ "startLine": line });
        if let Some(column) = frame.column {
            region["startColumn"] = json!(column);
        }
        json!({ "artifactLocation": self.artifact(file), "region": region })
    }

    fn artifact(&self, file: &str) -> Value {
        let path = resolved(file);
        let file = &*path.to_string_lossy();
        let below = self.root.as_ref().and_then(|root| file.strip_prefix(root.as_str())?.strip_prefix('/'));
        match below {
            Some(below) => json!({ "uri": escaped(below), "uriBaseId": BASE }),
            None => json!({ "uri": uri(file) }),
        }
    }
}

fn uri(path: &str) -> String {
    if path.starts_with('/') { format!("file://{}", escaped(path)) } else { escaped(path) }
}

/// Percent-encodes a path for a URI.
fn escaped(path: &str) -> String {
    path.bytes().fold(String::new(), |mut text, byte| {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'/' | b'.' | b'-' | b'_' | b'~' | b'+' | b',' | b'@' => {
                text.push(char::from(byte));
            }
            _ => {
                let _ = write!(text, "%{byte:02X}");
            }
        }
        text
    })
}

#[cfg(test)]
mod tests {
    use super::{Locations, uri};
    use crate::fixture;
    use relive_debuginfo::names::Frame;
    use serde_json::json;
    use std::path::Path;

    #[test]
    fn paths_become_uris() {
        assert_eq!(uri("/a b/ü#1.c"), "file:///a%20b/%C3%BC%231.c");
        assert_eq!(uri("src/main.rs"), "src/main.rs");
        assert_eq!(uri("[vdso]"), "%5Bvdso%5D");
    }

    #[test]
    fn files_below_the_root_are_relative_to_it() {
        let places = Locations::new(Some(Path::new("/src/")));
        let artifact = &places.location(&fixture::frame("f", 1, 2), None)["physicalLocation"]["artifactLocation"];
        assert_eq!(artifact, &json!({ "uri": "race.c", "uriBaseId": "SRCROOT" }));
        assert_eq!(places.bases(), Some(json!({ "SRCROOT": { "uri": "file:///src/" } })));
        let indirect = Frame { file: Some("/build/../src/./race.c".to_owned()), ..fixture::frame("f", 1, 2) };
        assert_eq!(&places.location(&indirect, None)["physicalLocation"]["artifactLocation"], artifact);
        let neighbour = Frame { file: Some("/src2/race.c".to_owned()), ..fixture::frame("f", 1, 2) };
        let artifact = &places.location(&neighbour, None)["physicalLocation"]["artifactLocation"];
        assert_eq!(artifact, &json!({ "uri": "file:///src2/race.c" }));
    }

    #[test]
    fn code_without_lines_is_placed_by_its_address() {
        let places = Locations::new(None);
        let frame = Frame { module: Some("/lib/a.so".to_owned()), offset: 7, ..Frame::default() };
        let expected = json!({ "artifactLocation": { "uri": "file:///lib/a.so" },
            "address": { "relativeAddress": 7, "kind": "instruction" } });
        assert_eq!(places.location(&frame, None)["physicalLocation"], expected);
        let bare = Frame { offset: 9, ..Frame::default() };
        assert_eq!(places.location(&bare, None), Locations::address_only(9));
    }
}
