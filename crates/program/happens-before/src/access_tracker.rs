//! Identifies the pairs of individual accesses that race on bytes already known to be racy.
//!
//! The detection pass finds the racing bytes. The identification pass watches only those bytes and reports each access
//! to them here, in execution order. An access carries a record number under which the caller stores its details
//! (program counter, stack, value). For each byte this module remembers the accesses that can still be one half of an
//! immediate race: writes that no later write covers and, per thread, the last read that no later write covers.
//!
//! The rule is the history's, except that reads by different threads do not cover each other, since each may come from
//! a different source location. Every byte that races in the history therefore races here too. Few bytes are watched,
//! so this module is not optimised for speed.

use crate::clock::{Clock, LowWater};
use crate::finding::Kind;
use crate::lines::{LINE_BYTES, bytes_of, split_lines};
use crate::mix::Table;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

/// The remembered accesses to watched bytes.
#[derive(Debug, Default)]
pub struct AccessTracker {
    lines: BTreeMap<u64, Watched>,
    /// For each record, the number of lines that remember it.
    records: Table<u32>,
}

/// One cache line with watched bytes.
#[derive(Debug, Default)]
struct Watched {
    bytes: u64,
    /// The subset of `bytes` that belongs to synchronisation variables.
    variables: u64,
    accesses: Vec<Remembered>,
    /// The number of accesses other than plain reads.
    stores: u64,
    /// The thread that made the last access, and how often that thread changed.
    last: Option<u32>,
    thread_switches: u64,
}

#[derive(Debug)]
struct Remembered {
    clock: Clock,
    record: u32,
    touch: Touch,
    library_internal: bool,
    bytes: u64,
}

/// The kind of an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Touch {
    /// A read without a lock prefix, which may be meant as atomic.
    Read,
    /// A read of a synchronisation variable that is certainly not atomic.
    PlainRead,
    /// A write, which may also read.
    Write,
    /// A free.
    Free,
    /// A locked instruction, which reads and writes atomically.
    Locked,
    /// The write of a plain read-modify-write. Unlike a load or a store, that cannot be meant as atomic.
    Update,
}

impl Touch {
    /// Whether the access only reads.
    pub fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::PlainRead)
    }
}

/// One access of a thread in its current segment.
#[derive(Clone, Debug)]
pub struct Access {
    /// The number under which the caller stores the details of this access.
    pub record: u32,
    /// The kind of access.
    pub touch: Touch,
    /// The addresses accessed.
    pub range: Range<u64>,
    /// True for a library-internal access. It says less about the program than the program's own accesses, so it never
    /// covers one of those.
    pub library_internal: bool,
}

/// A notification to the caller.
#[derive(Clone, Copy, Debug)]
pub enum Notice<'a> {
    /// A race, or a use after free.
    Pair(Pair<'a>),
    /// No byte remembers this record any more, and no later pair will name it.
    Unused(u32),
}

/// Two accesses that race.
#[derive(Clone, Copy, Debug)]
pub struct Pair<'a> {
    /// The line's address divided by 64.
    pub line: u64,
    /// The bytes that both accesses touched: bit `i` stands for byte `i` of the line.
    pub bytes: u64,
    /// The kind of error.
    pub kind: Kind,
    /// True if all the bytes belong to a synchronisation variable and either access may have been meant as atomic, or
    /// one is a [plain read](Touch::PlainRead). The caller decides whether such a pair is a race.
    pub perhaps_atomic: bool,
    /// The record and kind of the access that came first in this execution.
    pub older: (u32, Touch),
    /// The clock of the older access.
    pub older_clock: &'a Clock,
    /// The record and kind of the access that came second.
    pub newer: (u32, Touch),
    /// The clock of the newer access.
    pub newer_clock: &'a Clock,
}

impl AccessTracker {
    /// Creates a tracker that watches nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Watches bytes of a line: bit `i` of `bytes` stands for byte `i`. The bytes in `variables` belong to
    /// synchronisation variables. For those, only unordered plain accesses (as `perhaps_atomic`), a locked access against
    /// an [update](Touch::Update) or a plain read, and pairs that involve a free are reported.
    pub fn watch(&mut self, line: u64, bytes: u64, variables: u64) {
        let watched = self.lines.entry(line).or_default();
        watched.bytes |= bytes;
        watched.variables |= bytes & variables;
    }

