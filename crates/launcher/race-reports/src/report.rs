//! The symbolized race report: one race for each pair of source locations and variable, certain races first.
//!
//! [`Report::new`] builds it from a [`RawReport`]. It unwinds the stacks ([`crate::locate`]), symbolizes them
//! (`naming`), drops pairs of atomic accesses (`atomics`), marks possible (`possible`) and suppressed races,
//! merges races with the same locations (`grouping`), and numbers the result.

mod atomics;
mod grouping;
mod naming;
mod possible;
mod regions;

use crate::annotations::Annotations;
use crate::classify::{Class, LoadUse};
use crate::fingerprint;
use crate::raw::{
    AccessKind, BrokenOff, Certainty, RaceKind, RawDivergence, RawReport, RawUnobserved, RawUnplaced, Setting,
};
use crate::suppressions::{self, Subject, Suppressions};
use relive_debuginfo::names::{DEBUG_ROOT, DebugCache, Frame, Global, Local, Scalar};
use relive_sources::{Lacking, Sources};
use relive_trace::races::DESCRIPTORS;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The options for building a report.
#[derive(Clone, Debug)]
pub struct Options {
    /// Rules for races to hide.
    pub suppressions: Suppressions,
    /// The user's declarations of atomic accesses and benign races.
    pub annotations: Annotations,
    /// Folders to search for separate debug information.
    pub debug_roots: Vec<PathBuf>,
    /// Modules whose files have moved, as (recorded path, current path).
    pub relocated: Vec<(PathBuf, PathBuf)>,
    /// What is known of the source. Building a report adds to it.
    pub sources: Sources,
    /// The debug information that has been read with these options.
    pub debug_cache: DebugCache,
    /// The program is taken to synchronise through atomics, so any move in stripped code may be one.
    pub uses_atomics: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            suppressions: Suppressions::default(),
            annotations: Annotations::default(),
            debug_roots: vec![DEBUG_ROOT.into()],
            relocated: Vec::new(),
            sources: Sources::default(),
            debug_cache: DebugCache::default(),
            uses_atomics: false,
        }
    }
}

/// The symbolized results of a race analysis.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The races: certain ones, then those after the first race, then possible ones, then suppressed ones.
    pub races: Vec<Race>,
    /// The threads that the races refer to.
    pub threads: Vec<Thread>,
    /// Racing bytes whose accesses are or may be atomic, as (address, byte mask). A further replay that treats them as
    /// synchronisation variables no longer finds the races that they order.
    pub atomics: Vec<(u64, u64)>,
    /// Instructions whose accesses to any heap block are declared atomic. They are used like `atomics`.
    pub atomic_instructions: Vec<u64>,
    /// The racing accesses that may both be atomic, for all that is known without their source.
    pub undecided: Vec<UndecidedPair>,
    /// Number of location pairs that were dropped because both accesses are atomic.
    pub atomic_pairs: usize,
    /// What could not be observed.
    pub unobserved: Vec<RawUnobserved>,
    /// Where the replay diverged, if it did.
    pub diverged: Option<RawDivergence>,
    /// Whether the replay finished writing its results.
    pub complete: bool,
    /// Racing bytes for which no pair of accesses was identified.
    pub unplaced: RawUnplaced,
    /// How much the recording covers, if it ended early.
    pub broken_off: Option<BrokenOff>,
    /// Advice on how to get better symbols, one line each.
    pub advice: Vec<String>,
    /// Suppressions that matched no race, each with its file and line.
    pub unused: Vec<String>,
}

/// Two racing accesses that only their source could tell from atomic operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndecidedPair {
    /// The first racing byte.
    pub address: u64,
    /// The racing bytes, as a mask.
    pub bytes: u64,
    /// The instructions, except those in system libraries.
    pub instructions: Vec<u64>,
    /// What would decide.
    pub lacking: Lacking,
}

/// The number of races in each class. A suppressed one counts as that only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, schemars::JsonSchema)]
pub struct Counts {
    /// Races that no other race precedes.
    pub certain: usize,
    /// Races after the first race.
    pub after_first: usize,
    /// Races whose accesses may be intended as atomics.
    pub possible: usize,
    /// Those of the possible races that are outside the system's libraries, and so leave the verdict undecided.
    pub undecided: usize,
    /// Pairs of atomic operations, by their declaration or an annotation. They are not listed as races.
    pub atomic: usize,
    /// Suppressed races of any certainty.
    pub suppressed: usize,
}

