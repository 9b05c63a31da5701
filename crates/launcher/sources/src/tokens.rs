//! Splits C, C++ or Rust source into tokens, without comments. A literal is one token, so nothing in it is a name.
//!
//! Any bytes are accepted. The text is not preprocessed, but the bounds of each directive are marked.

/// A line and a column in bytes, both from 1, as in a line table.
pub type Position = (u32, u32);

/// The lexical rules to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// C and C++.
    C,
    /// Rust, which has lifetimes and nested comments, and no directives.
    Rust,
}

/// The class of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An identifier or a keyword.
    Name,
    /// A number, a string, a character or a header's name.
    Literal,
    /// One byte of punctuation.
    Mark,
}

/// A name, literal or mark, with its place in the text.
#[derive(Clone, Copy, Debug)]
pub struct Token<'a> {
    /// Its class.
    pub kind: Kind,
    /// Empty if the token is not UTF-8.
    pub text: &'a str,
    /// The position of the first byte.
    pub start: Position,
    /// The position after the last byte.
    pub end: Position,
    /// The first of the lines that backslashes, comments or literals join with the token's own.
    pub logical_line: u32,
    /// The first line of the preprocessor directive that the token is part of.
    pub directive: Option<u32>,
}

/// The tokens of `text`, in their order.
pub fn tokens(text: &[u8], syntax: Syntax) -> Vec<Token<'_>> {
    let mut all = Vec::new();
    let mut rest = text.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(text);
    let mut start = (1, 1);
    let mut logical_line = 1;
    let mut directive = None;
    while let Some(&first) = rest.first() {
        match first {
            b'\n' => (logical_line, directive) = (start.0 + 1, None),
            b'#' if syntax == Syntax::C => directive = directive.or(Some(start.0)),
            _ => {}
        }
        let (kind, length) = match all[..] {
            [.., Token { text: "#", .. }, Token { text: "include" | "include_next", .. }] if first == b'<' => {
                (Some(Kind::Literal), quoted(rest, b'>', syntax))
            }
            _ => next(rest, syntax),
        };
        let (bytes, after) = rest.split_at(length.min(rest.len()));
        let end = bytes.iter().copied().fold(start, advance);
        if let Some(kind) = kind {
            let text = str::from_utf8(bytes).unwrap_or_default();
            all.push(Token { kind, text, start, end, logical_line, directive });
        }
        rest = after;
        start = end;
    }
    all
}

fn advance((line, column): Position, byte: u8) -> Position {
    if byte == b'\n' { (line + 1, 1) } else { (line, column + 1) }
}

/// The kind and length of what `text` starts with. Space and comments have no kind.
fn next(text: &[u8], syntax: Syntax) -> (Option<Kind>, usize) {
    match text {
        [b'\\', rest @ ..] => {
            // Compilers allow blanks between a backslash and the end of its line.
            let blanks = count(rest, |byte| matches!(byte, b' ' | b'\t' | b'\r'));
            if rest.get(blanks) == Some(&b'\n') { (None, blanks + 2) } else { (Some(Kind::Mark), 1) }
        }
        [b'/', b'/', ..] => (None, line_comment(text, syntax)),
        [b'/', b'*', ..] => (None, block_comment(text, syntax)),
        [b'\'', rest @ ..] if syntax == Syntax::Rust && is_lifetime(rest) => (Some(Kind::Mark), 1),
        [b'"' | b'\'', ..] => (Some(Kind::Literal), quoted(text, text[0], syntax)),
        [b'0'..=b'9', ..] => (Some(Kind::Literal), count(text, |byte| is_of_name(byte) || byte == b'\'')),
        [first, ..] if first.is_ascii_whitespace() => (None, 1),
        [first, ..] if is_of_name(*first) => {
            let (name, rest) = text.split_at(count(text, is_of_name));
            match raw_string(name, rest, syntax) {
                Some(length) => (Some(Kind::Literal), name.len() + length),
                None => (Some(Kind::Name), name.len()),
            }
        }
        _ => (Some(Kind::Mark), 1),
    }
}

fn is_of_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

