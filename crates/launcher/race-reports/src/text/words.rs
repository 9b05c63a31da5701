//! Short phrases for the text report: access kinds, threads, certainty, values, and a race's headline.

use crate::raw::{AccessKind, Certainty, RaceKind, Setting};
use crate::report::{Access, Object, Race, Report};
use relive_debuginfo::frames::{describe, user_frame};
use relive_debuginfo::names::{Frame, Global};
use relive_trace::races::{OPENMP_ATOMIC, OPENMP_CRITICAL};

/// The headline of the race that has most likely made a replay diverge.
pub fn first_cause(mut report: Report) -> Option<String> {
    // A later race, or one that may be an atomic access, can be an effect of the divergence or no race at all.
    let race = report.races.first_mut().filter(|race| race.certainty == Certainty::Certain)?;
    // Which access comes first differs from one replay to the next.
    if race.kind == RaceKind::Data {
        race.accesses.sort_by_key(|access| matches!(access.kind, AccessKind::Read | AccessKind::AtomicRead));
    }
    Some(headline(race))
}

/// The race in one line: its kind, both locations and the object.
pub fn headline(race: &Race) -> String {
    let [first, second] = &race.accesses;
    let object = object(race);
    let (first_at, second_at) = (location(&first.stack), location(&second.stack));
    let (does, then) = (verb_in(race, first), verb_in(race, second));
    match race.kind {
        RaceKind::Data => format!("data race: {first_at} {does} {object}, {second_at} {then} it, unordered"),
        RaceKind::Free => format!("race with free: {first_at} {does} {object}, {second_at} {then} it, unordered"),
        RaceKind::UseAfterFree => format!("use after free: {first_at} {does} {object}, {second_at} {then} it later"),
        RaceKind::ForeignUnlock => {
            format!("unlock by another thread: {first_at} {does} {object}, {second_at} {then} it")
        }
        RaceKind::DestroyedLocked => {
            format!("locked mutex destroyed: {first_at} {does} {object}, {second_at} {then} it")
        }
        RaceKind::PendingBuffer => {
            let end = race.completion.as_ref().map_or_default(|call| format!(" at {}", location(&call.stack)));
            format!("pending buffer: {first_at} {does} {object}, {second_at} {then} it before the completion{end}")
        }
    }
}

fn location(stack: &[Frame]) -> String {
    user_frame(stack).map_or_else(|| "an unknown place".to_owned(), describe)
}

/// The verb for an access of this race.
pub(super) fn verb_in(race: &Race, access: &Access) -> &'static str {
    match (race.descriptor(), access.kind) {
        (None, kind) => verb(kind),
        (_, AccessKind::Write) => "closes",
        _ => "uses",
    }
}

/// The verb for an access.
pub(crate) const fn verb(kind: AccessKind) -> &'static str {
    match kind {
        AccessKind::Read => "reads",
        AccessKind::Write => "writes",
        AccessKind::AtomicRead => "atomically reads",
        AccessKind::AtomicWrite => "atomically writes",
        AccessKind::Free => "frees",
        AccessKind::Synchronise => "synchronises on",
        AccessKind::Lock => "locks",
        AccessKind::Unlock => "unlocks",
        AccessKind::Destroy => "destroys",
        AccessKind::Send => "starts to send",
        AccessKind::Receive => "starts to receive",
    }
}

/// The racing data in a few words.
fn object(race: &Race) -> String {
    match &race.object {
        _ if let Some(number) = race.descriptor() => format!("file descriptor {number}"),
        Object::Heap(_) => match &race.member {
            Some(member) => format!("{member} in a heap block"),
            None => "a heap block".to_owned(),
        },
        Object::Stack { local: Some(local), .. } => format!("{} of {}()", local.name, local.function),
        Object::Stack { local: None, .. } if let Some(name) = &race.member => name.clone(),
        Object::Global(Global { name: Some(name), .. })
        | Object::ThreadLocal { variable: Some(Global { name: Some(name), .. }), .. } => name.clone(),
        _ => match &race.member {
            Some(member) => format!("{member} at {:#x}", race.address),
            None => format!("{} at {:#x}", plural(race.size(), "byte"), race.address),
        },
    }
}

/// Describes how certain a race is.
pub(super) fn certainty(race: &Race) -> String {
    let class = match race.certainty {
        Certainty::Certain if race.kind.is_misuse() => "certain: POSIX leaves the behaviour undefined",
        Certainty::Certain if race.kind == RaceKind::PendingBuffer => "certain: MPI leaves the result undefined",
        Certainty::Certain => "certain: the recording has no race before it",
        Certainty::AfterFirst => "after the first race: it may be a consequence of that one",
        Certainty::PossibleAtomic => {
            return format!("possible: {}", race.doubt.as_deref().unwrap_or("atomic accesses are plain moves as well"));
        }
    };
    let doubt = race.doubt.as_ref().map_or_default(|doubt| format!("; but {doubt}"));
    format!("{class}{doubt}")
}

/// `thread 0.1 "worker"`.
pub(super) fn thread(report: &Report, number: u32) -> String {
    match report.thread(number) {
        None => format!("thread number {number}"),
        Some(thread) if thread.label.is_empty() => format!("thread {}", thread.name),
        Some(thread) => format!("thread {} \"{}\"", thread.name, thread.label),
    }
}

/// Describes the context of an access, unless it is ordinary.
pub(super) fn setting(setting: Setting) -> Option<String> {
    match setting {
        Setting::Ordinary => None,
        Setting::Constructor => Some("in a constructor".to_owned()),
        Setting::Exit => Some("while the process exits".to_owned()),
        Setting::Signal(number) => Some(format!("in the handler of signal {number}")),
    }
}

/// Maximum number of bytes shown for a long access.
const BYTES_SHOWN: usize = 8;

/// Formats the value of an access by its type. Without a type, small numbers are decimal and large ones hexadecimal.
/// For a long access, shows the racing bytes.
pub(super) fn value(race: &Race, access: &Access) -> Option<String> {
    if access.value.is_none() && !access.content.is_empty() {
        let shown = digits(&access.content[..access.content.len().min(BYTES_SHOWN)], " ");
        let more = if access.content.len() > BYTES_SHOWN { " …" } else { "" };
        return Some(format!("racing bytes:{shown}{more}"));
    }
    let value = access.value?;
    let plain = || if value < 1_000_000 { format!("{value}") } else { format!("{value:#x}") };
    Some(format!("value {}", race.value(access).unwrap_or_else(plain)))
}

/// Two hexadecimal digits for each byte, each pair preceded by `before`.
pub(crate) fn digits(bytes: &[u8], before: &str) -> String {
    bytes.iter().fold(String::new(), |text, byte| text + &format!("{before}{byte:02x}"))
}

/// `1 byte`, `2 bytes`.
pub(super) fn plural(count: u64, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// The name of a synchronisation object, or else its address.
pub(super) fn named(name: Option<&str>, address: u64) -> String {
    match (name, address) {
        (Some(name), _) => name.to_owned(),
        (None, OPENMP_CRITICAL) => "the unnamed critical section".to_owned(),
        (None, OPENMP_ATOMIC) => "OpenMP's lock for atomic updates".to_owned(),
        (None, _) => format!("{address:#x}"),
    }
}
