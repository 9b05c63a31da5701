//! A gdb remote server for a replay. It runs the replay under the serial scheduler, forwards and backwards, and shows
//! gdb only the program. `docs/internals/debugger.md` describes the design.

mod checkpoints;
mod connection;
mod files;
mod image;
mod memory;
mod monitor;
mod pass;
mod registers;
mod scratch;
mod target;
mod thread_local;
mod timeline;
mod traps;

use crate::debugger::gdb::{Debugger, add_commands};
use crate::debugger::run::Note;
use crate::launch::signals::BlockedSignals;
use crate::launch::supervise::{Outcome, SupervisedChild, Woken};
use crate::replay::{ReplayError, Replayer};
use crate::store::process_tree;
use connection::Ending;
pub use connection::Listener;
use object::Object;
use relive_findings::locate::FileUnwinder;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};
use target::Debuggee;
use tempfile::TempDir;
use timeline::Timeline;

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
    /// The process has died while it made a checkpoint.
    #[error("take a checkpoint: the replayed process has ended; try --checkpoint-memory 0")]
    Checkpoint,
    /// `/proc` refused access.
    #[error("read the memory of the replayed process: {0}")]
    Memory(io::Error),
    /// The client has sent something that is not gdb's remote protocol.
    #[error("talk to gdb: {0}")]
    Protocol(String),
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
        let mut earlier = process_tree::images_from(recording, self.selection.only().unwrap_or(0));
        let is_alone = self.selection.only().is_some() || earlier.len() == recording.processes().count();
        earlier.pop();
        let is_wrapped = || {
            let members = process_tree::members(recording, &self.folder).into_iter();
            !members.filter(|it| earlier.contains(&it.index)).filter_map(|it| it.program).any(|it| has_debug_info(&it))
        };
        recording.manifest.environment_recorded && (recording.is_serial() || is_alone && is_wrapped())
    }

    /// Serves one client of `listener`. `ready` is called with the program's file once the process waits at its start.
    ///
    /// # Errors
    /// [`ServerError`] if the replay could not be started, or the client has broken the protocol.
    pub fn serve(
        &self,
        listener: &Listener,
        ready: impl FnOnce(&Path),
        mut notify: impl FnMut(Note),
    ) -> Result<(), ServerError> {
        let (blocked, folder) = (BlockedSignals::new()?, TempDir::with_prefix("relive-gdb-")?);
        let stand_in = folder.path().join(STAND_IN);
        let mut debuggee = self.debuggee(&blocked, &stand_in, &mut notify)?;
        ready(&debuggee.executable().unwrap_or_default());
        serve_one(listener, &mut debuggee, &Ending { blocked: &blocked, gdb: None })
    }

    /// Starts gdb as a client of the server. Returns gdb's exit status.
    ///
    /// # Errors
    /// As for [`Replayer::serve`], and if gdb could not be started.
    pub fn serve_gdb(&self, debugger: &Debugger<'_>, mut notify: impl FnMut(Note)) -> Result<Outcome, ServerError> {
        let (blocked, folder) = (BlockedSignals::new()?, TempDir::with_prefix("relive-gdb-")?);
        let names = [STAND_IN, "socket", "hide_runtime.py", "commands.gdb"];
        let [stand_in, socket, filter, commands] = names.map(|name| folder.path().join(name));
        fs::write(&commands, include_str!("server/commands.gdb"))?;
        fs::write(&filter, include_str!("server/hide_runtime.py"))?;
        let listener = Listener::bind(&socket)?;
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
        command.arg("-ex").arg(format!("target extended-remote {}", listener.address()));
        // With `--process` the user types `continue`, as after attaching.
        let is_first = self.selection.only().is_none_or(|process| process == 0);
        if is_first {
            debuggee.await_run();
        }
        command.args(debugger.race.iter().flat_map(|_| ["-ex", if is_first { "run" } else { "continue" }]));
        add_commands(&mut command, None, debugger);
        let gdb = SupervisedChild::new(blocked.with_original_state(|| command.spawn()).map_err(ReplayError::Gdb)?)?;
        let ending = Ending { blocked: &blocked, gdb: Some(gdb.descriptor()) };
        let served = serve_one(&listener, &mut debuggee, &ending);
        drop(debuggee);
        if served.is_err() || ending.is_signalled() {
            gdb.kill();
            return served.map(|()| Outcome::Killed(blocked.termination_signal().unwrap_or_default()));
        }
        loop {
            if let Woken::Ended(outcome) = gdb.wait(&blocked, None, None)? {
                return Ok(outcome);
            }
        }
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
        fs::write(stand_in, image::stand_in(&fs::read(library)?)?)?;
        let unwinder = FileUnwinder::open(library).ok_or_else(|| io::Error::other("the runtime is no ELF file"))?;
        let selected = self.selection.only().unwrap_or(0);
        let image = process_tree::images_from(&self.recording, selected).pop().unwrap_or(selected);
        let budget = self.checkpoint_bytes.unwrap_or(CHECKPOINT_BYTES);
        Debuggee::new(Timeline::new(self, blocked, image, budget, notify)?, unwinder, stand_in)
    }
}

fn has_debug_info(program: &Path) -> bool {
    let bytes = fs::read(program).unwrap_or_default();
    object::File::parse(&*bytes).is_ok_and(|file| file.has_debug_symbols())
}

fn serve_one(listener: &Listener, debuggee: &mut Debuggee<'_>, ending: &Ending<'_>) -> Result<(), ServerError> {
    listener.accept(ending)?.map_or(Ok(()), |socket| connection::serve(&socket, debuggee, ending))
}
