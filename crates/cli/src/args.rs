//! The command line: flag names, help texts and parsing.
//!
//! The doc comments of the clap types are the text of `--help`. The shell completions, the man pages and `docs/cli.md`
//! are generated from these types.

use crate::chaos::ChaosArgs;
use crate::completions::{CompletionsArgs, ManArgs};
use crate::doctor::DoctorArgs;
use crate::dump::DumpArgs;
use crate::hunt::HuntArgs;
use crate::ls::LsArgs;
use crate::mpi::OtherData;
use crate::pack::{PackArgs, UnpackArgs};
use crate::rm::RmArgs;
use crate::stats::StatsArgs;
use crate::timeline::critical_path::CriticalPathArgs;
use crate::timeline::export::{ExportArgs, ViewArgs};
use crate::timeline::locks::LocksArgs;
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Parser, Subcommand};
use relive_session::service::redact::Pattern;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// Record a parallel program once, replay it as often as you need.
#[derive(Debug, Parser)]
#[command(name = "relive", version, about)]
pub(crate) struct Arguments {
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands of `relive`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a program and record it
    Record(RecordArgs),
    /// Record a program under adversarial thread schedules until it fails
    Hunt(HuntArgs),
    /// Replay a recording
    Replay(ReplayArgs),
    /// Find data races by replaying a recording
    Races(RacesArgs),
    /// Find deadlocks, lock-order inversions and contended locks in a recording
    Locks(LocksArgs),
    /// Show the chain of events that decided the run time, and predict the effect of changes
    CriticalPath(CriticalPathArgs),
    /// Write the timeline of a recording as one HTML page
    View(ViewArgs),
    /// Write the timeline of a recording for Perfetto, Pajé tools or a spreadsheet
    Export(ExportArgs),
    /// Run a program under the binary translator, without recording it
    Run(RunArgs),
    /// Show statistics of a recording
    Stats(StatsArgs),
    /// Print the records of a trace
    Dump(DumpArgs),
    /// Pack a trace and the programs it needs into one file
    Pack(PackArgs),
    /// Extract a packed trace into a folder
    Unpack(UnpackArgs),
    /// List the traces
    Ls(LsArgs),
    /// Remove traces
    Rm(RmArgs),
    /// Check whether recording works on this machine, and for a given program
    Doctor(DoctorArgs),
    /// Print a completion script for a shell
    Completions(CompletionsArgs),
    /// Print the manual page
    Man(ManArgs),
}