/// The overall result of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "RaceVerdict")]
pub enum Verdict {
    /// No race, or only suppressed ones and possible ones that depend on the system's libraries alone.
    #[serde(rename = "no-races")]
    Clean,
    /// No certain race, but a possible one outside the system's libraries.
    Undecided,
    /// At least one race.
    Races,
    /// No race, but the analysis is incomplete: the replay diverged or died, or the recording ended early.
    #[serde(rename = "incomplete")]
    Unfinished,
}

/// All races of one pair of source locations on one variable. The details describe the first of the most certain ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Race {
    /// The race's number in the report, from 1.
    pub number: usize,
    /// An identifier that is stable across recordings and unrelated source changes; see [`crate::fingerprint`].
    pub fingerprint: String,
    /// The kind of race.
    pub kind: RaceKind,
    /// How certain the race is.
    pub certainty: Certainty,
    /// The reason, if both accesses could be atomic operations, or ordered by some, and so not a race.
    pub doubt: Option<String>,
    /// For a possible race: what is missing, if that is a file.
    pub lacking: Option<Lacking>,
    /// For a possible race outside the system's libraries: what the user can do to decide it.
    pub to_decide: Option<String>,
    /// Whether the replay has seen a locked instruction or a futex call use the bytes.
    pub is_on_variable: bool,
    /// The first racing byte.
    pub address: u64,
    /// The racing bytes: bit `i` stands for the byte at `address + i`.
    pub bytes: u64,
    /// All bytes on which these locations race: a byte mask for each cache line (address / 64).
    pub lines: BTreeMap<u64, u64>,
    /// The object that contains the racing bytes.
    pub object: Object,
    /// If the object is not a variable: the struct type and member that the code accesses, e.g. `node.next`.
    pub member: Option<String>,
    /// That member's type, if it is a scalar.
    pub scalar: Option<Scalar>,
    /// How often the race occurred.
    pub count: u64,
    /// Both accesses, in the order of the replay.
    pub accesses: [Access; 2],
    /// For a pending buffer: the call that has completed its operation later, if one has.
    pub completion: Option<Origin>,
    /// Whether both accesses are plain writes, in this race or in one that was merged into it.
    pub has_two_writes: bool,
    /// For a variable of an OpenMP region: the other source lines at which it races, with their files.
    pub other_lines: BTreeSet<(String, u32)>,
    /// The text of the rule that hides the race.
    pub suppressed: Option<String>,
    /// A suggested rule that would hide it.
    pub suppression: Option<String>,
}

/// A thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Thread {
    /// Its index in the recording.
    pub number: u32,
    /// Its name in the thread tree.
    pub name: String,
    /// The name that the program gave it; may be empty.
    pub label: String,
    /// The creating thread.
    pub creator: Option<u32>,
    /// The stack at its creation.
    pub created: Vec<Frame>,
}

/// One of the two accesses of a race.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// The thread's number.
    pub thread: u32,
    /// Number of recorded events that the thread had completed.
    pub event: u64,
    /// The instruction's address in the replayed process. If relive's library made the access for the program, the
    /// return address of the program's call.
    pub pc: u64,
    /// How often the thread had reached that address since its last event.
    pub count_since_event: u64,
    /// The kind of access.
    pub kind: AccessKind,
    /// Whether the static type of the accessed memory is atomic. Computed only if the object is not a variable.
    pub typed_atomic: bool,
    /// The class of the instruction. An access that a call makes is plain.
    pub class: Class,
    /// For a load whose class is undecided: what the code does with the value.
    pub load_use: LoadUse,
    /// Whether debug information says that the instruction is C++.
    pub is_cpp: bool,
    /// Whether the source of the innermost frame of user code is missing or changed, and so must not be quoted.
    pub lacks_source: bool,
    /// Address of the first accessed byte.
    pub address: u64,
    /// Size in bytes; 0 if unknown.
    pub size: u64,
    /// The value that was read or written, if it has at most eight bytes.
    pub value: Option<u64>,
    /// For a longer access, the first contiguous racing bytes as it read or wrote them; empty if unknown.
    pub content: Vec<u8>,
    /// The context of the access.
    pub setting: Setting,
    /// The stack, innermost frame first.
    pub stack: Vec<Frame>,
    /// The locks that the thread held.
    pub locks: Vec<Lock>,
    /// The thread's last synchronisation before the access.
    pub before: Option<Sync>,
    /// The thread's first synchronisation after the access.
    pub after: Option<Sync>,
}

