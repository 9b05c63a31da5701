//! Replaces what the starter has mapped by the address space of a snapshot.

use super::super::replay::{MAP_NORESERVE, open_binary};
use super::super::sources::{self, Source};
use super::super::{main_stack, map_at, saved_data, shared_files, space};
use super::{mappings, with_protection};
use crate::environment::process::single_replay;
use crate::state::path::Path;
use crate::state::shared_mappings::{SLOT_BYTES, WAS_REQUESTED};
use crate::state::{object_clock, protection_keys, thread};
use crate::stream::inputs_file::InputsReader;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::Ordering::Relaxed;
use relive_patch::syscalls::program_call;
use relive_sys::image::address_map::Break;
use relive_sys::linux::constants::{MAP_ANONYMOUS, MAP_FIXED_NOREPLACE, MAP_PRIVATE, MAP_SHARED, PROT_WRITE};
use relive_sys::linux::syscall::number::{MADVISE, MPROTECT, MSEAL, PKEY_MPROTECT};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::saved_process::{Backing, Item, Items, Mapping, Process, Span};

/// Each mapping of a description, with its pages and their offsets in the inputs file.
fn with_pages(mut items: Items<'_>) -> impl Iterator<Item = (Mapping<'_>, impl Iterator<Item = (Span, u64)>)> {
    core::iter::from_fn(move || {
        let mapping = items.find_map(|item| if let Item::Mapping(mapping) = item { Some(mapping) } else { None })?;
        Some((
            mapping,
            items.map_while(|item| if let Item::Pages(span, offset) = item { Some((span, offset)) } else { None }),
        ))
    })
}

/// Restores all but the contents of shared memory, and the advice.
///
/// # Safety
/// The program must not have started, and nothing may use its first stack afterwards.
pub(crate) unsafe fn private_memory(process: &Process, items: Items<'_>) -> Option<()> {
    let inputs = InputsReader::open()?;
    // SAFETY: guaranteed by the caller.
    unsafe { unmap_others(items)? };
    for (mapping, pages) in with_pages(items) {
        map(&mapping)?;
        let mut pages = pages.peekable();
        if pages.peek().is_some() && !matches!(mapping.backing, Backing::Shared(..)) {
            // SAFETY: the launcher has checked that the pages lie in the mapping, which is new.
            let fill_all = || pages.try_for_each(|(span, offset)| unsafe { fill(&inputs, span.range(), offset) });
            with_protection(&mapping.span.range(), mapping.protection.into(), PROT_WRITE, fill_all)?;
        }
    }
    let mut space = space();
    space.end_of_data = Break::from_words(process.end_of_data);
    for item in items {
        if let Item::Attachment(span) = item {
            space.attached.add(span.start as usize, span.bytes());
        }
    }
    WAS_REQUESTED.store(process.shares_memory, Relaxed);
    main_stack::start(process.stack_limit as usize);
    Some(())
}

/// # Safety
/// The range must be writable, and not in use.
unsafe fn fill(inputs: &InputsReader, range: Range<usize>, offset: u64) -> Option<()> {
    // The watchdog counts this as progress.
    thread::current().replay.slot().calls.fetch_add(1, Relaxed);
    // SAFETY: guaranteed by the caller.
    unsafe {
        syscall::prefault(range.start, range.len());
        inputs.fill(range.start, range.len(), offset).then_some(())
    }
}

/// Unmaps what the starter has made, unless the process still had it.
unsafe fn unmap_others(items: Items<'_>) -> Option<()> {
    let from_start = with_pages(items).filter(|(mapping, _)| mapping.backing == Backing::Start);
    let mut kept: Vec<_> = from_start.map(|(mapping, _)| mapping.span.range()).collect();
    kept.push(usize::MAX..usize::MAX);
    kept.sort_unstable_by_key(|range| range.start);
    for found in mappings(false)? {
        let mut start = found.range.start;
        for range in &kept {
            let end = range.start.min(found.range.end);
            if start < end {
                // SAFETY: the range is the program's, which has not started.
                unsafe { syscall::munmap(start, end - start) };
                sources::follow(syscall::number::MUNMAP, &[start, end - start, 0, 0, 0, 0], 0);
            }
            start = start.max(range.end);
        }
    }
    Some(())
}

