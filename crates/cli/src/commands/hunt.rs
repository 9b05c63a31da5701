//! `relive hunt`: records a program under adversarial schedules until it fails, and keeps the trace of that run.

mod again;
mod explanation;
mod fences;
mod limit;
mod matches;
mod report;
mod summary;

use crate::detector::{self, ForHunt, Settings};
use crate::exit::{self, ExitWith, OWN_FAILURE, with_exit_code};
use crate::recorder::args::cpu_level;
use crate::recorder::create_named;
use crate::{embedded, flags, message, mpi, output};
use anyhow::{Context, Result, bail};
use clap::Args;
use clap::builder::RangedU64ValueParser;
use indicatif::{ProgressBar, ProgressStyle};
use limit::Limit;
use relive_hunt::recipes::{Again, Recipe};
use relive_hunt::{HuntError, HuntOptions, Hunted, Summary, TestPrograms, Variation, hunt};
use relive_json::hunt::{Failure, Hunt, Native};
use relive_mpi::Launcher;
use relive_processes::cpu_features::CpuLevel;
use relive_processes::private_folder;
use relive_processes::procfs::remove_stale_folders;
use relive_processes::program::Program;
use relive_session::record::random_seed;
use relive_store::file_store::FileStore;
use relive_store::{HUNT_PREFIX, Store};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The exit status if a run has failed.
const FOUND: u8 = 66;
const DEFAULT_RUNS: u64 = 1000;
const DEFAULT_TIMEOUT: &str = "60s";
const DEFAULT_MAX_STALL: &str = "500ms";
const VARIATIONS: [(&str, Variation); 3] =
    [("reads", Variation::Reads), ("folders", Variation::Folders), ("clock", Variation::Clock)];

/// Arguments of `relive hunt`.
#[derive(Debug, Args)]
#[command(
    after_help = "A run fails if it exits with another status than 0, is killed by a signal, deadlocks, takes too \
long, or does not pass --check. The program reads no standard input, and only the output of the failed run is shown.

The exit status is 66 if a run failed, 0 if none did, and 125, 126 or 127 as for `relive record`. It is also 125 if a \
test runner ran no test, a run was recorded only in part, only native runs failed, or --again did not reach the places of its recipe."
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct HuntArgs {
    /// Stop after this many runs [default: 1000, fewer with --again, or no limit with --time]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,
    /// End after this time, such as 90s or 10m, but finish the first run, one that has changed files and one that seems to hang; --why gets what is left, and at least a quarter of it
    #[arg(long, value_name = "TIME", value_parser = flags::time)]
    time: Option<Duration>,
    /// Count a run as failed if it takes longer than this, unless only its strategy has slowed it
    #[arg(long, value_name = "TIME", value_parser = flags::positive_time, default_value = DEFAULT_TIMEOUT)]
    timeout: Duration,
    /// Stall the threads and processes of a run for at most this long in all, to outlast sleeps and time limits; 0 for no stalls
    #[arg(long, value_name = "TIME", value_parser = max_stall, default_value = DEFAULT_MAX_STALL)]
    max_stall: Duration,
    /// Also give some runs short reads on TCP sockets, another order of folder entries, or the end of a day
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = ["reads", "folders", "clock", "all"])]
    vary: Vec<String>,
    /// The first seed; later runs get the next numbers [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Make this many runs at a time, as long as they share no file, port or server [default: enough to fill the cores]
    #[arg(short, long, value_name = "J", value_parser = RangedU64ValueParser::<usize>::new().range(1..=256))]
    jobs: Option<usize>,
    /// Give each job its own loopback, /tmp and view of the working folder; what the runs change there is not kept
    #[arg(long)]
    isolate: bool,
    /// Count a run as failed if this shell command fails; it reads the run's standard output
    #[arg(long, value_name = "COMMAND")]
    check: Option<OsString>,
    /// Hunt even if a test runner says that it ran no test
    #[arg(long)]
    allow_no_tests: bool,
    /// Explain the failure: find the preemption, stall or input that decides it, and follow the bad value backwards
    ///
    /// This runs the program up to 1,000 more times. The passing run's trace is the folder `passing` in the failing one's,
    /// and the recipe for --again is `recipe.json` there.
    #[arg(long)]
    why: bool,
    /// Check a fix: aim most runs at the failure that --why has explained in this trace, pack or recipe file
    #[arg(long, value_name = "TRACE")]
    again: Option<PathBuf>,
    /// Count a run with a data race as failed, and steer runs towards races that the order of locks has hidden
    #[arg(long)]
    races: bool,
    /// Hide the races that match this suppressions file, as in `relive races`; may be repeated
    #[arg(long, value_name = "FILE")]
    suppressions: Vec<PathBuf>,
    /// End some waits on condition variables and futexes without a wake-up, as POSIX allows
    #[arg(long)]
    spurious_wakeups: bool,
    /// Record at this level; syscall translates each process from its first instruction
    #[arg(long, value_name = "LEVEL", value_parser = ["serial", "syscall"])]
    level: Option<String>,
    /// Hide the processor's features beyond this level, as in `relive record`
    #[arg(long, value_name = "LEVEL", value_parser = cpu_level())]
    cpu: Option<CpuLevel>,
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