/// A lock that was held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lock {
    /// The lock object.
    pub address: u64,
    /// Its name, if it is a variable.
    pub name: Option<String>,
    /// Held for reading.
    pub shared: bool,
    /// The stack at its acquisition.
    pub taken: Vec<Frame>,
}

/// A synchronisation operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sync {
    /// The event's number in its thread.
    pub event: u64,
    /// The operation's name.
    pub operation: String,
    /// The object, or 0.
    pub object: u64,
    /// The object's name, if it is a variable.
    pub name: Option<String>,
}

/// The object that contains the racing bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Object {
    /// Memory of unknown origin.
    #[default]
    Unknown,
    /// A variable with a fixed address, or another part of a module.
    Global(Global),
    /// A part of a thread's stack.
    Stack {
        /// The thread that owns the stack.
        thread: u32,
        /// The variable.
        local: Option<Local>,
    },
    /// A part of a thread's thread-local storage.
    ThreadLocal {
        /// The thread that owns the storage.
        thread: u32,
        /// The variable.
        variable: Option<Global>,
    },
    /// A heap block.
    Heap(Block),
}

/// A heap block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Block {
    /// First address.
    pub start: u64,
    /// Bytes that the program asked for.
    pub size: u64,
    /// Where it was allocated.
    pub allocated: Origin,
    /// Where it was freed, if it was.
    pub freed: Option<Origin>,
}

/// The thread and stack that allocated or freed a block, or completed an MPI operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The thread, if it is known.
    pub thread: Option<u32>,
    /// The stack; may be empty.
    pub stack: Vec<Frame>,
}

impl Object {
    /// The variable's name with the member path, if the object is a variable.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Global(global) | Self::ThreadLocal { variable: Some(global), .. } => global.name.as_deref(),
            Self::Stack { local, .. } => local.as_ref().map(|local| local.name.as_str()),
            Self::Unknown | Self::Heap(_) | Self::ThreadLocal { variable: None, .. } => None,
        }
    }

    /// The type of the variable's racing member, if it is a scalar.
    fn scalar(&self) -> Option<&Scalar> {
        match self {
            Self::Global(global) | Self::ThreadLocal { variable: Some(global), .. } => global.scalar.as_ref(),
            Self::Stack { local, .. } => local.as_ref()?.scalar.as_ref(),
            Self::Unknown | Self::Heap(_) | Self::ThreadLocal { variable: None, .. } => None,
        }
    }

    /// The variable's name without the member path.
    pub fn variable(&self) -> Option<&str> {
        match self {
            Self::Global(global) | Self::ThreadLocal { variable: Some(global), .. } => global.whole(),
            Self::Stack { local, .. } => local.as_ref().map(Local::whole),
            Self::Unknown | Self::Heap(_) | Self::ThreadLocal { variable: None, .. } => None,
        }
    }
}

impl Race {
    /// The file descriptor, if this is a race between its use and its `close`.
    pub fn descriptor(&self) -> Option<u64> {
        (self.object == Object::Unknown && self.size() == 1 && DESCRIPTORS.contains(&self.address))
            .then(|| self.address - DESCRIPTORS.start)
    }

    /// Bytes from the first racing one to the last.
    pub fn size(&self) -> u64 {
        u64::from(self.bytes.bit_width())
    }

    /// The total number of bytes on which these locations race.
    pub(crate) fn bytes_in_all(&self) -> u64 {
        self.lines.values().map(|bytes| u64::from(bytes.count_ones())).sum()
    }

    /// Formats the value of `access` by the variable's type, if it accessed exactly that scalar.
    pub fn value(&self, access: &Access) -> Option<String> {
        let base = self.object.scalar().or(self.scalar.as_ref())?;
        let is_whole = access.address.checked_add(base.offset) == Some(self.address) && access.size == base.size;
        access.value.filter(|_| is_whole).map(|bits| base.text(bits))
    }

    /// The frames of both accesses.
    pub fn stacks(&self) -> [&[Frame]; 2] {
        [&self.accesses[0].stack, &self.accesses[1].stack]
    }
}

