//! Stores the program's address space in a snapshot: its mappings, and the pages that a replay cannot get elsewhere.

pub(crate) mod restore;

use super::sources::{self, Source};
use super::{main_stack, shared_files, space, sysv_shm};
use crate::state::shared_mappings::{self, SLOT_BYTES};
use crate::state::{checked_memory, control};
use crate::stream::snapshot_file::SnapshotFile;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use relive_sys::image::address_map::{EMULATED_VDSO, OWN, SCRATCH, STACK_END};
use relive_sys::linux::constants::{PAGE, PROT_READ};
use relive_sys::linux::maps::described::{self, Described};
use relive_sys::linux::syscall::number::MPROTECT;
use relive_sys::linux::syscall::{RUNTIME_AREA, combine_key, syscall6};
use relive_trace::saved_process::{Backing, Item, Mapping, Process};
use relive_trace::schedule::Mark;

/// How the names of shared mappings begin whose pages exist only in memory or in the swap space.
const IN_MEMORY: [&[u8]; 5] = [b"/dev/zero", b"[anon_shmem", SEGMENT, b"/memfd:", b"/dev/shm/"];
const SEGMENT: &[u8] = b"/SYSV";
const POOL: &[u8] = b"/memfd:relive-shared";

/// The mappings of the program, without those of relive and of the kernel.
fn mappings(wants_details: bool) -> Option<Vec<Described>> {
    const OTHERS: [Range<usize>; 3] = [SCRATCH..RUNTIME_AREA.end, OWN.start..EMULATED_VDSO, STACK_END..usize::MAX];
    let mut all = Vec::new();
    described::each(wants_details, |found| {
        if !OTHERS.iter().any(|range| range.contains(&found.range.start)) && !found.name.starts_with(b"[v") {
            all.push(found);
        }
    })?;
    Some(all)
}

/// Called before the program's first instruction, when the only mapped files are those of the starter.
pub(super) fn note_start() {
    if control::takes_snapshots() {
        for found in mappings(false).into_iter().flatten().filter(|found| found.inode != 0) {
            sources::add(found.range.start, found.range.len(), || Source::Start);
        }
    }
}

/// The parts of a [`Process`] that concern its memory.
pub(crate) fn process() -> Process {
    Process {
        end_of_data: space().end_of_data.to_words(),
        stack_limit: main_stack::real_limits()[0] as u64,
        shares_memory: shared_mappings::has_shared_memory(),
        ..Process::default()
    }
}

/// Whether a fork child keeps the present contents of the mapping.
fn is_frozen_by_fork(found: &Described) -> bool {
    let is_copy = || matches!(sources::of(&found.range), Some(Source::Copy));
    !(found.is_shared || sources::is_lost_in_fork(&found.range) || found.inode != 0 && is_copy())
}

/// Stores what a fork does not freeze. The program must not run meanwhile.
pub(crate) fn save_changing(file: &mut SnapshotFile) -> Option<()> {
    space().attached.all().for_each(|range| file.add(&Item::Attachment(range.into())));
    for (range, advice) in sources::advice() {
        file.add(&Item::Advice(range.into(), advice));
    }
    mappings(false)?.iter().filter(|found| !is_frozen_by_fork(found)).try_for_each(|found| save(file, found))
}

/// Stores the rest.
pub(crate) fn save_frozen(file: &mut SnapshotFile) -> Option<()> {
    mappings(true)?.iter().filter(|found| is_frozen_by_fork(found)).try_for_each(|found| save(file, found))
}

/// Runs `work` while the mapping at `range`, which has this `protection`, has the `needed` one.
fn with_protection<R>(range: &Range<usize>, protection: usize, needed: usize, work: impl FnOnce() -> R) -> R {
    if protection & needed == needed {
        return work();
    }
    // SAFETY: no code of the program runs before the mapping has its own protection again.
    let protect = |new| unsafe { syscall6(MPROTECT, range.start, range.len(), new, 0, 0, 0) };
    protect(protection | needed);
    let result = work();
    protect(protection);
    result
}

fn save(file: &mut SnapshotFile, found: &Described) -> Option<()> {
    if let Some(key) = sources::key_at(found.range.start) {
        file.add(&Item::Key(found.range.clone().into(), found.protection as u8, key));
    }
    let is_anonymous = found.inode == 0 && !found.is_shared;
    let source = if is_anonymous { None } else { sources::of(&found.range) };
    let backing = match &source {
        Some(Source::Start) => Backing::Start,
        Some(Source::Binary(version, path)) => Backing::Binary(*version, path),
        Some(Source::Saved(reference)) => Backing::Saved(*reference),
        Some(Source::Shared(_)) | None if found.is_shared => {
            return with_protection(&found.range, found.protection, PROT_READ, || {
                save_shared(file, found, source.as_ref())
            });
        }
        _ if found.details.is_some_and(|details| details.grows_down) => Backing::Stack,
        _ => Backing::Zeros,
    };
    file.add(&Item::Mapping(Mapping {
        span: found.range.clone().into(),
        protection: found.protection as u8,
        offset: found.offset,
        backing,
    }));
    let is_written = found.details.map_or(!found.is_shared, |details| details.has_anonymous || details.has_swapped);
    let is_copy = !is_anonymous && backing == Backing::Zeros;
    if !is_written && !is_copy {
        return Some(());
    }
    with_protection(&found.range, found.protection, PROT_READ, || {
        if is_anonymous {
            save_used(file, found, found.range.end)
        } else {
            file.add_pages(found.range.clone()).map(drop)
        }
    })
}

