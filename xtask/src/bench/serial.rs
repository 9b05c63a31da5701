//! `cargo xtask bench --serial`: measures recording and replay at the serial level, and the rate of `relive hunt`.

use super::Paths;
use super::measure::{Sample, run};
use super::options::Options;
use super::statistics::{estimate, median};
use std::error::Error;
use std::fmt::Write as _;
use std::process::Command;

/// The names that `--only` takes.
pub(super) const PARTS: &[&str] =
    &["fft", "lu", "ocean", "raytrace", "water_nsq", "lockmicro", "pigz", "python", "java", "gcc", "find", "hunt"];
const HUNT_RUNS: usize = 400;

/// The times of one round.
struct Round {
    native: Sample,
    recorded: Sample,
    replayed: Sample,
}

/// Returns the command of the part `name`, and the project's target for its recording.
fn case(paths: &Paths, name: &str, small: bool) -> (Vec<String>, &'static str) {
    let (root, scratch) = (crate::run::root(), paths.scratch.display().to_string());
    let path = |relative: &str| root.join(relative).display().to_string();
    let (program, text) = (paths.programs.join(name).display().to_string(), format!("{scratch}/text"));
    let size = |full: u32| (if small { full / 10 } else { full }).to_string();
    let words = |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect::<Vec<_>>();
    let kernel = || words(&[&program, "-t", "2", "-s"][..3 + usize::from(small)]);
    match name {
        "water_nsq" => (kernel(), "4"),
        "lockmicro" => (words(&[&program, "-t", "2", "-m", "1024", "-n", &size(10_000_000)]), "4"),
        "pigz" => (words(&["pigz", "-k", "-f", "-p2", &text]), "3"),
        "python" => (words(&["/usr/bin/python3", &path("guests/serial/threads.py"), &size(2_000_000)]), "8"),
        "java" => (words(&["java", "-cp", &scratch, "Threads", &size(5_000_000)]), "20"),
        "gcc" => (words(&["gcc", "-O2", "-c", &path("workloads/lu.c"), "-o", &format!("{scratch}/o")]), "1.2"),
        "find" => (words(&["find", "/usr", "-name", "nothing"]), "1.2"),
        _ => (kernel(), "2.4"),
    }
}

/// Measures the chosen parts, and returns the report. `about` describes the machine and the command.
pub(super) fn measure(paths: &Paths, options: &Options, about: &str) -> Result<String, Box<dyn Error>> {
    let source = crate::run::root().join("guests/serial/Threads.java");
    run(Command::new("javac").arg("-d").arg(&paths.scratch).arg(source))?;
    let lines = (0..if options.small { 300_000u64 } else { 3_000_000 }).map(|line| line * line % 1_000_003);
    let text = lines.fold(String::new(), |text, number| text + &number.to_string() + "\n");
    std::fs::write(paths.scratch.join("text"), text)?;
    let mut report = format!(
        "# What the serial level costs\n\n{about}\n\nMedians of paired ratios to the native run, with their intervals.\n\n\
         | program | native | recorded | target | recorded, CPU time | replayed |\n|---|---|---|---|---|---|\n"
    );
    for &name in PARTS.iter().filter(|&name| options.only.as_ref().is_none_or(|only| only == name)) {
        eprintln!("{name}");
        report += &if name == "hunt" { hunt(paths, options)? } else { row(paths, name, options)? };
    }
    Ok(report)
}

fn row(paths: &Paths, name: &str, options: &Options) -> Result<String, String> {
    let (command, target) = case(paths, name, options.small);
    let rounds = (0..options.runs).map(|number| round(paths, &command, number % 2 == 0));
    let rounds = rounds.collect::<Result<Vec<_>, _>>()?;
    let all = |value: fn(&Round) -> f64| rounds.iter().map(value).collect::<Vec<_>>();
    let mut row = format!("| {name} | {:.2} s |", median(&all(|it| it.native.wall)));
    let ratios: [fn(&Round) -> f64; 3] = [
        |it| it.recorded.wall / it.native.wall,
        |it| it.recorded.cpu / it.native.cpu,
        |it| it.replayed.wall / it.native.wall,
    ];
    for (column, ratio) in ratios.into_iter().enumerate() {
        let estimate = estimate(&all(ratio)).ok_or("no round was measured")?;
        let _ = write!(row, " {:.2} [{:.2}, {:.2}] |", estimate.median, estimate.low, estimate.high);
        if column == 0 {
            let _ = write!(row, " {target} |");
        }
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

/// Measures how many runs of a tiny correct program one job of `relive hunt` makes in a second.
fn hunt(paths: &Paths, options: &Options) -> Result<String, String> {
    let program = paths.programs.join("transfer");
    let source = crate::run::root().join("guests/hunt/transfer.c");
    run(Command::new("cc").args(["-O1", "-g", "-pthread", "-o"]).arg(&program).arg(source))?;
    let rate = |_| {
        let mut hunt = paths.relive(&["hunt", "-n", &HUNT_RUNS.to_string(), "--"]);
        run(hunt.arg(&program).arg("fixed")).map(|(_, sample)| HUNT_RUNS as f64 / sample.wall.max(sample.cpu))
    };
    let rate = median(&(0..options.runs.min(3)).map(rate).collect::<Result<Vec<_>, _>>()?);
    Ok(format!(
        "\n`relive hunt -n {HUNT_RUNS}` on `guests/hunt/transfer.c fixed` makes {rate:.0} runs a second per core, race \
         analyses included. The target is 40.\n"
    ))
}
