//! Finds the items of a trace: in its manifest, its snapshots, and the log of one replay.

use crate::files::{Extent, Files, IN_MANIFEST};
use crate::forms::{self, split_variable};
use crate::items::{INPUT, Items};
use crate::records::Log;
use crate::snapshots::Parts;
use crate::sources::Sources;
use relive_trace::call_log::Kind;
use relive_trace::manifest::Manifest;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::ffi::OsStrExt;

fn add_assignment(items: &mut Items, text: &[u8]) {
    if let Some((name, value)) = split_variable(text) {
        items.add_variable(name, value);
    }
}

/// Adds the first process's variables, and the credentials in its arguments.
pub(crate) fn of_manifest(items: &mut Items, manifest: &Manifest) {
    let arguments: Vec<&[u8]> = manifest.command.iter().map(|word| word.0.as_bytes()).collect();
    let mut offset: u64 = arguments.iter().map(|word| word.len() as u64 + 1).sum();
    // Blanking a part of a path would make the replay need each variable that has that part as its value.
    let paths = manifest.environment.iter().map(|(_, value)| value).filter(|value| forms::is_path(value.0.as_bytes()));
    paths.for_each(|path| items.add_public(path.as_path()));
    for (name, value) in &manifest.environment {
        let place = Extent { file: IN_MANIFEST, offset: offset + name.0.len() as u64 + 1, bytes: value.0.len() as u64 };
        if let Some(item) = items.add_variable(name.0.as_bytes(), value.0.as_bytes()) {
            items.all[item].places.push(place);
        }
        offset = place.offset + place.bytes + 1;
    }
    items.add_arguments(&arguments);
}

/// Adds the same for the programs that were executed.
pub(crate) fn of_programs(items: &mut Items, log: &Log) {
    let mut arguments: BTreeMap<u64, Vec<&[u8]>> = BTreeMap::new();
    for (_, entry, bytes) in log.entries() {
        match entry.kind {
            Kind::Argument => arguments.entry(entry.pid).or_default().push(bytes),
            Kind::Variable => add_assignment(items, bytes),
            _ => {}
        }
    }
    for words in arguments.values() {
        items.add_arguments(words);
    }
}

/// Adds the same for a process that begins at a snapshot, and the tokens in its memory.
pub(crate) fn of_snapshot(items: &mut Items, files: &Files, snapshot: &Parts) -> io::Result<()> {
    snapshot.variables(files)?.iter().for_each(|text| add_assignment(items, text));
    items.add_arguments(&snapshot.arguments.split(|&byte| byte == 0).collect::<Vec<_>>());
    files.each_window(&snapshot.pages, |window| {
        forms::tokens(&window.bytes).for_each(|text| _ = items.add_credential(text, INPUT, false));
    })
}

/// Adds the private files, and the credentials in all that was read.
pub(crate) fn of_inputs(items: &mut Items, files: &Files, sources: &Sources) -> io::Result<()> {
    /// How much of a private file is looked for in reports.
    const START_BYTES: u64 = 16 << 10;
    let mut private: BTreeMap<usize, Option<usize>> = BTreeMap::new();
    for (number, source) in sources.all.iter().enumerate().filter(|(_, source)| !source.reads.is_empty()) {
        let origin = sources.private_origin(number);
        let named = &sources.all[origin.unwrap_or(number)];
        let name = match (&named.path, named.inherited) {
            (Some(path), _) => path.to_string_lossy().into_owned(),
            (None, Some(descriptor)) if origin.is_some() => format!("/dev/fd/{descriptor}"),
            _ => INPUT.to_owned(),
        };
        if let Some(origin) = origin {
            if private.get(&origin).is_none_or(Option::is_none) {
                let mut start = Vec::new();
                for extent in source.reads.values().flatten() {
                    start.extend(files.read(extent.part(0..START_BYTES - start.len() as u64))?);
                }
                private.insert(origin, items.add_file(&name, &start));
            }
            if let Some(item) = private[&origin] {
                items.all[item].places.extend(source.reads.values().flatten());
            }
        }
        let is_program = named.path.as_deref().is_some_and(forms::is_program_file);
        let given = named.path.as_deref().filter(|_| !named.is_own);
        let has_settings = given.is_some_and(forms::is_settings_file);
        let is_suspect = origin.is_some() || has_settings || given.is_some_and(forms::is_credential_file);
        for text in source.reads.values() {
            files.each_window(text, |window| {
                let bytes = &window.bytes[..];
                // In binary data, such as compiled code, a name is followed by anything.
                let has_names = is_suspect && !bytes.contains(&0);
                let mut found =
                    if has_names { forms::credentials(bytes, is_program) } else { forms::tokens(bytes).collect() };
                if has_settings {
                    found.extend(forms::in_settings(bytes));
                }
                for text in found {
                    // A short password is not searched for in files, so this place may be its only one.
                    if let Some((item, range)) =
                        items.add_credential(text, &name, false).zip(bytes.subslice_range(text))
                    {
                        items.all[item].places.extend(window.places(range.into()));
                    }
                }
            })?;
        }
    }
    Ok(())
}
