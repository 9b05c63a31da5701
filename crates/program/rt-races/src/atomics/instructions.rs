//! Remembers what the launcher has said about instructions, so that each question is asked once.
//!
//! The lock is taken only under the translator's lock or the detector's entry lock, so it is free at a fork.

use super::launcher;
use crate::access_tool;
use crate::identify::Updates;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_happens_before::Table;
use relive_sys::linux::maps;
use relive_sys::sync::lock::Lock;
use relive_trace::races::queries::{ATOMIC_CALL, ATOMIC_MOVES, Answer, CHUNK_BYTES, INSTRUCTION, Meaning};

/// A virtual machine has tens of thousands of instructions that touch its atomic variables.
const RECENT_SLOTS: usize = 1 << 15;

pub(crate) struct Instructions {
    known: Lock<Known>,
    /// Packed answers by the low bits of their instruction, which threads read without the lock.
    recent: Box<[AtomicU64]>,
}

#[derive(Default)]
struct Known {
    mappings: Vec<Mapping>,
    answers: Table<Answer>,
    /// The start of each chunk whose atomic moves are in `moves`.
    chunks: BTreeSet<u64>,
    moves: BTreeSet<u64>,
    updates: Updates,
}

/// Code from a file.
struct Mapping {
    range: Range<u64>,
    offset: u64,
    /// Zero-terminated.
    path: Vec<u8>,
    may_have_lines: bool,
}

impl Known {
    fn ask(&mut self, query: u64, address: u64) -> Option<Vec<u64>> {
        if !self.mappings.iter().any(|mapping| mapping.range.contains(&address)) {
            access_tool::mapping_of_code(address)?;
            maps::each_file_of_code(|range, offset, path| {
                let range = range.start as u64..range.end as u64;
                if range.contains(&address) {
                    self.mappings.push(Mapping {
                        range,
                        offset: offset as u64,
                        path: path.to_vec(),
                        may_have_lines: true,
                    });
                }
            });
        }
        let mapping = self.mappings.iter_mut().find(|it| it.range.contains(&address)).filter(|it| it.may_have_lines)?;
        let answer =
            launcher::ask([query, address, mapping.range.start, mapping.range.end, mapping.offset], &mapping.path);
        mapping.may_have_lines = answer.is_some();
        answer
    }
}

impl Instructions {
    pub(crate) fn new() -> Self {
        Self { known: Lock::default(), recent: (0..RECENT_SLOTS).map(|_| AtomicU64::new(0)).collect() }
    }

    /// Whether debug information or source shows that the move at `ip` is atomic.
    pub(crate) fn is_atomic_move(&self, ip: u64) -> bool {
        let mut known = self.known.lock();
        let chunk = ip - ip % CHUNK_BYTES;
        if known.chunks.insert(chunk) {
            for (instruction, answer) in known.ask(ATOMIC_MOVES, chunk).into_iter().flatten().map(Answer::unpack) {
                known.moves.insert(instruction);
                known.answers.insert(instruction, answer);
            }
        }
        known.moves.contains(&ip)
    }

    #[inline]
    pub(crate) fn about(&self, ip: u64) -> Answer {
        self.answer_to(INSTRUCTION, ip)
    }

    /// The meaning of the call of libatomic that returns to this address.
    pub(super) fn meaning_of_call(&self, return_address: u64) -> Meaning {
        // No instruction begins at the last byte of a call, so both kinds of answer can share the tables.
        self.answer_to(ATOMIC_CALL, return_address.saturating_sub(1)).meaning
    }

    #[inline]
    fn answer_to(&self, query: u64, ip: u64) -> Answer {
        match Answer::unpack(self.recent[ip as usize % RECENT_SLOTS].load(Relaxed)) {
            (instruction, answer) if instruction == ip => answer,
            _ => self.look_up(query, ip),
        }
    }

    #[cold]
    fn look_up(&self, query: u64, ip: u64) -> Answer {
        let mut known = self.known.lock();
        let answer = known.answers.get(&ip).copied().unwrap_or_else(|| {
            let word = known.ask(query, ip).and_then(|mut words| words.pop());
            word.map_or(Answer::UNKNOWN, |word| Answer::unpack(word).1)
        });
        known.answers.insert(ip, answer);
        self.recent[ip as usize % RECENT_SLOTS].store(answer.pack(ip), Relaxed);
        answer
    }

    /// See [`Updates::is_update`].
    pub(crate) fn is_update(&self, load: Option<u64>, store: u64) -> bool {
        self.known.lock().updates.is_update(load, store)
    }

    /// Forgets everything if something new was mapped over known code.
    pub(crate) fn remapped(&self, range: &Range<u64>) {
        let mut known = self.known.lock();
        if known.mappings.iter().any(|mapping| mapping.range.start < range.end && range.start < mapping.range.end) {
            *known = Known::default();
            self.recent.iter().for_each(|slot| slot.store(0, Relaxed));
        }
    }
}
