//! Formats an access with its stack and locks, and explains why two accesses are unordered.

use super::object::calls;
use super::page::{Page, Paint, cut, cut_front};
use super::words::{self, named, plural, thread};
use crate::raw::{AccessKind, RaceKind};
use crate::report::{Access, Lock, Race, Report, Sync};
use relive_debuginfo::frames::{function, module_offset, user_frame};
use relive_debuginfo::names::Frame;
use std::fmt;

/// Maximum number of frames shown for a stack.
const FRAMES_MAX: usize = 16;
/// Maximum width of a function name in a stack.
const NAME_MAX: usize = 48;

/// Writes one access. `again` omits the thread's creation, because the first access has shown it.
pub(super) fn write(page: &mut Page<'_>, report: &Report, race: &Race, access: &Access, again: bool) -> fmt::Result {
    page.hanging(2, 4, Paint::Bold, &what(report, race, access))?;
    if let Some(frame) = user_frame(&access.stack)
        && let (Some(file), Some(line)) = (&frame.file, frame.line)
        && !access.lacks_source
        && let Some(text) = page.source(file, line)
    {
        page.line(4, Paint::Source, &format!("{line} | {text}"))?;
    }
    stack(page, &access.stack)?;
    if !race.kind.is_misuse() && race.kind != RaceKind::PendingBuffer {
        let locks: Vec<String> = access.locks.iter().map(lock).collect();
        let holding = if locks.is_empty() { "no lock".to_owned() } else { locks.join("; ") };
        page.hanging(4, 6, Paint::Plain, &format!("holds {holding}"))?;
    }
    let Some(known) = report.thread(access.thread).filter(|_| !again) else { return Ok(()) };
    let Some(creator) = known.creator else { return Ok(()) };
    let created = format!("thread created by {}{}", thread(report, creator), calls(&known.created));
    page.hanging(4, 6, Paint::Plain, &created)
}

fn what(report: &Report, race: &Race, access: &Access) -> String {
    let size = match access.kind {
        AccessKind::Synchronise
        | AccessKind::Lock
        | AccessKind::Unlock
        | AccessKind::Destroy
        | AccessKind::Send
        | AccessKind::Receive => " it".to_owned(),
        _ if race.descriptor().is_some() => " it".to_owned(),
        _ if access.kind == AccessKind::Free || access.size == 0 => String::new(),
        _ => format!(" {}", plural(access.size, "byte")),
    };
    let value = words::value(race, access).map_or_default(|value| format!(", {value}"));
    let setting = words::setting(access.setting).map_or_default(|setting| format!(", {setting}"));
    format!("{} {}{size}{value}{setting}", thread(report, access.thread), words::verb_in(race, access))
}

fn stack(page: &mut Page<'_>, stack: &[Frame]) -> fmt::Result {
    let shown = &stack[..stack.len().min(FRAMES_MAX)];
    let widest = shown.iter().map(|frame| function(frame).chars().count()).max().unwrap_or(0).min(NAME_MAX);
    for (index, frame) in shown.iter().enumerate() {
        let name = cut(&function(frame), NAME_MAX);
        let room = page.width().saturating_sub(4 + 4 + widest + 2).max(20);
        let location = cut_front(&location(frame), room);
        page.line(4, Paint::Plain, &format!("{:<3} {name:<widest$}  {location}", format!("#{index}")))?;
    }
    match stack.len() - shown.len() {
        0 => Ok(()),
        more => page.line(4, Paint::Plain, &format!("and {more} more frames")),
    }
}

fn location(frame: &Frame) -> String {
    let location = match (&frame.file, frame.line, frame.column) {
        (Some(file), Some(line), Some(column)) => format!("{file}:{line}:{column}"),
        (Some(file), Some(line), None) => format!("{file}:{line}"),
        _ if frame.function.is_some() => module_offset(frame),
        _ => String::new(),
    };
    if frame.inlined { format!("{location} (inlined)") } else { location }
}

fn lock(lock: &Lock) -> String {
    let shared = if lock.shared { " for reading" } else { "" };
    let taken = calls(&lock.taken);
    let taken = if taken.is_empty() { taken } else { format!(", taken{taken}") };
    format!("{}{shared}{taken}", named(lock.name.as_deref(), lock.address))
}

/// Explains why the accesses are unordered, and lists the nearest synchronisation of each. A use after free gets only
/// the list.
pub(super) fn write_order(page: &mut Page<'_>, report: &Report, race: &Race) -> fmt::Result {
    let [first, second] = &race.accesses;
    let title = match race.kind {
        RaceKind::UseAfterFree => "The block was already freed. Nearest synchronisation:".to_owned(),
        RaceKind::ForeignUnlock | RaceKind::DestroyedLocked => return Ok(()),
        RaceKind::PendingBuffer => return page.hanging(2, 4, Paint::Plain, &completion(report, race)),
        RaceKind::Data | RaceKind::Free => format!("Why unordered: {}", reason(first, second)),
    };
    page.hanging(2, 4, Paint::Plain, &title)?;
    for access in &race.accesses {
        let before = match &access.before {
            Some(before) => sync(before),
            None if access.event == 0 => "its start".to_owned(),
            None => format!("event {}", access.event),
        };
        let after = access.after.as_ref().map_or_default(|after| format!(", then {}", sync(after)));
        let (who, does) = (thread(report, access.thread), words::verb(access.kind).trim_end_matches(" on"));
        page.hanging(4, 6, Paint::Plain, &format!("{who}: {before}, then it {does}{after}"))?;
    }
    Ok(())
}

fn completion(report: &Report, race: &Race) -> String {
    let Some(call) = &race.completion else { return "The replay ends before the operation is complete.".to_owned() };
    let who = call.thread.map_or_default(|number| format!(" by {}", thread(report, number)));
    format!("The operation is completed only later,{who}{}.", calls(&call.stack))
}

fn reason(first: &Access, second: &Access) -> String {
    if first.thread == second.thread {
        return "one thread made them in two OpenMP tasks, which may also run at the same time.".to_owned();
    }
    let common = first.locks.iter().find(|lock| second.locks.iter().any(|other| other.address == lock.address));
    let locks = match common {
        // If both held the lock exclusively, it would order them.
        Some(lock) => format!("both hold {}, but not both for writing,", named(lock.name.as_deref(), lock.address)),
        None if first.locks.is_empty() && second.locks.is_empty() => "neither holds a lock,".to_owned(),
        None => "they hold no lock in common,".to_owned(),
    };
    format!("{locks} and no synchronisation leads from one to the other.")
}

fn sync(sync: &Sync) -> String {
    let object = match (&sync.name, sync.object) {
        (None, 0) => String::new(),
        // Its object is one of relive's own.
        (None, _) if sync.operation == "libc-call" => String::new(),
        (name, address) => format!(" of {}", named(name.as_deref(), address)),
    };
    format!("{}{object} (event {})", sync.operation, sync.event)
}
