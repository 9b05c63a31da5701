//! Suppressions in the syntax of `ThreadSanitizer`: rules that hide known races.
//!
//! Each line is `kind:pattern`; `#` starts a comment. In a pattern, `*` matches anything, and a leading `^` or
//! trailing `$` anchors it; otherwise it may match anywhere in a name. It is matched against a frame's function (with
//! and without parameters), file and module. Unlike in `ThreadSanitizer`, it is also matched against the location as
//! reports print it: `file.c:31`, or `module+0x1234` without line information. The kind selects the frames:
//!
//! - `race`: any frame of either access, and also the variable's name, with and without the member path;
//! - `race_top`: the innermost frame of either access;
//! - `called_from_lib`: only the module of the innermost frame outside the C library.
//!
//! Thread creation stacks are not searched, because `main` would nearly always match. The kind `mutex` applies only to
//! misused mutexes. The kinds `thread`, `signal` and `deadlock` are accepted and ignored, so that a file can be shared
//! with `ThreadSanitizer`.

use crate::rule_file;
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use std::fmt;

/// Rules, in the order of their files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Suppressions {
    rules: Vec<Rule>,
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// What the pattern is matched against.
    pub kind: RuleKind,
    /// The pattern as it was written.
    pub pattern: String,
    /// The file that contains the rule.
    pub file: String,
    /// The line number, from 1.
    pub line: usize,
}

/// What a rule's pattern is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleKind {
    /// Any frame, and the variable's name.
    Race,
    /// The innermost frame.
    RaceTop,
    /// The module of the innermost frame outside system libraries.
    CalledFromLib,
    /// A `ThreadSanitizer` kind that does not concern races.
    Other(&'static str),
}

const KINDS: [RuleKind; 7] = [
    RuleKind::Race,
    RuleKind::RaceTop,
    RuleKind::CalledFromLib,
    RuleKind::Other("mutex"),
    RuleKind::Other("thread"),
    RuleKind::Other("signal"),
    RuleKind::Other("deadlock"),
];

impl RuleKind {
    /// The name that precedes the colon.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Race => "race",
            Self::RaceTop => "race_top",
            Self::CalledFromLib => "called_from_lib",
            Self::Other(name) => name,
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind.name(), self.pattern)
    }
}

/// A line that is not a valid rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{line}: {problem}")]
pub struct SuppressionError {
    /// The file.
    pub file: String,
    /// The line number, from 1.
    pub line: usize,
    /// What is wrong.
    pub problem: SuppressionProblem,
}

/// What is wrong with a line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SuppressionProblem {
    /// There is no colon.
    #[error("not a suppression: write KIND:PATTERN, for instance race:function")]
    NoKind,
    /// The kind is unknown.
    #[error("unknown suppression kind {kind}; use one of {}", KINDS.map(RuleKind::name).join(", "))]
    UnknownKind {
        /// The text before the colon.
        kind: String,
    },
}

