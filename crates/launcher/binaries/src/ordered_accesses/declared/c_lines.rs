//! Finds the lines of C and C++ source that may have an atomic load or store.
//!
//! The compiler's builtins, and C's `<stdatomic.h>` with them, leave no inlined function in the debug information. So a
//! statement counts if it has a builtin, the name of something `_Atomic`, or a macro that stands for one of those. A line
//! that is found in error only adds events.

use super::headers::{Reach, Search};
use super::statements::{Statement, each_statement};
use relive_debuginfo::names::{AtomicName, is_atomic_operation};
use relive_sources::{directives, read_source};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

const BUILTINS: [&str; 4] = ["__atomic_", "__c11_atomic_", "__sync_", "atomic_"];

/// The C and C++ source of one binary.
pub(super) struct CSources {
    texts: HashMap<PathBuf, String>,
    /// For each word, the macros whose replacement has it.
    users: HashMap<String, Vec<String>>,
    /// The macros that stand for an atomic access.
    atomic_macros: HashSet<String>,
}

fn is_builtin(word: &str) -> bool {
    word == "_Atomic"
        || BUILTINS.iter().any(|start| word.starts_with(start))
        || word.contains("tomic") && is_atomic_operation(word)
        || word.contains("ATOMIC") && is_atomic_operation(&word.to_ascii_lowercase())
}

impl CSources {
    /// Reads the files of `search`, and the macros of the headers that they include.
    pub(super) fn read(search: &Search<'_>) -> Self {
        let texts = search.files.iter().filter_map(|&path| Some((path.to_owned(), read_source(path)?))).collect();
        let mut sources = Self { texts, users: HashMap::new(), atomic_macros: HashSet::new() };
        search.read(Reach::All, |_, tokens| {
            for (name, words) in directives::macros(tokens) {
                sources.define(name, &words);
            }
        });
        let builtins = sources.users.keys().filter(|word| is_builtin(word)).cloned();
        sources.atomic_macros = sources.with_macros(builtins.collect());
        sources
    }

    fn define(&mut self, name: &str, words: &[&str]) {
        // `_Pragma("omp atomic")` makes its statement atomic, as a builtin does.
        let pragma = words.windows(2).any(|pair| pair == ["omp", "atomic"]).then_some("_Atomic");
        for word in words.iter().copied().chain(pragma) {
            self.users.entry(word.to_owned()).or_default().push(name.to_owned());
        }
    }

    /// The `words`, and the macros that expand to one of them.
    fn with_macros(&self, mut words: Vec<String>) -> HashSet<String> {
        let mut all = HashSet::new();
        while let Some(word) = words.pop() {
            let users = self.users.get(&word);
            if all.insert(word) {
                words.extend(users.into_iter().flatten().cloned());
            }
        }
        all
    }

    /// The lines of `file` that may have an atomic access, in a unit that has these `names`.
    pub(super) fn lines(&self, file: &Path, names: &[AtomicName]) -> BTreeSet<u32> {
        let mut lines = BTreeSet::new();
        let Some(text) = self.texts.get(file) else { return lines };
        let mut scope = Scope::new(self, names);
        each_statement(text, |statement| {
            let has_builtin =
                || statement.words.iter().any(|it| is_builtin(it.text) || self.atomic_macros.contains(it.text));
            if scope.is_named_in(statement) || has_builtin() {
                lines.extend(statement.lines.clone());
            }
        });
        lines
    }
}

/// The names of atomic objects that are visible at a statement.
struct Scope<'a> {
    /// The global names, and the macros that have one of those or of the members.
    globals: HashSet<String>,
    members: HashSet<&'a str>,
    locals: Vec<(&'a str, u32)>,
    /// The locals that the present function has declared so far.
    declared: Vec<&'a str>,
}

impl<'a> Scope<'a> {
    fn new(sources: &CSources, names: &'a [AtomicName]) -> Self {
        let mut words = Vec::new();
        let mut members = HashSet::new();
        let mut locals = Vec::new();
        for name in names {
            let users = |name: &String| sources.users.get(name).into_iter().flatten().cloned();
            match name {
                AtomicName::Global(name) => words.push(name.clone()),
                AtomicName::Member(name) => {
                    members.insert(name.as_str());
                    words.extend(users(name));
                }
                AtomicName::Local(name, line) => {
                    locals.push((name.as_str(), *line));
                    words.extend(users(name));
                }
            }
        }
        Self { globals: sources.with_macros(words), members, locals, declared: Vec::new() }
    }

    /// Whether `statement` has one of the names. The statements of a file must come in their order.
    fn is_named_in(&mut self, statement: &Statement<'_>) -> bool {
        let here = self.locals.iter().filter(|(_, line)| statement.lines.contains(line));
        self.declared.extend(here.map(|(name, _)| name));
        let is_named = statement.words.iter().any(|word| {
            let is_member = word.is_member && self.members.contains(word.text);
            is_member || self.globals.contains(word.text) || self.declared.contains(&word.text)
        });
        if statement.ends_outside_braces {
            self.declared.clear();
        }
        is_named
    }
}

#[cfg(test)]
mod tests {
    use super::{CSources, Search};
    use relive_debuginfo::names::AtomicName::{Global, Local, Member};
    use std::collections::BTreeSet;
    use std::fs;

    #[test]
    fn builtins_names_and_their_macros_mark_whole_statements() {
        let text = "#include \"get.h\"
            int one(_Atomic int *p) {
                return *p; // marked
            }
            int other(int *p, struct queue *queue) {
                int head = *p;
                head += queue->head; // marked
                head += // marked
                    PEEK(p); // marked
                head += IS_DONE; // marked
                return head + done; // marked
            }";
        let folder = tempfile::tempdir().unwrap();
        let header = "#define GET(p) __atomic_load_n(p, 0)\n#define PEEK(p) GET(p)\n#define IS_DONE (done != 0)
            #include \"get.h\"";
        fs::write(folder.path().join("get.h"), header).unwrap();
        let file = folder.path().join("a.c");
        fs::write(&file, text).unwrap();
        let names = [Local("p".into(), 2), Member("head".into()), Global("done".into())];
        let marked = (1..).zip(text.lines()).filter(|(_, line)| line.ends_with("marked") || line.contains("_Atomic"));
        let found =
            CSources::read(&Search { files: BTreeSet::from([&*file]), ..Search::default() }).lines(&file, &names);
        assert_eq!(found, marked.map(|(number, _)| number).collect());
    }
}