/// Arguments of `relive record`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "The exit status is the program's; 128+S if signal S killed it; 125 if recording failed, \
126 if the program can't be executed, 127 if it wasn't found.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct RecordArgs {
    #[arg(
        short,
        long,
        value_name = "DIR",
        help = "Folder to create for the trace [default: PROGRAM-N in $RELIVE_TRACE_DIR or the user's data folder]"
    )]
    pub(crate) output: Option<PathBuf>,
    /// Record only the order of synchronisation, not the inputs: a replay uses real files and sockets
    ///
    /// The trace is smaller and contains no data that the program read. It can't be packed or checked for races.
    #[arg(long, conflicts_with_all = ["environment", "messages", "level", "learn", "learnt", "then", "chaos"])]
    pub(crate) order_only: bool,
    /// Fail if the program's inputs can't be recorded, instead of falling back to --order-only
    ///
    /// Inputs can't be recorded on Linux before 5.11, or for a Go program.
    #[arg(long)]
    pub(crate) environment: bool,
    /// For an MPI job, record each rank's inputs and received messages, so that a rank can be replayed on its own
    ///
    /// Without this option only the order is recorded, and a replay runs the whole job again.
    #[arg(long)]
    pub(crate) messages: bool,
    /// The job's name; the relive process that starts the MPI launcher passes it to the ranks
    #[arg(long, hide = true)]
    pub(crate) job: Option<String>,
    /// Which operations to order between threads: auto, library, sync, atomics or serial
    ///
    /// auto: serial for each process that has threads and is known to synchronise in other ways than through pthread
    /// calls (Rust, OpenMP, Python, Java, Node.js, atomic instructions, futures, direct futex calls), that has writable
    /// shared memory, or whose last recording diverged; sync for the others.
    ///
    /// library: only the operations that the program declares through relive-sync, relive.h or relive-rpc. A replay
    /// runs everything else for real.
    ///
    /// sync: calls of synchronisation functions, such as those of pthreads, and communication between threads through
    /// the kernel.
    ///
    /// atomics: as sync, plus every atomic read-modify-write instruction in the program and its libraries, and every
    /// access to a variable that debug information declares atomic or volatile. Use it for locks and queues that are
    /// built from atomics. Implies --environment.
    ///
    /// serial: one thread runs at a time, and every context switch is recorded. Use it for programs with data
    /// races, atomics or custom locks. It does not work for MPI jobs. Implies --environment.
    #[arg(long, value_name = "LEVEL", default_value = "auto", hide_possible_values = true)]
    pub(crate) level: Level,
    #[command(flatten)]
    pub(crate) chaos: ChaosArgs,
    /// With --level library, record one part of a trace whose other parts are started separately, for example on other
    /// hosts
    ///
    /// Give each part its own name. Pass the same folder to -o for all parts, or use local folders and copy their
    /// contents into one afterwards.
    #[arg(long, value_name = "NAME", requires = "output", value_parser = part_name)]
    pub(crate) part: Option<String>,
    /// Record repeatedly to learn which plain memory accesses must be ordered for the program to replay; implies
    /// --level atomics
    ///
    /// Threads may synchronise through plain loads and stores, of a variable that is atomic or should be. relive runs
    /// the race detector on each recording to find such accesses, and the next recording orders them too. The accesses
    /// are saved, so later recordings of the program at this level order them from the start.
    ///
    /// Learning stops when two recordings in a row reveal no new access, or when four recordings in a row have each
    /// replayed three times. The last recording is kept.
    #[arg(long)]
    pub(crate) learn: bool,
    /// Order the accesses listed in this file, and save newly learned ones there; implies --level atomics
    ///
    /// By default, learned accesses are kept in the user's cache and apply to all recordings. The file can be checked
    /// in with the program: accesses learned in one build are found in other builds by function and variable name, if
    /// those builds have symbols. Only --learn and `relive races` write to the file.
    #[arg(long, value_name = "FILE")]
    pub(crate) learnt: Option<PathBuf>,
    /// Keep the values of matching environment variables out of the trace; may be repeated
    ///
    /// PATTERN is a shell glob that is matched against the variable's name: --redact-env '*TOKEN*'. The program sees
    /// the real values while it is recorded. In a replay each value is a string of x's of the same length, so that
    /// addresses stay the same. Copies that the program makes of a value (in its output, in a file, in a command line)
    /// are not redacted. Except with --order-only, /proc/PID/environ shows the x's during the recording too.
    #[arg(long, value_name = "PATTERN", value_parser = OsStringValueParser::new().try_map(Pattern::new))]
    pub(crate) redact_env: Vec<Pattern>,
    /// Keep recording until all processes that the program started have exited
    ///
    /// By default the recording ends when the first process exits, and relive lists the processes that were cut off.
    /// Ctrl-C, --duration and --max-size end the wait.
    #[arg(long)]
    pub(crate) wait: bool,
    /// Stop recording after this time, such as 90s or 10m; the program keeps running
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// Stop recording when the trace reaches this size, such as 500M or 2G; the program keeps running
    ///
    /// The copies of binaries, which traces share, do not count.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub(crate) max_size: Option<u64>,
    /// Print only errors
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Run an analysis on the finished recording; implies --environment
    ///
    /// races: look for data races, as `relive races` does, and print the report on standard error. The exit status is
    /// the program's; if that is 0, it is the exit status of `relive races`.
    #[arg(long, value_name = "COMMAND")]
    pub(crate) then: Option<Then>,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_name = "PROGRAM")]
    pub(crate) program: Vec<OsString>,
}

impl RecordArgs {
    /// The arguments for the recording that `relive races --live` makes, which must include the program's inputs.
    pub(crate) fn for_live_races(program: Vec<OsString>, quiet: bool) -> Self {
        Self {
            output: None,
            order_only: false,
            environment: true,
            messages: false,
            job: None,
            level: Level::Auto,
            chaos: ChaosArgs::default(),
            part: None,
            learn: false,
            learnt: None,
            redact_env: Vec::new(),
            wait: false,
            duration: None,
            max_size: None,
            quiet,
            then: None,
            program,
        }
    }
}

/// The value of `--level`: which operations a recording orders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Level {
    Auto,
    Library,
    Sync,
    Atomics,
    Serial,
}

/// The value of `--then`: the analysis to run after recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Then {
    /// Look for data races
    Races,
}

