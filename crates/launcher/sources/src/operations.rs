//! Finds the atomic operations in the tokens of one file, and looks them up by a position of the line table.
//!
//! A built-in function such as `__atomic_load_n` leaves only a line and a column in the binary, and so does a memory
//! order. The result holds positions and no text, and is what a trace keeps of the file.

use super::tokens::{Kind, Position, Token, after, has_word, sections};
use serde::{Deserialize, Serialize};

/// The name prefixes of the compilers' atomic functions, and of those of C11.
const BUILT_IN: [&str; 3] = ["__atomic_", "__c11_atomic_", "atomic_"];
/// OpenMP's memory orders that are stronger than relaxed.
const STRONGER: [&str; 4] = ["acquire", "release", "acq_rel", "seq_cst"];

/// Which of the plain moves at an operation's position are atomic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Moves {
    /// None: the operation is a locked instruction, or is inside the function that is called here.
    Neither,
    /// Those that read memory.
    Loads,
    /// Those that write it.
    Stores,
    /// Any may be, as in a macro with an atomic name.
    Perhaps,
}

/// What an operation that is not relaxed does. Only a read-modify-write has a choice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Sides {
    /// It acquires and releases, or its order is not spelled out.
    #[default]
    Both,
    /// It only acquires.
    Acquire,
    /// It only releases.
    Release,
}

/// What holds for the instructions at the positions `from..=to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    from: Position,
    to: Position,
    /// Which plain moves are part of the operation.
    pub moves: Moves,
    /// Whether its memory order is relaxed.
    pub relaxed: bool,
    /// What it does otherwise.
    #[serde(default)]
    pub sides: Sides,
}

impl Operation {
    /// An `omp atomic` construct, which is relaxed by default.
    pub(super) fn of_openmp(from: Position, to: Position, clauses: &[&str]) -> Self {
        let moves = match (clauses.contains(&"read"), clauses.contains(&"write")) {
            (true, _) => Moves::Loads,
            (_, true) => Moves::Stores,
            _ => Moves::Neither,
        };
        let sides = match (clauses.contains(&"acquire"), clauses.contains(&"release")) {
            (true, false) => Sides::Acquire,
            (false, true) => Sides::Release,
            _ => Sides::Both,
        };
        Self { from, to, moves, relaxed: !STRONGER.iter().any(|order| clauses.contains(order)), sides }
    }
}

/// The operation at a position. Without a column, any move on the line of an operation may be part of it.
pub(super) fn at(operations: &[Operation], line: u32, column: Option<u32>) -> Option<Operation> {
    let position = (line, column.unwrap_or(0));
    let exact = operations.iter().find(|it| (it.from..=it.to).contains(&position));
    if exact.is_some() || column.is_some() {
        return exact.copied();
    }
    let on_line = operations.iter().find(|it| it.from.0 == line && it.moves != Moves::Neither)?;
    Some(Operation { moves: Moves::Perhaps, relaxed: false, sides: Sides::Both, ..*on_line })
}