impl Report {
    /// Builds the report: symbolizes, suppresses, groups and numbers the raw races.
    pub fn new(raw: &RawReport, options: &Options) -> Self {
        let raw = &crate::locate::located(raw, &options.relocated);
        let namers: Vec<_> = raw.all_images().map(|image| naming::Namer::new(image, options)).collect();
        let races = namers.iter().flat_map(naming::Namer::races);
        let (atomic, mut races): (Vec<Race>, Vec<Race>) =
            races.partition(|race| atomics::are_both(race, &options.annotations) || possible::are_atomic_moves(race));
        let perhaps = races.iter().filter(|race| atomics::are_perhaps_both(race));
        let atomics = atomic.iter().chain(perhaps).map(|race| (race.address, race.bytes)).collect();
        let atomic_instructions = atomics::instructions(&atomic);
        let undecided = possible::mark(&mut races, &options.annotations);
        let rules = options.suppressions.rules();
        let mut used = vec![false; rules.len()];
        for race in &mut races {
            let data = [race.object.name(), race.object.variable()];
            let subject = Subject { stacks: race.stacks(), data };
            let matching = if race.kind.is_misuse() { Suppressions::matching_misuse } else { Suppressions::matching };
            let rule = matching(&options.suppressions, &subject);
            if let Some(rule) = rule {
                race.suppressed = Some(rules[rule].to_string());
                used[rule] = true;
            } else {
                race.suppressed = options.annotations.benign(race);
            }
        }
        let mut races = grouping::group(races);
        for race in &mut races {
            race.doubt = race.doubt.take().or(atomics::doubt(race).map(str::to_owned));
            race.suppression = suppressions::suggestion(race.stacks(), race.object.variable());
            race.fingerprint = fingerprint::of(race);
        }
        races.sort_by_key(|race| (race.suppressed.is_some(), race.certainty, race.to_decide.is_none()));
        races.iter_mut().enumerate().for_each(|(index, race)| race.number = index + 1);
        let about_races = |rule: &suppressions::Rule| !matches!(rule.kind, suppressions::RuleKind::Other(_));
        // Advice about missing symbols is useful only if some race is shown.
        let advisers = if races.iter().any(|race| race.suppressed.is_none()) { &namers[..] } else { &[] };
        let advice: BTreeSet<_> = advisers.iter().flat_map(naming::Namer::advice).collect();
        let unused = rules.iter().zip(used).filter(|(rule, used)| !used && about_races(rule));
        Self {
            races,
            atomics,
            atomic_instructions,
            undecided,
            atomic_pairs: grouping::group(atomic).len(),
            threads: naming::threads(&namers),
            unobserved: raw.unobserved.clone(),
            diverged: raw.diverged.clone(),
            complete: raw.complete,
            unplaced: raw.unplaced,
            broken_off: raw.broken_off.clone(),
            advice: advice.into_iter().collect(),
            unused: unused.map(|(rule, _)| format!("{rule} ({}:{})", rule.file, rule.line)).collect(),
        }
    }

    /// The thread with this number.
    pub fn thread(&self, number: u32) -> Option<&Thread> {
        self.threads.iter().find(|thread| thread.number == number)
    }

    /// Counts the races in each class.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts { atomic: self.atomic_pairs, ..Counts::default() };
        for race in &self.races {
            *match (&race.suppressed, race.certainty) {
                (Some(_), _) => &mut counts.suppressed,
                (None, Certainty::Certain) => &mut counts.certain,
                (None, Certainty::AfterFirst) => &mut counts.after_first,
                (None, Certainty::PossibleAtomic) => &mut counts.possible,
            } += 1;
            counts.undecided += usize::from(race.suppressed.is_none() && race.to_decide.is_some());
        }
        counts
    }

    /// Whether the analysis covered everything that the user asked to record.
    pub fn is_exhaustive(&self) -> bool {
        self.complete && self.diverged.is_none() && self.broken_off.is_none()
    }

    /// What would decide the undecided races, one line for each cause.
    pub fn to_decide(&self) -> BTreeSet<&str> {
        let shown = self.races.iter().filter(|race| race.suppressed.is_none());
        shown.filter_map(|race| race.to_decide.as_deref()).collect()
    }

    /// The overall result. A certain race from the detection pass counts even if the identification pass diverged before
    /// reaching it.
    pub fn verdict(&self) -> Verdict {
        let counts = self.counts();
        if counts.certain + counts.after_first > 0 || self.unplaced.certain {
            Verdict::Races
        } else if !self.is_exhaustive() {
            Verdict::Unfinished
        } else if counts.undecided > 0 {
            Verdict::Undecided
        } else {
            Verdict::Clean
        }
    }
}

#[cfg(test)]
mod tests;
