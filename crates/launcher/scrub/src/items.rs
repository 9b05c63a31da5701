//! The items that a pack may blank or keep: the values of variables, private files, and credentials.

use crate::files::Extent;
use crate::forms::{self, LONG_BYTES, is_common, is_path, is_switch};
use crate::patterns::{Patterns, Scope, is_blank};
use relive_processes::launch::ENV_PRELOAD;
use relive_processes::redact::Pattern;
use relive_trace::control::{ENV_CONTROL, ENV_LINK, ENV_TRANSLATE};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;

/// The name of the credentials in the arguments of any program.
const ARGUMENTS: &str = "arguments";
/// The name of the credentials in pipes, sockets and memory.
pub(crate) const INPUT: &str = "input";

/// How secret an item is. The replay gets an item of a lower class rather than one of a higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// The value of a variable.
    Variable,
    /// The contents of a file that only its owner may read.
    File,
    /// What looks like a credential. Only the user may have it kept.
    Credential,
}

/// One item.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) class: Class,
    /// The variables and files in which it was found, each with whether it is all of that.
    pub(crate) names: Vec<(String, bool)>,
    /// The bytes of a credential.
    pub(crate) text: Vec<u8>,
    /// Where the trace has it.
    pub(crate) places: Vec<Extent>,
    /// A path, a switch, a locale or the text of a program: it is kept unproved if the replay needs anything.
    pub(crate) is_harmless: bool,
    /// The program has the variable's name, and so may look it up.
    pub(crate) is_mentioned: bool,
}

impl Item {
    /// What `--keep` takes.
    pub(crate) fn name(&self) -> &str {
        &self.names[0].0
    }

    /// The item in a message.
    pub(crate) fn label(&self) -> String {
        let (name, is_whole) = self.names.iter().find(|(_, is_whole)| *is_whole).unwrap_or(&self.names[0]);
        match name.as_str() {
            _ if *is_whole => name.clone(),
            ARGUMENTS | INPUT => format!("a credential in the {name}"),
            _ => format!("a credential in {name}"),
        }
    }

    /// Whether the user has released it. A file may be named by any end of its path.
    pub(crate) fn is_released(&self, keep: &[Pattern]) -> bool {
        self.names.iter().any(|(name, _)| {
            let ends = name.match_indices('/').map(|(at, _)| &name[at + 1..]);
            ends.chain([name.as_str()]).any(|end| keep.iter().any(|pattern| pattern.matches(OsStr::new(end))))
        })
    }
}

/// Makes one item of many private files that have the same name, or the same folder and extension. Those are a cache, or a
/// project that was checked out with the umask 077, and a proof for each would take hundreds of replays.
pub(crate) fn join_similar_files(mut items: Vec<Item>) -> Vec<Item> {
    const FILES_MIN: usize = 8;
    let by_name = |path: &Path| path.file_name().map(|name| format!("named {}", name.display()));
    let by_folder = |path: &Path| {
        let extension = path.extension().map_or_default(|extension| format!(".{}", extension.display()));
        path.parent().map(|folder| format!("like {}/*{extension}", folder.display()))
    };
    for what_is_shared in [by_name, by_folder] {
        let mut groups: BTreeMap<Option<String>, Vec<Item>> = BTreeMap::new();
        for item in std::mem::take(&mut items) {
            let may_join = item.class == Class::File && !item.is_harmless;
            groups.entry(what_is_shared(Path::new(item.name())).filter(|_| may_join)).or_default().push(item);
        }
        for (shared, mut group) in groups {
            if let Some(shared) = shared.filter(|_| group.len() >= FILES_MIN) {
                let names = vec![(format!("{} files {shared}", group.len()), true)];
                let places = group.iter().flat_map(|item| &item.places).copied().collect();
                group = vec![Item { names, places, ..group.swap_remove(0) }];
            }
            items.append(&mut group);
        }
    }
    items
}

/// The items that have been found so far, and the patterns of their copies.
#[derive(Debug, Default)]
pub(crate) struct Items {
    pub(crate) all: Vec<Item>,
    pub(crate) patterns: Patterns,
    /// The paths that the pack is likely to show.
    public: String,
    variables: BTreeMap<(Vec<u8>, Vec<u8>), Option<usize>>,
    credentials: BTreeMap<Vec<u8>, usize>,
}

/// Cargo writes a package's name with hyphens, and its programs with underscores.
fn without_hyphens(text: &[u8]) -> String {
    String::from_utf8_lossy(text).replace('-', "_")
}

/// Whether the variable selects a locale, a time zone or a terminal, as environ(7) describes.
fn is_standard(name: &[u8]) -> bool {
    matches!(name, b"LANG" | b"LANGUAGE" | b"TZ" | b"TERM") || name.starts_with(b"LC_")
}

impl Items {
    /// Says that a word in `path` is no secret. Such paths must be added first.
    pub(crate) fn add_public(&mut self, path: &Path) {
        self.public += &without_hyphens(path.as_os_str().as_encoded_bytes());
        self.public.push('\0');
    }