fn max_stall(text: &str) -> Result<Duration> {
    let time = if text == "0" { Duration::ZERO } else { flags::time(text).map_err(anyhow::Error::msg)? };
    if time > Duration::from_hours(1) {
        bail!("the most is one hour");
    }
    Ok(time)
}

impl HuntArgs {
    fn variations(&self) -> Vec<Variation> {
        let is_wanted = |name: &str| self.vary.iter().any(|word| word == name || word == "all");
        VARIATIONS.into_iter().filter(|(name, _)| is_wanted(name)).map(|(_, variation)| variation).collect()
    }

    fn detector_settings(&self) -> Settings<'_> {
        Settings {
            suppressions: &self.suppressions,
            for_hunt: Some(ForHunt::Races),
            quiet: true,
            ..Settings::default()
        }
    }

    fn record_options(&self) -> Vec<OsString> {
        let redacted = self.redact_env.iter().flat_map(|pattern| ["--redact-env".into(), pattern.clone()]);
        let level = self.level.iter().map(|level| format!("--level={level}").into());
        let cpu = self.cpu.iter().map(|cpu| format!("--cpu={}", cpu.name()).into());
        redacted.chain(level).chain(cpu).chain(self.spurious_wakeups.then(|| "--spurious-wakeups".into())).collect()
    }
}

/// Hunts, reports the result and returns the exit status.
pub(super) fn run(options: &HuntArgs) -> Result<u8> {
    let program = Program::find_any(&options.program).map_err(with_exit_code)?;
    if mpi::singleton(&program).is_some() {
        let path = output::word(program.path.as_os_str());
        bail!("hunt in {path}: it is an MPI program; give it a launcher, as in `mpirun -n 2 {path}`");
    }
    if (options.races || options.spurious_wakeups) && Launcher::of(&program)?.is_some() {
        bail!("hunt in an MPI job: --races and --spurious-wakeups need the serial level; leave them out");
    }
    if !options.vary.is_empty() && Launcher::of(&program)?.is_some() {
        bail!("hunt in an MPI job: --vary needs the serial level; leave it out");
    }
    if options.again.is_some() && Launcher::of(&program)?.is_some() {
        bail!("hunt in an MPI job: --again needs the serial level; leave it out");
    }
    if options.isolate && Launcher::of(&program)?.is_some() {
        bail!("hunt in an MPI job: its ranks need the machine's network and /tmp; leave out --isolate");
    }
    if options.max_stall.is_zero() && options.vary.iter().any(|word| word == "clock") {
        bail!("hunt: --vary clock ends a day during a stall; leave out --max-stall 0");
    }
    if options.races && program.obstacle_to_environment(false).is_some() {
        bail!("hunt in {}: the race detector cannot analyse Go programs; leave out --races", program.path.display());
    }
    // An error in a suppressions file must not pass for an analysis without races.
    detector::report_options(&options.detector_settings())?;
    let output = options.output.as_deref().map(create_named).transpose()?;
    let named = output.as_ref().map(|folder| folder.path.clone());
    // The trace is moved to its folder at the end, so the runs must be on the same file system.
    let home = named.clone().map_or_else(|| Store::from_environment().map(|store| store.root().to_owned()), Ok)?;
    remove_stale_folders(&home, HUNT_PREFIX);
    let scratch = std::path::absolute(&home)?.join(format!("{HUNT_PREFIX}{}", std::process::id()));
    let created = private_folder::create_all(&scratch);
    created.with_context(|| format!("create folder {}", scratch.display()))?;
    let status = hunt_in(&scratch, named.as_deref(), options);
    let files = embedded::runtime().map(|runtime| FileStore::of(&scratch, runtime.cache()));
    fs::remove_dir_all(&scratch).with_context(|| format!("remove folder {}", scratch.display()))?;
    if let Ok(files) = files {
        files.remove_unused();
    }
    if let Some(folder) = output {
        folder.remove_if_unused();
    }
    status
}

