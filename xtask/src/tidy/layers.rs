//! The layers inside a crate: a module may use its own layer and those below it.
//!
//! The rule reads every `crate::` and `super::` path of a file, in `use` declarations, expressions and macro bodies.
//! Test code is exempt.

use super::{Finding, Findings};
use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::path::Path;

/// The top-level modules of each layered crate, from the highest layer to the lowest.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "crates/program/rt",
        &["syscall_level", "environment", "lifecycle", "gate", "scheduler", "tools", "stream", "state"],
    ),
    (
        "crates/shared/patch",
        &[
            "handover",
            "allocator",
            "breakpoint",
            "atomics",
            "nondet",
            "syscalls",
            "vdso",
            "rewrite",
            "analysis",
            "old_rules",
            "storage",
        ],
    ),
    ("crates/shared/sys", &["interpose", "image", "sync", "linux", "abi"]),
    ("crates/launcher/session", &["replay", "record"]),
    ("crates/launcher/analyses", &["core_dump", "logical", "timeline", "races"]),
    (
        "crates/cli",
        &[
            "main", "commands", "cause", "timeline", "recorder", "fidelity", "detector", "open", "mpi", "missing",
            "embedded", "flags", "logging", "progress", "output", "message", "exit", "help", "version",
        ],
    ),
];

/// The sources of the binary, for which [`cli_violation`] has further rules.
const CLI: &str = "crates/cli/src/";

/// The list of exceptions: the one file of `rt` that may name any layer, and that any layer may use.
const UPCALLS: &str = "crates/program/rt/src/upcalls.rs";

/// A method can call upwards without naming a layer, so these types have methods only in the given folders.
const METHODS: &[(&str, &[&str])] = &[
    ("Thread", &["crates/program/rt/src/state", "crates/program/rt/src/gate"]),
    ("Replay", &["crates/program/rt/src/state", "crates/program/rt/src/gate"]),
];

/// Checks the file `name` (from the repository root), whose content is `text`.
pub(super) fn check(name: &str, text: &str, findings: &mut Findings) {
    let names_observer = text.contains("relive_rt_");
    if names_observer && name.starts_with("crates/program/fronts/") && !name.ends_with("/observers.rs") {
        let what = "an interceptor names a crate above the runtime: report an `Action`, or ask the gate's `Steering`";
        findings.errors.push(Finding::new(name, what));
    }
    let Some((module, layers)) = module_of(name) else { return };
    // A file that is not Rust is reported by the rule for functions.
    let Ok(tokens) = text.parse::<TokenStream>() else { return };
    let rank = |top: &str| layers.iter().position(|layer| *layer == top);
    let Some(own) = rank(&module[0]) else {
        let what = format!("module `{}` is in no layer: add it to xtask/src/tidy/layers.rs", module[0]);
        return findings.errors.push(Finding::new(name, what));
    };
    let mut found = References::default();
    found.collect(tokens, &module);
    for (line, path) in found.paths.iter().filter(|(_, path)| rank(&path[0]).is_some_and(|other| other < own)) {
        let what = format!("`{}` is in a layer above `{}`: move the item or its user", path.join("::"), module[0]);
        findings.errors.push(Finding::new(format!("{name}:{line}"), what));
    }
    if name.starts_with(CLI) {
        for (line, path) in &found.paths {
            if let Some(why) = cli_violation(&module, path, layers) {
                let what = format!("`{}` {why}: move it to a module below `commands`", path.join("::"));
                findings.errors.push(Finding::new(format!("{name}:{line}"), what));
            }
        }
    }
    for (line, implemented) in found.impls.iter().filter(|_| name.starts_with("crates/program/rt/")) {
        let allowed = METHODS.iter().find(|(kind, _)| kind == implemented).map(|(_, folders)| *folders);
        if let Some(folders) = allowed.filter(|folders| !folders.iter().any(|folder| name.starts_with(folder))) {
            let what = format!("`impl {implemented}` belongs in {}", folders.join(" or "));
            findings.errors.push(Finding::new(format!("{name}:{line}"), what));
        }
    }
}

