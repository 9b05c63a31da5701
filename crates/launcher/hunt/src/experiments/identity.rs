//! Says whether two runs have failed alike.
//!
//! Every `assert` dies at one instruction of libc, and a test runner has one exit status for all its tests. So what a run
//! has printed counts too, as far as passing runs have not printed it.

use crate::Failure;
use relive_mpi::JobTrace;
use relive_processes::launch::supervise::Outcome;
use relive_store::failure::failed_process;
use relive_trace::recording::Recording;
use std::collections::{BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// How much of the end of each output counts, and how much of a line a message quotes.
const OUTPUT_BYTES: u64 = 1 << 18;
const QUOTED_CHARACTERS: usize = 100;

/// How glibc's allocator begins a complaint. Which one it makes about one damage depends on the state of the heap.
const HEAP_COMPLAINTS: [&str; 7] = [
    "free(): ",
    "malloc(): ",
    "malloc_consolidate(): ",
    "realloc(): ",
    "munmap_chunk(): ",
    "double free or ",
    "corrupted ",
];

/// How a run has ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identity {
    /// `None` if it has passed.
    pub(crate) failure: Option<Failure>,
    /// Where the failure began. Only a trace shows that.
    pub(crate) origin: Option<Origin>,
    pub(crate) printed: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The program's file name, since its folder may be a temporary one; how it ended; the instruction of its crash.
    Process(Option<OsString>, Option<Outcome>, Option<u64>),
    Rank(u32),
}

/// The source lines and the words that passing runs have printed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Usual(HashSet<String>);

impl Usual {
    pub(crate) fn add(&mut self, passing: &Identity) {
        self.0.extend(source_lines(&passing.printed).chain(words(&passing.printed)));
    }

    fn lacks(&self, parts: impl Iterator<Item = String>) -> BTreeSet<String> {
        parts.filter(|part| !self.0.contains(part)).collect()
    }
}

/// The source lines that a text names, in forms such as `a_test.go:61` and `"a.py", line 61`.
fn source_lines(text: &str) -> impl Iterator<Item = String> {
    let text = text.replace("\", line ", ":");
    let line_in = |word: &str| {
        let mut parts = word.split(':');
        let (file, line) = (parts.next()?, parts.next()?.parse::<u32>().ok()?);
        file.rsplit_once('.')?.1.starts_with(char::is_alphabetic).then(|| format!("{file}:{line}"))
    };
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"_-.:".contains(letter));
    words.filter_map(line_in).collect::<Vec<_>>().into_iter()
}

/// Numbers and paths differ between two runs with the same failure, so they are no words.
fn words(text: &str) -> impl Iterator<Item = String> {
    let words =
        text.split_whitespace().map(|word| word.trim_matches(|it: char| it.is_ascii_punctuation() && it != '/'));
    words.filter(|word| !word.is_empty() && !word.contains(|it: char| it.is_numeric() || it == '/')).map(str::to_owned)
}

fn origin(trace: &Path) -> Option<Origin> {
    let Ok(recording) = Recording::open(trace) else {
        return Some(Origin::Rank(JobTrace::open(trace).ok()?.failed_first()?.0));
    };
    let failed = failed_process(&recording, trace)?;
    let crash = recording.process(failed.number)?.fatal_signal.map(|crash| crash.instruction);
    Some(Origin::Process(failed.program.and_then(|path| path.file_name().map(OsString::from)), failed.outcome, crash))
}

