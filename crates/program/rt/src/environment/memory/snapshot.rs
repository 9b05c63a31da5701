//! Stores the program's address space in a snapshot: its mappings, and the pages that a replay cannot get elsewhere.

mod contents;
pub(crate) mod restore;

use super::sources::{self, Source};
use super::{main_stack, shared_files, space, sysv_shm};
use crate::state::control;
use crate::state::shared_mappings::{self, SLOT_BYTES};
use crate::stream::snapshot_file::SnapshotFile;
use alloc::vec::Vec;
use contents::{bytes_in_file, save_all, save_used};
use core::ops::Range;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use relive_sys::image::address_map::{EMULATED_VDSO, OWN, SCRATCH, STACK_END};
use relive_sys::linux::constants::PROT_READ;
use relive_sys::linux::maps::described::{self, Described};
use relive_sys::linux::syscall::number::MPROTECT;
use relive_sys::linux::syscall::{RUNTIME_AREA, SYSCALL_LEVEL_AREA, combine_key, syscall6};
use relive_trace::control::flight::Obstacle;
use relive_trace::saved_process::{Backing, Item, Mapping, Process};
use relive_trace::schedule::Mark;

/// How the names of shared mappings begin whose pages exist only in memory or in the swap space.
const IN_MEMORY: [&[u8]; 5] = [b"/dev/zero", b"[anon_shmem", SEGMENT, b"/memfd:", b"/dev/shm/"];
const SEGMENT: &[u8] = b"/SYSV";
const POOL: &[u8] = b"/memfd:relive-shared";

/// The mappings of the program, without those of relive and of the kernel.
fn mappings(wants_details: bool) -> Option<Vec<Described>> {
    const OTHERS: [Range<usize>; 4] =
        [SCRATCH..RUNTIME_AREA.start, SYSCALL_LEVEL_AREA, OWN.start..EMULATED_VDSO, STACK_END..usize::MAX];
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
    for range in sources::seals() {
        file.add(&Item::Sealed(range.into()));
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
        if is_anonymous { save_used(file, found, found.range.end) } else { save_all(file, found.range.clone()) }
    })
}

fn save_shared(file: &mut SnapshotFile, found: &Described, source: Option<&Source>) -> Option<()> {
    /// Stands for the device of anonymous shared memory.
    const NO_DEVICE: u64 = u64::from_le_bytes(*b"nameless");
    let of_identity = |identity: [u64; 2]| [shared_files::key(identity), identity[1]];
    let names = match source {
        Some(&Source::Shared(identity)) => of_identity(identity),
        _ if found.name.starts_with(SEGMENT) => {
            sysv_shm::note_stored(found.inode as usize);
            of_identity(sysv_shm::identity(found.inode as usize))
        }
        _ if found.name.starts_with(POOL) => {
            let slot = control::control_block().files.get((found.offset / SLOT_BYTES) as usize)?;
            [slot.key.load(SeqCst), slot.inode.load(SeqCst)]
        }
        _ => of_identity([NO_DEVICE, found.inode]),
    };
    if sources::has_guard(&found.range) {
        control::control_block().flight.meet(Obstacle::GuardedSharedMemory);
    }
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
        save_all(file, found.range.start..end)
    }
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
