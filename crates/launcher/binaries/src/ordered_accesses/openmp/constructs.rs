//! Finds the lines of the `omp atomic` constructs that have plain moves, in C, C++ and Fortran.
//!
//! The text is not preprocessed. A construct is found as a directive, in `_Pragma` or a macro's arguments, and through
//! the name of a macro that stands for one. A line that is found in error only adds order.

use relive_sources::directives::{self, Form};
use relive_sources::includes::HeaderSearch;
use relive_sources::read_source;
use relive_sources::tokens::{Syntax, Token, tokens, words};
use relive_trace::control::rank::unseen;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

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
    by_file: HashMap<PathBuf, BTreeMap<u32, Moves>>,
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

    /// The lines of `file` that have a construct.
    pub(crate) fn lines(&mut self, file: &Path) -> &BTreeMap<u32, Moves> {
        if !self.by_file.contains_key(file) {
            let found = self.search_file(file);
            self.by_file.insert(file.to_owned(), found);
        }
        &self.by_file[file]
    }

    fn search_file(&mut self, path: &Path) -> BTreeMap<u32, Moves> {
        let Some(text) = read_source(path) else {
            // Compilers invent names such as `<built-in>`.
            if !path.to_string_lossy().ends_with('>') {
                self.unseen = unseen::NO_SOURCE;
            }
            return BTreeMap::new();
        };
        if path.metadata().and_then(|file| file.modified()).is_ok_and(|modified| modified > self.built) {
            self.unseen = unseen::CHANGED_SOURCE;
        }
        self.search_headers(path, &text, &mut HeaderSearch::around([path]));
        search(&text, is_fortran(path), &mut self.macros)
    }

    /// Collects the macros of the headers that a file names in quotes. A line table leaves out a header that has no code.
    fn search_headers(&mut self, path: &Path, text: &str, folders: &mut HeaderSearch) {
        let includes = directives::includes(&tokens(text.as_bytes(), Syntax::C));
        let quoted = includes.iter().filter(|include| include.form == Form::Quoted);
        let headers: Vec<PathBuf> = quoted.filter_map(|include| folders.find(include, path)).flatten().collect();
        for header in headers.iter().flat_map(|header| header.canonicalize()) {
            if self.headers.insert(header.clone())
                && let Some(text) = read_source(&header)
            {
                self.search_headers(&header, &text, folders);
                search(&text, false, &mut self.macros);
            }
        }
    }
}

pub(crate) fn is_fortran(path: &Path) -> bool {
    path.extension().is_some_and(|it| it.as_encoded_bytes().to_ascii_lowercase().starts_with(b"f"))
}

/// A line with its continuations.
struct Line {
    first: u32,
    last: u32,
    text: String,
    /// Whether a statement ends in it, and whether nothing follows that.
    ends_statement: bool,
    is_closed: bool,
}

fn c_lines(text: &str) -> Vec<Line> {
    let line = |tokens: &[Token<'_>]| {
        let texts: Vec<&str> = tokens.iter().map(|token| token.text).collect();
        let (first, last) = (tokens[0].start.0, tokens[tokens.len() - 1].end.0);
        let (ends_statement, is_closed) = (texts.contains(&";"), texts.ends_with(&[";"]));
        Line { first, last, text: texts.join(" "), ends_statement, is_closed }
    };
    tokens(text.as_bytes(), Syntax::C).chunk_by(|one, next| one.logical_line == next.logical_line).map(line).collect()
}

fn fortran_lines(text: &str) -> Vec<Line> {
    let mut last = 0;
    let line = |parts: &[&str]| {
        let first = last + 1;
        last += parts.len() as u32;
        let ends_statement = parts.iter().any(|part| part.contains('=') && !part.starts_with('!'));
        Line { first, last, text: parts.join(" "), ends_statement, is_closed: false }
    };
    text.lines().map(str::trim).collect::<Vec<_>>().split_inclusive(|part| !part.ends_with('&')).map(line).collect()
}

/// Returns the moves by line number, and adds the macros that `text` defines.
fn search(text: &str, is_fortran: bool, macros: &mut HashMap<String, Moves>) -> BTreeMap<u32, Moves> {
    let mut found = BTreeMap::new();
    let lower = text.to_ascii_lowercase();
    if macros.is_empty() && !lower.contains("atomic") {
        return found;
    }
    if !is_fortran {
        mark(&c_lines(text), macros, &mut found);
    }
    // A file that Fortran includes may have any name.
    if is_fortran || lower.contains("$omp") {
        mark(&fortran_lines(text), macros, &mut found);
    }
    found
}

fn mark(lines: &[Line], macros: &mut HashMap<String, Moves>, found: &mut BTreeMap<u32, Moves>) {
    for (index, line) in lines.iter().enumerate() {
        let moves = moves_of(&line.text, macros);
        if moves == Moves::default() {
            continue;
        }
        let definition = line.text.strip_prefix('#').and_then(|rest| rest.trim_start().strip_prefix("define"));
        if let Some(name) = definition.and_then(|rest| words(rest).next()) {
            let known = macros.entry(name.to_owned()).or_default();
            *known = known.or(moves);
            continue;
        }
        let reach = if line.is_closed { index } else { (index + STATEMENT_LINES_MAX).min(lines.len() - 1) };
        let end = (index + 1..reach).find(|&next| lines[next].ends_statement).unwrap_or(reach);
        for number in line.first..=lines[end].last {
            let known = found.entry(number).or_default();
            *known = known.or(moves);
        }
    }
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
        assert_eq!(found("#pragma omp atomic read\n/* a; */\nv = x;\n// omp atomic read\n", false), "1r 2r 3r");
        assert_eq!(found("! src/*.inc\n!$omp atomic read\nv = x\n", false), "2r 3r");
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