fn count(text: &[u8], accepts: impl Fn(u8) -> bool) -> usize {
    text.iter().take_while(|&&byte| accepts(byte)).count()
}

fn is_lifetime(after_quote: &[u8]) -> bool {
    let length = count(after_quote, is_of_name);
    length > 0 && after_quote.get(length) != Some(&b'\'')
}

fn line_comment(text: &[u8], syntax: Syntax) -> usize {
    let is_continued = |line: &[u8]| syntax == Syntax::C && matches!(line, [.., b'\\'] | [.., b'\\', b'\r']);
    (0..text.len()).find(|&at| text[at] == b'\n' && !is_continued(&text[..at])).unwrap_or(text.len())
}

fn block_comment(text: &[u8], syntax: Syntax) -> usize {
    let mut depth = 1;
    let mut at = 2;
    while depth > 0 && at < text.len() {
        let change = match text[at..] {
            [b'*', b'/', ..] => -1,
            [b'/', b'*', ..] if syntax == Syntax::Rust => 1,
            _ => 0,
        };
        depth += change;
        at += if change == 0 { 1 } else { 2 };
    }
    at
}

/// In C a literal ends with its line at the latest, because `#error` and `#if 0` may contain a lone quote.
fn quoted(text: &[u8], closing: u8, syntax: Syntax) -> usize {
    let mut at = 1;
    while at < text.len() {
        match text[at..] {
            [b'\\', b'\r', b'\n', ..] => at += 3,
            [b'\\', ..] => at += 2,
            [b'\n', ..] if syntax == Syntax::C => break,
            [byte, ..] if byte == closing => return at + 1,
            _ => at += 1,
        }
    }
    at
}

/// The length of the raw string in `text`, if `prefix` introduces one. If it never ends, `R` is a macro of ISO C.
fn raw_string(prefix: &[u8], text: &[u8], syntax: Syntax) -> Option<usize> {
    const DELIMITER_BYTES_MAX: usize = 255;
    let head = &text[..text.len().min(DELIMITER_BYTES_MAX + 1)];
    let closing = match (syntax, prefix) {
        (Syntax::C, b"R" | b"LR" | b"uR" | b"UR" | b"u8R") => {
            let inside = head.strip_prefix(b"\"")?;
            [b")", &inside[..inside.iter().position(|&byte| byte == b'(')?], b"\""].concat()
        }
        (Syntax::Rust, b"r" | b"br" | b"cr") => {
            let (hashes, rest) = head.split_at(count(head, |byte| byte == b'#'));
            rest.starts_with(b"\"").then(|| [b"\"", hashes].concat())?
        }
        _ => return None,
    };
    // The opening is as long as the closing.
    let inside = text[closing.len()..].windows(closing.len()).position(|window| window == closing)?;
    Some(inside + 2 * closing.len())
}

/// The words in text that is not split into tokens, such as the string of a `_Pragma`.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}

/// Whether one of `words` is a part of an identifier, in any letter case: `AtomicLoad` and `rte_atomic64_read` have the
/// word `atomic`, but `nonatomic` does not.
pub(super) fn has_word(name: &str, words: &[&str]) -> bool {
    let continues = |one: &u8, next: &u8| {
        one.is_ascii_alphabetic() && next.is_ascii_lowercase() || one.is_ascii_uppercase() && next.is_ascii_uppercase()
    };
    name.as_bytes().chunk_by(continues).any(|part| words.iter().any(|word| part.eq_ignore_ascii_case(word.as_bytes())))
}

/// Splits tokens into single directives and the stretches of code between them.
pub(super) fn sections<'t, 'a>(tokens: &'t [Token<'a>]) -> impl Iterator<Item = &'t [Token<'a>]> {
    tokens.chunk_by(|one, next| one.directive == next.directive)
}

/// The tokens after `words`, if `tokens` start with those.
pub(super) fn after<'t, 'a>(tokens: &'t [Token<'a>], words: &[&str]) -> Option<&'t [Token<'a>]> {
    let (start, rest) = tokens.split_at_checked(words.len())?;
    start.iter().map(|token| &token.text).eq(words).then_some(rest)
}
