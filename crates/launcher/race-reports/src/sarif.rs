//! Writes a race report as SARIF 2.1.0, for tools that show findings next to the source.
//!
//! Each race is a result located at its first access, with the second access as a related location. Its code flow has
//! two thread flows, each from the thread's creation down its stack to the access. Certain races are errors, later and
//! undecided ones warnings, and other possible ones notes. Suppressed races are left out, because GitHub code scanning would show
//! them as open alerts. Code without line information is located by module and address.

mod locations;

use crate::raw::{Certainty, RaceKind};
use crate::report::{Access, Object, Race, Report, Verdict};
use crate::text::{coverage, headline};
pub use locations::{Locations, source_root};
use relive_debuginfo::frames::{describe, user_frame};
use serde_json::{Value, json};
use std::path::Path;

/// The SARIF rules: one for each kind of race.
const RULES: [RaceKind; 6] = RaceKind::ALL;

/// A SARIF log with one run of relive.
pub fn log(rules: &[Value], invocation: &Value, results: &[Value], places: &Locations) -> String {
    let mut run = json!({
        "tool": { "driver": { "name": "relive", "semanticVersion": env!("CARGO_PKG_VERSION"), "rules": rules }},
        "invocations": [invocation],
        "columnKind": "unicodeCodePoints",
        "results": results,
    });
    if let Some(bases) = places.bases() {
        run["originalUriBaseIds"] = bases;
    }
    escape_messages(&mut run);
    let log = json!({
        "$schema": "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json",
        "version": "2.1.0",
        "runs": [run],
    });
    format!("{log:#}")
}

/// In a SARIF message, square brackets make links and braces make placeholders. The program's names must stay text.
fn escape_messages(value: &mut Value) {
    if let Some(Value::String(text)) = value.pointer_mut("/message/text") {
        *text = text.replace('[', "\\[").replace(']', "\\]").replace('{', "{{").replace('}', "}}");
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(escape_messages),
        Value::Object(members) => members.values_mut().for_each(escape_messages),
        _ => {}
    }
}

impl Report {
    /// The source files of the racing accesses.
    pub fn source_files(&self) -> impl Iterator<Item = &str> {
        let accesses = self.races.iter().flat_map(|race| &race.accesses);
        accesses.filter_map(|access| user_frame(&access.stack)?.file.as_deref())
    }

    /// The report as a SARIF log with one run. Files under `source_root` get relative paths, as code scanning tools
    /// expect.
    pub fn sarif(&self, source_root: Option<&Path>) -> String {
        let places = Locations::new(source_root);
        let shown = self.races.iter().filter(|race| race.suppressed.is_none());
        let results: Vec<Value> = shown.map(|race| self.result(race, &places)).collect();
        log(&RULES.map(rule), &self.invocation(), &results, &places)
    }

    /// The SARIF invocation: whether the analysis was complete, and what it could not observe.
    fn invocation(&self) -> Value {
        let notification = |level: &str, text: String| json!({ "level": level, "message": { "text": text } });
        let unobserved = self.unobserved.iter();
        let mut notifications: Vec<Value> = unobserved
            .map(|one| notification("warning", format!("not observed: {} ({} times)", one.what, one.count)))
            .collect();
        notifications.extend(self.advice.iter().map(|line| notification("note", line.clone())));
        if let Some(diverged) = &self.diverged {
            notifications.push(notification("error", format!("the replay left its recording: {}", diverged.what)));
        }
        notifications.extend(self.broken_off.iter().map(|broken_off| notification("error", coverage(broken_off))));
        let is_undecided = self.verdict() == Verdict::Undecided;
        if is_undecided {
            notifications
                .extend(self.to_decide().iter().map(|line| notification("error", format!("undecided: {line}"))));
        }
        json!({
            "executionSuccessful": self.is_exhaustive() && !is_undecided,
            "properties": { "verdict": self.verdict() },
            "toolExecutionNotifications": notifications,
        })
    }

    fn result(&self, race: &Race, places: &Locations) -> Value {
        let [first, second] = &race.accesses;
        let main = user_frame(&first.stack).map(|frame| places.location(frame, None));
        let flows: Vec<Value> =
            race.accesses.iter().enumerate().map(|(at, access)| self.flow(access, at, places)).collect();
        json!({
            "ruleId": race.kind,
            "ruleIndex": RULES.iter().position(|&kind| kind == race.kind),
            "level": level(race),
            "message": { "text": headline(race) },
            "locations": main.into_iter().collect::<Vec<_>>(),
            "relatedLocations": numbered(self.related(race, second, places)),
            "codeFlows": [{
                "message": { "text": "both threads, unordered" },
                "threadFlows": flows,
            }],
            "stacks": [places.stack(&first.stack, &self.describe_access(first)), places.stack(&second.stack, &self.describe_access(second))],
            "partialFingerprints": { "reliveRace/v2": race.fingerprint },
            "occurrenceCount": race.count.max(1),
            "suppressions": [],
            "properties": {
                "number": race.number,
                "certainty": race.certainty,
                "reason": race.doubt,
                "toDecide": race.to_decide,
                "address": format!("{:#x}", race.address),
                "suppression": race.suppression,
            },
        })
    }

