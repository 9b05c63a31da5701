//! Finds the macros and the included headers in the tokens of a C or C++ file.

use super::tokens::{Kind, Token, after, sections, words};

/// An `#include`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Include {
    /// The name of the header, or of the macro that stands for it.
    pub name: String,
    /// How the name is written.
    pub form: Form,
    /// It is under an `#if` that the command line of the compiler may have made false.
    pub is_optional: bool,
}

/// How an `#include` names its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// In quotes, so that a file next to the including one comes first.
    Quoted,
    /// In angle brackets, or after `#include_next`.
    Searched,
    /// By a macro.
    Computed,
}

/// Macros that no compiler for Linux on x86-64 defines, and those that each one does.
const UNDEFINED: &str = "0 _WIN32 _WIN64 WIN32 _MSC_VER __MINGW32__ __CYGWIN__ __APPLE__ __MACH__ __FreeBSD__ __NetBSD__ \
    __OpenBSD__ __DragonFly__ __sun _AIX __HAIKU__ __ANDROID__ __EMSCRIPTEN__ __aarch64__ __arm__ __ARM_NEON __riscv";
const DEFINED: &str = "1 __linux__ __unix__ __x86_64__ __GNUC__";

/// An open `#if`.
#[derive(Clone, Copy, Default)]
struct Conditional {
    /// The present branch is certainly not compiled.
    is_skipped: bool,
    /// Nor is any later one.
    is_decided: bool,
    /// The present branch may or may not be compiled.
    is_unsure: bool,
}

/// The value of a condition that only asks for the platform.
fn platform_condition(condition: &[Token<'_>]) -> Option<bool> {
    let operands = condition.iter().filter(|token| token.kind != Kind::Mark && token.text != "defined");
    let names: Vec<&str> = operands.map(|token| token.text).collect();
    let (condition, is_negated) = match after(condition, &["!"]) {
        Some(rest) if names.len() == 1 => (rest, true),
        _ => (condition, false),
    };
    if names.is_empty() || condition.iter().any(|token| matches!(token.text, "!" | "<" | ">" | "=")) {
        return None;
    }
    let are_in = |list: &str| names.iter().all(|name| list.split(' ').any(|listed| listed == *name));
    if are_in(UNDEFINED) { Some(is_negated) } else { are_in(DEFINED).then_some(!is_negated) }
}

/// Applies a directive to the `open` conditionals, if it belongs to one.
fn follow_conditionals(open: &mut Vec<Conditional>, keyword: &str, condition: &[Token<'_>]) {
    let value = match keyword {
        "if" | "ifdef" | "elif" | "elifdef" => platform_condition(condition),
        "ifndef" | "elifndef" => platform_condition(condition).map(|value| !value),
        "else" => Some(true),
        "endif" => return open.truncate(open.len().saturating_sub(1)),
        _ => return,
    };
    if keyword.starts_with("if") {
        open.push(Conditional::default());
    }
    if let Some(last) = open.last_mut() {
        last.is_skipped = last.is_decided || value == Some(false);
        last.is_decided |= value == Some(true);
        last.is_unsure |= value.is_none();
    }
}

/// The headers that a file includes, without those for another platform.
pub fn includes(tokens: &[Token<'_>]) -> Vec<Include> {
    let mut found = Vec::new();
    let mut open = Vec::new();
    let mut tested = None;
    for section in sections(tokens) {
        let Some([keyword, operands @ ..]) = after(section, &["#"]) else { continue };
        follow_conditionals(&mut open, keyword.text, operands);
        let name = operands.iter().find(|it| it.kind == Kind::Name && it.text != "defined").map(|it| it.text);
        // A branch that begins by defining what it has tested is the guard of a header.
        if let ("define", Some(guard)) = (keyword.text, open.last_mut())
            && name == tested
        {
            guard.is_unsure = false;
        }
        tested = if keyword.text.starts_with("if") { name } else { None };
        if let ("include" | "include_next", [header, ..]) = (keyword.text, operands)
            && !open.iter().any(|conditional| conditional.is_skipped)
        {
            let form = match header.kind {
                Kind::Literal if keyword.text == "include" && header.text.starts_with('"') => Form::Quoted,
                Kind::Literal => Form::Searched,
                Kind::Name | Kind::Mark => Form::Computed,
            };
            let is_optional = open.iter().any(|conditional| conditional.is_unsure);
            found.push(Include { name: header.text.trim_matches(['"', '<', '>']).to_owned(), form, is_optional });
        }
    }
    found
}

/// The name of each macro, and the words of its replacement that are no parameters. Strings count, for `_Pragma`.
pub fn macros<'a>(tokens: &[Token<'a>]) -> Vec<(&'a str, Vec<&'a str>)> {
    let mut found = Vec::new();
    for section in sections(tokens) {
        let Some([name, rest @ ..]) = after(section, &["#", "define"]) else { continue };
        let (parameters, body) = match rest.iter().position(|token| token.text == ")") {
            Some(end) if rest[0].text == "(" && rest[0].start == name.end => rest.split_at(end),
            _ => rest.split_at(0),
        };
        let mut free = Vec::new();
        for token in body {
            match token.kind {
                Kind::Name if parameters.iter().all(|parameter| parameter.text != token.text) => free.push(token.text),
                Kind::Literal => free.extend(words(token.text)),
                Kind::Name | Kind::Mark => {}
            }
        }
        found.push((name.text, free));
    }
    found
}