fn hunt_in(scratch: &Path, named: Option<&Path>, options: &HuntArgs) -> Result<u8> {
    let relive = std::env::current_exe().context("find relive's own executable")?;
    let recipe = options.again.as_deref().map(|named| again::load(named, options)).transpose()?;
    let runtime = recipe.is_some().then(embedded::runtime).transpose()?;
    let runs =
        options.runs.or(options.time.is_none().then(|| recipe.as_ref().map_or(DEFAULT_RUNS, Recipe::usual_runs)));
    let mut record_options = options.record_options();
    if !options.spurious_wakeups && recipe.as_ref().is_some_and(|recipe| recipe.spurious_wakeups) {
        record_options.push("--spurious-wakeups".into());
    }
    let settings = HuntOptions {
        relive: &relive,
        command: &options.program,
        test_programs: None,
        record_options: &record_options,
        scratch,
        runs: runs.unwrap_or(u64::MAX),
        time: options.time,
        timeout: options.timeout,
        max_stall: options.max_stall,
        variations: &options.variations(),
        seed: options.seed.unwrap_or_else(random_seed),
        jobs: options.jobs,
        is_isolated: options.isolate,
        check: options.check.as_deref(),
        allows_no_tests: options.allow_no_tests,
        fails_on_races: options.races,
        suppressions: &options.suppressions,
        logs_thread_runs: options.why,
        again: recipe.as_ref().zip(runtime.as_ref()).map(|(recipe, runtime)| Again { recipe, runtime }),
    };
    let start = Instant::now();
    let built = with_spinner("building the tests", options.quiet, || TestPrograms::build(&settings));
    let programs = built.map_err(|signal| ExitWith { code: exit::of_signal(signal), message: String::new() })?;
    if let (Some(programs), false) = (&programs, options.quiet) {
        message::say(format_args!("the tests are built; each run starts only {}", programs.names.join(", then ")));
    }
    let redacted = programs.iter().flat_map(|programs| programs.carriers_of(&options.redact_env));
    let record_options =
        [record_options.clone(), redacted.map(|name| format!("--redact-env={name}").into()).collect()].concat();
    let settings = HuntOptions {
        record_options: &record_options,
        command: programs.as_ref().map_or(settings.command, TestPrograms::command),
        test_programs: programs.as_ref(),
        time: options.time.map(|time| time.saturating_sub(start.elapsed())),
        ..settings
    };
    hunt_and_report(&settings, start, named, options)
}