/// Arguments of `relive races`.
#[derive(Debug, Args)]
#[command(
    after_help = "The exit status is 0 if no race was found, 66 if races were found, 125 if the replay diverged \
from the recording or the recording can't be used."
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct RacesArgs {
    /// The trace: a folder, a packed file, or a name in the trace folder [default: the latest]
    pub(crate) trace: Option<PathBuf>,
    /// For an MPI job, the rank to analyse
    #[arg(long, value_name = "N", conflicts_with = "live")]
    pub(crate) rank: Option<u32>,
    /// The format of the report
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    pub(crate) format: RacesFormat,
    /// Hide the races that match this suppressions file, in `ThreadSanitizer` syntax; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) suppressions: Vec<PathBuf>,
    /// Read from this file which accesses to treat as atomic and which races as harmless; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) annotations: Vec<PathBuf>,
    /// Replay even if this CPU lacks features of the CPU that made the recording
    #[arg(long)]
    pub(crate) allow_processor: bool,
    #[command(flatten)]
    pub(crate) other_data: OtherData,
    /// Also report how many segments (runs of code between synchronisation operations) a detector would store and
    /// compare if it kept each one until nothing can race with it
    #[arg(long)]
    pub(crate) segments: bool,
    /// Save the accesses that later recordings with --level atomics should order in this file, not in the user's cache
    #[arg(long, value_name = "FILE")]
    pub(crate) learnt: Option<PathBuf>,
    /// Print only the report and errors
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Also report when relive has to repeat a replay
    #[arg(short, long, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// Record a program first, then look for races in that recording
    #[arg(long, requires = "program", conflicts_with = "trace")]
    pub(crate) live: bool,
    /// With --live: the level at which to record, as for `relive record` (default: auto)
    #[arg(long, value_name = "LEVEL", requires = "live", hide_possible_values = true)]
    pub(crate) level: Option<Level>,
    /// With --live: the program and its arguments
    #[arg(last = true, requires = "live", value_name = "PROGRAM")]
    pub(crate) program: Vec<OsString>,
}

impl RacesArgs {
    /// The default arguments, for analysing a recording that the caller has already chosen.
    pub(crate) fn of_recording(quiet: bool) -> Self {
        Self {
            trace: None,
            rank: None,
            format: RacesFormat::Text,
            suppressions: Vec::new(),
            annotations: Vec::new(),
            allow_processor: false,
            other_data: OtherData::default(),
            segments: false,
            learnt: None,
            quiet,
            verbose: false,
            live: false,
            level: None,
            program: Vec::new(),
        }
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

/// Arguments of `relive run`.
#[derive(Debug, Args)]
#[command(after_help = "The exit status is the program's; 126 if it can't be executed, 127 if it wasn't found.")]
pub(crate) struct RunArgs {
    /// Run all of the program's code through the binary translator, as `relive races` does, but without instrumentation
    #[arg(long, required = true)]
    pub(crate) dbi: bool,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_name = "PROGRAM")]
    pub(crate) program: Vec<OsString>,
}

/// Arguments of `relive replay`.
#[derive(Debug, Args)]
#[command(after_help = "The exit status is the recorded one; 128+S if signal S ended the recording; 125 if the \
replay diverged from the recording.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct ReplayArgs {
    /// The trace: a folder, a packed file, or a name in the trace folder [default: the latest]
    pub(crate) trace: Option<PathBuf>,
    /// Options for gdb, after `--`, such as -i=mi
    #[arg(value_name = "GDB-OPTION", requires = "gdb")]
    pub(crate) gdb_options: Vec<OsString>,
    /// Replay only this process of the recording; `relive stats` lists the process numbers
    ///
    /// The standard output and error of the process are shown, even if they were redirected in the recording, and
    /// relive exits with the status of that process. Its ancestors run silently up to the fork that leads to it. No
    /// other process is started, not even its children.
    ///
    /// With --gdb, gdb attaches to the process as it starts: set breakpoints and type `continue`, not `run` as in a
    /// full replay.
    ///
    /// At the library level all processes run, and this option only selects the one that --gdb attaches to.
    #[arg(long, value_name = "N")]
    pub(crate) process: Option<u32>,
    /// For an MPI job, replay only this rank, without an MPI launcher
    ///
    /// If the job was recorded without --messages, relive first replays the whole job once to derive a self-contained
    /// trace of the rank, and keeps that trace. Under an MPI launcher, relive only derives the trace.
    #[arg(long, value_name = "N")]
    pub(crate) rank: Option<u32>,
    /// For a trace recorded with --part, replay only this part; start the other parts separately
    #[arg(long, value_name = "NAME")]
    pub(crate) part: Option<String>,
    /// At the library level, report a divergence after this long without an event, such as 30s or 10m
    ///
    /// The default is the duration of the recording (at most a minute) plus 2s, or plus 30s with --part. A replay that
    /// is using the CPU gets about ten times as long.
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) stall_timeout: Option<Duration>,
    /// The folder in which the ranks of a replay exchange their status; the relive process that starts the MPI launcher
    /// passes it to the ranks
    #[arg(long, hide = true)]
    pub(crate) board: Option<PathBuf>,
    /// The folder in which the ranks write their event logs; it is passed in the same way
    #[arg(long, hide = true)]
    pub(crate) event_logs: Option<PathBuf>,
    /// Run the replay under gdb, which can also go backwards if the trace has recorded inputs
    #[arg(long)]
    pub(crate) gdb: bool,
    /// Let gdb trace the process itself: forwards only, but it can stop in the functions that relive replaces
    #[arg(long, requires = "gdb")]
    pub(crate) ptrace: bool,
    /// Wait for one gdb on this Unix socket, or on this TCP port of the loopback interface, and replay as it asks
    ///
    /// Connect with `target extended-remote`. The replay can also run backwards. Only its owner can use the socket,
    /// while any user of the machine can use the port, and run code as you. Port 0 chooses a free one.
    #[arg(long, value_name = "SOCKET-OR-PORT", conflicts_with_all = ["gdb", "repeat", "dbi", "serial"])]
    pub(crate) serve: Option<PathBuf>,
    /// Stop in gdb just before the first access of a data race, given by its number or fingerprint from `relive races`
    ///
    /// `continue` then runs to just before the second access. If `relive races` has not analysed the trace yet, that
    /// analysis runs first.
    #[arg(long, value_name = "RACE", requires = "gdb", conflicts_with = "process")]
    pub(crate) at_race: Option<String>,
    /// A command for gdb to run at startup, or with --at-race when it reaches the race; may be repeated
    #[arg(long, value_name = "COMMAND", requires = "gdb")]
    pub(crate) gdb_command: Vec<String>,
    /// Exit gdb after the --gdb-command commands instead of prompting
    #[arg(long, requires = "gdb")]
    pub(crate) gdb_batch: bool,
    /// Limit the memory of the checkpoints from which gdb goes back, such as 200M or 4G [default: 1 GB]
    #[arg(long, value_name = "SIZE", value_parser = size_or_zero)]
    pub(crate) checkpoint_memory: Option<u64>,
    /// Replay N times and check that the output and exit status are the same each time
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "gdb")]
    pub(crate) repeat: Option<u32>,
    /// Run the rebuilt program or library instead of the recorded one, to add prints to standard output or error
    #[arg(long)]
    pub(crate) allow_rebuilt: bool,
    /// Replay even if this CPU lacks features of the CPU that made the recording
    #[arg(long)]
    pub(crate) allow_processor: bool,
    #[command(flatten)]
    pub(crate) other_data: OtherData,
    /// Run all of the program's code through the binary translator, as `relive races` does, but without instrumentation
    #[arg(long, conflicts_with = "gdb")]
    pub(crate) dbi: bool,
    /// Run one thread of each process at a time, and switch threads at the same instructions in every replay
    ///
    /// If the trace has several processes, the positions repeat only with --process.
    #[arg(long, conflicts_with_all = ["gdb", "at_race"])]
    pub(crate) serial: bool,
    /// Hide the program's output (except under gdb) and print only errors
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// List more threads in the report of a divergence, and report when relive retries in a stricter order
    #[arg(short, long)]
    pub(crate) verbose: bool,
}

