//! What the user wants to see.

use crate::Row;
use relive_debuginfo::names::values::{Path, split_list};
use relive_trace::control::debugger::Moment;
use std::str::FromStr;

/// The options of `relive log`, by the same names.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the help of the command describes them")]
pub struct Query {
    pub at: Vec<Line>,
    pub calls: Vec<String>,
    pub writes: Vec<String>,
    pub printed: Vec<String>,
    pub lines: Option<usize>,
    pub from: Option<Moment>,
    pub to: Option<Moment>,
    pub thread: Option<String>,
    pub last: Option<usize>,
    pub stack: bool,
}

/// A source line, and the values to show before it.
#[derive(Clone, Debug)]
pub struct Line {
    pub(crate) file: String,
    pub(crate) number: u64,
    pub(crate) values: Vec<Path>,
}

impl FromStr for Line {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The file's name may have colons and commas too.
        let split = |(colon, _)| {
            let parts = split_list(&text[colon + 1..]);
            let number = parts[0].trim().parse().ok().filter(|&number| number > 0 && colon > 0)?;
            Some((&text[..colon], number, parts))
        };
        let (file, number, parts) =
            text.match_indices(':').find_map(split).ok_or("it has the form FILE:LINE or FILE:LINE,NAME,NAME")?;
        let value = |text: &&str| {
            Path::parse(text)
                .or(Err(format!("{text:?} is no variable; a name may have .member, ->member, [INDEX] and *")))
        };
        Ok(Self { file: file.to_owned(), number, values: parts[1..].iter().map(value).collect::<Result<_, _>>()? })
    }
}

impl Query {
    pub(crate) fn covers(&self, at: Moment) -> bool {
        self.from.is_none_or(|from| from <= at) && self.to.is_none_or(|to| at <= to)
    }

    /// Whether `--thread` names the thread of `row`, or its goroutine.
    pub(crate) fn has_thread(&self, row: &Row) -> bool {
        let Some(name) = &self.thread else { return true };
        name.trim_start_matches("thread ") == row.thread
            || Some(name.trim_start_matches("goroutine ")) == row.logical_thread.strip_prefix("goroutine ")
    }
}

#[cfg(test)]
mod tests {
    use super::Line;

    #[test]
    fn a_line_ends_at_the_first_comma_after_its_number() {
        let line: Line = "a:b,c.f90:12, grid(i,j),ns::x".parse().unwrap();
        let values: Vec<&str> = line.values.iter().map(|value| value.text.as_str()).collect();
        assert_eq!((line.file.as_str(), line.number, values), ("a:b,c.f90", 12, vec!["grid(i,j)", "ns::x"]));
        for wrong in ["a.c", "a.c:0", ":3", "a.c:x", "a.c:3,", "a.c:3,i+1"] {
            assert!(wrong.parse::<Line>().is_err(), "{wrong}");
        }
    }
}