pub(super) fn find(tokens: &[Token<'_>]) -> Vec<Operation> {
    let mut found = Vec::new();
    let mut sections = sections(tokens).peekable();
    while let Some(section) = sections.next() {
        if let Some(clauses) = after(section, &["#", "pragma", "omp"]) {
            found.extend(openmp(clauses, sections.peek().copied().unwrap_or_default()));
        }
    }
    let code: Vec<Token<'_>> = tokens.iter().filter(|token| token.directive.is_none()).copied().collect();
    // For each open parenthesis, its index and those of its commas.
    let mut open: Vec<Vec<usize>> = Vec::new();
    for (index, token) in code.iter().enumerate() {
        match (token.text, open.last_mut()) {
            ("(", _) => open.push(vec![index]),
            (",", Some(bounds)) => bounds.push(index),
            (")", Some(bounds)) => {
                bounds.push(index);
                let arguments = bounds.windows(2).map(|pair| &code[pair[0] + 1..pair[1]]);
                let arguments: Vec<_> = arguments.filter(|argument| !argument.is_empty()).collect();
                found.extend(call(&code[..=bounds[0]], &arguments));
                open.pop();
            }
            _ => {}
        }
    }
    found
}

/// Whether an argument is just the constant for one of these memory `orders`.
fn is_order(argument: &[Token<'_>], orders: &[&str]) -> bool {
    let Some(last) = argument.last().filter(|last| has_word(last.text, orders)) else { return false };
    argument.iter().all(|token| token.kind == Kind::Name || token.text == ":")
        && (argument.len() == 1 && matches!(last.text, "Relaxed" | "Acquire" | "Release")
            || argument.iter().any(|token| has_word(token.text, &["order", "ordering", "atomic", "mo"])))
}

/// Whether each order of a call is one of `orders`. They are its last arguments.
fn has_only(function: &str, arguments: &[&[Token<'_>]], orders: &[&str]) -> bool {
    let count = if has_word(function, &["compare", "cas", "cmpxchg"]) && arguments.len() > 3 { 2 } else { 1 };
    !arguments.is_empty() && arguments.iter().rev().take(count).all(|argument| is_order(argument, orders))
}

/// The operations for the call with whose opening parenthesis `code` ends. Compilers place a call at its name, its
/// parenthesis or its receiver.
fn call(code: &[Token<'_>], arguments: &[&[Token<'_>]]) -> Vec<Operation> {
    let [before @ .., name, parenthesis] = code else { return Vec::new() };
    let moves = if name.kind == Kind::Name { moves_of(name.text) } else { Moves::Neither };
    let relaxed = has_only(name.text, arguments, &["relaxed"]);
    let sides = if relaxed {
        Sides::Both
    } else if has_only(name.text, arguments, &["relaxed", "acquire", "consume"]) {
        Sides::Acquire
    } else if has_only(name.text, arguments, &["relaxed", "release"]) {
        Sides::Release
    } else {
        Sides::Both
    };
    let has_order = relaxed || sides != Sides::Both;
    if moves == Moves::Neither && !has_order {
        return Vec::new();
    }
    let own = Operation { from: name.start, to: parenthesis.start, moves, relaxed, sides };
    let is_of_path = |token: &&Token<'_>| token.kind != Kind::Mark || ".->:[]".contains(token.text);
    match before.iter().rev().take_while(is_of_path).last() {
        Some(receiver) if has_order => vec![own, Operation { from: receiver.start, moves: Moves::Neither, ..own }],
        _ => vec![own],
    }
}

fn moves_of(function: &str) -> Moves {
    if function == "__sync_lock_release" {
        return Moves::Stores;
    }
    if !has_word(function, &["atomic", "qatomic", "uatomic"]) {
        return Moves::Neither;
    }
    let verb = BUILT_IN.iter().find_map(|prefix| function.strip_prefix(prefix)).unwrap_or_default();
    match verb.trim_end_matches("_explicit").trim_end_matches("_n") {
        "load" => Moves::Loads,
        "store" | "clear" | "flag_clear" => Moves::Stores,
        _ => Moves::Perhaps,
    }
}

/// The operation of an OpenMP directive. The atomic instructions that end a reduction order nothing.
fn openmp(clauses: &[Token<'_>], code: &[Token<'_>]) -> Option<Operation> {
    let has = |word: &str| clauses.iter().any(|token| token.text == word);
    let from = (clauses.first()?.directive?, 0);
    if clauses[0].text != "atomic" {
        let to = (clauses.last()?.end.0, u32::MAX);
        return has("reduction").then_some(Operation {
            from,
            to,
            moves: Moves::Neither,
            relaxed: true,
            sides: Sides::Both,
        });
    }
    let closing = if code.first()?.text == "{" { "}" } else { ";" };
    let to = code.iter().find(|token| token.text == closing)?.start;
    Some(Operation::of_openmp(from, to, &clauses.iter().map(|token| token.text).collect::<Vec<_>>()))
}
