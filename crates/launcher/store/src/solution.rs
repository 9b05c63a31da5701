//! Keeps the result of `relive replay --search` with its trace: a solution, or the progress towards one.
//!
//! The file is derived. Its checksum covers its contents and the recording, so it fits no other trace.

use crate::removal::replace_own_json;
use relive_order::hash::ByteChecksum;
use relive_trace::control::search::{HOLDS_MAX, Hold, SITES_MAX, Search};
use relive_trace::recording::Recording;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

/// The name of the file in the trace's folder.
pub const FILE: &str = "solution.json";
/// Holds only correct the schedule of a driven replay, so a change of that schedule needs a new version.
const VERSION: u32 = 1;

/// One of the two instructions of a race.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Site {
    /// The address of the instruction, or for a call that of the next one.
    pub address: u64,
    /// The access happens in a function that is called there, such as `free`.
    pub is_call: bool,
    /// The function and the source line.
    pub place: String,
}

impl Site {
    /// The addresses at which the instruction may begin. A call of a library has five or six bytes.
    pub fn starts(&self) -> impl Iterator<Item = u64> {
        let lengths = if self.is_call { 5..=6 } else { 0..=0 };
        lengths.map(|length| self.address.wrapping_sub(length))
    }
}

/// Two instructions of a process that race.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Race {
    /// The index of the process.
    pub process: u32,
    /// The instructions, in ascending order.
    pub sites: [Site; 2],
}

impl Race {
    /// The addresses at which its instructions may begin.
    pub fn starts(&self) -> impl Iterator<Item = u64> {
        self.sites.iter().flat_map(Site::starts)
    }
}

/// The racing instructions of a trace, and the order of their accesses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Solution {
    /// Whether the whole trace has replayed with it.
    pub is_complete: bool,
    /// The races that the search knows.
    pub races: BTreeSet<Race>,
    /// The accesses that wait.
    #[serde(serialize_with = "write_rows", deserialize_with = "read_rows")]
    pub holds: BTreeSet<Hold>,
}

fn write_rows<S: Serializer>(holds: &BTreeSet<Hold>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(holds.iter().map(Hold::row))
}

fn read_rows<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeSet<Hold>, D::Error> {
    Ok(Vec::deserialize(deserializer)?.into_iter().map(Hold::of).collect())
}

/// Why a stored solution is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// It does not parse, or its checksum is wrong.
    #[error("{FILE} is damaged or belongs to another trace")]
    Damaged,
    /// Its version is unknown.
    #[error("{FILE} is from another version of relive")]
    OtherVersion,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    checksum: u32,
    solution: serde_json::Value,
}

impl Solution {
    /// Reads the file in `folder`, if there is one.
    ///
    /// # Errors
    /// [`Unusable`] if the file must be ignored.
    pub fn read(folder: &Path, recording: &Recording) -> Result<Option<Self>, Unusable> {
        let json = match fs::read(folder.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|_| Unusable::Damaged)?,
        };
        let stored: Stored = serde_json::from_slice(&json).map_err(|_| Unusable::Damaged)?;
        if stored.version != VERSION {
            return Err(Unusable::OtherVersion);
        }
        let solution: Self = serde_json::from_value(stored.solution).map_err(|_| Unusable::Damaged)?;
        if solution.checksum(recording) == stored.checksum && solution.fits() {
            Ok(Some(solution))
        } else {
            Err(Unusable::Damaged)
        }
    }

    /// Replaces the file in `folder` atomically.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self, folder: &Path, recording: &Recording) -> io::Result<()> {
        let stored =
            Stored { version: VERSION, checksum: self.checksum(recording), solution: serde_json::to_value(self)? };
        replace_own_json(folder, FILE, &serde_json::to_vec(&stored)?)
    }

    fn checksum(&self, recording: &Recording) -> u32 {
        let mut checksum = ByteChecksum::new();
        checksum.add(&recording.digest().to_le_bytes());
        checksum.add(&serde_json::to_vec(self).expect("a solution has only numbers and text"));
        checksum.finish()
    }

    /// Whether the control block has room for it.
    pub fn fits(&self) -> bool {
        self.sites().len() <= SITES_MAX && self.holds.len() <= HOLDS_MAX
    }

    /// The rows of [`Search::sites`]. What a call accesses is unknown, so all that races with calls counts as one location.
    pub fn sites(&self) -> BTreeSet<[u64; 3]> {
        let with_calls = self.races.iter().filter(|race| race.sites.iter().any(|site| site.is_call));
        let grouped: BTreeSet<_> =
            with_calls.flat_map(|race| race.starts().map(|start| (start, race.process))).collect();
        let all = self.races.iter().flat_map(|race| race.starts().map(|start| (start, race.process)));
        all.map(|site| [site.0, site.1.into(), grouped.contains(&site).into()]).collect()
    }

    /// Gives a replay the sites and the holds. `mode` is one of [`relive_trace::control::search::mode`].
    pub fn install(&self, search: &Search, mode: u32) {
        search.mode.store(mode, Relaxed);
        search.sites.set(self.sites());
        search.holds.set(self.holds.iter().map(Hold::row));
    }
}

#[cfg(test)]
mod tests {
    use super::Solution;
    use relive_trace::control::search::Until;

    /// The checksum covers this text, so a solution of a release is valid only if it is written again byte for byte.
    #[test]
    fn holds_keep_the_rows_and_the_order_of_released_solutions() {
        let rows = "[1,2,0,4096,0,0,0,0],[1,2,0,4096,0,0,0,1],[1,2,0,4096,0,0,0,2],[1,2,1,4100,2,7,3,4200]";
        let text = format!(r#"{{"is_complete":true,"races":[],"holds":[{rows}]}}"#);
        let solution: Solution = serde_json::from_str(&text).unwrap();
        let kinds: Vec<Until> = solution.holds.iter().map(|hold| hold.until).collect();
        assert!(matches!(kinds[..], [Until::Idle, Until::Conflict, Until::IdleEachTime, Until::Made(_)]));
        assert_eq!(serde_json::to_string(&solution).unwrap(), text);
    }
}
