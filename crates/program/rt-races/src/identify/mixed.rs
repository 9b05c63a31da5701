//! Decides which pairs of accesses to a synchronisation variable are races: those of which one is certainly not atomic.

use super::report_limit::RacingPair;
use super::{IdentifyPass, Record};
use crate::{Access, access_tool, atomics};
use core::ops::Range;
use relive_happens_before::{Clocks, Epoch, Touch};
use relive_trace::races::queries::{Answer, Meaning, Traits};

impl IdentifyPass {
    pub(super) fn about(&self, ip: u64) -> Answer {
        let of_pass = || self.instructions.get_or_init(atomics::Instructions::new);
        atomics::get().map_or_else(of_pass, |atomics| &atomics.instructions).about(ip)
    }

    /// Whether the store at `ip` to a variable is certainly not atomic, and is not taken to synchronise all the same.
    fn is_plain_store(&self, ip: u64, range: &Range<u64>) -> bool {
        !self.collector.is_learn_only()
            && self.about(ip).meaning == Meaning::Plain
            && !self.atomic_instructions.contains(&ip)
            && !self.is_futex_word(range)
    }

    /// Returns such a store as an update, so that it races with locked accesses.
    pub(super) fn as_plain_store(&self, access: &Access) -> Option<Access> {
        let is_plain = access.touch == Touch::Write
            && self.is_variable(&access.range)
            && self.is_plain_store(access.ip, &access.range);
        is_plain.then(|| Access { touch: Touch::Update, range: access.range.clone(), ..*access })
    }

    /// Returns a load of a variable as a plain read if it is certainly not atomic, as in `memcpy`.
    pub(super) fn as_plain_read(&self, access: &Access) -> Option<Access> {
        let may_be_plain = access.touch == Touch::Read
            && self.is_variable(&access.range)
            && !self.collector.is_learn_only()
            && !self.atomic_instructions.contains(&access.ip)
            && !self.is_futex_word(&access.range);
        let is_of_libc = || access_tool::is_of_runtime(access.ip) && !access_tool::is_of_cxx_runtime(access.ip);
        let is_plain = may_be_plain && (is_of_libc() || self.about(access.ip).traits.has(Traits::PLAIN_LOAD));
        is_plain.then(|| Access { touch: Touch::PlainRead, range: access.range.clone(), ..*access })
    }

    /// Decides whether two unordered accesses race for certain, may race, or do not. The newer has not acquired yet.
    pub(super) fn judge(&self, race: RacingPair, clocks: &Clocks) -> Option<RacingPair> {
        let [Some(older), Some(newer)] = race.records.map(|number| self.records.get(&number)) else {
            return Some(race);
        };
        let segment = race.clocks[0].epoch();
        let writer = match (older.touch, newer.touch) {
            _ if !race.perhaps_atomic => return Some(race),
            (Touch::PlainRead, Touch::Locked) if self.acquires(newer, race.address(), segment, clocks) => return None,
            (Touch::PlainRead, _) => newer,
            (_, Touch::PlainRead) => older,
            // The detector lets a plain store release, so only a release after that one counts.
            (_, Touch::Read) if self.acquires(newer, race.address(), segment.next(), clocks) => return Some(race),
            _ => {
                return Some(RacingPair {
                    perhaps_atomic: !self.has_plain_store(older, newer, race.address()),
                    ..race
                });
            }
        };
        let is_plain = self.is_plain_store(writer.ip, &(race.address()..race.address() + 1));
        if is_plain || self.about(writer.ip).traits.has(Traits::ON_PLAIN_TYPE) {
            return Some(RacingPair { perhaps_atomic: false, ..race });
        }
        (writer.touch != Touch::Locked).then_some(race)
    }

    /// Whether the access to the variable at `address` itself puts its thread after `segment`.
    fn acquires(&self, access: &Record, address: u64, segment: Epoch, clocks: &Clocks) -> bool {
        let Answer { meaning, traits } = self.about(access.ip);
        meaning != Meaning::Relaxed
            && !traits.has(Traits::ONLY_RELEASES | Traits::ONLY_STORES)
            && self
                .variables
                .overlapping(address..address + 1)
                .any(|variable| clocks.passes_on(variable.start, segment))
    }

    /// Whether the source shows that one access to a variable is a plain store, and what the other is. The instructions
    /// alone do not: a relaxed load and a relaxed store compile to the same update as `hits++`.
    fn has_plain_store(&self, one: &Record, other: &Record, address: u64) -> bool {
        let is_plain = |it: &Record| it.touch == Touch::Update && self.is_plain_store(it.ip, &(address..address + 1));
        let is_known = |it: &Record| {
            let traits = self.about(it.ip).traits;
            is_plain(it)
                || traits.has(Traits::ON_PLAIN_TYPE)
                || it.touch == Touch::Read && !traits.has(Traits::UNKNOWN_LOAD)
        };
        is_plain(one) && is_known(other) || is_plain(other) && is_known(one)
    }
}