/// The parts of a race that rules are matched against.
pub struct Subject<'a> {
    /// The frames of both accesses.
    pub stacks: [&'a [Frame]; 2],
    /// The variable's name with and without the member path, if it has one.
    pub data: [Option<&'a str>; 2],
}

impl Suppressions {
    /// Parses the rules in `text`. `file` is used in errors and in the list of unused rules.
    ///
    /// # Errors
    /// [`SuppressionError`] for the first invalid line.
    pub fn parse(text: &str, file: &str) -> Result<Self, SuppressionError> {
        let mut rules = Vec::new();
        for (number, line) in rule_file::lines(text) {
            let wrong = |problem| SuppressionError { file: file.to_owned(), line: number, problem };
            let (kind, pattern) = rule_file::split(line).ok_or_else(|| wrong(SuppressionProblem::NoKind))?;
            let known = KINDS.into_iter().find(|known| known.name() == kind);
            let kind = known.ok_or_else(|| wrong(SuppressionProblem::UnknownKind { kind }))?;
            rules.push(Rule { kind, pattern: pattern.to_owned(), file: file.to_owned(), line: number });
        }
        Ok(Self { rules })
    }

    /// Appends the rules of another file.
    pub fn extend(&mut self, other: Self) {
        self.rules.extend(other.rules);
    }

    /// All rules.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// The first rule that hides a race, by its index in [`Suppressions::rules`].
    pub fn matching(&self, subject: &Subject<'_>) -> Option<usize> {
        self.rules.iter().position(|rule| rule.hides(subject))
    }

    /// Like [`Suppressions::matching`], for a misused mutex. A `mutex` rule applies to it as a `race` rule does.
    pub(crate) fn matching_misuse(&self, subject: &Subject<'_>) -> Option<usize> {
        let as_race = |rule: &Rule| Rule { kind: RuleKind::Race, ..rule.clone() }.hides(subject);
        self.rules.iter().position(|rule| rule.hides(subject) || rule.kind == RuleKind::Other("mutex") && as_race(rule))
    }
}

impl Rule {
    fn hides(&self, subject: &Subject<'_>) -> bool {
        let is = |text: &str| matches(&self.pattern, text);
        let frame = |frame: &Frame| {
            let function = frame.function.as_deref();
            function.is_some_and(|name| names_of(name).any(|name| is(&name)))
                || frame.file.as_deref().is_some_and(is)
                || frame.module.as_deref().is_some_and(is)
                || is(&frames::short_location(frame))
        };
        let mut stacks = subject.stacks.iter();
        match self.kind {
            RuleKind::Race => stacks.any(|stack| stack.iter().any(frame)) || subject.data.into_iter().flatten().any(is),
            RuleKind::RaceTop => stacks.any(|stack| stack.first().is_some_and(frame)),
            RuleKind::CalledFromLib => stacks.any(|stack| {
                let caller = stack.iter().find(|frame| !frames::is_system_module(frame));
                caller.and_then(|frame| frame.module.as_deref()).is_some_and(is)
            }),
            RuleKind::Other(_) => false,
        }
    }
}

/// The forms of a function's name that a pattern may match, from the longest to the shortest.
pub(crate) fn names_of(function: &str) -> impl Iterator<Item = String> {
    [function.to_owned(), frames::plain(function)].into_iter().chain(frames::rust_path(function))
}

/// Suggests the narrowest rule that hides the race of these two accesses on this variable. `None` if both stacks have
/// only system library frames, which all code calls, and there is no variable.
pub(crate) fn suggestion(stacks: [&[Frame]; 2], variable: Option<&str>) -> Option<String> {
    let sides = stacks.map(Side::of);
    let sides = || sides.iter().flatten();
    let rule = |kind: RuleKind, what: &str| format!("{}:^{what}$", kind.name());
    // `race_top` hides only the function's own accesses, while `race` also hides everything that it calls.
    let itself = |side: &&Side<'_>| side.kind == RuleKind::RaceTop;
    let named = |side: &Side<'_>| {
        let name = names_of(side.frame.function.as_deref()?).last()?;
        // Every C++ lambda is an `operator()`.
        (name != "operator()" && !is_main(&name)).then(|| rule(side.kind, &name))
    };
    let placed = |side: &Side<'_>| rule(side.kind, &frames::short_location(side.frame));
    let top = sides().filter(itself).find_map(named);
    let top = top.or_else(|| sides().find(itself).map(placed));
    let top = top.or_else(|| variable.map(|name| rule(RuleKind::Race, name)));
    // A rule for a thread's start function would hide everything that the thread does.
    let called = || sides().filter(|side| !side.outermost).find_map(named);
    top.or_else(called).or_else(|| sides().next().map(placed))
}

/// Whether this is `main` in C, Rust or Fortran, or a part that the compiler has split off it, such as `main._omp_fn.0`.
fn is_main(function: &str) -> bool {
    let whole = function.split('.').next().unwrap_or(function);
    matches!(whole, "main" | "MAIN__") || whole.ends_with("::main")
}

/// The user code that is responsible for one access.
struct Side<'a> {
    /// The innermost frame of user code.
    frame: &'a Frame,
    kind: RuleKind,
    /// Whether it is also the outermost frame of user code.
    outermost: bool,
}

impl<'a> Side<'a> {
    fn of(stack: &'a [Frame]) -> Option<Self> {
        let mut own = stack.iter().enumerate().filter(|(_, frame)| !frames::is_system(frame));
        let (index, frame) = own.next()?;
        let kind = if index == 0 { RuleKind::RaceTop } else { RuleKind::Race };
        // Start-up code such as `_start`, and libraries that run threads, have no lines.
        let has_caller = own.any(|(_, caller)| caller.line.is_some());
        Some(Self { frame, kind, outermost: !has_caller })
    }
}

/// Whether `pattern` matches `text`. An empty pattern matches nothing, so that an unfinished rule hides no race.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    if pattern.is_empty() {
        return false;
    }
    let (at_start, pattern) = pattern.strip_prefix('^').map_or((false, pattern), |rest| (true, rest));
    let (at_end, pattern) = pattern.strip_suffix('$').map_or((false, pattern), |rest| (true, rest));
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(last) = parts.next_back() else {
        return match (at_start, at_end) {
            (true, true) => text == first,
            (true, false) => text.starts_with(first),
            (false, true) => text.ends_with(first),
            (false, false) => text.contains(first),
        };
    };
    let start = if at_start { text.starts_with(first).then_some(first.len()) } else { end_of_first(text, first) };
    let Some(mut rest) = start.map(|start| &text[start..]) else { return false };
    for part in parts {
        let Some(end) = end_of_first(rest, part) else { return false };
        rest = &rest[end..];
    }
    if at_end { rest.ends_with(last) } else { rest.contains(last) }
}

/// Where the first occurrence of `part` ends.
fn end_of_first(text: &str, part: &str) -> Option<usize> {
    text.find(part).map(|at| at + part.len())
}

#[cfg(test)]
mod tests;
