//! Parses the arguments of `cargo xtask bench`.

use super::{hunt, kernels, library, long, mpi, races, search, serial};
use std::path::PathBuf;
use std::time::Duration;

/// The help text.
pub(super) const USAGE: &str = "\
usage: cargo xtask bench [--quick] [--small] [--threads 2,4] [--runs N] [--only NAME]
                         [--relive PATH] [--baseline PATH] [--time SECONDS] [--busy N]
                         [--debugger | --environment | --library | --mpi | --races
                          | --atomics | --flaky | --hunt | --log | --long | --search | --serial | --timeline]

  --quick       3 runs, 2 threads: a rough estimate with unreliable intervals
  --small       use small problem sizes, to test the benchmark itself
  --threads L   numbers of threads, separated by commas [2,4]
  --runs N      runs of each kernel in each mode [10]
  --only NAME   measure one kernel and skip the other tables
  --relive PATH measure this binary instead of making a release build
  --mpi         measure only the recording and replay of MPI jobs: 2 ranks on Open MPI
                and MPICH, 6 runs; --only takes master_worker, particles, halo, receives, polls
                or memory
  --library     measure only the overhead of relive-sync and relive-rpc: 10 runs; --only takes locks,
                layers, gauss, divide, search, iteration, master or strassen
  --environment measure only the overhead of recording the environment
  --atomics     measure only atomic operations at the atomics level, in one thread and in several
  --debugger    measure only gdb's commands, forwards and backwards
  --log         measure only relive log
  --long        measure only long runs and record --keep-last: 3 runs; --only takes servers, pause or growth
  --serial      measure only the serial level; --only takes a name in its report
  --hunt        measure only relive hunt and relive why, once; --only takes suites, why, guests, prelude
                or a name in workloads/hunt/suites.toml
    --baseline PATH  measure this binary too, side by side
    --time SECONDS   the time of each hunt [30; 3 with --small]
    --busy N         run N busy loops beside it
  --flaky       compare a hunt with a loop on real flaky tests, once; --only takes a name in
                workloads/hunt/flaky.toml
  --search      measure only relive replay --search, on --runs recordings of each program; --only takes guests, length or real
  --timeline    measure only the event log, the exports, the page and the predictions of critical-path
  --races       compare only the race detector's costs and findings with other tools: 2 threads, 6 runs

A run of a whole benchmark with at least 3 rounds is written to bench/. Any other run goes to bench/ in the target
directory. Each benchmark takes between 1 and 60 minutes.
";

const HUNT_TIME: Duration = Duration::from_secs(30);
const HUNT_TIME_SMALL: Duration = Duration::from_secs(3);
const RUNS: usize = 10;
const RUNS_QUICK: usize = 3;
/// The fewest runs that give a median a 95 % interval.
const RUNS_FEWEST: usize = 6;

/// Which benchmark to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// Recording and replay of the kernels.
    Kernels,
    /// Recording of the environment.
    Environment,
    /// Programs that use relive-sync or relive-rpc.
    Library,
    /// Recordings and replays of MPI jobs.
    Mpi,
    /// The race detector.
    Races,
    /// `relive hunt` and `relive why`.
    Hunt,
    /// Real flaky tests in a loop and in a hunt.
    Flaky,
    /// `relive replay --search`.
    Search,
    /// The serial level.
    Serial,
    /// Single operations at the atomics level.
    Atomics,
    /// Long runs.
    Long,
    /// The gdb server.
    Debugger,
    /// `relive log`.
    Log,
    /// The timeline.
    Timeline,
}

impl Subject {
    /// The number of runs in a full benchmark.
    fn runs(self) -> usize {
        match self {
            Self::Long => RUNS_QUICK,
            Self::Mpi | Self::Races => RUNS_FEWEST,
            _ => RUNS,
        }
    }
}

/// The parsed arguments.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Options {
    /// Whether to make fewer runs than reliable results need.
    pub(super) quick: bool,
    /// Whether to use small problem sizes.
    pub(super) small: bool,
    /// The thread counts to measure.
    pub(super) threads: Vec<usize>,
    /// Runs of each kernel in each mode.
    pub(super) runs: usize,
    /// The only kernel or part to measure.
    pub(super) only: Option<String>,
    /// Which benchmark to run.
    pub(super) subject: Subject,
    /// A binary to measure instead of the release build.
    pub(super) relive: Option<PathBuf>,
    /// A second binary that makes the same hunts.
    pub(super) baseline: Option<PathBuf>,
    /// The time of each hunt.
    pub(super) time: Duration,
    /// The number of busy loops beside the hunts.
    pub(super) busy: usize,
    /// The arguments as typed, to be shown in the report.
    pub(super) given: String,
}

