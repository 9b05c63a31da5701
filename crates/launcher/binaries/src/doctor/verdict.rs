//! Turns the findings about a program into verdicts for the user.
//!
//! All wording and all severity levels are decided here.

use super::module::{Language, Module, Role};
use crate::ordered_accesses::declared::Incomplete;
use relive_libc_table::{Symbol, Treatment};
use relive_processes::program::GO_ADVICE;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

/// How serious a verdict is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// No problem.
    Fine,
    /// May affect a recording.
    Note,
    /// A replay may end in a divergence.
    Warning,
    /// The program cannot be recorded.
    Fatal,
}

/// One conclusion about the program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Verdict {
    /// The severity.
    pub level: Level,
    /// A stable identifier of the kind of finding.
    pub about: &'static str,
    /// The message, on one line.
    pub text: String,
}

/// How many symbol names a line lists before it says "and N more".
const NAMES_SHOWN: usize = 6;

/// Returns the verdicts about the code. `plain` is the number of the program's loads and stores that are atomic or
/// volatile. `is_complete` says whether all atomic accesses are known, which decides the one level that is advised.
pub(super) fn verdicts_for(
    not_recordable: Option<&str>,
    modules: &[Module],
    missing: &[String],
    plain: u64,
    is_complete: bool,
) -> Vec<Verdict> {
    let advised = if is_complete { "--level atomics" } else { "--level serial" };
    let mut verdicts = Vec::new();
    let mut say = |level, about, text: String| verdicts.push(Verdict { level, about, text });
    if let Some(why) = not_recordable {
        say(Level::Fatal, "not-recordable", why.to_owned());
    }
    for name in missing {
        say(Level::Warning, "missing", format!("library {name} was not found; set LD_LIBRARY_PATH as for a run"));
    }
    for module in modules.iter().filter(|module| matches!(module.role, Role::Program | Role::Library)) {
        of_module(module, advised, &mut say);
    }
    // A Go program runs at the syscall level anyway.
    if modules.first().is_none_or(|program| program.language != Some(Language::Go)) {
        of_atomics(modules, plain, advised, &mut say);
    }
    of_imports(modules, &mut say);
    verdicts
}

/// Says what becomes of a sanitizer's leak check.
pub(super) fn of_leak_check() -> Verdict {
    let text = "its sanitizer's leak check runs in a default recording, but not with --parallel or in an MPI rank";
    Verdict { level: Level::Note, about: "leak-check", text: text.to_owned() }
}

/// Says whether the threads can be recorded in parallel.
pub(super) fn of_atomics_level(is_complete: bool, incomplete: &[Incomplete]) -> Vec<Verdict> {
    if is_complete {
        let text = "all atomic accesses are known: without data races it replays from --level atomics, which runs its \
                    threads in parallel";
        return vec![Verdict { level: Level::Fine, about: "atomics-complete", text: text.to_owned() }];
    }
    let text = |file| format!("some atomic accesses may be unknown: {file}");
    incomplete
        .iter()
        .map(|file| Verdict { level: Level::Note, about: "atomics-incomplete", text: text(file) })
        .collect()
}

pub(super) fn without_glibc() -> Verdict {
    let text = "it is static or uses musl, so it is recorded at the syscall level, where `relive races` does not work";
    Verdict { level: Level::Note, about: "syscall-level", text: text.to_owned() }
}

