//! The identification pass: observes each access to a racing byte and finds the pairs of accesses that race.
//!
//! An access is saved as the program's registers and stack words, which the launcher unwinds into frames. It is kept
//! only while it can still be one half of a race.

use super::content::SavedValue;
use super::result_file::{ResultFile, read_input};
use super::{Access, Content, Pass};
use crate::{access_tool, atomics};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use blocks::Blocks;
use core::cell::OnceCell;
use core::ops::Range;
use dedup::RecentAccesses;
use hot::AccessCounts;
use locks::HeldLock;
use ordered_accesses::OrderedAccessCollector;
use relive_accesses::Later;
use relive_happens_before::{AccessTracker, Clock, Clocks, Epoch, Frontier, Table, Touch, Variables, ranges};
use relive_order::Kind;
use relive_rt::state::thread;
use relive_trace::races::result_file::STACK_WORDS_MAX;
use relive_trace::races::{RESULTS, WATCH, word};
use report_limit::{RacingPair, ReportLimit};
use saturated::Saturation;
use stacks::{RSP, Stack, Stacks, pointer_of_program};
pub(crate) use stores::Updates;

mod blocks;
mod chunks;
mod dedup;
mod encode;
mod findings;
mod hot;
mod library_internal;
mod locks;
mod mixed;
mod ordered_accesses;
mod pending_buffers;
mod progress;
mod recent_stacks;
mod report_limit;
mod saturated;
mod stacks;
mod stores;
mod variables;

pub(crate) use hot::is_hot;
pub(super) use progress::AllProgress;
pub(crate) use saturated::is_saturated;
pub(super) use stacks::stack_of_caller;

/// After this many consecutive duplicate accesses, the instruction that makes one is skipped. That covers a spin loop,
/// and the accesses after it are still checked.
const REPEATED_SKIP: u32 = 500;
/// After this many consecutive duplicate accesses, accesses to the same bytes are ignored until the thread's next
/// event. A race of another instruction in that time, which would be one more pair on the same bytes, is missed.
const REPEATED_MAX: u32 = 1000;
/// After this many accesses in a pass that follows atomics, only the first read and the first write of each byte in a
/// segment are checked. Each racing byte is still found, but not each pair of instructions.
const DETAILED_ACCESSES_MAX: u64 = 500_000;
/// Once this many records exist, accesses with the same instruction, call path and segment share one record.
const SEPARATE_RECORDS_MAX: usize = 1 << 14;

/// The state of the identification pass.
pub(super) struct IdentifyPass {
    detail: AccessTracker,
    variables: Variables,
    /// Instructions whose accesses count as synchronisation, whatever their address.
    atomic_instructions: BTreeSet<u64>,
    /// Atomic instructions that create no edge.
    relaxed_instructions: BTreeSet<u64>,
    /// The variables on which threads wait in the kernel. Even relaxed accesses to them create edges.
    futex_words: Variables,
    /// The instructions that have created an edge through a variable.
    synchronising: BTreeSet<u64>,
    updates: Updates,
    /// What the launcher has said about instructions, if the pass does not follow atomics.
    instructions: OnceCell<atomics::Instructions>,
    /// The addresses of the stores that have been reported as harmless.
    harmless: BTreeSet<u64>,
    progress: AllProgress,
    frontier: Frontier,
    records: Table<Record, u32>,
    next: u32,
    accesses: u64,
    stacks: Stacks,
    report_limit: ReportLimit,
    /// The mapped code files as of the last reported race.
    modules: Vec<u64>,
    are_modules_known: bool,
    threads: BTreeMap<u32, ThreadInfo>,
    blocks: Blocks,
    posted: BTreeMap<u64, pending_buffers::Posted>,
    chunks: chunks::ChunkConflicts,
    saturated: Saturation,
    counts: AccessCounts,
    collector: OrderedAccessCollector,
    /// The races of the last access, which the next recording will order.
    to_order: Vec<RacingPair>,
    result_file: ResultFile,
    begun: bool,
}