impl Identity {
    pub(crate) fn read(failure: Option<Failure>, trace: &Path, output: &[PathBuf; 2]) -> io::Result<Self> {
        let mut bytes = Vec::new();
        for path in output {
            let mut file = File::open(path)?;
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(OUTPUT_BYTES)))?;
            file.take(OUTPUT_BYTES).read_to_end(&mut bytes)?;
            bytes.push(b'\n');
        }
        let text = String::from_utf8_lossy(&bytes);
        let counts =
            |line: &&str| !line.starts_with("relive: ") && !HEAP_COMPLAINTS.iter().any(|start| line.starts_with(start));
        let printed = text.split_inclusive('\n').filter(counts).collect();
        Ok(Self { failure, origin: failure.and_then(|_| origin(trace)), printed })
    }

    pub(crate) fn is_timeout(&self) -> bool {
        self.failure == Some(Failure::Timeout)
    }

    /// Whether a deadlock is seen before the time limit depends on the machine.
    pub(crate) fn is_hang(&self) -> bool {
        self.is_timeout() || self.failure == Some(Failure::Deadlock)
    }

    /// The source lines of the first paragraph that names unusual ones. Later ones may be the stacks of other threads.
    fn lines(&self, usual: &Usual) -> Option<BTreeSet<String>> {
        let mut lines = self.printed.split("\n\n").map(|paragraph| usual.lacks(source_lines(paragraph)));
        lines.find(|lines| !lines.is_empty())
    }

    pub(crate) fn is_like(&self, other: &Self, usual: &Usual) -> bool {
        if self.origin.as_ref().zip(other.origin.as_ref()).is_some_and(|(one, other)| one != other) {
            return false;
        }
        // What a run has printed before it hung depends on how far it got.
        if self.is_hang() || other.is_hang() {
            return self.is_hang() && other.is_hang();
        }
        // One mistake may break more checks in one run than in another.
        let (one, another) = match (self.lines(usual), other.lines(usual)) {
            (Some(one), Some(another)) => (one, another),
            // A warning with a source line may come in only one of the runs.
            _ => (usual.lacks(words(&self.printed)), usual.lacks(words(&other.printed))),
        };
        let is_nested = one.is_subset(&another) || another.is_subset(&one);
        // An MPI launcher may lose the last output of a rank when it ends the job.
        let may_be_lost = matches!(self.origin, Some(Origin::Rank(_)));
        self.failure == other.failure && is_nested && (may_be_lost || one.is_empty() == another.is_empty())
    }

    /// A phrase such as `exited with 1 and printed "lost"`.
    pub(crate) fn describe(&self, usual: &Usual) -> String {
        let marks = self.lines(usual).unwrap_or_else(|| usual.lacks(words(&self.printed)));
        let has_mark = |line: &&str| source_lines(line).chain(words(line)).any(|part| marks.contains(&part));
        let mut lines = self.printed.lines().skip_while(|line| !has_mark(line) && !line.contains("\", line "));
        let first = lines.next().filter(|_| !self.is_hang());
        // A traceback has its message after its indented frames.
        let is_frame = first.is_some_and(|line| line.contains("\", line "));
        let line = lines.find(|line| is_frame && !line.starts_with(' ')).or(first);
        let quoted = line.map(|line| line.trim().chars().take(QUOTED_CHARACTERS).collect::<String>());
        let printed = quoted.map_or_default(|line| format!(" and printed \"{line}\""));
        relive_timeline::printable(self.failure.map_or_default(Failure::describe) + &printed)
    }
}

#[cfg(test)]
mod tests {
    use super::{Failure, Identity, Outcome, Usual, source_lines};

    #[test]
    fn source_lines_are_told_from_times_and_addresses() {
        let text = "12:30:01 127.0.0.1:80 a_test.go:61: at x (/b/c.js:7:19) File \"/d/e.py\", line 9, in f(G.java:3)";
        assert_eq!(source_lines(text).collect::<Vec<_>>(), ["a_test.go:61", "c.js:7", "e.py:9", "G.java:3"]);
    }

    #[test]
    fn failures_differ_in_what_passing_runs_do_not_print() {
        let failure = Some(Failure::Ended(Outcome::Exited(1)));
        let printed = |text: &str| Identity { failure, origin: None, printed: format!("log.c:3: starting\n{text}") };
        let mut usual = Usual::default();
        usual.add(&printed("ok"));
        for (one, other, is_alike) in [
            ("a.c:7: Assertion failed", "a.c:8: Assertion failed", false),
            ("a.c:7: got bolts", "a.c:7: got nuts", true),
            ("a.c:7: wrong", "a.c:7: wrong\na.c:9: wrong too", true),
            ("panic\n\nw.go:5\n\nmain.go:20", "panic\n\nw.go:5\n\nmain.go:31", true),
            ("File \"t.py\", line 9\nFile \"u.py\", line 2", "File \"t.py\", line 9\nFile \"u.py\", line 3", false),
            ("error: torn copy", "error: finished early", false),
            ("lost 3 of 40 in /tmp/abc after 0.2s", "lost 11 of 40 in /tmp/xyz after 1.0s", true),
            ("FAIL test_first", "FAIL test_second", false),
            ("", "lost", false),
            ("lost", "lost\nserver.c:5: warning", true),
            ("lost", "a.c:7: Assertion failed", false),
            ("", "ok", true),
        ] {
            assert_eq!(printed(one).is_like(&printed(other), &usual), is_alike, "{one} and {other}");
        }
        assert_eq!(printed("ok\n  torn copy").describe(&usual), "exited with 1 and printed \"torn copy\"");
        let of_job = |text| Identity { origin: Some(super::Origin::Rank(0)), ..printed(text) };
        assert!(of_job("").is_like(&of_job("called abort"), &usual));
        let traceback = printed("Traceback:\n  File \"t.py\", line 9\n    go()\nOSError: busy\nFAILED");
        assert_eq!(traceback.describe(&usual), "exited with 1 and printed \"OSError: busy\"");
    }
}
