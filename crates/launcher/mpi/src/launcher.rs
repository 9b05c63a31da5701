//! Parses the command line of an MPI launcher to find its programs, and runs it with other commands in their place.

mod options;
mod running;

use super::JobError;
use super::member::has_prefix;
use crate::Board;
use options::Syntax;
use relive_processes::launch;
use relive_processes::launch::supervise::Outcome;
use relive_processes::procfs::{ancestors, link, variables_of, words_of};
use relive_processes::program::{Program, ProgramError};
use relive_processes::program_names::Kind;
use relive_processes::redact::{self, Pattern};
use relive_store::saved_files::opened_files;
use relive_trace::job::Job;
use relive_trace::layout::FORMAT_VERSION;
use relive_trace::manifest::Text;
use relive_trace::opened::FOUND_ONLY;
use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Prefixes of the variables that configure a launcher or its library.
const SETTINGS: [&str; 11] =
    ["OMPI_", "ORTE_", "PRTE_", "OPAL_", "PMIX_", "HYDRA_", "MPIEXEC_", "MPIR_CVAR_", "MPICH_", "UCX_", "FI_"];

/// A launcher with its arguments.
#[derive(Clone, Debug)]
pub struct Launcher {
    path: PathBuf,
    words: Vec<OsString>,
    /// The range of each program and its arguments in `words`.
    programs: Vec<Range<usize>>,
    folder: PathBuf,
    settings: Vec<(OsString, OsString)>,
    limit: Limit,
}

/// Where the output of a job goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// To relive's own standard output and error.
    Shown,
    /// Standard output is dropped, and standard error is kept in [`Ran::errors`].
    Hidden,
}

/// When relive ends an MPI launcher.
#[derive(Clone, Debug)]
enum Limit {
    None,
    Time(Duration),
    /// When it has outlived the ranks that have used this board.
    AfterRanks(Board),
}

/// The result of running an MPI launcher.
#[derive(Clone, Debug)]
pub struct Ran {
    /// How it ended.
    pub outcome: Outcome,
    /// The signal with which the user interrupted it.
    pub interrupted: Option<i32>,
    /// relive has ended it, because it took too long.
    pub has_timed_out: bool,
    /// relive has killed it, because it did not exit after its ranks.
    pub was_stuck: bool,
    /// Its standard error, if that was hidden.
    pub errors: String,
}

fn is_launcher(path: &Path) -> bool {
    path.file_name().and_then(OsStr::to_str).is_some_and(|name| Kind::MpiLauncher.includes(name))
}

/// Whether the recording in `folder`, which is not that of a job, has started a launcher.
pub fn has_started_launcher(folder: &Path) -> bool {
    opened_files(folder).values().flatten().any(|file| file.identity != FOUND_ONLY && is_launcher(&file.path))
}

/// The process id and the executable of the launcher among the ancestors of this process.
pub(super) fn ancestor() -> Option<(u32, PathBuf)> {
    ancestors(std::process::id()).find_map(|pid| Some((pid, link(pid, "exe").filter(|path| is_launcher(path))?)))
}

/// Finds the program of a rank as launchers do: in `PATH`, and then in the working `folder`.
///
/// # Errors
/// As [`Program::find`].
pub fn find_program(command: &[OsString], folder: &Path) -> Result<Program, ProgramError> {
    let found = Program::find_as(command, std::env::var_os("PATH").as_deref(), folder);
    if !matches!(found, Err(ProgramError::NotFound { .. })) {
        return found;
    }
    Program::find_as(command, Some(".".as_ref()), folder).or(found)
}

/// Redacts all of `word` after a `NAME=` that matches, because the value may itself contain commas.
fn without_assigned_value(word: &OsStr, redacted: &[Pattern]) -> OsString {
    for at in memchr::memchr_iter(b'=', word.as_bytes()) {
        let (head, value) = word.as_bytes().split_at(at + 1);
        let name = head[..at].rsplit(|byte| b",=".contains(byte)).next().unwrap_or_default();
        let shown = redact::redacted(redacted, OsStr::from_bytes(name), OsStr::from_bytes(value).into());
        if shown.as_bytes() != value {
            return [OsStr::from_bytes(head), &shown].into_iter().collect();
        }
    }
    word.into()
}

