//! What a thread touched in its segment: taking it, and adding to it from outside the
//! cache.
//!
//! Apart from the emitted code, which does the same for nearly all accesses.

use crate::Later;
use crate::layout::{
    LINE_BITS, LOCKED_LOG, LOG, LOG_BYTES, LOG_END, PLAIN, PLAIN_COUNT, RECENT, RECENT_KEYS, index, ones, touched,
    word, written,
};
use crate::stored::Stored;
use crate::what::Kind;
use crate::{Accesses, Sink};
use core::cell::Cell;
use core::hint::select_unpredictable;
use core::sync::atomic::{Ordering, compiler_fence};
use relive_dbi::{Context, ToolMemory};
use relive_race::Line;

/// In the log: the next two words are the bytes read and written of this line, which has no shadow.
pub(crate) const WITH_BYTES: u64 = 1 << 63;

/// How far ahead of the line that is taken, in words of the log, the shadow is fetched.
const AHEAD: usize = 16;
/// From so many words of the log on that is worth it: what a short segment touched is still at hand.
const LONG: u64 = 512;
/// Lines of the window.
const LINES: usize = index(u64::MAX) as usize + 1;

/// Words of the longest entry of the log.
pub(crate) const ENTRY_WORDS: u64 = 3;

/// Bytes that a locked instruction touched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockedBytes {
    /// Of the first.
    pub address: u64,
    /// How many, 16 at most.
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
    /// Of the first byte.
    pub address: u64,
    /// How many bytes.
    pub bytes: u64,
    /// What is done to them.
    pub kind: Kind,
    /// What is stored, where the instruction's operands tell.
    pub stored: Stored,
}

/// The calling thread's segment.
pub struct Segment<'s, 'm, 't, S> {
    pub(crate) accesses: &'s Accesses<'t, S>,
    pub(crate) memory: &'s mut ToolMemory<'m>,
    /// What the access stores.
    pub(crate) stored: Stored,
}