/// A saved access, or several that differ only in their address.
struct Record {
    thread: u32,
    event: u64,
    /// The instruction. The stack has it too, but is rarely in the processor's cache.
    ip: u64,
    /// True if the record stands for several accesses. The address and `passes` are then those of the first.
    several: bool,
    /// How often the thread has executed each counted instruction since `event`.
    passes: [u64; 2],
    touch: Touch,
    address: u64,
    size: u64,
    content: SavedValue,
    stack: Stack,
    locks: Vec<HeldLock>,
    before: Option<Operation>,
    after: Option<Operation>,
}

#[derive(Clone, Copy)]
struct Operation {
    event: u64,
    kind: Kind,
    key: u64,
}

/// An instruction, the address of its saved stack, and the kind of access.
type SharedRecordKey = (u64, usize, u8);

/// The state of one thread.
#[derive(Default)]
struct ThreadInfo {
    /// The records of the accesses since the thread's last event.
    open: Vec<u32>,
    dedup: RecentAccesses,
    /// The number of consecutive duplicate accesses since that event.
    repeated: u32,
    /// The shared records of one segment and event, keyed by instruction, stack and kind of access.
    several: (Option<(Epoch, u64)>, BTreeMap<SharedRecordKey, u32>),
    /// Synchronisation variables that the thread has read but not yet acquired: see [`IdentifyPass::acquire_pending`].
    read: Vec<Range<u64>>,
    /// The instruction and address of the thread's last watched access, if that was a plain load.
    last_load: Option<(u64, u64)>,
    /// The thread that created this one, and where.
    created: Option<Origin>,
    /// The address range of the thread's stack, once known.
    stack: Range<u64>,
    /// True if the thread has been described to the launcher.
    described: bool,
}

/// The thread and stack that created a thread, or allocated or freed a block.
struct Origin {
    thread: u32,
    stack: Stack,
}

impl IdentifyPass {
    /// Creates the state. In the identification pass, starts watching the bytes that the launcher has listed.
    pub(super) fn new(pass: Pass, progress: AllProgress) -> Self {
        let collector = OrderedAccessCollector::new();
        let mut second = Self {
            detail: AccessTracker::new(),
            variables: Variables::new(),
            atomic_instructions: BTreeSet::new(),
            relaxed_instructions: BTreeSet::new(),
            futex_words: Variables::new(),
            synchronising: BTreeSet::new(),
            updates: Updates::default(),
            instructions: OnceCell::new(),
            harmless: BTreeSet::new(),
            progress,
            frontier: Frontier::new(),
            records: Table::default(),
            next: 0,
            accesses: 0,
            stacks: Stacks::new(collector.is_learn_only()),
            report_limit: ReportLimit::default(),
            modules: Vec::new(),
            are_modules_known: false,
            threads: BTreeMap::new(),
            blocks: Blocks::default(),
            posted: BTreeMap::new(),
            chunks: chunks::ChunkConflicts::default(),
            saturated: Saturation::default(),
            counts: AccessCounts::default(),
            collector,
            to_order: Vec::new(),
            result_file: ResultFile::new(RESULTS),
            begun: false,
        };
        if pass == Pass::Identify {
            second.watch();
        }
        second
    }

    fn watch(&mut self) {
        for record in read_input(WATCH).as_chunks::<{ word::COUNT }>().0 {
            match *record {
                [word::RACING, line, bytes] => {
                    self.detail.watch(line, bytes, 0);
                    self.collector.raced(line, bytes);
                    ranges(line, bytes).for_each(|range| self.report_limit.watch(range));
                }
                [word::VARIABLE, line, bytes] => {
                    let watched = if atomics::get().is_some() { bytes & self.detail.watched(line) } else { bytes };
                    self.detail.watch(line, watched, bytes);
                    ranges(line, bytes).for_each(|range| self.variables.insert(range));
                }
                [word::CHUNKS_CONFLICT, line, bytes] => *self.chunks.bytes.entry(line).or_default() |= bytes,
                [word::MISUSED, line, bytes] => self.detail.watch(line, bytes, 0),
                [word::RELAXED, instruction, _] => _ = self.relaxed_instructions.insert(instruction),
                [word::WAITED, line, bytes] => {
                    self.collector.races(line, bytes);
                    ranges(line, bytes).for_each(|range| self.futex_words.insert(range));
                }
                [word::DECLARED_ATOMIC, instruction, _] => _ = self.atomic_instructions.insert(instruction),
                _ => {}
            }
        }
    }

