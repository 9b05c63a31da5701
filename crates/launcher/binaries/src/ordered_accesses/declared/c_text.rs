//! Splits C and C++ source into statements and directives, without preprocessing it.

use std::ops::RangeInclusive;

/// An identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Word<'a> {
    pub(super) text: &'a str,
    /// Whether it follows `.` or `->`.
    pub(super) is_member: bool,
}

/// The text between two of `;`, `{` and `}`.
#[derive(Debug)]
pub(super) struct Statement<'a> {
    pub(super) lines: RangeInclusive<u32>,
    pub(super) words: Vec<Word<'a>>,
    /// Whether no brace is open after it.
    pub(super) ends_outside_braces: bool,
}

/// A directive that matters for the meaning of a word.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Directive<'a> {
    /// The macro's name, and the words of its replacement that are no parameters.
    Define(&'a str, Vec<&'a str>),
    Include(&'a str),
    /// An `#include` whose file this macro names.
    ComputedInclude(&'a str),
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
}

/// The value of a condition that only asks for the platform.
fn platform_condition(text: &str) -> Option<bool> {
    let text = text.split("/*").next()?.split("//").next()?.trim();
    let names: Vec<&str> = words(text).filter(|word| *word != "defined").collect();
    if let (Some(rest), [_]) = (text.strip_prefix('!'), &names[..]) {
        return platform_condition(rest).map(|value| !value);
    }
    if names.is_empty() || text.contains(['!', '<', '>', '=']) {
        return None;
    }
    let are_in = |list: &str| names.iter().all(|name| list.split(' ').any(|listed| listed == *name));
    if are_in(UNDEFINED) { Some(false) } else { are_in(DEFINED).then_some(true) }
}

/// Applies `directive` to the `open` conditionals, if it belongs to one.
fn follow_conditionals(open: &mut Vec<Conditional>, directive: &str) {
    let (keyword, condition) = directive.split_at(directive.bytes().take_while(|&byte| is_of_word(byte)).count());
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
    }
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii() || !is_of_word(it as u8)).filter(|word| !word.is_empty())
}

/// The length of the line at the start of `text`, with its continuations and without its end.
fn continued_line(text: &str) -> usize {
    let mut ends = text.match_indices('\n').map(|(at, _)| at);
    ends.find(|&at| !text[..at].trim_end_matches('\r').ends_with('\\')).unwrap_or(text.len())
}

/// The directives of `text`, without those that include a header for another platform.
pub(super) fn directives(mut text: &str) -> Vec<Directive<'_>> {
    let mut found = Vec::new();
    let mut open = Vec::new();
    while !text.is_empty() {
        let (line, rest) = text.split_at(continued_line(text));
        text = rest.get(1..).unwrap_or_default();
        let Some(directive) = line.trim_start().strip_prefix('#').map(str::trim_start) else { continue };
        follow_conditionals(&mut open, directive);
        if let Some(operand) = directive.strip_prefix("include")
            && !open.iter().any(|conditional| conditional.is_skipped)
        {
            let named = operand.split(['"', '<', '>']).nth(1).map(Directive::Include);
            found.extend(named.or_else(|| words(operand).next().map(Directive::ComputedInclude)));
        } else if let Some(definition) = directive.strip_prefix("define").map(str::trim_start) {
            let (name, rest) = definition.split_at(definition.bytes().take_while(|&byte| is_of_word(byte)).count());
            let (parameters, body) = rest.strip_prefix('(').and_then(|rest| rest.split_once(')')).unwrap_or(("", rest));
            let free = words(body).filter(|word| words(parameters).all(|parameter| parameter != *word));
            found.push(Directive::Define(name, free.collect()));
        }
    }
    found
}

