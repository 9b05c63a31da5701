//! A thread's current segment: draining its logs, and recording accesses from outside the cache.
//!
//! The emitted code records nearly all accesses itself, in the same format as the functions here.

use crate::descriptor::Kind;
use crate::layout::{
    LINE_BITS, LOCKED_LOG, LOG, LOG_BYTES, LOG_END, PLAIN, PLAIN_COUNT, RECENT, RECENT_KEYS, index, ones, touched,
    word, written,
};
use crate::stored::Stored;
use crate::{Accesses, Later, Sink, filter};
use core::cell::Cell;
use core::hint::select_unpredictable;
use core::sync::atomic::{Ordering, compiler_fence};
use relive_dbi::{Context, ToolMemory};
use relive_happens_before::Line;

/// Flag in a log entry: the line has no shadow, and the next two words hold its read and written bytes.
pub(crate) const WITH_BYTES: u64 = 1 << 63;

/// How many log words ahead of the current line the shadow is prefetched.
const PREFETCH_WORDS: usize = 16;
/// The log length in words from which prefetching pays off. The shadow of a shorter segment is still in the CPU cache.
const LONG_LOG_WORDS: u64 = 512;
/// Number of lines in the window.
const LINES: usize = index(u64::MAX) as usize + 1;

/// Size of the longest log entry, in words.
pub(crate) const ENTRY_WORDS: u64 = 3;

/// The bytes that a locked instruction accessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockedBytes {
    /// The address of the first byte.
    pub address: u64,
    /// The number of bytes, at most 16.
    pub bytes: u8,
}

impl LockedBytes {
    const BYTES_SHIFT: u32 = 56;

    pub(crate) const fn key(self) -> u64 {
        self.address | (self.bytes as u64) << Self::BYTES_SHIFT
    }

    pub(crate) const fn of_key(key: u64) -> Self {
        Self { address: key & ((1 << Self::BYTES_SHIFT) - 1), bytes: (key >> Self::BYTES_SHIFT) as u8 }
    }
}

/// An access that the program is about to make to a watched line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchedAccess {
    /// The address of the first byte.
    pub address: u64,
    /// The number of bytes.
    pub bytes: u64,
    /// The kind of access.
    pub kind: Kind,
    /// The value to be stored, if the instruction's operands determine it.
    pub stored: Stored,
}

/// The accesses of the calling thread's current segment.
pub struct Segment<'s, 'm, 't, S> {
    pub(crate) accesses: &'s Accesses<'t, S>,
    pub(crate) memory: &'s mut ToolMemory<'m>,
    /// The value stored by the access that is being recorded.
    pub(crate) stored: Stored,
}

