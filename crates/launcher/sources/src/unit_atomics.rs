//! Finds what could make a load atomic in a compilation unit, although no atomic operation stands at its position.

use super::file::SourceFile;
use super::operations::Moves;
use super::tokens::{has_word, words};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

/// What a unit's files and their headers have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitAtomics {
    /// They name an atomic type, so a mere use of a variable may be atomic.
    pub has_types: bool,
    /// They have a function or macro that loads atomically.
    pub has_loads: bool,
    /// By file, the lines that use a macro which leads to something atomic.
    macro_lines: BTreeMap<String, Vec<u32>>,
}

impl UnitAtomics {
    pub(super) fn of(files: &[(String, Rc<SourceFile>)]) -> Self {
        let macros = atomic_macros(files);
        let mut found = Self::default();
        for (path, file) in files {
            let uses_macro = |(_, line): &(u32, &String)| words(line).any(|word| macros.contains(word));
            let lines: Vec<u32> = (1..).zip(&file.lines).filter(uses_macro).map(|(number, _)| number).collect();
            found.has_types |= file.has_atomic_types;
            found.has_loads |= file.operations.iter().any(|it| matches!(it.moves, Moves::Loads | Moves::Perhaps));
            if !lines.is_empty() {
                found.has_loads = true;
                found.macro_lines.insert(path.clone(), lines);
            }
        }
        found
    }

    /// Whether that line of the file at `path` uses such a macro.
    pub fn has_macro_at(&self, path: &str, line: u32) -> bool {
        self.macro_lines.get(path).is_some_and(|lines| lines.contains(&line))
    }
}

/// The names of the macros whose replacement has an atomic name or assembly, directly or through other macros.
fn atomic_macros(files: &[(String, Rc<SourceFile>)]) -> HashSet<&str> {
    let mut found = HashSet::new();
    loop {
        let before = found.len();
        for (name, used) in files.iter().flat_map(|(_, file)| &file.macros) {
            if used.iter().any(|word| found.contains(word.as_str()) || has_word(word, &["atomic", "asm"])) {
                found.insert(name.as_str());
            }
        }
        if found.len() == before {
            return found;
        }
    }
}
