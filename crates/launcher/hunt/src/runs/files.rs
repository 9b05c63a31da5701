//! Names the files of one run in a hunt's scratch folder.
//!
//! The traces of all runs lie side by side, so they share their saved copies even if the cache is on another mount.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::Command;

/// The files of a run: paths that differ from this one in their extension.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunFiles(pub(crate) PathBuf);

impl RunFiles {
    pub(crate) fn trace(&self) -> PathBuf {
        self.0.with_extension("trace")
    }

    /// The standard output and the standard error.
    pub(crate) fn output(&self) -> [PathBuf; 2] {
        ["stdout", "stderr"].map(|name| self.0.with_extension(name))
    }

    /// What the race analysis has printed.
    pub(crate) fn races(&self) -> PathBuf {
        self.0.with_extension("races")
    }

    /// The user's check, which reads the run's standard output, and adds to its standard error.
    pub(crate) fn check(&self, script: &OsStr) -> io::Result<Command> {
        let [stdout, stderr] = self.output();
        let said = File::options().append(true).open(stderr)?;
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(script).stdin(File::open(stdout)?);
        command.stdout(said.try_clone()?).stderr(said);
        Ok(command)
    }

    /// Ignores errors: the hunt's caller removes the whole scratch folder later, and reports it if that fails.
    pub(crate) fn remove(&self) {
        let _ = fs::remove_dir_all(self.trace());
        for file in self.output().into_iter().chain([self.races()]) {
            let _ = fs::remove_file(file);
        }
    }
}

/// The files of a trial. Dropping it removes them. A model has none.
#[derive(Debug, Default)]
pub(crate) struct Files(pub(crate) Option<RunFiles>);

impl Files {
    pub(crate) fn paths(&self) -> RunFiles {
        self.0.clone().unwrap_or_default()
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        self.0.iter().for_each(RunFiles::remove);
    }
}
