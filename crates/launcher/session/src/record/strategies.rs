//! The table from which a seed selects its strategy.

use relive_trace::control::scheduler::strategy;

/// Successive seeds repeat their strategies after this many.
const SEED_PERIOD: u64 = 32;

#[derive(Clone, Copy, Debug)]
pub(super) struct Strategy {
    pub(super) name: &'static str,
    /// One of [`strategy`].
    pub(super) code: u32,
    /// The number of change points. For delayed stores, 1 makes stores points too.
    pub(super) changes: u32,
}

struct Row {
    strategy: Strategy,
    /// The remainders of its seeds. Their number is its weight, and they lie apart so that a short hunt tries many.
    seeds: &'static [u64],
}

const fn row(name: &'static str, code: u32, changes: u32, seeds: &'static [u64]) -> Row {
    Row { strategy: Strategy { name, code, changes }, seeds }
}

const TABLE: [Row; 12] = [
    row("uniform", strategy::UNIFORM, 0, &[0]),
    // A bug of depth 1 needs no strategy of its own, because a deeper run finds it too.
    row("PCT depth 2", strategy::PRIORITIES, 1, &[1, 9, 17, 25]),
    row("PCT depth 3", strategy::PRIORITIES, 2, &[4, 12, 20, 28]),
    // Without known races it has only libc's unlocked state.
    row("racing accesses", strategy::ACCESSES, 0, &[2]),
    row("few objects", strategy::FEW_OBJECTS, 0, &[5, 10, 13, 18, 21, 26, 29]),
    row("holding back", strategy::HOLD_BACK, 0, &[7, 15, 23, 31]),
    // The next six switch at random too.
    row("starvation", strategy::STARVATION, 1, &[3, 19]),
    row("starvation", strategy::STARVATION, 3, &[6]),
    row("woken thread first", strategy::WOKEN_FIRST, 0, &[11, 22, 27]),
    row("slow threads", strategy::SLOW_THREADS, 1, &[14, 30]),
    row("delayed stores", strategy::DELAYED_STORES, 1, &[8, 24]),
    row("delayed stores", strategy::DELAYED_STORES, 0, &[16]),
];
/// This row comes first once the hunt knows of a race.
const WITH_RACES: Row = row("racing accesses", strategy::ACCESSES, 0, &[10, 18, 26]);

impl Strategy {
    pub(super) fn of_seed(seed: u64, has_races: bool) -> Self {
        let mut rows = has_races.then_some(&WITH_RACES).into_iter().chain(&TABLE);
        rows.find(|row| row.seeds.contains(&(seed % SEED_PERIOD))).expect("each remainder has a row").strategy
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_seed_has_one_row() {
        let mut seeds = super::TABLE.map(|row| row.seeds).concat();
        seeds.sort_unstable();
        assert!(seeds.into_iter().eq(0..super::SEED_PERIOD));
    }
}
