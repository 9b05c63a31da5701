//! `relive races`: replays a recording under the data race detector and prints the report.
//!
//! `relive record --then races`, `relive record --learn` and `relive replay --at-race` also run the detector through
//! this module.

use crate::args::{self, RacesArgs, RacesFormat, RecordArgs, ReplayArgs};
use crate::message::{self, ExitWith};
use crate::mpi::OtherData;
use crate::mpi::replay::JobReplayOptions;
use crate::mpi::{self, Needs};
use crate::record::record_to_folder;
use crate::{embedded, missing, output};
use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use relive_findings::raw::Certainty;
use relive_findings::{Options, Report, Style, Suppressions, Verdict, rule_file, sarif};
use relive_session::debugger::at_race::{RaceBreakpoints, RaceStopError};
use relive_session::host::program::final_obstacle;
use relive_session::host::restrictions::AddressSpaceLimit;
use relive_session::launch::signals::BlockedSignals;
use relive_session::ordered_accesses::{AccessLists, Declared, OrderedAccesses};
use relive_session::races::saved::SavedRaces;
use relive_session::races::{AnalysisExtras, Pass, RaceAnalysis};
use relive_session::replay::divergence::Report as DivergenceReport;
use relive_session::replay::{Allow, Replayer};
use relive_session::store::process_tree;
use relive_trace::manifest::Level;
use std::fs;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// The exit status if races were found, as in `ThreadSanitizer`.
const RACES: u8 = 66;
const DIVERGED: u8 = 125;
/// As in a shell, the exit status for signal S is 128+S.
const SIGNAL_BASE: i32 = 128;

/// The result of an analysis, or the exit status for the signal with which the user interrupted it.
pub(crate) type OrInterrupted<T> = std::result::Result<T, u8>;

impl RacesArgs {
    /// The options of an analysis that another command needs.
    pub(crate) fn allowing(allow: Allow, quiet: bool) -> Self {
        let other_data = OtherData { is_allowed: allow.other_data };
        Self { allow_processor: allow.processor, other_data, ..Self::of_recording(quiet) }
    }

    fn allow(&self) -> Allow {
        Allow { rebuilt: false, processor: self.allow_processor, other_data: self.other_data.is_allowed }
    }
}

/// Looks for races, prints the report on stdout and returns the exit status.
pub(crate) fn run(options: &RacesArgs) -> Result<u8> {
    let needs = Needs::SelfContained(JobReplayOptions { allow: options.allow(), quiet: options.quiet, verbose: false });
    let folder =
        if options.live { record_first(options)? } else { mpi::find(options.trace.as_deref(), options.rank, needs)? };
    let report = match analyse(&folder, options)? {
        Ok((report, _)) => report,
        Err(status) => return Ok(status),
    };
    let text = format_report(&report, options.format, io::stdout().is_terminal())?;
    output::print(|out| out.write_all(text.as_bytes()))?;
    Ok(status(&report))
}

/// Looks for races in the recording that `relive record --then races` just made. The report goes to stderr, because
/// stdout belongs to the program.
pub(crate) fn in_recording(folder: &Path, recorded: &RecordArgs) -> Result<u8> {
    let options = RacesArgs { learnt: recorded.learnt.clone(), ..RacesArgs::of_recording(recorded.quiet) };
    let report = match analyse(folder, &options)? {
        Ok((report, _)) => report,
        Err(status) => return Ok(status),
    };
    let text = format_report(&report, options.format, io::stderr().is_terminal())?;
    // Ignore write errors, as for all messages on stderr.
    let _ = io::stderr().write_all(text.as_bytes());
    Ok(status(&report))
}

/// What the race detector found in one round of `--learn`.
#[derive(Debug)]
pub(crate) struct RoundFindings {
    /// The accesses that the recording should have ordered but did not.
    pub(crate) accesses: OrderedAccesses,
    /// True if threads synchronise through these accesses; otherwise they may be mere races.
    pub(crate) ordering: bool,
    /// True if the recording already replays.
    pub(crate) replays: bool,
}

/// Runs the race detector on the recording in `folder` to find further accesses that should be ordered.
pub(crate) fn learn(folder: &Path) -> Result<RoundFindings> {
    let options = RacesArgs::of_recording(true);
    let allow = Allow::default();
    let replayer = Replayer::open(folder, &embedded::runtime()?, allow)?;
    let ordered = OrderedAccesses::from_manifest(&replayer.recording().manifest.accesses);
    let extras = AnalysisExtras { segments: false, accesses: true, ordering_first: true };
    let analysis = run_detector(replayer, &report_options(&options)?, &options, extras)?;
    match analysis.interrupted {
        Some(signal) => {
            let message = "interrupted by a signal while looking for accesses to order".to_owned();
            Err(ExitWith { code: ended_by(signal), message }.into())
        }
        None => Ok(RoundFindings {
            accesses: analysis.accesses.without(&ordered),
            ordering: analysis.ordering,
            replays: analysis.replays,
        }),
    }
}

