//! Finds the instructions that access racing bytes or synchronisation variables, so that a later recording at the
//! `atomics` level can order them (`crates/program/rt/src/environment/code/atomics.rs`).
//!
//! In learn-only mode the races are not shown and serve only the next recording. Most of them exist only because a few
//! flags are unordered. In that mode a race turns its bytes into a synchronisation variable, and its second thread
//! acquires the first thread's clock, as it would if the access were ordered. Instructions that still race are listed
//! for ordering at once. All others that raced in the detection pass are listed separately, in case the former are
//! already known.

mod lifetimes;

use super::IdentifyPass;
use super::stacks::{RSP, pointer_of_program};
use crate::access_tool;
use crate::result_file::ResultFile;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use lifetimes::{Access, Lifetimes};
use relive_happens_before::{Touch, split_lines};
use relive_patch::analysis::functions::File;
use relive_patch::atomics::Access as Atomic;
use relive_rt::state::control;
use relive_sys::linux::signal::is_own_code;
use relive_sys::linux::{maps, syscall};
use relive_trace::accesses::key;
use relive_trace::control::flag;
use relive_trace::races::{ORDERED_ACCESS, word};

/// The bytes below the stack pointer that a leaf function may use.
const RED_ZONE_BYTES: u64 = 128;
/// In learn-only mode, this many accesses per instruction and address are checked for races, which may reveal an atomic
/// variable.
const CHECKS_PER_ADDRESS: u32 = 16;
/// The limit per instruction, over all addresses.
const CHECKS_PER_INSTRUCTION: u32 = 1024;
/// Beyond those limits, one access in this many is checked.
const SAMPLING_INTERVAL: u32 = 32;

/// Collects the instructions to order, for one process.
pub(super) struct OrderedAccessCollector {
    is_wanted: bool,
    lifetimes: Lifetimes,
    /// For each line, the bytes that raced in the detection pass.
    raced: BTreeMap<u64, u64>,
    noted: Noted,
    /// The sampling state, present only in learn-only mode.
    sampler: Option<Sampler>,
}

/// What has been written to the result file.
struct Noted {
    /// The kind of each record, and the address of its instruction.
    known: BTreeSet<(u64, u64)>,
    /// The keys of the files whose paths have been written.
    files: BTreeSet<u64>,
    result_file: ResultFile,
}

/// Execution counts per instruction, and per instruction and address.
#[derive(Default)]
struct Sampler {
    anywhere: BTreeMap<u64, u32>,
    at_address: BTreeMap<(u64, u64), u32>,
}

impl Sampler {
    /// Counts an access. Returns true if it should be checked.
    fn wants(&mut self, ip: u64, address: u64) -> bool {
        let all = self.anywhere.entry(ip).or_default();
        *all = all.wrapping_add(1);
        if *all > CHECKS_PER_INSTRUCTION {
            return all.is_multiple_of(SAMPLING_INTERVAL);
        }
        let here = self.at_address.entry((ip, address)).or_default();
        *here += 1;
        *here <= CHECKS_PER_ADDRESS || all.is_multiple_of(SAMPLING_INTERVAL)
    }
}

impl OrderedAccessCollector {
    pub(super) fn new() -> Self {
        let is_wanted = control::has_flag(flag::ATOMICS);
        let sampler = control::has_flag(flag::COLLECT_ACCESSES).then(Sampler::default);
        let noted =
            Noted { known: BTreeSet::new(), files: BTreeSet::new(), result_file: ResultFile::new(ORDERED_ACCESS) };
        Self { is_wanted, lifetimes: Lifetimes::default(), raced: BTreeMap::new(), noted, sampler }
    }

    /// True in learn-only mode, in which the races are not shown.
    pub(super) fn is_learn_only(&self) -> bool {
        self.sampler.is_some()
    }

    /// True if an access should be checked for races.
    pub(super) fn wants_race(&mut self, ip: u64, range: &Range<u64>) -> bool {
        self.sampler.as_mut().is_none_or(|sampler| sampler.wants(ip, range.start))
    }

    /// Notes bytes of a line that raced in the detection pass.
    pub(super) fn raced(&mut self, line: u64, bytes: u64) {
        if self.is_learn_only() {
            *self.raced.entry(line).or_default() |= bytes;
        } else {
            self.races(line, bytes);
        }
    }

    /// Notes racing bytes of a line. Every instruction that has accessed or will access them is listed for ordering.
    pub(super) fn races(&mut self, line: u64, bytes: u64) {
        if self.is_wanted {
            let Self { lifetimes, noted, .. } = self;
            lifetimes.count_always(line, bytes, &mut |instruction| noted.note(word::ORDERED_ACCESS, instruction));
        }
    }

    /// Handles an access. `watched` returns the watched bytes of a line. The thread's stack has its lowest address at
    /// `stack` and is in use down to `pointer`.
    fn access(&mut self, access: &Access, watched: impl Fn(u64) -> u64, stack: u64, pointer: u64) {
        if !self.is_wanted {
            return;
        }
        // A write below the stack pointer is a push, or else the thread has returned from all frames that were there.
        let pushes = access.range.end <= pointer && access.range.start >= stack;
        let used = if pushes { pointer } else { pointer.saturating_sub(RED_ZONE_BYTES) };
        let Self { lifetimes, raced, noted, .. } = self;
        if split_lines(access.range.clone())
            .any(|(line, bytes)| raced.get(&line).is_some_and(|raced| raced & bytes != 0))
        {
            noted.note(word::RACED, access.instruction);
        }
        lifetimes.end(&(stack..used));
        lifetimes.access(access, watched, &mut |instruction, is_variable| {
            noted.note(if is_variable { word::ON_ATOMIC_VARIABLE } else { word::ORDERED_ACCESS }, instruction);
        });
    }