impl Launcher {
    /// Parses `program` as an MPI launcher. Returns `None` if it is not one, or if its command line names no program.
    ///
    /// # Errors
    /// [`JobError::ProgramsInFile`] and [`JobError::UnknownOption`].
    pub fn of(program: &Program) -> Result<Option<Self>, JobError> {
        if !is_launcher(&program.path) {
            return Ok(None);
        }
        let folder = std::env::current_dir().unwrap_or_default();
        Self::new(launch::absolute(&program.path), program.command.clone(), folder, launch::own_environment())
    }

    /// The MPI launcher among the ancestors of this process. Ranks on other hosts find none.
    pub fn of_ancestor() -> Option<Self> {
        let (pid, path) = ancestor()?;
        Self::new(path, words_of(pid, "cmdline"), link(pid, "cwd")?, variables_of(pid)).ok()?
    }

    fn new(
        path: PathBuf,
        words: Vec<OsString>,
        folder: PathBuf,
        mut settings: Vec<(OsString, OsString)>,
    ) -> Result<Option<Self>, JobError> {
        settings.retain(|(name, _)| has_prefix(name, &SETTINGS));
        let is_program = |word: &OsString| {
            let found = find_program(std::slice::from_ref(word), &folder);
            matches!(found, Ok(_) | Err(ProgramError::NotRecordable { .. }))
        };
        let programs = Syntax::of(&path).find_programs(&words, is_program)?;
        Ok((!programs.is_empty()).then_some(Self { path, words, programs, folder, settings, limit: Limit::None }))
    }

    /// The recorded launcher of a job of `size` ranks, set up so that it also runs on fewer processors.
    pub fn recorded(job: &Job, size: u32) -> Self {
        let mut words: Vec<_> = job.words.iter().map(|word| word.as_ref().map(|word| word.0.clone())).collect();
        // Without a count Open MPI starts one rank for each processor.
        let options: Vec<OsString> = words.iter().flatten().cloned().collect();
        if Syntax::of(job.launcher.as_path()).count(&options).is_none() {
            words.splice(1..1, [Some("-n".into()), Some(size.to_string().into())]);
        }
        let programs = (0..words.len()).filter(|&at| words[at].is_none()).map(|at| at..at + 1).collect();
        let oversubscribe =
            [("OMPI_MCA_rmaps_base_oversubscribe", "1"), ("PRTE_MCA_rmaps_default_mapping_policy", ":oversubscribe")];
        let recorded = job.environment.iter().map(|(name, value)| (name.0.clone(), value.0.clone()));
        let settings = oversubscribe.into_iter().map(|(name, value)| (name.into(), value.into())).chain(recorded);
        Self {
            path: job.launcher.as_path().to_owned(),
            words: words.into_iter().map(Option::unwrap_or_default).collect(),
            programs,
            folder: job.folder.as_path().to_owned(),
            settings: settings.collect(),
            limit: Limit::None,
        }
    }

    /// No launcher: the program at `path` runs by itself, as the only rank.
    pub fn without(path: &OsStr) -> Self {
        let programs = std::iter::once(0..1).collect();
        Self {
            path: path.into(),
            words: vec![path.into()],
            programs,
            folder: PathBuf::new(),
            settings: Vec::new(),
            limit: Limit::None,
        }
    }

    /// The launcher's executable.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The name of its first program.
    pub fn program(&self) -> &OsStr {
        &self.words[self.programs[0].start]
    }

    /// The launcher's `argv` without the programs and their arguments.
    fn options(&self) -> Vec<OsString> {
        self.replaced(OsString::clone, |_| Vec::new())
    }

    /// The number of ranks, if the command line gives it.
    pub(super) fn count(&self) -> Option<u32> {
        Syntax::of(&self.path).count(&self.options())
    }

    /// Whether an option or a batch system may place ranks on other hosts.
    pub fn may_use_other_hosts(&self) -> bool {
        const VARIABLES: [&str; 5] = ["SLURM_JOB_ID", "PBS_NODEFILE", "LSB_JOBID", "PE_HOSTFILE", "HYDRA_HOST_FILE"];
        VARIABLES.iter().any(|name| std::env::var_os(name).is_some())
            || Syntax::of(&self.path).names_hosts(&self.options())
    }

