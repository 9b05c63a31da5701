//! Writes words so that a shell reads them back unchanged. The text has no control characters.

use relive_debuginfo::printable::is_unprintable;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt;

/// The words that are syntax at the start of a command, and that have no other reason for quotes.
const RESERVED: [&str; 17] = [
    "case", "coproc", "do", "done", "elif", "else", "esac", "fi", "for", "function", "if", "in", "select", "then",
    "time", "until", "while",
];

/// Formats a command as one line.
pub fn command<'a>(words: impl IntoIterator<Item = &'a OsStr>) -> String {
    let is_assignment = |text: &str| text.split_once('=').is_some_and(|(name, _)| !name.contains(['/', '-', '.']));
    let is_syntax = |text: &str| RESERVED.contains(&text) || is_assignment(text) || text.starts_with('^');
    let mut words = words.into_iter();
    let program = words.next().map(|name| if name.to_str().is_some_and(is_syntax) { quoted(name) } else { word(name) });
    program.into_iter().chain(words.map(word)).collect::<Vec<_>>().join(" ")
}

/// Formats one argument.
pub fn word(word: &OsStr) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "%+,-./:=@_^".contains(letter);
    match word.to_str() {
        // zsh replaces `=ls` by the path of that program.
        Some(text) if !text.is_empty() && text.chars().all(is_plain) && !text.starts_with('=') => text.to_owned(),
        _ => quoted(word),
    }
}

fn quoted(word: &OsStr) -> String {
    match word.to_str() {
        Some(text) if !text.contains(is_unprintable) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => with_escapes(word.as_bytes()),
    }
}

/// The form `$'…'`. An octal escape ends after three digits in every shell, and does not depend on the locale.
fn with_escapes(bytes: &[u8]) -> String {
    let octal = |text: &mut String, bytes: &[u8]| bytes.iter().for_each(|byte| _ = write!(text, "\\{byte:03o}"));
    let mut text = "$'".to_owned();
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '\n' => text += r"\n",
                '\t' => text += r"\t",
                '\r' => text += r"\r",
                '\\' | '\'' => text.extend(['\\', letter]),
                _ if is_unprintable(letter) => octal(&mut text, letter.encode_utf8(&mut [0; 4]).as_bytes()),
                _ => text.push(letter),
            }
        }
        octal(&mut text, chunk.invalid());
    }
    text + "'"
}

#[cfg(test)]
mod tests {
    use super::command;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    #[test]
    fn words_are_quoted_only_where_a_shell_needs_it() {
        let line = |words: &[&str]| command(words.iter().map(OsStr::new));
        let words = ["a.out", "-n=3", "", "two words", "it's", "é\u{7}\n"];
        assert_eq!(line(&words), r"a.out -n=3 '' 'two words' 'it'\''s' $'é\007\n'");
        assert_eq!(line(&["time", "time"]), "'time' time");
        assert_eq!(line(&["a=b", "a=b"]), "'a=b' a=b");
    }

    #[test]
    fn bash_reads_every_byte_back() {
        let bytes = (1..=u8::MAX).flat_map(|byte| [vec![byte], vec![byte, b'7', b'\n', b'a']]);
        let words: Vec<_> = bytes.chain(["café\n\u{9b}'\\\"!".into(), "~ {a,b} $x".into()]).collect();
        let printf = ["printf", r"%s\0"].map(OsStr::new);
        let line = command(printf.into_iter().chain(words.iter().map(|word| OsStr::from_bytes(word))));
        assert!(!line.contains(char::is_control), "{line:?}");
        let printed = std::process::Command::new("bash").args(["-c", &line]).output().unwrap().stdout;
        assert_eq!(printed, [words.join(&0), vec![0]].concat());
    }
}
