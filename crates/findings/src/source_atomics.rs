//! Reads in the source what neither the machine code nor the debug information says about an atomic operation.
//!
//! A built-in function such as `__atomic_load_n` leaves only a line and a column, and so does a memory order. The text at
//! that position shows both.

use crate::frames::is_system;
use crate::names::Frame;
use std::collections::HashMap;

/// A call's arguments are looked for in this many lines.
const CALL_LINES_MAX: usize = 8;
/// The name prefixes of the compilers' atomic functions, and of those of C11.
const BUILT_IN: [&str; 3] = ["__atomic_", "__c11_atomic_", "atomic_"];
/// Words that name a memory order stronger than relaxed, in C, C++, Rust and OpenMP.
const STRONGER: [&str; 7] = ["acquire", "release", "acq_rel", "acqrel", "seq_cst", "seqcst", "consume"];
/// A fence makes relaxed operations synchronise, and most fences leave no instruction.
const FENCES: [&str; 4] = ["fence", "mb()", "__sync_synchronize", "omp flush"];

/// What the source says about an access.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Atomicity {
    /// Nothing suggests that the access is atomic.
    #[default]
    Plain,
    /// It is in a macro with an atomic name, or on a line with an atomic operation.
    Perhaps,
    /// It is a built-in atomic operation.
    Atomic,
}

/// The source files that have been read.
#[derive(Debug, Default)]
pub(crate) struct Sources(HashMap<String, Source>);

#[derive(Debug, Default)]
struct Source {
    /// In lower case. Empty if the file cannot be read.
    lines: Vec<String>,
    has_fence: bool,
}

impl Sources {
    /// The file and the index of the line of a frame.
    fn of(&mut self, frame: &Frame) -> Option<(&Source, usize)> {
        let (file, line) = (frame.file.as_ref()?, usize::try_from(frame.line?).ok()?.checked_sub(1)?);
        let read = || {
            // Debug information may name anything, such as a device or a pipe.
            let is_regular = std::fs::metadata(file).is_ok_and(|found| found.is_file());
            let bytes = is_regular.then(|| std::fs::read(file).ok()).flatten().unwrap_or_default();
            Source::new(&String::from_utf8_lossy(&bytes))
        };
        let source = self.0.entry(file.clone()).or_insert_with(read);
        (line < source.lines.len()).then_some((source, line))
    }

    /// Whether the load, or the store if `writes` is set, of the innermost frame is atomic.
    pub(crate) fn atomicity(&mut self, stack: &[Frame], writes: bool) -> Atomicity {
        let Some(frame) = stack.first().filter(|frame| !is_system(frame)) else { return Atomicity::Plain };
        self.of(frame).map(|(source, line)| source.atomicity(line, frame.column, writes)).unwrap_or_default()
    }

    /// Whether an atomic instruction orders nothing. `inlined` are the frames at its address.
    pub(crate) fn is_relaxed(&mut self, inlined: &[Frame]) -> bool {
        let Some(frame) = inlined.iter().find(|frame| !is_system(frame)) else { return false };
        self.of(frame).is_some_and(|(source, line)| source.is_relaxed(line, frame.column))
    }
}

impl Source {
    fn new(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        Self {
            has_fence: FENCES.iter().any(|word| text.contains(word)),
            lines: text.lines().map(str::to_owned).collect(),
        }
    }

    /// The rest of a line from a column on, counted in bytes from 1.
    fn from(&self, line: usize, column: Option<u32>) -> Option<&str> {
        self.lines[line].get(usize::try_from(column?).ok()?.checked_sub(1)?..)
    }

    /// The words after `#pragma omp`, if the line is such a directive.
    fn directive(&self, line: usize) -> Option<Vec<&str>> {
        let text = self.lines[line].trim_start().strip_prefix('#')?;
        let mut words = text.split(|letter| !is_of_name(letter)).filter(|word| !word.is_empty());
        (words.next()? == "pragma" && words.next()? == "omp").then(|| words.collect())
    }

    /// The words of the `omp atomic` directive that a line is, or follows.
    fn atomic_directive(&self, line: usize) -> Option<Vec<&str>> {
        let directive = self.directive(line).or_else(|| self.directive(line.checked_sub(1)?));
        directive.filter(|words| words.first() == Some(&"atomic"))
    }

    fn atomicity(&self, line: usize, column: Option<u32>, writes: bool) -> Atomicity {
        // The other accesses of the statement, such as the load of the value to store, are plain.
        let fits = |loads: bool, stores: bool| if writes { stores } else { loads };
        if let Some(words) = self.atomic_directive(line) {
            let is_atomic = fits(words.contains(&"read"), words.contains(&"write"));
            return if is_atomic { Atomicity::Atomic } else { Atomicity::Plain };
        }
        let text = &self.lines[line];
        let is_operation = |name: &str| name.contains("atomic");
        let Some(rest) = self.from(line, column) else {
            let mut starts = (0..text.len()).filter_map(|at| text.get(at..));
            let has_one = starts.any(|rest| called(rest).is_some_and(is_operation));
            return if has_one { Atomicity::Perhaps } else { Atomicity::Plain };
        };
        let Some(name) = called(rest).filter(|name| is_operation(name)) else { return Atomicity::Plain };
        let verb = BUILT_IN.iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or_default();
        match verb.trim_end_matches("_explicit").trim_end_matches("_n") {
            "load" if !writes => Atomicity::Atomic,
            "store" | "clear" | "flag_clear" if writes => Atomicity::Atomic,
            "load" | "store" | "clear" | "flag_clear" => Atomicity::Plain,
            _ => Atomicity::Perhaps,
        }
    }

