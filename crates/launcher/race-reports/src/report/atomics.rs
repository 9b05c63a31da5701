//! Decides which races are really pairs of atomic accesses, and which might be.
//!
//! On x86-64 atomic loads and most atomic stores are plain `mov` instructions, so the detector can't recognise them.
//! Debug information often can: the variable has an atomic type, or the access was inlined from an atomics library. The
//! source shows built-in atomic functions, and the user can annotate the rest. Two atomic accesses do not race, but an
//! atomic and a plain one do. Without debug information or source the question stays open, and the report says so.

use super::{Access, Object, Race};
use crate::annotations::Annotations;
use crate::classify::{Class, Reason, is_atomic_function};
use crate::raw::{AccessKind, RaceKind};
use relive_debuginfo::frames::is_system_module;

/// Whether debug information or the user says that both accesses are atomic operations.
pub(super) fn are_both(race: &Race, annotations: &Annotations) -> bool {
    let declared = match &race.object {
        Object::Global(global) | Object::ThreadLocal { variable: Some(global), .. } => global.atomic,
        Object::Stack { local, .. } => local.as_ref().is_some_and(|local| local.atomic),
        Object::Heap(_) | Object::Unknown | Object::ThreadLocal { variable: None, .. } => false,
    };
    let one = |access| is_atomic(access) || annotations.is_atomic_access(access);
    race.kind == RaceKind::Data && (declared || annotations.is_atomic_data(race) || race.accesses.iter().all(one))
}

/// Whether the source suggests that both accesses are atomic operations.
pub(super) fn are_perhaps_both(race: &Race) -> bool {
    race.kind == RaceKind::Data && race.accesses.iter().all(is_perhaps_atomic)
}

pub(super) fn is_perhaps_atomic(access: &Access) -> bool {
    is_atomic(access) || matches!(access.class, Class::Undecided { reason: Reason::Macro, .. })
}

/// The instructions of the atomic races on heap blocks. They also access other blocks, for which the detector reported
/// no further race. Plain loads count on any data, because the detector lets them acquire only if they are listed.
/// Instructions in system libraries are excluded, because all kinds of callers share them.
pub(super) fn instructions(atomic: &[Race]) -> Vec<u64> {
    let of_heap = atomic.iter().filter(|race| matches!(race.object, Object::Heap(_)));
    let is_plain_load = |access: &&Access| access.kind == AccessKind::Read && access.class == Class::Plain;
    let loads = atomic.iter().flat_map(|race| &race.accesses).filter(is_plain_load).filter(|access| is_own(access));
    of_heap.flat_map(own_instructions).chain(loads.map(|access| access.pc)).collect()
}

pub(super) fn own_instructions(race: &Race) -> impl Iterator<Item = u64> {
    race.accesses.iter().filter(|access| is_own(access)).map(|access| access.pc)
}

fn is_own(access: &Access) -> bool {
    access.stack.first().is_some_and(|frame| !is_system_module(frame))
}

/// The reason, if both accesses could be atomic operations.
pub(super) fn doubt(race: &Race) -> Option<&'static str> {
    let unclear = |access: &Access| is_atomic(access) || may_be_atomic(access);
    (race.kind == RaceKind::Data && race.accesses.iter().all(unclear))
        .then_some("without debug information, atomic loads and stores look like this, too")
}

pub(super) fn is_atomic(access: &Access) -> bool {
    matches!(access.kind, AccessKind::AtomicRead | AccessKind::AtomicWrite)
        || access.typed_atomic
        || access.class.is_atomic()
        || access.stack.first().is_some_and(is_atomic_function)
}

/// Whether the access is an aligned 1, 2, 4 or 8 byte move, as an atomic would be, in user code without line
/// information.
fn may_be_atomic(access: &Access) -> bool {
    let is_classified = access.stack.first().is_none_or(|frame| frame.line.is_some() || is_system_module(frame));
    !is_classified
        && access.kind != AccessKind::Synchronise
        && matches!(access.size, 1 | 2 | 4 | 8)
        && access.address.is_multiple_of(access.size)
}
