//! A gdb remote server for a replay. It runs the replay under the serial scheduler, forwards and backwards, and shows
//! gdb only the program. `docs/internals/debugger.md` describes the design.

mod arguments;
pub(crate) mod attempts;
mod checkpoints;
mod connection;
mod entries;
mod files;
mod forks;
mod image;
pub(crate) mod inspector;
mod loops;
mod memory;
mod monitor;
mod packets;
mod pass;
mod peer;
mod registers;
mod scratch;
mod signals;
mod target;
mod thread_list;
mod thread_local;
mod timeline;
mod traps;

use crate::debugger::gdb::{Debugger, add_commands};
use crate::debugger::run::Note;
use crate::host::private_folder;
use crate::launch::signals::BlockedSignals;
use crate::launch::supervise::{Outcome, SupervisedChild, Woken};
use crate::replay::{ReplayError, Replayer};
use crate::store::process_tree;
use connection::Ending;
pub use connection::Listener;
use object::Object;
pub use peer::Users;
use relive_findings::locate::FileUnwinder;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};
use target::Debuggee;
use timeline::{INTERVAL, Settings, Timeline};

/// The name of the file that gdb loads in place of the runtime. `hide_runtime.py` knows it too.
const STAND_IN: &str = "relive-runtime";

/// The most memory that checkpoints take by default.
const CHECKPOINT_BYTES: u64 = 1_000_000_000;

/// Why the server has failed.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The replay could not be started.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// Without recorded inputs, a pass cannot be repeated.
    #[error("debug {}: the gdb server needs a trace with recorded inputs; use --gdb", .0.display())]
    NeedsInputs(PathBuf),
    /// The socket could not be created.
    #[error("listen on {}: {cause}", address.display())]
    Listen {
        /// The port or path.
        address: PathBuf,
        /// The error.
        cause: io::Error,
    },
    /// The replay ended before the debugged process began.
    #[error("debug process {0}: the replay ends before that process starts")]
    NeverStarts(u32),
    /// A pass did not reach a moment that an earlier one had.
    #[error(
        "go back in the replay: it ran differently this time; only a recording at the serial level repeats data races"
    )]
    Unrepeatable,
    /// The pass for `--at-race` has ended, or was interrupted, before an access of the race.
    #[error("stop at the race: the replay did not reach both of its accesses")]
    RaceMissed,
    /// The user has interrupted a search.
    #[error("search the replay: interrupted")]
    Interrupted,
    /// The process has died while it made a checkpoint.
    #[error("take a checkpoint: the replayed process has ended; try --checkpoint-memory 0")]
    Checkpoint,
    /// `/proc` refused access.
    #[error("read the memory of the replayed process: {0}")]
    Memory(io::Error),
    /// The client has sent something that is not gdb's remote protocol.
    #[error("talk to gdb: {0}")]
    Protocol(String),
    /// The client has detached from the debugged process, and kept its child.
    #[error(
        "follow a fork: the server debugs one process; set follow-fork-mode parent, and choose the child with --process"
    )]
    Child,
    /// lldb could not be started.
    #[error("start lldb: {0}; install it, or use --gdb")]
    Lldb(io::Error),
    /// Any other system call has failed.
    #[error("serve gdb: {0}")]
    Io(#[from] io::Error),
}

impl Replayer {
    /// Limits the memory of the gdb server's checkpoints to `bytes`, in place of 1 GB.
    #[must_use]
    pub fn with_checkpoint_memory(mut self, bytes: u64) -> Self {
        self.checkpoint_bytes = Some(bytes);
        self
    }

    /// Whether gdb should use the server, and not ptrace, with which it can also follow forks and stay across `execve`.
    ///
    /// A parallel recording of several processes does not repeat exactly, and the server debugs only the last program
    /// of a process. An earlier program with debug information is probably more than a wrapper.
    pub fn prefers_server(&self) -> bool {
        let recording = &self.recording;
        let mut earlier = process_tree::images_from(recording, self.selection.chosen().unwrap_or(0));
        let is_alone = self.selection.only().is_some() || earlier.len() == recording.processes().count();
        earlier.pop();
        let is_wrapped = || {
            let members = process_tree::members(recording, &self.folder).into_iter();
            !members.filter(|it| earlier.contains(&it.index)).filter_map(|it| it.program).any(|it| has_debug_info(&it))
        };
        // In such a trace, a process without a schedule has one thread.
        let is_of_hunt = recording.manifest.chaos.is_some() && !recording.has_dropped_schedules();
        recording.manifest.environment_recorded
            && (recording.is_serial() || is_of_hunt || is_alone && (self.selection.stays_before_exec || is_wrapped()))
    }

    /// Makes the server debug the chosen program, and not the last one that its process executes.
    #[must_use]
    pub fn before_exec(mut self) -> Self {
        self.selection.stays_before_exec = true;
        self
    }

    /// Serves one client of `listener`. `ready` is called with the program's file once the process waits at its start.
    ///
    /// # Errors
    /// [`ServerError`] if the replay could not be started, or the client has broken the protocol.
    pub fn serve(
        &self,
        listener: &Listener,
        users: Users,
        ready: impl FnOnce(&Path),
        mut notify: impl FnMut(Note),
    ) -> Result<(), ServerError> {
        let (blocked, folder) = (BlockedSignals::new()?, private_folder::temporary("relive-gdb-")?);
        let stand_in = folder.path().join(STAND_IN);
        let mut debuggee = self.debuggee(&blocked, &stand_in, &mut notify)?;
        ready(&debuggee.executable().unwrap_or_default());
        serve_one(listener, users, &mut debuggee, &Ending { blocked: &blocked, gdb: None })
    }