fn part_name(text: &str) -> Result<String, &'static str> {
    relive_tape::is_valid_name(text).then(|| text.to_owned()).ok_or(relive_tape::NAME_RULE)
}

/// The smallest value of `--max-size`. A smaller trace would hold almost nothing.
const MAX_SIZE_MIN_BYTES: u64 = 64 << 10;

/// Parses a number of bytes, with an optional suffix K, M, G or T for powers of 1024.
fn size(text: &str) -> Result<u64, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match &*text[digits.len()..].to_ascii_uppercase() {
        "" => 0,
        "K" | "KIB" => 10,
        "M" | "MIB" => 20,
        "G" | "GIB" => 30,
        "T" | "TIB" => 40,
        unit => return Err(format!("{unit} is not a unit of size; use K, M, G or T")),
    };
    let number: u64 = digits.parse().map_err(|_| "a whole number is needed, such as 500M".to_owned())?;
    let bytes = number.checked_mul(1 << shift).ok_or("it is too large")?;
    if bytes < MAX_SIZE_MIN_BYTES { Err("it must be at least 64K".to_owned()) } else { Ok(bytes) }
}

fn size_or_zero(text: &str) -> Result<u64, String> {
    if text == "0" { Ok(0) } else { size(text) }
}

#[cfg(test)]
mod tests {
    use super::{Arguments, Command, size};
    use clap::{CommandFactory, Parser};

    #[test]
    fn the_definitions_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(size("500M"), Ok(500 << 20));
        assert_eq!(size("2g"), Ok(2 << 30));
        assert_eq!(size("3000000"), Ok(3_000_000));
        assert_eq!(size("4096KiB"), Ok(4 << 20));
        for wrong in ["", "M", "1.5G", "-3M", "5X", "63K", "99999999T", "3 G", "\u{661}M"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn options_after_the_program_belong_to_the_program() {
        let parsed = Arguments::parse_from(["relive", "record", "-o", "t", "prog", "-o", "--", "x"]);
        let Command::Record(record) = parsed.command else { panic!("not record") };
        assert_eq!(record.program, ["prog", "-o", "--", "x"]);
        assert_eq!(record.output.as_deref(), Some(std::path::Path::new("t")));
    }
}
