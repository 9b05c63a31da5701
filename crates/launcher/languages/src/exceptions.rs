//! Finds the last exception in what a Python or Java program has printed.
//!
//! When such a program exits, the frames of the exception are long gone. But its runtime, or its test framework, has printed
//! them in a form that has not changed for decades.

use crate::{Language, java, python};
use relive_debuginfo::names::Frame;

/// An exception as the program has printed it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exception {
    /// Its type and the first line of its message.
    pub text: String,
    /// Where it was raised, innermost first.
    pub stack: Vec<Frame>,
}

fn python_frame(file: &str, line: &str, function: Option<&str>) -> Option<Frame> {
    Some(Frame {
        function: function.map(str::to_owned),
        file: Some(file.to_owned()),
        line: Some(line.parse().ok()?),
        is_standard: python::is_standard(file),
        ..Frame::default()
    })
}

/// `  File "a.py", line 3, in f`
fn in_traceback(line: &str) -> Option<Frame> {
    let (file, rest) = line.strip_prefix("  File \"")?.rsplit_once("\", line ")?;
    let (number, function) = rest.split_once(", in ")?;
    python_frame(file, number, Some(function))
}

/// pytest ends its report with `a.py:3: AssertionError`.
fn in_pytest(line: &str) -> Option<(Frame, &str)> {
    let (place, kind) = line.split_once(": ")?;
    let (file, number) = place.rsplit_once(':').filter(|(file, _)| file.strip_suffix(".py").is_some())?;
    let is_name = !kind.is_empty() && kind.chars().all(char::is_alphanumeric);
    if is_name { Some((python_frame(file, number, None)?, kind)) } else { None }
}

fn of_python(output: &str) -> Option<Exception> {
    let mut last = None;
    let mut stack = Vec::new();
    let mut explanation = None;
    for line in output.lines() {
        if let Some(frame) = in_traceback(line) {
            stack.insert(0, frame);
        } else if !stack.is_empty() && !line.starts_with(' ') {
            last = Some(Exception { text: line.to_owned(), stack: std::mem::take(&mut stack) });
        } else if let Some(text) = line.strip_prefix("E   ") {
            explanation = explanation.or(Some(text.trim()));
        } else if let Some((frame, kind)) = in_pytest(line) {
            last = Some(Exception { text: explanation.take().unwrap_or(kind).to_owned(), stack: vec![frame] });
        }
    }
    last
}

/// Of a chain of causes the first is printed last, and so is the result.
fn of_java(output: &str) -> Option<Exception> {
    let mut last: Option<Exception> = None;
    let mut heading = None;
    for line in output.lines() {
        if let Some(frame) = line.strip_prefix("\tat ").and_then(java::frame) {
            if let Some(text) = heading.take() {
                last = Some(Exception { text, stack: Vec::new() });
            }
            if let Some(exception) = &mut last {
                exception.stack.push(frame);
            }
        } else if !line.starts_with('\t') && !line.is_empty() {
            let after_thread = line.strip_prefix("Exception in thread \"").and_then(|rest| rest.split_once("\" "));
            heading = Some(after_thread.map_or(line, |(_, text)| text).trim_start_matches("Caused by: ").to_owned());
        }
    }
    last
}

/// The last exception in the `output` of a program in this `language`.
pub fn last_printed(language: Language, output: &str) -> Option<Exception> {
    match language {
        Language::Python => of_python(output),
        Language::Java => of_java(output),
        Language::Go | Language::Rust => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Language, last_printed};
    use relive_debuginfo::frames::{describe, user_frame};

    const PYTHON: &str = "Traceback (most recent call last):\n  File \"/a/b.py\", line 9, in <module>\n    f()\n  \
        File \"/a/b.py\", line 4, in f\n    q.get(False)\n  File \"/usr/lib/python3.11/queue.py\", line 168, in get\n    \
        raise Empty\n_queue.Empty\nbye\n";
    const PYTEST: &str =
        ">       assert n == 2\nE       assert 1 == 2\nE        +  where 1 = n\n\ntest_a.py:7: AssertionError\n";
    const JAVA: &str = "Exception in thread \"main\" java.lang.RuntimeException: x\n\tat Bank.main(Bank.java:20)\n\
        Caused by: java.util.NoSuchElementException\n\tat java.base/java.util.ArrayDeque.pop(ArrayDeque.java:593)\n\
        \tat Bank.take(Bank.java:8)\n\t... 1 more\n";

    #[test]
    fn the_place_is_the_innermost_frame_of_the_user() {
        let cases = [
            (Language::Python, PYTHON, "_queue.Empty at f() b.py:4"),
            (Language::Python, PYTEST, "assert 1 == 2 at test_a.py:7"),
            (Language::Java, JAVA, "java.util.NoSuchElementException at Bank.take() Bank.java:8"),
        ];
        for (language, output, expected) in cases {
            let found = last_printed(language, output).unwrap();
            assert_eq!(format!("{} at {}", found.text, describe(user_frame(&found.stack).unwrap())), expected);
        }
    }

    #[test]
    fn output_that_is_cut_anywhere_gives_no_exception_without_a_frame() {
        for (language, output) in [(Language::Python, PYTHON), (Language::Python, PYTEST), (Language::Java, JAVA)] {
            for (start, end) in (0..output.len()).flat_map(|end| (0..end).step_by(7).map(move |start| (start, end))) {
                assert!(last_printed(language, &output[start..end]).is_none_or(|it| !it.stack.is_empty()));
            }
        }
    }
}
