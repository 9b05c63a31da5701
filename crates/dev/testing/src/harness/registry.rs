//! Reads the list of guests from `guests/registry.toml` and validates it. Each error names the guest.

use rustix::process::Signal;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// One guest: a program and what is expected of it.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "each is a line of the registry")]
pub struct Guest {
    /// The guest's name in test names.
    pub name: String,
    /// The source file, relative to `guests/`.
    pub source: String,
    /// Compiler and linker flags, which follow the default ones.
    #[serde(default)]
    pub flags: Vec<String>,
    /// The compiler of C sources, if it is not gcc.
    #[serde(default)]
    pub compiler: Option<String>,
    /// Sources of shared libraries that are built next to the program.
    #[serde(default)]
    pub plugins: Vec<String>,
    /// Sources of other programs that are built next to the program.
    #[serde(default)]
    pub programs: Vec<String>,
    /// Argument lines, each split at spaces.
    pub args: Vec<String>,
    /// The argument lines for the stress test, if some of `args` take too long for thousands of runs.
    pub stress_args: Option<Vec<String>>,
    /// Whether `SIGSTOP` and `SIGCONT` from outside can make a native run fail. The stress test then sends none.
    #[serde(default)]
    pub sees_stops: bool,
    /// Whether runs with the same arguments print different things.
    #[serde(default = "yes")]
    pub varies: bool,
    /// The acceptable exit statuses, with 128+S for signal S.
    #[serde(default = "success")]
    pub status: Vec<i32>,
    /// A signal to send to the guest.
    pub stop: Option<Stop>,
    /// What a replay must show.
    #[serde(default)]
    pub replay: Promise,
    /// Text that the recorder must print because it cannot record something that the guest does. The recording then
    /// ends there, or the call fails.
    pub says: Option<String>,
    /// Whether the guest is also replayed under gdb. It then needs a function `worker` and a global `transcript`.
    #[serde(default)]
    pub gdb: bool,
    /// Whether the guest is also recorded with its inputs. Not set if its threads exit while others start, or use the
    /// heap: which stack and which heap libc gives a thread is not recorded yet.
    #[serde(default)]
    pub environment: bool,
    /// Whether the guest is replayed from an `--order-only` recording. Not set if it synchronises only through atomics,
    /// since such a replay does not compare its output.
    #[serde(default = "yes")]
    pub plain: bool,
    /// Whether the guest is also recorded at `--level atomics`, where each replay must match the recording.
    #[serde(default)]
    pub atomics: bool,
    /// How often `--learn` may have to be repeated, because a library has paths that not every run takes.
    #[serde(default)]
    pub more_learn_runs: usize,
    /// Whether the guest is also recorded at `--level atomics` without `--learn`. Its debug information must identify
    /// all the accesses through which it synchronises.
    #[serde(default)]
    #[serde(rename = "told")]
    pub debug_info_only: bool,
    /// Whether gdb sets a watchpoint on the guest's `transcript`.
    #[serde(default = "yes")]
    pub gdb_watch: bool,
    /// The time limit of one command, in seconds.
    pub timeout: Option<u64>,
    /// The known ordering pitfalls that this guest exercises.
    #[serde(default)]
    pub pitfalls: Vec<String>,
    /// Paths that must exist.
    #[serde(default)]
    pub needs: Vec<PathBuf>,
}

/// What a replay must show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Promise {
    /// The recorded execution.
    #[default]
    Same,
    /// A prefix of the recorded execution, because the recording ends before the program does.
    Beginning,
    /// The recorded execution, or a divergence report.
    MayDiverge,
}

/// When to send a guest a signal.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stop {
    /// The signal is sent once the guest has printed this text.
    pub after: String,
    /// The signal.
    pub signal: StopSignal,
}

/// The signals that a guest can be sent.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum StopSignal {
    /// `SIGINT`, as from Ctrl-C.
    Int,
    /// `SIGTERM`, as from `kill`.
    Term,
}

