//! Records an MPI job through its launcher, or one of its ranks.

use super::args::{Level, RecordArgs};
use super::{create_named, record_into};
use crate::exit::{OWN_FAILURE, with_exit_code};
use crate::mpi::{fresh_name, own_command, reported_once};
use crate::{message, output};
use anyhow::{Context, Result, anyhow, bail};
use relive_dump::describe;
use relive_mpi::{JobError, JobTrace, Launcher, Linked, Member, Output, create_rank_folder, find_program, linked};
use relive_processes::program::{Program, checks_leaks};
use relive_processes::restrictions;
use relive_session::record::Chaos;
use relive_store::Store;
use relive_store::removal::TraceFolder;
use relive_sys::image::sanitizer::LEAK_CHECK_OBSTACLE;
use relive_sys::linux::tight_limit::TightLimit;
use relive_trace::job;
use relive_trace::manifest::{Hang, Manifest};
use rustix::process::{Signal, set_parent_process_death_signal};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Records a job or one of its ranks, and returns the exit status; `None` if the command has nothing to do with MPI
/// jobs.
pub(crate) fn run(options: &RecordArgs) -> Result<Option<u8>> {
    if let Some(member) = Member::from_environment() {
        let member = Member { job: options.job.clone().unwrap_or(member.job), ..member };
        let is_of_job =
            |folder: PathBuf| Manifest::read(&folder).is_ok_and(|it| it.mpi.is_some_and(|it| it.job == member.job));
        if options.level == Level::Syscall {
            bail!("record the rank: the syscall level does not work for MPI; leave out --level and --keep-last");
        }
        let has_rank =
            |folder: &Path| job::ranks_in(folder).into_iter().any(|rank| is_of_job(job::rank_folder(folder, rank)));
        let has_started = || options.output.as_deref().is_none_or(has_rank);
        return reported_once(&member, rank(options, &member), has_started).map(Some);
    }
    if options.job.is_some() {
        bail!(
            "record the job: the launcher gives this process no rank or no number of ranks; with srun add --mpi=pmix or \
             --mpi=pmi2, with prterun add -n, and with mpiexec leave out -pmi-port"
        );
    }
    let program = Program::find_any(&options.program).map_err(with_exit_code)?;
    if let Some(launcher) = Launcher::of(&program)? {
        let create = |name: &OsStr| match &options.output {
            Some(folder) => create_named(folder),
            None => Ok(TraceFolder::created(Store::from_environment()?.create(name)?)),
        };
        return record_with_launcher(launcher, options, create).map(Some);
    }
    if options.order_only && linked(&program.executable, false) == Linked::Shared {
        let member = Member { job: fresh_name(), ..Member::singleton() };
        return rank(options, &member).map(Some);
    }
    Ok(None)
}

/// Records the job that `options.program` launches, for `relive races --live`. Returns its trace; `None` if that program
/// is no MPI launcher.
pub(crate) fn record_for_races(options: &RecordArgs) -> Result<Option<PathBuf>> {
    let Some(launcher) = Launcher::of(&Program::find_any(&options.program).map_err(with_exit_code)?)? else {
        return Ok(None);
    };
    let folder = Store::from_environment()?.create(launcher.program())?;
    let options = RecordArgs { require_inputs: false, ..options.clone() };
    let status = record_with_launcher(launcher, &options, |_| Ok(TraceFolder::created(folder.clone())))?;
    if !job::is_job(&folder) {
        bail!("look for races: the MPI launcher has ended with status {status} before any rank was recorded");
    }
    Ok(Some(folder))
}

fn check(options: &RecordArgs) -> Result<()> {
    let omits_order = options.messages || options.require_inputs || options.learnt.is_some();
    let unsupported = [
        (
            options.learn,
            "--learn",
            "record with --learnt FILE, run `relive races --rank N --learnt FILE`, and record again",
        ),
        (options.chaos.is_on && omits_order, "--chaos with --messages", "leave that out"),
        (options.then.is_some(), "--then", "run `relive races --rank N` afterwards"),
        (options.duration.is_some(), "--duration", "its ranks would stop at inconsistent points"),
        (options.max_size.is_some(), "--max-size", "its ranks would stop at inconsistent points"),
    ];
    match unsupported.into_iter().find(|(is_given, ..)| *is_given) {
        Some((_, flag, advice)) => bail!("record the job: {flag} does not work for an MPI job; {advice}"),
        None => Ok(()),
    }
}

