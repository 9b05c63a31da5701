//! The native loop that a hunt is compared with. Like the hunt, it starts the test program without its runner.

use super::Result;
use super::runner::GRACE;
use crate::bench::measure::run_for;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// `go test` and `cargo test` start this in place of the test program. The go tool deletes that afterwards.
const WRAPPER: &str = r#"set -e
notes=${0%/*}
test ! -e "$notes/words"
case $1 in *.test) cp "$1" "$notes"; program=$notes/${1##*/} ;; *) program=$1 ;; esac
shift
printf '%s\0' "$PWD" "$program" "$@" >"$notes/words"
cat /proc/$$/environ >"$notes/variables"
"#;
/// The default of `relive hunt --timeout`.
const TIMEOUT: Duration = Duration::from_mins(1);

/// How a run has failed.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    /// The time since the start of the loop or of the hunt.
    pub(super) seconds: f64,
    /// Its output, and then `hang` or the name of its signal.
    pub(super) text: String,
}

/// The command of one run.
pub(super) struct TestProgram {
    /// Its folder, and then its words.
    words: Vec<PathBuf>,
    /// Entries such as `NAME=value`, unless it inherits them.
    variables: Option<Vec<PathBuf>>,
}

fn read_words(path: &Path) -> Result<Vec<PathBuf>> {
    let bytes = fs::read(path)?;
    Ok(bytes.split(|&byte| byte == 0).filter(|it| !it.is_empty()).map(|it| OsStr::from_bytes(it).into()).collect())
}

impl TestProgram {
    /// Finds what `line` starts in `folder`. Its files go to the new folder `notes`.
    pub(super) fn of(line: &str, folder: &Path, notes: &Path) -> Result<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        let wrapper = notes.join("wrapper");
        let options = match words[..] {
            ["go", "test", ..] => vec![format!("-exec=/bin/sh {}", wrapper.display())],
            ["cargo", "test", ..] => {
                vec!["--config".to_owned(), format!("target.'cfg(all())'.runner=['/bin/sh','{}']", wrapper.display())]
            }
            _ => {
                let words = [folder.to_owned()].into_iter().chain(words.into_iter().map(PathBuf::from)).collect();
                return Ok(Self { words, variables: None });
            }
        };
        crate::run::recreate(notes)?;
        fs::write(&wrapper, WRAPPER)?;
        let mut runner = Command::new(words[0]);
        let (output, _) = run_for(runner.arg("test").args(options).args(&words[2..]).current_dir(folder), GRACE)?;
        if !output.status.success() {
            return Err(format!("`{line}` must start one test program: {}", super::runner::ending(&output)).into());
        }
        Ok(Self { words: read_words(&notes.join("words"))?, variables: Some(read_words(&notes.join("variables"))?) })
    }

    /// The text of its failure, if it fails.
    pub(super) fn run(&self) -> std::io::Result<Option<String>> {
        let mut command = Command::new(&self.words[1]);
        command.current_dir(&self.words[0]).args(&self.words[2..]);
        if let Some(variables) = &self.variables {
            command.env_clear().envs(variables.iter().filter_map(|entry| entry.to_str()?.split_once('=')));
        }
        let (output, times) = run_for(&mut command, TIMEOUT)?;
        let signal = output.status.signal().and_then(|number| nix::sys::signal::Signal::try_from(number).ok());
        let ending = if times.wall >= TIMEOUT.as_secs_f64() { "hang" } else { signal.map_or("", |it| it.as_str()) };
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Ok((!output.status.success()).then(|| format!("{printed}\n{ending}")))
    }

    /// Runs it in `jobs` loops until one run fails, or the `time` is up. Returns the number of runs too.
    pub(super) fn in_loops(&self, jobs: u64, time: Duration) -> Result<(u64, Option<Failure>)> {
        let (start, runs, failure) = (Instant::now(), AtomicU64::new(0), OnceLock::new());
        let work = || -> std::io::Result<()> {
            while failure.get().is_none() && start.elapsed() < time {
                runs.fetch_add(1, Relaxed);
                if let Some(text) = self.run()? {
                    failure.get_or_init(|| Failure { seconds: start.elapsed().as_secs_f64(), text });
                }
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let loops: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
            loops.into_iter().try_for_each(|it| it.join().expect("a loop does not panic"))
        })?;
        Ok((runs.into_inner(), failure.into_inner()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, TestProgram};

    #[test]
    fn the_loops_end_at_the_first_failure_and_name_its_signal() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("test"), "mkdir once || kill -SEGV $$").unwrap();
        let program = TestProgram::of("sh test", folder.path(), &folder.path().join("notes")).unwrap();
        let (runs, failure) = program.in_loops(1, Duration::MAX).unwrap();
        assert!(runs == 2 && failure.unwrap().text.ends_with("\nSIGSEGV"));
    }
}