/// Why `module` of the binary must not use `path`, if it must not. Either use would let modules form a cycle.
fn cli_violation(module: &[String], path: &[String], layers: &[&str]) -> Option<&'static str> {
    if module[0] != "main" && !layers.contains(&path[0].as_str()) {
        return Some("is defined in main.rs");
    }
    let command = module.get(..2)?;
    // `pub(super)` in a command reads as the bare path `commands`.
    let is_in_commands = command[0] == "commands" && path[0] == "commands" && path.len() > 1;
    (is_in_commands && !path.starts_with(command)).then_some("is outside this command")
}

/// The module path of a file within its crate, and that crate's layers. `None` if the rule does not apply to the file.
fn module_of(name: &str) -> Option<(Vec<String>, &'static [&'static str])> {
    let (inner, layers) = LAYERS
        .iter()
        .find_map(|(folder, layers)| Some((name.strip_prefix(folder)?.strip_prefix("/src/")?, *layers)))?;
    let module: Vec<String> =
        Path::new(inner).with_extension("").iter().map(|part| part.to_string_lossy().into_owned()).collect();
    let is_exempt = name == UPCALLS || module == ["lib"] || module.iter().any(|part| part == "tests");
    (!is_exempt).then_some((module, layers))
}

/// What a file names, each with its line.
#[derive(Debug, Default)]
struct References {
    /// Paths from the crate's root.
    paths: Vec<(usize, Vec<String>)>,
    /// Types that have an inherent `impl` block here.
    impls: Vec<(usize, String)>,
}

impl References {
    fn collect(&mut self, tokens: TokenStream, module: &[String]) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let mut rest = &tokens[..];
        while let [first, after @ ..] = rest {
            rest = match (first, after) {
                (TokenTree::Group(attribute), _) if is_test_attribute(attribute) => after_item(after),
                (TokenTree::Group(group), _) => {
                    self.collect(group.stream(), module);
                    after
                }
                (TokenTree::Ident(word), [TokenTree::Ident(name), TokenTree::Group(body), after @ ..])
                    if word == "mod" =>
                {
                    self.collect(body.stream(), &[module, &[name.to_string()]].concat());
                    after
                }
                (TokenTree::Ident(word), [TokenTree::Ident(name), TokenTree::Group(_), ..]) if word == "impl" => {
                    self.impls.push((word.span().start().line, name.to_string()));
                    after
                }
                (TokenTree::Ident(word), _) if word == "crate" || word == "super" => self.path(rest, module.to_vec()),
                _ => after,
            };
        }
    }

    /// Reads one path or `use` tree that continues `path`, and returns the tokens after it.
    fn path<'t>(&mut self, mut tokens: &'t [TokenTree], mut path: Vec<String>) -> &'t [TokenTree] {
        let line = tokens.first().map_or(0, |token| token.span().start().line);
        loop {
            match tokens {
                [TokenTree::Ident(word), ..] if word == "crate" => path.clear(),
                [TokenTree::Ident(word), ..] if word == "super" => drop(path.pop()),
                [TokenTree::Ident(word), ..] if word == "self" => {}
                [TokenTree::Ident(word), ..] => path.push(word.to_string()),
                [TokenTree::Group(list), after @ ..] if list.delimiter() == Delimiter::Brace => {
                    let list: Vec<TokenTree> = list.stream().into_iter().collect();
                    for branch in list.split(|token| is_punctuation(token, ',')).filter(|branch| !branch.is_empty()) {
                        self.path(branch, path.clone());
                    }
                    return after;
                }
                _ => break,
            }
            tokens = &tokens[1..];
            match tokens {
                [a, b, after @ ..] if is_punctuation(a, ':') && is_punctuation(b, ':') => tokens = after,
                _ => break,
            }
        }
        if !path.is_empty() {
            self.paths.push((line, path));
        }
        tokens
    }
}