fn of_module(module: &Module, advised: &str, say: &mut impl FnMut(Level, &'static str, String)) {
    let name = file_name(&module.path);
    let code = &module.code;
    if module.language == Some(Language::Go) {
        let text = format!("{name} is made with Go: {GO_ADVICE}");
        return say(if module.role == Role::Program { Level::Note } else { Level::Warning }, "go", text);
    }
    if module.guards_inside {
        let text = format!(
            "{name} has the C++ runtime linked in: its function-local statics are invisible; link without -static-libstdc++"
        );
        say(Level::Warning, "guards", text);
    }
    if !module.defines.is_empty() {
        // The dynamic loader resolves a symbol to the program's definition first, then to a preloaded library's, then
        // to any other library's.
        let (level, effect) = match module.role {
            Role::Program => (Level::Warning, "calls of them are not ordered"),
            _ => (Level::Note, "a recording uses its own instead"),
        };
        say(level, "defines", format!("{name} itself defines {}: {effect}", listed(module.defines.iter().copied())));
    }
    if module.unsure > 0 {
        let what = counted(module.unsure.into(), "instruction");
        let text = format!(
            "{name} may read the time, the processor or random numbers by {what} in code that nothing describes: \
             a recording holds the time only"
        );
        say(Level::Note, "instructions", text);
    }
    if code.futexes > 0 {
        let whose =
            if module.language == Some(Language::Rust) { " (the locks of Rust's standard library)" } else { "" };
        let text = format!(
            "{name} calls futex directly in {}{whose}: its threads are ordered by {advised}",
            places(code.futexes)
        );
        say(Level::Warning, "futex", text);
    }
}

fn of_atomics(modules: &[Module], plain: u64, advised: &str, say: &mut impl FnMut(Level, &'static str, String)) {
    let ordered = format!("threads that synchronise through them are ordered by {advised}");
    let atomics = |module: &Module| module.code.locked + module.code.exchanges;
    let having = |role| modules.iter().filter(move |module| module.role == role && atomics(module) > 0);
    for module in modules.iter().filter(|module| module.role == Role::Program) {
        let (name, locked, exchanges) = (file_name(&module.path), module.code.locked, module.code.exchanges);
        let what = counted(atomics(module), "atomic instruction");
        let what = format!("{what} ({locked} with a lock prefix, {exchanges} exchanges)");
        let plain_accesses = (plain > 0)
            .then(|| format!("{} that debug information calls atomic or volatile", counted(plain, "plain access")));
        let text = match (atomics(module), plain_accesses) {
            (0, None) => continue,
            (0, Some(plain_accesses)) => format!("{name} has {plain_accesses}: {ordered}"),
            (_, Some(plain_accesses)) => format!("{name} has {what}, and {plain_accesses}: {ordered}"),
            (_, None) => format!("{name} has {what}: {ordered}"),
        };
        say(Level::Note, "atomics", text);
    }
    if let Some(most) = having(Role::Library).max_by_key(|module| atomics(module)) {
        let what = counted(having(Role::Library).map(atomics).sum(), "atomic instruction");
        let libraries = having(Role::Library).count();
        let text = format!("{what} in libraries ({libraries}, most in {}): {ordered}", file_name(&most.path));
        say(Level::Note, "atomics", text);
    }
}

fn of_imports(modules: &[Module], say: &mut impl FnMut(Level, &'static str, String)) {
    let imports: BTreeMap<&str, &'static Symbol> = modules
        .iter()
        .filter(|module| module.role != Role::Cxx)
        .flat_map(|module| &module.imports)
        .map(|symbol| (symbol.name, *symbol))
        .collect();
    let of = |treatment| imports.values().filter(move |symbol| symbol.treatment == treatment);
    let count = |treatment| of(treatment).count();
    for (treatment, about) in [(Treatment::Refused, "refused"), (Treatment::Unordered, "unordered")] {
        // Symbols with the same reason make one line.
        let mut reasons: BTreeMap<&str, Vec<&'static Symbol>> = BTreeMap::new();
        for symbol in of(treatment) {
            reasons.entry(symbol.why).or_default().push(symbol);
        }
        for (why, symbols) in reasons {
            if symbols.iter().any(|symbol| is_cpp_future(symbol)) {
                say(Level::Warning, about, why.to_owned());
            } else {
                say(Level::Note, about, format!("may call {}: {why}", listed(symbols.into_iter())));
            }
        }
    }
    if ["dlopen", "dlmopen"].iter().any(|name| imports.contains_key(name)) {
        say(Level::Note, "plugins", "libraries can be opened while it runs; they were not looked at".to_owned());
    }
    let ordered = count(Treatment::Ordered) as u64;
    let passed = [Treatment::PassThrough, Treatment::Counted, Treatment::Seen].into_iter().map(count).sum::<usize>();
    let text = format!("{} called in recorded order, {passed} need none", counted(ordered, "imported function"));
    say(Level::Fine, "ordered", text);
}

fn is_cpp_future(symbol: &Symbol) -> bool {
    symbol.name.starts_with("_ZNSt28__atomic_futex")
}

fn file_name(path: &str) -> std::borrow::Cow<'_, str> {
    Path::new(path).file_name().map_or(path.into(), |name| name.to_string_lossy())
}

fn places(count: u64) -> String {
    counted(count, "place")
}

/// `1 thing`, `2 things`.
fn counted(count: u64, thing: &str) -> String {
    let ending = if thing.ends_with('s') { "es" } else { "s" };
    if count == 1 { format!("1 {thing}") } else { format!("{count} {thing}{ending}") }
}

fn listed(symbols: impl Iterator<Item = &'static Symbol>) -> String {
    let names: Vec<_> = symbols.map(|symbol| symbol.name).collect();
    let mut text = names[..names.len().min(NAMES_SHOWN)].join(", ");
    if names.len() > NAMES_SHOWN {
        let _ = write!(text, " and {} more", names.len() - NAMES_SHOWN);
    }
    text
}
