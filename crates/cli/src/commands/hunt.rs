//! `relive hunt`: records a program under adversarial schedules until it fails, and keeps the trace of that run.

use crate::exit::{ExitWith, with_exit_code};
use crate::recorder::create_named;
use crate::timeline::blocked;
use crate::{embedded, message, mpi, output};
use anyhow::{Context, Result, bail};
use clap::Args;
use clap::builder::RangedU64ValueParser;
use indicatif::{ProgressBar, ProgressStyle};
use relive_session::host::private_folder;
use relive_session::host::procfs::remove_stale_folders;
use relive_session::host::program::Program;
use relive_session::hunt::{Failure, Found, HuntError, HuntOptions, Hunted, hunt};
use relive_session::launch::signals;
use relive_session::launch::supervise::Outcome;
use relive_session::record::random_seed;
use relive_session::replay::Allow;
use relive_session::store::Store;
use relive_session::store::file_store::FileStore;
use relive_trace::job::is_job;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The exit status if a run has failed.
const FOUND: u8 = 66;
const DEFAULT_RUNS: u64 = 1000;
/// The prefix of the folder that holds the runs. The process id follows.
const SCRATCH_PREFIX: &str = ".hunt.";

/// Arguments of `relive hunt`.
#[derive(Debug, Args)]
#[command(
    after_help = "A run fails if it exits with another status than 0, is killed by a signal, deadlocks, takes too \
long, or does not pass --check. The program reads no standard input, and only the output of the failed run is shown.

The exit status is 66 if a run failed, 0 if none did, and 125, 126 or 127 as for `relive record`."
)]
pub(crate) struct HuntArgs {
    /// Stop after this many runs [default: 1000, or no limit with --time]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,
    /// Start no run after this time, such as 90s or 10m
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    time: Option<Duration>,
    /// Count a run as failed if it takes longer than this
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration, default_value = "60s")]
    timeout: Duration,
    /// The seed of the first run; each further run gets the next number [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Make this many runs at a time; they must not share files or ports
    #[arg(short, long, value_name = "J", default_value = "1", value_parser = RangedU64ValueParser::<usize>::new().range(1..=256))]
    jobs: usize,
    /// Count a run as failed if this shell command fails; it reads the run's standard output
    #[arg(long, value_name = "COMMAND")]
    check: Option<OsString>,
    #[arg(
        short,
        long,
        value_name = "DIR",
        help = "Folder to create for the trace of the failed run [default: PROGRAM-N in $RELIVE_TRACE_DIR or the user's \
                data folder]"
    )]
    output: Option<PathBuf>,
    /// Keep the values of matching environment variables out of the trace, as in `relive record`
    #[arg(long, value_name = "PATTERN")]
    pub(super) redact_env: Vec<OsString>,
    /// Print the result as JSON; the output of the failed run then goes to standard error
    #[arg(long)]
    json: bool,
    /// Print only errors and the failure
    #[arg(short, long)]
    quiet: bool,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

/// Hunts, reports the result and returns the exit status.
pub(super) fn run(options: &HuntArgs) -> Result<u8> {
    let program = Program::find(&options.program).map_err(with_exit_code)?;
    if mpi::singleton(&program).is_some() {
        bail!("hunt in {0}: it is an MPI program; give it a launcher, as in `mpirun -n 2 {0}`", program.path.display());
    }
    let is_new = options.output.as_ref().is_some_and(|folder| !folder.exists());
    let named = options.output.as_deref().map(create_named).transpose()?;
    // The trace is moved to its folder at the end, so the runs must be on the same file system.
    let home = named.clone().map_or_else(|| Store::from_environment().map(|store| store.root().to_owned()), Ok)?;
    remove_stale_folders(&home, SCRATCH_PREFIX);
    let scratch = home.join(format!("{SCRATCH_PREFIX}{}", std::process::id()));
    let created = private_folder::create_all(&scratch);
    created.with_context(|| format!("create folder {}", scratch.display()))?;
    let status = hunt_in(&scratch, named.as_deref(), options);
    let files = embedded::runtime().map(|runtime| FileStore::of(&scratch, runtime.cache()));
    fs::remove_dir_all(&scratch).with_context(|| format!("remove folder {}", scratch.display()))?;
    if let Ok(files) = files {
        files.remove_unused();
    }
    if is_new {
        // This fails if the folder now holds a trace.
        let _ = fs::remove_dir(&home);
    }
    status
}

