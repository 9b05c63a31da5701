//! Runs the data race detector on a trace, with a progress bar, and formats its report.
//!
//! `relive races`, `record --then races`, `record --learn`, `replay --at-race`, `view` and the report of a divergence
//! all use it.

use crate::exit::{self, ExitWith, OWN_FAILURE};
use crate::progress::ReplayBar;
use crate::{embedded, message, missing};
use anyhow::{Context, Result, bail};
use indicatif::ProgressBar;
use relive_analyses::races::fidelity::Fidelity;
use relive_analyses::races::saved::SavedRaces;
use relive_analyses::races::stops::{self, RaceStopError};
use relive_analyses::races::{self, AnalysisExtras, Pass, RaceAnalysis, scope};
use relive_binaries::ordered_accesses::{AccessLists, Declared, OrderedAccesses};
use relive_checkpoints::race_stops::RaceStops;
use relive_debuginfo::printable::printable_json;
use relive_dump::describe;
use relive_processes::program::final_obstacle;
use relive_processes::restrictions::AddressSpaceLimit;
use relive_race_reports::raw::RawUnobserved;
use relive_race_reports::{Options, Report, Style, Suppressions, Verdict, rule_file, sarif};
use relive_session::replay::divergence::Report as DivergenceReport;
use relive_session::replay::{Allow, OUT_OF_TIME, Replayer};
use relive_store::source_facts;
use relive_trace::manifest::Level;
use relive_trace::recording::Recording;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The exit status if races were found, as in `ThreadSanitizer`.
const RACES: u8 = 66;

/// The result of an analysis, or the exit status for the signal with which the user interrupted it.
pub(crate) type OrInterrupted<T> = std::result::Result<T, u8>;

/// How to run the race detector.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Settings<'a> {
    pub(crate) allow: Allow,
    pub(crate) suppressions: &'a [PathBuf],
    pub(crate) annotations: &'a [PathBuf],
    /// Where to save the accesses that later recordings should order; `None` for the user's cache.
    pub(crate) learnt: Option<&'a Path>,
    /// The time after which the analysis reports what it has.
    pub(crate) time: Option<Duration>,
    pub(crate) quiet: bool,
    pub(crate) verbose: bool,
    /// The analysis precedes what the user has asked for, and so shows only its progress.
    pub(crate) check_before: bool,
    pub(crate) for_hunt: Option<ForHunt>,
}

/// What a hunt wants analysed. Runners and compilers are left out of both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ForHunt {
    /// The data races
    Races,
    /// The accesses that would race if locks ordered nothing
    Candidates,
}

impl Settings<'_> {
    /// The settings of an analysis that another command needs. It always runs the recorded build.
    pub(crate) fn allowing(allow: Allow, quiet: bool) -> Self {
        Self { allow: Allow { rebuilt: false, ..allow }, quiet, ..Self::default() }
    }
}

/// The value of `--format`: how races are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum RacesFormat {
    /// Readable text
    Text,
    /// One JSON object; its schema is docs/races.schema.json
    Json,
    /// SARIF 2.1.0, for code review tools
    Sarif,
}

/// Names the data race that has most likely caused the divergence `diverged`, if that takes less than a minute.
pub(crate) fn first_race(replayer: &Replayer, diverged: &DivergenceReport, settings: &Settings<'_>) -> Option<String> {
    let (replayer, options, progress) = limited(replayer.folder(), settings, BEHIND_DIVERGENCE)?;
    races::cause_of_divergence(replayer, &options, diverged.stuck_spin, &mut |_| progress.bar.reset()).ok()?
}

/// The limit on the search for the race behind a divergence. After it the report names only the command that searches on.
const BEHIND_DIVERGENCE: Duration = Duration::from_secs(45);

/// The races that the detector finds in the trace in `folder` within a few seconds.
pub(crate) fn quick_report(folder: &Path, settings: &Settings<'_>) -> Option<Report> {
    let (replayer, options, progress) = limited(folder, settings, Duration::from_secs(5))?;
    let analysis = run_passes(replayer, &options, AnalysisExtras::default(), &progress.bar, |_| {}).ok()?;
    Some(Report::new(&analysis.found, &options))
}

