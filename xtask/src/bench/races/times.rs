//! Measures the CPU time and memory of each tool on each kernel, in interleaved rounds.
//!
//! The tools differ in speed by two orders of magnitude, so the slow ones run on smaller problem sizes.

use super::tools::{Build, Peer, RACES};
use crate::bench::Paths;
use crate::bench::isolated::{self, RunResult};
use crate::bench::options::Options;
use crate::bench::statistics::median;
use crate::run;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// A run that takes longer is killed, and its time so far is reported as a lower bound.
pub(super) const LIMIT: Duration = Duration::from_mins(4);
/// The number of rounds in which Valgrind's tools run. They take most of the time and are usually far from the target.
pub(super) const VALGRIND_ROUNDS: usize = 3;
/// If Helgrind is less than this many times slower than relive in those rounds, the result is close to the target, so
/// Helgrind runs in all rounds.
pub(super) const HELGRIND_NEAR: f64 = 15.0;

/// A kernel and the arguments for its two problem sizes.
#[derive(Clone, Copy, Debug)]
pub(in crate::bench) struct Program {
    /// The kernel's name. Its source is `workloads/NAME.c`, or a C++ or Rust file in `workloads/lockfree`.
    pub(in crate::bench) name: &'static str,
    /// Arguments for a third of a second to a second of CPU time.
    pub(super) normal: &'static str,
    /// Arguments for a twentieth to a tenth of a second, used with the slow tools.
    pub(super) small: &'static str,
    /// The target: the maximum CPU time of `relive races`, as a multiple of the native time.
    pub(super) target: Option<f64>,
    /// Additional compiler flags.
    pub(super) flags: &'static [&'static str],
    /// Whether the program has a race.
    pub(super) races: bool,
}

impl Program {
    /// Compiles the program into the folder for `build`.
    pub(super) fn build(&self, build: Build, built: &Path) -> Result<(), Box<dyn Error>> {
        fs::create_dir_all(build.folder(built))?;
        let [cpp, rust] =
            ["cpp", "rs"].map(|ending| run::root().join(format!("workloads/lockfree/{}.{ending}", self.name)));
        let output = build.folder(built).join(self.name);
        if rust.exists() {
            return Ok(run::step(build.rustc().arg("-o").arg(output).arg(rust))?);
        }
        let mut compiler = build.compiler(cpp.exists()).ok_or("no compiler")?;
        let source = if cpp.exists() { cpp } else { run::root().join(format!("workloads/{}.c", self.name)) };
        compiler.args(["-O2", "-g", "-pthread"]).args(self.flags).arg("-o").arg(output);
        Ok(run::step(compiler.arg(source).arg("-lm"))?)
    }
}

/// A program without a race.
pub(super) const fn program(
    name: &'static str,
    normal: &'static str,
    small: &'static str,
    bar: Option<f64>,
) -> Program {
    Program { name, normal, small, target: bar, flags: &[], races: false }
}

/// Every kernel.
pub(super) const PROGRAMS: &[Program] = &[
    program("lu", "-n 1280 -r 2", "-n 768 -r 3", Some(4.0)),
    program("radix", "-n 4194304 -r 12", "-n 1048576 -r 4", Some(6.0)),
    program("hash", "-r 12", "-r 1", Some(10.0)),
    program("cholesky", "-n 1600 -r 2", "-n 800 -r 4", None),
    program("fft", "-n 18 -r 20", "-n 16 -r 40", None),
    program("ocean", "-n 256 -r 4", "-n 128 -r 5", None),
    program("raytrace", "-n 512 -r 7", "-n 256 -r 6", None),
    program("water_nsq", "-n 10 -r 180", "-n 10 -r 40", None),
    program("water_spatial", "-n 10 -r 80", "-n 10 -r 16", None),
    program("mlem", "-n 192 -r 18", "-n 96 -r 24", None),
];

/// How a kernel is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub(super) enum Mode {
    /// Without any tool.
    Native,
    /// `relive run --dbi`: binary translation without instrumentation.
    Empty,
    /// `relive races` on a new recording.
    Races,
    /// `relive races` on a recording that already has a derived order.
    #[serde(rename = "RacesLearnt")]
    RacesDerived,
    /// `relive races --live`, which records and detects races in one run.
    Live,
    /// Another tool.
    Peer(Peer),
    /// Without any tool, at the small size.
    SmallNative,
    /// `relive races` on a new recording at the small size.
    SmallRaces,
    /// Another tool at the small size.
    SmallPeer(Peer),
}

impl Mode {
    /// The modes of one round, in order.
    pub(super) const ROUND: [Self; 11] = [
        Self::Native,
        Self::Empty,
        Self::Races,
        Self::RacesDerived,
        Self::Live,
        Self::Peer(Peer::TsanGcc),
        Self::Peer(Peer::TsanClang),
        Self::SmallNative,
        Self::SmallRaces,
        Self::SmallPeer(Peer::Helgrind),
        Self::SmallPeer(Peer::Drd),
    ];

