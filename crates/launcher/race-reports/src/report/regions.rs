//! The variables that the threads of an OpenMP region share. One missing `private` makes every use of such a variable race.

use super::{Access, Object, Race};
use relive_debuginfo::frames::user_frame;
use relive_debuginfo::names::base_name;

/// A variable that races inside a parallel region.
pub(super) struct Shared<'a> {
    name: &'a str,
    /// Tells it from others of that name: its function, its name and the line of its declaration.
    pub(super) identity: (Option<String>, String, u64),
}

impl Access {
    /// The function that gcc or clang has made of the innermost region around the access.
    fn region(&self) -> Option<&str> {
        let mut functions = self.stack.iter().filter_map(|frame| frame.function.as_deref());
        functions.find(|name| name.contains("_omp_fn") || name.contains("omp_outlined"))
    }

    pub(super) fn is_in_region(&self) -> bool {
        self.region().is_some()
    }
}

impl Race {
    pub(super) fn shared_variable(&self) -> Option<Shared<'_>> {
        if !self.accesses.iter().all(Access::is_in_region) {
            return None;
        }
        let (name, function, declared) = match &self.object {
            Object::Global(global) => (global.whole()?, None, &global.declared),
            Object::Stack { local: Some(local), .. } => (local.whole(), Some(local.function.as_str()), &local.declared),
            Object::Stack { local: None, .. } => (self.member.as_deref()?, self.accesses[0].region(), &None),
            _ => return None,
        };
        let line = declared.as_ref().map_or(0, |&(_, line)| line);
        Some(Shared { name, identity: (function.map(str::to_owned), name.to_owned(), line) })
    }

    /// The lines of both accesses, if the race is on such a variable.
    pub(super) fn source_lines(&self) -> impl Iterator<Item = (String, u32)> {
        let accesses = if self.shared_variable().is_some() { &self.accesses[..] } else { &[] };
        accesses
            .iter()
            .filter_map(|access| user_frame(&access.stack))
            .filter_map(|frame| Some((base_name(frame.file.as_ref()?).to_owned(), frame.line?)))
    }

    /// The other lines at which such a variable races, as `file.c:31`.
    pub fn other_locations(&self) -> Vec<String> {
        self.other_lines.iter().map(|(file, line)| format!("{file}:{line}")).collect()
    }

    /// What may be wrong with the region's clauses.
    pub fn hint(&self) -> Option<String> {
        if !self.has_two_writes {
            return None;
        }
        let name = self.shared_variable()?.name;
        Some(format!(
            "the threads of the parallel region share {name}, and several write it. If each needs its own, add \
             private({name}); if they accumulate a result, add a reduction"
        ))
    }
}