/// Prepares an analysis that ends after `time`, unless the recording is too long for that.
fn limited(folder: &Path, settings: &Settings<'_>, time: Duration) -> Option<(Replayer, Options, ReplayBar)> {
    /// The detector slows a program down at least so many times.
    const SLOWDOWN: u32 = 5;
    let replayer = Replayer::open(folder, &embedded::runtime().ok()?, settings.allow).ok()?;
    let manifest = &replayer.recording().manifest;
    if Duration::from_millis(manifest.ended_ms?.saturating_sub(manifest.started_ms)) > time / SLOWDOWN {
        return None;
    }
    let replayer = replayer.until(Instant::now() + time);
    let progress = ReplayBar::of(&replayer, "looking for a data race ", settings.quiet).ok()?;
    let options = with_sources(Options::default(), &replayer);
    Some((replayer, options, progress))
}

/// The races of the trace in `folder`: those that the last analysis has saved, or else those of a new one. Returns `None`
/// with a message if the detector cannot run.
pub(crate) fn saved_or_found(folder: &Path, allow: Allow, quiet: bool) -> Result<Option<SavedRaces>> {
    if let Some(saved) = SavedRaces::read(folder) {
        return Ok(Some(saved));
    }
    if !quiet {
        message::say("looking for data races to mark; --no-races leaves that out");
    }
    match analyse(folder, &Settings::allowing(allow, true)) {
        Ok(Ok((_, saved))) => Ok(Some(saved)),
        Ok(Err(code)) => Err(ExitWith { code, message: String::new() }.into()),
        Err(error) => {
            message::say(format_args!("no data races are marked: {error:#}"));
            Ok(None)
        }
    }
}

/// Runs the detector on the trace in `folder`, and saves the races there.
pub(crate) fn analyse(folder: &Path, settings: &Settings<'_>) -> Result<OrInterrupted<(Report, SavedRaces)>> {
    let (report, saved) = analyse_until_stopped(folder, settings)?;
    Ok(saved.map(|saved| (report, saved)))
}

/// Like [`analyse`], but an interrupted analysis has a report too.
pub(crate) fn analyse_until_stopped(
    folder: &Path,
    settings: &Settings<'_>,
) -> Result<(Report, OrInterrupted<SavedRaces>)> {
    let options = report_options(settings)?;
    let is_silent = settings.quiet || settings.check_before;
    let replayer = crate::open::replayer_within(folder, settings.allow, settings.time)?;
    let replayer = match settings.for_hunt {
        None => replayer,
        Some(ForHunt::Races) => scope::without_tools(replayer),
        Some(ForHunt::Candidates) => scope::without_lock_order(scope::without_tools(replayer)),
    };
    let manifest = &replayer.recording().manifest;
    if !manifest.environment_recorded {
        let why = final_obstacle(manifest.program.path.as_path()).unwrap_or(
            "the program's inputs were not recorded, so its addresses may differ between replays; record it without \
             --order-only",
        );
        bail!("look for races in {}: {why}", folder.display());
    }
    if !is_silent {
        missing::report_outdated(&replayer, false);
        if let Some(language) = scope::interpreted_language(&replayer) {
            message::say(format_args!(
                "the detector sees only native accesses, and cannot name the variables or lines of {language}; for a bug \
                 in those, use `relive hunt --why`"
            ));
        }
    }
    let after_end = after_early_end(replayer.recording());
    let (level, program) = (manifest.level, manifest.program.path.as_path().to_owned());
    let ordered = (level == Level::Atomics).then(|| OrderedAccesses::from_manifest(&manifest.accesses));
    let extras = AnalysisExtras { accesses: ordered.is_some(), ordering_first: false };
    let options = with_sources(options, &replayer);
    let mut analysis = run_detector(replayer, &options, settings, extras)?;
    analysis.found.unobserved.extend(after_end);
    if let Some(signal) = analysis.interrupted.filter(|&signal| signal != OUT_OF_TIME) {
        return Ok((Report::new(&analysis.found, &options), Err(exit::of_signal(signal))));
    }
    if let Some(ordered) = ordered
        && !settings.check_before
    {
        save_ordered_accesses(&ordered, &analysis, settings)?;
    }
    let report = Report::new(&analysis.found, &options);
    if let Err(cause) = source_facts::save(folder, &options.sources) {
        log::debug!("the next analysis needs the source again: {cause}");
    }
    if level == Level::Sync && report.counts().certain > 0 && !is_silent {
        suggest_level(&program)?;
    }
    let is_whole = analysis.found.complete && analysis.found.diverged.is_none();
    if !is_whole && let Some(limit) = AddressSpaceLimit::current() {
        message::say(format_args!("the analysis may have run out of memory: {limit}"));
    }
    let mut known = SavedRaces::new(&analysis, &report);
    known.fidelity = if settings.for_hunt.is_none() && settings.annotations.is_empty() && analysis.interrupted.is_none()
    {
        Some(Fidelity::of(&analysis, &report, level))
    } else {
        SavedRaces::read(folder).and_then(|earlier| earlier.fidelity)
    };
    // If the races cannot be saved, `--at-race` runs the analysis again.
    if settings.for_hunt != Some(ForHunt::Candidates) && (analysis.interrupted.is_none() || known.count() > 0) {
        let _ = known.save(folder);
    }
    Ok((report, Ok(known)))
}