    /// The lines to watch, each with its byte mask, in address order.
    pub(super) fn lines() -> BTreeMap<u64, u64> {
        let mut lines = BTreeMap::new();
        let is_line = |record: &&[u64; word::COUNT]| {
            record[0] == word::RACING || record[0] == word::VARIABLE && atomics::get().is_none()
        };
        for record in read_input(WATCH).as_chunks::<{ word::COUNT }>().0.iter().filter(is_line) {
            *lines.entry(record[1]).or_default() |= record[2];
        }
        lines
    }

    /// The instructions whose executions are counted. Unused entries are 0.
    pub(super) fn counted() -> [u64; 2] {
        let input = read_input(WATCH);
        let mut counted = input.as_chunks::<{ word::COUNT }>().0.iter().filter(|record| record[0] == word::COUNTED);
        [0; 2].map(|none| counted.next().map_or(none, |record| record[1]))
    }

    /// Resets the state in a fork child, whose only thread is `me`.
    pub(super) fn fork(&mut self, pass: Pass, me: u32) {
        self.saturated.forget();
        self.progress.clear();
        *self = Self::new(pass, self.progress);
        if pass == Pass::Identify {
            self.progress.of(me).restart_hits();
        }
    }

    pub(super) fn created(&mut self, me: u32, child: u32) {
        let origin = self.here(me);
        self.threads.entry(child).or_default().created = Some(origin);
    }

    /// Captures the calling thread and its stack at the call that entered the detector.
    fn here(&mut self, me: u32) -> Origin {
        Origin { thread: me, stack: self.stack_here(me, STACK_WORDS_MAX) }
    }

    fn stack_here(&mut self, me: u32, words: usize) -> Stack {
        let (general, ip) = access_tool::registers();
        self.has_stack(me, general[RSP]);
        let Self { stacks, threads, progress, .. } = self;
        stacks.of(&general, ip, &threads.entry(me).or_default().stack, words, &mut progress.of(me).recent)
    }

    /// Notes that the set of mapped files may have changed.
    pub(super) fn code_changes(&mut self) {
        self.stacks.code_changes();
        self.are_modules_known = false;
    }

    /// Writes the buffered records: always if `all` is set, otherwise only if there are many.
    pub(super) fn flush(&mut self, all: bool) {
        let words = self.report_limit.take(all);
        if !words.is_empty() {
            self.result_file.append(&words);
        }
    }

    /// Finds the calling thread's stack if it is not known yet. Other threads that used the same stack have exited.
    fn has_stack(&mut self, me: u32, pointer: u64) {
        let pointer = pointer_of_program(pointer);
        let info = self.threads.entry(me).or_default();
        if info.stack.is_empty() {
            let own = stack_of_caller(pointer);
            for other in self.threads.values_mut().filter(|other| other.stack.contains(&own.start)) {
                other.stack = 0..0;
            }
            self.threads.entry(me).or_default().stack = own;
        }
    }

    /// Records an allocation, and forgets the blocks that were at its addresses before.
    pub(super) fn allocated(&mut self, me: u32, block: &Range<u64>, asked: u64) {
        self.blocks.forget(block);
        if self.detail.watches(block) {
            let allocated = self.here(me);
            self.blocks.insert(block.start, asked, allocated);
        }
    }

