//! Limits the size of the findings by deciding which races are reported in full and which only by their bytes.
//!
//! Two loops can race on millions of bytes with just two instructions. Each pair of instructions is reported in full
//! for a few bytes of each contiguous racing region. The remaining bytes are only listed, so that every racing byte
//! belongs to some race.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use relive_happens_before::{Clock, Kind};
use relive_trace::races::result_file::tag;

/// The maximum number of full reports for one pair of instructions in one region.
const REPORTS_PER_REGION: u32 = 16;
/// The maximum number of full reports for one pair of instructions.
const REPORTS_PER_PAIR: usize = 256;
/// The maximum number of full reports in total. The first report of a new pair is exempt.
const REPORTS_MAX: u64 = 2048;
/// The number of words of byte records that are buffered before they are written.
const BUFFERED_WORDS_MAX: usize = 4096;

/// Two instructions, the kind of their race, and whether it is perhaps atomic.
pub(super) type Pair = (u64, u64, Kind, bool);

/// How much of a race is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReportExtent {
    /// The race is reported in full, under the next number.
    InFull,
    /// Its bytes are added to a race that was reported earlier.
    Bytes,
    /// Nothing about the race is new.
    NotAtAll,
}

/// What has been reported so far.
#[derive(Default)]
pub(super) struct ReportLimit {
    /// The contiguous regions of racing bytes, in address order.
    regions: Vec<Range<u64>>,
    pairs: BTreeMap<Pair, PairReports>,
    /// The number of races reported in full.
    count: u64,
    /// For each race number and line, the bytes already attributed to that race.
    bytes: BTreeMap<(u64, u64), u64>,
    /// Byte records that have not been written yet.
    waiting: Vec<u64>,
}

/// What has been reported for one pair of instructions.
struct PairReports {
    /// The number of the pair's first race.
    first: u64,
    addresses: BTreeSet<u64>,
    /// For each region's start address, the number of its first race and the count of full reports.
    regions: BTreeMap<u64, (u64, u32)>,
}

impl ReportLimit {
    /// Adds a range of racing bytes. Ranges must be added in address order.
    pub(super) fn watch(&mut self, range: Range<u64>) {
        match self.regions.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => self.regions.push(range),
        }
    }

    /// Decides how a race is reported. `block` is the start of the heap block that contains its bytes.
    pub(super) fn classify(&mut self, pair: Pair, racing: &RacingPair, block: Option<u64>) -> ReportExtent {
        let address = racing.address();
        let after = self.regions.partition_point(|region| region.start <= address);
        let region = after.checked_sub(1).map_or(address, |at| self.regions[at].start).max(block.unwrap_or(0));
        let number = self.count;
        let (of, new) = if let Some(of) = self.pairs.get_mut(&pair) {
            let few = of.regions.get(&region).is_none_or(|&(_, reported)| reported < REPORTS_PER_REGION);
            let new = few && self.count < REPORTS_MAX && of.addresses.len() < REPORTS_PER_PAIR;
            let new = new && of.addresses.insert(address);
            (of, new)
        } else {
            let of = PairReports { first: number, addresses: [address].into(), regions: BTreeMap::new() };
            (self.pairs.entry(pair).or_insert(of), true)
        };
        if new {
            of.regions.entry(region).or_insert((number, 0)).1 += 1;
            self.count += 1;
            self.bytes.insert((number, racing.line), racing.bytes);
            ReportExtent::InFull
        } else {
            let race = of.regions.get(&region).map_or(of.first, |&(first, _)| first);
            let known = self.bytes.entry((race, racing.line)).or_default();
            if racing.bytes & !*known != 0 {
                self.waiting.extend([tag::MORE, 3, race, racing.line, racing.bytes & !*known]);
                *known |= racing.bytes;
                return ReportExtent::Bytes;
            }
            ReportExtent::NotAtAll
        }
    }

    /// The number that the next race will get.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the buffered words, if there are many or `all` is set.
    pub(super) fn take(&mut self, all: bool) -> Vec<u64> {
        let enough = all || self.waiting.len() >= BUFFERED_WORDS_MAX;
        if enough { core::mem::take(&mut self.waiting) } else { Vec::new() }
    }
}

