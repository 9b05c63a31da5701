//! The checkpoints of a pass, and which of them to drop. They get sparser with their distance from the present.

use crate::EngineError;
use crate::error::ensure;
use relive_control_block::control_block::{POOL_NAME, Snapshot};
use relive_processes::launch::supervise::SupervisedChild;
use relive_processes::maps::{self, Mapping};
use relive_processes::procfs;
use relive_sys::image::address_map;
use relive_sys::linux::syscall::RUNTIME_AREA;
use relive_trace::control::debugger::{Moment, Stop};
use relive_trace::control::search::Reached;

const COUNT_MAX: usize = 40;
/// A moment that is only visited again needs no checkpoint nearer than this many ticks.
const NEAR_ENOUGH: u64 = 1 << 20;

/// A frozen fork of a process. Dropping it kills the fork.
#[derive(Debug)]
pub(crate) struct Frozen {
    pub(crate) fork: SupervisedChild,
    /// The id under which the process's parent knows it, and its id at the fork.
    pub(crate) first_pid: u32,
    pub(crate) pid: u32,
    /// Whether its end is that of the replay.
    pub(crate) is_root: bool,
}

/// The state of the replay at one moment.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    pub(crate) stop: Stop,
    /// The moment as the process reports it. `stop` may name it with another address.
    pub(crate) halted_at: Moment,
    /// The debugged process is the first.
    pub(crate) processes: Vec<Frozen>,
    pub(crate) shared: Snapshot,
    /// See [`Pass::events`](crate::pass::Pass::events).
    pub(crate) events: Vec<Option<u64>>,
    pub(crate) mpi_steps: u64,
    /// How far each thread has come among its racing accesses.
    pub(crate) reached: Vec<Reached>,
    /// An upper bound of the memory that it takes.
    pub(crate) bytes: u64,
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.fork.kill();
    }
}

/// The anonymous memory of process `pid`.
pub(crate) fn resident_bytes(pid: u32) -> u64 {
    procfs::live_thread(pid).and_then(|tid| procfs::memory_bytes(tid, "status", "RssAnon:")).unwrap_or(0)
}

/// Whether that process has shared memory that neither a fork nor a [`Snapshot`] would copy. A snapshot has the pool, which
/// stands in for shared files.
pub(crate) fn has_uncopied_memory(pid: u32) -> bool {
    let is_uncopied = |mapping: &Mapping| {
        let start = mapping.range.start as usize;
        // At the syscall level the stage-0 loader's mapping of the control block stays.
        let is_of_program = !RUNTIME_AREA.contains(&start) && start != address_map::CONTROL;
        mapping.is_shared()
            && mapping.is_writable()
            && is_of_program
            && !mapping.path.to_string_lossy().contains(POOL_NAME)
    };
    maps::of(pid).map_or(true, |mappings| mappings.iter().any(is_uncopied))
}

/// Checkpoints in the order of their moments.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    list: Vec<Checkpoint>,
    /// The clock values to which the client will return. They count like the present.
    revisited: Vec<u64>,
}

impl Checkpoints {
    /// The last one for which `is_early_enough` holds.
    pub(crate) fn last(&self, is_early_enough: impl Fn(&Checkpoint) -> bool) -> Option<&Checkpoint> {
        self.list.iter().rfind(|it| is_early_enough(it))
    }

    pub(crate) fn retain(&mut self, is_valid: impl Fn(&Checkpoint) -> bool) {
        self.list.retain(is_valid);
    }

    pub(crate) fn keep_near(&mut self, clock: u64) {
        self.revisited.push(clock);
    }

    /// The ids of all frozen forks.
    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.list.iter().flat_map(|it| &it.processes).map(|frozen| frozen.fork.pid())
    }

    pub(crate) fn has(&self, at: Moment) -> bool {
        self.list.iter().any(|it| it.stop.at == at)
    }

    pub(crate) fn count(&self) -> usize {
        self.list.len()
    }

    /// The memory that they take. Pages that several of them share count once.
    pub(crate) fn measure(&self) -> u64 {
        let of_process = |it: &Frozen| procfs::memory_bytes(it.fork.pid(), "smaps_rollup", "Pss_Anon:");
        let share = |it: &Checkpoint| it.processes.iter().map(of_process).sum::<Option<u64>>();
        self.list.iter().map(|it| share(it).map_or(it.bytes, |share| share + it.shared.bytes())).sum()
    }

    /// Adds a checkpoint of the present, and drops others until all fit into `budget` bytes.
    pub(crate) fn add(&mut self, new: Checkpoint, budget: u64) -> Result<(), EngineError> {
        let now = new.stop.at;
        let reserve = new.bytes;
        log::debug!("checkpoint at clock {}: {} processes, {reserve} bytes", now.clock, new.processes.len());
        self.list.insert(self.list.partition_point(|it| it.stop.at < now), new);
        let is_ordered = self.list.is_sorted_by(|earlier, later| earlier.stop.at < later.stop.at);
        ensure(is_ordered, "two checkpoints have the same moment, or are out of order")?;
        // Measuring reads all page tables. The process may still write to each page that it shares with the new one.
        while self.list.len() > COUNT_MAX
            || self.list.iter().map(|it| it.bytes).sum::<u64>() > budget && self.measure() + reserve > budget
        {
            let clocks: Vec<u64> = self.list.iter().map(|it| it.stop.at.clock).collect();
            let dropped = self.list.remove(least_useful(&clocks, now.clock, &self.revisited));
            log::debug!("dropped the checkpoint at clock {}; {} are left", dropped.stop.at.clock, self.list.len());
        }
        Ok(())
    }
}

/// The index of the clock value that leaves the smallest gap in relation to its distance from `now`. The first one
/// leaves the largest, because without it the replay must start again.
fn least_useful(clocks: &[u64], now: u64, revisited: &[u64]) -> usize {
    let loss = |index: usize| {
        let gap = clocks.get(index + 1).unwrap_or(&clocks[index]) - clocks[index - 1];
        let distances = revisited.iter().filter_map(|later| later.checked_sub(clocks[index]));
        let distance = distances.map(|it| it.max(NEAR_ENOUGH)).fold(clocks[index].abs_diff(now), u64::min);
        (u128::from(gap) << 32) / (u128::from(distance) + 1)
    };
    (1..clocks.len()).min_by_key(|&index| loss(index)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::{COUNT_MAX, least_useful};

    #[test]
    fn going_back_costs_no_more_than_the_distance_however_long_the_run() {
        let mut clocks = Vec::new();
        for now in 0..100_000 {
            clocks.push(now);
            if clocks.len() > COUNT_MAX {
                clocks.remove(least_useful(&clocks, now, &[]));
            }
        }
        assert_eq!((clocks[0], clocks[COUNT_MAX - 1]), (0, 99_999));
        assert!(clocks.windows(2).all(|pair| pair[1] - pair[0] <= 100_000 - pair[1]), "{clocks:?}");
    }
}