    /// Starts gdb as a client of the server. Returns gdb's exit status.
    ///
    /// # Errors
    /// As for [`Replayer::serve`], and if gdb could not be started.
    pub fn serve_gdb(&self, debugger: &Debugger<'_>, mut notify: impl FnMut(Note)) -> Result<Outcome, ServerError> {
        let (blocked, folder) = (BlockedSignals::new()?, private_folder::temporary("relive-gdb-")?);
        let names = [STAND_IN, "socket", "hide_runtime.py", "commands.gdb", "forks.gdb"];
        let [stand_in, socket, filter, commands, forks] = names.map(|name| folder.path().join(name));
        private_folder::write(&commands, include_str!("server/commands.gdb"))?;
        private_folder::write(&forks, include_str!("server/forks.gdb"))?;
        private_folder::write(&filter, include_str!("server/hide_runtime.py"))?;
        // The temporary folder's path may be too long for a socket, or have a colon.
        let listener = Listener::unix(&socket).or_else(|_| Listener::tcp("0"))?;
        let mut debuggee = self.debuggee(&blocked, &stand_in, &mut notify)?;
        if let Some(race) = debugger.race {
            debuggee.timeline.halt_at(race, &mut || Ending { blocked: &blocked, gdb: None }.is_signalled())?;
            debuggee.refresh()?;
        }
        let mut command = Command::new("gdb");
        command
            .args(["-q", "-iex", "set sysroot", "-ix"])
            .arg(commands)
            .arg("-x")
            .arg(filter)
            .args(debuggee.executable());
        command.arg("-ex").arg(format!("target extended-remote {}", listener.address())).arg("-x").arg(forks);
        // With `--process` the user may type `continue`, as after attaching, or `run`.
        let is_first = self.selection.chosen().is_none();
        if is_first {
            debuggee.await_run();
        }
        command.args(debugger.race.iter().flat_map(|_| ["-ex", if is_first { "run" } else { "continue" }]));
        add_commands(&mut command, None, debugger);
        let gdb = SupervisedChild::new(blocked.with_original_state(|| command.spawn()).map_err(ReplayError::Gdb)?)?;
        serve_child(&listener, debuggee, &blocked, &gdb)
    }

    /// Starts lldb with `options` as a client of the server. Returns lldb's exit status.
    ///
    /// # Errors
    /// As for [`Replayer::serve`], and if lldb could not be started.
    pub fn serve_lldb(&self, options: &[OsString], mut notify: impl FnMut(Note)) -> Result<Outcome, ServerError> {
        let blocked = BlockedSignals::new()?;
        let folder = private_folder::temporary("relive-gdb-")?;
        let stand_in = folder.path().join(STAND_IN);
        let listener = Listener::tcp("0")?;
        let debuggee = self.debuggee(&blocked, &stand_in, &mut notify)?;
        let mut command = Command::new("lldb");
        command.args(debuggee.executable()).arg("-o").arg(format!("gdb-remote {}", listener.address())).args(options);
        let lldb = SupervisedChild::new(blocked.with_original_state(|| command.spawn()).map_err(ServerError::Lldb)?)?;
        serve_child(&listener, debuggee, &blocked, &lldb)
    }

    /// Replays up to the start of the selected process. If that process executes other programs, the last one is
    /// debugged: the earlier ones are wrappers.
    fn debuggee<'a>(
        &'a self,
        blocked: &'a BlockedSignals,
        stand_in: &'a Path,
        notify: &'a mut dyn FnMut(Note),
    ) -> Result<Debuggee<'a>, ServerError> {
        if !self.recording.manifest.environment_recorded {
            return Err(ServerError::NeedsInputs(self.folder.clone()));
        }
        let library = &self.runtime.library;
        private_folder::write(stand_in, image::stand_in(&fs::read(library)?)?)?;
        let unwinder = FileUnwinder::open(library).ok_or_else(|| io::Error::other("the runtime is no ELF file"))?;
        let selected = self.selection.chosen().unwrap_or(0);
        let last = process_tree::images_from(&self.recording, selected).pop().unwrap_or(selected);
        let image = if self.selection.stays_before_exec { selected } else { last };
        let budget = self.checkpoint_bytes.unwrap_or(CHECKPOINT_BYTES);
        let settings = Settings { budget, interval: INTERVAL, shows_output: true };
        Debuggee::new(Timeline::new(self, blocked, image, settings, notify)?, unwinder, stand_in)
    }
}

fn has_debug_info(program: &Path) -> bool {
    let bytes = fs::read(program).unwrap_or_default();
    object::File::parse(&*bytes).is_ok_and(|file| file.has_debug_symbols())
}

fn serve_one(
    listener: &Listener,
    users: Users,
    debuggee: &mut Debuggee<'_>,
    ending: &Ending<'_>,
) -> Result<(), ServerError> {
    listener.accept(users, ending)?.map_or(Ok(()), |socket| connection::serve(&socket, debuggee, ending))
}

/// Serves a debugger that relive has started, and returns its exit status.
fn serve_child(
    listener: &Listener,
    mut debuggee: Debuggee<'_>,
    blocked: &BlockedSignals,
    gdb: &SupervisedChild,
) -> Result<Outcome, ServerError> {
    let ending = Ending { blocked, gdb: Some(gdb.descriptor()) };
    let served = serve_one(listener, Users::Owner, &mut debuggee, &ending);
    drop(debuggee);
    if served.is_err() || ending.is_signalled() {
        gdb.kill();
        return served.map(|()| Outcome::Killed(blocked.termination_signal().unwrap_or_default()));
    }
    loop {
        if let Woken::Ended(outcome) = gdb.wait(blocked, None, None)? {
            return Ok(outcome);
        }
    }
}