fn map(&Mapping { span, protection, offset, backing }: &Mapping<'_>) -> Option<()> {
    const MAP_GROWSDOWN: usize = 0x100;
    const ZEROS: usize = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE;
    let start = span.start as usize;
    let protection = usize::from(protection);
    let place = |flags: usize, fd: Option<u32>, offset: u64| {
        let given = fd.map_or(usize::MAX, |fd| fd as usize);
        // SAFETY: the mapping replaces no other.
        unsafe { map_at(start, span.bytes(), protection, flags | MAP_FIXED_NOREPLACE, given, offset as usize) };
        fd.into_iter().for_each(syscall::close);
    };
    match backing {
        Backing::Zeros => place(ZEROS, None, 0),
        Backing::Stack => place(ZEROS | MAP_GROWSDOWN, None, 0),
        Backing::Start => {
            // SAFETY: the range is the program's, which has not started.
            (unsafe { syscall6(MPROTECT, start, span.bytes(), protection, 0, 0, 0) } == 0).then_some(())?;
        }
        Backing::Binary(version, path) => {
            place(MAP_PRIVATE, Some(open_binary(&[path, b"\0"].concat(), version)), offset);
            sources::add(start, span.bytes(), || Source::Binary(version, path.into()));
        }
        Backing::Saved(reference) => {
            place(ZEROS, None, 0);
            // SAFETY: the mapping is new, and writable meanwhile.
            let fill = || unsafe { saved_data::fill_from(reference, start, span.bytes(), offset as usize) };
            with_protection(&span.range(), protection, PROT_WRITE, fill);
        }
        Backing::Shared([key, inode], _) => {
            let (index, ..) = shared_files::claim_key(key, inode)?;
            let pool = u32::try_from(syscall::open(Path::pool().as_bytes(), syscall::O_RDWR)).ok()?;
            place(MAP_SHARED, Some(pool), index as u64 * SLOT_BYTES + offset);
            single_replay::note_shared_memory();
            object_clock::note_shared_mapping();
        }
    }
    Some(())
}

/// Fills in the shared memory that no other process has, and repeats the advice. The caller has the first recorded run, so
/// of several snapshots the earliest comes first.
pub(crate) fn the_rest(items: Items<'_>) -> Option<()> {
    let inputs = InputsReader::open()?;
    let mut is_whole = true;
    for (mapping, pages) in with_pages(items) {
        let Backing::Shared([key, inode], end) = mapping.backing else { continue };
        let (index, file, _) = shared_files::claim_key(key, inode)?;
        let view = shared_files::map_pool(index, mapping.offset, mapping.span.bytes())?;
        let address = |offset: u64| view + (offset - mapping.offset) as usize;
        shared_files::fill_once(&(mapping.offset..end), (index, file), |unfilled| {
            for (span, stored_at) in pages {
                let first = mapping.offset + (span.start - mapping.span.start);
                unfilled.each_in(&(first..first + span.bytes() as u64), |part| {
                    // SAFETY: the part lies in the view, and no process has used it.
                    is_whole &= unsafe {
                        fill(&inputs, address(part.start)..address(part.end), stored_at + (part.start - first))
                    }
                    .is_some();
                });
            }
        });
        // SAFETY: the view is this function's own.
        unsafe { syscall::munmap(view, mapping.span.bytes()) };
    }
    for item in items {
        if let Item::Advice(span, advice) = item {
            let arguments = [span.start as usize, span.bytes(), advice.into(), 0, 0, 0];
            // SAFETY: the program has made this call.
            unsafe { program_call::program_syscall(MADVISE, &arguments) };
            sources::follow(MADVISE, &arguments, 0);
        }
    }
    // A seal forbids some advice, so it comes last.
    for item in items {
        if let Item::Sealed(span) = item {
            let arguments = [span.start as usize, span.bytes(), 0, 0, 0, 0];
            // SAFETY: the program has made this call.
            unsafe { program_call::program_syscall(MSEAL, &arguments) };
            sources::follow(MSEAL, &arguments, 0);
        }
    }
    is_whole.then_some(())
}

/// Gives the mappings their protection keys. `note` gets the arguments and the result of each `pkey_mprotect`.
pub(crate) fn keys(items: Items<'_>, note: impl Fn(&[usize; 6], isize)) {
    let Some(set) = { items }.find_map(|item| if let Item::Keys(set) = item { Some(set) } else { None }) else {
        return;
    };
    protection_keys::restore(set, || {
        for item in items {
            let Item::Key(span, protection, key) = item else { continue };
            let arguments = [span.start as usize, span.bytes(), protection.into(), key.into(), 0, 0];
            // SAFETY: the range is one of the program's mappings, which has this protection already.
            let result = unsafe { program_call::program_syscall(PKEY_MPROTECT, &arguments) };
            sources::follow(PKEY_MPROTECT, &arguments, result);
            note(&arguments, result);
        }
    });
}
