//! Finds the lines of the `omp atomic` constructs that have plain moves, in C, C++ and Fortran.
//!
//! The text is not preprocessed. A construct is found as a directive, in `_Pragma` or a macro's arguments, and through
//! the name of a macro that stands for one. A line that is found in error only adds order.

use relive_trace::control::rank::unseen;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// A line table may name any path, such as that of a device.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// The most lines of a construct's statement.
const STATEMENT_LINES_MAX: usize = 16;

/// Which plain moves a construct has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Moves {
    pub(super) loads: bool,
    pub(super) stores: bool,
}

impl Moves {
    fn or(self, other: Self) -> Self {
        Self { loads: self.loads || other.loads, stores: self.stores || other.stores }
    }
}

/// The constructs in the source files of one binary.
pub(crate) struct Constructs {
    built: SystemTime,
    /// By file and line.
    by_file: HashMap<String, BTreeMap<u32, Moves>>,
    /// The macros that stand for a construct, and the headers that were searched for them.
    macros: HashMap<String, Moves>,
    headers: HashSet<PathBuf>,
    unseen: u32,
}

impl Constructs {
    pub(crate) fn new(built: SystemTime) -> Self {
        let (by_file, macros, headers) = Default::default();
        Self { built, by_file, macros, headers, unseen: unseen::NONE }
    }

    /// Why a construct may have been missed so far.
    pub(super) fn unseen(&self) -> u32 {
        self.unseen
    }

    /// The moves of the construct on this line, if it has one.
    pub(super) fn moves_at(&mut self, file: &str, line: u32) -> Option<Moves> {
        self.lines(file).get(&line).copied()
    }

    /// The lines of `file` that have a construct.
    pub(crate) fn lines(&mut self, file: &str) -> &BTreeMap<u32, Moves> {
        if !self.by_file.contains_key(file) {
            let found = self.search_file(Path::new(file));
            self.by_file.insert(file.to_owned(), found);
        }
        &self.by_file[file]
    }

    fn search_file(&mut self, path: &Path) -> BTreeMap<u32, Moves> {
        let Some(text) = read(path) else {
            // Compilers invent names such as `<built-in>`.
            if !path.to_string_lossy().ends_with('>') {
                self.unseen = unseen::NO_SOURCE;
            }
            return BTreeMap::new();
        };
        if path.metadata().and_then(|file| file.modified()).is_ok_and(|modified| modified > self.built) {
            self.unseen = unseen::CHANGED_SOURCE;
        }
        self.search_headers(path, &text);
        let is_fortran =
            path.extension().is_some_and(|it| it.as_encoded_bytes().to_ascii_lowercase().starts_with(b"f"));
        search(&text, is_fortran, &mut self.macros)
    }

    /// Collects the macros of the headers next to a file. A line table leaves out a header that has no code.
    fn search_headers(&mut self, path: &Path, text: &str) {
        let included = text.lines().filter_map(|line| directive(line, "include")?.split('"').nth(1));
        for name in included {
            if let Ok(header) = path.with_file_name(name).canonicalize()
                && self.headers.insert(header.clone())
                && let Some(text) = read(&header)
            {
                self.search_headers(&header, &text);
                search(&text, false, &mut self.macros);
            }
        }
    }
}

/// The text of a source file.
pub(crate) fn read(path: &Path) -> Option<String> {
    path.metadata().ok().filter(|file| file.is_file() && file.len() <= FILE_BYTES_MAX)?;
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

/// The rest of `line` if it is this directive of the preprocessor.
fn directive<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.trim_start().strip_prefix('#')?.trim_start().strip_prefix(name)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}