/// Names the data race that has most likely caused the divergence `diverged`, if that takes little time.
pub(crate) fn first_race(replayer: &Replayer, diverged: &DivergenceReport, options: &ReplayArgs) -> Option<String> {
    /// The detector slows a program down several times, and a stuck replay waits for a multiple of that.
    const RECORDING_MS_MAX: u64 = 1000;
    const CAUSE_SEARCH_TIME: Duration = Duration::from_secs(5);
    let manifest = &replayer.recording().manifest;
    if manifest.ended_ms?.saturating_sub(manifest.started_ms) > RECORDING_MS_MAX || diverged.stuck_spin.is_some() {
        return None;
    }
    let allow = Allow { rebuilt: false, ..options.allow() };
    let searching = Replayer::open(replayer.folder(), &embedded::runtime().ok()?, allow).ok()?;
    let searching = searching.until(Instant::now() + CAUSE_SEARCH_TIME);
    let bar = bar(replayer.recording().events(), options.quiet).with_message("looking for a data race ");
    let analysis = run_passes(searching, &Options::default(), AnalysisExtras::default(), &bar, |_| {}).ok()?;
    // A later race, or one that may be an atomic access, can be an effect of the divergence or no race at all.
    let report = Report::new(&analysis.found, &Options::default());
    report.races.first().filter(|race| race.certainty == Certainty::Certain).map(relive_findings::text::headline)
}

/// The races of the trace in `folder`: those that the last analysis has saved, or else those of a new one. Returns `None`
/// with a message if the detector cannot run.
pub(crate) fn saved_or_found(folder: &Path, allow: Allow, quiet: bool) -> Result<Option<SavedRaces>> {
    if let Some(saved) = SavedRaces::read(folder).filter(SavedRaces::has_positions) {
        return Ok(Some(saved));
    }
    if !quiet {
        message::say("looking for data races to mark; --no-races leaves that out");
    }
    match analyse(folder, &RacesArgs::allowing(allow, true)) {
        Ok(Ok((_, saved))) => Ok(Some(saved)),
        Ok(Err(code)) => Err(ExitWith { code, message: String::new() }.into()),
        Err(error) => {
            message::say(format_args!("no data races are marked: {error:#}"));
            Ok(None)
        }
    }
}

fn record_first(options: &RacesArgs) -> Result<PathBuf> {
    let level = options.level.unwrap_or(args::Level::Auto);
    if level == args::Level::Library {
        bail!("look for races: --level library records too little for that; use another level");
    }
    let recording = RecordArgs { level, ..RecordArgs::for_live_races(options.program.clone(), options.quiet) };
    Ok(record_to_folder(&recording)?.0)
}

fn analyse(folder: &Path, options: &RacesArgs) -> Result<OrInterrupted<(Report, SavedRaces)>> {
    let report = report_options(options)?;
    let replayer = Replayer::open(folder, &embedded::runtime()?, options.allow())?;
    let manifest = &replayer.recording().manifest;
    if !manifest.environment_recorded {
        let why = final_obstacle(manifest.program.path.as_path()).unwrap_or(
            "the program's inputs were not recorded, so its addresses may differ between replays; record it without \
             --order-only",
        );
        bail!("look for races in {}: {why}", folder.display());
    }
    if !options.quiet {
        missing::report_outdated(&replayer, false);
    }
    missing::report(&process_tree::cut_off(replayer.recording(), folder), 0);
    let (level, program) = (manifest.level, manifest.program.path.as_path().to_owned());
    let ordered = (level == Level::Atomics).then(|| OrderedAccesses::from_manifest(&manifest.accesses));
    let extras = AnalysisExtras { segments: options.segments, accesses: ordered.is_some(), ordering_first: false };
    let analysis = run_detector(replayer, &report, options, extras)?;
    if let Some(signal) = analysis.interrupted {
        return Ok(Err(ended_by(signal)));
    }
    if let Some(ordered) = ordered {
        save_ordered_accesses(&ordered, &analysis, options)?;
    }
    let report = Report::new(&analysis.found, &report);
    if level == Level::Sync && report.counts().certain > 0 && !options.quiet {
        suggest_level(&program)?;
    }
    let is_whole = analysis.found.complete && analysis.found.diverged.is_none();
    if !is_whole && let Some(limit) = AddressSpaceLimit::current() {
        message::say(format_args!("the analysis may have run out of memory: {limit}"));
    }
    let known = SavedRaces::new(&analysis, &report);
    // If the races cannot be saved, `--at-race` runs the analysis again.
    let _ = known.save(folder);
    Ok(Ok((report, known)))
}