impl<S: Sink> Segment<'_, '_, '_, S> {
    /// Whether nothing was touched since it was taken.
    pub fn is_empty(&self) -> bool {
        self.memory.word(word::LOG_NEXT) == self.log()
    }

    /// Forgets which call the thread was followed in: code in which none is followed ran meanwhile.
    pub fn forget_call(&mut self) {
        self.memory.set_word(word::RETURNS, 0);
    }

    /// How many lines it touched, rather more than fewer.
    pub fn lines(&self) -> u64 {
        (self.memory.word(word::LOG_NEXT) - self.log()) / 8
    }

    fn log(&self) -> u64 {
        self.memory.address().wrapping_add_signed(LOG as i64)
    }

    /// Takes each line that was touched, in the order of first touches, and begins a new segment. A line may come twice,
    /// with other bytes, where memory of the process shares its index. Costs a few nanoseconds a line.
    #[inline(always)]
    pub fn take(&mut self, each: impl FnMut(Line)) {
        self.take_fetching(if self.lines() < LONG { usize::MAX } else { AHEAD }, each);
    }

    /// The same for who knows that they are few.
    #[inline(always)]
    pub fn take_few(&mut self, each: impl FnMut(Line)) {
        self.take_fetching(usize::MAX, each);
    }

    /// The shadow is fetched ahead as long as more words of the log are left than `fetched`.
    #[inline(always)]
    fn take_fetching(&mut self, fetched: usize, mut each: impl FnMut(Line)) {
        let (memory, tables) = (&*self.memory, self.accesses.tables);
        let mut log = &memory.words::<{ LOG_BYTES / 8 }>(LOG)[..self.lines() as usize];
        let shadow = Shadow::of(memory);
        while let Some((entry, rest)) = log.split_first() {
            let entry = entry.get();
            if rest.len() > fetched {
                let index = index(rest[AHEAD].get());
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
            // A line whose logging was interrupted by a signal is there twice.
            if read | written != 0 {
                each(Line { number: (entry & !WITH_BYTES) >> LINE_BITS, read, written });
            }
        }
        self.memory.set_word(word::LOG_NEXT, self.log());
        self.memory.set_word(word::LAST_WITH_BYTES, 0);
        let changes = self.accesses.tables.changes();
        if changes != self.memory.word(word::CHANGES) {
            forget_plain(self.memory);
            self.memory.set_word(word::CHANGES, changes);
        }
    }

    /// Tells what is new of `lines`, of which these bytes were kept: what else was read of them; and, where something was
    /// written, what was, from where on the line is noted as others are. Before the rest is taken.
    pub fn recall(&mut self, mut lines: impl Iterator<Item = (u64, u64)>, mut each: impl FnMut(Line)) {
        while let Some(line) = first_news(self.memory, &mut lines) {
            each(line);
            if line.written != 0 {
                self.let_go(line.number);
            }
        }
    }

    /// Reads of these bytes are not noted any more, until [`Segment::let_go`]. When all was taken.
    pub fn keep(&mut self, number: u64, bytes: u64) {
        self.memory.store(touched(index(number << LINE_BITS)), bytes);
    }

    /// No access to the line is noted any more, until [`Segment::let_go`]. When all was taken.
    pub fn pass_over(&mut self, number: u64) {
        self.keep(number, u64::MAX);
        self.memory.store(written(index(number << LINE_BITS)), u64::MAX);
    }

    /// Accesses to the line are noted again.
    pub fn let_go(&mut self, number: u64) {
        let index = index(number << LINE_BITS);
        self.memory.store(touched(index), 0);
        self.memory.store(written(index), 0);
    }

    /// Takes what locked instructions touched since this was last called. The same bytes may come more than once, but
    /// seldom do.
    #[inline]
    pub fn take_locked(&mut self, mut each: impl FnMut(LockedBytes)) {
        let begin = self.memory.address().wrapping_add_signed(LOCKED_LOG as i64);
        let count = (self.memory.word(word::LOCKED_NEXT) - begin) as isize;
        for at in (LOCKED_LOG..LOCKED_LOG + count).step_by(8) {
            each(LockedBytes::of_key(self.memory.load(at)));
        }
        self.memory.set_word(word::LOCKED_NEXT, begin);
    }

    /// Notes an access that no translated instruction makes, or that is known by its result only: by the kernel, or by
    /// native code. `context` is handed on where a line is watched.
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
            let passes = !self.accesses.is_watched(line)
                || *later.get_or_insert_with(|| self.accesses.sink.watched(context, &access)) == Later::Pass;
            if passes && kind != Kind::Locked {
                self.mark(from, mask, kind);
            }
            if to == last {
                break;
            }
            from = to + 1;
        }
        if kind == Kind::Locked {
            self.mark_locked(LockedBytes { address, bytes: bytes as u8 });
        }
    }

    /// Bytes that do not lie side by side: those of `span`, from `address` on.
    pub(crate) fn touch_span(&mut self, context: &Context, address: u64, mut span: u64, kind: Kind) {
        let mut at = address;
        let stored = self.stored;
        while span != 0 {
            let gap = span.trailing_zeros();
            span >>= gap;
            at = at.wrapping_add(u64::from(gap));
            self.stored = stored.behind(at.wrapping_sub(address));
            let run = span.trailing_ones();
            self.touch(context, at, u64::from(run), kind);
            span = if run == 64 { 0 } else { span >> run };
            at = at.wrapping_add(u64::from(run));
        }
    }

    /// Sets bits of the line that has `address`.
    fn mark(&mut self, address: u64, mask: u64, kind: Kind) {
        let changed = if kind == Kind::Read { 0 } else { mask };
        if self.accesses.tables.is_contested(address) {
            return self.mark_without_shadow(address, mask & !changed, changed);
        }
        let index = index(address);
        let all = self.memory.load(touched(index));
        if all == 0 {
            self.append(&[address]);
        }
        // What was there when the log was full is gone.
        let all = self.memory.load(touched(index));
        self.memory.store(touched(index), all | mask);
        let before = self.memory.load(written(index));
        self.memory.store(written(index), before | changed);
    }

    fn mark_without_shadow(&mut self, address: u64, read: u64, changed: u64) {
        let entry = (address & !ones(LINE_BITS)) | WITH_BYTES;
        let last = self.memory.word(word::LAST_WITH_BYTES) as isize;
        let next = self.memory.word(word::LOG_NEXT).wrapping_sub(self.memory.address()) as isize;
        // A loop over one line need not fill the log.
        if last != 0 && last + 24 == next && self.memory.load(last) == entry {
            let (before, changed_before) = (self.memory.load(last + 8), self.memory.load(last + 16));
            self.memory.store(last + 8, (before | read) & !(changed | changed_before));
            self.memory.store(last + 16, changed | changed_before);
        } else {
            let at = self.append(&[entry, read, changed]);
            self.memory.set_word(word::LAST_WITH_BYTES, at as u64);
        }
    }

    /// Puts words at the end of the log; where they begin.
    fn append(&mut self, words: &[u64]) -> isize {
        let bytes = words.len() as u64 * 8;
        if self.memory.word(word::LOG_NEXT) + bytes > self.memory.word(word::LOG_END) {
            self.accesses.sink.full(&mut Segment {
                accesses: self.accesses,
                memory: self.memory,
                stored: Stored::Unknown,
            });
            assert!(self.is_empty(), "whoever is told that the log is full takes what is in it");
        }
        let next = self.memory.word(word::LOG_NEXT);
        let at = next.wrapping_sub(self.memory.address()) as isize;
        for (n, &word) in words.iter().enumerate() {
            self.memory.store(at + 8 * n as isize, word);
        }
        // Another thread may look at the log meanwhile (`elsewhere.rs`).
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
        assert_ne!(next, self.memory.word(word::LOCKED_END), "whoever is told that a log is full takes what is in it");
        self.memory.store(next.wrapping_sub(self.memory.address()) as isize, bytes.key());
        self.memory.set_word(word::LOCKED_NEXT, next + 8);
    }
}

