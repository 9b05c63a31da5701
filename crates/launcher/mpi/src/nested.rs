//! The MPI jobs that a recorded script or test runner starts.
//!
//! Each is recorded by a `relive record` of its own, which the script's runtime executes in place of the launcher. The
//! traces lie beside the script's, and have its name with `-job-1`, `-job-2` and so on.

use relive_processes::private_folder;
use relive_processes::program_names::Kind;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

const INFIX: &str = "-job-";

/// What the runtime gets: the names of the launchers, and then the words of `recorder`.
pub fn job_command(recorder: Vec<OsString>) -> Vec<OsString> {
    // Slurm's daemons start the tasks of srun, which is recorded like any other client.
    let names: Vec<_> = Kind::MpiLauncher.names().filter(|&name| name != "srun").collect();
    std::iter::once(names.join(" ").into()).chain(recorder).collect()
}

/// Creates the folder for the next job of the script whose trace is `script`.
///
/// # Errors
/// Any error from the file system.
pub fn create_job_folder(script: &Path) -> io::Result<PathBuf> {
    let mut number = jobs_of(script).last().map_or(0, |job| job.0);
    loop {
        number += 1;
        let mut folder = script.as_os_str().to_owned();
        folder.push(format!("{INFIX}{number}"));
        match private_folder::create(folder.as_ref()) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            result => return result.map(|()| folder.into()),
        }
    }
}

/// The numbers and folders of the jobs beside the trace `script`, in order. Some may be of an earlier trace of that name.
pub fn jobs_of(script: &Path) -> Vec<(u32, PathBuf)> {
    let prefix = [script.as_os_str().as_encoded_bytes(), INFIX.as_bytes()].concat();
    let numbered = |path: PathBuf| {
        let digits = str::from_utf8(path.as_os_str().as_encoded_bytes().strip_prefix(&prefix[..])?).ok()?;
        Some((digits.parse().ok()?, path))
    };
    let entries = script.parent().into_iter().flat_map(fs::read_dir).flatten().flatten();
    let mut jobs: Vec<_> = entries.filter_map(|entry| numbered(entry.path())).collect();
    jobs.sort();
    jobs
}
