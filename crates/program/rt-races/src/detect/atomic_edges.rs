//! Applies release and acquire edges, in the detection pass, for the instructions that the recording orders.
//!
//! The detection pass discovers synchronisation variables as it runs, so it cannot apply their edges, and all data
//! guarded by atomics appears to race. The identification pass knows the variables, but handles each access to racing
//! bytes individually, which for an array is a hundred times slower. If much races in a recording that orders such
//! instructions, the detection pass is therefore repeated with the variables that it found. A plain or locked store to
//! one of them releases, and a load acquires.
//!
//! The identification pass applies all of these edges too, plus those of all other accesses to the variables.
//! Everything that it would report therefore also races here.
//!
//! OpenMP runtimes synchronise through plain loads and stores, for example when one of them passes a lock between
//! threads. If the runtime is instrumented, those locations count as variables, because races within its own data are
//! not the program's concern.

use super::Detector;
use crate::result_file::read_input;
use crate::{Pass, access_tool, openmp};
use alloc::collections::BTreeMap;
use core::ops::Range;
use relive_accesses::{Kind, explicit_access};
use relive_happens_before::{Variables, ranges};
use relive_rt::state::control;
use relive_sys::sync::lock::Lock;
use relive_trace::control::flag;
use relive_trace::races::{WATCH, word};

/// One execution of an instruction that the recording orders.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OrderedAccess {
    /// The address of the instruction.
    pub(crate) pc: usize,
    /// The bytes of the instruction.
    pub(crate) code: &'static [u8],
    /// The address that it accesses.
    pub(crate) address: usize,
}

/// The known synchronisation variables, and the decoded instructions that access them.
pub(super) struct AtomicEdges {
    variables: Variables,
    /// The decoded instructions, by address.
    instructions: Lock<BTreeMap<usize, Option<MemoryEffect>>>,
}

/// An instruction's effect on its memory operand.
#[derive(Clone, Copy, Debug)]
struct MemoryEffect {
    kind: Kind,
    bytes: u64,
    /// True if the instruction belongs to an OpenMP runtime.
    openmp: bool,
}

impl AtomicEdges {
    /// Loads the variables that the launcher knows so far. Returns `None` unless this is a detection pass over a
    /// recording that orders instructions.
    pub(super) fn load(pass: Pass) -> Option<Self> {
        if pass != Pass::Detect || !control::has_flag(flag::ATOMICS) {
            return None;
        }
        let mut variables = Variables::new();
        for record in
            read_input(WATCH).as_chunks::<{ word::COUNT }>().0.iter().filter(|record| record[0] == word::VARIABLE)
        {
            ranges(record[1], record[2]).for_each(|range| variables.insert(range));
        }
        Some(Self { variables, instructions: Lock::new(BTreeMap::new()) })
    }

    /// Decodes an instruction's effect, or returns it from the cache.
    fn effect_of(&self, instruction: &OrderedAccess) -> Option<MemoryEffect> {
        *self.instructions.lock().entry(instruction.pc).or_insert_with(|| {
            let openmp = access_tool::is_of_openmp(instruction.pc as u64);
            explicit_access(instruction.code).map(|(kind, bytes)| MemoryEffect { kind, bytes, openmp })
        })
    }
}

impl Detector {
    pub(crate) fn follows_atomic_edges(&self) -> bool {
        self.atomic_edges.is_some()
    }

    /// Applies the edges of an ordered access that thread `me` has made.
    pub(super) fn ordered_access(&self, me: u32, instruction: &OrderedAccess) {
        let Some(edges) = &self.atomic_edges else { return };
        let Some(MemoryEffect { kind, bytes, openmp }) = edges.effect_of(instruction) else { return };
        if openmp && openmp::follows_constructs() {
            return;
        }
        let start = instruction.address as u64;
        let range: Range<u64> = start..start.saturating_add(bytes);
        if openmp && kind != Kind::Locked {
            self.gather(|found| self.variable(word::VARIABLE, &range, found));
        }
        if edges.variables.overlapping(range.clone()).next().is_none() {
            return;
        }
        if kind != Kind::Read {
            self.submit(me);
            edges.variables.store(&self.clocks, me, range.clone());
        }
        if kind != Kind::Write {
            let ended = edges.variables.load(&self.clocks, me, range);
            self.ended(ended);
        }
    }
}