impl<S: Sink> Segment<'_, '_, '_, S> {
    /// Whether no line has been touched since the segment was last taken.
    pub fn is_empty(&self) -> bool {
        self.memory.word(word::LOG_NEXT) == self.log()
    }

    /// Forgets the open tracked call. Needed after the thread has run code that was translated without call tracking.
    /// The library may have been mapped meanwhile.
    pub fn forget_call(&mut self) {
        crate::calls::attach(self.memory, &self.accesses.sink.library());
        self.memory.set_word(word::RETURNS, 0);
    }

    /// An upper bound on the number of lines touched.
    pub fn lines(&self) -> u64 {
        (self.memory.word(word::LOG_NEXT) - self.log()) / 8
    }

    fn log(&self) -> u64 {
        self.memory.address().wrapping_add_signed(LOG as i64)
    }

    /// Calls `each` for every touched line, in the order of first access, and starts a new segment. A contested line
    /// may be reported twice, with different bytes. Costs a few nanoseconds per line.
    #[inline(always)]
    pub fn take(&mut self, each: impl FnMut(Line)) {
        self.take_fetching(if self.lines() < LONG_LOG_WORDS { usize::MAX } else { PREFETCH_WORDS }, each);
    }

    /// Like [`Self::take`] without prefetching, for callers that know that the segment is short.
    #[inline(always)]
    pub fn take_few(&mut self, each: impl FnMut(Line)) {
        self.take_fetching(usize::MAX, each);
    }

    /// Drains the log, prefetching the shadow as long as more than `fetched` words remain.
    #[inline(always)]
    fn take_fetching(&mut self, fetched: usize, mut each: impl FnMut(Line)) {
        let (memory, tables) = (&*self.memory, self.accesses.tables);
        let mut log = &memory.words::<{ LOG_BYTES / 8 }>(LOG)[..self.lines() as usize];
        let shadow = Shadow::of(memory);
        while let Some((entry, rest)) = log.split_first() {
            let entry = entry.get();
            if rest.len() > fetched {
                let index = index(rest[PREFETCH_WORDS].get());
                memory.prefetch(touched(index));
                memory.prefetch(written(index));
            }
            log = rest;
            let (read, written) = if entry & WITH_BYTES == 0 {
                tables.claim(entry);
                shadow.take(entry)
            } else {
                log = &rest[ENTRY_WORDS as usize - 1..];
                (rest[0].get(), rest[1].get())
            };
            // A line is logged twice if a signal interrupted its logging. Its second entry has no bits.
            if read | written != 0 {
                each(Line { number: (entry & !WITH_BYTES) >> LINE_BITS, read, written });
            }
        }
        self.memory.set_word(word::LOG_NEXT, self.log());
        self.memory.set_word(word::LAST_WITH_BYTES, 0);
        let changes = self.accesses.tables.changes();
        if changes != self.memory.word(word::CHANGES) {
            forget_plain(self.memory);
            if self.accesses.sink_sets_filters.load(Ordering::Relaxed) {
                filter::empty_sites(self.memory);
            } else if self.accesses.exact {
                filter::refresh(self.memory, &self.accesses.watched);
            }
            self.memory.set_word(word::CHANGES, changes);
        }
        self.end_skipping();
    }

    /// Calls `each` with the new accesses to `lines`, which are pairs of a line number and its sticky bytes (see
    /// [`Self::keep`]): reads of other bytes, and writes. A line that was written stops being sticky. Call this before
    /// [`Self::take`].
    pub fn recall(&mut self, mut lines: impl Iterator<Item = (u64, u64)>, mut each: impl FnMut(Line)) {
        while let Some(line) = first_changed_line(self.memory, &mut lines) {
            each(line);
            if line.written != 0 {
                self.let_go(line.number);
            }
        }
    }

    /// Makes `bytes` of line `number` sticky: reads of them are not recorded until [`Segment::let_go`]. Call this only
    /// after the segment has been taken.
    pub fn keep(&mut self, number: u64, bytes: u64) {
        self.memory.store(touched(index(number << LINE_BITS)), bytes);
    }

    /// Stops recording any access to line `number` until [`Segment::let_go`]. Call this only after the segment has been
    /// taken.
    pub fn pass_over(&mut self, number: u64) {
        self.keep(number, u64::MAX);
        self.memory.store(written(index(number << LINE_BITS)), u64::MAX);
    }

    /// Resumes normal recording of line `number`.
    pub fn let_go(&mut self, number: u64) {
        let index = index(number << LINE_BITS);
        self.memory.store(touched(index), 0);
        self.memory.store(written(index), 0);
    }

    /// Calls `each` for the locked accesses since the last call, and empties their log. Duplicates are possible but
    /// rare.
    #[inline]
    pub fn take_locked(&mut self, mut each: impl FnMut(LockedBytes)) {
        let begin = self.memory.address().wrapping_add_signed(LOCKED_LOG as i64);
        let count = (self.memory.word(word::LOCKED_NEXT) - begin) as isize;
        for at in (LOCKED_LOG..LOCKED_LOG + count).step_by(8) {
            each(LockedBytes::of_key(self.memory.load(at)));
        }
        self.memory.set_word(word::LOCKED_NEXT, begin);
    }

    /// Records an access that no inline check has handled: one by the kernel or by native code, or one that is
    /// evaluated in a clean call. `context` is passed to the sink if a line is watched.
    pub fn touch(&mut self, context: &Context, address: u64, bytes: u64, kind: Kind) {
        if bytes == 0 {
            return;
        }
        let last = address.wrapping_add(bytes - 1);
        let mut later = None;
        let mut from = address;
        loop {
            let line = from >> LINE_BITS;
            let to = last.min(from | ones(LINE_BITS));
            let mask = ones((to - from + 1) as u32) << (from & ones(LINE_BITS));
            let access = WatchedAccess { address, bytes, kind, stored: self.stored };
            if !self.accesses.is_watched(line) {
                // A locked access counts as a read, so that it races with a plain store or a free.
                self.mark(from, mask, if kind == Kind::Locked { Kind::Read } else { kind });
            } else if let Later::Pass | Later::Ignore =
                later.get_or_insert_with(|| self.accesses.sink.watched(context, &access))
                && kind != Kind::Locked
            {
                self.mark(from, mask, kind);
            }
            if to == last {
                break;
            }
            from = to + 1;
        }
        if let Some(later) = later {
            self.answer_site(context.ip, address, kind, later);
        }
        if kind == Kind::Locked {
            self.mark_locked(LockedBytes { address, bytes: bytes as u8 });
        }
    }

    /// Records an access to the bytes in the bitmap `span`, which starts at `address` and may have gaps.
    pub(crate) fn touch_span(&mut self, context: &Context, address: u64, mut span: u64, kind: Kind) {
        let mut at = address;
        let stored = self.stored;
        while span != 0 {
            let gap = span.trailing_zeros();
            span >>= gap;
            at = at.wrapping_add(u64::from(gap));
            self.stored = stored.skip(at.wrapping_sub(address));
            let run = span.trailing_ones();
            self.touch(context, at, u64::from(run), kind);
            span = if run == 64 { 0 } else { span >> run };
            at = at.wrapping_add(u64::from(run));
        }
    }

    /// Sets the bits `mask` in the line that contains `address`.
    pub(crate) fn mark(&mut self, address: u64, mask: u64, kind: Kind) {
        // Such an access faults.
        if address & WITH_BYTES != 0 {
            return;
        }
        let changed = if kind == Kind::Read { 0 } else { mask };
        if self.accesses.tables.is_contested(address) {
            return self.mark_without_shadow(address, mask & !changed, changed);
        }
        let index = index(address);
        let all = self.memory.load(touched(index));
        if all == 0 {
            self.append(&[address]);
        }
        // Reload: if the log was full, `append` has drained it and cleared the shadow.
        let all = self.memory.load(touched(index));
        self.memory.store(touched(index), all | mask);
        let before = self.memory.load(written(index));
        self.memory.store(written(index), before | changed);
    }

    fn mark_without_shadow(&mut self, address: u64, read: u64, changed: u64) {
        let entry = (address & !ones(LINE_BITS)) | WITH_BYTES;
        let last = self.memory.word(word::LAST_WITH_BYTES) as isize;
        let next = self.memory.word(word::LOG_NEXT).wrapping_sub(self.memory.address()) as isize;
        // Merge with the last entry, so that a loop over one line does not fill the log.
        if last != 0 && last + 24 == next && self.memory.load(last) == entry {
            let (before, changed_before) = (self.memory.load(last + 8), self.memory.load(last + 16));
            self.memory.store(last + 8, (before | read) & !(changed | changed_before));
            self.memory.store(last + 16, changed | changed_before);
        } else {
            let at = self.append(&[entry, read, changed]);
            self.memory.set_word(word::LAST_WITH_BYTES, at as u64);
        }
    }

    /// Appends `words` to the log, after having the sink drain it if it is full. Returns their offset.
    fn append(&mut self, words: &[u64]) -> isize {
        let bytes = words.len() as u64 * 8;
        if self.memory.word(word::LOG_NEXT) + bytes > self.memory.word(word::LOG_END) {
            self.accesses.sink.full(&mut Segment {
                accesses: self.accesses,
                memory: self.memory,
                stored: Stored::Unknown,
            });
            assert!(self.is_empty(), "the sink must drain a full line log");
        }
        let next = self.memory.word(word::LOG_NEXT);
        let at = next.wrapping_sub(self.memory.address()) as isize;
        for (n, &word) in words.iter().enumerate() {
            self.memory.store(at + 8 * n as isize, word);
        }
        // Another thread may be reading the log (see `crate::remote`).
        compiler_fence(Ordering::Release);
        self.memory.set_word(word::LOG_NEXT, next + bytes);
        at
    }

    fn mark_locked(&mut self, bytes: LockedBytes) {
        let recent = RECENT_KEYS + 8 * (bytes.address as usize % RECENT) as isize;
        if self.memory.load(recent) == bytes.key() {
            return;
        }
        self.memory.store(recent, bytes.key());
        if self.memory.word(word::LOCKED_NEXT) == self.memory.word(word::LOCKED_END) {
            self.accesses.sink.full(&mut Segment {
                accesses: self.accesses,
                memory: self.memory,
                stored: Stored::Unknown,
            });
        }
        let next = self.memory.word(word::LOCKED_NEXT);
        assert_ne!(next, self.memory.word(word::LOCKED_END), "the sink must drain a full locked log");
        self.memory.store(next.wrapping_sub(self.memory.address()) as isize, bytes.key());
        self.memory.set_word(word::LOCKED_NEXT, next + 8);
    }
}

