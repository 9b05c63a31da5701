//! Retired words. The project once had private words for common things, and a newcomer could not search for them.
//!
//! Only words without an ordinary use in this code are listed. They are found in prose and as parts of identifiers.

use super::{Finding, Findings};

/// The forms of each retired word, and what to write instead.
const RETIRED: &[(&[&str], &str)] = &[
    (&["lapse", "lapses"], "timed wait"),
    (&["lull", "lulls"], "quiescent phase"),
    (&["worn"], "saturated"),
    (&["stranger", "strangers"], "foreign thread"),
    (&["lesson", "lessons"], "ordered accesses"),
    (&["heir", "heirs"], "fork child"),
    (&["stand point", "stand points"], "execution point, or snapshot"),
    (&["in vain"], "stuck spin, or livelock"),
    (&["strike", "strikes", "struck"], "is delivered, or interrupts"),
    (&["put off", "puts off"], "deferred"),
    (&["whoever"], "the name of the subject"),
    (&["apart because"], "what the file does"),
];

/// The file of this list.
const EXEMPT: &str = "xtask/src/tidy/words.rs";

/// Checks the file `name` (from the repository root), whose content is `text`.
pub(super) fn check(name: &str, text: &str, findings: &mut Findings) {
    if name == EXEMPT {
        return;
    }
    for (index, line) in text.lines().enumerate() {
        let words = words_of(line);
        for (forms, instead) in RETIRED {
            if let Some(form) = forms.iter().find(|form| contains_phrase(&words, form)) {
                let what = format!("\"{form}\" is a retired word: write {instead}");
                findings.errors.push(Finding::new(format!("{name}:{}", index + 1), what));
            }
        }
    }
}

fn contains_phrase(words: &str, phrase: &str) -> bool {
    words.match_indices(phrase).any(|(at, _)| words[..at].ends_with(' ') && words[at + phrase.len()..].starts_with(' '))
}

/// The words of `line` in lower case, each between spaces. `snake_case` and `CamelCase` are split.
fn words_of(line: &str) -> String {
    let mut words = String::from(" ");
    let mut previous = ' ';
    for character in line.chars() {
        if character.is_ascii_uppercase() && previous.is_ascii_lowercase() {
            words.push(' ');
        }
        words.push(if character.is_ascii_alphabetic() { character.to_ascii_lowercase() } else { ' ' });
        previous = character;
    }
    words + " "
}

#[cfg(test)]
mod tests {
    use super::{Findings, check};

    fn errors(text: &str) -> usize {
        let mut findings = Findings::default();
        check("a.rs", text, &mut findings);
        findings.errors.len()
    }

    #[test]
    fn a_retired_word_is_found_in_prose_and_in_names() {
        for text in ["// Lapses end.", "fn spins_in_vain()", "struct ForkHeir;", "const LULL_MS: u32", "a stand point"]
        {
            assert_eq!(errors(text), 1, "{text}");
        }
    }

    #[test]
    fn a_longer_word_is_not_a_retired_one() {
        assert_eq!(errors("their elapsed time collapses at the output offset"), 0);
    }
}
