//! The `atomics` level: every atomic read-modify-write instruction is an event.
//!
//! Programs use such instructions for locks and counters that they implement without a library. In code mapped from
//! files, each one is patched to run between two hooks (`hooks`), and so is each plain access that the launcher lists.
//! The object of such an event is the cache line that it touches (`lines`).
//!
//! An object in process-shared memory is one object for all processes. Its lock and clock are in the control block, and
//! if a holder is killed between the two hooks, the next thread takes over the lock.
//!
//! libc and the dynamic loader are not patched: their atomics are internal, and their functions are ordered as a whole.
//! Generated code is not patched either, because there is no way to know when it is complete.

mod bias;
mod declared;
mod fast_path;
mod hooks;
mod learnt;
mod lines;
mod marking;
mod plan;
pub mod sites;

use crate::scheduler;
use crate::state::{control, log, thread};
use alloc::vec::Vec;
use core::ops::Range;
use relive_patch::analysis::decode::Instruction;
use relive_patch::analysis::functions::{CodeAnalysis, File};
use relive_patch::atomics::{self, Access, Site, Traps, hops};
use relive_patch::nondet::is_libc;
use relive_trace::accesses::key;
use relive_trace::control::flag;

/// Whether atomic instructions are events in this session.
pub(crate) fn are_ordered() -> bool {
    control::has_flag(flag::ATOMICS)
}

/// Patches the atomic instructions in `range`, which maps `file` from `offset`, if they are events.
///
/// # Safety
/// As for [`atomics::patch_sites`].
pub(crate) unsafe fn patch(range: &Range<usize>, file: &File, offset: usize) {
    let is_own = range.contains(&(are_ordered as *const () as usize));
    if !are_ordered() || is_own || is_libc(file.descriptor()) {
        return;
    }
    let range = &file.clip_to_file(range, offset);
    let mut known = CodeAnalysis::of(file);
    let Some(code) = known.bytes().get(offset..offset + range.len()) else { return };
    let ordered = ordered(known.bytes(), file.descriptor(), offset..offset + code.len());
    let is_current = !control::quirks().has_exclusive_atomics;
    // The additional ordered accesses are part of the cache key.
    let variant = ordered.iter().map(|&at| at as u64).chain([is_current.into()]);
    let find = if is_current { find } else { find_before_18 };
    let sites = sites::cached(file, code, offset, variant, || find(code, offset, &mut known, &ordered));
    lines::choose_protocol(is_current);
    let traps = if is_current && scheduler::needs_own_addresses() { Traps::Always } else { sites::traps() };
    // SAFETY: guaranteed by the caller.
    let changed = unsafe { atomics::patch_sites(range.start, code, &sites, traps, hooks::of_format()) };
    if traps == Traps::IfNeeded {
        // SAFETY: guaranteed by the caller.
        unsafe { hops::replace_traps(range.start, code, &sites) };
    }
    let is_found = |&&at: &&usize| sites.binary_search_by_key(&at, |site| site.offset as usize).is_ok();
    let unpatched = sites.iter().filter(|site| site.length > 0).count() - changed.jumps - changed.traps;
    let missed = ordered.len() - ordered.iter().filter(is_found).count() + unpatched;
    if changed.breakpoints > 0 {
        log::line(format_args!(
            "breakpoints prevent the ordering of {} instructions; move those breakpoints to the next line",
            changed.breakpoints
        ));
    } else if missed > 0 && control::mode() == control::Mode::Record && control::has_environment() {
        log::line(format_args!(
            "{missed} accesses in the code at {:#x} cannot be patched, and are not ordered; if the replay diverges, record \
             with --level serial",
            range.start
        ));
    }
}

/// Finds the instructions to order in `code`, which starts at `offset` of its file, and how to patch each.
fn find(code: &[u8], offset: usize, known: &mut CodeAnalysis<'_>, ordered: &[usize]) -> Vec<Site> {
    let mut wanted: Vec<usize> = ordered.iter().copied().filter(|&at| Access::at(&code[at..]).is_some()).collect();
    atomics::each_atomic(code, offset, known, |_, at, _| wanted.push(at));
    wanted.sort_unstable();
    wanted.dedup();
    plan::sites(code, offset, known, &wanted)
}

/// Like [`find`], for a trace whose recording has left out accesses with a VEX prefix, and some that follow a `ret`.
fn find_before_18(code: &[u8], offset: usize, known: &mut CodeAnalysis<'_>, ordered: &[usize]) -> Vec<Site> {
    let has_no_vex = |&at: &usize| Instruction::at(&code[at..]).is_some_and(|found| found.map < 2);
    let mut sites: Vec<Site> = Vec::new();
    atomics::find(code, offset, known, |site| sites.push(site));
    atomics::at(code, offset, known, ordered.iter().copied().filter(has_no_vex), |site| sites.push(site));
    sites::with_safe_windows(sites, code, offset, known)
}

/// The sorted offsets, relative to `part`, of the file's accesses that `--learn` chose to order or that its debug
/// information declares atomic.
pub fn ordered(file: &[u8], descriptor: u32, part: Range<usize>) -> Vec<usize> {
    let key = key(file.len() as u64, file);
    let mut found = learnt::offsets(key, &part);
    let mut is_sorted = true;
    declared::each(key, descriptor, |at| {
        if part.contains(&(at as usize)) {
            found.push(at as usize - part.start);
            is_sorted = false;
        }
    });
    if !is_sorted {
        found.sort_unstable();
        found.dedup();
    }
    found
}

/// Forgets the patches in `range`, which was unmapped or replaced.
pub(crate) fn forget(range: &Range<usize>) {
    atomics::forget(range);
}

/// An event on the futex word at `address`, before or after the `futex` call at `pc`.
pub(crate) fn futex_event(address: usize, pc: usize) {
    if are_ordered() {
        hooks::begin(address, false, pc);
        hooks::complete();
    }
}

/// Called when a thread faults at `pc`. If `pc` is in a stub, returns the original address of the instruction, and
/// completes its event if it has one.
pub(crate) fn on_fault(pc: usize) -> Option<usize> {
    let original = atomics::original(pc)?;
    // The other instructions that were relocated with it hold no lock.
    if atomics::is_ordered(pc) {
        if let Some(thread) = thread::current_if_known() {
            thread.ordered_operation.access.set(None);
        }
        hooks::complete();
    }
    Some(original)
}

/// Releases the object locks that other threads of the parent held.
///
/// # Safety
/// Call only in a fork child while it has one thread, which must not be inside an ordered instruction.
pub(crate) unsafe fn reset_after_fork() {
    if are_ordered() {
        // SAFETY: guaranteed by the caller.
        unsafe { lines::reset_after_fork() };
        if let Some(thread) = thread::current_if_known() {
            thread.ordered_operation.mark.count.take();
            thread.ordered_operation.events.set(0);
        }
    }
}
