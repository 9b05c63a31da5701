//! Replays the stage with some items blanked, and judges whether that repeats the recorded run.
//!
//! All system calls and the ending must be as recorded. A write may differ where it copies blanked bytes. It then gets a new
//! checksum, because the old one would confirm a guess of the secret. If another process has read those bytes, they are
//! blanked there too, and the replay is repeated.

use crate::Error;
use crate::choice::{Check, Set};
use crate::files::{Extent, Files};
use crate::forms::{LONG_BYTES, SHORT_BYTES};
use crate::items::Item;
use crate::patterns::{Patterns, Scope};
use crate::records::{Log, Position, Records};
use crate::replays::{Logged, Replays};
use crate::sources::Sources;
use crate::stage::{Changes, Stage};
use relive_trace::call_log::{Kind, MISMATCHES};
use relive_trace::pattern::PLACEHOLDER;
use relive_trace::recording::Recording;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;

/// The most replays of one trial. Each follows a secret through one more process that changes it.
const ROUNDS_MAX: usize = 8;

/// What all trials of one pack share.
pub(crate) struct Setting<'a> {
    pub(crate) replays: &'a Replays<'a>,
    pub(crate) scratch: &'a Path,
    pub(crate) files: &'a Files,
    pub(crate) recording: &'a Recording,
    /// The replay of the unchanged trace.
    pub(crate) observed: &'a Logged,
    pub(crate) sources: &'a Sources,
    pub(crate) items: &'a [Item],
}

pub(crate) struct Trials<'a> {
    setting: Setting<'a>,
    pub(crate) stage: Stage<'a>,
    /// The writes that depend on a secret in other ways than by a copy.
    excused: BTreeSet<Position>,
    /// By the items that were kept.
    passed: BTreeMap<Set, Changes>,
    /// With the number of excused writes at that time.
    failed: BTreeSet<(Set, usize)>,
    /// The changes with which a replay has matched, without any write that differed.
    verified: Vec<Changes>,
}

/// The ranges in which two writes differ. A secret may have a few of the letters that replace it.
fn differences(recorded: &[u8], replayed: &[u8]) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for at in (0..recorded.len()).filter(|&at| replayed.get(at) != Some(&recorded[at])) {
        match ranges.last_mut() {
            Some(last) if at - last.end < SHORT_BYTES && !recorded[last.end..at].contains(&b'\n') => last.end = at + 1,
            _ => ranges.push(at..at + 1),
        }
    }
    ranges
}

/// Adds the patterns by which a reader's copy of these bytes of a write is found.
fn add_written(patterns: &mut Patterns, recorded: &[u8], range: Range<usize>) {
    let more = (2 * LONG_BYTES).saturating_sub(range.len());
    let context = [
        &recorded[range.start.saturating_sub(more)..range.start],
        &recorded[range.end..recorded.len().min(range.end + more)],
    ];
    let length = context[0].len() + range.len() + context[1].len();
    if length >= SHORT_BYTES {
        patterns.add_within(
            0,
            if length < LONG_BYTES { Scope::Command } else { Scope::Inputs },
            context,
            &recorded[range],
        );
    }
}

impl<'a> Trials<'a> {
    pub(crate) fn new(setting: Setting<'a>, stage: Stage<'a>) -> Self {
        Self {
            setting,
            stage,
            excused: BTreeSet::new(),
            passed: BTreeMap::new(),
            failed: BTreeSet::new(),
            verified: Vec::new(),
        }
    }

    /// Whether the replay repeats the run with only these items kept.
    pub(crate) fn passes(&mut self, kept: &Set, check: Check) -> Result<bool, Error> {
        let key = (kept.clone(), self.excused.len());
        if self.passed.contains_key(kept) || check == Check::Strict && self.failed.contains(&key) {
            return Ok(self.passed.contains_key(kept));
        }
        let changes = self.try_with(kept, check)?;
        let names: Vec<_> = kept.iter().map(|&number| self.setting.items[number].name()).collect();
        log::debug!(
            "the replay {} with these items kept: {names:?}",
            if changes.is_some() { "matches" } else { "differs" }
        );
        match changes {
            Some(changes) => _ = self.passed.insert(kept.clone(), changes),
            None => _ = self.failed.insert(key),
        }
        Ok(self.passed.contains_key(kept))
    }

