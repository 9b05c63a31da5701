//! `relive core`: writes a process of a trace as a core file.

use crate::exit::{self, ExitWith};
use crate::mpi::replay::JobReplayOptions;
use crate::open::{self, Needs};
use crate::{message, output};
use anyhow::{Context, Result, bail};
use clap::Args;
use relive_analyses::core_dump::{self, CoreError};
use relive_checkpoints::position;
use relive_json::core_file::CoreFile;
use relive_processes::draft::Draft;
use relive_processes::private_folder::FILE_MODE;
use relive_store::chosen_process;
use relive_store::failure::{describe_process, failed_process};
use relive_trace::control::debugger::Moment;
use std::fs;
use std::path::{Path, PathBuf};

/// Arguments of `relive core`.
#[derive(Debug, Args)]
#[command(
    after_help = "gdb, `dlv core` and jhsdb open the file. It refers to the trace's copies of the program and its \
libraries, so keep the trace. The exit status is 125 if the replay does not get there, or the file can't be written."
)]
pub(crate) struct CoreArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    trace: Option<PathBuf>,
    /// Stop at this position, as `relive why` or `relive log` prints it [default: the crash, the exit, or the end of the recording]
    #[arg(long, value_name = "POSITION", value_parser = position::parse_argument)]
    at: Option<Moment>,
    /// The file to create
    #[arg(short, long, value_name = "FILE", default_value = "core")]
    output: PathBuf,
    /// Write this process: a number from `relive ps`, or a program's name [default: the one in which the failure began]
    #[arg(long, value_name = "PROCESS")]
    process: Option<String>,
    /// For an MPI job, write this rank
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Replay even if this CPU lacks features of the CPU that made the recording
    #[arg(long)]
    allow_processor: bool,
    #[command(flatten)]
    permissions: crate::flags::Permissions,
    /// Print only errors
    #[arg(short, long)]
    quiet: bool,
}

/// Writes the file and returns the exit status.
pub(super) fn run(options: &CoreArgs) -> Result<u8> {
    let CoreArgs { rank, quiet, output: path, .. } = options;
    let allow = options.permissions.allow(options.allow_processor);
    let needs = Needs::SelfContained(JobReplayOptions { allow, quiet: *quiet, verbose: false });
    let folder = fs::canonicalize(open::select(open::find_to_replay(options.trace.as_deref())?, *rank, needs)?)?;
    let replayer = open::replayer(&folder, allow)?;
    let recording = replayer.recording();
    let chosen =
        options.process.as_deref().map(|choice| chosen_process::resolve(choice, recording, &folder)).transpose()?;
    let number = chosen.or_else(|| Some(failed_process(recording, &folder)?.number)).unwrap_or(0);
    let fail = || format!("write a core file to {}", path.display());
    let missing = || format!("the trace has no process {number}; `relive ps` lists them");
    let program = describe_process(recording, &folder, number).with_context(missing).with_context(fail)?.program;
    if fs::symlink_metadata(path).is_ok() {
        bail!("{}: it exists already; remove it or name another file with -o", fail());
    }
    // The memory of a process may hold secrets.
    let draft = Draft::new(path, FILE_MODE).with_context(fail)?;
    let written = core_dump::write(replayer, number, options.at, draft.file());
    if let Err(CoreError::Interrupted(signal)) = written {
        return Err(ExitWith { code: exit::of_signal(signal), message: String::new() }.into());
    }
    let written = written.with_context(fail)?;
    draft.create().with_context(fail)?;
    let program = written.program.as_deref().or(program.as_deref()).unwrap_or(Path::new("PROGRAM"));
    let command = output::command(["gdb".as_ref(), program.as_os_str(), path.as_os_str()]);
    let at = position::format(written.at);
    if written.left_out > 0 {
        let count = output::counted(written.left_out as u64, "mapping");
        message::say(format_args!("the file lacks the contents of {count} of more than 256 GiB"));
    }
    if options.json {
        output::json(&CoreFile {
            core: path.to_string_lossy().into_owned(),
            program: program.to_string_lossy().into_owned(),
            process: number,
            position: at,
            threads: written.threads,
            debug_command: command,
        })?;
    } else if !quiet {
        message::say(format_args!("wrote process {number} at [{at}]; to open it: {command}"));
    }
    Ok(0)
}