    /// The watched bytes of a line.
    pub fn watched(&self, line: u64) -> u64 {
        self.lines.get(&line).map_or(0, |watched| watched.bytes)
    }

    /// Whether any byte of a range is watched.
    pub fn watches(&self, range: &Range<u64>) -> bool {
        self.watched_lines(range).next().is_some()
    }

    /// The lines with watched bytes in a range.
    pub fn watched_lines(&self, range: &Range<u64>) -> impl Iterator<Item = u64> {
        let lines = range.start / LINE_BYTES..range.end.div_ceil(LINE_BYTES).max(range.start / LINE_BYTES);
        let watched = self.lines.range(lines).filter(|(line, watched)| watched.bytes & bytes_of(**line, range) != 0);
        watched.map(|(&line, _)| line)
    }

    /// True if an access cannot reveal anything new: an access of the same kind, in the same segment and to the same
    /// bytes is remembered under a record that `as_good` accepts. Every race with either access is reported against
    /// that record.
    pub fn is_duplicate(&self, clock: &Clock, touch: Touch, range: &Range<u64>, as_good: impl Fn(u32) -> bool) -> bool {
        split_lines(range.clone()).all(|(line, bytes)| {
            let Some(watched) = self.lines.get(&line) else { return true };
            let bytes = bytes & watched.bytes;
            let same = |known: &Remembered| {
                known.touch == touch && bytes & !known.bytes == 0 && known.clock.epoch() == clock.epoch()
            };
            bytes == 0 || watched.accesses.iter().any(|known| same(known) && as_good(known.record))
        })
    }

    /// A counter that changes whenever a thread does something to these bytes that could race with an access of kind
    /// `touch` by another thread.
    pub fn conflict_counter(&self, touch: Touch, range: &Range<u64>) -> u64 {
        let of = |watched: &Watched| if touch.is_read() { watched.stores } else { watched.thread_switches };
        split_lines(range.clone()).filter_map(|(line, _)| self.lines.get(&line)).map(of).sum()
    }

