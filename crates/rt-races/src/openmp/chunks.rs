//! Compares the chunks that one thread runs of a dynamic loop, of `sections` or of `teams`. Any thread could have run
//! each of them, so they are concurrent.
//!
//! That does not hold for data that belongs to the thread, which another thread would not have touched. So the thread's
//! own frames and heap blocks are left out, and nothing is compared once the thread could have chosen data by its
//! identity: after it has asked for its number, used thread-local storage or an atomic instruction, or taken a lock.

use crate::tls;
use alloc::collections::BTreeMap;
use core::ops::Range;
use relive_race::{Epoch, LINE_BYTES, Line};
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
}

/// The bytes of a line that were read, and those that were written.
#[derive(Debug, Default)]
struct Touched {
    by_earlier: [u64; 2],
    by_all: [u64; 2],
    last_chunk: u64,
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
        }
    }

    /// The number of the running chunk, if it is compared.
    pub(crate) fn running(&self) -> Option<u64> {
        self.running
    }

    /// Takes accesses of the thread in `segment`, and calls `conflict` with each line and bytes on which chunks conflict.
    pub(crate) fn touch(&mut self, segment: Epoch, lines: &[Line], mut conflict: impl FnMut(u64, u64)) {
        let Some(frames) = self.frames.clone() else { return };
        let handle = thread::current().handle.get() as u64;
        let storage = (handle - tls::static_bytes()) / LINE_BYTES..handle / LINE_BYTES;
        if lines.iter().any(|line| storage.contains(&line.number)) {
            return self.depend_on_thread();
        }
        let Some(chunk) = self.running else { return };
        if self.segment.replace(segment) != Some(segment) {
            self.lines.clear();
        }
        for line in lines.iter().filter(|line| !frames.contains(&(line.number * LINE_BYTES))) {
            if self.lines.len() == LINES_MAX && !self.lines.contains_key(&line.number) {
                continue;
            }
            let touched = self.lines.entry(line.number).or_default();
            if core::mem::replace(&mut touched.last_chunk, chunk) != chunk {
                touched.by_earlier = touched.by_all;
            }
            touched.by_all[0] |= line.read;
            touched.by_all[1] |= line.written;
            let [read, written] = touched.by_earlier;
            let bytes = line.written & (read | written) | line.read & written;
            if bytes != 0 {
                conflict(line.number, bytes);
            }
        }
    }
}