/// The shadow words of all lines, by index.
struct Shadow<'m> {
    touched: &'m [Cell<u64>; LINES],
    written: &'m [Cell<u64>; LINES],
}

impl<'m> Shadow<'m> {
    #[inline(always)]
    fn of(memory: &'m ToolMemory<'_>) -> Self {
        Self { touched: memory.words(touched(0)), written: memory.words(written(0)) }
    }

    /// Returns the bytes that were only read, and those written, in the line that contains `address`. Clears its
    /// shadow.
    #[inline(always)]
    fn take(&self, address: u64) -> (u64, u64) {
        let index = index(address) as usize;
        let (touched, written) = (&self.touched[index], &self.written[index]);
        let (all, changed) = (touched.replace(0), written.get());
        // If nothing was written, do not store to the written shadow, so that it stays mapped to the kernel's zero
        // page.
        select_unpredictable(changed == 0, touched, written).set(0);
        (all & !changed, changed)
    }
}

/// Returns the new accesses of the first sticky line that has any. Hardly any line does, and as a separate function
/// this loop keeps its state in registers.
#[inline(never)]
fn first_changed_line(memory: &ToolMemory<'_>, lines: &mut impl Iterator<Item = (u64, u64)>) -> Option<Line> {
    let shadow = Shadow::of(memory);
    lines.find_map(|(number, kept)| {
        let index = index(number << LINE_BITS) as usize;
        let (all, changed) = (shadow.touched[index].get(), shadow.written[index].get());
        (all ^ kept | changed != 0).then_some(Line { number, read: all & !changed & !kept, written: changed })
    })
}

/// Clears the cache of plain regions by filling it with an impossible region number.
#[cold]
pub(crate) fn forget_plain(memory: &mut ToolMemory<'_>) {
    (0..PLAIN_COUNT as isize).for_each(|slot| memory.store(PLAIN + 8 * slot, u64::MAX));
}

const _: () = assert!(LOG_END > LOG);
