//! `cargo xtask bench --serial`: measures recording and replay at the serial level.

use super::Paths;
use super::measure::{Sample, run};
use super::options::Options;
use super::statistics::{estimate, median};
use std::error::Error;
use std::fmt::Write as _;
use std::process::Command;

/// The names that `--only` takes.
pub(super) const PARTS: &[&str] = &[
    "fft",
    "lu",
    "ocean",
    "raytrace",
    "water_nsq",
    "lockmicro",
    "pigz",
    "python",
    "java",
    "gcc",
    "find",
    "fft_static",
    "raytrace_static",
    "go_garbage",
    "go_http",
    "start_static",
];

/// The times of one round.
struct Round {
    native: Sample,
    recorded: Sample,
    replayed: Sample,
}

/// Returns the command of the part `name`.
fn case(paths: &Paths, name: &str, small: bool) -> Vec<String> {
    let (root, scratch) = (crate::run::root(), paths.scratch.display().to_string());
    let path = |relative: &str| root.join(relative).display().to_string();
    let (program, text) = (paths.programs.join(name).display().to_string(), format!("{scratch}/text"));
    let size = |full: u32| (if small { full / 10 } else { full }).to_string();
    let words = |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect::<Vec<_>>();
    let kernel = || words(&[&program, "-t", "2", "-s"][..3 + usize::from(small)]);
    match name {
        "lockmicro" => words(&[&program, "-t", "2", "-m", "1024", "-n", &size(10_000_000)]),
        "pigz" => words(&["pigz", "-k", "-f", "-p2", &text]),
        "python" => words(&["/usr/bin/python3", &path("guests/serial/threads.py"), &size(2_000_000)]),
        "java" => words(&["java", "-cp", &scratch, "Threads", &size(5_000_000)]),
        "gcc" => words(&["gcc", "-O2", "-c", &path("workloads/lu.c"), "-o", &format!("{scratch}/o")]),
        "find" => words(&["find", "/usr", "-name", "nothing"]),
        "go_garbage" => words(&[&program, "garbage", &size(2_000)]),
        "go_http" => words(&[&program, "http", &size(20_000)]),
        "start_static" => words(&["busybox", "true"]),
        _ => kernel(),
    }
}

/// Builds the programs that run at the syscall level.
fn build_static(paths: &Paths) -> Result<(), String> {
    let root = crate::run::root();
    for kernel in ["fft", "raytrace"] {
        let mut compiler = Command::new("gcc");
        compiler.args(["-O2", "-static", "-pthread", "-o"]).arg(paths.programs.join(format!("{kernel}_static")));
        run(compiler.arg(root.join(format!("workloads/{kernel}.c"))).arg("-lm"))?;
    }
    for name in ["go_garbage", "go_http"] {
        let mut compiler = Command::new("go");
        compiler.args(["build", "-o"]).arg(paths.programs.join(name));
        run(compiler.current_dir(root.join("guests/any_binary/go/load")))?;
    }
    Ok(())
}

/// Measures the chosen parts, and returns the report. `about` describes the machine and the command.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str) -> Result<String, Box<dyn Error>> {
    let source = crate::run::root().join("guests/serial/Threads.java");
    run(Command::new("javac").arg("-d").arg(&paths.scratch).arg(source))?;
    build_static(paths)?;
    let lines = (0..if options.small { 300_000u64 } else { 3_000_000 }).map(|line| line * line % 1_000_003);
    let text = lines.fold(String::new(), |text, number| text + &number.to_string() + "\n");
    std::fs::write(paths.scratch.join("text"), text)?;
    let mut report = format!(
        "# What the serial level costs\n\n{about}\n\nMedians of paired ratios to the native run, with their intervals.\n\n\
         | program | native | recorded | recorded, CPU time | replayed |\n|---|---|---|---|---|\n"
    );
    for &name in PARTS.iter().filter(|&name| options.only.as_ref().is_none_or(|only| only == name)) {
        eprintln!("{name}");
        report += &row(paths, name, options)?;
    }
    Ok(report)
}

fn row(paths: &Paths, name: &str, options: &Options) -> Result<String, String> {
    let command = case(paths, name, options.small);
    let rounds = (0..options.runs).map(|number| round(paths, &command, number % 2 == 0));
    let rounds = rounds.collect::<Result<Vec<_>, _>>()?;
    let all = |value: fn(&Round) -> f64| rounds.iter().map(value).collect::<Vec<_>>();
    let mut row = format!("| {name} | {:.1} ms |", 1000.0 * median(&all(|it| it.native.wall)));
    let ratios: [fn(&Round) -> f64; 3] = [
        |it| it.recorded.wall / it.native.wall,
        |it| it.recorded.cpu / it.native.cpu,
        |it| it.replayed.wall / it.native.wall,
    ];
    for ratio in ratios {
        let estimate = estimate(&all(ratio)).ok_or("no round was measured")?;
        let _ = write!(row, " {:.2} [{:.2}, {:.2}] |", estimate.median, estimate.low, estimate.high);
    }
    Ok(row + "\n")
}

/// Runs one round. The caller alternates the order, because a run inherits the machine's state from the one before.
fn round(paths: &Paths, command: &[String], is_native_first: bool) -> Result<Round, String> {
    let time = |command: &mut Command| {
        // Overwriting an output file would wait for the disk.
        let _ = std::fs::remove_file(paths.scratch.join("text.gz"));
        run(command)
    };
    let native = || time(Command::new(&command[0]).args(&command[1..])).map(|(_, sample)| sample);
    let first = is_native_first.then(native).transpose()?;
    let mut record = paths.relive(&["record", "--level", "serial", "-o"]);
    let (printed, recorded) = time(record.arg(paths.trace()).arg("--").args(command))?;
    let (again, replayed) = run(&mut paths.replay())?;
    paths.remove_trace();
    if again != printed {
        return Err(format!("the replay of {} printed something else", command[0]));
    }
    Ok(Round { native: first.map_or_else(native, Ok)?, recorded, replayed })
}
