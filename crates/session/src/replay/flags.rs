//! What the processes of a replay are told about its recording.
//!
//! Apart from running them because each format that changed what a recording means has a line here.

use super::Replayer;
use relive_trace::control::flag;
use relive_trace::layout::{
    ATOMICS_TELL_SINCE, BACKTRACES_SINCE, FILES_SINCE, FORKS_SINCE, FOUND_SINCE, HANDLERS_SINCE, HIGH_HEAP_SINCE,
    LAPSES_SINCE, LOCKS_SINCE, LOOK_UPS_SINCE, MODULES_SINCE, NEAR_BREAK_SINCE, PRINTS_SINCE,
};
use relive_trace::manifest::Level;

impl Replayer {
    /// Bits of [`flag`] that do not depend on the rule of a replay.
    pub(super) fn own_flags(&self) -> u32 {
        let environment = if self.recording.manifest.environment_recorded { flag::ENVIRONMENT } else { 0 };
        let packed = if self.packed.is_some() { flag::PACKED } else { 0 };
        let kept = if self.images.has_kept() { flag::KEPT } else { 0 };
        let alone = if self.cast.only().is_some() { flag::ALONE } else { 0 };
        let format = self.recording.manifest.format;
        let since = [
            (LOCKS_SINCE, flag::LOCKS),
            (ATOMICS_TELL_SINCE, flag::ATOMICS_TELL),
            (LAPSES_SINCE, flag::LAPSES),
            (FILES_SINCE, flag::FILES),
            (LOOK_UPS_SINCE, flag::LOOK_UPS),
            (HANDLERS_SINCE, flag::HANDLERS),
            (MODULES_SINCE, flag::MODULES),
            (FORKS_SINCE, flag::FORKS),
            (BACKTRACES_SINCE, flag::BACKTRACES),
            (FOUND_SINCE, flag::FOUND),
        ];
        let until = [(HIGH_HEAP_SINCE, flag::LOW_HEAP), (NEAR_BREAK_SINCE, flag::FAR_BREAK)];
        let since = since.into_iter().filter(|&(version, _)| format >= version);
        let until = until.into_iter().filter(|&(version, _)| format < version);
        let by_format = since.chain(until).fold(0, |flags, (_, flag)| flags | flag);
        let atomics = if self.recording.manifest.level == Level::Atomics { flag::ATOMICS } else { 0 };
        let prints = if environment != 0 && format >= PRINTS_SINCE { flag::PRINTS } else { 0 };
        let rebuilt = if self.rebuilt { flag::REBUILT | prints } else { 0 };
        environment | atomics | packed | kept | alone | by_format | self.instrument.flags | rebuilt
    }
}
