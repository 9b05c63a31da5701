//! The runs that are under way. A run that had company counts only if its footprint meets none of theirs.

use super::files::RunFiles;
use super::footprint::{Shared, await_pending_calls, private_folders};
use super::shared_file::SharedFile;
use crate::HuntOptions;
use relive_processes::procfs;
use relive_trace::footprint::allowed;
use relive_trace::footprint::reader::Footprint;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A file's times may lag so far behind the wall clock. A run does not log that it has seen an older file.
const FILE_TIME_LAG: Duration = Duration::from_secs(2);

static UNDER_WAY: Mutex<Vec<u32>> = Mutex::new(Vec::new());

fn under_way() -> MutexGuard<'static, Vec<u32>> {
    UNDER_WAY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The children of this process that are making a recording, a native run or a check. Only the hunt may end them.
pub fn runs_under_way() -> Vec<u32> {
    under_way().clone()
}

/// Keeps a process among the [`runs_under_way`].
#[derive(Debug)]
pub(super) struct Presence(u32);

impl Presence {
    pub(super) fn of(pid: u32) -> Self {
        under_way().push(pid);
        Self(pid)
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        under_way().retain(|&pid| pid != self.0);
    }
}

#[derive(Debug)]
pub(super) struct Company {
    /// The logs of the recordings that may have company, after the times of their starts.
    going: Vec<(Instant, Rc<SharedFile>)>,
    /// The footprints of those that have ended since one began that is still going, after the times of their ends.
    ended: Vec<(Instant, Footprint)>,
    since: SystemTime,
    /// A file that each run gets open for writing, so that no call shows its change beforehand.
    inherited: Option<PathBuf>,
}

impl Default for Company {
    fn default() -> Self {
        let since = SystemTime::now() - FILE_TIME_LAG;
        Self { going: Vec::new(), ended: Vec::new(), since, inherited: procfs::inherited_file() }
    }
}

impl Company {
    /// Prepares the log of a recording that is about to start.
    pub(super) fn join(
        &mut self,
        (log, files): (&Rc<SharedFile>, &RunFiles),
        is_guarded: bool,
        options: &HuntOptions<'_>,
    ) -> io::Result<()> {
        let scratch = options.scratch.canonicalize()?;
        let mut private: Vec<_> =
            files.output().iter().filter_map(|path| Some(scratch.join(path.file_name()?))).collect();
        if options.is_isolated {
            private.extend(private_folders());
        }
        let since = self.since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        log.describe_run(since, options.is_isolated, &private)?;
        self.inherited.iter().try_for_each(|path| log.set_need(path))?;
        self.going.extend(is_guarded.then(|| (Instant::now(), Rc::clone(log))));
        log.allow(if is_guarded { allowed::OWN_FILES } else { allowed::ANYTHING })
    }

    /// Takes out a recording that has ended with this `footprint`. Returns what it has shared with the others, and the number of
    /// those. Whatever they do from now on comes after it, as in a loop.
    pub(super) fn leave(
        &mut self,
        (log, footprint): (&Rc<SharedFile>, &Footprint),
        has_failed: bool,
    ) -> io::Result<(Option<Shared>, usize)> {
        let Some(index) = self.going.iter().position(|it| Rc::ptr_eq(&it.1, log)) else { return Ok((None, 0)) };
        let (start, _) = self.going.remove(index);
        // Only this list still has the runs that were withdrawn.
        for (_, log) in self.going.extract_if(.., |it| Rc::strong_count(&it.1) == 1) {
            self.ended.extend(log.footprint()?.map(|footprint| (Instant::now(), footprint)));
        }
        if has_failed {
            await_pending_calls(self.going.iter().map(|it| &*it.1))?;
        }
        let going: Vec<_> = self.going.iter().map(|it| it.1.footprint()).collect::<io::Result<_>>()?;
        let others = going.iter().flatten().chain(self.ended.iter().filter(|it| it.0 >= start).map(|it| &it.1));
        let result = (others.clone().find_map(|other| Shared::between(footprint, other)), others.count());
        self.ended.push((Instant::now(), footprint.clone()));
        let oldest = self.going.first().map(|it| it.0);
        self.ended.retain(|&(end, _)| oldest.is_some_and(|oldest| end >= oldest));
        Ok(result)
    }
}
