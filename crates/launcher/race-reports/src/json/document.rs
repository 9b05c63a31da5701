//! The types of the race report in JSON. Their doc comments are the descriptions in `docs/races.schema.json`.

use crate::raw::{AccessKind, BrokenOff, Certainty, RaceKind, RawUnobserved, RawUnplaced};
use crate::report::{Counts, Verdict};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;

const HEX: &str = "^0x[0-9a-f]+$";

/// One replay's races. All keys are always there; what is not known is null.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Races")]
#[expect(missing_debug_implementations, reason = "other crates only name it, for its schema")]
pub struct Document<'a> {
    /// The exit status is 0 for `no-races`, 66 for `races`, and 125 for the others.
    pub(super) verdict: Verdict,
    /// What would decide the undecided races, one sentence for each cause.
    pub(super) to_decide: BTreeSet<&'a str>,
    /// Certain ones first, then those after the first race, then possible ones, then suppressed ones.
    pub(super) races: Vec<RaceJson<'a>>,
    /// The number of races in each class.
    pub(super) counts: Counts,
    /// What the replay could not observe: a race there is not found.
    pub(super) unobserved: &'a [RawUnobserved],
    /// Null unless the replay left its recording.
    pub(super) diverged: Option<DivergedJson<'a>>,
    /// Null unless the recording ended before the program.
    pub(super) broken_off: Option<&'a BrokenOff>,
    /// The replay came to the end of its findings, as the recording did: the recording did not break off, the replay
    /// did not diverge, and every process told all that it had done.
    pub(super) complete: bool,
    /// The racing bytes that are in none of the races.
    pub(super) unplaced: RawUnplaced,
    /// What would give better names, for people.
    pub(super) advice: &'a [String],
    /// Suppressions that hid nothing, each with its file and line.
    pub(super) unused_suppressions: &'a [String],
}

/// Where the replay left its recording; the races happened before.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Divergence")]
pub(super) struct DivergedJson<'a> {
    /// The thread's name; null where only words tell it.
    pub(super) thread: Option<String>,
    /// How many events it had behind it; null where only words tell it.
    pub(super) event: Option<u64>,
    /// What it did, in words.
    pub(super) what: &'a str,
}

/// All races of one pair of source places; addresses, values and stacks are those of the first.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Race")]
pub(super) struct RaceJson<'a> {
    /// From 1 on: what `relive replay --gdb --at-race` takes.
    pub(super) id: usize,
    /// The same in another recording, and after changes elsewhere in the source.
    pub(super) fingerprint: &'a str,
    /// How sure it is.
    pub(super) certainty: Certainty,
    /// Why both accesses may be atomic operations, or ordered by some, and so no race, for all that is known.
    pub(super) reason: Option<&'a str>,
    /// For a possible race outside the system's libraries: what would decide it.
    pub(super) to_decide: Option<&'a str>,
    /// What happened.
    pub(super) kind: RaceKind,
    /// In one line, for people.
    pub(super) summary: String,
    /// The first racing byte.
    #[schemars(pattern(HEX))]
    pub(super) address: String,
    /// Bytes from the first racing one to the last.
    pub(super) size: u64,
    /// The racing bytes: bit i stands for the byte at address + i.
    #[schemars(pattern(HEX))]
    pub(super) bytes: String,
    /// How many bytes race in these two places; the address and the bytes above are those of the race that is told.
    #[schemars(range(min = 1))]
    pub(super) bytes_in_all: u64,
    /// What lies at the racing bytes.
    pub(super) object: ObjectJson<'a>,
    /// How often.
    pub(super) count: u64,
    /// For a variable of an OpenMP region: the other source lines at which it races, as `file.c:31`.
    pub(super) other_lines: Vec<String>,
    /// What may be wrong with that region's clauses.
    pub(super) hint: Option<String>,
    /// Both accesses, in the order of the replay.
    #[schemars(length(equal = 2))]
    pub(super) accesses: Vec<AccessJson<'a>>,
    /// For a pending buffer: the call that has completed its operation later, if one has.
    pub(super) completion: Option<OriginJson<'a>>,
    /// The rule that hides it.
    pub(super) suppressed: Option<&'a str>,
    /// A rule that would hide it.
    pub(super) suppression: Option<&'a str>,
}

/// What lies at the racing bytes.
#[derive(Default, Serialize, JsonSchema)]
#[schemars(rename = "RacingObject")]
pub(super) struct ObjectJson<'a> {
    /// Where it lies.
    pub(super) kind: ObjectKind,
    /// The variable and which part of it: `table[3].count`. Of memory that is no variable, as on the heap, the type
    /// that the code takes it for, and the part: `node.next`.
    pub(super) name: Option<&'a str>,
    /// The first address of the variable or block.
    #[schemars(pattern(HEX))]
    pub(super) start: Option<String>,
    /// Its bytes.
    pub(super) size: Option<u64>,
    /// The racing byte's distance from its start; from the module's, if there is no name.
    pub(super) offset: Option<u64>,
    /// The module of a global or thread-local variable.
    pub(super) module: Option<&'a str>,
    /// The function of a variable on a stack.
    pub(super) function: Option<&'a str>,
    /// The thread whose stack or thread-local variable it is.
    pub(super) thread: Option<String>,
    /// Where the variable is declared.
    pub(super) declared: Option<DeclaredJson<'a>>,
    /// Who allocated the heap block.
    pub(super) allocated: Option<OriginJson<'a>>,
    /// Who freed the heap block.
    pub(super) freed: Option<OriginJson<'a>>,
}

