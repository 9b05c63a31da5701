//! Measures the CPU time and memory of each tool on each kernel, in interleaved rounds.
//!
//! The tools differ in speed by two orders of magnitude, so the slow ones run on smaller problem sizes.

use super::tools::{Build, Peer, RACES};
use crate::bench::Paths;
use crate::bench::isolated::{self, RunResult};
use crate::bench::options::Options;

use crate::run;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// A run that takes longer is killed, and its time so far is reported as a lower bound.
pub(super) const LIMIT: Duration = Duration::from_mins(4);

/// So many of [`PROGRAMS`] also run under Valgrind's tools.
const VALGRIND_KERNELS: usize = 3;

/// A kernel and the arguments for its two problem sizes.
#[derive(Clone, Copy, Debug)]
pub(in crate::bench) struct Program {
    /// The kernel's name. Its source is `workloads/NAME.c`, or a C++ or Rust file in `workloads/lockfree`.
    pub(in crate::bench) name: &'static str,
    /// Arguments for a third of a second to a second of CPU time.
    pub(super) normal: &'static str,
    /// Arguments for a twentieth to a tenth of a second, used with the slow tools.
    pub(super) small: &'static str,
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
pub(super) const fn program(name: &'static str, normal: &'static str, small: &'static str) -> Program {
    Program { name, normal, small, flags: &[], races: false }
}

/// Every kernel.
pub(super) const PROGRAMS: &[Program] = &[
    program("lu", "-n 1280 -r 2", "-n 768 -r 3"),
    program("radix", "-n 4194304 -r 12", "-n 1048576 -r 4"),
    program("hash", "-r 12", "-r 1"),
    program("cholesky", "-n 1600 -r 2", "-n 800 -r 4"),
    program("fft", "-n 18 -r 20", "-n 16 -r 40"),
    program("ocean", "-n 256 -r 4", "-n 128 -r 5"),
    program("raytrace", "-n 512 -r 7", "-n 256 -r 6"),
    program("water_nsq", "-n 10 -r 180", "-n 10 -r 40"),
    program("water_spatial", "-n 10 -r 80", "-n 10 -r 16"),
    program("mlem", "-n 192 -r 18", "-n 96 -r 24"),
];

const LOCK_FREE: [Program; 5] = [
    program("handover", "-n 4000000", "-n 400000"),
    program("ring", "-n 1000000", "-n 100000"),
    program("stealing", "-n 4000000", "-n 400000"),
    program("channels", "-n 400000", "-n 40000"),
    program("ranges", "-n 20000000", "-n 2000000"),
];

/// The kernels without and with a race, an OpenMP program, and the lock-free programs.
pub(in crate::bench) fn programs() -> impl Iterator<Item = Program> {
    let racy = PROGRAMS.iter().map(|kernel| Program { flags: &["-DRACY"], races: true, ..*kernel });
    let openmp = Program { flags: &["-fopenmp"], ..program("omp_loops", "-s", "-s") };
    PROGRAMS.iter().copied().chain(racy).chain([openmp]).chain(LOCK_FREE)
}

/// How a kernel is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Without any tool.
    Native,
    /// `relive record`.
    Record,
    /// `relive races` on that recording.
    Races,
    /// The sum of those two.
    Both,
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
    const ROUND: [Self; 8] = [
        Self::Native,
        Self::Record,
        Self::Races,
        Self::Peer(Peer::TsanClang),
        Self::SmallNative,
        Self::SmallRaces,
        Self::SmallPeer(Peer::Helgrind),
        Self::SmallPeer(Peer::Drd),
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Native | Self::SmallNative => "native",
            Self::Record => "`record`",
            Self::Races | Self::SmallRaces => "`races`",
            Self::Both => "`record` and `races`",
            Self::Peer(peer) | Self::SmallPeer(peer) => peer.name(),
        }
    }

    const fn is_small(self) -> bool {
        matches!(self, Self::SmallNative | Self::SmallRaces | Self::SmallPeer(_))
    }
}

/// The measurements of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    /// How the kernel was run.
    pub(super) mode: Mode,
    /// CPU time in seconds.
    pub(super) cpu: f64,
    /// Peak resident memory.
    pub(super) peak_bytes: u64,
    /// Whether the run was killed at the time limit.
    pub(super) timed_out: bool,
}

