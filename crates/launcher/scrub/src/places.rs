//! Searches a whole trace for the copies of its items.

use crate::files::{Extent, Files, IN_MANIFEST};
use crate::forms::is_common;
use crate::items::{Class, Items};
use crate::patterns::Scope;
use crate::snapshots::Parts;
use crate::sources::Sources;
use aho_corasick::AhoCorasick;
use memmap2::Mmap;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// The parts of a trace that can be blanked.
#[derive(Debug)]
pub(crate) struct Texts<'a> {
    /// The parts of each data file, inputs file, and copy of a file that is no program.
    pub(crate) whole: Vec<Vec<Extent>>,
    pub(crate) sources: &'a Sources,
    pub(crate) snapshots: &'a [Parts],
    /// The registers at signals.
    pub(crate) registers: Vec<Extent>,
}

/// Adds to each item the places of its copies.
pub(crate) fn find(items: &mut Items, files: &Files, texts: &Texts<'_>) -> io::Result<()> {
    let Items { all, patterns, .. } = items;
    let mut search = |scope, texts: &mut dyn Iterator<Item = &[Extent]>| {
        let mut texts = texts.filter(|text| !text.is_empty()).peekable();
        let Some(matcher) = texts.peek().map(|_| patterns.matcher(scope)) else { return Ok(()) };
        texts.try_for_each(|text| matcher.search(files, text, |item, place| all[item].places.push(place)))
    };
    // A shell reads a pipe byte by byte, so the parts of a value may be far apart in a file.
    let (inherited, opened): (Vec<_>, _) = texts.sources.all.iter().partition(|source| source.inherited.is_some());
    let reads = opened.iter().flat_map(|source| source.reads.values()).filter(|text| text.len() > 1);
    search(Scope::Inputs, &mut texts.whole.iter().chain(reads).map(Vec::as_slice))?;
    let manifest = vec![Extent { file: IN_MANIFEST, offset: 0, bytes: files.of_manifest.len() as u64 }];
    let given = inherited.iter().flat_map(|source| source.reads.values());
    search(Scope::Command, &mut given.chain([&manifest]).map(Vec::as_slice))?;
    search(Scope::Memory, &mut texts.snapshots.iter().map(|snapshot| &snapshot.pages[..]))?;
    let descriptions = texts.snapshots.iter().map(|snapshot| std::slice::from_ref(&snapshot.description));
    search(Scope::Report, &mut descriptions.chain([&texts.registers[..]]))?;
    for item in all {
        item.places.sort_unstable();
        item.places.dedup();
    }
    Ok(())
}

/// Marks the variables whose names the program has in `texts` or in the `fixed` files, which cannot be blanked. Returns the
/// credentials that one of those files has, and that file.
pub(crate) fn in_programs<'a>(
    items: &mut Items,
    files: &Files,
    texts: &Texts<'_>,
    fixed: &'a [PathBuf],
) -> io::Result<BTreeMap<usize, &'a Path>> {
    let is_name = |number: usize| items.all[number].class == Class::Variable;
    let wanted = |number: usize| {
        let item = &items.all[number];
        // Each program has a name of one letter by chance.
        let text = if is_name(number) { item.name().as_bytes() } else { &item.text };
        (if is_name(number) { text.len() > 1 } else { !is_common(text) }).then_some((number, text))
    };
    let (numbers, patterns): (Vec<_>, Vec<_>) = (0..items.all.len()).filter_map(wanted).unzip();
    let automaton = AhoCorasick::new(patterns).map_err(io::Error::other)?;
    let (mut is_found, mut credentials) = (vec![false; numbers.len()], BTreeMap::new());
    for path in fixed {
        // SAFETY: the file is in a private folder, and no replay is running.
        let bytes = unsafe { Mmap::map(&File::open(path)?) }?;
        for pattern in automaton.find_overlapping_iter(&bytes[..]).map(|found| found.pattern()) {
            is_found[pattern] = true;
            if !is_name(numbers[pattern]) {
                credentials.entry(numbers[pattern]).or_insert(path.as_path());
            }
        }
    }
    let mut mark =
        |bytes: &[u8]| automaton.find_overlapping_iter(bytes).for_each(|found| is_found[found.pattern()] = true);
    mark(&files.of_manifest[..files.command_bytes]);
    // Any other source may be a copy of the whole environment.
    let is_file = |path: &Path| !path.starts_with("/proc");
    for source in texts.sources.all.iter().filter(|source| source.path.as_deref().is_some_and(is_file)) {
        source.reads.values().try_for_each(|text| files.each_window(text, |window| mark(&window.bytes)))?;
    }
    for (number, _) in numbers.into_iter().zip(is_found).filter(|&(_, is_found)| is_found) {
        items.all[number].is_mentioned = true;
    }
    Ok(credentials)
}