    /// Makes [`Launcher::run`] end the job after this time.
    #[must_use]
    pub fn with_timeout(self, timeout: Option<Duration>) -> Self {
        Self { limit: timeout.map_or(Limit::None, Limit::Time), ..self }
    }

    /// Makes [`Launcher::run`] kill a launcher that stays after the ranks of the replay with this `board` have ended.
    /// The `mpirun` of Open MPI 4 sometimes deadlocks after a job that has failed.
    #[must_use]
    pub fn with_board(self, board: &Board) -> Self {
        let limit = if self.may_use_other_hosts() { Limit::None } else { Limit::AfterRanks(board.clone()) };
        Self { limit, ..self }
    }

    /// The launcher's `argv`, with each program and its arguments mapped by `replace` and all other words by `keep`.
    fn replaced<T>(&self, keep: impl Fn(&OsString) -> T, replace: impl Fn(&[OsString]) -> Vec<T>) -> Vec<T> {
        let (mut words, mut next) = (Vec::new(), 0);
        for program in &self.programs {
            words.extend(self.words[next..program.start].iter().map(&keep));
            words.extend(replace(&self.words[program.clone()]));
            next = program.end;
        }
        words.extend(self.words[next..].iter().map(keep));
        words
    }

    /// The launcher's description for a trace, without the values of the variables that match `redacted`.
    pub fn described(&self, redacted: &[Pattern]) -> Job {
        let shown = |(name, value): &(OsString, OsString)| {
            (Text::from(name.clone()), Text::from(redact::redacted(redacted, name, value.clone())))
        };
        // `-x NAME=VALUE`, `--export=ALL,NAME=VALUE` and `-genv NAME VALUE` set variables too.
        let mut hidden = self.clone();
        for at in 1..self.words.len() {
            let mut word = without_assigned_value(&self.words[at], redacted);
            if at > 2
                && Syntax::of(&self.path).takes_name_and_value(&self.words[at - 2])
                && !self.words[at - 1].as_bytes().contains(&b'=')
            {
                word = redact::redacted(redacted, &self.words[at - 1], word);
            }
            hidden.words[at] = word;
        }
        Job {
            format: FORMAT_VERSION,
            launcher: Text::from(self.path.clone()),
            words: hidden.replaced(|word| Some(Text::from(word.clone())), |_| vec![None]),
            folder: Text::from(self.folder.clone()),
            environment: self.settings.iter().map(shown).collect(),
            outcome: None,
            ended_ms: None,
            chaos: None,
        }
    }

    /// Runs the launcher, with each program and its arguments mapped by `replace`, and waits until it and
    /// the relive processes of its ranks on this host have exited.
    ///
    /// # Errors
    /// [`JobError::Start`].
    pub fn run(&self, replace: impl Fn(&[OsString]) -> Vec<OsString>, output: Output) -> Result<Ran, JobError> {
        let words = self.replaced(OsString::clone, replace);
        let mut command = Command::new(&self.path);
        command.arg0(&words[0]).args(&words[1..]).envs(self.settings.iter().cloned());
        if self.folder.is_dir() {
            command.current_dir(&self.folder);
        }
        log::debug!("starting the MPI launcher {}", self.path.display());
        running::run(&mut command, output, &self.limit)
            .map_err(|cause| JobError::Start { path: self.path.clone(), cause })
    }
}

#[cfg(test)]
mod tests {
    use super::Launcher;
    use relive_processes::redact::Pattern;
    use std::ffi::OsString;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn a_described_launcher_has_no_secrets_and_gets_a_count_in_a_replay() {
        let settings = vec![("UCX_KEY".into(), "abc".into()), ("HOME".into(), "/".into())];
        let line = words("mpirun -x A_KEY=de -genv B_KEY f= --export=ALL,C_KEY=g,h /bin/sh -c x");
        let launcher = Launcher::new("/bin/mpirun".into(), line, "/".into(), settings).unwrap().unwrap();
        let job = launcher.described(&[Pattern::new("*KEY".into()).unwrap()]);
        assert_eq!(job.environment, [(OsString::from("UCX_KEY").into(), OsString::from("xxx").into())]);
        let replayed = Launcher::recorded(&job, 3).replaced(OsString::clone, |_| words("relive replay"));
        assert_eq!(replayed, words("mpirun -n 3 -x A_KEY=xx -genv B_KEY xx --export=ALL,C_KEY=xxx relive replay"));
    }
}