    /// Records an event of a thread, which becomes the following event of all its accesses since the previous one.
    pub(super) fn event(&mut self, me: u32, kind: Kind, key: u64) {
        self.flush(true);
        let taken = self.stack_of_lock(me, kind);
        let now = self.progress.of(me).event(kind, key, taken);
        let info = self.threads.entry(me).or_default();
        for record in info.open.drain(..) {
            if let Some(record) = self.records.get_mut(&record) {
                record.after.get_or_insert(now);
            }
        }
        info.repeated = 0;
        self.progress.set_accessed(me, false);
    }

    /// Handles an access before it executes. Unless it `is_checked`, the access can only synchronise.
    pub(super) fn access(&mut self, me: u32, clocks: &Clocks, access: &Access, is_checked: bool) -> Later {
        self.progress.set_accessed(me, true);
        self.accesses += 1;
        self.adopt_variables(access);
        self.tell_search(access);
        // An update's own load must not order it after the atomic operations whose results it overwrites.
        let update = self.as_update(me, access);
        let clock_before = update.is_some().then(|| clocks.current(me));
        self.acquire_pending(me, clocks);
        let meant = self.atomic_instructions.contains(&access.ip);
        self.learn(me, access, meant);
        if meant {
            self.make_variable(&access.range);
        }
        if is_checked && self.collector.wants_race(access.ip, &access.range) {
            let clock = clock_before.unwrap_or_else(|| clocks.current(me));
            let update = update.or_else(|| self.as_plain_store(access)).or_else(|| self.as_plain_read(access));
            self.check_and_save(me, &clock, update.as_ref().unwrap_or(access));
            self.order(me, clocks);
        }
        if !self.is_variable(&access.range) {
            self.may_become_variable(me, access);
            return match self.threads.get(&me).map_or(0, |info| info.repeated) {
                REPEATED_MAX.. => Later::Pass,
                // The next load of these bytes may be a real one.
                _ if matches!(access.content, Content::Discarded) => Later::Report,
                _ if is_checked && self.accesses > DETAILED_ACCESSES_MAX && atomics::get().is_some() => Later::Pass,
                REPEATED_SKIP.. => Later::Skip,
                _ if is_checked && is_hot(access.ip) => Later::Skip,
                _ => Later::Report,
            };
        }
        self.synchronise(me, clocks, access);
        Later::Report
    }

    pub(super) fn free(&mut self, me: u32, clock: &Clock, range: Range<u64>) {
        if self.blocks.at(range.start).is_some() {
            let freed = self.here(me);
            self.blocks.at(range.start).expect("the block was just found").freed = Some(freed);
        }
        self.by_runtime(me, clock, Touch::Free, range, Content::Unknown);
    }

    /// Handles an access that the runtime makes for the program. It is attributed to the program's call instruction.
    pub(super) fn by_runtime(&mut self, me: u32, clock: &Clock, touch: Touch, range: Range<u64>, content: Content) {
        if self.detail.watches(&range) {
            let (general, ip) = access_tool::registers();
            let is_read = touch == Touch::Read && matches!(content, Content::Memory) && self.is_variable(&range);
            let touch = if is_read { Touch::PlainRead } else { touch };
            self.check_and_save(me, clock, &Access { touch, range, general, ip, content });
        }
    }