fn save_shared(file: &mut SnapshotFile, found: &Described, source: Option<&Source>) -> Option<()> {
    /// Stands for the device of anonymous shared memory.
    const NO_DEVICE: u64 = u64::from_le_bytes(*b"nameless");
    let of_identity = |identity: [u64; 2]| [shared_files::key(identity), identity[1]];
    let names = match source {
        Some(&Source::Shared(identity)) => of_identity(identity),
        _ if found.name.starts_with(SEGMENT) => of_identity(sysv_shm::identity(found.inode as usize)),
        _ if found.name.starts_with(POOL) => {
            let slot = control::control_block().files.get((found.offset / SLOT_BYTES) as usize)?;
            [slot.key.load(SeqCst), slot.inode.load(SeqCst)]
        }
        _ => of_identity([NO_DEVICE, found.inode]),
    };
    let offset = found.offset % SLOT_BYTES;
    let key = [offset, found.range.len() as u64].into_iter().fold(names[0], combine_key);
    let bytes = if is_stored_elsewhere(key, file.head.mark) { 0 } else { bytes_in_file(&found.range) };
    let backing = Backing::Shared(names, offset + bytes as u64);
    file.add(&Item::Mapping(Mapping {
        span: found.range.clone().into(),
        protection: found.protection as u8,
        offset,
        backing,
    }));
    let end = found.range.start + bytes;
    if IN_MEMORY.iter().any(|name| found.name.starts_with(name)) {
        save_used(file, found, end)
    } else {
        file.add_pages(found.range.start..end).map(drop)
    }
}

/// The length of the part of a readable mapping that does not lie past the end of its file.
fn bytes_in_file(range: &Range<usize>) -> usize {
    let mut unknown = 0..range.len() / PAGE;
    while !unknown.is_empty() {
        let middle = unknown.start.midpoint(unknown.end);
        let is_readable = checked_memory::read(range.start + middle * PAGE, &mut [0]);
        unknown = if is_readable { middle + 1..unknown.end } else { unknown.start..middle };
    }
    unknown.start * PAGE
}

/// Whether other processes have stored the shared memory `key` for each cut that the snapshot at `mark` serves. If not, the
/// caller must store it.
fn is_stored_elsewhere(key: u64, mark: Mark) -> bool {
    // Only the shared domain orders the processes, here and when they fill in the memory.
    if !shared_mappings::has_shared_memory() {
        return false;
    }
    let flight = &control::control_block().flight;
    let entry = &flight.stored[(key >> 32) as usize % flight.stored.len()];
    let previous_cut = flight.previous_cut.load(SeqCst);
    let cut = flight.cut.load(SeqCst);
    let until = if entry.key.swap(key, Relaxed) == key { entry.time.load(Relaxed) } else { 0 };
    let since = entry.since.load(Relaxed);
    if until >= cut && (since <= mark.since || previous_cut <= mark.since) {
        return true;
    }
    let continues = until != 0 && until >= previous_cut;
    entry.since.store(if continues { since.min(mark.since) } else { mark.since }, Relaxed);
    entry.time.store(mark.time, Relaxed);
    false
}

fn is_swap_in_use() -> bool {
    const SYSINFO: usize = 99;
    /// The indices of `totalswap` and `freeswap`.
    const SWAP: [usize; 2] = [8, 9];
    let mut words = [0u64; 16];
    // SAFETY: the buffer is larger than `struct sysinfo`.
    let result = unsafe { syscall6(SYSINFO, words.as_mut_ptr().expose_provenance(), 0, 0, 0, 0, 0) };
    result != 0 || words[SWAP[0]] != words[SWAP[1]]
}

/// Stores the pages up to `end` that were ever used, of a mapping that has no file on a disk.
fn save_used(file: &mut SnapshotFile, found: &Described, end: usize) -> Option<()> {
    const MINCORE: usize = 27;
    const PAGES_AT_ONCE: usize = 4096;
    // `pagemap` would show swapped pages too, but a process that has changed its user may not open it.
    let may_be_swapped = found.details.map_or_else(is_swap_in_use, |details| details.has_swapped);
    for mut start in (found.range.start..end).step_by(PAGES_AT_ONCE * PAGE) {
        let bytes = (end - start).min(PAGES_AT_ONCE * PAGE);
        let mut is_resident = [1u8; PAGES_AT_ONCE];
        if !may_be_swapped {
            // SAFETY: the buffer has a byte for each page. After a failure all pages count as used.
            unsafe { syscall6(MINCORE, start, bytes, is_resident.as_mut_ptr().expose_provenance(), 0, 0, 0) };
        }
        for run in is_resident[..bytes / PAGE].chunk_by(|one, next| one == next) {
            let run_end = start + run.len() * PAGE;
            while run[0] & 1 != 0 && start < run_end {
                // A page that cannot be read is a guard.
                start = file.add_pages(start..run_end)? + PAGE;
            }
            start = run_end;
        }
    }
    Some(())
}