/// Returns the moves by line number, and adds the macros that `text` defines.
fn search(text: &str, is_fortran: bool, macros: &mut HashMap<String, Moves>) -> BTreeMap<u32, Moves> {
    let mut found: BTreeMap<u32, Moves> = BTreeMap::new();
    if macros.is_empty() && !text.to_ascii_lowercase().contains("atomic") {
        return found;
    }
    let lines: Vec<&str> = text.lines().collect();
    let mut next = 0;
    while next < lines.len() {
        let first = next;
        next += continued(&lines[first..], is_fortran);
        let whole = lines[first..next].join(" ");
        let moves = moves_of(&whole, macros);
        if moves == Moves::default() {
            continue;
        }
        if let Some(name) = directive(&whole, "define").and_then(|rest| words(rest).next()) {
            macros.insert(name.to_owned(), moves);
            continue;
        }
        let has_statement = !is_fortran && whole.trim_end().ends_with(';');
        let end = if has_statement { next } else { next + statement(&lines[next..], is_fortran) };
        for number in first + 1..=end {
            let known = found.entry(number as u32).or_default();
            *known = known.or(moves);
        }
    }
    found
}

/// How many of `lines` the first one takes with its continuations.
fn continued(lines: &[&str], is_fortran: bool) -> usize {
    let mark = if is_fortran { '&' } else { '\\' };
    lines.iter().position(|line| !line.trim_end().ends_with(mark)).map_or(lines.len(), |last| last + 1)
}

/// How many of `lines` reach to the end of their first statement.
fn statement(lines: &[&str], is_fortran: bool) -> usize {
    let lines = &lines[..lines.len().min(STATEMENT_LINES_MAX)];
    let is_last = |line: &&str| match line.trim() {
        line if is_fortran => line.contains('=') && !line.starts_with('!'),
        line => line.contains(';') && !line.starts_with("//"),
    };
    lines.iter().position(is_last).map_or(lines.len(), |last| last + continued(&lines[last..], is_fortran))
}

/// The moves of the constructs that begin in `line`.
fn moves_of(line: &str, macros: &HashMap<String, Moves>) -> Moves {
    let named = words(line).filter_map(|word| macros.get(word).copied()).fold(Moves::default(), Moves::or);
    let lower = line.to_ascii_lowercase();
    // This also splits the name of a macro such as `OMP_ATOMIC_WRITE`, whose header may be out of reach.
    let parts: Vec<&str> = words(&lower).flat_map(|word| word.split('_')).collect();
    let is_start = |pair: &[&str]| matches!(pair, ["omp" | "openmp" | "pragma" | "directive", "atomic"]);
    let Some(start) = parts.windows(2).position(is_start) else { return named };
    let has = |clause| parts[start..].contains(&clause);
    // gcc's `compare` ends after its load if the condition is false.
    named.or(Moves { loads: has("read") || has("compare"), stores: has("write") })
}

#[cfg(test)]
mod tests {
    use super::search;
    use std::collections::HashMap;

    /// Each line that is found, with `r` for loads and `w` for stores.
    fn found(text: &str, is_fortran: bool) -> String {
        let lines = search(text, is_fortran, &mut HashMap::new()).into_iter();
        let shown =
            lines.map(|(line, it)| format!("{line}{}{}", "r".repeat(it.loads.into()), "w".repeat(it.stores.into())));
        shown.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_directive_covers_its_statement() {
        assert_eq!(found("a = 1;\n# pragma omp atomic write\nx =\n  1;\ny = 2;\n", false), "2w 3w 4w");
        assert_eq!(found("#pragma omp atomic \\\n acquire, read\nv = x;\n", false), "1r 2r 3r");
        assert_eq!(found("#pragma omp atomic compare\nif (x < e) { x = e; }\n", false), "1r 2r");
        assert_eq!(found("#pragma omp atomic\nwrite++;\n#pragma omp atomic capture\nv = x++;\n", false), "");
        assert_eq!(found("!$OMP ATOMIC WRITE\n! a = b\nx = &\n 1\n!$omp end atomic\ny = 2\n", true), "1w 2w 3w 4w");
    }

    #[test]
    fn macros_are_followed() {
        assert_eq!(
            found("#define SET(x, e) \\\n _Pragma(\"omp atomic write\") x = e\nSET(a, 1);\nb = 2;\n", false),
            "3w"
        );
        assert_eq!(found("OMP(atomic read)\nv = x;\nMY_OMP_ATOMIC_WRITE\nx = v;\n", false), "1r 2r 3w 4w");
    }
}
