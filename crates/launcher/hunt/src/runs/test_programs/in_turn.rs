//! Builds the shell command that runs several test programs one after the other, each in its own environment.
//!
//! A shell drops a variable whose name it cannot use, such as `app.mode`, and sets some by itself. So `env` sets those
//! again, and also the variables that differ between the programs. Their values reach the shell in *carriers*, which are
//! variables with plain names: `relive ls` shows a command line, and `--redact-env` does not cover it.

use super::Invocation;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

/// A shell exports these even if it has not inherited them.
const ADDED_BY_SHELLS: [&str; 4] = ["PWD", "OLDPWD", "SHLVL", "_"];
/// dash or bash changes these, or acts on them.
const USED_BY_SHELLS: [&str; 12] =
    ["IFS", "OPTIND", "OPTERR", "PS1", "PS2", "PS4", "PPID", "LINENO", "RANDOM", "CDPATH", "SHELLOPTS", "BASHOPTS"];

/// The shell command.
#[derive(Debug)]
pub(super) struct InTurn {
    pub(super) invocation: Invocation,
    /// The name of each carrier, and of the variable whose value it has.
    pub(super) carriers: Vec<(String, OsString)>,
}

/// Whether a shell passes a variable of this name on as it is.
fn passes_through(name: &OsStr) -> bool {
    let Some(name) = name.to_str() else { return false };
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    is_plain && !ADDED_BY_SHELLS.contains(&name) && !USED_BY_SHELLS.contains(&name)
}

/// `None` if `env` cannot start one of the programs.
pub(super) fn in_turn(invocations: &[Invocation]) -> Option<InTurn> {
    let first = invocations.first()?;
    // `env` would take such a program for a variable.
    if invocations.iter().any(|it| it.words[0].as_bytes().contains(&b'=')) {
        return None;
    }
    let mut variables = first.variables.clone();
    variables.retain(|name, value| {
        passes_through(name) && invocations.iter().all(|it| it.variables.get(name) == Some(value))
    });
    let mut carried: BTreeSet<(&OsString, &OsString)> = invocations.iter().flat_map(|it| &it.variables).collect();
    carried.retain(|(name, _)| !variables.contains_key(*name));

    // The script puts the carriers' values before its arguments. It names each word by position, so none needs quotes.
    let mut arguments: Vec<OsString> = Vec::new();
    let mut refer_to = |word: &OsStr| {
        arguments.push(word.to_owned());
        format!("${{{}}}", carried.len() + arguments.len())
    };
    let (mut carriers, mut settings) = (Vec::new(), BTreeMap::new());
    for (index, &(name, value)) in carried.iter().enumerate() {
        let carrier = format!("RELIVE_VALUE_{index}");
        settings.insert((name, value), format!("\"{}=${{{}}}\"", refer_to(name), index + 1));
        variables.insert(carrier.clone().into(), value.clone());
        carriers.push((carrier, name.clone()));
    }
    let names: Vec<&str> = carriers.iter().map(|(carrier, _)| carrier.as_str()).collect();
    let mut script = Vec::new();
    if !names.is_empty() {
        script.push(format!("set -- \"${}\" \"$@\" && unset {}", names.join("\" \"$"), names.join(" ")));
    }
    for invocation in invocations {
        let folder = refer_to(invocation.folder.as_os_str());
        let mut words = vec![format!("cd \"{folder}\" && env -u {} --", ADDED_BY_SHELLS.join(" -u "))];
        words.extend(invocation.variables.iter().filter_map(|variable| settings.get(&variable).cloned()));
        words.extend(invocation.words.iter().map(|word| format!("\"{}\"", refer_to(word))));
        script.push(words.join(" "));
    }
    let words =
        ["/bin/sh", "-c", &script.join(" && "), "sh"].map(OsString::from).into_iter().chain(arguments).collect();
    Some(InTurn { invocation: Invocation { folder: first.folder.clone(), variables, words }, carriers })
}

#[cfg(test)]
mod tests {
    use super::{Invocation, in_turn};
    use std::process::Command;

    #[test]
    fn each_program_has_exactly_its_variables_and_no_value_is_an_argument() {
        let common = [("PATH", "/usr/bin:/bin"), ("app.mode", "a b"), ("-x", "$(false)"), ("IFS", ":"), ("E", "")];
        let invocation = |folder: &str, own: &[(&str, &str)]| Invocation {
            folder: folder.into(),
            variables: common.iter().chain(own).map(|&(name, value)| (name.into(), value.into())).collect(),
            words: vec!["/usr/bin/env".into()],
        };
        let all = [invocation("/", &[("TOKEN", "one"), ("PWD", "/.")]), invocation("/usr", &[("TOKEN", "two")])];
        let shell = in_turn(&all).unwrap().invocation;
        assert!(!shell.words.iter().any(|word| word.to_str().unwrap().contains("two")));
        let output = Command::new(&shell.words[0]).args(&shell.words[1..]).env_clear().envs(&shell.variables).output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        let mut lines: Vec<&str> = output.lines().collect();
        for invocation in &all {
            let mut seen: Vec<&str> = lines.drain(..invocation.variables.len()).collect();
            seen.sort_unstable();
            let given =
                invocation.variables.iter().map(|(name, value)| format!("{}={}", name.display(), value.display()));
            assert_eq!(seen, given.collect::<Vec<_>>());
        }
        assert_eq!(lines, [""; 0]);
    }
}
