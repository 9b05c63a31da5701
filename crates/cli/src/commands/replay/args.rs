//! The flags of `relive replay`.

use crate::flags::{Permissions, size};
use crate::mpi::replay::JobReplayOptions;
use clap::Args;
use relive_processes::launch::gdb::Debugger;
use relive_session::replay::Allow;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `relive replay`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "The exit status is the recorded one; 128+S if signal S ended the recording; 125 if the \
replay diverged from the recording, or if relive had broken the recording off.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct ReplayArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    pub(crate) trace: Option<PathBuf>,
    /// Options for gdb or lldb, after `--`, such as -i=mi
    #[arg(value_name = "GDB-OPTION", requires = "debugger")]
    pub(crate) gdb_options: Vec<OsString>,
    /// Replay only this process: a number from `relive ps`, a program's name, or `failed`
    ///
    /// The standard output and error of the process are shown, even if they were redirected in the recording, and
    /// relive exits with the status of that process. Its ancestors run silently up to the fork that leads to it. No
    /// other process is started, not even its children.
    ///
    /// With --gdb, the process waits at its start: set breakpoints, and type `continue` or `run`. If it shares memory
    /// in a serial trace, all other processes run too.
    ///
    /// At the library level all processes run, and this option only selects the one that --gdb attaches to.
    #[arg(long, value_name = "PROCESS")]
    pub(crate) process: Option<String>,
    /// If the process of --process calls exec, debug it before that, and not in its last program
    #[arg(long, requires = "process", conflicts_with = "ptrace")]
    pub(crate) before_exec: bool,
    /// For an MPI job, replay only these ranks, such as 2 or 0,3, without an MPI launcher
    ///
    /// If the trace lacks large messages or the inputs of the rank, relive first replays the whole job once, and keeps
    /// what the rank needs. Under an MPI launcher, relive does only that.
    #[arg(long, value_name = "N", value_delimiter = ',')]
    pub(crate) rank: Vec<u32>,
    /// For a trace recorded with --part, replay only this part; start the other parts separately
    #[arg(long, value_name = "NAME")]
    pub(crate) part: Option<String>,
    /// At the library level, report a divergence after this long without an event, such as 30s or 10m
    ///
    /// The default is the duration of the recording (at most a minute) plus 2s, or plus 30s with --part. A replay that
    /// is using the CPU gets about ten times as long.
    #[arg(long, value_name = "TIME", value_parser = crate::flags::time)]
    pub(crate) idle_timeout: Option<Duration>,
    /// The folder in which the ranks of a replay exchange their status; the relive process that starts the MPI launcher
    /// passes it to the ranks
    #[arg(long, hide = true)]
    pub(crate) board: Option<PathBuf>,
    /// Replay this rank from its inputs; the relive process that replays the job passes it
    #[arg(long, hide = true, requires = "board")]
    pub(crate) as_rank: Option<u32>,
    /// The folder in which the ranks write their event logs; it is passed in the same way
    #[arg(long, hide = true)]
    pub(crate) event_logs: Option<PathBuf>,
    /// Run the replay under gdb, which can also go backwards if the trace has recorded inputs
    #[arg(long, group = "debugger")]
    pub(crate) gdb: bool,
    /// Run the replay under lldb; version 21 goes backwards with `process continue -R`
    #[arg(long, group = "debugger", conflicts_with_all = ["serve", "repeat", "dbi", "one_at_a_time", "ptrace", "at_race", "gdb_command", "gdb_batch"])]
    pub(crate) lldb: bool,
    /// Let gdb trace the process itself: forwards only, but it can follow forks and stop inside the dynamic loader
    #[arg(long, requires = "gdb")]
    pub(crate) ptrace: bool,
    /// Wait for one gdb on this Unix socket, or on this TCP port of the loopback interface, and replay as it asks
    ///
    /// Connect with `target extended-remote`. The replay can also run backwards. Only its owner can use the socket
    /// or the port. A port is PORT, :PORT or localhost:PORT, and 0 chooses a free one.
    #[arg(long, value_name = "SOCKET-OR-PORT", conflicts_with_all = ["gdb", "repeat", "dbi", "one_at_a_time"])]
    pub(crate) serve: Option<PathBuf>,
    /// Let every user of the machine connect to the port of --serve, and thus run code as you
    #[arg(long, requires = "serve")]
    pub(crate) serve_any_user: bool,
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
    /// Do not check a parallel trace for data races before a debugger shows its values, or after a divergence
    #[arg(long)]
    pub(crate) no_races: bool,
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
    pub(crate) permissions: Permissions,
    /// The user has recorded the trace without inputs, which stands for `--run-again`.
    #[arg(skip)]
    pub(crate) is_real_by_choice: bool,
    /// Run all of the program's code through the binary translator, as `relive races` does, but without instrumentation
    #[arg(long, conflicts_with = "gdb")]
    pub(crate) dbi: bool,
    /// Run one thread of each process at a time, and switch threads at the same instructions in every replay
    ///
    /// If the trace has several processes, the positions repeat only with --process.
    #[arg(long, conflicts_with_all = ["gdb", "at_race"])]
    pub(crate) one_at_a_time: bool,
    /// First try orders of the racing accesses until the whole trace replays, and store that solution with the trace
    ///
    /// Use it when a parallel recording diverges. From then on all commands use the solution by themselves.
    #[arg(long, conflicts_with_all = ["allow_rebuilt", "ptrace"])]
    pub(crate) search: bool,
    /// Stop the search after this long, such as 90s or 10m; the next search goes on from there [default: 60s]
    #[arg(long, value_name = "TIME", requires = "search", value_parser = crate::flags::time)]
    pub(crate) time: Option<Duration>,
    /// Hide the program's output (except under gdb) and print only errors
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// List more threads in the report of a divergence, and report when relive retries in a stricter order
    #[arg(short, long)]
    pub(crate) verbose: bool,
}

impl ReplayArgs {
    /// Moves the first word after `--` to gdb's options if it is an option and no trace.
    pub(crate) fn with_gdb_options(mut self) -> Self {
        // What applies to gdb applies to any debugger.
        self.gdb |= self.lldb;
        let is_option = |word: &mut PathBuf| word.as_os_str().as_encoded_bytes().starts_with(b"-") && !word.exists();
        let option = self.trace.take_if(|word| self.gdb && is_option(word));
        self.gdb_options.splice(..0, option.map(PathBuf::into_os_string));
        self
    }

    /// The differences from the recording that the user accepts.
    pub(crate) fn allow(&self) -> Allow {
        Allow { rebuilt: self.allow_rebuilt, ..self.permissions.allow(self.allow_processor) }
    }

    /// The options for running gdb.
    pub(crate) fn debugger(&self) -> Debugger<'_> {
        Debugger { commands: &self.gdb_command, batch: self.gdb_batch, options: &self.gdb_options, is_packed: false }
    }

    /// The options for replaying a whole MPI job.
    pub(super) fn for_job(&self) -> JobReplayOptions {
        JobReplayOptions { allow: self.allow(), quiet: self.quiet, verbose: self.verbose }
    }
}

fn size_or_zero(text: &str) -> Result<u64, String> {
    if text == "0" { Ok(0) } else { size(text) }
}
