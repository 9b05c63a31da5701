//! Records one program, MPI job or rank and says what the trace holds, for `relive record` and `relive races --live`.

pub(crate) mod args;
mod chaos;
mod flight;
pub(crate) mod job;
mod learn;
pub(crate) mod script;

use crate::exit::{ExitWith, NOT_EXECUTABLE, with_exit_code};
use crate::{embedded, message, missing, mpi, output};
use anyhow::{Context, Result, anyhow, bail};
use args::RecordArgs;
use relive_binaries::ordered_accesses::declared::Incomplete;
use relive_binaries::ordered_accesses::{AccessLists, OrderedAccesses};
use relive_control_block::limits::{Limit, Limits};
use relive_mpi::Member;
use relive_processes::private_folder;
use relive_processes::procfs::remove_stale_folders;
use relive_processes::program::{Program, final_obstacle};
use relive_session::record::{Memory, RecordError, RecordOptions, Recorded, folder_bytes, record, record_rank};
use relive_store::removal::{TraceFolder, clear_trace};
use relive_store::{HUNT_PREFIX, Store};
use relive_trace::manifest::SyscallLevel;
use relive_trace::manifest::{Hang, Level};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

const SAVE_CONTEXT: &str = "save the learned accesses";

/// Records the program into a new trace folder. Returns the folder and the program's exit status.
pub(crate) fn record_to_folder(options: &RecordArgs) -> Result<(PathBuf, u8)> {
    let create = || match &options.output {
        Some(folder) => create_named(folder),
        None => Ok(TraceFolder::created(Store::from_environment()?.create(&options.program[0])?)),
    };
    let earlier_jobs = options.output.as_deref().map_or_default(script::earlier_jobs);
    let (folder, recorded) = record_and_report(options, None, create)?;
    if !options.quiet {
        script::report_jobs(&folder, &earlier_jobs);
    }
    Ok((folder, recorded.outcome.exit_status()))
}

/// Records one run of a hunt into the new folder `trace`. That lies in the hunt's own folder, and so needs no lock.
pub(crate) fn record_run(options: &RecordArgs, trace: &Path, memory: &Memory) -> Result<Recorded> {
    let create = || {
        let created = private_folder::create(trace).and_then(|()| fs::canonicalize(trace));
        created.map(TraceFolder::created).with_context(|| format!("create trace folder {}", trace.display()))
    };
    Ok(record_and_report(options, Some(memory), create)?.1)
}

fn record_and_report(
    options: &RecordArgs,
    memory: Option<&Memory>,
    create: impl FnOnce() -> Result<TraceFolder>,
) -> Result<(PathBuf, Recorded)> {
    let find = if syscall_level_of(options) == SyscallLevel::Never { Program::find } else { Program::find_any };
    let program = find(&options.program).map_err(with_exit_code)?;
    let member = if options.level == args::Level::Syscall { None } else { mpi::singleton(&program) };
    let (folder, recorded) = record_into(options, &program, member.as_ref(), memory, create)?;
    if !options.order_only && !options.quiet && recorded.may_lack_stack(&folder) {
        message::say(
            "no handler saw the fatal SIGSEGV, so a stack may have been full or invalid; recorded system calls need \
             room there, so if the program does not crash natively, record it with --level syscall",
        );
    }
    report(&recorded, &folder, options);
    if options.keep_last.is_some() && !options.quiet {
        missing::report_dropped(&folder, "was not kept");
    }
    Ok((folder, recorded))
}

