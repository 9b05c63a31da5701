//! Checks a parallel trace for data races before `why`, `log` or a debugger shows its values. The trace keeps the verdict.

use crate::detector::{self, Settings};
use crate::exit::ExitWith;
use crate::message;
use anyhow::Result;
pub(crate) use relive_analyses::races::fidelity::Check;
use relive_analyses::races::fidelity::Fidelity;
use relive_analyses::races::saved::SavedRaces;
use relive_session::replay::Replayer;
use relive_session::replay::divergence::has_parallel_threads;

/// Why the values in a replay may differ from the recording, as a clause. `None` if they cannot.
pub(crate) fn doubt(replayer: &Replayer, check: Check, quiet: bool) -> Result<Option<String>> {
    let (folder, recording) = (replayer.folder(), replayer.recording());
    // A trace without inputs promises no values.
    if !has_parallel_threads(recording) || !recording.manifest.environment_recorded {
        return Ok(None);
    }
    let earlier = SavedRaces::read(folder);
    if let Some(fidelity) = earlier.as_ref().and_then(|saved| saved.fidelity.as_ref()) {
        return Ok(fidelity.doubt());
    }
    if check == Check::Skip {
        return Ok(Some("the run was not checked for data races".to_owned()));
    }
    let settings = Settings { check_before: true, ..Settings::allowing(replayer.allowed(), quiet) };
    let fidelity = match detector::analyse(folder, &settings) {
        Ok(Ok((_, saved))) => saved.fidelity.unwrap_or(Fidelity::Incomplete),
        Ok(Err(code)) => return Err(ExitWith { code, message: String::new() }.into()),
        Err(error) => return Ok(Some(format!("the run could not be checked for data races: {error:#}"))),
    };
    // `--at-race` takes the numbers of the report that the user has seen.
    if let Some(mut earlier) = earlier {
        earlier.fidelity = Some(fidelity.clone());
        let _ = earlier.save(folder);
    }
    Ok(fidelity.doubt())
}

/// Says so if values may differ, even with `--quiet`. Returns whether they may.
pub(crate) fn warn(replayer: &Replayer, check: Check, quiet: bool) -> Result<bool> {
    let doubt = doubt(replayer, check, quiet)?;
    if let Some(doubt) = &doubt {
        let rank = replayer.recording().manifest.mpi.as_ref().map_or_default(|it| format!(" of rank {}", it.rank));
        message::say(format_args!("values{rank} may differ from the recording, because {doubt}"));
    }
    Ok(doubt.is_some())
}