/// The bits of all lines, by their indices.
struct Shadow<'m> {
    touched: &'m [Cell<u64>; LINES],
    written: &'m [Cell<u64>; LINES],
}

impl<'m> Shadow<'m> {
    #[inline(always)]
    fn of(memory: &'m ToolMemory<'_>) -> Self {
        Self { touched: memory.words(touched(0)), written: memory.words(written(0)) }
    }

    /// Bytes only read, and written, of the line with this address, which has none from here on.
    #[inline(always)]
    fn take(&self, address: u64) -> (u64, u64) {
        let index = index(address) as usize;
        let (touched, written) = (&self.touched[index], &self.written[index]);
        let (all, changed) = (touched.replace(0), written.get());
        // The page of a line that is only read stays the kernel's page of zeros.
        select_unpredictable(changed == 0, touched, written).set(0);
        (all & !changed, changed)
    }
}

/// What is new of the first of such lines that has something. Hardly any has: by itself this loop stays in registers.
#[inline(never)]
fn first_news(memory: &ToolMemory<'_>, lines: &mut impl Iterator<Item = (u64, u64)>) -> Option<Line> {
    let shadow = Shadow::of(memory);
    lines.find_map(|(number, kept)| {
        let index = index(number << LINE_BITS) as usize;
        let (all, changed) = (shadow.touched[index].get(), shadow.written[index].get());
        (all ^ kept | changed != 0).then_some(Line { number, read: all & !changed & !kept, written: changed })
    })
}

/// No place is known to be plain: there is none with this number.
#[cold]
pub(crate) fn forget_plain(memory: &mut ToolMemory<'_>) {
    (0..PLAIN_COUNT as isize).for_each(|place| memory.store(PLAIN + 8 * place, u64::MAX));
}

const _: () = assert!(LOG_END > LOG);