/// Whether the options need a self-contained trace. The default trace is one too, but gives way to an order trace.
pub(crate) fn asks_for_inputs(options: &RecordArgs) -> bool {
    options.messages || options.require_inputs || options.learnt.is_some() || options.cpu.is_some()
}

/// How many bytes of large messages a rank stores. Tests lower that through the environment.
fn budget() -> Result<u64> {
    const VARIABLE: &str = "RELIVE_MPI_BUDGET";
    const BYTES: u64 = 64 << 20;
    let Some(given) = std::env::var_os(VARIABLE) else { return Ok(BYTES) };
    given
        .to_str()
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| anyhow!("record the job: {VARIABLE} is no number of bytes"))
}

/// Why the default trace of a rank cannot have its inputs.
fn obstacle_to_inputs(program: &Program, keeps_verdict: bool) -> Option<String> {
    let restriction = || restrictions::check_patching().err().map(|cause| cause.to_string());
    let leak_check = || (keeps_verdict && checks_leaks(&program.executable)).then(|| LEAK_CHECK_OBSTACLE.to_owned());
    let limit = || TightLimit::current().map(|limit| limit.to_string());
    program
        .obstacle_to_environment(false)
        .map(ToString::to_string)
        .or_else(restriction)
        .or_else(leak_check)
        .or_else(limit)
}

/// The options with which one rank is recorded.
fn options_of_rank(options: &RecordArgs, program: &Program, member: &Member) -> Result<RecordArgs> {
    let order_trace = RecordArgs { order_only: true, require_inputs: false, ..options.clone() };
    let mut chosen = RecordArgs { order_only: false, require_inputs: true, ..options.clone() };
    if !options.messages && !options.require_inputs {
        chosen.rank_trace.budget = Some(budget()?);
    }
    if asks_for_inputs(options) {
        // A hunt with `--cpu` needs the order, to repeat a run's choices.
        chosen.rank_trace.holds_order = options.chaos.is_on;
        return Ok(chosen);
    }
    if options.order_only {
        return Ok(order_trace);
    }
    if let Some(why) = obstacle_to_inputs(program, options.spare_disk || options.chaos.is_on) {
        if member.rank == 0 {
            message::say(format_args!("only the order is recorded, so a replay needs --run-again: {why}"));
        }
        return Ok(RecordArgs { leaves_out_inputs: true, ..order_trace });
    }
    chosen.rank_trace.holds_order = true;
    Ok(chosen)
}

fn rank(options: &RecordArgs, member: &Member) -> Result<u8> {
    check(options)?;
    if options.chaos.is_on && !options.chaos.has_seed() {
        bail!("record the job: its ranks must use the same strategy; add --seed to --chaos");
    }
    let program = find_program(&options.program, &std::env::current_dir()?).map_err(with_exit_code)?;
    if linked(&program.executable, true) == Linked::Static {
        bail!("record {}: MPI is linked statically into it; link it with a shared MPI library", program.path.display());
    }
    let job = match &options.output {
        Some(folder) => folder.clone(),
        None if member.job.is_empty() => {
            bail!("record the job: its ranks cannot agree on a name; name a folder with -o")
        }
        None => Store::from_environment()?.for_job(&options.program[0], &member.job),
    };
    let folder = create_rank_folder(&job, member)?;
    // Only ranks on the MPI launcher's host can see the launcher. With `--job`, the outer relive has already written
    // its description.
    if options.job.is_none()
        && !job.join(job::JOB).exists()
        && let Some(launcher) = Launcher::of_ancestor()
    {
        let written = launcher.described(&options.redact_env).write(&job, &member.rank.to_string());
        written.with_context(|| format!("write trace {}", job.display()))?;
    }
    let of_rank = options_of_rank(options, &program, member)?;
    if options.job.is_none() && member.rank == 0 && !options.quiet {
        message::say(format_args!("recording {} to {}", output::counted(member.size.into(), "rank"), job.display()));
    }
    let recorded = record_into(&of_rank, &program, Some(member), None, || Ok(TraceFolder::created(folder)))?.1;
    recorded.incomplete.iter().for_each(message::say);
    Ok(recorded.outcome.exit_status())
}

/// The command that records one rank into `folder`, up to the program.
fn rank_command(options: &RecordArgs, folder: &Path, chaos: Option<&Chaos>) -> Result<Vec<OsString>> {
    let mut words = own_command("record")?;
    words.extend(["--output".into(), folder.into(), "--job".into(), fresh_name().into()]);
    if let Some(chaos) = chaos {
        words.extend(["--chaos".into(), "--seed".into(), chaos.seed.to_string().into()]);
        words.extend(chaos.plan.choices.iter().flat_map(|folder| ["--choices".into(), folder.into()]));
    }
    Ok([words, shared_options(options)?].concat())
}

