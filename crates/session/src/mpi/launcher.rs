//! Parses the command line of an MPI launcher to find its programs, and runs it with other commands in their place.

use super::JobError;
use super::member::{ancestors, has_prefix, variables_of, words_of};
use crate::host::program::{Program, ProgramError};
use crate::launch;
use crate::launch::signals::BlockedSignals;
use crate::launch::supervise::{Outcome, SupervisedChild, Woken};
use crate::service::redact::{self, Pattern};
use crate::store::saved_files::opened_files;
use relive_trace::job::Job;
use relive_trace::layout::FORMAT_VERSION;
use relive_trace::manifest::Text;
use relive_trace::opened::FOUND_ONLY;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const NAMES: [&str; 4] = ["mpirun", "mpiexec", "orterun", "prterun"];
/// Prefixes of the variables that configure a launcher or its library.
const SETTINGS: [&str; 11] =
    ["OMPI_", "ORTE_", "PRTE_", "OPAL_", "PMIX_", "HYDRA_", "MPIEXEC_", "MPIR_CVAR_", "MPICH_", "UCX_", "FI_"];

/// Options of Open MPI and Hydra, without their dashes, whose value could be mistaken for a program name. The values of
/// other options are recognised because no such program exists.
const TAKE_ONE: &str = "x H host hosts hostfile machinefile f wdir wd path prefix launcher launcher-exec bootstrap \
    bootstrap-exec launch-agent genvlist envlist iface localhost output-filename preload-files map-by bind-to rank-by";
const TAKE_TWO: &str = "mca gmca omca prtemca pmixmca genv env";
const COUNTS: &str = "n np c";
const READ_PROGRAMS: &str = "app configfile";

fn is_one_of(word: &OsStr, options: &str) -> bool {
    let name = word.to_str().and_then(|word| word.strip_prefix('-')).map(|name| name.trim_start_matches('-'));
    options.split(' ').any(|option| Some(option) == name)
}

/// A launcher with its arguments.
#[derive(Clone, Debug)]
pub struct Launcher {
    path: PathBuf,
    words: Vec<OsString>,
    /// The range of each program and its arguments in `words`.
    programs: Vec<Range<usize>>,
    folder: PathBuf,
    settings: Vec<(OsString, OsString)>,
}

/// Where the output of a job goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// To relive's own standard output and error.
    Shown,
    /// Standard output is dropped, and standard error is kept in [`Ran::errors`].
    Hidden,
}

/// The result of running an MPI launcher.
#[derive(Clone, Debug)]
pub struct Ran {
    /// How it ended.
    pub outcome: Outcome,
    /// The signal with which the user interrupted it.
    pub interrupted: Option<i32>,
    /// Its standard error, if that was hidden.
    pub errors: String,
}

fn is_launcher(path: &Path) -> bool {
    let stem = path.file_name().and_then(OsStr::to_str).and_then(|name| name.split('.').next());
    stem.is_some_and(|stem| NAMES.contains(&stem))
}

/// Whether the recording in `folder`, which is not that of a job, has started a launcher.
pub fn has_started_launcher(folder: &Path) -> bool {
    opened_files(folder).values().flatten().any(|file| file.identity != FOUND_ONLY && is_launcher(&file.path))
}

fn link(pid: u32, name: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/{name}")).ok()
}

/// The process id and the executable of the launcher among the ancestors of this process.
pub(super) fn ancestor() -> Option<(u32, PathBuf)> {
    ancestors(std::process::id()).find_map(|pid| Some((pid, link(pid, "exe").filter(|path| is_launcher(path))?)))
}

/// Finds the programs in a launcher's `argv`. A colon separates them, and each has options before it.
fn find_programs(words: &[OsString], is_program: impl Fn(&OsString) -> bool) -> Result<Vec<Range<usize>>, JobError> {
    let (mut programs, mut start) = (Vec::new(), 1);
    for part in words.get(1..).unwrap_or_default().split(|word| word == ":") {
        let (mut at, mut candidates) = (0, Vec::new());
        while let Some(word) = part.get(at).filter(|_| !candidates.last().is_some_and(|&last| is_program(&part[last])))
        {
            if is_one_of(word, READ_PROGRAMS) {
                return Err(JobError::ProgramsInFile(word.to_string_lossy().into_owned()));
            }
            if !word.as_encoded_bytes().starts_with(b"-") {
                candidates.push(at);
            }
            let takes_one = is_one_of(word, TAKE_ONE) || is_one_of(word, COUNTS);
            at += 1 + usize::from(takes_one) + 2 * usize::from(is_one_of(word, TAKE_TWO));
        }
        // A program may exist only on other hosts, or not at all.
        let found = candidates.last().filter(|&&last| is_program(&part[last])).or(candidates.first());
        programs.extend(found.map(|at| start + at..start + part.len()));
        start += part.len() + 1;
    }
    Ok(programs)
}

