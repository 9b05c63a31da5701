//! Finds the last exception in the output of Java, or of a Python whose state relive cannot read.

use super::{Exception, Fate, headline, without_colours};
use crate::{Language, java, python};
use relive_debuginfo::names::Frame;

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
            last = Some(Exception::new(Fate::Printed, line.to_owned(), std::mem::take(&mut stack)));
        } else if let Some(text) = line.strip_prefix("E   ") {
            explanation = explanation.or(Some(text.trim()));
        } else if let Some((frame, kind)) = in_pytest(line) {
            last = Some(Exception::new(Fate::Printed, explanation.take().unwrap_or(kind).to_owned(), vec![frame]));
        }
    }
    last
}

/// What follows the words with which Java introduces an exception.
fn introduced(line: &str) -> Option<&str> {
    let after_thread = || Some(line.split_once("Exception in thread \"")?.1.split_once("\" ")?.1);
    line.strip_prefix("Caused by: ").or_else(after_thread)
}

/// The class with which `line` begins, as in `a.b.Name: message`.
fn class_in(line: &str) -> Option<&str> {
    let name = line.split(':').next()?;
    let is_name = name.chars().all(|letter| letter.is_alphanumeric() || "._$".contains(letter));
    (is_name && name.rsplit('.').next()?.starts_with(char::is_uppercase)).then_some(name)
}

/// The text of the exception whose frames follow `lines`. Its message may have several lines, and other output precedes it.
fn java_text(lines: &[&str]) -> String {
    let last_class = |is_likely: fn(&str) -> bool| lines.iter().rposition(|line| class_in(line).is_some_and(is_likely));
    let start = (lines.iter().rposition(|line| introduced(line).is_some()))
        .or_else(|| last_class(|name| name.contains('.')))
        .or_else(|| last_class(|name| name.ends_with("Exception") || name.ends_with("Error")))
        .unwrap_or(lines.len().saturating_sub(1));
    headline(lines[start..].iter().map(|line| introduced(line).unwrap_or(line)))
}

/// Of a chain of causes the first is printed last, and so is the result.
fn of_java(output: &str) -> Option<Exception> {
    let mut last: Option<Exception> = None;
    let mut before = Vec::new();
    for line in output.lines() {
        if let Some(frame) = line.strip_prefix("\tat ").and_then(java::frame) {
            if !before.is_empty() {
                last = Some(Exception::new(Fate::Printed, java_text(&std::mem::take(&mut before)), Vec::new()));
            }
            if let Some(exception) = &mut last {
                exception.stack.push(frame);
            }
        } else if !line.starts_with('\t') && !line.is_empty() {
            before.push(line);
        }
    }
    last
}

/// The last exception in the `output` of a program in this `language`.
pub fn last_printed(language: Language, output: &str) -> Option<Exception> {
    match language {
        Language::Python => of_python(&without_colours(output)),
        Language::Java => of_java(&without_colours(output)),
        Language::Go | Language::JavaScript | Language::Rust => None,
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
    fn a_java_message_of_several_lines_has_its_start() {
        let cases = [
            ("50%Exception in thread \"main\" Odd: differ\na.B: [\n\t2\n]", "Odd: differ"),
            ("a.Logged: x\nCaused by: a.B: differ\n\n]", "a.B: differ"),
            (
                "1) adds(T)\njava.lang.AssertionError: \nExpected: 2\n  but: 3",
                "java.lang.AssertionError: Expected: 2 but: 3",
            ),
            ("Starting\nOddError: differ\nWanted: 2", "OddError: differ"),
            ("Starting\nits own text", "its own text"),
        ];
        for (heading, expected) in cases {
            let found = last_printed(Language::Java, &format!("{heading}\n\tat T.adds(T.java:3)\n")).unwrap();
            assert_eq!(found.text, expected);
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