/// Records `program`, as the MPI rank `member` if there is one, into the folder that `create` makes. `memory` is
/// that of a launcher which records many runs.
pub(crate) fn record_into(
    options: &RecordArgs,
    program: &Program,
    member: Option<&Member>,
    memory: Option<&Memory>,
    create: impl FnOnce() -> Result<TraceFolder>,
) -> Result<(PathBuf, Recorded)> {
    let level = level_of(options, member.is_some())?;
    let chaos = options.chaos.parameters();
    let environment = records_environment(options, program, level)?;
    // Without the inputs only the order of synchronisation can be recorded.
    let level = if environment { level } else { Level::Sync };
    let syscall_level = if environment && member.is_none() { syscall_level_of(options) } else { SyscallLevel::Never };
    let runtime = embedded::runtime()?;
    let lists = AccessLists::of(&runtime, options.learnt.as_deref());
    let mut ordered_accesses = match level {
        Level::Sync | Level::Serial => OrderedAccesses::default(),
        Level::Atomics => load_ordered_accesses(&lists, program, options)?,
    };
    let created = create()?;
    let folder = created.path.clone();
    let has_jobs = syscall_level == SyscallLevel::UntranslatedFirst && !options.keep_failed && chaos.is_none();
    let job_command = if has_jobs { script::job_command(options, &folder)? } else { Vec::new() };
    let once = |ordered_accesses: &OrderedAccesses| {
        let empty = Memory::default();
        let options_of_session = RecordOptions {
            program,
            runtime: &runtime,
            folder: &folder,
            version: env!("CARGO_PKG_VERSION"),
            environment,
            is_order_only: options.order_only && !options.leaves_out_inputs,
            level,
            job_command: &job_command,
            syscall_level,
            cpu: options.cpu,
            chaos: chaos.as_ref(),
            accesses: ordered_accesses,
            quiet: options.quiet,
            redacted: &options.redact_env,
            limits: limits_of(options),
            flight: flight::options(options, member),
            wait: options.wait,
            memory: memory.unwrap_or(&empty),
            is_for_hunt: options.chaos.is_for_hunt,
            keeps_only_failure: options.keep_failed,
        };
        let reached = &mut |limit| report_limit(limit, options);
        let recorded = match member {
            Some(member) => record_rank(&options_of_session, member, options.rank_trace, reached),
            None => record(&options_of_session, reached),
        };
        recorded.map_err(|error| start_failure(error, &created))
    };
    let mut recorded = once(&ordered_accesses)?;
    if options.learn {
        learn::until_ordered(&mut ordered_accesses, &folder, recorded.ordered, options.quiet, |ordered_accesses| {
            lists.save(ordered_accesses).context(SAVE_CONTEXT)?;
            clear_trace(&folder).with_context(|| format!("empty trace folder {}", folder.display()))?;
            recorded = once(ordered_accesses)?;
            Ok(recorded.ordered)
        })?;
    }
    Ok((folder, recorded))
}

fn limits_of(options: &RecordArgs) -> Limits {
    let spares_disk = options.keep_failed || options.spare_disk;
    Limits { duration: options.duration, bytes: options.max_size, spares_disk }
}

/// The level that the options ask for. `--chaos` schedules the threads of a program, and the messages of a rank.
fn level_of(options: &RecordArgs, is_rank: bool) -> Result<Level> {
    let learns = options.learn || options.learnt.is_some();
    Ok(match options.level {
        args::Level::Serial | args::Level::Syscall | args::Level::Preloaded if learns => {
            bail!("record: --learn and --learnt are for --parallel; leave them out")
        }
        args::Level::Serial | args::Level::Syscall | args::Level::Preloaded => Level::Serial,
        _ if options.chaos.is_on && !is_rank => bail!("record: --chaos needs the serial level; leave out --level"),
        args::Level::Atomics => Level::Atomics,
        _ if learns => Level::Atomics,
        _ => Level::Sync,
    })
}

fn syscall_level_of(options: &RecordArgs) -> SyscallLevel {
    match options.level {
        _ if options.order_only => SyscallLevel::Never,
        args::Level::Preloaded => SyscallLevel::IfNeeded,
        args::Level::Serial => SyscallLevel::UntranslatedFirst,
        args::Level::Syscall => SyscallLevel::Always,
        _ => SyscallLevel::Never,
    }
}

/// Whether to record the program's inputs: yes, unless `--order-only` is given or they cannot be recorded. Fails if
/// they cannot be recorded and another option needs them.
fn records_environment(options: &RecordArgs, program: &Program, level: Level) -> Result<bool> {
    if options.order_only {
        return Ok(false);
    }
    let Some(why) = program.obstacle_to_environment(syscall_level_of(options) != SyscallLevel::Never) else {
        return Ok(true);
    };
    let path = program.path.display();
    let needs_inputs = level == Level::Atomics || options.level == args::Level::Syscall || options.chaos.is_on;
    let is_implied = options.messages || options.then.is_some() || options.cpu.is_some() || needs_inputs;
    if options.require_inputs || is_implied || program.lacks_glibc().is_some() {
        bail!("record {path}: {}", final_obstacle(&program.executable).unwrap_or(why));
    }
    // Warn even with `--quiet`, because this recording replays only with side effects.
    message::say(format_args!(
        "the inputs of {path} are not recorded: {why}; only `relive replay --run-again` replays it, on real files"
    ));
    Ok(false)
}

/// Loads the accesses learned earlier for the program and for any library that it may load.
fn load_ordered_accesses(lists: &AccessLists, program: &Program, options: &RecordArgs) -> Result<OrderedAccesses> {
    if let (AccessLists::File(list), false) = (lists, options.learn || options.quiet)
        && !list.exists()
    {
        message::say(format_args!("{} does not exist, so no learned accesses are ordered", list.display()));
    }
    let load_ordered_accesses =
        lists.load(&program.executable, &program.loader).context("read the learned accesses")?;
    if load_ordered_accesses.from_other_builds > 0 {
        // If none was found, they belong to an unrelated program of the same name.
        if load_ordered_accesses.matched > 0 && !options.quiet {
            message::say(format_args!(
                "{} of {} accesses learned in other builds are ordered in this one",
                load_ordered_accesses.matched, load_ordered_accesses.from_other_builds
            ));
        }
        // Only `--learn` and `relive races` write to the user's `--learnt` file. If the cache cannot be written, the
        // accesses are looked up again next time.
        if let AccessLists::Cache(_) = lists {
            let _ = lists.save(&load_ordered_accesses.accesses);
        }
    }
    Ok(load_ordered_accesses.accesses)
}