impl Launcher {
    /// Parses `program` as an MPI launcher. Returns `None` if it is not one, or if its command line names no program.
    ///
    /// # Errors
    /// [`JobError::ProgramsInFile`].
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
        let search_path = std::env::var_os("PATH");
        let is_program = |word: &OsString| {
            let found = Program::find_as(std::slice::from_ref(word), search_path.as_deref(), &folder);
            matches!(found, Ok(_) | Err(ProgramError::NotRecordable { .. }))
        };
        let programs = find_programs(&words, is_program)?;
        Ok((!programs.is_empty()).then_some(Self { path, words, programs, folder, settings }))
    }

    /// The recorded launcher of a job of `size` ranks, set up so that it also runs on fewer processors.
    pub fn recorded(job: &Job, size: u32) -> Self {
        let mut words: Vec<_> = job.words.iter().map(|word| word.as_ref().map(|word| word.0.clone())).collect();
        // Without a count Open MPI starts one rank for each processor.
        if !words.iter().flatten().any(|word| is_one_of(word, COUNTS)) {
            let at = words.iter().position(Option::is_none).unwrap_or(words.len());
            words.splice(at..at, [Some("-n".into()), Some(size.to_string().into())]);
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
        }
    }

    /// No launcher: the program at `path` runs by itself, as the only rank.
    pub fn without(path: &OsStr) -> Self {
        let programs = std::iter::once(0..1).collect();
        Self { path: path.into(), words: vec![path.into()], programs, folder: PathBuf::new(), settings: Vec::new() }
    }

    /// The launcher's executable.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The name of its first program.
    pub fn program(&self) -> &OsStr {
        &self.words[self.programs[0].start]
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
        // `-x NAME=VALUE` and `-genv NAME VALUE` set variables too.
        let mut hidden = self.clone();
        for at in 1..self.words.len() {
            let assignment = self.words[at].to_str().and_then(|word| word.split_once('='));
            if let Some((name, value)) = assignment {
                hidden.words[at] = format!("{name}=").into();
                hidden.words[at].push(redact::redacted(redacted, name.as_ref(), value.into()));
            } else if at > 2 && is_one_of(&self.words[at - 2], TAKE_TWO) {
                hidden.words[at] = redact::redacted(redacted, &self.words[at - 1], self.words[at].clone());
            }
        }
        Job {
            format: FORMAT_VERSION,
            launcher: Text::from(self.path.clone()),
            words: hidden.replaced(|word| Some(Text::from(word.clone())), |_| vec![None]),
            folder: Text::from(self.folder.clone()),
            environment: self.settings.iter().map(shown).collect(),
            outcome: None,
            ended_ms: None,
        }
    }

    /// Runs the launcher, with each program and its arguments mapped by `replace`, and waits for it to exit.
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
        wait_for(&mut command, output).map_err(|cause| JobError::Start { path: self.path.clone(), cause })
    }
}

fn wait_for(command: &mut Command, output: Output) -> io::Result<Ran> {
    let mut kept = File::from(rustix::fs::memfd_create("relive-errors", rustix::fs::MemfdFlags::CLOEXEC)?);
    if output == Output::Hidden {
        command.stdout(Stdio::null()).stderr(kept.try_clone()?);
    }
    let held = BlockedSignals::new()?;
    let watched = SupervisedChild::new(held.with_original_state(|| command.spawn())?)?;
    let outcome = loop {
        if let Woken::Ended(outcome) = watched.wait(&held, None, None)? {
            break outcome;
        }
    };
    let mut errors = Vec::new();
    kept.rewind()?;
    kept.read_to_end(&mut errors)?;
    Ok(Ran {
        outcome,
        interrupted: held.last().and(held.termination_signal()),
        errors: String::from_utf8_lossy(&errors).into_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::{Launcher, find_programs};
    use crate::service::redact::Pattern;
    use std::ffi::OsString;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    fn programs(line: &str) -> Vec<String> {
        let words = words(line);
        let found = find_programs(&words, |word| ["a", "b", "ssh", "time"].iter().any(|name| word == name)).unwrap();
        found.into_iter().map(|range| words[range].join(" ".as_ref()).into_string().unwrap()).collect()
    }

    #[test]
    fn programs_are_found_among_options_and_their_values() {
        assert_eq!(programs("mpirun -np 4 a -n 2 b"), ["a -n 2 b"]);
        assert_eq!(programs("mpirun --mca plm_rsh_agent ssh --oversubscribe -x time a"), ["a"]);
        assert_eq!(programs("mpiexec -launcher ssh -genv A b -n 1 a x : -n 3 b"), ["a x", "b"]);
        assert_eq!(programs("mpirun --unknown-option value a"), ["a"]);
        assert_eq!(programs("mpirun -n 2 ./absent input"), ["./absent input"]);
        assert!(programs("mpirun --version").is_empty());
        assert!(find_programs(&words("mpirun --app file"), |_| false).is_err());
    }

    #[test]
    fn a_described_launcher_has_no_secrets_and_gets_a_count_in_a_replay() {
        let settings = vec![("UCX_KEY".into(), "abc".into()), ("HOME".into(), "/".into())];
        let line = words("mpirun -x A_KEY=de -genv B_KEY f /bin/sh -c x");
        let launcher = Launcher::new("/bin/mpirun".into(), line, "/".into(), settings).unwrap().unwrap();
        let job = launcher.described(&[Pattern::new("*KEY".into()).unwrap()]);
        assert_eq!(job.environment, [(OsString::from("UCX_KEY").into(), OsString::from("xxx").into())]);
        let replayed = Launcher::recorded(&job, 3).replaced(OsString::clone, |_| words("relive replay"));
        assert_eq!(replayed, words("mpirun -x A_KEY=xx -genv B_KEY x -n 3 relive replay"));
    }
}