impl From<StopSignal> for Signal {
    fn from(signal: StopSignal) -> Signal {
        match signal {
            StopSignal::Int => Signal::INT,
            StopSignal::Term => Signal::TERM,
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Registry {
    /// Folders whose programs belong to other tests.
    elsewhere: Vec<PathBuf>,
    /// What makes the order of a program hard to record: a name and a description.
    pitfalls: BTreeMap<String, String>,
    guest: Vec<Guest>,
}

fn yes() -> bool {
    true
}

fn success() -> Vec<i32> {
    vec![0]
}

/// The directory `guests/`.
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../guests").canonicalize().expect("the folder of the guests")
}

fn registry() -> &'static Registry {
    static REGISTRY: OnceLock<Registry> = OnceLock::new();
    REGISTRY.get_or_init(|| {
        let path = folder().join("registry.toml");
        let text = std::fs::read_to_string(&path).expect("the registry of guests");
        toml::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    })
}

/// Every guest, in the registry's order.
pub fn guests() -> &'static [Guest] {
    &registry().guest
}

/// The guest called `name`.
pub fn find(name: &str) -> &'static Guest {
    guests().iter().find(|guest| guest.name == name).unwrap_or_else(|| panic!("no guest is called {name}"))
}

/// An entry for a program that belongs to another test, so that it can be built like a guest.
pub fn unregistered(source: &str) -> Guest {
    let name = source.replace(['/', '.'], "_");
    toml::from_str(&format!("name = '{name}'\nsource = '{source}'\nargs = []")).expect("the fields of a guest")
}

/// The errors in the registry as a whole, one line each.
pub fn complaints() -> Vec<String> {
    let mut found = Vec::new();
    let guests = guests();
    for (index, guest) in guests.iter().enumerate() {
        let name = &guest.name;
        if guests[..index].iter().any(|earlier| earlier.name == *name) {
            found.push(format!("{name} is registered twice"));
        }
        if guest.args.is_empty() || guest.stress_args.as_ref().is_some_and(Vec::is_empty) || guest.status.is_empty() {
            found.push(format!("{name} needs at least one argument line and one exit status"));
        }
        for source in guest.sources().filter(|source| !folder().join(source).is_file()) {
            found.push(format!("{name} names {source}, which is not a file"));
        }
        for pitfall in guest.pitfalls.iter().filter(|pitfall| !registry().pitfalls.contains_key(*pitfall)) {
            found.push(format!("{name} names the unknown pitfall {pitfall}"));
        }
    }
    for (pitfall, description) in &registry().pitfalls {
        if !guests.iter().any(|guest| guest.pitfalls.contains(pitfall)) {
            found.push(format!("no guest exercises the pitfall {pitfall}: {description}"));
        }
    }
    for source in sources_on_disk() {
        if !guests.iter().any(|guest| guest.sources().any(|own| own == source)) {
            found.push(format!("{source} belongs to no guest"));
        }
    }
    found
}

impl Guest {
    /// Every source file, the program's first.
    pub fn sources(&self) -> impl Iterator<Item = &str> {
        let others = self.plugins.iter().chain(&self.programs);
        std::iter::once(self.source.as_str()).chain(others.map(String::as_str))
    }
}

fn sources_on_disk() -> Vec<String> {
    let folder = folder();
    let mut found = Vec::new();
    let mut open = vec![folder.clone()];
    while let Some(next) = open.pop() {
        for entry in std::fs::read_dir(next).expect("a folder of guests") {
            let path = entry.expect("an entry").path();
            let kind = path.extension().and_then(|kind| kind.to_str());
            if path.is_dir() {
                let own = path.strip_prefix(&folder).expect("below it");
                if !registry().elsewhere.iter().any(|other| other == own) {
                    open.push(path);
                }
            } else if matches!(kind, Some("c" | "cpp" | "rs")) {
                let relative = path.strip_prefix(&folder).expect("below it").to_string_lossy().into_owned();
                found.push(relative);
            }
        }
    }
    found.sort();
    found
}