impl Options {
    /// Parses the arguments. The error describes what is wrong with them.
    pub(super) fn parse(args: &[String]) -> Result<Self, String> {
        let (mut threads, mut runs, mut time) = (None, None, None);
        let mut options = Self {
            quick: false,
            small: false,
            threads: vec![2, 4],
            runs: RUNS,
            only: None,
            subject: Subject::Kernels,
            relive: None,
            baseline: None,
            time: HUNT_TIME,
            busy: 0,
            given: args.join(" "),
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
            match arg.as_str() {
                "--quick" => options.quick = true,
                "--small" => options.small = true,
                "--threads" => {
                    threads = Some(value()?.split(',').map(|n| number(arg, n)).collect::<Result<Vec<_>, _>>()?);
                }
                "--environment" => options.subject = Subject::Environment,
                "--library" => options.subject = Subject::Library,
                "--mpi" => options.subject = Subject::Mpi,
                "--relive" => options.relive = Some(value()?.into()),
                "--baseline" => options.baseline = Some(value()?.into()),
                "--time" => time = Some(seconds(value()?)?),
                "--busy" => options.busy = number(arg, value()?)?,
                "--races" | "--racy" => options.subject = Subject::Races,
                "--log" => options.subject = Subject::Log,
                "--timeline" => options.subject = Subject::Timeline,
                "--atomics" => options.subject = Subject::Atomics,
                "--debugger" => options.subject = Subject::Debugger,
                "--long" => options.subject = Subject::Long,
                "--hunt" => options.subject = Subject::Hunt,
                "--flaky" => options.subject = Subject::Flaky,
                "--search" => options.subject = Subject::Search,
                "--serial" => options.subject = Subject::Serial,
                "--runs" => runs = Some(number(arg, value()?)?),
                "--only" => options.only = Some(value()?.clone()),
                _ => return Err(format!("unknown argument `{arg}`")),
            }
        }
        if options.subject != Subject::Hunt && (options.baseline.is_some() || time.is_some() || options.busy > 0) {
            return Err("--baseline, --time and --busy need --hunt".to_owned());
        }
        options.time = time.unwrap_or(if options.small { HUNT_TIME_SMALL } else { HUNT_TIME });
        options.runs = options.subject.runs();
        if options.quick {
            (options.threads, options.runs) = (vec![2], RUNS_QUICK);
        }
        if let Some(name) = &options.only {
            known(name, options.subject)?;
        }
        options.threads = threads.unwrap_or(options.threads);
        options.runs = runs.unwrap_or(options.runs);
        Ok(options)
    }

    /// The kernels to run.
    pub(super) fn chosen(&self) -> Vec<&'static str> {
        kernels::NAMES.iter().copied().filter(|n| self.only.as_ref().is_none_or(|only| only == n)).collect()
    }

    /// Whether this is a full run, whose figures may be stored in the repository.
    pub(super) fn is_full_run(&self) -> bool {
        let usual_hunts = self.time == HUNT_TIME && self.busy == 0;
        usual_hunts
            && !self.quick
            && !self.small
            && self.only.is_none()
            && self.relive.is_none()
            && self.runs >= RUNS_QUICK
    }
}

fn number(name: &str, text: &str) -> Result<usize, String> {
    text.parse().ok().filter(|n| (1..=64).contains(n)).ok_or_else(|| format!("{name}: `{text}` is not in 1..=64"))
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.strip_suffix('s').unwrap_or(text).parse().ok().filter(|n| (1..=3600).contains(n));
    seconds.map(Duration::from_secs).ok_or_else(|| format!("--time: `{text}` is not 1 to 3600 seconds"))
}

fn known(name: &str, subject: Subject) -> Result<(), String> {
    let names: Vec<&str> = match subject {
        Subject::Races => races::programs().map(|program| program.name).collect(),
        Subject::Library => library::PARTS.to_vec(),
        Subject::Long => long::PARTS.to_vec(),
        Subject::Hunt => hunt::names(),
        Subject::Flaky => hunt::flaky::names(),
        Subject::Search => search::PARTS.to_vec(),
        Subject::Serial => serial::PARTS.to_vec(),
        Subject::Atomics | Subject::Debugger | Subject::Log | Subject::Timeline => Vec::new(),
        Subject::Mpi => mpi::PARTS.to_vec(),
        Subject::Kernels | Subject::Environment => kernels::NAMES.to_vec(),
    };
    if names.contains(&name) {
        return Ok(());
    }
    Err(format!("--only: unknown name `{name}`; choose one of {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::Options;

    fn parse(text: &str) -> Result<Options, String> {
        Options::parse(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn explicit_values_override_quick() {
        let options = parse("--runs 5 --quick --threads 4,8").expect("valid");
        assert_eq!((options.runs, options.threads.as_slice()), (5, [4, 8].as_slice()));
        assert_eq!(parse("--quick").expect("valid").threads, [2]);
    }

    #[test]
    fn only_a_whole_benchmark_counts_as_a_full_run() {
        assert!(parse("").expect("valid").is_full_run());
        assert!(parse("--runs 12").expect("valid").is_full_run());
        assert!(parse("--mpi").expect("valid").is_full_run());
        for part in
            ["--quick", "--small", "--runs 2", "--only fft", "--relive old", "--hunt --time 120", "--hunt --busy 2"]
        {
            assert!(!parse(part).expect("valid").is_full_run(), "{part}");
        }
    }

    #[test]
    fn the_kernels_depend_on_what_is_measured() {
        assert!(parse("--only hash").is_err());
        assert!(parse("--only gauss --library").is_ok() && parse("--only halo --library").is_err());
        assert!(parse("--only halo --mpi").is_ok() && parse("--only fft --mpi").is_err());
        assert!(parse("--only hash --races").is_ok_and(|options| options.given == "--only hash --races"));
    }

    #[test]
    fn nonsense_is_refused() {
        for wrong in [
            "--runs",
            "--runs 0",
            "--threads 2,x",
            "--only nothing",
            "--only nothing --races",
            "fast",
            "--busy 2",
            "--hunt --time 0",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
