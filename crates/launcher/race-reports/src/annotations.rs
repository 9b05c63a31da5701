//! Annotations: the user's declarations that accesses are atomic or that races are benign, where debug information does
//! not say so.
//!
//! Each line is `MEANING:PATTERN`, with patterns as in [`crate::suppressions`]; `#` starts a comment. The meaning
//! is `atomic` or `benign`, and its suffix selects what the pattern matches:
//!
//! - none: a variable's name, as in `atomic:^ready$`;
//! - `_in`: a function's name. Only the function's own accesses are affected;
//! - `_at`: a source line, as in `atomic_at:queue.c:120$`. This includes the accesses of functions inlined there;
//! - `_heap`: bytes of the heap blocks that have a function in their allocation stack. `atomic_heap:^make_node$+24,4`
//!   means 4 bytes at offset 24.
//!
//! A suppression only hides a race. An atomic access also orders the accesses around it, so the data that it guards
//! does not race.

use crate::report::{Access, Object, Race};
use crate::rule_file;
use crate::suppressions::{matches, names_of};
use relive_debuginfo::names::Frame;
use std::fmt;

/// The annotations from one or more files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Annotations(Vec<Annotation>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Annotation {
    meaning: Meaning,
    what: Target,
    /// The original line.
    text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meaning {
    Atomic,
    Benign,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Variable(String),
    Function(String),
    Line(String),
    /// Bytes of the heap blocks that a function allocates: function pattern, offset and length.
    Field(String, u64, u64),
}

/// A line that is not a valid annotation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{file}:{line}: not an annotation: write atomic:VARIABLE, atomic_in:FUNCTION, atomic_at:FILE:LINE or \
     atomic_heap:FUNCTION+OFFSET,BYTES, or benign in place of atomic"
)]
pub struct AnnotationError {
    /// The file.
    pub file: String,
    /// The line number, from 1.
    pub line: usize,
}

impl fmt::Display for Annotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Annotation {
    fn parse(line: &str) -> Option<Self> {
        let (kind, pattern) = rule_file::split(line)?;
        let (meaning, of) = kind.split_once('_').unwrap_or((&kind, ""));
        let meaning = match meaning {
            "atomic" => Meaning::Atomic,
            "benign" => Meaning::Benign,
            _ => return None,
        };
        let what = match of {
            "" if kind == "atomic" || kind == "benign" => Target::Variable(pattern.to_owned()),
            "in" => Target::Function(pattern.to_owned()),
            // An empty pattern matches nothing.
            "at" | "heap" if pattern.is_empty() => Target::Function(String::new()),
            "at" => {
                let (_, line) = pattern.rsplit_once(':').filter(|(file, _)| !file.is_empty())?;
                line.strip_suffix('$').unwrap_or(line).parse::<u32>().ok()?;
                Target::Line(pattern.to_owned())
            }
            "heap" => {
                let (function, bytes) = pattern.rsplit_once('+').filter(|(function, _)| !function.is_empty())?;
                let (offset, size) = bytes.split_once(',')?;
                Target::Field(function.to_owned(), offset.parse().ok()?, size.parse().ok().filter(|&size| size > 0)?)
            }
            _ => return None,
        };
        Some(Self { meaning, what, text: line.to_owned() })
    }

    /// Whether the annotation matches the racing bytes.
    fn matches_data(&self, race: &Race) -> bool {
        match &self.what {
            Target::Variable(pattern) => race.object.name().is_some_and(|name| matches(pattern, name)),
            Target::Field(function, offset, size) => {
                let Object::Heap(block) = &race.object else { return false };
                let first = race.address.wrapping_sub(block.start);
                let within = first >= *offset && first + race.size() <= offset.saturating_add(*size);
                within && block.allocated.stack.iter().any(|frame| is_function(function, frame))
            }
            Target::Function(_) | Target::Line(_) => false,
        }
    }

    /// Whether the annotation matches the code that makes the access.
    fn matches_access(&self, access: &Access) -> bool {
        match &self.what {
            Target::Function(pattern) => access.stack.first().is_some_and(|frame| is_function(pattern, frame)),
            Target::Line(pattern) => {
                // An inlined frame is followed by the frame that it was inlined into.
                let physical = access.stack.iter().position(|frame| !frame.inlined).map_or(0, |last| last + 1);
                access.stack[..physical].iter().any(|frame| is_line(pattern, frame))
            }
            Target::Variable(_) | Target::Field(..) => false,
        }
    }
}

fn is_function(pattern: &str, frame: &Frame) -> bool {
    let Some(name) = frame.function.as_deref() else { return false };
    names_of(name).any(|name| matches(pattern, &name))
}

/// Matches `file:line`. The pattern is anchored at the end, so the whole line number must match.
fn is_line(pattern: &str, frame: &Frame) -> bool {
    let (Some(file), Some(line)) = (&frame.file, frame.line) else { return false };
    let pattern = pattern.strip_suffix('$').unwrap_or(pattern);
    matches(&format!("{pattern}$"), &format!("{file}:{line}"))
}

impl Annotations {
    /// Parses `text` and adds its annotations. `file` is used in errors.
    ///
    /// # Errors
    /// [`AnnotationError`] for the first invalid line.
    pub fn add(&mut self, text: &str, file: &str) -> Result<(), AnnotationError> {
        for (line, rule) in rule_file::lines(text) {
            self.0.push(Annotation::parse(rule).ok_or_else(|| AnnotationError { file: file.to_owned(), line })?);
        }
        Ok(())
    }