/// Reports that a limit was reached. The program keeps running, so the user should know where the trace ends.
fn report_limit(limit: Limit, options: &RecordArgs) {
    let reached = match limit {
        Limit::Duration => format!("after {}", humantime::format_duration(options.duration.unwrap_or_default())),
        Limit::Bytes => format!("at a size of {}", output::bytes(options.max_size.unwrap_or_default())),
    };
    if !options.quiet {
        message::say(format_args!("recording stopped {reached}; the program goes on, the trace is valid up to here"));
    }
}

fn report(recorded: &Recorded, folder: &Path, options: &RecordArgs) {
    if let Some(why) = &recorded.incomplete {
        message::say(why);
        return;
    }
    recorded.hidden_warnings.iter().for_each(message::say);
    missing::report(&recorded.cut_off, recorded.lost, options.wait);
    if options.quiet {
        return;
    }
    if recorded.lacks_copies {
        message::say(
            "some binaries could not be copied into the trace, so it replays only while they are unchanged; check the \
             free space, or `relive pack` it to another disk",
        );
    }
    let size = output::bytes(folder_bytes(folder));
    let processes = match recorded.files {
        1 => String::new(),
        count => format!("{count} processes, "),
    };
    let rest = match (recorded.left_running, recorded.stopped) {
        (0, 0) => String::new(),
        (0, _) => ", stopped early".to_owned(),
        (count, _) => format!(", {count} still running and recorded up to here"),
    };
    match recorded.hang {
        Some(Hang::Deadlock) => message::say("the program deadlocked, and was killed"),
        Some(Hang::Timeout) => message::say("the program reached the timeout, and was killed"),
        None => {}
    }
    recorded.partly_known.as_deref().inspect(|files| report_atomics(files));
    let seed = recorded.seed.map_or(String::new(), |seed| format!(", seed {seed}"));
    message::say(format_args!("recorded to {} ({processes}{size}{seed}{rest})", folder.display()));
    if recorded.unordered_waits > 0 {
        let times = output::counted(recorded.unordered_waits, "time");
        message::say(format_args!(
            "the program's threads waited for each other {times} through direct futex calls, which this level does \
             not order; if the replay diverges, record with --level serial"
        ));
    }
}

/// Says whether a recording at the atomics level has ordered all atomic accesses.
fn report_atomics(partly_known: &[Incomplete]) {
    let Some(first) = partly_known.first() else {
        return message::say(
            "all atomic accesses are known, so this recording replays unless the program has a data race",
        );
    };
    let others = match partly_known.len() - 1 {
        0 => String::new(),
        count => format!(" ({}; `relive doctor` lists them)", output::counted(count as u64, "more file")),
    };
    let line = format!("some atomic accesses may be unknown: {first}{others}");
    message::say(line.replace(char::is_control, " "));
}

/// Creates the trace folder that the user named, or accepts an existing empty one, and locks it until relive exits.
/// The result has its canonical path.
pub(crate) fn create_named(folder: &Path) -> Result<TraceFolder> {
    let fail = || format!("create trace folder {}", folder.display());
    let is_new = fs::read_dir(folder).is_err();
    if is_new {
        private_folder::create_all(folder).map_err(|cause| anyhow!("{}: {cause}; name another one", fail()))?;
    }
    let opened = File::open(folder).with_context(fail)?;
    // Some network file systems cannot lock a folder, which is no reason to refuse it.
    if matches!(opened.try_lock(), Err(TryLockError::WouldBlock)) {
        return Err(RecordError::FolderInUse(folder.to_owned()).into());
    }
    // A hunt that was killed has left its runs.
    remove_stale_folders(folder, HUNT_PREFIX);
    if fs::read_dir(folder).with_context(fail)?.next().is_some() {
        bail!("{}: it exists and is not empty; name a new folder", fail());
    }
    std::mem::forget(opened);
    Ok(TraceFolder { path: fs::canonicalize(folder).with_context(fail)?, is_new })
}

/// Discards the folder, unless it is another recording's.
fn start_failure(error: RecordError, folder: &TraceFolder) -> anyhow::Error {
    if !matches!(error, RecordError::FolderInUse(_)) {
        folder.discard();
    }
    match error {
        RecordError::Start { .. } => ExitWith { code: NOT_EXECUTABLE, message: error.to_string() }.into(),
        error => error.into(),
    }
}