    /// Forgets the earlier accesses to a range that has been allocated again.
    pub(super) fn fresh(&mut self, range: &Range<u64>) {
        self.lifetimes.end(range);
    }
}

impl IdentifyPass {
    /// Passes an access to the collector. If `meant` is set, it counts as an access to a synchronisation variable.
    pub(super) fn learn(&mut self, me: u32, access: &crate::Access, meant: bool) {
        if is_own_code(access.ip as usize) {
            return;
        }
        let pointer = pointer_of_program(access.general[RSP]);
        self.has_stack(me, pointer);
        let stack = self.threads.get(&me).map(|past| &past.stack).filter(|stack| stack.contains(&pointer));
        let stack = stack.map_or(pointer, |stack| stack.start);
        let atomic_rmw = meant || access.touch == Touch::Locked;
        let access = Access { thread: me, instruction: access.ip, range: access.range.clone(), atomic_rmw };
        let Self { collector, detail, .. } = self;
        collector.access(&access, |line| detail.watched(line), stack, pointer);
    }
}

/// True for the instructions of PLT stubs. Which threads run the loader's stubs depends on which thread calls a
/// function first, so ordering them would cause the divergences that ordering is meant to prevent.
fn is_plt_instruction(code: &[u8]) -> bool {
    const BOUND: u8 = 0xF2;
    // push [rip + …] and jmp [rip + …]
    matches!(code.strip_prefix(&[BOUND]).unwrap_or(code), [0xFF, 0x35 | 0x25, ..])
}

/// Encodes the records that give the path of the file with this key.
fn encode_path(key: u64, path: &[u8]) -> Vec<u64> {
    let path = path.strip_suffix(b"\0").unwrap_or(path);
    let eight = |bytes: &[u8]| {
        let mut word = [0; size_of::<u64>()];
        word[..bytes.len()].copy_from_slice(bytes);
        u64::from_le_bytes(word)
    };
    path.chunks(size_of::<u64>()).flat_map(|bytes| [word::FILE_PATH, key, eight(bytes)]).collect()
}

impl Noted {
    /// Writes an instruction's file and offset to the result file, once.
    fn note(&mut self, what: u64, ip: u64) {
        let Self { known, files, result_file } = self;
        if known.insert((what, ip)) && !access_tool::is_of_runtime(ip) {
            write(what, ip, files, result_file);
        }
    }
}

fn write(what: u64, ip: u64, files: &mut BTreeSet<u64>, result_file: &ResultFile) {
    maps::each_file_of_code(|range, offset, path| {
        if !range.contains(&(ip as usize)) {
            return;
        }
        let Ok(fd) = u32::try_from(syscall::open(path, syscall::O_RDONLY)) else { return };
        let file = File::open(fd);
        let at = ip as usize - range.start + offset;
        let bytes = file.bytes();
        let code = bytes.get(at..).unwrap_or_default();
        // Atomic read-modify-write instructions are ordered anyway.
        if Atomic::atomic_rmw_at(code).is_none() && !is_plt_instruction(code) {
            let key = key(bytes.len() as u64, bytes);
            let mut words = if files.insert(key) { encode_path(key, path) } else { Vec::new() };
            words.extend([what, key, at as u64]);
            result_file.append(&words);
        }
        drop(file);
        syscall::close(fd);
    });
}

#[cfg(test)]
mod tests {
    use super::{CHECKS_PER_ADDRESS, CHECKS_PER_INSTRUCTION, SAMPLING_INTERVAL, Sampler, is_plt_instruction};

    #[test]
    fn plt_instructions_are_recognised() {
        assert!(
            is_plt_instruction(&[0xFF, 0x35, 0xCA, 0x2F, 0, 0]) && is_plt_instruction(&[0xFF, 0x25, 0xCC, 0x2F, 0, 0])
        );
        assert!(is_plt_instruction(&[0xF2, 0xFF, 0x25, 0x92, 0x2F, 0, 0]));
        assert!(!is_plt_instruction(&[0xFF, 0x05, 0, 0, 0, 0]) && !is_plt_instruction(&[0x8B, 0x05, 0, 0, 0, 0]));
    }

    #[test]
    fn frequent_instructions_are_sampled() {
        let mut sampler = Sampler::default();
        let mut at = |ip, address, times: u32| (0..times).filter(|_| sampler.wants(ip, address)).count() as u32;
        assert_eq!(at(1, 64, CHECKS_PER_ADDRESS), CHECKS_PER_ADDRESS);
        assert_eq!(at(1, 64, SAMPLING_INTERVAL * 4), 4, "only sampled beyond the limit");
        assert_eq!(at(1, 72, CHECKS_PER_ADDRESS), CHECKS_PER_ADDRESS, "at another address as before");
        assert_eq!(at(2, 64, CHECKS_PER_ADDRESS), CHECKS_PER_ADDRESS, "and another instruction");
        let new: u32 = (0..2 * CHECKS_PER_INSTRUCTION).map(|n| at(3, u64::from(n), 1)).sum();
        assert_eq!(
            new,
            CHECKS_PER_INSTRUCTION + CHECKS_PER_INSTRUCTION / SAMPLING_INTERVAL,
            "an instruction with many addresses"
        );
    }
}