/// Suggests another level if `program` has plain accesses to atomic or volatile variables, which the sync level does
/// not order. At every level, data that a volatile flag publishes races unless the flag is annotated.
fn suggest_level(program: &Path) -> Result<()> {
    let count = Declared::of(&embedded::runtime()?).count_in(program);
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
fn save_ordered_accesses(ordered: &OrderedAccesses, analysis: &RaceAnalysis, options: &RacesArgs) -> Result<()> {
    let runtime = embedded::runtime()?;
    let lists = AccessLists::of(&runtime, options.learnt.as_deref());
    let fail = "save the learned accesses";
    let new = lists.save(&analysis.accesses).context(fail)?;
    if new > 0 {
        // This recording may have ordered accesses that were learned in an older build. Add them to this build's list
        // too.
        let declared = Declared::of(&runtime).in_files_of(&analysis.accesses);
        lists.save(&ordered.in_files_of(&analysis.accesses).without(&declared)).context(fail)?;
        if !options.quiet {
            message::say(format_args!("{new} more accesses are ordered in later recordings with --level atomics"));
        }
    }
    Ok(())
}

fn ended_by(signal: i32) -> u8 {
    (SIGNAL_BASE + signal) as u8
}

/// Computes the breakpoints for one race of the recording. `name` is the race's number in the most recent report, or
/// its fingerprint.
pub(crate) fn race_breakpoints(
    folder: &Path,
    name: &str,
    options: &RacesArgs,
) -> Result<OrInterrupted<RaceBreakpoints>> {
    let known = match SavedRaces::read(folder) {
        Some(known) => known,
        None => match analyse(folder, options)? {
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
    if !options.quiet {
        message::say(format_args!("going to race {}: replaying once more to locate its accesses", race.number));
    }
    let allow = Allow { rebuilt: false, ..options.allow() };
    match Replayer::open(folder, &embedded::runtime()?, allow)?.race_breakpoints(&known, race) {
        Err(RaceStopError::Interrupted(signal)) => Ok(Err(ended_by(signal))),
        met => Ok(Ok(met?)),
    }
}

/// Runs all passes of the race detector, with a progress bar on a terminal.
fn run_detector(
    replayer: Replayer,
    report: &Options,
    options: &RacesArgs,
    extras: AnalysisExtras,
) -> Result<RaceAnalysis> {
    let bar = bar(replayer.recording().events(), options.quiet);
    run_passes(replayer, report, extras, &bar, |pass| announce_pass(pass, options))
}

fn run_passes(
    replayer: Replayer,
    report: &Options,
    extras: AnalysisExtras,
    bar: &ProgressBar,
    announce: impl Fn(Pass),
) -> Result<RaceAnalysis> {
    const POLL_INTERVAL: Duration = Duration::from_millis(100);
    let progress = replayer.progress();
    let (searching, over) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let shown = bar.clone();
        // Block signals in the progress thread. They must reach the thread that waits for the replay; here they would
        // kill relive without cleaning up its files.
        let held = BlockedSignals::new()?;
        scope.spawn(move || {
            // The sender is dropped when the analysis ends.
            while over.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(events) = progress.events() {
                    shown.set_position(events);
                }
            }
            shown.finish_and_clear();
        });
        drop(held);
        let analysis = replayer.races(report, extras, &mut |pass| {
            bar.reset();
            bar.suspend(|| announce(pass));
        });
        drop(searching);
        Ok(analysis?)
    })
}

fn bar(events: u64, quiet: bool) -> ProgressBar {
    let bar = if quiet { ProgressBar::hidden() } else { ProgressBar::new(events) };
    let style = ProgressStyle::with_template("{msg}{wide_bar} {human_pos} of {human_len} events, {eta} left");
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

fn status(report: &Report) -> u8 {
    match report.verdict() {
        Verdict::Clean => 0,
        Verdict::Races => RACES,
        Verdict::Unfinished => DIVERGED,
    }
}

fn report_options(options: &RacesArgs) -> Result<Options> {
    let mut all = Options::default();
    let read = |file: &Path, what| {
        fs::read(file).map(|bytes| rule_file::decode(&bytes)).with_context(|| format!("read {what} {}", file.display()))
    };
    for file in &options.suppressions {
        let text = read(file, "suppressions")?;
        all.suppressions.extend(Suppressions::parse(&text, &file.display().to_string())?);
    }
    for file in &options.annotations {
        all.annotations.add(&read(file, "annotations")?, &file.display().to_string())?;
    }
    Ok(all)
}

fn announce_pass(pass: Pass, options: &RacesArgs) {
    let is_retry = matches!(pass, Pass::Misspeculated | Pass::EachRead | Pass::AtomicEdges | Pass::StrictOrder);
    if options.quiet || is_retry && !options.verbose {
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

fn format_report(report: &Report, format: RacesFormat, colour: bool) -> Result<String> {
    let mut text = String::new();
    match format {
        RacesFormat::Text => report.text(&mut text, Style { colour, ..Style::default() })?,
        RacesFormat::Json => text = report.json(),
        RacesFormat::Sarif => text = report.sarif(sarif::source_root(report.source_files()).as_deref()),
    }
    if !text.ends_with('\n') {
        text.push('\n');
    }
    Ok(text)
}