fn is_punctuation(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punctuation) if punctuation.as_char() == character)
}

fn is_test_attribute(group: &proc_macro2::Group) -> bool {
    let text = || group.stream().to_string().replace(' ', "");
    group.delimiter() == Delimiter::Bracket && ["cfg(test)", "cfg(all(test,"].iter().any(|cfg| text().starts_with(cfg))
}

/// Skips one item, which ends with a semicolon or a block.
fn after_item(tokens: &[TokenTree]) -> &[TokenTree] {
    let is_end = |token: &TokenTree| match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        other => is_punctuation(other, ';'),
    };
    tokens.iter().position(is_end).map_or(&[], |end| &tokens[end + 1..])
}

#[cfg(test)]
mod tests {
    use super::{Findings, UPCALLS, check};

    fn errors(name: &str, text: &str) -> usize {
        let mut findings = Findings::default();
        check(name, text, &mut findings);
        findings.errors.len()
    }

    #[test]
    fn an_upward_path_is_found_however_it_is_written() {
        for text in [
            "use crate::gate::record;",
            "use crate::{state::thread, gate::{record as r}};",
            "use super::super::gate::*;",
            "fn f() { crate::environment::g() }",
            "macro_rules! m { () => { $crate::gate::g() }; }",
            "mod inner { fn f() { super::super::super::gate::g() } }",
            "#[cfg(test)] use crate::gate::a; use crate::gate::b;",
        ] {
            assert_eq!(errors("crates/program/rt/src/stream/a.rs", text), 1, "{text}");
        }
    }

    #[test]
    fn lower_layers_tests_and_upcalls_are_allowed() {
        for text in [
            "use crate::state::thread; use super::writer; pub(crate) fn f() { crate::upcalls::g() }",
            "#[cfg(test)] mod tests { use crate::gate::record; }",
            "/// See [`crate::gate`].\nfn f() {}",
        ] {
            assert_eq!(errors("crates/program/rt/src/stream/a.rs", text), 0, "{text}");
        }
        assert_eq!(errors(UPCALLS, "use crate::environment;"), 0);
    }

    #[test]
    fn a_command_uses_only_itself_and_shared_modules() {
        for (file, text, expected) in [
            ("commands/replay.rs", "use crate::open; pub(super) fn run() {}", 0),
            ("commands/replay/job.rs", "use super::program;", 0),
            ("commands.rs", "use crate::commands::ls;", 0),
            ("commands/stats.rs", "use super::ls::status;", 1),
            ("commands/stats/job.rs", "use crate::commands::{ls, stats};", 1),
            ("commands/man.rs", "use super::Arguments;", 1),
            ("open.rs", "use crate::commands::pack;", 1),
            ("open.rs", "use crate::USAGE;", 1),
        ] {
            assert_eq!(errors(&format!("crates/cli/src/{file}"), text), expected, "{file}: {text}");
        }
    }

    #[test]
    fn a_module_outside_the_layers_is_found() {
        assert_eq!(errors("crates/shared/sys/src/new.rs", ""), 1);
    }

    #[test]
    fn methods_of_a_thread_stay_in_the_lower_layers() {
        assert_eq!(errors("crates/program/rt/src/environment/a.rs", "impl Thread {}"), 1);
        assert_eq!(errors("crates/program/rt/src/state/a.rs", "impl Thread {}"), 0);
    }

    #[test]
    fn a_front_names_its_observers_in_one_file() {
        assert_eq!(errors("crates/program/fronts/preload/src/spin.rs", "use relive_rt_races::A;"), 1);
        assert_eq!(errors("crates/program/fronts/preload/src/spin.rs", "use relive_rt_mpi::A;"), 1);
        assert_eq!(errors("crates/program/fronts/preload/src/observers.rs", "use relive_rt_races::A;"), 0);
    }
}
