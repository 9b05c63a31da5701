//! Decides which races are only possible, and which of those leave the verdict undecided.
//!
//! A pair is possible if the missing source or debug information could show both accesses to be atomic. It is undecided
//! unless all that is missing belongs to the system's libraries, which the user has not built.

use super::atomics::{is_atomic, is_perhaps_atomic, own_instructions};
use super::{Access, Race, UndecidedPair};
use crate::annotations::Annotations;
use crate::classify::LoadUse;
use crate::raw::{AccessKind, Certainty, RaceKind};
use relive_debuginfo::code::is_system_library;
use relive_debuginfo::frames::is_system_module;
use relive_debuginfo::names::{Frame, ScalarKind};
use relive_sources::Lacking;
use std::collections::BTreeSet;

/// Makes the races possible ones whose accesses could both be atomic, and returns them. Gives each possible race its
/// reason, and each undecided one its advice.
pub(super) fn mark(races: &mut [Race], annotations: &Annotations) -> Vec<UndecidedPair> {
    let plain = plain_by_type(races);
    let mut pairs = Vec::new();
    for race in races {
        match open_pair(race, annotations) {
            Some(pair) if race.certainty != Certainty::PossibleAtomic && plain.contains(&race.address) => {
                let why = pair.lacking.why;
                race.doubt = Some(format!("built-in atomic functions on a plain variable look the same, and {why}"));
            }
            Some(pair) => {
                race.certainty = Certainty::PossibleAtomic;
                race.doubt = Some(format!("both accesses may be atomic, and {}", pair.lacking.why));
                // Whatever these accesses are, they don't race if the system's libraries order them.
                if !race.lacking.as_ref().is_some_and(|lacking| lacking.is_of_system) {
                    race.lacking = Some(pair.lacking.clone());
                }
                pairs.push(pair);
            }
            None => {
                let reason = |it: &Lacking| format!("atomic operations may order the accesses, and {}", it.why);
                race.doubt = race.lacking.as_ref().map(reason);
            }
        }
        if race.certainty == Certainty::PossibleAtomic {
            race.to_decide = advice(race);
        }
    }
    pairs
}

fn open_pair(race: &Race, annotations: &Annotations) -> Option<UndecidedPair> {
    let is_open = |it: &Access| it.class.lacks().is_some() || is_perhaps_atomic(it) || annotations.is_atomic_access(it);
    let is_aligned = race.accesses.iter().all(|it| it.address.is_multiple_of(it.size.max(1)));
    if race.kind != RaceKind::Data || !is_aligned || !race.accesses.iter().all(is_open) {
        return None;
    }
    let lacking = |access: &Access| {
        Some(Lacking { why: access.class.lacks()?.clone(), is_of_system: is_in_system_library(access) })
    };
    let lacking = race.accesses.iter().filter_map(lacking).min_by_key(|lacking| lacking.is_of_system)?;
    // All atomic accesses to a variable have its size.
    let [first, second] = &race.accesses;
    if !lacking.is_of_system && first.size != second.size {
        return None;
    }
    let instructions = own_instructions(race).collect();
    Some(UndecidedPair { address: race.address, bytes: race.bytes, instructions, lacking })
}

/// The addresses of the racing variables that are plain by their debug information, although their source is unusable.
///
/// Only the source shows built-in atomic functions on a plain variable. Such a variable stays open if it could order
/// other accesses. C has no library of atomics, so there it stays open too unless one line both loads and stores it.
fn plain_by_type(races: &[Race]) -> BTreeSet<u64> {
    let (mut plain, mut open) = (BTreeSet::new(), BTreeSet::new());
    for race in races.iter().filter(|race| race.kind == RaceKind::Data) {
        let [first, second] = &race.accesses;
        let scalar = race.object.scalar().or(race.scalar.as_ref());
        let is_pointer = scalar.is_some_and(|scalar| scalar.kind == ScalarKind::Pointer);
        let is_update = scalar.is_some() && first.kind != second.kind && line(first) == line(second);
        if is_pointer || race.accesses.iter().any(may_synchronise) {
            open.insert(race.address);
        } else if is_update || first.is_cpp && second.is_cpp {
            plain.insert(race.address);
        }
    }
    &plain - &open
}

fn line(access: &Access) -> Option<(&String, u32)> {
    let frame = access.stack.first()?;
    frame.file.as_ref().zip(frame.line)
}

/// Whether anything but its unusable source suggests that the access is atomic.
fn may_synchronise(access: &Access) -> bool {
    let has_atomic_name = |frame: &Frame| {
        let file = frame.file.as_deref().map(relive_debuginfo::names::base_name);
        [frame.function.as_deref(), file].into_iter().flatten().any(|name| name.to_lowercase().contains("atomic"))
    };
    is_perhaps_atomic(access)
        || access.class.lacks_lines()
        || is_in_system_library(access)
        || access.load_use != LoadUse::Data
        || access.stack.first().is_some_and(has_atomic_name)
}

/// Whether the instructions show both accesses to be atomic, in code without line information: one is a load that
/// synchronises, or that reads bytes which the replay has seen a locked instruction change.
pub(super) fn are_atomic_moves(race: &Race) -> bool {
    let [first, second] = &race.accesses;
    let is_open = |access: &Access| access.class.lacks_lines() && !is_in_system_library(access);
    let shows_atomic = |access: &Access| {
        access.kind == AccessKind::Read && (access.load_use == LoadUse::Synchronising || race.is_on_variable)
    };
    race.kind == RaceKind::Data
        && race.accesses.iter().all(is_open)
        && (first.address, first.size) == (second.address, second.size)
        && race.accesses.iter().any(shows_atomic)
}

/// The frame on whose behalf the access is made. `memcpy` works for its caller.
fn owner(access: &Access) -> Option<&Frame> {
    access.stack.iter().find(|frame| !is_system_module(frame)).or(access.stack.first())
}

fn is_in_system_library(access: &Access) -> bool {
    owner(access).and_then(|frame| frame.module.as_deref()).is_some_and(is_system_library)
}

/// What would decide a possible race; `None` if it depends on the system's libraries alone.
fn advice(race: &Race) -> Option<String> {
    if let Some(lacking) = &race.lacking {
        return (!lacking.is_of_system).then(|| format!("{}: {}", lacking.why, lacking.why.remedy()));
    }
    let mut own = race.accesses.iter().filter(|access| !is_in_system_library(access) && !is_atomic(access)).peekable();
    own.peek()?;
    Some(match own.find(|access| access.class.lacks_lines()).and_then(|access| owner(access)?.module.as_deref()) {
        Some(module) => format!("{module} has no line information: build it with -g, and record again"),
        None => {
            "the code does not show whether some accesses are atomic: if they are, name their lines with atomic_at \
                 in --annotations; if not, they race"
                .to_owned()
        }
    })
}