/// The options that a job passes on to its ranks, and a script to its jobs, up to the program.
pub(super) fn shared_options(options: &RecordArgs) -> Result<Vec<OsString>> {
    let mut words = Vec::new();
    let mut add =
        |flag: &str, value: Option<&OsStr>| words.extend(std::iter::once(flag.into()).chain(value.map(Into::into)));
    for pattern in &options.redact_env {
        add("--redact-env", Some(OsStr::from_bytes(pattern.text())));
    }
    if let Some(level) = options.cpu {
        add("--cpu", Some(level.name().as_ref()));
    }
    if let Some(learnt) = &options.learnt {
        add("--learnt", Some(std::path::absolute(learnt)?.as_os_str()));
    }
    let flags = [
        (options.messages || options.require_inputs, "--messages"),
        (options.order_only, "--order-only"),
        (options.level == Level::Atomics, "--level=atomics"),
        (options.level == Level::Sync, "--level=sync"),
        (options.quiet, "--quiet"),
        (options.keep_failed, "--spare-disk"),
    ];
    flags.into_iter().filter(|(is_given, _)| *is_given).for_each(|(_, flag)| add(flag, None));
    add("--", None);
    Ok(words)
}

pub(super) fn summary(trace: &JobTrace, seed: Option<u64>) -> String {
    let failure = describe::first_failure(trace).map_or_default(|text| format!("; {text}"));
    let seed = seed.map_or_default(|seed| format!(", seed {seed}"));
    format!("{}{seed}{failure}", output::counted(trace.size().into(), "rank"))
}

/// Records the job into the folder that `create` makes for its program.
pub(crate) fn record_with_launcher(
    launcher: Launcher,
    options: &RecordArgs,
    create: impl FnOnce(&OsStr) -> Result<TraceFolder>,
) -> Result<u8> {
    if options.level == Level::Syscall {
        bail!("record the job: the syscall level does not work for MPI; leave out --level and --keep-last");
    }
    check(options)?;
    let created = create(launcher.program())?;
    let folder = created.path.clone();
    let chaos = options.chaos.parameters();
    let launcher = launcher.with_timeout(chaos.as_ref().and_then(|chaos| chaos.timeout));
    let command = rank_command(options, &folder, chaos.as_ref())?;
    let mut job = launcher.described(&options.redact_env);
    let write =
        |job: &job::Job| job.write(&folder, "launcher").with_context(|| format!("write trace {}", folder.display()));
    write(&job)?;
    if options.chaos.is_for_hunt {
        // The job then ends with a hunt that is killed, as it does at a timeout.
        let _ = set_parent_process_death_signal(Some(Signal::TERM));
    }
    let ran = launcher.run(|program| [&command, program].concat(), Output::Shown);
    let status = ran.as_ref().map_or(OWN_FAILURE, |ran| ran.outcome.exit_status());
    if status != 0 && job::ranks_in(&folder).is_empty() {
        // The MPI launcher or a rank has already printed the reason.
        created.discard();
        return ran.map(|_| status).map_err(|error| anyhow!(error));
    }
    let ran = ran?;
    job.chaos = chaos.map(|chaos| chaos.described_for_job(ran.has_timed_out.then_some(Hang::Timeout)));
    if ran.has_timed_out && !options.quiet {
        message::say("the job reached the timeout, and was ended");
    }
    job.outcome = Some(ran.outcome.stored());
    job.ended_ms = SystemTime::UNIX_EPOCH.elapsed().ok().map(|now| now.as_millis() as u64);
    write(&job)?;
    match JobTrace::open(&folder) {
        Ok(trace) => {
            if !options.quiet {
                let summary = summary(&trace, job.chaos.map(|chaos| chaos.seed));
                message::say(format_args!("recorded to {} ({summary})", folder.display()));
            }
            // MPI launchers differ in how they combine the exit statuses of the ranks.
            Ok(trace.exit_status())
        }
        Err(JobError::MissingRank { rank, .. }) if status == 0 && !launcher.may_use_other_hosts() => {
            bail!("record the job: rank {rank} was not recorded; put `relive record --` right before the program")
        }
        // Ranks on other hosts may have written to local folders.
        Err(error) if status != 0 || matches!(error, JobError::MissingRank { .. }) => {
            message::say(error);
            Ok(status)
        }
        Err(error) => Err(error.into()),
    }
}