/// Where a variable is declared.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Declaration")]
pub(super) struct DeclaredJson<'a> {
    /// As the compiler was given it.
    pub(super) file: &'a str,
    /// From 1 on.
    pub(super) line: u64,
}

/// Who allocated or freed a block, or completed an MPI operation.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Origin")]
pub(super) struct OriginJson<'a> {
    /// The thread's name.
    pub(super) thread: Option<String>,
    /// Where. Innermost first; an inlined function has a frame of its own.
    pub(super) stack: Vec<FrameJson<'a>>,
}

/// One of the two accesses.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Access")]
pub(super) struct AccessJson<'a> {
    /// The thread's name in the tree of threads: 0, 0.1, …
    pub(super) thread: String,
    /// Its index in the recording.
    pub(super) thread_number: u32,
    /// What the program calls it.
    pub(super) thread_label: Option<&'a str>,
    /// What it did.
    pub(super) kind: AccessKind,
    /// What the thread was in the middle of.
    pub(super) setting: SettingJson,
    /// The signal whose handler ran.
    pub(super) signal: Option<u32>,
    /// The first byte that it touched.
    #[schemars(pattern(HEX))]
    pub(super) address: String,
    /// How many bytes; 0 if that is not known.
    pub(super) size: u64,
    /// What was read or written, if it has eight bytes or fewer.
    #[schemars(pattern(HEX))]
    pub(super) value: Option<String>,
    /// The same as the variable's type says it, for people: -7, 1.5, null; null if the access is not of one such
    /// variable.
    pub(super) value_text: Option<String>,
    /// Of an access to more than eight bytes: of those that race, from the race's address on, the ones side by side as
    /// they were read or written, two digits each.
    #[schemars(pattern("^([0-9a-f]{2})+$"))]
    pub(super) racing_bytes: Option<String>,
    /// How many recorded events the thread had behind it.
    pub(super) event: u64,
    /// How often it had come to the instruction since then, this time included.
    pub(super) count_since_event: u64,
    /// The instruction's address in the replayed process.
    #[schemars(pattern(HEX))]
    pub(super) counter: String,
    /// Where. Innermost first; an inlined function has a frame of its own.
    pub(super) stack: Vec<FrameJson<'a>>,
    /// What the thread held.
    pub(super) locks: Vec<LockJson<'a>>,
    /// The thread's last operation before the access.
    pub(super) before: Option<SyncJson<'a>>,
    /// The thread's first operation after the access.
    pub(super) after: Option<SyncJson<'a>>,
    /// The name of the thread that created this one.
    pub(super) created_by: Option<String>,
    /// Where the thread was created. Innermost first; an inlined function has a frame of its own.
    pub(super) created_at: Vec<FrameJson<'a>>,
}

/// One frame of a stack.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "RaceFrame")]
pub(super) struct FrameJson<'a> {
    /// Its name, demangled.
    pub(super) function: Option<&'a str>,
    /// The source file.
    pub(super) file: Option<&'a str>,
    /// The line; of a caller, that of the call.
    pub(super) line: Option<u32>,
    /// The column.
    pub(super) column: Option<u32>,
    /// The module's path; null outside of every module.
    pub(super) module: Option<&'a str>,
    /// The address as addr2line takes it for the module: of a caller one less than the address to which the call
    /// returns.
    #[schemars(pattern(HEX))]
    pub(super) offset: String,
    /// The function is inlined into the next frame's.
    pub(super) inlined: bool,
}

/// A lock that was held.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Lock")]
pub(super) struct LockJson<'a> {
    /// The lock object.
    #[schemars(pattern(HEX))]
    pub(super) address: String,
    /// Its name, if it is a variable.
    pub(super) name: Option<&'a str>,
    /// Held for reading.
    pub(super) shared: bool,
    /// Where it was taken. Innermost first; an inlined function has a frame of its own.
    pub(super) taken_at: Vec<FrameJson<'a>>,
}

/// The thread's last operation before the access, or its first one after it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Synchronisation")]
pub(super) struct SyncJson<'a> {
    /// Its number in the thread.
    pub(super) event: u64,
    /// What it was.
    pub(super) operation: &'a str,
    /// The object.
    #[schemars(pattern(HEX))]
    pub(super) object: Option<String>,
    /// The object's name, if it is a variable.
    pub(super) name: Option<&'a str>,
}

/// Where an object lies.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ObjectKind {
    Global,
    Stack,
    ThreadLocal,
    Heap,
    #[default]
    Unknown,
}

/// What a thread was in the middle of.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Setting")]
pub(super) enum SettingJson {
    /// Ordinary code.
    Ordinary,
    /// A constructor, before `main`.
    Constructor,
    /// A destructor or handler at the process's exit.
    Exit,
    /// A signal handler.
    Signal,
}