/// The part of the run that a recording lacks if it has stopped early, as at a limit.
fn after_early_end(recording: &Recording) -> Option<RawUnobserved> {
    recording.ends_early().then(|| {
        let what =
            format!("the rest of the run, since the recording ends early: {}", describe::why_it_ends(recording, None));
        RawUnobserved { what, count: 1 }
    })
}

/// Suggests another level if `program` has plain accesses to atomic or volatile variables, which the sync level does
/// not order. At every level, data that a volatile flag publishes races unless the flag is annotated.
fn suggest_level(program: &Path) -> Result<()> {
    let count = Declared::of(&embedded::runtime()?).in_file(program).map_or(0, |found| found.certain);
    if count > 0 {
        message::say(format_args!(
            "debug information shows plain accesses to atomic or volatile variables ({count}), which this recording \
             does not order; if threads synchronise through them, the replay may differ from the recorded run: record \
             with --level serial (an MPI job with --level atomics), and declare volatile flags with --annotations"
        ));
    }
    Ok(())
}

/// Saves the accesses found in a recording at the atomics level, so that later recordings of the program order them.
fn save_ordered_accesses(ordered: &OrderedAccesses, analysis: &RaceAnalysis, settings: &Settings<'_>) -> Result<()> {
    let runtime = embedded::runtime()?;
    let lists = AccessLists::of(&runtime, settings.learnt);
    let fail = "save the learned accesses";
    let new = lists.save(&analysis.accesses).context(fail)?;
    if new > 0 {
        // This recording may have ordered accesses that were learned in an older build. Add them to this build's list
        // too.
        let declared = Declared::of(&runtime).in_files_of(&analysis.accesses);
        lists.save(&ordered.in_files_of(&analysis.accesses).without(&declared)).context(fail)?;
        if !settings.quiet {
            message::say(format_args!("{new} more accesses are ordered in later recordings with --level atomics"));
        }
    }
    Ok(())
}

/// Computes the breakpoints for one race of the recording. `name` is the race's number in the most recent report, or
/// its fingerprint.
pub(crate) fn race_breakpoints(folder: &Path, name: &str, settings: &Settings<'_>) -> Result<OrInterrupted<RaceStops>> {
    let known = match SavedRaces::read(folder) {
        Some(known) => known,
        None => match analyse(folder, settings)? {
            Ok((_, known)) => known,
            Err(status) => return Ok(Err(status)),
        },
    };
    let Some(race) = known.find(name) else {
        match known.count() {
            0 => bail!("{}: no race was found in it", folder.display()),
            count => bail!("{}: there is no race {name} among the {count} that `relive races` lists", folder.display()),
        }
    };
    if !settings.quiet {
        message::say(format_args!("going to race {}: replaying once more to locate its accesses", race.number));
    }
    match stops::locate(Replayer::open(folder, &embedded::runtime()?, settings.allow)?, &known, race) {
        Err(RaceStopError::Interrupted(signal)) => Ok(Err(exit::of_signal(signal))),
        met => Ok(Ok(met?)),
    }
}