    fn is_relaxed(&self, line: usize, column: Option<u32>) -> bool {
        let is_stronger = |text: &str| STRONGER.iter().any(|word| text.contains(word));
        if self.has_fence {
            return false;
        }
        // OpenMP's atomic operations are relaxed by default. Those that end a reduction guarantee nothing either.
        if let Some(words) = self.atomic_directive(line) {
            return !words.into_iter().any(is_stronger);
        }
        if let Some(words) = self.directive(line) {
            return words.contains(&"reduction");
        }
        let later = self.lines[line + 1..].iter().take(CALL_LINES_MAX - 1).map(String::as_str);
        let text = self.from(line, column).map(|rest| [rest].into_iter().chain(later).collect::<Vec<_>>().join(" "));
        let arguments = text.as_deref().and_then(arguments);
        arguments.is_some_and(|arguments| arguments.contains("relaxed") && !is_stronger(&arguments))
    }
}

fn is_of_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// The name of the function or macro whose call `text` starts with.
fn called(text: &str) -> Option<&str> {
    let (name, rest) = text.split_at(text.find(|letter| !is_of_name(letter))?);
    rest.trim_start().starts_with('(').then_some(name)
}

/// The arguments of the call that `text` starts with, at its name, its receiver or its parenthesis. They exclude the
/// arguments of nested calls, whose orders are their own.
fn arguments(text: &str) -> Option<String> {
    let (callee, rest) = text.split_once('(')?;
    if callee.contains([';', ',', '=', '{', ')']) {
        return None;
    }
    let (mut own, mut depth) = (String::new(), 0_usize);
    for letter in rest.chars() {
        match letter {
            '(' => depth += 1,
            ')' if depth == 0 => return Some(own),
            ')' => depth -= 1,
            _ if depth == 0 => own.push(letter),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::Atomicity::{Atomic, Perhaps, Plain};
    use super::Source;

    /// The source, and the position of its `@`, which is removed.
    fn at(text: &str) -> (Source, usize, Option<u32>) {
        let (line, found) = text.lines().enumerate().find(|(_, line)| line.contains('@')).unwrap();
        (Source::new(&text.replace('@', "")), line, found.find('@').map(|index| index as u32 + 1))
    }

    #[test]
    fn the_text_at_the_column_says_whether_an_access_is_atomic() {
        for (text, load, store) in [
            ("if (@__atomic_load_n(&ready, __ATOMIC_ACQUIRE)) use(data);", Atomic, Plain),
            ("if (__atomic_load_n(&ready, __ATOMIC_ACQUIRE)) @use(data);", Plain, Plain),
            ("@__atomic_store_n (&ready, value, __ATOMIC_RELEASE);", Plain, Atomic),
            ("@ATOMIC_GET(ready);", Perhaps, Perhaps),
            ("@nonatomic = 1;", Plain, Plain),
            ("#  pragma omp atomic write\n@ready = value;", Plain, Atomic),
            ("/* größe */ x = 1; @", Plain, Plain),
        ] {
            let (source, line, column) = at(text);
            assert_eq!([false, true].map(|writes| source.atomicity(line, column, writes)), [load, store], "{text}");
        }
        assert_eq!(Source::new("é = __atomic_load_n(&ready, 2);").atomicity(0, None, false), Perhaps);
        assert_eq!(Source::new("ready = 1;").atomicity(0, Some(u32::MAX), true), Plain);
    }

    #[test]
    fn an_operation_is_relaxed_only_if_all_its_own_orders_are() {
        for (text, expected) in [
            ("@atomic_fetch_add_explicit(&count, 1,\n  memory_order_relaxed);", true),
            ("count.fetch_add@(1, std::memory_order::relaxed);", true),
            ("self.count.@fetch_add(size(item), Ordering::Relaxed);", true),
            ("@count.compare_exchange(0, 1, Acquire, Relaxed);", false),
            ("@ready.store(count.load(std::memory_order_relaxed));", false),
            ("@count++; other.load(std::memory_order_relaxed);", false),
            ("@__atomic_load_n(&ready, __ATOMIC_RELAXED);\n__atomic_thread_fence(2);", false),
            ("@atomic_load_explicit(&count, memory_order_relaxed", false),
            ("#pragma omp atomic\n@count++;", true),
            ("#pragma omp atomic seq_cst\n@count++;", false),
            ("@#pragma omp parallel for reduction(+:sum)", true),
        ] {
            let (source, line, column) = at(text);
            assert_eq!(source.is_relaxed(line, column), expected, "{text}");
        }
    }
}
