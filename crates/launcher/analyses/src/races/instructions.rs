//! The variant of the race analysis that a search uses. It needs the instructions, but no verdict on them.

use super::Detector;
use super::ordering::PlainReplay;
use super::scratch::Scratch;
use relive_processes::restrictions;
use relive_race_reports::raw::RawReport;
use relive_session::replay::{Ending, ReplayError, Replayer};
use relive_trace::control::flag;

/// Finds the races, and all instructions that touch their bytes. Returns `None` if it is interrupted.
///
/// # Errors
/// [`ReplayError`] if a replay under the detector cannot be made.
pub fn racing_instructions(mut replayer: Replayer) -> Result<Option<RawReport>, ReplayError> {
    restrictions::check_detector().map_err(ReplayError::Restricted)?;
    replayer.instrument_mut().serves_search = true;
    let folder = Scratch::new().map_err(ReplayError::Races)?;
    let mut detector = Detector::new(replayer);
    let (mut last, detected) = detector.detection_pass(&folder, &PlainReplay::Unknown, &mut |_| {})?;
    let mut lines = detected.lines;
    // Most of what threads have read last does not race.
    lines.last_reads.clear();
    let mut found = RawReport::default();
    if lines.bytes() > 0 && !matches!(last.ending, Ending::Interrupted(_)) {
        folder.watch(&lines).map_err(ReplayError::Races)?;
        last = detector.pass(flag::RACES_WATCHED, folder.path(), lines.bytes(), &mut |_| {})?;
        folder.read_races(&mut found, &detector.replayer.recorded()).map_err(ReplayError::Races)?;
    }
    Ok((!matches!(last.ending, Ending::Interrupted(_))).then_some(found))
}