    fn is_public(&self, text: &[u8]) -> bool {
        self.public.contains(&without_hyphens(text))
    }

    fn add(&mut self, class: Class, name: &str, is_whole: bool) -> usize {
        let names = vec![(name.to_owned(), is_whole)];
        self.all.push(Item {
            class,
            names,
            text: Vec::new(),
            places: Vec::new(),
            is_harmless: false,
            is_mentioned: false,
        });
        self.all.len() - 1
    }

    /// Adds a credential that is all or a part of the variable or file `name`.
    pub(crate) fn add_credential(&mut self, text: &[u8], name: &str, is_whole: bool) -> Option<usize> {
        if is_blank(text) {
            return None;
        }
        if let Some(&known) = self.credentials.get(text) {
            let (names, name) = (&mut self.all[known].names, (name.to_owned(), is_whole));
            names.extend((!names.contains(&name)).then_some(name));
            return Some(known);
        }
        let item = self.add(Class::Credential, name, is_whole);
        self.all[item].text = text.to_vec();
        self.credentials.insert(text.to_vec(), item);
        // The password `test` must not blank the program `./test`.
        if !is_common(text) || !self.is_public(text) {
            self.patterns.add_credential(item, text);
        }
        Some(item)
    }

    /// Adds the credentials in a command.
    pub(crate) fn add_arguments(&mut self, arguments: &[&[u8]]) {
        for text in forms::in_arguments(arguments) {
            self.add_credential(text, ARGUMENTS, false);
        }
    }

    /// Adds a variable of any process. Returns the item of its whole value.
    pub(crate) fn add_variable(&mut self, name: &[u8], value: &[u8]) -> Option<usize> {
        let key = (name.to_vec(), value.to_vec());
        let is_own = [ENV_CONTROL, ENV_LINK, ENV_TRANSLATE].iter().any(|own| own.as_bytes() == name);
        if let Some(known) = self.variables.get(&key).copied().or((is_own || is_blank(value)).then_some(None)) {
            return known;
        }
        let shown = String::from_utf8_lossy(name);
        let item = if forms::is_credential(name, value) || forms::tokens(value).any(|token| token == value) {
            self.add_credential(value, &shown, true)?
        } else {
            self.add_setting(name, value)
        };
        for text in forms::credentials(value, false) {
            self.add_credential(text, &shown, text == value);
        }
        // As it is on the stack, and in `/proc/PID/environ`. A replay has its own runtime in LD_PRELOAD.
        if name != ENV_PRELOAD.as_bytes() && name.len() + value.len() >= LONG_BYTES {
            self.patterns.add_within(item, Scope::Inputs, [&[name, b"="].concat(), b"\0"], value);
        } else if name != ENV_PRELOAD.as_bytes() {
            self.patterns.add_within(item, Scope::Memory, [&[b"\0", name, b"="].concat(), b"\0"], value);
        }
        self.variables.insert(key, Some(item));
        Some(item)
    }

    fn add_setting(&mut self, name: &[u8], value: &[u8]) -> usize {
        let item = self.add(Class::Variable, &String::from_utf8_lossy(name), true);
        let is_harmless = is_switch(value) || is_path(value) || is_standard(name);
        self.all[item].is_harmless = is_harmless;
        if is_harmless || value.len() < LONG_BYTES || self.is_public(value) {
            return item;
        }
        // As a script sets it.
        for quote in [&b""[..], b"'", b"\""] {
            self.patterns.add_within(item, Scope::Inputs, [&[name, b"=", quote].concat(), quote], value);
        }
        // A number may be the seed in a report.
        if !value.iter().all(u8::is_ascii_digit) {
            let is_distinctive = value.len() >= 2 * LONG_BYTES && value.iter().any(u8::is_ascii_digit);
            self.patterns.add_text(item, if is_distinctive { Scope::Inputs } else { Scope::Command }, value);
        }
        item
    }

    /// Adds a private file, of which `start` is the first part that was read.
    pub(crate) fn add_file(&mut self, name: &str, start: &[u8]) -> Option<usize> {
        if is_blank(start) {
            return None;
        }
        let is_program = forms::is_program_file(Path::new(name)) || start.starts_with(b"#!");
        let class = if forms::is_private_credential(Path::new(name)) { Class::Credential } else { Class::File };
        let item = self.add(class, name, true);
        (self.all[item].is_harmless, self.all[item].is_mentioned) = (is_program && class == Class::File, is_program);
        if let (false, Ok(text)) =
            (is_program, str::from_utf8(&start[..start.iter().rposition(u8::is_ascii).map_or(0, |at| at + 1)]))
        {
            let words = text.split(|letter: char| letter.is_whitespace() || "\"'=:,;".contains(letter));
            for part in text.lines().map(str::trim).chain(words).map(str::as_bytes) {
                let is_whole = part.len() >= LONG_BYTES && part.len() == text.trim().len();
                if (is_whole || !is_common(part)) && !is_path(part) && !self.is_public(part) {
                    self.patterns.add_text(item, if is_whole { Scope::Command } else { Scope::Report }, part);
                }
            }
        }
        Some(item)
    }
}
