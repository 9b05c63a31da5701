//! Parses the name of a value: a variable with members, subscripts and stars, as C, Rust, Go and Fortran write them.

use crate::names::lookup::LookupError;

/// Subscripts nest at most this deep.
const NESTING_MAX: usize = 8;

/// A variable, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    /// The whole text.
    pub text: String,
    /// The variable's name.
    pub name: String,
    /// Each with the offset in `text` at which it begins.
    pub(super) selectors: Vec<(usize, Selector)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Selector {
    Member(String),
    /// In brackets a subscript counts from 0. In parentheses it counts from the array's lower bound, as in Fortran.
    Element {
        subscript: Subscript,
        is_from_zero: bool,
    },
    Target,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subscript {
    Number(i64),
    Value(Path),
}

/// The offset of the first of `wanted` in `text` that is outside all brackets and parentheses.
fn find_outside(text: &str, wanted: char) -> Option<usize> {
    let mut depth = 0usize;
    for (offset, letter) in text.char_indices() {
        match letter {
            _ if letter == wanted && depth == 0 => return Some(offset),
            '[' | '(' => depth += 1,
            ']' | ')' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}

/// Splits `text` at the commas that are in no subscript.
pub fn split_list(mut text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    while let Some(offset) = find_outside(text, ',') {
        parts.push(&text[..offset]);
        text = &text[offset + 1..];
    }
    parts.push(text);
    parts
}

/// The name at the start of `text`, and the rest. A name may have the scopes of C++, Rust and Go, with template arguments.
fn name(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.split_at(text.find(['.', '[', ']', '(', ')', '-', '%', '+', '=']).unwrap_or(text.len()));
    let is_one_word = !name.contains([' ', '*']) || name.contains("::");
    (!name.is_empty() && is_one_word).then_some((name, rest))
}

impl Path {
    /// Parses `text`.
    ///
    /// # Errors
    /// [`LookupError::NoPart`] with the rest that makes no sense.
    pub fn parse(text: &str) -> Result<Self, LookupError> {
        Self::nested(text.trim(), NESTING_MAX).map_err(|rest| LookupError::NoPart(rest.to_owned()))
    }

    fn nested(text: &str, nesting: usize) -> Result<Self, &str> {
        let bare = text.trim_start_matches('*');
        let (variable, mut rest) = name(bare).ok_or(text)?;
        let mut selectors = Vec::new();
        while !rest.is_empty() {
            let offset = text.len() - rest.len();
            if let Some(after) = rest.strip_prefix(['.', '%']).or(rest.strip_prefix("->")) {
                let (member, after) = name(after).ok_or(rest)?;
                selectors.push((offset, Selector::Member(member.to_owned())));
                rest = after;
                continue;
            }
            let inside = rest.strip_prefix(['[', '(']).ok_or(rest)?;
            let is_from_zero = rest.starts_with('[');
            let end = find_outside(inside, if is_from_zero { ']' } else { ')' }).ok_or(rest)?;
            for part in split_list(&inside[..end]).into_iter().map(str::trim) {
                let subscript = match part.parse() {
                    Ok(number) => Subscript::Number(number),
                    Err(_) => Subscript::Value(Self::nested(part, nesting.checked_sub(1).ok_or(rest)?).or(Err(rest))?),
                };
                selectors.push((offset, Selector::Element { subscript, is_from_zero }));
            }
            rest = &inside[end + 1..];
        }
        selectors.extend(std::iter::repeat_n((0, Selector::Target), text.len() - bare.len()));
        Ok(Self { text: text.to_owned(), name: variable.to_owned(), selectors })
    }

    /// The whole variable `name`.
    pub(in crate::names) fn of_variable(name: &str) -> Self {
        Self { text: name.to_owned(), name: name.to_owned(), selectors: Vec::new() }
    }

    /// The same value as a member of `this`.
    pub(super) fn in_this(&self) -> Self {
        let mut selectors = vec![(0, Selector::Member(self.name.clone()))];
        selectors.extend_from_slice(&self.selectors);
        Self { text: self.text.clone(), name: "this".to_owned(), selectors }
    }

    /// The same text, with the first member taken as a part of the name. A variable of Go begins with its package.
    pub(super) fn with_package(&self) -> Option<Self> {
        let [(_, Selector::Member(member)), rest @ ..] = &self.selectors[..] else { return None };
        Some(Self { text: self.text.clone(), name: format!("{}.{member}", self.name), selectors: rest.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use super::{LookupError, Path, split_list};
    use proptest::prelude::*;

    #[test]
    fn a_list_is_not_split_inside_a_subscript() {
        assert_eq!(split_list("a(i,j),b[c[1]],d"), ["a(i,j)", "b[c[1]]", "d"]);
    }

    #[test]
    fn an_error_names_the_rest_that_makes_no_sense() {
        for (text, rest) in [("a+1", "+1"), ("a[1", "[1"), ("a.b.", "."), ("a[]", "[]"), ("a b", "a b"), ("*", "*")] {
            assert_eq!(Path::parse(text), Err(LookupError::NoPart(rest.to_owned())), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn any_text_gives_a_path_or_a_part_of_itself(text in r"(a|é|1|\.|->|%|\[|\]|\(|\)|\*|,| |\[a\]){0,12}") {
            match Path::parse(&text) {
                Ok(path) => prop_assert!(path.selectors.iter().all(|(offset, _)| path.text.is_char_boundary(*offset))),
                Err(error) => prop_assert!(matches!(error, LookupError::NoPart(rest) if text.contains(&rest))),
            }
        }
    }
}
