//! Blanks secrets in the text of reports, for `relive scrub`.

use crate::items::{Class, Items};
use crate::patterns::{Scope, blank};
use crate::replays::Replays;
use crate::{Error, Survey, forms, survey};
use relive_processes::private_folder;
use relive_processes::redact::Pattern;
use relive_trace::job;
use relive_trace::manifest::{MANIFEST, Manifest};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The secrets of this process's environment, and of a trace.
#[derive(Debug)]
pub struct Secrets(Items);

impl Secrets {
    /// Finds the secrets of `trace` too, which it replays if it has its inputs.
    ///
    /// # Errors
    /// [`Error`] if a trace cannot be read or its replay cannot be started.
    pub fn find(trace: Option<&Path>, replays: &Replays<'_>) -> Result<Self, Error> {
        let mut items = Items::default();
        items.add_public(&std::env::current_dir()?);
        for folder in &trace.map(programs).transpose()?.unwrap_or_default() {
            let manifest = Manifest::read(folder)?;
            if manifest.environment_recorded {
                // What a replay has read up to a divergence is all that can be known.
                let observed = replays.observe(folder, private_folder::temporary("relive-scrub.")?.path())?;
                Survey::take(&mut items, folder, &observed)?;
            } else {
                items.add_public(manifest.program.path.as_path());
                survey::of_manifest(&mut items, &manifest);
            }
        }
        for (name, value) in std::env::vars_os() {
            items.add_variable(name.as_bytes(), value.as_bytes());
        }
        Ok(Self(items))
    }

    /// Blanks the secrets in `text`, and the credentials that its own words give away. It leaves those that `keep` names,
    /// and those of a class below `least`.
    pub fn blank(&self, text: &[u8], keep: &[Pattern], least: Class) -> Vec<u8> {
        blanked(&self.0, text, keep, least)
    }
}

/// The traces of single programs in `trace`: itself, or its ranks.
fn programs(trace: &Path) -> io::Result<Vec<PathBuf>> {
    let mut folders = vec![trace.to_owned()];
    if job::is_job(trace) {
        folders = trace.read_dir()?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    }
    folders.retain(|folder| folder.join(MANIFEST).exists());
    Ok(folders)
}

pub(crate) fn blanked(items: &Items, text: &[u8], keep: &[Pattern], least: Class) -> Vec<u8> {
    let is_secret: Vec<bool> = items.all.iter().map(|item| item.class >= least && !item.is_released(keep)).collect();
    let mut blanked = text.to_vec();
    for (_, range) in items.patterns.matcher(Scope::Report).matches(text).filter(|&(item, _)| is_secret[item]) {
        blank(&mut blanked[range]);
    }
    let is_known = |token: &[u8]| items.all.iter().any(|item| item.text == token);
    for range in forms::tokens(text).filter(|token| !is_known(token)).filter_map(|token| text.subslice_range(token)) {
        blank(&mut blanked[range]);
    }
    blanked
}