/// The measurements of one kernel.
#[derive(Debug)]
pub(super) struct Kernel {
    /// The kernel's name.
    pub(super) name: &'static str,
    /// Whether it was built with a race.
    pub(super) races: bool,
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
    /// The directory of the compiled programs.
    pub(super) built: &'a Path,
    /// The kernel.
    pub(super) program: &'a Program,
}

/// Runs one kernel in each mode, `options.runs` times.
pub(super) fn measure(bench: Bench<'_>) -> Kernel {
    let program = bench.program;
    let mut kernel = Kernel { name: program.name, races: program.races, rounds: Vec::new(), remarks: Vec::new() };
    for round in 0..bench.options.runs {
        let mut runs = Vec::new();

        for mode in Mode::ROUND.into_iter().filter(|mode| bench.takes_part(*mode, round)) {
            eprintln!("{}, round {} of {}: {mode:?}", program.name, round + 1, bench.options.runs);
            match bench.run(mode) {
                Ok((run, remark)) => {
                    if let Some(&Run { mode: Mode::Record, cpu, .. }) = runs.last().filter(|_| mode == Mode::Races) {
                        runs.push(Run { mode: Mode::Both, cpu: cpu + run.cpu, ..run });
                    }
                    runs.push(run);
                    kernel.remark(remark);
                }
                Err(why) => {
                    eprintln!("  {why}");
                    kernel.remark(Some(format!("a run of {} failed, and is left out", mode.name())));
                }
            }
            // The mode after `Record` uses its recording.
            if mode != Mode::Record {
                bench.paths.remove_trace();
            }
        }
        bench.paths.remove_trace();
        kernel.rounds.push(runs);
    }
    kernel
}

impl Kernel {
    /// Stores and prints a remark, unless it is a duplicate.
    fn remark(&mut self, remark: Option<String>) {
        if let Some(remark) = remark.filter(|remark| !self.remarks.contains(remark)) {
            eprintln!("  {remark}");
            self.remarks.push(remark);
        }
    }
}

impl Bench<'_> {
    fn takes_part(&self, mode: Mode, round: usize) -> bool {
        // Valgrind's tools would take most of the time.
        let is_compared = round == 0
            && !self.program.races
            && PROGRAMS[..VALGRIND_KERNELS].iter().any(|it| it.name == self.program.name);
        is_compared || !mode.is_small()
    }

    /// Makes one run. Returns its measurements and a remark if anything was unexpected.
    fn run(&self, mode: Mode) -> Result<(Run, Option<String>), String> {
        let arguments = self.arguments(mode.is_small());
        let program = Build::Plain.folder(self.built).join(self.program.name);
        let mut command = match mode {
            Mode::Native | Mode::SmallNative => Command::new(&program),
            Mode::Record => self.record_command(&program),
            Mode::Races => self.races_command(),
            Mode::Both => unreachable!("it is computed"),
            Mode::SmallRaces => {
                good(&isolated::run(self.record_command(&program).args(&arguments), LIMIT)?, "record")?;
                self.races_command()
            }
            Mode::Peer(peer) | Mode::SmallPeer(peer) => {
                peer.command(&peer.build().folder(self.built).join(self.program.name))
            }
        };
        if !matches!(mode, Mode::Races | Mode::SmallRaces) {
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

    fn record_command(&self, program: &Path) -> Command {
        let mut command = self.paths.relive(&["record", "-q", "--require-inputs", "-o"]);
        command.arg(self.paths.trace()).arg("--").arg(program);
        command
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
        (Mode::Races | Mode::SmallRaces, Some(RACES)) => {
            Ok(Some(format!("{} reported races where there are none", mode.name())))
        }
        (Mode::Races | Mode::SmallRaces, Some(0)) => {
            let second = ended.stderr.contains("second replay");
            Ok(second.then(|| format!("{} took a second replay", mode.name())))
        }
        (Mode::Peer(_) | Mode::SmallPeer(_), None) | (_, Some(0)) => Ok(None),
        _ => Err(format!("{mode:?}: {}", ended.summary())),
    }
}

/// Like [`judge`], for a program with a race.
fn judge_racy(mode: Mode, ended: &RunResult) -> Result<Option<String>, String> {
    match (mode, ended.status) {
        (Mode::Native | Mode::Record, Some(0)) | (_, Some(RACES)) | (Mode::Peer(_), None) => Ok(None),
        (_, Some(0)) => Ok(Some(format!("{} missed the race", mode.name()))),
        _ => Err(format!("{mode:?}: {}", ended.summary())),
    }
}