    fn of(&self, meaning: Meaning) -> impl Iterator<Item = &Annotation> {
        self.0.iter().filter(move |annotation| annotation.meaning == meaning)
    }

    /// Whether an annotation declares the racing bytes atomic.
    pub(crate) fn is_atomic_data(&self, race: &Race) -> bool {
        self.of(Meaning::Atomic).any(|annotation| annotation.matches_data(race))
    }

    /// Whether an annotation declares the access's function or source line atomic.
    pub(crate) fn is_atomic_access(&self, access: &Access) -> bool {
        self.of(Meaning::Atomic).any(|annotation| annotation.matches_access(access))
    }

    /// The text of the first `benign` annotation that matches the race's bytes or either access.
    pub(crate) fn benign(&self, race: &Race) -> Option<String> {
        let says = |annotation: &&Annotation| {
            annotation.matches_data(race) || race.accesses.iter().any(|access| annotation.matches_access(access))
        };
        self.of(Meaning::Benign).find(says).map(Annotation::to_string)
    }
}

#[cfg(test)]
mod tests {
    use super::{AnnotationError, Annotations};
    use crate::report::{Access, Block, Object, Origin, Race};
    use relive_debuginfo::names::{Frame, Global};

    fn all(text: &str) -> Annotations {
        let mut all = Annotations::default();
        all.add(text, "file").unwrap();
        all
    }

    fn variable(name: &str) -> Race {
        let object = Object::Global(Global { name: Some(name.to_owned()), ..Global::default() });
        Race { object, ..Race::default() }
    }

    /// An access whose stack has these functions, innermost first, on consecutive lines from `line`.
    fn access(functions: &[&str], line: u32, inlined: usize) -> Access {
        let frame = |(index, name): (usize, &&str)| Frame {
            function: Some((*name).to_owned()),
            file: Some("/src/queue.c".to_owned()),
            line: Some(line + index as u32),
            inlined: index < inlined,
            ..Frame::default()
        };
        Access { stack: functions.iter().enumerate().map(frame).collect(), ..Access::default() }
    }

    #[test]
    fn variables_and_functions_are_named_by_patterns() {
        let all = all("# known\n\nAtomic: ^ready$ # a flag\r  atomic_IN:spin_*  \natomic:\natomic_in:\natomic_at:");
        assert!(all.is_atomic_data(&variable("ready")));
        assert!(!all.is_atomic_data(&variable("already")) && !all.is_atomic_data(&Race::default()));
        assert!(all.is_atomic_access(&access(&["spin_lock(int*)", "main"], 1, 0)));
        // The function's callees are not affected.
        assert!(
            !all.is_atomic_access(&access(&["memcpy", "spin_lock"], 1, 0)) && !all.is_atomic_access(&access(&[], 1, 0))
        );
    }

    #[test]
    fn lines_are_whole_numbers_and_count_for_what_is_inlined_there() {
        let all = all("atomic_at:/queue.c:12$");
        assert!(all.is_atomic_access(&access(&["put"], 12, 0)));
        assert!(!all.is_atomic_access(&access(&["put"], 2, 0)) && !all.is_atomic_access(&access(&["put"], 112, 0)));
        assert!(all.is_atomic_access(&access(&["store", "put"], 11, 1)));
        assert!(!all.is_atomic_access(&access(&["store", "put"], 11, 0)));
    }

    #[test]
    fn heap_fields_are_matched_by_allocating_function() {
        let all = all("atomic_heap:^make$+24,8");
        let race = |address, bytes, maker| {
            let allocated = Origin { thread: None, stack: access(&["malloc", maker, "main"], 1, 0).stack };
            let object = Object::Heap(Block { start: 0x100, size: 64, allocated, freed: None });
            Race { address, bytes, object, ..Race::default() }
        };
        assert!(all.is_atomic_data(&race(0x118, 0xff, "make")) && all.is_atomic_data(&race(0x11c, 0xf, "make")));
        assert!(!all.is_atomic_data(&race(0x118, 0x1ff, "make")) && !all.is_atomic_data(&race(0x117, 1, "make")));
        assert!(!all.is_atomic_data(&race(0x118, 1, "maker")));
    }

    #[test]
    fn benign_does_not_imply_atomic() {
        let all = all("benign:^hits$\nbenign_at:queue.c:7\natomic:^ready$");
        assert_eq!(all.benign(&variable("hits")).as_deref(), Some("benign:^hits$"));
        assert!(!all.is_atomic_data(&variable("hits")) && all.benign(&variable("ready")).is_none());
        let accesses = [access(&["one"], 1, 0), access(&["other"], 7, 0)];
        let race = Race { accesses, ..Race::default() };
        assert_eq!(all.benign(&race).as_deref(), Some("benign_at:queue.c:7"));
    }

    #[test]
    fn an_invalid_annotation_is_reported_with_its_line() {
        for wrong in [
            "race:x",
            "atomic ready",
            ":x",
            "atomic_:x",
            "atomic_at:queue.c",
            "atomic_at:queue.c:x",
            "atomic_at::3",
            "atomic_heap:make",
            "atomic_heap:make+4",
            "atomic_heap:+4,4",
            "benign_heap:make+4,0",
            "harmless_in:x",
            "atomic_on:x",
        ] {
            let found = Annotations::default().add(&format!("atomic:ok\n{wrong}\n"), "file");
            assert_eq!(found, Err(AnnotationError { file: "file".to_owned(), line: 2 }), "{wrong}");
        }
    }
}
