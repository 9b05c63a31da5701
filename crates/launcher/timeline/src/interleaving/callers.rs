//! Chooses the callers that a step is shown with.
//!
//! If a getter and a setter each take a lock, both are correct. The fault lies in the function that calls one before the
//! switch and the other after it, which is where the two stacks of the delayed thread meet.

use super::{Comparison, Place, Row};
use relive_debuginfo::frames::is_dependency;
use relive_debuginfo::names::Frame;

fn is_same_function(one: &Frame, other: &Frame) -> bool {
    one.function.is_some() && one.function == other.function && one.file == other.file
}

fn is_same_line((one, other): (&Frame, &Frame)) -> bool {
    one.line == other.line && one.file == other.file
}

/// The innermost frame that a thread need not have left between two stacks. Their outer frames may be cut off.
fn meeting<'a>(before: &'a [Frame], after: &[Frame]) -> Option<&'a Frame> {
    let is_shared = |&index: &usize| {
        (0..after.len()).any(|other| {
            is_same_function(&before[index], &after[other])
                && before[index + 1..].iter().zip(&after[other + 1..]).all(is_same_line)
        })
    };
    (0..before.len()).find(is_shared).map(|index| &before[index])
}

/// The functions that hold a thread's steps together across a switch: its nearest two, and those on the same memory.
fn spanning(rows: &[Row]) -> Vec<Frame> {
    let mut found = Vec::new();
    for index in 1..rows.len() {
        let last = &rows[index - 1];
        // Go switches between goroutines without a row for that.
        if !last.is_switch && last.logical_thread == rows[index].logical_thread {
            continue;
        }
        let is_own = |row: &&Row| !row.is_switch && row.logical_thread == last.logical_thread;
        for (rank, after) in rows[index..].iter().filter(is_own).enumerate() {
            let mut earlier = rows[..index].iter().rev().filter(is_own);
            let before =
                earlier.clone().find(|it| it.address == after.address).or(earlier.next().filter(|_| rank == 0));
            found.extend(before.and_then(|before| meeting(&before.stack, &after.stack)).cloned());
        }
    }
    found
}

/// The depth at which the stack of `row` parts from that of another thread in the same function.
fn parting(row: &Row, rows: &[Row]) -> Option<usize> {
    let (own, callers) = row.stack.split_first()?;
    let depth = |other: &Row| {
        let (_, others) = other.stack.split_first().filter(|(frame, _)| is_same_function(frame, own))?;
        Some(callers.iter().zip(others).position(|pair| !is_same_line(pair))? + 1)
    };
    rows.iter().filter(|other| other.logical_thread != row.logical_thread).filter_map(depth).min()
}

fn callers(row: &Row, rows: &[Row], spanning: &[Frame]) -> Vec<Place> {
    let spans = |frame: &Frame| spanning.iter().any(|it| is_same_function(it, frame));
    let spanned = |row: &Row| (1..row.stack.len()).find(|&depth| spans(&row.stack[depth]));
    let chosen = if row.stack.iter().any(spans) {
        spanned(row)
    } else {
        // If one thread's steps are in accessors, those that conflict with them are too.
        parting(row, rows).or(rows.iter().any(|it| !it.is_switch && spanned(it).is_some()).then_some(1))
    };
    let own = row.stack.iter().position(|frame| !is_dependency(frame));
    // The line of a script that has called native code.
    let script = row.stack.iter().position(|frame| frame.module.is_none());
    let frames =
        row.stack.iter().enumerate().skip(1).filter(|&(depth, _)| [chosen, own, script].contains(&Some(depth)));
    let is_news = |frame: &&Frame| frame.line.is_some() && !is_same_line((frame, &row.stack[0]));
    frames.map(|(_, frame)| frame).filter(is_news).map(Place::of).collect()
}

impl Comparison {
    /// Gives each step the callers that matter. The steps must have their logical threads.
    pub fn add_callers(&mut self) {
        let spanning = [spanning(&self.failing), spanning(&self.passing)].concat();
        for rows in [&mut self.failing, &mut self.passing] {
            for index in 0..rows.len() {
                rows[index].callers = callers(&rows[index], rows, &spanning);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison, Frame, Row};

    /// A step is a thread and its frames, and a thread alone is a switch. Expects the lines of each step's callers.
    fn check(steps: &str, expected: &str) {
        let frame = |text: &str| {
            let (function, line) = text.split_once(':').unwrap();
            let file = if function == "library" { "/a/site-packages/b.py" } else { "own.py" };
            Frame {
                function: Some(function.into()),
                file: Some(file.into()),
                line: line.parse().ok(),
                ..Frame::default()
            }
        };
        let row = |step: &str| Row {
            logical_thread: step[..1].to_owned(),
            is_switch: step.len() == 1,
            stack: step.split(' ').skip(1).map(frame).collect(),
            ..Row::default()
        };
        let mut comparison = Comparison { failing: steps.split(", ").map(row).collect(), ..Comparison::default() };
        comparison.add_callers();
        let lines = |row: &Row| row.callers.iter().filter_map(|it| it.line).collect::<Vec<_>>();
        assert_eq!(format!("{:?}", comparison.failing.iter().map(lines).collect::<Vec<_>>()), expected, "{steps}");
    }

    #[test]
    fn a_step_has_the_caller_that_spans_the_switch() {
        check("a get:1 add:5 main:9, a, b clear:3 run:7, a set:2 add:6 main:9", "[[5], [], [7], [6]]");
        check("a locked:1 get:2 add:5 main:9, a, a locked:1 set:3 add:6", "[[5], [], [6]]");
        check("a get:1 add:5, a, a set:2 add:5", "[[5], [], [5]]");
    }

    #[test]
    fn a_fault_inside_one_function_needs_no_caller() {
        check("a add:1 main:9, a, b add:2 run:7, b clear:3 run:8, a add:2 main:9", "[[], [], [], [], []]");
    }

    #[test]
    fn shared_code_has_the_lines_that_lead_into_it() {
        check("a, a send:1 log:2 first:5, b send:1 log:2 second:7", "[[], [5], [7]]");
        check("a library:1 test:5, a, a library:2 test:5", "[[5], [], [5]]");
    }
}
