//! What a replay has left out: programs that were not recorded, and waits that ended by a timeout.

use crate::record::hidden_warnings;
use relive_control_block::control_block::ControlBlock;
use relive_trace::manifest::Manifest;
use std::collections::BTreeMap;

/// What the race detector cannot have seen in the replay that used `shared`.
pub(super) fn of(shared: &ControlBlock) -> Vec<(String, u64)> {
    let mut gaps = BTreeMap::new();
    for program in hidden_warnings(shared) {
        *gaps.entry(program).or_insert(0) += 1;
    }
    for (timeout, count) in shared.control().expiries.all().filter(|(timeout, _)| timeout.cuts_analysis()) {
        gaps.insert(format!("what followed when the wait for {} timed out", timeout.awaited()), count.into());
    }
    gaps.into_iter().collect()
}

/// Names the timeouts that expired in the recording and in the replay, as the end of a divergence's likely cause.
pub(super) fn timeouts(manifest: &Manifest, shared: &ControlBlock) -> String {
    let recorded = manifest.expired.iter().map(|(awaited, count)| (awaited.as_str(), *count, "recording"));
    let replayed = shared.control().expiries.all().map(|(timeout, count)| (timeout.awaited(), count, "replay"));
    let describe = |(awaited, count, run): (&str, u32, &str)| {
        let times = if count == 1 { "once".to_owned() } else { format!("{count} times") };
        format!("; the {run}'s wait for {} timed out {times}", awaited.replace(char::is_control, " "))
    };
    recorded.chain(replayed).map(describe).collect()
}
