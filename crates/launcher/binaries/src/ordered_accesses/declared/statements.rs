//! Splits C and C++ source into statements, without preprocessing it.

use relive_sources::tokens::{Kind, Syntax, Token, tokens};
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

pub(super) fn each_statement<'a>(text: &'a str, mut visit: impl FnMut(&Statement<'a>)) {
    let mut code = tokens(text.as_bytes(), Syntax::C);
    code.retain(|token| token.directive.is_none());
    let mut depth = 0u32;
    // The last one may lack its mark, because a macro that defines a function may end the file.
    for statement in code.split_inclusive(|token| matches!(token.text, ";" | "{" | "}")) {
        let last = statement[statement.len() - 1];
        depth = (depth + u32::from(last.text == "{")).saturating_sub(u32::from(last.text == "}"));
        let names = statement.iter().enumerate().filter(|(_, token)| token.kind == Kind::Name);
        let words = names.map(|(at, name)| Word { text: name.text, is_member: selects_member(&statement[..at]) });
        let lines = statement[0].start.0..=last.end.0;
        visit(&Statement { lines, words: words.collect(), ends_outside_braces: depth == 0 });
    }
}

fn selects_member(before: &[Token<'_>]) -> bool {
    matches!(before, [.., Token { text: ".", .. }] | [.., Token { text: "-", .. }, Token { text: ">", .. }])
}

#[cfg(test)]
mod tests {
    use super::each_statement;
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
        assert_eq!(shown("/* a;\n */ g(\"b;\\\"\", ';'); // c;\n#define d \\\n e;\nh(1'0);"), "2..=2 g; 5..=5 h");
    }

    proptest! {
        #[test]
        fn lines_stay_within_any_text(text in "(#define |#include|[/*\"'\\\\\n;{}()<>.a é-]){0,60}") {
            let count = text.split('\n').count();
            each_statement(&text, |statement| assert!(*statement.lines.end() as usize <= count));
        }
    }
}
