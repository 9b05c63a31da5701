//! Writes a race report as one JSON object.
//!
//! Addresses, offsets and values are strings like `"0x1f"`, because some readers round numbers above 2^53.

mod document;

use crate::raw::{NO_THREAD, Setting};
use crate::report::{Access, Block, Lock, Object, Origin, Race, Report, Sync};
use crate::text::digits;
pub use document::Document;
use document::{AccessJson, DeclaredJson, DivergedJson, FrameJson, LockJson, ObjectJson, ObjectKind, OriginJson};
use document::{RaceJson, SettingJson, SyncJson};
use relive_debuginfo::names::Frame;

impl Report {
    /// The report as one JSON object, without a trailing newline.
    ///
    /// # Panics
    /// Never: strings and numbers always serialise.
    pub fn json(&self) -> String {
        serde_json::to_string_pretty(&Document::new(self)).expect("strings and numbers")
    }
}

fn hex(number: u64) -> String {
    format!("{number:#x}")
}

fn stack(frames: &[Frame]) -> Vec<FrameJson<'_>> {
    frames.iter().map(FrameJson::new).collect()
}

impl<'a> FrameJson<'a> {
    fn new(frame: &'a Frame) -> Self {
        Self {
            function: frame.function.as_deref(),
            file: frame.file.as_deref(),
            line: frame.line,
            column: frame.column,
            module: frame.module.as_deref(),
            offset: hex(frame.offset),
            inlined: frame.inlined,
        }
    }
}

impl<'a> Document<'a> {
    fn new(report: &'a Report) -> Self {
        Self {
            verdict: report.verdict(),
            to_decide: report.to_decide(),
            races: report.races.iter().map(|race| RaceJson::new(report, race)).collect(),
            counts: report.counts(),
            unobserved: &report.unobserved,
            diverged: report.diverged.as_ref().map(|diverged| {
                // A divergence without a thread has no event number either.
                let known = diverged.thread != NO_THREAD;
                DivergedJson {
                    thread: known.then(|| thread(report, diverged.thread)),
                    event: known.then_some(diverged.event),
                    what: &diverged.what,
                }
            }),
            broken_off: report.broken_off.as_ref(),
            complete: report.is_exhaustive(),
            unplaced: report.unplaced,
            advice: &report.advice,
            unused_suppressions: &report.unused,
        }
    }
}

impl<'a> RaceJson<'a> {
    fn new(report: &'a Report, race: &'a Race) -> Self {
        Self {
            id: race.number,
            fingerprint: &race.fingerprint,
            certainty: race.certainty,
            reason: race.doubt.as_deref(),
            to_decide: race.to_decide.as_deref(),
            kind: race.kind,
            summary: crate::text::headline(race),
            address: hex(race.address),
            size: race.size(),
            bytes: hex(race.bytes),
            bytes_in_all: race.bytes_in_all(),
            object: ObjectJson::new(report, race),
            count: race.count,
            other_lines: race.other_locations(),
            hint: race.hint(),
            accesses: race.accesses.iter().map(|access| AccessJson::new(report, race, access)).collect(),
            completion: race.completion.as_ref().map(|call| OriginJson::new(report, call)),
            suppressed: race.suppressed.as_deref(),
            suppression: race.suppression.as_deref(),
        }
    }
}

impl<'a> OriginJson<'a> {
    fn new(report: &Report, origin: &'a Origin) -> Self {
        Self { thread: origin.thread.map(|number| thread(report, number)), stack: stack(&origin.stack) }
    }
}

