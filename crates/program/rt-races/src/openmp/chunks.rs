//! Compares the chunks that one thread runs of a dynamic loop, of `sections` or of `teams`. Any thread could have run
//! each of them, so they are concurrent.
//!
//! That does not hold for data that belongs to the thread, which another thread would not have touched. So the thread's
//! own frames and heap blocks are left out, and nothing is compared once the thread could have chosen data by its
//! identity: after it has asked for its number, used thread-local storage or an atomic instruction, or taken a lock.
//!
//! Each section has code of its own, and hardly ever data of its thread. So sections are also compared on older heap blocks,
//! and around locks, unless both have taken one.

use crate::tls;
use alloc::collections::BTreeMap;
use core::ops::Range;
use relive_happens_before::{Epoch, LINE_BYTES, Line, bytes_of};
use relive_rt::state::thread;

/// The most lines of one loop that are remembered.
const LINES_MAX: usize = 1 << 10;
/// The most stack that the frames of a region are taken to use.
const STACK_BYTES_MAX: u64 = 1 << 30;

/// One thread's chunks in its current region.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    /// The region's frames; `None` if nothing is compared.
    frames: Option<Range<u64>>,
    /// The number of the running chunk, if any.
    running: Option<u64>,
    /// The segment to which `lines` belong. Any synchronisation may order the chunks.
    segment: Option<Epoch>,
    lines: BTreeMap<u64, Touched>,
    is_of_sections: bool,
    /// A bit for each section that has taken a lock.
    locking: u64,
    /// The segment in which the sections began, and the one to which their locks have led.
    continued: Option<[Epoch; 2]>,
}

/// The bytes of a line that were read, and those that were written.
#[derive(Debug, Default)]
struct Touched {
    by_earlier: [u64; 2],
    /// By those of the earlier chunks that have taken no lock.
    by_unlocked: [u64; 2],
    by_last: [u64; 2],
    last_chunk: u64,
}

/// A chunk that is compared with the earlier ones of its `segment`.
#[derive(Clone, Copy)]
pub(crate) struct Running {
    pub(crate) number: u64,
    pub(crate) segment: Epoch,
    pub(crate) is_section: bool,
    locking: u64,
}

impl Running {
    fn has_locked(&self, chunk: u64) -> bool {
        chunk < 64 && self.locking >> chunk & 1 != 0
    }

    /// Whether it is concurrent with the chunk that has this number.
    pub(crate) fn may_race_with(&self, chunk: u64) -> bool {
        chunk < self.number && !(self.has_locked(chunk) && self.has_locked(self.number))
    }
}

impl Chunks {
    /// The state at the start of a region whose frames lie below `stack`.
    pub(super) fn below(stack: u64) -> Self {
        Self { frames: Some(stack.saturating_sub(STACK_BYTES_MAX)..stack), ..Self::default() }
    }

    /// Notes that the thread may have chosen data by its identity.
    pub(crate) fn depend_on_thread(&mut self) {
        *self = Self::default();
    }

    /// Notes that the thread has got another chunk, or that its loop has ended.
    pub(super) fn advance(&mut self, has_chunk: bool) {
        self.running = (has_chunk && self.frames.is_some()).then(|| self.running.map_or(0, |number| number + 1));
        if !has_chunk {
            self.lines.clear();
            self.is_of_sections = false;
            // What the thread has read under a lock may choose its data from now on.
            if self.locking != 0 {
                self.depend_on_thread();
            }
        }
    }

    pub(super) fn advance_section(&mut self, has_section: bool) {
        self.is_of_sections = true;
        self.advance(has_section);
    }

    /// Notes that the thread takes a lock.
    pub(super) fn locks(&mut self) {
        match self.running {
            Some(section @ ..64) if self.is_of_sections => self.locking |= 1 << section,
            _ => self.depend_on_thread(),
        }
    }

    /// Notes that a lock or an unlock has ended the segment `before`.
    pub(super) fn goes_on(&mut self, before: Epoch, after: Epoch) {
        self.continued = Some([self.first_segment(before), after]);
    }

    fn first_segment(&self, segment: Epoch) -> Epoch {
        match self.continued {
            Some([first, last]) if last == segment => first,
            _ => segment,
        }
    }

    /// The running chunk of a thread in `segment`, if it is compared.
    pub(crate) fn running(&self, segment: impl FnOnce() -> Epoch) -> Option<Running> {
        Some(Running {
            number: self.running?,
            segment: self.first_segment(segment()),
            is_section: self.is_of_sections,
            locking: self.locking,
        })
    }

    /// Takes accesses of the thread in `segment`, and calls `conflict` with each line and bytes on which chunks conflict.
    pub(crate) fn touch(&mut self, segment: Epoch, lines: &[Line], mut conflict: impl FnMut(u64, u64)) {
        let Some(frames) = self.frames.clone() else { return };
        let handle = thread::current().handle.get() as u64;
        let storage = (handle - tls::static_bytes()) / LINE_BYTES..handle / LINE_BYTES;
        if lines.iter().any(|line| storage.contains(&line.number)) {
            return self.depend_on_thread();
        }
        let Some(running) = self.running(|| segment) else { return };
        let Running { number: chunk, segment, .. } = running;
        if self.segment.replace(segment) != Some(segment) {
            self.lines.clear();
        }
        for line in lines {
            // The line at the top of the frames may also hold the caller's variables.
            let shared = !bytes_of(line.number, &frames);
            if shared == 0 || self.lines.len() == LINES_MAX && !self.lines.contains_key(&line.number) {
                continue;
            }
            let touched = self.lines.entry(line.number).or_default();
            let last = core::mem::replace(&mut touched.last_chunk, chunk);
            if last != chunk {
                for (kind, bytes) in core::mem::take(&mut touched.by_last).into_iter().enumerate() {
                    touched.by_earlier[kind] |= bytes;
                    touched.by_unlocked[kind] |= if running.has_locked(last) { 0 } else { bytes };
                }
            }
            touched.by_last[0] |= line.read;
            touched.by_last[1] |= line.written;
            let [read, written] = if running.has_locked(chunk) { touched.by_unlocked } else { touched.by_earlier };
            let bytes = (line.written & (read | written) | line.read & written) & shared;
            if bytes != 0 {
                conflict(line.number, bytes);
            }
        }
    }
}