fn hunt_and_report(settings: &HuntOptions<'_>, start: Instant, named: Option<&Path>, options: &HuntArgs) -> Result<u8> {
    let bar = bar(Some(settings.runs).filter(|&runs| runs < u64::MAX), options.quiet);
    let hunted = hunt(settings, &mut || bar.inc(1));
    bar.finish_and_clear();
    let seconds = start.elapsed().as_secs_f64();
    let (hunted, summary) = hunted.map_err(|error| match error {
        HuntError::Record { status, message } => ExitWith { code: status, message }.into(),
        error => anyhow::Error::from(error),
    })?;
    summary::report_collision(&summary);
    if !options.quiet {
        summary::report_dropped(&summary, options);
    }
    let (status, failure) = match hunted {
        Hunted::Found(found) => {
            // A failure that comes late is still worth a short explanation.
            let share = |time| if options.why { time / 4 } else { Duration::ZERO };
            let left = options.time.map(|time| time.saturating_sub(start.elapsed()).max(share(time)));
            let limit = Limit(left.and_then(|left| Instant::now().checked_add(left)));
            (FOUND, Some(report::keep_and_report(settings, &summary, *found, named, limit, options)?))
        }
        Hunted::Interrupted(signal) => (exit::of_signal(signal), None),
        Hunted::Nothing if options.races && (summary.analysed == 0 || summary.undecided > 0) => (OWN_FAILURE, None),
        Hunted::Nothing if summary.passed == 0 || !summary.native_failures.is_empty() => (OWN_FAILURE, None),
        Hunted::Nothing if settings.again.is_some() && !again::has_reached(&summary) => (OWN_FAILURE, None),
        Hunted::Nothing => (0, None),
    };
    if options.json {
        output::json(&json(settings, &summary, seconds, failure.as_ref()))?;
    }
    if failure.is_none() {
        summary::report_skipped_seconds(&summary);
        summary.warnings.iter().for_each(|line| message::say(relive_timeline::printable(line.clone())));
    }
    if status == OWN_FAILURE || failure.is_none() && !options.quiet && !options.json {
        match settings.again {
            _ if !summary.native_failures.is_empty() => summary::report_native_failures(&summary),
            Some(Again { recipe, .. }) if summary.undecided == 0 || !options.races => {
                again::report_no_failure(recipe, &summary, seconds);
            }
            _ => summary::report_no_failure(&summary, seconds, options),
        }
        summary::mention_shared(&summary, options);
    }
    Ok(status)
}

fn json<'a>(settings: &HuntOptions<'a>, summary: &'a Summary, seconds: f64, failure: Option<&'a Failure>) -> Hunt<'a> {
    Hunt {
        passed: summary.passed,
        seconds,
        seed: settings.seed,
        failure,
        analysed: summary.analysed,
        races: &summary.races,
        unconfirmed: summary.candidates,
        undecided: summary.undecided,
        to_decide: &summary.to_decide,
        dropped: summary.dropped(),
        clock_divisor: summary.clock_divisor,
        strategies: &summary.strategies,
        longest_stall: summary.longest_stall.as_secs_f64(),
        jobs: summary.jobs,
        shared: summary.shared().map(|it| it.name.as_str()),
        collision: summary.collision.as_deref(),
        skipped_seconds: summary.skipped_seconds.as_deref(),
        native: Native { runs: summary.native_runs, failed: summary.native_failures.len() },
        again: settings.again.map(|it| again::json(it.recipe, summary)),
    }
}

/// Does `work`, and says on a terminal what that is.
fn with_spinner<T>(what: &'static str, quiet: bool, work: impl FnOnce() -> T) -> T {
    let spinner = if quiet { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    spinner.set_message(what);
    let result = work();
    spinner.finish_and_clear();
    result
}

fn bar(runs: Option<u64>, quiet: bool) -> ProgressBar {
    let (bar, template) = match runs {
        _ if quiet => return ProgressBar::hidden(),
        Some(runs) => (ProgressBar::new(runs), "{wide_bar} {human_pos} of {human_len} runs passed, {eta} left"),
        None => (ProgressBar::no_length(), "{spinner} {human_pos} runs passed in {elapsed}"),
    };
    bar.with_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()))
}