    /// Checks and remembers an access by the thread with `clock`. For an access to a synchronisation variable, pass the
    /// clock from before the variable's own acquire, so that accesses ordered only by the variable itself are reported.
    ///
    /// Each record is reported as unused exactly once, now or later. Until then it may be passed again for further
    /// accesses of the same kind and with the same clock.
    pub fn access(&mut self, clock: &Clock, access: &Access, notify: &mut impl FnMut(Notice<'_>)) {
        let Self { lines, records } = self;
        *records.entry(u64::from(access.record)).or_default() += 1;
        for (line, bytes) in split_lines(access.range.clone()) {
            if let Some(watched) = lines.get_mut(&line) {
                watched.access(clock, access, (line, bytes), records, notify);
            }
        }
        drop_reference(records, access.record, notify);
    }

    /// Forgets all accesses to a range that becomes a new heap block, stack or mapping. The range stays watched.
    pub fn reset_range(&mut self, range: Range<u64>, notify: &mut impl FnMut(Notice<'_>)) {
        let lines = range.start / LINE_BYTES..range.end.div_ceil(LINE_BYTES).max(range.start / LINE_BYTES);
        for (&line, watched) in self.lines.range_mut(lines) {
            let forgotten = bytes_of(line, &range);
            watched.retain(&mut self.records, notify, |access| {
                access.bytes &= !forgotten;
                access.bytes != 0
            });
        }
    }

    /// Forgets the accesses that the low-water mark has passed, which can no longer race. Freed bytes stay freed.
    pub fn sweep(&mut self, low_water: &LowWater, notify: &mut impl FnMut(Notice<'_>)) {
        for watched in self.lines.values_mut() {
            watched.retain(&mut self.records, notify, |access| {
                access.touch == Touch::Free || !low_water.has_passed(access.clock.epoch())
            });
        }
    }

    /// Bytes of memory in use, without those of the vectors that clocks share. Walks over all lines.
    pub fn bytes(&self) -> usize {
        let of =
            |watched: &Watched| size_of::<(u64, Watched)>() + watched.accesses.capacity() * size_of::<Remembered>();
        self.lines.values().map(of).sum::<usize>() + self.records.allocation_size()
    }
}

impl Watched {
    fn access(
        &mut self,
        clock: &Clock,
        access: &Access,
        (line, bytes): (u64, u64),
        records: &mut Table<u32>,
        notify: &mut impl FnMut(Notice<'_>),
    ) {
        let bytes = bytes & self.bytes;
        if bytes == 0 {
            return;
        }
        self.stores += u64::from(!access.touch.is_read());
        let thread = Some(clock.epoch().thread());
        self.thread_switches += u64::from(core::mem::replace(&mut self.last, thread) != thread);
        for older in &self.accesses {
            older.compare(clock, access, (line, bytes), self.variables, notify);
        }
        let variables = self.variables;
        self.retain(records, notify, |older| {
            // A locked access does not race with all that a plain access races with, so it cannot replace one.
            let may_be_weaker = access.touch == Touch::Locked && older.touch != Touch::Locked
                || access.touch == Touch::Write && older.touch == Touch::PlainRead;
            let retained = if may_be_weaker { variables } else { 0 };
            if older.is_covered(clock, access.touch) && (older.library_internal || !access.library_internal) {
                older.bytes &= !bytes | retained;
            }
            older.bytes != 0
        });
        if let Some(same) = self.accesses.iter_mut().find(|older| older.record == access.record) {
            same.bytes |= bytes;
            return;
        }
        *records.entry(u64::from(access.record)).or_default() += 1;
        let Access { record, touch, library_internal, .. } = *access;
        self.accesses.push(Remembered { clock: clock.clone(), record, touch, library_internal, bytes });
    }

    fn retain(
        &mut self,
        records: &mut Table<u32>,
        notify: &mut impl FnMut(Notice<'_>),
        mut keep: impl FnMut(&mut Remembered) -> bool,
    ) {
        self.accesses.retain_mut(|access| {
            let kept = keep(access);
            if !kept {
                drop_reference(records, access.record, notify);
            }
            kept
        });
    }
}

impl Remembered {
    /// Reports this access and `newer` as a pair if they race or form a use after free.
    fn compare(
        &self,
        clock: &Clock,
        newer: &Access,
        (line, bytes): (u64, u64),
        variables: u64,
        notify: &mut impl FnMut(Notice<'_>),
    ) {
        let (frees, known) = (self.touch == Touch::Free, clock.happens_after(self.clock.epoch()));
        if known && !frees || self.touch.is_read() && newer.touch.is_read() {
            return;
        }
        let kind = Kind::of(frees, newer.touch == Touch::Free, known);
        let both = self.bytes & bytes;
        // Freeing a variable, or using a freed one, is not an attempt to synchronise through it.
        let locked = self.touch == Touch::Locked || newer.touch == Touch::Locked;
        // The holder of a ticket lock may update one half of the word to which the others add.
        let loses_update = locked && self.bytes == bytes && [self.touch, newer.touch].contains(&Touch::Update);
        let atomic = if kind == Kind::Accesses && !loses_update { both & variables } else { 0 };
        let is_harmless = locked && ![self.touch, newer.touch].contains(&Touch::PlainRead);
        for (bytes, perhaps_atomic) in [(both & !atomic, false), (if is_harmless { 0 } else { atomic }, true)] {
            if bytes != 0 {
                notify(Notice::Pair(Pair {
                    line,
                    bytes,
                    kind,
                    perhaps_atomic,
                    older: (self.record, self.touch),
                    older_clock: &self.clock,
                    newer: (newer.record, newer.touch),
                    newer_clock: clock,
                }));
            }
        }
    }

    /// True if a newer access to the same bytes replaces this one.
    fn is_covered(&self, clock: &Clock, newer: Touch) -> bool {
        let epoch = self.clock.epoch();
        match (self.touch, newer) {
            (Touch::Free, Touch::Free) => clock.happens_after(epoch),
            (Touch::Read, Touch::Read) | (Touch::Read | Touch::PlainRead, Touch::PlainRead) => {
                epoch.thread() == clock.epoch().thread()
            }
            (Touch::Free, _) | (_, Touch::Read | Touch::PlainRead) => false,
            _ => clock.happens_after(epoch),
        }
    }
}

/// Drops one reference to a record, and reports the record as unused after the last.
fn drop_reference(records: &mut Table<u32>, record: u32, notify: &mut impl FnMut(Notice<'_>)) {
    let key = u64::from(record);
    if let Some(references) = records.get_mut(&key) {
        *references -= 1;
        if *references == 0 {
            records.remove(&key);
            notify(Notice::Unused(record));
        }
    }
}
