//! The checkpoints of a pass, and which of them to drop. They get sparser with their distance from the present.

use crate::launch::supervise::SupervisedChild;
use crate::service::control_block::Snapshot;
use relive_trace::control::debugger::{Moment, Stop};
use std::fs;

const COUNT_MAX: usize = 40;

/// A frozen fork of the debugged process. Dropping it kills that process.
#[derive(Debug)]
pub(super) struct Checkpoint {
    pub(super) stop: Stop,
    pub(super) process: SupervisedChild,
    pub(super) shared: Snapshot,
    /// See [`Pass::events`](super::pass::Pass::events).
    pub(super) events: Vec<Option<u64>>,
    /// An upper bound of the memory that it takes.
    pub(super) bytes: u64,
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        self.process.kill();
    }
}

/// Reads a number of kilobytes from a file of process `pid` in `/proc`, and returns it in bytes.
fn proc_bytes(pid: u32, file: &str, key: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
    let kilobytes: u64 =
        text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1024)
}

/// The anonymous memory of the process that has the thread `tid`.
pub(super) fn resident_bytes(tid: u32) -> u64 {
    proc_bytes(tid, "status", "RssAnon:").unwrap_or(0)
}

/// Checkpoints in the order of their moments.
#[derive(Debug, Default)]
pub(super) struct Checkpoints(Vec<Checkpoint>);

impl Checkpoints {
    /// The last one for which `is_early_enough` holds.
    pub(super) fn last(&self, is_early_enough: impl Fn(&Checkpoint) -> bool) -> Option<&Checkpoint> {
        self.0.iter().rfind(|it| is_early_enough(it))
    }

    pub(super) fn has(&self, at: Moment) -> bool {
        self.0.iter().any(|it| it.stop.at == at)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// The memory that they take. Pages that several of them share count once.
    pub(super) fn measure(&self) -> u64 {
        let share = |it: &Checkpoint| proc_bytes(it.process.pid(), "smaps_rollup", "Pss_Anon:");
        self.0.iter().map(|it| share(it).map_or(it.bytes, |share| share + it.shared.bytes())).sum()
    }

    /// Adds a checkpoint of the present, and drops others until all fit into `budget` bytes.
    pub(super) fn add(&mut self, new: Checkpoint, budget: u64) {
        let (now, reserve) = (new.stop.at, new.bytes);
        self.0.insert(self.0.partition_point(|it| it.stop.at < now), new);
        // Measuring reads all page tables. The process may still write to each page that it shares with the new one.
        while self.0.len() > COUNT_MAX
            || self.0.iter().map(|it| it.bytes).sum::<u64>() > budget && self.measure() + reserve > budget
        {
            let clocks: Vec<u64> = self.0.iter().map(|it| it.stop.at.clock).collect();
            self.0.remove(least_useful(&clocks, now.clock));
        }
    }
}

/// The index of the clock value that leaves the smallest gap in relation to its distance from `now`. The first one
/// leaves the largest, because without it the replay must start again.
fn least_useful(clocks: &[u64], now: u64) -> usize {
    let loss = |index: usize| {
        let gap = clocks.get(index + 1).unwrap_or(&clocks[index]) - clocks[index - 1];
        (u128::from(gap) << 32) / (u128::from(clocks[index].abs_diff(now)) + 1)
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
                clocks.remove(least_useful(&clocks, now));
            }
        }
        assert_eq!((clocks[0], clocks[COUNT_MAX - 1]), (0, 99_999));
        assert!(clocks.windows(2).all(|pair| pair[1] - pair[0] <= 100_000 - pair[1]), "{clocks:?}");
    }
}
