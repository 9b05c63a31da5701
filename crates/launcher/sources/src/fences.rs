//! Decides whether code uses a fence, directly or through macros and functions of any of its files.
//!
//! A fence makes relaxed operations synchronise, and most fences leave no instruction. Names are followed without regard
//! to scopes or `#if`, so the answer errs towards a fence, which never causes a false report.

use super::tokens::{Kind, Token, after, has_word, sections};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::RangeInclusive;

const BUILT_IN: [&str; 4] = ["atomic_thread_fence", "__atomic_thread_fence", "__sync_synchronize", "fence"];
/// Words by which a function or macro whose definition is elsewhere is taken for a fence.
const WORDS: [&str; 9] = ["fence", "mfence", "sfence", "lfence", "mb", "rmb", "wmb", "membar", "barrier"];
/// Words that mark a barrier as one at which threads wait.
const WAITING: [&str; 5] = ["pthread", "mpi", "wait", "init", "destroy"];

/// A macro or a function.
#[derive(Debug)]
pub(super) struct Definition {
    /// The candidates for its name.
    names: Vec<String>,
    pub(super) lines: RangeInclusive<u32>,
    /// The identifiers in its body.
    uses: BTreeSet<String>,
    /// Those that are called and are named like a fence.
    suspects: Vec<String>,
    has_fence: bool,
}

impl Definition {
    fn new(names: Vec<String>, body: &[Token<'_>]) -> Option<Self> {
        let lines = body.first()?.start.0..=body.last()?.end.0;
        let uses: BTreeSet<&str> = body.iter().filter(|it| it.kind == Kind::Name).map(|it| it.text).collect();
        let suspects = called(body).filter(|name| has_word(name, &WORDS) && !has_word(name, &WAITING));
        let has_fence = called(body).any(|name| BUILT_IN.contains(&name))
            || uses.iter().any(|name| matches!(*name, "membarrier" | "SYS_membarrier" | "__NR_membarrier"))
            || body.windows(2).any(|pair| after(pair, &["omp", "flush"]).is_some())
            || body.split(|token| token.text == ";").any(is_quoted_fence);
        Some(Self {
            names,
            lines,
            uses: uses.into_iter().map(str::to_owned).collect(),
            suspects: suspects.map(str::to_owned).collect(),
            has_fence,
        })
    }
}

fn called<'a>(tokens: &[Token<'a>]) -> impl Iterator<Item = &'a str> {
    tokens.windows(2).filter(|pair| pair[0].kind == Kind::Name && pair[1].text == "(").map(|pair| pair[0].text)
}

/// The strings of `asm` and `_Pragma` are code. On x86-64, a `memory` clobber is all that an acquire or release needs.
fn is_quoted_fence(statement: &[Token<'_>]) -> bool {
    let mut operands = statement.iter().skip_while(|it| !matches!(it.text, "asm" | "__asm" | "__asm__" | "_Pragma"));
    operands.any(|it| it.kind == Kind::Literal && has_word(it.text, &["memory", "mfence", "sfence", "lfence", "flush"]))
}

/// The macros and functions of a file.
pub(super) fn definitions(tokens: &[Token<'_>]) -> Vec<Definition> {
    let mut found = Vec::new();
    let mut code = Vec::new();
    for section in sections(tokens) {
        if let Some([name, body @ ..]) = after(section, &["#", "define"]) {
            found.extend(Definition::new(vec![name.text.to_owned()], body));
        } else if section[0].directive.is_none() || after(section, &["#", "pragma"]).is_some() {
            code.extend_from_slice(section);
        }
    }
    match functions(&code) {
        Some(functions) => found.extend(functions),
        None => found.extend(Definition::new(declared_names(&code), &code)),
    }
    found
}

/// Takes each outermost block that follows a parenthesis for a function. `None` if the braces do not match, as can happen
/// with `#if`.
fn functions(code: &[Token<'_>]) -> Option<Vec<Definition>> {
    let mut found = Vec::new();
    let mut head = 0;
    let mut depth = 0_usize;
    let mut brackets = 0_usize;
    // The index and the depth of the current function's opening brace.
    let mut function = None;
    for (index, token) in code.iter().enumerate() {
        match token.text {
            "[" => brackets += 1,
            "]" => brackets = brackets.saturating_sub(1),
            "{" => {
                // A body may also follow a constructor's `member{value}`, or a lambda's captures.
                let opens =
                    || head == index || code[head..index].iter().any(|it| matches!(it.text, "(" | "=" | "macro_rules"));
                function = function.or_else(|| opens().then_some((index, depth)));
                depth += 1;
            }
            "}" => depth = depth.checked_sub(1)?,
            _ => {}
        }
        if let Some((start, _)) = function.take_if(|(_, outside)| *outside == depth) {
            found.extend(Definition::new(declared_names(&code[head..start]), &code[start..=index]));
        }
        if function.is_none() && (matches!(token.text, "{" | "}") || token.text == ";" && brackets == 0) {
            head = index + 1;
        }
    }
    (depth == 0).then_some(found)
}

fn declared_names(head: &[Token<'_>]) -> Vec<String> {
    let in_rust = head.windows(2).filter(|pair| matches!(pair[0].text, "fn" | "!")).map(|pair| pair[1].text);
    called(head).chain(in_rust).filter(|name| *name != "__attribute__").map(str::to_owned).collect()
}

/// Whether the `compiled` functions reach a fence through `all` definitions.
pub(super) fn reach_fence<'a>(compiled: Vec<&'a Definition>, all: impl Iterator<Item = &'a Definition>) -> bool {
    let mut by_name: HashMap<&String, Vec<&Definition>> = HashMap::new();
    for definition in all {
        for name in &definition.names {
            by_name.entry(name).or_default().push(definition);
        }
    }
    let mut seen = HashSet::new();
    let mut pending = compiled;
    while let Some(definition) = pending.pop() {
        if definition.has_fence || definition.suspects.iter().any(|name| !by_name.contains_key(name)) {
            return true;
        }
        // `#define publish __sync_synchronize` has no call. Rust's `fence` is also a common name for a variable.
        if definition.uses.iter().any(|name| name != "fence" && BUILT_IN.contains(&name.as_str())) {
            return true;
        }
        let used = definition.uses.iter().filter_map(|name| by_name.get(name)).flatten();
        pending.extend(used.filter(|&&used| seen.insert(std::ptr::from_ref(used))));
    }
    false
}