impl<'a> ObjectJson<'a> {
    fn new(report: &'a Report, race: &'a Race) -> Self {
        let unknown = Self { name: race.object.name().or(race.member.as_deref()), ..Self::default() };
        match &race.object {
            Object::Unknown => unknown,
            Object::Global(global) => {
                let found = Self { kind: ObjectKind::Global, module: Some(&global.module), ..unknown };
                if global.name.is_none() {
                    return Self { offset: Some(global.offset), ..found };
                }
                found.placed(race.address, global.start, global.size, global.declared.as_ref())
            }
            Object::Stack { thread: owner, local } => {
                let found = Self { kind: ObjectKind::Stack, thread: Some(thread(report, *owner)), ..unknown };
                let Some(local) = local else { return found };
                let found = Self { function: Some(&local.function), ..found };
                found.placed(race.address, local.start, local.size, local.declared.as_ref())
            }
            Object::ThreadLocal { thread: owner, variable } => {
                let found = Self { kind: ObjectKind::ThreadLocal, thread: Some(thread(report, *owner)), ..unknown };
                let Some(global) = variable else { return found };
                let found = Self { module: Some(&global.module), ..found };
                found.placed(race.address, global.start, global.size, global.declared.as_ref())
            }
            Object::Heap(Block { start, size, allocated, freed }) => {
                let origin = |origin| OriginJson::new(report, origin);
                let (allocated, freed) = (Some(origin(allocated)), freed.as_ref().map(origin));
                Self { kind: ObjectKind::Heap, allocated, freed, ..unknown }.placed(race.address, *start, *size, None)
            }
        }
    }

    fn placed(self, address: u64, start: u64, size: u64, declared: Option<&'a (String, u64)>) -> Self {
        Self {
            start: Some(hex(start)),
            size: Some(size),
            offset: address.checked_sub(start),
            declared: declared.map(|(file, line)| DeclaredJson { file, line: *line }),
            ..self
        }
    }
}

impl<'a> AccessJson<'a> {
    fn new(report: &'a Report, race: &'a Race, access: &'a Access) -> Self {
        let known = report.thread(access.thread);
        let (setting, signal) = setting(access.setting);
        Self {
            thread: thread(report, access.thread),
            thread_number: access.thread,
            thread_label: known.map(|thread| thread.label.as_str()).filter(|label| !label.is_empty()),
            kind: access.kind,
            setting,
            signal,
            address: hex(access.address),
            size: access.size,
            value: access.value.map(hex),
            value_text: race.value(access),
            racing_bytes: (!access.content.is_empty()).then(|| digits(&access.content, "")),
            event: access.event,
            count_since_event: access.count_since_event,
            counter: hex(access.pc),
            stack: stack(&access.stack),
            locks: access.locks.iter().map(LockJson::new).collect(),
            before: access.before.as_ref().map(SyncJson::new),
            after: access.after.as_ref().map(SyncJson::new),
            created_by: known.and_then(|known| known.creator).map(|creator| thread(report, creator)),
            created_at: known.map_or_default(|known| stack(&known.created)),
        }
    }
}

impl<'a> LockJson<'a> {
    fn new(lock: &'a Lock) -> Self {
        let taken_at = stack(&lock.taken);
        Self { address: hex(lock.address), name: lock.name.as_deref(), shared: lock.shared, taken_at }
    }
}

impl<'a> SyncJson<'a> {
    fn new(sync: &'a Sync) -> Self {
        let object = (sync.object != 0).then(|| hex(sync.object));
        Self { event: sync.event, operation: &sync.operation, object, name: sync.name.as_deref() }
    }
}

/// The thread's name, or `#number` if the report does not know the thread.
fn thread(report: &Report, number: u32) -> String {
    report.thread(number).map_or_else(|| format!("#{number}"), |thread| thread.name.clone())
}

const fn setting(setting: Setting) -> (SettingJson, Option<u32>) {
    match setting {
        Setting::Ordinary => (SettingJson::Ordinary, None),
        Setting::Constructor => (SettingJson::Constructor, None),
        Setting::Exit => (SettingJson::Exit, None),
        Setting::Signal(number) => (SettingJson::Signal, Some(number)),
    }
}

#[cfg(test)]
mod tests;