/// An owned copy of a pair that the access tracker reported.
pub(super) struct RacingPair {
    pub(super) line: u64,
    pub(super) bytes: u64,
    pub(super) kind: relive_happens_before::Kind,
    pub(super) perhaps_atomic: bool,
    pub(super) records: [u32; 2],
    pub(super) clocks: [Clock; 2],
}

impl RacingPair {
    pub(super) fn of(pair: &relive_happens_before::Pair<'_>) -> Self {
        Self {
            line: pair.line,
            bytes: pair.bytes,
            kind: pair.kind,
            perhaps_atomic: pair.perhaps_atomic,
            records: [pair.older.0, pair.newer.0],
            clocks: [pair.older_clock.clone(), pair.newer_clock.clone()],
        }
    }

    /// The address of the first racing byte.
    pub(super) fn address(&self) -> u64 {
        self.line * 64 + u64::from(self.bytes.trailing_zeros())
    }
}

#[cfg(test)]
mod tests {
    use super::{REPORTS_PER_PAIR, REPORTS_PER_REGION, RacingPair, ReportExtent, ReportLimit};
    use alloc::vec::Vec;
    use relive_happens_before::{Clock, Clocks, Kind};
    use relive_trace::races::result_file::tag;

    const PAIR: super::Pair = (1, 2, Kind::Accesses, false);

    fn racing(clock: &Clock, line: u64, byte: u32) -> RacingPair {
        let clocks = [clock.clone(), clock.clone()];
        RacingPair { line, bytes: 1 << byte, kind: Kind::Accesses, perhaps_atomic: false, records: [0, 1], clocks }
    }

    #[test]
    fn a_pair_is_reported_per_region_and_all_bytes_are_listed() {
        let clocks = Clocks::new(16);
        assert_eq!(clocks.start(0), Ok(()));
        let clock = clocks.current(0).clone();
        let mut reported = ReportLimit::default();
        reported.watch(0..128);
        reported.watch(128..192);
        reported.watch(640..644);
        let all = (0..3).flat_map(|line| (0..64).map(move |byte| (line, byte)));
        let full = all
            .filter(|&(line, byte)| reported.classify(PAIR, &racing(&clock, line, byte), None) == ReportExtent::InFull)
            .count();
        assert_eq!(full as u32, REPORTS_PER_REGION);
        assert_eq!(reported.classify(PAIR, &racing(&clock, 10, 0), None), ReportExtent::InFull, "another region");
        assert_eq!(
            reported.classify(PAIR, &racing(&clock, 2, 0), Some(128)),
            ReportExtent::InFull,
            "another block of the heap"
        );
        assert_eq!(
            reported.classify((1, 3, Kind::Accesses, false), &racing(&clock, 0, 0), None),
            ReportExtent::InFull,
            "other instructions"
        );
        let words = reported.take(true);
        let records: Vec<_> = words.chunks(5).collect();
        assert!(records.iter().all(|record| record[..3] == [tag::MORE, 3, 0]));
        let bytes: u32 = records.iter().map(|record| record[4].count_ones()).sum();
        assert_eq!(bytes, 3 * 64 - REPORTS_PER_REGION);
        assert!(
            reported.classify(PAIR, &racing(&clock, 2, 63), None) == ReportExtent::NotAtAll
                && reported.take(true).is_empty(),
            "reported only once"
        );
    }

    #[test]
    fn the_findings_have_a_bound() {
        let clocks = Clocks::new(16);
        assert_eq!(clocks.start(0), Ok(()));
        let clock = clocks.current(0).clone();
        let mut reported = ReportLimit::default();
        let far = 10 * REPORTS_PER_PAIR as u64;
        (0..far).for_each(|line| reported.watch(line * 64..line * 64 + 1));
        let full = (0..far)
            .filter(|&line| reported.classify(PAIR, &racing(&clock, line, 0), None) == ReportExtent::InFull)
            .count();
        assert_eq!(full, REPORTS_PER_PAIR);
    }
}
