//! The steps of an interpreted program: the lines that its threads have executed around the decisive switch.
//!
//! The accesses of an interpreter say little, because nearly every line changes reference counts that all threads share.
//! So two lines count as conflicting if one changes a name that the other has.

use super::{Comparison, Row};
use relive_debuginfo::frames::{source, source_line};
use relive_debuginfo::names::Frame;
use std::rc::Rc;

/// So many lines of the delayed thread are looked at on each side of the switch. That reaches from a getter to a setter.
const NEAR_LINES: usize = 8;
/// So many of those are shown on each side, and so many lines of the other threads.
const OWN_LINES: usize = 2;
const OTHER_LINES: usize = 4;
/// The methods of the built-in containers and of `threading` that change their object.
const CHANGING: &str = "add append appendleft clear close discard extend insert notify notify_all pop popitem popleft put \
    remove set setdefault update";

/// A line that a thread has executed, or gone on with.
#[derive(Clone, Debug)]
pub struct Line {
    /// The name of the thread, such as `0.1`.
    pub thread: String,
    /// The line.
    pub frame: Frame,
    /// The frames of the user's code further out.
    pub callers: Rc<[Frame]>,
}

impl Line {
    /// Whether both are the same line in the same thread.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.thread, &self.frame.file, self.frame.line) == (&other.thread, &other.frame.file, other.frame.line)
    }

    /// Whether the thread of `last` has only gone further down in its function, so that both have the same callers.
    pub fn follows(&self, last: &Self) -> bool {
        (&self.thread, &self.frame.file, self.frame.declared) == (&last.thread, &last.frame.file, last.frame.declared)
            && self.frame.line > last.frame.line
    }

    /// The line without its strings and its comment.
    fn code(&self) -> String {
        let text = source_line(&self.frame).unwrap_or_default();
        let code = text.split(['"', '\'']).step_by(2).collect::<Vec<_>>().join(" ");
        code.split('#').next().unwrap_or_default().to_owned()
    }

    /// Whether `code`, which is this line, assigns to a variable that no other function can see.
    fn assigns_local(&self, code: &str) -> bool {
        let target = code.split_once(" = ").map(|(target, _)| target);
        let Some(name) = target.filter(|&target| words(target).eq([target])) else { return false };
        let source = source(&self.frame).unwrap_or_default();
        let source = String::from_utf8_lossy(&source);
        let indent = |line: &str| line.len() - line.trim_start().len();
        let mut lines = source.lines().skip(self.frame.declared.unwrap_or(0).saturating_sub(1) as usize);
        let heading = lines.find(|line| words(line).any(|word| word == "def")).map_or(0, indent);
        let mut body =
            lines.take_while(|line| indent(line) > heading || !line.trim_start().starts_with(char::is_alphabetic));
        // A closure may have captured it.
        let may_share = |line: &str| {
            words(line).any(|word| matches!(word, "def" | "lambda"))
                || matches!(words(line).next(), Some("global" | "nonlocal")) && words(line).any(|word| word == name)
        };
        self.frame.function.as_deref() != Some("<module>") && !body.any(may_share)
    }

    fn row(&self, action: &'static str) -> Row {
        let is_switch = action != "executes";
        let stack = std::iter::once(&self.frame).chain(self.callers.iter()).cloned().collect();
        Row { is_switch, is_decisive: is_switch, ..Row::new(&self.thread, action, stack) }
    }
}

fn words(code: &str) -> impl DoubleEndedIterator<Item = &str> {
    code.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty())
}

/// The variable or attribute that `code` assigns to, deletes from, or calls a changing method of.
fn changed_name(code: &str) -> Option<&str> {
    let assigned = code.split_once("= ").map(|(target, _)| target).filter(|it| !it.ends_with(['=', '!', '<', '>']));
    let receiver = || CHANGING.split(' ').find_map(|method| Some(code.split_once(&format!(".{method}("))?.0));
    let target = assigned.or_else(receiver).or(code.strip_prefix("del "))?;
    words(target.split('[').next()?).next_back()
}

/// Whether one of two lines changes something that the other names.
fn conflict(one: &Line, other: &Line) -> bool {
    let changes = |writer: &Line, reader: &Line| {
        let code = writer.code();
        changed_name(&code).is_some_and(|name| words(&reader.code()).any(|it| it == name))
            && !writer.assigns_local(&code)
    };
    changes(one, other) || changes(other, one)
}

