//! The steps of an interpreted program: the lines that its threads have executed around the decisive switch.
//!
//! The accesses of an interpreter say little, because nearly every line changes reference counts that all threads share.
//! So two lines count as conflicting if one changes a name that the other has.

use super::{Comparison, Row};
use crate::text::printable;
use relive_debuginfo::frames::{short_location, source_line};
use relive_debuginfo::names::Frame;

/// So many lines of the delayed thread are looked at on each side of the switch, and so many of the others are shown.
const OWN_LINES: usize = 4;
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
}

impl Line {
    /// Whether both are the same line in the same thread.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.thread, &self.frame.file, self.frame.line) == (&other.thread, &other.frame.file, other.frame.line)
    }

    /// The line without its strings and its comment.
    fn code(&self) -> String {
        let text = source_line(&self.frame).unwrap_or_default();
        let code = text.split(['"', '\'']).step_by(2).collect::<Vec<_>>().join(" ");
        code.split('#').next().unwrap_or_default().to_owned()
    }

    fn row(&self, action: &'static str) -> Row {
        let is_switch = action != "executes";
        Row {
            thread: self.thread.clone(),
            logical_thread: format!("thread {}", self.thread),
            action,
            location: printable(short_location(&self.frame)),
            file: self.frame.file.clone().map(printable),
            line: self.frame.line,
            source: source_line(&self.frame).map(printable),
            is_switch,
            is_decisive: is_switch,
            ..Row::default()
        }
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
    let [one, other] = [one.code(), other.code()];
    let changes =
        |writer: &str, reader: &str| changed_name(writer).is_some_and(|name| words(reader).any(|it| it == name));
    changes(&one, &other) || changes(&other, &one)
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
        let mut before = distinct(failing[..common].iter().rev().filter(is_own), OWN_LINES);
        let stop = before.first().copied();
        let mut after = distinct(passing[common..].iter().filter(is_own), OWN_LINES);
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
        before.truncate(OWN_LINES / 2);
        after.truncate(OWN_LINES / 2);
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
        Some(Self { failing: rows(failing, "is preempted"), passing: rows(passing, "goes on"), mark: None })
    }
}