    /// The related locations: the second access, the completion of an MPI operation, and the allocation and release of a heap block.
    fn related(&self, race: &Race, second: &Access, places: &Locations) -> Vec<Value> {
        let mut related = Vec::new();
        related
            .extend(user_frame(&second.stack).map(|frame| places.location(frame, Some(self.describe_access(second)))));
        let completion = race.completion.as_ref().and_then(|call| user_frame(&call.stack));
        related.extend(completion.map(|frame| places.location(frame, Some("the operation is completed".to_owned()))));
        if let Object::Heap(block) = &race.object {
            let allocated = user_frame(&block.allocated.stack).map(|frame| (frame, "the block is allocated"));
            let freed =
                block.freed.as_ref().and_then(|freed| user_frame(&freed.stack)).map(|frame| (frame, "it is freed"));
            let origins = allocated.into_iter().chain(freed);
            related.extend(origins.map(|(frame, what)| places.location(frame, Some(what.to_owned()))));
        }
        related
    }

    /// The thread flow of an access: the thread's creation, its calls from the outermost inwards, its locks, and the
    /// access.
    fn flow(&self, access: &Access, order: usize, places: &Locations) -> Value {
        let step = |location: Value, level: usize| json!({ "location": location, "nestingLevel": level });
        let mut steps = Vec::new();
        let created = self.thread(access.thread).and_then(|thread| user_frame(&thread.created));
        steps.extend(created.map(|frame| step(places.location(frame, Some("the thread is created".to_owned())), 0)));
        let calls = access.stack.iter().skip(1).rev().filter(|frame| frame.file.is_some());
        for (level, frame) in calls.enumerate() {
            steps.push(step(places.location(frame, Some(format!("in {}", describe(frame)))), level + 1));
        }
        for lock in &access.locks {
            let name = lock.name.clone().unwrap_or_else(|| format!("{:#x}", lock.address));
            let taken = user_frame(&lock.taken).map(|frame| places.location(frame, Some(format!("{name} is taken"))));
            steps.extend(taken.map(|location| step(location, steps.len())));
        }
        let access_at = access.stack.first().map(|frame| places.location(frame, Some(self.describe_access(access))));
        let mut last = step(access_at.unwrap_or_else(|| Locations::address_only(access.pc)), steps.len());
        last["executionOrder"] = json!(order + 1);
        last["importance"] = json!("essential");
        steps.push(last);
        let thread = self.thread(access.thread).map_or_else(|| format!("#{}", access.thread), |it| it.name.clone());
        json!({ "id": thread, "message": { "text": self.describe_access(access) }, "locations": steps })
    }

    fn describe_access(&self, access: &Access) -> String {
        let name = self.thread(access.thread).map_or_else(|| format!("#{}", access.thread), |it| it.name.clone());
        let does = crate::text::verb(access.kind).trim_end_matches(" on");
        let label = self.thread(access.thread).map(|it| it.label.as_str()).filter(|label| !label.is_empty());
        let label = label.map_or_default(|label| format!(" \"{label}\""));
        format!("thread {name}{label} {does}")
    }
}

/// Gives each related location an id.
fn numbered(mut locations: Vec<Value>) -> Vec<Value> {
    for (index, location) in locations.iter_mut().enumerate() {
        location["id"] = json!(index + 1);
    }
    locations
}

fn rule(kind: RaceKind) -> Value {
    let (name, short) = match kind {
        RaceKind::Data => ("DataRace", "Two threads access the same bytes, one writes, and nothing orders them."),
        RaceKind::Free => ("RaceWithFree", "A block is freed while nothing orders that after another thread's use."),
        RaceKind::UseAfterFree => ("UseAfterFree", "A block is used after it was freed."),
        RaceKind::ForeignUnlock => ("ForeignUnlock", "A thread unlocks a mutex that another thread holds."),
        RaceKind::DestroyedLocked => ("DestroyedLocked", "A mutex is destroyed while it is locked."),
        RaceKind::PendingBuffer => ("PendingBuffer", "The buffer of an incomplete MPI operation is accessed."),
    };
    let (full, help) = match kind {
        RaceKind::Data => (
            "No synchronisation orders the two accesses, so their result depends on timing. In C, C++ and Rust the \
             behaviour is undefined.",
            "Hold the same lock at both accesses, make both atomic, or order them by a join, condition or barrier.",
        ),
        RaceKind::Free => (
            "One thread frees a block that another thread uses, and no synchronisation orders the two. Another \
             schedule uses freed memory.",
            "Free the block only after joining the other thread, or after it has given up its reference.",
        ),
        RaceKind::UseAfterFree => (
            "A thread accesses a heap block that has been freed. The memory may already belong to another object.",
            "Free the block only after its last use, and remove it from shared data first.",
        ),
        RaceKind::ForeignUnlock => (
            "Only the thread that has locked a mutex may unlock it. The holder still counts on excluding the others.",
            "Unlock the mutex in the thread that has locked it, or use a semaphore.",
        ),
        RaceKind::DestroyedLocked => (
            "The behaviour is undefined, and the holder may still unlock the mutex or use what it protects.",
            "Unlock the mutex first, and destroy it only when no other thread can use it.",
        ),
        RaceKind::PendingBuffer => (
            "The MPI library may read or write the buffer at any moment until the operation is complete.",
            "Complete the operation first, for example with MPI_Wait, or use another buffer.",
        ),
    };
    json!({
        "id": kind,
        "name": name,
        "shortDescription": { "text": short },
        "fullDescription": { "text": full },
        "help": { "text": help },
        "defaultConfiguration": { "level": "error" },
    })
}

const fn level(race: &Race) -> &'static str {
    match race.certainty {
        Certainty::Certain => "error",
        Certainty::AfterFirst => "warning",
        Certainty::PossibleAtomic if race.to_decide.is_some() => "warning",
        Certainty::PossibleAtomic => "note",
    }
}

#[cfg(test)]
mod tests;
