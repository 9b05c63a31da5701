//! The flags of `relive record`. `relive races --live` fills them in for its own recording.

use super::chaos::ChaosArgs;
use crate::flags::{positive_time, size};
use clap::Args;
use clap::builder::{ArgPredicate, OsStringValueParser, PossibleValuesParser, TypedValueParser};
use relive_processes::cpu_features::CpuLevel;
use relive_processes::redact::Pattern;
use relive_session::record::RankTrace;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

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
    /// Wrap a test: keep its trace only if it fails or is killed, and name the trace after it
    ///
    /// relive prints nothing for a test that passes, and ends with the test's status or signal. A test that can't be
    /// recorded runs all the same.
    #[arg(long, conflicts_with_all = ["part", "learn", "then", "keep_last"])]
    pub(crate) keep_failed: bool,
    /// Record only the order of synchronisation, not the inputs: a replay uses real files and sockets
    ///
    /// The trace is smaller and contains no data that the program read. It can't be packed or checked for races.
    #[arg(long, conflicts_with_all = ["require_inputs", "messages", "level", "learn", "learnt", "then", "chaos", "cpu"])]
    pub(crate) order_only: bool,
    /// Fail if the program's inputs can't be recorded, instead of falling back to --order-only
    ///
    /// Inputs can't be recorded on Linux before 5.11, or for a Go program with --level sync.
    #[arg(long)]
    pub(crate) require_inputs: bool,
    /// For an MPI job, store every message that a rank receives
    ///
    /// Without this option a rank stores 64 MiB of large messages, and a replay gets the others from their senders.
    #[arg(long)]
    pub(crate) messages: bool,
    /// What the trace of an MPI rank holds besides its inputs.
    #[arg(skip)]
    pub(crate) rank_trace: RankTrace,
    /// relive has set `order_only` for a rank whose inputs it cannot record.
    #[arg(skip)]
    pub(crate) leaves_out_inputs: bool,
    /// The job's name; the relive process that starts the MPI launcher passes it to the ranks
    #[arg(long, hide = true)]
    pub(crate) job: Option<String>,
    /// The trace of the script that has started this MPI launcher
    #[arg(long, hide = true)]
    pub(crate) job_of: Option<PathBuf>,
    /// Let the threads of a process run in parallel; short for --level atomics
    ///
    /// By default they take turns, and any program replays. In parallel a program replays if it has no data races. It
    /// needs debug information, which shows its atomic variables.
    #[arg(long, conflicts_with_all = ["level", "order_only", "chaos", "keep_last"])]
    pub(crate) parallel: bool,
    /// What to record of the threads: serial, syscall, atomics, sync or library
    ///
    /// serial: one thread of a process runs at a time, and its system calls, signals and context switches are recorded.
    /// A process is translated from its first thread on.
    ///
    /// syscall: as serial, but translated from the first instruction, so that `relive trim` works. Implies
    /// --require-inputs.
    ///
    /// atomics: threads run in parallel, and the order of their synchronisation functions and atomic operations is
    /// recorded. Implies --require-inputs.
    ///
    /// sync: as atomics, but without the atomic operations.
    ///
    /// library: only the operations that the program declares through relive-sync, relive.h or relive-rpc. A replay
    /// runs everything else for real.
    #[arg(long, value_name = "LEVEL", default_value = "serial", hide_possible_values = true, default_value_ifs = [
        ("parallel", "true", "atomics"), ("learn", "true", "atomics"),
    ], default_value_if("learnt", ArgPredicate::IsPresent, "atomics"))]
    pub(crate) level: Level,
    /// Hide the processor's features beyond this level, so that the trace replays on other processors; implies
    /// --require-inputs
    ///
    /// libc, the loader and other code that asks the processor then choose their instructions for that level.
    /// Instructions that the program was compiled to use, as with -march=native, still run.
    #[arg(long, value_name = "LEVEL", value_parser = cpu_level())]
    pub(crate) cpu: Option<CpuLevel>,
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
    /// Keep only the end of the run, at least this much, such as 60s; implies --level syscall
    ///
    /// The disk space stays bounded. The trace is written when the program ends, however it does. If a process crashes or
    /// deadlocks and the program goes on, the last part is also saved beside the trace, as `relive save` does. The trace
    /// begins at a snapshot, which holds all the program's memory.
    #[arg(long, value_name = "TIME", value_parser = positive_time, conflicts_with_all = [
        "order_only", "messages", "chaos", "part", "learn", "learnt", "redact_env", "duration", "max_size", "then",
    ])]
    pub(crate) keep_last: Option<Duration>,
    /// The time between the moments at which a trace of the syscall level can be trimmed
    #[arg(long, hide = true, value_parser = positive_time)]
    pub(crate) mark_every: Option<Duration>,
    /// Stop recording before the disk is full, as a rank of a job under --keep-failed
    #[arg(long, hide = true)]
    pub(crate) spare_disk: bool,
    /// Stop recording after this time, such as 90s or 10m; the program keeps running
    #[arg(long, value_name = "TIME", value_parser = crate::flags::time)]
    pub(crate) duration: Option<Duration>,
    /// Stop recording when the trace reaches this size, such as 500M or 2G; the program keeps running
    ///
    /// The copies of binaries, which traces share, do not count.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub(crate) max_size: Option<u64>,
    /// Print only errors
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Run an analysis on the finished recording; implies --require-inputs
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
            keep_failed: false,
            spare_disk: false,
            order_only: false,
            require_inputs: true,
            messages: false,
            rank_trace: RankTrace::default(),
            leaves_out_inputs: false,
            job: None,
            job_of: None,
            parallel: false,
            level: Level::Serial,
            cpu: None,
            chaos: ChaosArgs::default(),
            part: None,
            learn: false,
            learnt: None,
            redact_env: Vec::new(),
            wait: true,
            keep_last: None,
            mark_every: None,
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
    Library,
    Sync,
    Atomics,
    Serial,
    Syscall,
    // The serial level through the preloaded library, as in an MPI rank. Tests use it without MPI.
    #[value(hide = true)]
    Preloaded,
}

/// The value of `--then`: the analysis to run after recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Then {
    /// Look for data races
    Races,
}

/// The parser of `--cpu`.
pub(crate) fn cpu_level() -> impl TypedValueParser<Value = CpuLevel> {
    let names = PossibleValuesParser::new([CpuLevel::V2.name(), CpuLevel::V3.name()]);
    names.map(|name| if name == CpuLevel::V2.name() { CpuLevel::V2 } else { CpuLevel::V3 })
}

fn part_name(text: &str) -> Result<String, &'static str> {
    relive_tape::is_valid_name(text).then(|| text.to_owned()).ok_or(relive_tape::NAME_RULE)
}