    const fn is_small(self) -> bool {
        matches!(self, Self::SmallNative | Self::SmallRaces | Self::SmallPeer(_))
    }
}

/// The measurements of one run.
#[derive(Clone, Copy, Debug, serde::Serialize)]
pub(super) struct Run {
    /// How the kernel was run.
    pub(super) mode: Mode,
    /// CPU time in seconds.
    pub(super) cpu: f64,
    /// Peak resident memory.
    pub(super) peak_bytes: u64,
    /// Whether the run was killed at the time limit.
    #[serde(rename = "cut")]
    pub(super) timed_out: bool,
}

/// The measurements of one kernel.
#[derive(Debug, serde::Serialize)]
pub(super) struct Kernel {
    /// The kernel's name.
    pub(super) name: &'static str,
    /// Whether it was built with a race.
    #[serde(skip)]
    pub(super) races: bool,
    /// See [`Program::target`].
    #[serde(rename = "bar")]
    pub(super) target: Option<f64>,
    /// The runs of each round.
    pub(super) rounds: Vec<Vec<Run>>,
    /// Failures, and races that were reported although the kernels have none.
    pub(super) remarks: Vec<String>,
}

impl Kernel {
    /// Returns `of` for each run of `mode`, divided by that of `base` in the same round. Also returns whether any run
    /// timed out, which makes the ratios lower bounds.
    pub(super) fn ratios(&self, mode: Mode, base: Mode, of: fn(&Run) -> f64) -> (Vec<f64>, bool) {
        let mut cut = false;
        let ratio = |round: &Vec<Run>| {
            let find = |mode| round.iter().find(|run| run.mode == mode);
            let (run, base) = (find(mode)?, find(base)?);
            cut |= run.timed_out;
            Some(of(run) / of(base))
        };
        (self.rounds.iter().filter_map(ratio).collect(), cut)
    }

    /// Returns `of` for each run of `mode`.
    pub(super) fn figures(&self, mode: Mode, of: fn(&Run) -> f64) -> Vec<f64> {
        self.rounds.iter().flatten().filter(|run| run.mode == mode).map(of).collect()
    }
}

/// Everything needed to measure one kernel.
#[derive(Clone, Copy)]
pub(super) struct Bench<'a> {
    /// The benchmark's paths.
    pub(super) paths: &'a Paths,
    /// The benchmark's options.
    pub(super) options: &'a Options,
    /// The other tools that are installed.
    pub(super) peers: &'a [Peer],
    /// The directory of the compiled programs.
    pub(super) built: &'a Path,
    /// The kernel.
    pub(super) program: &'a Program,
}

/// Runs one kernel in each of `modes`, `options.runs` times.
pub(super) fn measure(bench: Bench<'_>, modes: &[Mode]) -> Kernel {
    let program = bench.program;
    let mut kernel = Kernel {
        name: program.name,
        races: program.races,
        target: program.target,
        rounds: Vec::new(),
        remarks: Vec::new(),
    };
    for round in 0..bench.options.runs {
        let mut runs = Vec::new();
        let is_near = kernel.is_near_helgrind();
        for mode in modes.iter().copied().filter(|mode| bench.takes_part(*mode, round, is_near)) {
            eprintln!("{}, round {} of {}: {mode:?}", program.name, round + 1, bench.options.runs);
            match bench.run(mode) {
                Ok((run, remark)) => {
                    runs.push(run);
                    kernel.remark(remark);
                }
                Err(why) => kernel.remark(Some(why)),
            }
            // The mode after `Races` reuses its recording.
            if mode != Mode::Races {
                bench.paths.remove_trace();
            }
        }
        bench.paths.remove_trace();
        kernel.rounds.push(runs);
    }
    kernel
}

impl Kernel {
    /// Whether Helgrind was close to the target in the first [`VALGRIND_ROUNDS`] rounds.
    fn is_near_helgrind(&self) -> bool {
        let (ratios, _) = self.ratios(Mode::SmallPeer(Peer::Helgrind), Mode::SmallRaces, |run| run.cpu);
        ratios.get(..VALGRIND_ROUNDS).is_some_and(|first| median(first) < HELGRIND_NEAR)
    }

    /// Stores and prints a remark, unless it is a duplicate.
    fn remark(&mut self, remark: Option<String>) {
        if let Some(remark) = remark.filter(|remark| !self.remarks.contains(remark)) {
            eprintln!("  {remark}");
            self.remarks.push(remark);
        }
    }
}