/// The first `count` different lines.
fn distinct<'a>(lines: impl Iterator<Item = &'a Line>, count: usize) -> Vec<&'a Line> {
    let mut found: Vec<&Line> = Vec::new();
    for line in lines {
        if found.len() < count && !found.iter().any(|it| it.is_same(line)) {
            found.push(line);
        }
    }
    found
}

/// Keeps the lines that conflict with one of `others`, unless none does. Returns whether any does.
fn keep_conflicting(lines: &mut Vec<&Line>, others: &[&Line]) -> bool {
    let conflicts = |line: &&Line| others.iter().any(|other| conflict(line, other));
    let has_conflict = lines.iter().any(conflicts);
    if has_conflict {
        lines.retain(conflicts);
    }
    has_conflict
}

impl Comparison {
    /// Compares the lines of a failing and a passing run, which begin at the same moment. `None` if they are the same.
    pub fn of_lines([failing, passing]: &[Vec<Line>; 2]) -> Option<Self> {
        const CANDIDATES_MAX: usize = 512;
        let common = failing.iter().zip(passing).take_while(|(one, other)| one.is_same(other)).count();
        let next = passing.get(common)?;
        let is_own = |line: &&Line| line.thread == next.thread;
        let mut before = distinct(failing[..common].iter().rev().filter(is_own), NEAR_LINES);
        let stop = before.first().copied();
        let mut after = distinct(passing[common..].iter().filter(is_own), NEAR_LINES);
        let overtaking = failing[common..].iter().filter(|line| !is_own(line));
        let mut others = distinct(overtaking.filter(|line| !line.code().starts_with("def ")), CANDIDATES_MAX);
        if keep_conflicting(&mut others, &[&before[..], &after].concat()) {
            others.truncate(OTHER_LINES);
        } else {
            // As in a deadlock, what matters then is how far the others have come.
            others.drain(..others.len().saturating_sub(OTHER_LINES));
        }
        keep_conflicting(&mut before, &others);
        keep_conflicting(&mut after, &others);
        before.truncate(OWN_LINES);
        after.truncate(OWN_LINES);
        let shown = [after, others].concat();
        let rows = |run: &[Line], action| {
            let switch = match stop {
                Some(stop) => Some(stop.row(action)),
                None => run.get(common).map(|line| line.row("runs next")),
            };
            let later =
                distinct(run[common..].iter().filter(|line| shown.iter().any(|it| it.is_same(line))), usize::MAX);
            let executed = |line: &&Line| line.row("executes");
            before.iter().rev().map(executed).chain(switch).chain(later.iter().map(executed)).collect()
        };
        Some(Self { failing: rows(failing, "is preempted"), passing: rows(passing, "goes on") })
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison, Frame, Line};

    const SOURCE: &str = "def get(self):\n with self.lock:\n  return self.balance\n\
        def store(self, value):\n with self.lock:\n  self.balance = value\n\
        def deposit(account):\n old = account.get()\n account.store(old + 1)\n";

    #[test]
    fn a_getter_and_a_setter_conflict_and_a_local_of_their_caller_does_not() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, SOURCE).unwrap();
        let frame = |line: u32| Frame {
            function: Some(["get", "store", "deposit"][(line as usize - 1) / 3].to_owned()),
            file: file.path().to_str().map(str::to_owned),
            line: Some(line),
            declared: Some((line - 1) / 3 * 3 + 1),
            ..Frame::default()
        };
        let [one, other] = ["0.0", "0.1"].map(|thread| {
            [8, 1, 2, 3, 2, 8, 9, 4, 5, 6, 5].map(|line| {
                let caller = (line < 7).then(|| frame(8 + line / 4));
                Line { thread: thread.to_owned(), frame: frame(line), callers: caller.into_iter().collect() }
            })
        });
        let runs = [[&one[..5], &other, &one[5..]].concat(), [one, other].concat()];
        let mut comparison = Comparison::of_lines(&runs).unwrap();
        comparison.add_callers();
        let lines = comparison.failing.iter().map(|row| [&row.place, &row.callers[0]].map(|it| it.line.unwrap()));
        assert_eq!(lines.collect::<Vec<_>>(), [[3, 8], [2, 8], [3, 8], [6, 9], [6, 9]]);
    }
}