/// The length of the comment, literal or directive at the start of `text`, or 0.
fn skipped(text: &str) -> usize {
    let bytes = text.as_bytes();
    match bytes {
        [b'/', b'/', ..] | [b'#', ..] => continued_line(text),
        [b'/', b'*', ..] => text[2..].find("*/").map_or(text.len(), |at| at + 4),
        [quote @ (b'"' | b'\''), ..] => {
            let mut at = 1;
            while bytes.get(at).is_some_and(|byte| byte != quote && *byte != b'\n') {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            // A quote without its partner separates digits, or begins a raw string.
            if bytes.get(at) == Some(quote) { at + 1 } else { 1 }
        }
        _ => 0,
    }
}

pub(super) fn each_statement<'a>(text: &'a str, mut visit: impl FnMut(&Statement<'a>)) {
    let bytes = text.as_bytes();
    let mut statement = Statement { lines: 0..=0, words: Vec::new(), ends_outside_braces: true };
    let mut line = 1;
    let mut depth = 0u32;
    let mut is_member = false;
    let mut at = 0;
    while let Some(&byte) = bytes.get(at) {
        let start = at;
        at += if byte.is_ascii() { skipped(&text[at..]) } else { 0 };
        if at > start {
            line += memchr::memchr_iter(b'\n', &bytes[start..at]).count() as u32;
            continue;
        }
        at += bytes[at..].iter().take_while(|&&byte| is_of_word(byte)).count().max(1);
        line += u32::from(byte == b'\n');
        if byte.is_ascii_whitespace() {
            continue;
        }
        let first = *statement.lines.start();
        statement.lines = (if first == 0 { line } else { first })..=line;
        if is_of_word(byte) {
            statement.words.push(Word { text: &text[start..at], is_member });
        } else if matches!(byte, b';' | b'{' | b'}') {
            depth = (depth + u32::from(byte == b'{')).saturating_sub(u32::from(byte == b'}'));
            statement.ends_outside_braces = depth == 0;
            visit(&statement);
            statement.words.clear();
            statement.lines = 0..=0;
        }
        is_member = byte == b'.' || byte == b'>' && bytes[..start].ends_with(b"-");
    }
    // A macro that defines a function may end the file.
    visit(&statement);
}

#[cfg(test)]
mod tests {
    use super::{Directive, directives, each_statement};
    use proptest::prelude::*;

    fn shown(text: &str) -> String {
        let mut all = Vec::new();
        each_statement(text, |statement| {
            let words =
                statement.words.iter().map(|word| format!("{}{}", ".".repeat(word.is_member.into()), word.text));
            if !statement.words.is_empty() {
                all.push(format!("{:?} {}", statement.lines, words.collect::<Vec<_>>().join(" ")));
            }
        });
        all.join("; ")
    }

    #[test]
    fn a_statement_has_its_lines_and_words() {
        assert_eq!(shown("void f() {\n  x =\n    p->a . b > c;\n}"), "1..=1 void f; 2..=3 x p .a .b c");
        assert_eq!(shown("/* a;\n */ g(\"b;\\\"\", ';'); // c;\n#define d \\\n e;\nh(1'0);"), "2..=2 g; 5..=5 h 1 0");
    }

    #[test]
    fn directives_name_headers_and_free_words() {
        let found = directives("# include <a/b.h>\nint x;\n#define GET(p) \\\n  load(p, N)\n#define M (p)\n");
        let wanted = [
            Directive::Include("a/b.h"),
            Directive::Define("GET", vec!["load", "N"]),
            Directive::Define("M", vec!["p"]),
        ];
        assert_eq!(found, wanted);
    }

    #[test]
    fn only_the_headers_of_other_platforms_are_left_out() {
        for (condition, wanted) in [
            ("ifdef _WIN32 // comment", &["b", "c"][..]),
            ("if defined(__APPLE__) || defined(__FreeBSD__)", &["b", "c"]),
            ("if !defined(_WIN32)", &["a", "c"]),
            ("ifdef __linux__", &["a", "c"]),
            ("if defined(_WIN32) || HAVE_A", &["a", "b", "c"]),
            ("ifndef GUARD", &["a", "b", "c"]),
        ] {
            let text = format!("#{condition}\n#if X\n#include <a>\n#endif\n#else\n#include <b>\n#endif\n#include <c>");
            let wanted: Vec<_> = wanted.iter().copied().map(Directive::Include).collect();
            assert_eq!(directives(&text), wanted, "{condition}");
        }
    }

    proptest! {
        #[test]
        fn lines_stay_within_any_text(text in "(#define |#include|[/*\"'\\\\\n;{}()<>.a é-]){0,60}") {
            let count = text.split('\n').count();
            prop_assert!(directives(&text).len() <= count);
            each_statement(&text, |statement| assert!(*statement.lines.end() as usize <= count));
        }
    }
}
