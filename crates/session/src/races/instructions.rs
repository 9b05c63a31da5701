//! The variant of the race analysis that a search uses. It needs the instructions, but no verdict on them.

use super::scratch::Scratch;
use crate::host::restrictions;
use crate::replay::{Ending, ReplayError, Replayer};
use relive_findings::raw::RawReport;
use relive_trace::control::flag;

impl Replayer {
    /// Finds the races, and all instructions that touch their bytes. Returns `None` if it is interrupted.
    pub(crate) fn racing_instructions(mut self) -> Result<Option<RawReport>, ReplayError> {
        restrictions::check_detector().map_err(ReplayError::Restricted)?;
        self.instrument.serves_search = true;
        let folder = Scratch::new().map_err(ReplayError::Races)?;
        let (mut last, detected) = self.detection_pass(false, &folder, &mut |_| {})?;
        let mut lines = detected.lines;
        // Most of what threads have read last does not race.
        lines.last_reads.clear();
        let mut found = RawReport::default();
        if lines.bytes() > 0 && !matches!(last.ending, Ending::Interrupted(_)) {
            folder.watch(&lines).map_err(ReplayError::Races)?;
            last = self.pass(flag::RACES_WATCHED, folder.path(), lines.bytes(), &mut |_| {})?;
            folder.read_races(&mut found, &self.recorded()).map_err(ReplayError::Races)?;
        }
        Ok((!matches!(last.ending, Ending::Interrupted(_))).then_some(found))
    }
}
