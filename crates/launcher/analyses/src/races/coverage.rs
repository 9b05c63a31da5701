//! Determines whether a recording broke off before its program ended, and how much of the run it covers.
//!
//! A race analysis of such a recording says nothing about the rest of the run, so its verdict is never "no data races".

use super::WatchedLines;
use relive_race_reports::raw::{BrokenOff, RawReport, RawUnobserved};
use relive_session::replay::Replayer;
use relive_store::process_tree;
use relive_trace::layout::stop;
use relive_trace::manifest::Level;
use relive_trace::manifest::State;
use relive_trace::races::word::unseen;
use relive_trace::recording::{End, Recording};
use std::collections::{BTreeMap, BTreeSet};

/// `None` if the recording is complete, or if `--duration` or `--max-size` ended it.
pub fn broken_off(recording: &Recording) -> Option<BrokenOff> {
    let stops = recording.processes().filter_map(|process| match process.end {
        // Such a cut lies after the end of the first process.
        End::Stopped { reason: stop::CLOSED, .. } if !recording.manifest.quirks().lacks_cut_off => None,
        End::Stopped { reason, clock } => Some((clock, reason)),
        _ => None,
    });
    // The earliest stop cuts the whole recording.
    let first = stops.min_by_key(|&(clock, reason)| (clock, reason != stop::LIMIT));
    let manifest = &recording.manifest;
    let why = match first.map(|(_, reason)| reason) {
        Some(stop::LIMIT) => return None,
        Some(stop::NO_SPACE) => "the disk was full",
        Some(stop::NO_LAUNCHER) => "the recorder was killed",
        Some(stop::INTERNAL_ERROR) => "relive had an internal error",
        Some(stop::CLOSED) => "a process went on after the first one had ended",
        Some(reason) => stop::resource_limit(reason).unwrap_or("the program did something that can't be recorded"),
        None if manifest.state == State::Unfinished => "the recorder did not finish the trace",
        None if recording.lacks_process() => "a process could not begin its trace",
        None => return None,
    };
    Some(BrokenOff {
        why: why.to_owned(),
        events: recording.events(),
        threads: recording.threads().count() as u64,
        processes: recording.processes().count() as u64,
    })
}

/// Adds what the passes have not seen, each once. The analysis is then incomplete.
pub(super) fn add_gaps(found: &mut RawReport, gaps: impl Iterator<Item = (String, u64)>) {
    // The threads of a replay that has diverged cannot finish, and the report says so.
    if found.diverged.is_some() {
        return;
    }
    for (what, count) in gaps {
        found.complete = false;
        if found.unobserved.iter().all(|known| known.what != what) {
            found.unobserved.push(RawUnobserved { what, count });
        }
    }
}

/// What the analysis lacks of whole processes: those that are `unseen`, with their reasons, the memory of the `sharers` of each
/// file, and the rest of those that outlived the recording.
pub(super) fn of_processes(
    replayer: &Replayer,
    unseen: &BTreeMap<u64, u64>,
    sharers: &BTreeMap<u64, BTreeSet<u64>>,
) -> Vec<RawUnobserved> {
    let recording = replayer.recording();
    let mut gaps = unseen_programs(replayer, unseen);
    let pid = |&image: &u64| recording.process(image as u32).map(|process| process.pid);
    if sharers.values().any(|images| images.iter().map(pid).collect::<BTreeSet<_>>().len() > 1) {
        gaps.insert("races between processes in the memory that they share".to_owned());
    }
    for process in process_tree::cut_off(recording, replayer.folder()) {
        let name = process.name.escape_debug();
        gaps.insert(format!("the rest of the program {name}, which outlived the first process; record with --wait"));
    }
    gaps.into_iter().map(|what| RawUnobserved { what, count: 1 }).collect()
}

fn unseen_programs(replayer: &Replayer, images: &BTreeMap<u64, u64>) -> BTreeSet<String> {
    if images.is_empty() {
        return BTreeSet::new();
    }
    let describe = |member: &process_tree::Member| {
        let why = match *images.get(&member.index.into())? {
            unseen::GO => "is written in Go; use `go build -race`",
            unseen::SNAPSHOT => "uses OpenMP and begins at a snapshot",
            _ => "is static and has no symbols of libc; do not strip it",
        };
        Some(format!("the program {}, which {why}", member.name().escape_debug()))
    };
    process_tree::members(replayer.recording(), replayer.folder()).iter().filter_map(describe).collect()
}

/// At the sync level no pass compares locked instructions with plain loads. With `level_chosen`, the
/// program has none of their own.
pub(super) fn unchecked_loads(recording: &Recording, lines: &WatchedLines) -> Option<RawUnobserved> {
    let manifest = &recording.manifest;
    let count = lines.variables.difference(&lines.waited).map(|(_, bytes)| u64::from(bytes.count_ones())).sum();
    let what = "plain loads of bytes that locked instructions change, which only --level serial checks".to_owned();
    (manifest.level == Level::Sync && !manifest.level_chosen && count > 0).then_some(RawUnobserved { what, count })
}
