//! Compares the chunks that one thread runs of a dynamic loop, of `sections` or of `teams`. Any thread could have run
//! each of them, so they are concurrent unless a lock or an atomic orders them.
//!
//! That does not hold for data that belongs to the thread, which another thread would not have touched. So the thread's
//! own frames and heap blocks are left out. Conflicts are only counted once the thread could have chosen data by its
//! identity: after it has asked for its number, used thread-local storage, or synchronised outside a chunk.
//!
//! Each section has code of its own, and hardly ever data of its thread. So sections are also compared on older heap blocks.

use super::chunk_order::{ChunkOrder, Direction, Running};
use crate::tls;
use alloc::collections::BTreeMap;
use core::ops::Range;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_happens_before::{Epoch, LINE_BYTES, Line, bytes_of};

/// The most lines of one loop that are remembered.
const LINES_MAX: usize = 1 << 10;
/// The most stack that the frames of a region are taken to use.
const STACK_BYTES_MAX: u64 = 1 << 30;
/// The most chunks of a loop that are compared only to count a conflict.
const COUNTED_CHUNKS_MAX: u64 = 8;

static UNREPORTED: AtomicU64 = AtomicU64::new(0);

/// How often a thread's chunks of a loop have had a conflict that was only counted.
pub(crate) fn unreported_conflicts() -> u64 {
    UNREPORTED.load(Relaxed)
}

/// One thread's chunks in its current region.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    /// The region's frames; `None` if nothing is compared.
    frames: Option<Range<u64>>,
    depends_on_thread: bool,
    running: Option<Loop>,
}

/// The loop or sections of which the thread is running a chunk.
#[derive(Debug, Default)]
struct Loop {
    is_of_sections: bool,
    order: ChunkOrder,
    lines: BTreeMap<u64, Touched>,
    is_counted: bool,
}

/// The accesses to a line by the last chunk that has touched it, and by the earlier ones.
#[derive(Debug, Default)]
struct Touched {
    by_earlier: Accesses,
    by_last: Accesses,
}

#[derive(Debug, Default)]
struct Accesses {
    read: u64,
    written: u64,
    /// The step of the latest.
    step: u64,
}

impl Accesses {
    fn add(&mut self, later: &Self) {
        *self = Self { read: self.read | later.read, written: self.written | later.written, step: later.step };
    }
}

impl Touched {
    /// Adds the running chunk's accesses, and returns the bytes on which they may race with earlier chunks.
    fn add(&mut self, line: &Line, running: Running) -> u64 {
        if !running.has(self.by_last.step) {
            self.by_earlier.add(&core::mem::take(&mut self.by_last));
        }
        self.by_last.add(&Accesses { read: line.read, written: line.written, step: running.step });
        let Accesses { read, written, step } = self.by_earlier;
        if running.may_race_with(step) { line.written & (read | written) | line.read & written } else { 0 }
    }
}

impl Chunks {
    /// The state at the start of a region whose frames lie below `stack`.
    pub(super) fn below(stack: u64) -> Self {
        Self { frames: Some(stack.saturating_sub(STACK_BYTES_MAX)..stack), ..Self::default() }
    }

    /// Notes that the thread may have chosen data by its identity.
    pub(crate) fn depend_on_thread(&mut self) {
        self.depends_on_thread = true;
    }

    /// Notes that the thread has got another chunk, or that its loop has ended.
    pub(super) fn advance(&mut self, has_chunk: bool) {
        if has_chunk && self.frames.is_some() {
            self.running.get_or_insert_default().order.begin_chunk();
        } else if let Some(ended) = self.running.take() {
            // What the thread has read under a lock may choose its data from now on.
            self.depends_on_thread |= ended.order.synchronising_chunks() > 0;
        }
    }

    pub(super) fn advance_section(&mut self, has_section: bool) {
        self.advance(has_section);
        if let Some(sections) = &mut self.running {
            sections.is_of_sections = true;
        }
    }

    /// Whether the thread is in a chunk that is compared with others.
    pub(crate) fn is_comparing(&self) -> bool {
        let may_count = |it: &Loop| !it.is_counted && it.order.chunks() <= COUNTED_CHUNKS_MAX;
        self.running.as_ref().is_some_and(|it| !self.depends_on_thread || may_count(it))
    }

    /// See [`ChunkOrder::synchronised`].
    pub(crate) fn synchronised(&mut self, key: u64, direction: Direction, has_news: bool, segments: [Epoch; 2]) {
        match &mut self.running {
            Some(running) => running.order.synchronised(key, direction, has_news, segments),
            None => self.depend_on_thread(),
        }
    }

    /// Whether the data may be the thread's own. If only one chunk of a loop has synchronised, it may have claimed such
    /// data for the later ones.
    fn may_use_own_data(&self) -> bool {
        let has_claimed = |it: &Loop| !it.is_of_sections && it.order.synchronising_chunks() == 1;
        self.depends_on_thread || self.running.as_ref().is_some_and(has_claimed)
    }

    /// The running chunk of a thread in `segment`, and whether it is a section; `None` if its conflicts are no races.
    pub(crate) fn running(&mut self, segment: impl FnOnce() -> Epoch) -> Option<(Running, bool)> {
        let is_reported = !self.may_use_own_data();
        let running = self.running.as_mut().filter(|_| is_reported)?;
        Some((running.order.running(segment()), running.is_of_sections))
    }

    /// Takes accesses of the thread in `segment`, and calls `conflict` with each line and bytes on which chunks conflict.
    pub(crate) fn touch(&mut self, segment: Epoch, lines: &[Line], mut conflict: impl FnMut(u64, u64)) {
        let Some(frames) = self.frames.clone() else { return };
        let handle = relive_rt::state::level::program_thread_pointer();
        let storage = (handle - tls::static_bytes()) / LINE_BYTES..handle / LINE_BYTES;
        self.depends_on_thread = self.depends_on_thread || lines.iter().any(|line| storage.contains(&line.number));
        let (is_comparing, is_only_counted) = (self.is_comparing(), self.depends_on_thread);
        let Some(current) = self.running.as_mut().filter(|_| is_comparing) else { return };
        let running = current.order.running(segment);
        for line in lines.iter().filter(|line| !storage.contains(&line.number)) {
            // The line at the top of the frames may also hold the caller's variables.
            let shared = !bytes_of(line.number, &frames);
            if shared == 0 || current.lines.len() == LINES_MAX && !current.lines.contains_key(&line.number) {
                continue;
            }
            let bytes = current.lines.entry(line.number).or_default().add(line, running) & shared;
            if bytes != 0 && !is_only_counted {
                conflict(line.number, bytes);
            } else if bytes != 0 && !core::mem::replace(&mut current.is_counted, true) {
                UNREPORTED.fetch_add(1, Relaxed);
            }
        }
    }
}