impl Bench<'_> {
    fn takes_part(&self, mode: Mode, round: usize, is_near: bool) -> bool {
        match mode {
            Mode::Peer(peer) => self.peers.contains(&peer),
            Mode::SmallPeer(peer) => {
                self.peers.contains(&peer) && (round < VALGRIND_ROUNDS || is_near && peer == Peer::Helgrind)
            }
            Mode::SmallNative | Mode::SmallRaces => round < VALGRIND_ROUNDS || is_near,
            _ => true,
        }
    }

    /// Makes one run. Returns its measurements and a remark if anything was unexpected.
    fn run(&self, mode: Mode) -> Result<(Run, Option<String>), String> {
        let arguments = self.arguments(mode.is_small());
        let program = Build::Plain.folder(self.built).join(self.program.name);
        let mut command = match mode {
            Mode::Native | Mode::SmallNative => Command::new(&program),
            Mode::Empty => {
                let mut command = self.paths.relive(&["run", "--dbi", "--"]);
                command.arg(&program);
                command
            }
            Mode::Live => {
                let mut command = self.paths.relive(&["races", "--live", "--"]);
                command.arg(&program);
                command
            }
            Mode::Races | Mode::SmallRaces => {
                self.record(&program, &arguments)?;
                self.races_command()
            }
            Mode::RacesDerived => {
                good(&isolated::run(self.paths.replay().arg("-q"), LIMIT)?, "replay")?;
                self.races_command()
            }
            Mode::Peer(peer) | Mode::SmallPeer(peer) => {
                peer.command(&peer.build().folder(self.built).join(self.program.name))
            }
        };
        if !matches!(mode, Mode::Races | Mode::SmallRaces | Mode::RacesDerived) {
            command.args(&arguments);
        }
        let ended = isolated::run(&command, LIMIT)?;
        let remark = if self.program.races { judge_racy(mode, &ended)? } else { judge(mode, &ended)? };
        Ok((Run { mode, cpu: ended.cpu, peak_bytes: ended.peak_bytes, timed_out: ended.status.is_none() }, remark))
    }

    fn arguments(&self, small: bool) -> Vec<String> {
        let size = if small || self.options.small { self.program.small } else { self.program.normal };
        let threads = format!("-t {} {size}", self.options.threads[0]);
        threads.split(' ').map(str::to_owned).collect()
    }

    fn record(&self, program: &Path, arguments: &[String]) -> Result<(), String> {
        let mut command = self.paths.relive(&["record", "-q", "--environment", "-o"]);
        command.arg(self.paths.trace()).arg("--").arg(program).args(arguments);
        good(&isolated::run(&command, LIMIT)?, "record")
    }

    fn races_command(&self) -> Command {
        let mut command = self.paths.relive(&["races"]);
        command.arg(self.paths.trace());
        command
    }
}

fn good(ended: &RunResult, what: &str) -> Result<(), String> {
    if ended.status == Some(0) { Ok(()) } else { Err(format!("{what}: {}", ended.summary())) }
}

/// Checks the exit status and reports of a run. The kernels have no races, and each verifies its own result.
fn judge(mode: Mode, ended: &RunResult) -> Result<Option<String>, String> {
    match (mode, ended.status) {
        (Mode::Peer(peer) | Mode::SmallPeer(peer), Some(0 | RACES)) => {
            Ok(peer.reported(ended).then(|| format!("{} reports races where there are none", peer.name())))
        }
        (Mode::Races | Mode::RacesDerived | Mode::SmallRaces | Mode::Live, Some(RACES)) => {
            Ok(Some(format!("{mode:?}: reported races where there are none")))
        }
        (Mode::Races | Mode::RacesDerived | Mode::SmallRaces, Some(0)) => {
            let second = ended.stderr.contains("second replay");
            Ok(second.then(|| format!("{mode:?}: took a second replay")))
        }
        (Mode::Peer(_) | Mode::SmallPeer(_), None) | (_, Some(0)) => Ok(None),
        _ => Err(format!("{mode:?}: {}", ended.summary())),
    }
}

/// Like [`judge`], for a program with a race.
fn judge_racy(mode: Mode, ended: &RunResult) -> Result<Option<String>, String> {
    match (mode, ended.status) {
        (Mode::Native, Some(0)) | (_, Some(RACES)) | (Mode::Peer(_), None) => Ok(None),
        (_, Some(0)) => Ok(Some(format!("{mode:?}: missed the race"))),
        _ => Err(format!("{mode:?}: {}", ended.summary())),
    }
}

/// Returns the CPU time of `CPython` in each round, native and under the empty tool.
pub(super) fn interpreter(paths: &Paths, options: &Options) -> Result<Vec<(f64, f64)>, String> {
    let debian = Path::new("/usr/bin/python3");
    let python = if debian.exists() { debian } else { Path::new("python3") };
    let script = run::root().join("workloads/interpreter.py");
    let rounds = if options.small { "5" } else { "40" };
    let mut pairs = Vec::new();
    for round in 0..options.runs {
        eprintln!("CPython, round {} of {}", round + 1, options.runs);
        let native = isolated::run(Command::new(python).arg(&script).arg(rounds), LIMIT)?;
        good(&native, "python3")?;
        let mut command = paths.relive(&["run", "--dbi", "--"]);
        let empty = isolated::run(command.arg(python).arg(&script).arg(rounds), LIMIT)?;
        good(&empty, "python3 under the empty tool")?;
        if native.stdout != empty.stdout {
            return Err("python3 printed different output under the empty tool".to_owned());
        }
        pairs.push((native.cpu, empty.cpu));
    }
    Ok(pairs)
}