fn hunt_in(scratch: &Path, named: Option<&Path>, options: &HuntArgs) -> Result<u8> {
    let relive = std::env::current_exe().context("find relive's own executable")?;
    let redacted = options.redact_env.iter().flat_map(|pattern| ["--redact-env".into(), pattern.clone()]);
    let runs = options.runs.or(options.time.is_none().then_some(DEFAULT_RUNS));
    let settings = HuntOptions {
        relive: &relive,
        command: &options.program,
        record_options: &redacted.collect::<Vec<_>>(),
        scratch,
        runs: runs.unwrap_or(u64::MAX),
        time: options.time,
        timeout: options.timeout,
        seed: options.seed.unwrap_or_else(random_seed),
        jobs: options.jobs,
        check: options.check.as_deref(),
    };
    let (bar, start, mut passed) = (bar(runs, options.quiet), Instant::now(), 0);
    let hunted = hunt(&settings, &mut || {
        passed += 1;
        bar.inc(1);
    });
    bar.finish_and_clear();
    let seconds = start.elapsed().as_secs_f64();
    let (status, failure) = match hunted {
        Err(HuntError::Record { status, message }) => return Err(ExitWith { code: status, message }.into()),
        Err(error) => return Err(error.into()),
        Ok(Hunted::Found(found)) => (FOUND, report(&found, &keep(&found, named, options)?, options)?),
        Ok(Hunted::Interrupted(signal)) => (Outcome::Killed(signal).exit_status(), Value::Null),
        Ok(Hunted::Nothing) => (0, Value::Null),
    };
    if options.json {
        output::json(&json!({ "passed": passed, "seconds": seconds, "seed": settings.seed, "failure": failure }))?;
    } else if failure.is_null() && !options.quiet {
        message::say(format_args!("no failure in {} ({seconds:.1} s)", output::counted(passed, "run")));
    }
    Ok(status)
}

fn bar(runs: Option<u64>, quiet: bool) -> ProgressBar {
    let (bar, template) = match runs {
        _ if quiet => return ProgressBar::hidden(),
        Some(runs) => (ProgressBar::new(runs), "{wide_bar} {human_pos} of {human_len} runs passed, {eta} left"),
        None => (ProgressBar::no_length(), "{spinner} {human_pos} runs passed in {elapsed}"),
    };
    bar.with_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Moves the trace of the failed run to its final folder, and returns that.
fn keep(found: &Found, named: Option<&Path>, options: &HuntArgs) -> Result<PathBuf> {
    let folder = match named {
        Some(folder) => folder.to_owned(),
        None => Store::from_environment()?.create(&options.program[0])?,
    };
    let fail = || format!("move the trace to {}", folder.display());
    for entry in fs::read_dir(&found.trace).with_context(fail)? {
        let entry = entry.with_context(fail)?;
        fs::rename(entry.path(), folder.join(entry.file_name())).with_context(fail)?;
    }
    Ok(folder)
}

/// Shows the failed run's output and says how to replay it. Returns its description for `--json`.
fn report(found: &Found, folder: &Path, options: &HuntArgs) -> Result<Value> {
    let [stdout, stderr] = found.output.each_ref().map(File::open);
    let (mut stdout, mut stderr) = (stdout?, stderr?);
    if options.json {
        // Ignore write errors, as for all messages on stderr.
        let _ = io::copy(&mut stdout, &mut io::stderr());
    } else {
        output::print(|out| io::copy(&mut stdout, out).map(drop))?;
    }
    let _ = io::copy(&mut stderr, &mut io::stderr());
    let ended = |outcome| match outcome {
        Outcome::Exited(code) => format!("exited with {code}"),
        Outcome::Killed(signal) => format!("was killed by {}", signals::name(signal)),
    };
    let (kind, what) = match found.failure {
        Failure::Ended(outcome @ Outcome::Exited(_)) => ("exit", format!("the program {}", ended(outcome))),
        Failure::Ended(outcome) => ("signal", format!("the program {}", ended(outcome))),
        Failure::Deadlock => ("deadlock", "the program deadlocked".to_owned()),
        Failure::Timeout => {
            ("timeout", format!("the program took over {}", humantime::format_duration(options.timeout)))
        }
        Failure::Check(outcome) => ("check", format!("the check {}", ended(outcome))),
    };
    let (run, seed, strategy) = (found.run, found.chaos.seed, &found.chaos.strategy);
    let replay = output::command(["relive".as_ref(), "replay".as_ref(), folder.as_os_str()]);
    message::say(format_args!("run {run} failed: {what} (seed {seed}, strategy: {strategy})"));
    // Only the replay of a job shows whether its ranks wait for each other.
    let may_be_deadlock = found.failure == Failure::Deadlock || found.failure == Failure::Timeout && is_job(folder);
    let locks = may_be_deadlock.then(|| blocked::replay_and_report(folder, Allow::default())).flatten();
    message::say(format_args!("to replay it: {replay}"));
    let trace = folder.to_string_lossy();
    Ok(json!({
        "run": run, "kind": kind, "description": what, "seed": seed, "strategy": strategy, "trace": trace,
        "replay": replay, "locks": locks,
    }))
}
