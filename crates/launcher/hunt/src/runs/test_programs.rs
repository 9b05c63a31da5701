//! Finds the test programs that `go test` or `cargo test` would start, so that a hunt pays for the runner only once.
//!
//! Both runners can put a wrapper before each test program. Ours notes the program's arguments, environment and folder,
//! and does not run it. Whenever the runner does more than build and start those programs, the hunt keeps its command.

mod in_turn;

use crate::HuntOptions;
use crate::experiments::Stop;
use crate::runs::native;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::Outcome;
use relive_processes::redact::Pattern;
use rustix::fs::{Access, access};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// It reads the environment from `/proc`, because a shell changes some variables.
const WRAPPER: &str = r#"set -e
notes=${0%/*}/$$
mkdir "$notes"
printf '%s\0' "$PWD" "$@" >"$notes/words"
cat /proc/$$/environ >"$notes/variables"
echo $$ >>"${0%/*}/list"
"#;
/// The go tool deletes its test programs.
const KEEPS_PROGRAM: &str = r#"mkdir "$notes/kept"; cp "$1" "$notes/kept""#;
/// With an option that contains one of these, the go tool has a wrapper already, or works on the results.
const GO_DOES_MORE: [&str; 6] = ["exec", "cover", "fuzz", "json", "profile", "trace"];
/// The build may take this many times as long as a run. After that the hunt silently records the whole command.
const BUILD_FACTOR: u32 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Runner {
    Go,
    Cargo,
}

/// A command, as a runner would have started it.
#[derive(Clone, Debug)]
struct Invocation {
    folder: PathBuf,
    variables: BTreeMap<OsString, OsString>,
    words: Vec<OsString>,
}

/// What a hunt runs in place of a test runner.
#[derive(Debug)]
pub struct TestPrograms {
    /// The file names of the programs.
    pub names: Vec<String>,
    all: Invocation,
    /// See [`in_turn::InTurn`].
    carriers: Vec<(String, OsString)>,
}

impl TestPrograms {
    /// Lets the runner in the hunt's command build its tests. Returns `None` if the hunt must keep that command.
    ///
    /// # Errors
    /// The signal with which the user has ended the hunt.
    pub fn build(options: &HuntOptions<'_>) -> Result<Option<Self>, i32> {
        let Some(runner) = Runner::of(options) else { return Ok(None) };
        match runner.invocations(options) {
            Ok(invocations) => Ok(invocations.as_deref().and_then(Self::of)),
            Err(Stop::Interrupted(signal)) => Err(signal),
            // A recorded run shows the user what is wrong.
            Err(Stop::OutOfTime | Stop::Error(_)) => Ok(None),
        }
    }

    fn of(invocations: &[Invocation]) -> Option<Self> {
        let name = |it: &Invocation| Some(Path::new(&it.words[0]).file_name()?.to_string_lossy().into_owned());
        let names = invocations.iter().map(name).collect::<Option<_>>()?;
        if let [only] = invocations {
            return Some(Self { names, all: only.clone(), carriers: Vec::new() });
        }
        let shell = in_turn::in_turn(invocations)?;
        Some(Self { names, all: shell.invocation, carriers: shell.carriers })
    }

    /// The further variables that must be redacted, because they have the values of those that match `patterns`.
    pub fn carriers_of(&self, patterns: &[OsString]) -> Vec<&str> {
        let patterns: Vec<Pattern> = patterns.iter().filter_map(|text| Pattern::new(text.clone()).ok()).collect();
        let redacted = self.carriers.iter().filter(|(_, name)| patterns.iter().any(|pattern| pattern.matches(name)));
        redacted.map(|(carrier, _)| carrier.as_str()).collect()
    }

    /// The command that runs them all.
    pub fn command(&self) -> &[OsString] {
        &self.all.words
    }

    /// Gives `command` their folder and their environment.
    pub(crate) fn prepare(&self, command: &mut Command) {
        command.current_dir(&self.all.folder).env_clear().envs(&self.all.variables);
    }
}

/// The zero-terminated words in a file.
fn read_words(path: &Path) -> Option<Vec<OsString>> {
    let bytes = fs::read(path).ok()?;
    Some(bytes.strip_suffix(b"\0")?.split(|&byte| byte == 0).map(|word| OsStr::from_bytes(word).to_owned()).collect())
}

impl Runner {
    fn of(options: &HuntOptions<'_>) -> Option<Self> {
        let (program, arguments) = options.command.split_first()?;
        let mut words = arguments.iter().map(|word| word.to_string_lossy()).skip_while(|word| word.starts_with('+'));
        // A check may read the runner's own lines.
        if words.next()? != "test" || options.check.is_some() {
            return None;
        }
        let does_more = |word: &str| {
            let name = word.split('=').next().unwrap_or_default();
            name.starts_with('-') && GO_DOES_MORE.iter().any(|part| name.contains(part))
        };
        match Path::new(program).file_name()?.to_str()? {
            "cargo" => Some(Self::Cargo),
            "go" if !options.fails_on_races && !words.any(|word| does_more(&word)) => {
                let flags = Command::new(program).args(["env", "GOFLAGS"]).output().ok()?.stdout;
                (!String::from_utf8_lossy(&flags).split_whitespace().any(does_more)).then_some(Self::Go)
            }
            _ => None,
        }
    }

    fn options_for(self, wrapper: &str) -> [String; 2] {
        match self {
            Self::Go => ["-count=1".to_owned(), format!("-exec=/bin/sh '{wrapper}'")],
            // A wrapper that the user has configured takes precedence or is an error, so it is never left out.
            Self::Cargo => ["--config".to_owned(), format!("target.'cfg(all())'.runner=['/bin/sh','{wrapper}']")],
        }
    }

    fn invocations(self, options: &HuntOptions<'_>) -> Result<Option<Vec<Invocation>>, Stop> {
        let folder = options.scratch.join("tests");
        let wrapper = folder.join("wrapper");
        let Some(path) = wrapper.to_str().filter(|path| !path.contains('\'')) else { return Ok(None) };
        fs::create_dir(&folder)?;
        fs::write(&wrapper, [WRAPPER, if self == Self::Go { KEEPS_PROGRAM } else { "" }].concat())?;
        let subcommand = options.command.iter().position(|word| word == "test").expect("a runner has that word");
        let mut command = Command::new(&options.command[0]);
        command.args(&options.command[1..=subcommand]).args(self.options_for(path));
        command.args(&options.command[subcommand + 1..]);
        command.stdin(Stdio::null()).stdout(File::create(folder.join("output"))?).stderr(Stdio::null());
        let outcome = native::run(&mut command, options.timeout.saturating_mul(BUILD_FACTOR), &BlockedSignals::new()?)?;
        // rustdoc runs its tests itself.
        let output = fs::read_to_string(folder.join("output"))?;
        let has_run_tests = output.lines().any(|line| line.starts_with("running ") && line != "running 0 tests");
        if outcome != Outcome::Exited(0) || has_run_tests {
            return Ok(None);
        }
        Ok(fs::read_to_string(folder.join("list"))?.lines().map(|notes| self.read(&folder.join(notes))).collect())
    }

    fn read(self, notes: &Path) -> Option<Invocation> {
        let mut words = read_words(&notes.join("words"))?;
        let folder = PathBuf::from(words.remove(0));
        let program = words.first_mut()?;
        if self == Self::Go {
            *program = notes.join("kept").join(Path::new(program).file_name()?).into();
        }
        access(folder.join(program), Access::EXEC_OK).ok()?;
        let mut variables = BTreeMap::new();
        for entry in read_words(&notes.join("variables"))? {
            let mut parts = entry.as_bytes().splitn(2, |&byte| byte == b'=').map(|it| OsStr::from_bytes(it).to_owned());
            variables.extend(parts.next().zip(parts.next()));
        }
        Some(Invocation { folder, variables, words })
    }
}