    fn check_and_save(&mut self, me: u32, clock: &Clock, access: &Access) {
        if matches!(access.content, Content::Discarded) {
            return self.report_harmless(&access.range);
        }
        self.has_stack(me, access.general[RSP]);
        // The value is needed to tell whether such a store is harmless.
        let vtable = stores::stored_word(access).filter(|&word| self.stacks.may_be_in_module(word));
        if vtable.is_none() && !is_hot(access.ip) {
            self.counts.count(access.ip);
        }
        // Drop duplicates, which come from loops over racing data.
        let records = &self.records;
        let here = |record| records.get(&record).is_some_and(|kept| kept.ip == access.ip);
        let Self { detail, threads, .. } = self;
        let info = threads.entry(me).or_default();
        let mut is_repeat = || {
            let others = detail.conflict_counter(access.touch, &access.range);
            info.dedup.is_repeat(access, clock.epoch(), others)
                && detail.is_duplicate(clock, access.touch, &access.range, |_| true)
        };
        if detail.is_duplicate(clock, access.touch, &access.range, here) || is_repeat() {
            info.repeated = info.repeated.saturating_add(1);
            return;
        }
        info.repeated = 0;
        if vtable.is_some_and(|table| stores::keeps_vtable_pointer(access.range.start, table)) {
            return self.report_harmless(&access.range);
        }
        let record = self.record(me, clock, access);
        let library_internal = self.records.get(&record).is_some_and(Record::is_library_internal);
        let (mut unused, mut pairs) = (Vec::new(), Vec::new());
        let touched = relive_happens_before::Access {
            record,
            touch: access.touch,
            range: access.range.clone(),
            library_internal,
        };
        self.detail.access(clock, &touched, &mut |notice| match notice {
            relive_happens_before::Notice::Pair(pair) => pairs.push(RacingPair::of(&pair)),
            relive_happens_before::Notice::Unused(record) => unused.push(record),
        });
        let (raced, mut brought) = (!pairs.is_empty(), false);
        for race in pairs {
            let Some(race) = self.judge(race, crate::detect::Detector::get().clocks()) else { continue };
            brought |= self.report_race(&race);
            if self.collector.is_learn_only()
                && race.kind == relive_happens_before::Kind::Accesses
                && !race.perhaps_atomic
            {
                self.to_order.push(race);
            }
        }
        if raced && !brought && self.may_saturate(access) {
            self.saturated.raced(access.ip, &access.range);
        }
        for record in unused {
            self.records.remove(&record);
        }
    }

    /// Saves an access and returns its record number.
    fn record(&mut self, me: u32, clock: &Clock, access: &Access) -> u32 {
        self.progress.set_accessed(me, true);
        let Self { detail, stacks, threads, records, progress, .. } = self;
        let (info, mut progress) = (threads.entry(me).or_default(), progress.of(me));
        let event = thread::current().replay.events();
        let words = if is_hot(access.ip) { stacks::HOT_WORDS } else { STACK_WORDS_MAX };
        let stack = stacks.of(&access.general, access.ip, &info.stack, words, &mut progress.recent);
        let several = records.len() >= SEPARATE_RECORDS_MAX;
        // If there was no room to save the stack, only the instruction is known.
        let path = if stacks::is_whole(&stack) { Arc::as_ptr(&stack).addr() } else { 0 };
        let like = (access.ip, path, access.touch as u8);
        if several {
            let segment = Some((clock.epoch(), event));
            if info.several.0 != segment {
                info.several = (segment, BTreeMap::new());
            }
            if let Some(&known) = info.several.1.get(&like).filter(|&known| records.contains_key(known)) {
                return known;
            }
        }
        let record = self.next;
        self.next = self.next.wrapping_add(1);
        if several {
            info.several.1.insert(like, record);
        }
        info.open.push(record);
        let (before, now) = (progress.hits_at_event(), access_tool::hit_counts());
        let kept = Record {
            thread: me,
            event,
            ip: access.ip,
            several,
            passes: [0, 1].map(|index| now[index] - before[index]),
            touch: access.touch,
            address: access.range.start,
            size: access.range.end - access.range.start,
            content: SavedValue::of(&access.content, &access.range, detail),
            stack,
            locks: progress.locks.clone(),
            before: progress.last,
            after: None,
        };
        records.insert(record, kept);
        record
    }

    pub(super) fn reset_range(&mut self, range: Range<u64>) {
        self.collector.fresh(&range);
        let Self { detail, records, .. } = self;
        detail.reset_range(range, &mut |notice| {
            if let relive_happens_before::Notice::Unused(record) = notice {
                records.remove(&record);
            }
        });
    }
}