/// Runs all passes of the race detector, with a progress bar on a terminal.
pub(crate) fn run_detector(
    replayer: Replayer,
    report: &Options,
    settings: &Settings<'_>,
    extras: AnalysisExtras,
) -> Result<RaceAnalysis> {
    let what = if settings.check_before { "checking once for data races (--no-races skips that) " } else { "" };
    let progress = ReplayBar::of(&replayer, what, settings.quiet)?;
    run_passes(replayer, report, extras, &progress.bar, |pass| announce_pass(pass, settings))
}

fn run_passes(
    replayer: Replayer,
    report: &Options,
    extras: AnalysisExtras,
    bar: &ProgressBar,
    announce: impl Fn(Pass),
) -> Result<RaceAnalysis> {
    Ok(races::analyse(replayer, report, extras, &mut |pass| {
        bar.reset();
        log::debug!("race detector pass: {pass:?}");
        bar.suspend(|| announce(pass));
    })?)
}

/// The exit status for `report`.
pub(crate) fn status(report: &Report) -> u8 {
    match report.verdict() {
        Verdict::Clean => 0,
        Verdict::Races => RACES,
        Verdict::Unfinished | Verdict::Undecided => OWN_FAILURE,
    }
}

pub(crate) fn with_sources(options: Options, replayer: &Replayer) -> Options {
    let uses_atomics = replayer.recording().manifest.level == Level::Serial;
    Options { uses_atomics, sources: source_facts::open(replayer.folder(), replayer.recording()), ..options }
}

pub(crate) fn report_options(settings: &Settings<'_>) -> Result<Options> {
    let mut all = Options::default();
    let read = |file: &Path, what| {
        fs::read(file).map(|bytes| rule_file::decode(&bytes)).with_context(|| format!("read {what} {}", file.display()))
    };
    for file in settings.suppressions {
        let text = read(file, "suppressions")?;
        all.suppressions.extend(Suppressions::parse(&text, &file.display().to_string())?);
    }
    for file in settings.annotations {
        all.annotations.add(&read(file, "annotations")?, &file.display().to_string())?;
    }
    Ok(all)
}

fn announce_pass(pass: Pass, settings: &Settings<'_>) {
    let is_retry = matches!(pass, Pass::Misspeculated | Pass::EachRead | Pass::AtomicEdges | Pass::StrictOrder);
    if settings.quiet || settings.check_before || is_retry && !settings.verbose {
        return;
    }
    match pass {
        Pass::Plain => message::say("looking for races: replaying without the detector to check for a divergence"),
        Pass::Detection => message::say("looking for races: first replay, to find the racing bytes"),
        Pass::Misspeculated => message::say("looking for races: first replay again, with accesses that it had skipped"),
        Pass::EachRead => {
            message::say("looking for races: first replay again, with every read of frequently read memory");
        }
        Pass::AtomicEdges => {
            message::say("looking for races: first replay again, with synchronisation through atomics");
        }
        Pass::Identification { bytes: 0 } => {
            message::say("looking for races: second replay, to find how threads synchronise");
        }
        Pass::Identification { bytes } => {
            message::say(format_args!("looking for races: second replay, to find accesses to {bytes} racing bytes"));
        }
        Pass::StrictOrder => message::say("looking for races: the replay diverged; retrying in strict timestamp order"),
    }
}

pub(crate) fn format_report(report: &Report, format: RacesFormat, colour: bool) -> Result<String> {
    let mut text = String::new();
    match format {
        RacesFormat::Text => report.text(&mut text, Style { colour, ..Style::default() })?,
        RacesFormat::Json => text = printable_json(&report.json()),
        RacesFormat::Sarif => {
            text = printable_json(&report.sarif(sarif::source_root(report.source_files()).as_deref()));
        }
    }
    if !text.ends_with('\n') {
        text.push('\n');
    }
    Ok(text)
}
