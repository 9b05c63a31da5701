//! Finds the parts of a trace's snapshots: their memory, their arguments and their environment.

use crate::files::{Extent, Files};
use crate::forms::split_variable;
use relive_trace::manifest::SnapshotEntry;
use relive_trace::recording::{Recording, inputs_name};
use relive_trace::saved_process::{Item, Items};
use std::io;

/// One snapshot.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) entry: SnapshotEntry,
    /// Its process begins there. The other snapshots only let a debugger skip ahead.
    pub(crate) is_first: bool,
    pub(crate) description: Extent,
    pub(crate) pages: Vec<Extent>,
    /// The end of the main stack, from the auxiliary vector on.
    strings: Vec<Extent>,
    /// Each is ended by a zero.
    pub(crate) arguments: Vec<u8>,
}

impl Parts {
    /// The variables with which the process was started, each as `NAME=VALUE`.
    pub(crate) fn variables(&self, files: &Files) -> io::Result<Vec<Vec<u8>>> {
        let bytes = self.strings.iter().map(|&extent| files.read(extent)).collect::<io::Result<Vec<_>>>()?.concat();
        let is_name =
            |name: &[u8]| !name.is_empty() && name.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let variables =
            bytes.split(|&byte| byte == 0).filter(|text| split_variable(text).is_some_and(|(name, _)| is_name(name)));
        Ok(variables.map(<[u8]>::to_vec).collect())
    }
}

pub(crate) fn of(recording: &Recording, files: &Files) -> io::Result<Vec<Parts>> {
    let mut all = Vec::new();
    for (&entry, snapshot) in recording.manifest.snapshots.iter().zip(recording.snapshots()) {
        let file = files.number(&inputs_name(entry.process))?;
        let mut parts = Parts {
            entry,
            is_first: recording.restored_from(entry.process).is_some_and(|first| std::ptr::eq(first, snapshot)),
            description: Extent { file, offset: entry.offset, bytes: entry.bytes },
            pages: Vec::new(),
            strings: Vec::new(),
            arguments: Vec::new(),
        };
        let (mut auxv, mut is_main_stack) = (0, false);
        for item in Items(&snapshot.description) {
            match item {
                Item::Process(process) => auxv = process.auxv,
                Item::Mapping(mapping) => is_main_stack = (mapping.span.start..mapping.span.end).contains(&auxv),
                Item::Pages(span, offset) => {
                    let pages = Extent { file, offset, bytes: span.end - span.start };
                    parts.pages.push(pages);
                    parts.strings.extend(is_main_stack.then(|| pages.part(auxv.saturating_sub(span.start)..u64::MAX)));
                }
                Item::Arguments(arguments) => parts.arguments = arguments.to_vec(),
                _ => {}
            }
        }
        all.push(parts);
    }
    Ok(all)
}