    /// Leaves the stage with only these items kept, and says whether a replay of exactly that has matched.
    pub(crate) fn settle(&mut self, kept: &Set) -> Result<bool, Error> {
        if !self.passes(kept, Check::Strict)? {
            return Ok(false);
        }
        let changes = self.passed[kept].clone();
        if self.verified.contains(&changes) {
            self.stage.apply(&changes)?;
            return Ok(true);
        }
        Ok(self.replay(&changes)?.is_some_and(|log| log.entries().next().is_none()))
    }

    /// Returns the log of the writes that differ, or `None` after a divergence.
    fn replay(&mut self, changes: &Changes) -> Result<Option<Log>, Error> {
        self.stage.apply(changes)?;
        let Logged { log, divergence, .. } =
            self.setting.replays.run(self.stage.folder, self.setting.scratch, MISMATCHES)?;
        self.verified.extend((divergence.is_none() && log.entries().next().is_none()).then(|| changes.clone()));
        Ok(divergence.is_none().then_some(log))
    }

    fn try_with(&mut self, kept: &Set, check: Check) -> Result<Option<Changes>, Error> {
        let blanked = self.setting.items.iter().enumerate().filter(|(number, _)| !kept.contains(number));
        let blanked = blanked.flat_map(|(_, item)| &item.places).copied().collect();
        let (mut changes, mut excused) = (Changes { blanked, checksums: Vec::new() }, BTreeSet::new());
        for _ in 0..ROUNDS_MAX {
            let Some(log) = self.replay(&changes)? else { return Ok(None) };
            let Some(written) = self.judge(&log, check, &mut excused) else { return Ok(None) };
            let copies = if log.entries().next().is_some() { self.copies(&written)? } else { Vec::new() };
            if copies.is_empty() {
                self.excused.append(&mut excused);
                return Ok(Some(Changes { checksums: self.checksums(&log)?, ..changes }));
            }
            changes.blanked.extend(copies);
        }
        Ok(None)
    }

    /// The patterns of what the recording has written in place of the writes in `log`, unless one of those is not accepted.
    fn judge(&self, log: &Log, check: Check, excused: &mut BTreeSet<Position>) -> Option<Patterns> {
        let mut patterns = Patterns::default();
        let replayed = log.writes(|_| true);
        let recorded = self.setting.observed.log.writes(|position| replayed.contains_key(position));
        for (position, (replayed, is_output)) in &replayed {
            let (recorded, _) = recorded.get(position).filter(|(recorded, _)| recorded.len() == replayed.len())?;
            if recorded.iter().zip(replayed).any(|(old, new)| old != new && !new.eq_ignore_ascii_case(&PLACEHOLDER)) {
                if *is_output || check == Check::Strict && !self.excused.contains(position) {
                    return None;
                }
                excused.insert(*position);
            }
            for range in differences(recorded, replayed) {
                add_written(&mut patterns, recorded, range);
            }
        }
        Some(patterns)
    }

    /// The places at which the program has read one of `patterns`, and which are not blanked yet.
    fn copies(&self, patterns: &Patterns) -> io::Result<Vec<Extent>> {
        let (in_files, in_pipes) = (patterns.matcher(Scope::Inputs), patterns.matcher(Scope::Command));
        let mut copies = Vec::new();
        for source in &self.setting.sources.all {
            let matcher = if source.path.is_some() && !source.is_own { &in_files } else { &in_pipes };
            source
                .reads
                .values()
                .try_for_each(|text| matcher.search(self.setting.files, text, |_, place| copies.push(place)))?;
        }
        self.stage.not_blanked(copies)
    }

    fn checksums(&self, log: &Log) -> io::Result<Vec<(Extent, u32)>> {
        let mut mismatches = log.entries().filter(|(_, entry, _)| entry.kind == Kind::Mismatch).peekable();
        if mismatches.peek().is_none() {
            return Ok(Vec::new());
        }
        let Setting { files, recording, observed, .. } = self.setting;
        let mut records = Records::new(files, recording, observed.replayer.recording())?;
        let mut checksums = Vec::new();
        for (_, entry, _) in mismatches {
            let [found, left, _] = entry.values;
            let data = records.data((entry.thread, entry.rest))?;
            let end = data.bytes.saturating_sub(left as u64);
            checksums.push((data.part(end.saturating_sub(size_of::<u32>() as u64)..end), found as u32));
        }
        Ok(checksums)
    }
}
