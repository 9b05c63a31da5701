//! A gdb remote server for a replay. It runs the replay under the serial scheduler, forwards and backwards, and shows
//! gdb only the program. `docs/internals/debugger.md` describes the design.

mod connection;
mod entries;
mod files;
mod forks;
mod image;
pub mod job;
mod loops;
mod monitor;
mod packets;
mod peer;
mod registers;
mod scratch;
mod signals;
mod target;
mod thread_list;
mod thread_local;
mod traps;

use crate::DebugError;
pub use connection::Listener;
use connection::{Ending, Served};
use object::Object;
pub use peer::Users;
use relive_checkpoints::CHECKPOINT_BYTES;
use relive_checkpoints::note::Note;
use relive_checkpoints::race_stops::RaceStops;
use relive_checkpoints::timeline::{INTERVAL, Settings, Timeline};
use relive_debuginfo::locate::FileUnwinder;
use relive_debuginfo::names::ElfBytes;
use relive_processes::launch::gdb::{Debugger, add_commands};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild, Woken};
use relive_processes::private_folder;
use relive_session::replay::Replayer;
use relive_store::process_tree;
use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::{fs, io};
use target::Debuggee;

/// The name of the file that gdb loads in place of the runtime. `hide_runtime.py` knows it too.
const STAND_IN: &str = "relive-runtime";

/// A replay to be served to a debugger.
#[derive(Clone, Copy, Debug)]
pub struct Server<'a> {
    /// The trace, and the process to debug.
    pub replayer: &'a Replayer,
    /// The most memory that checkpoints may take, in place of 1 GB.
    pub checkpoint_bytes: Option<u64>,
    /// Debug the chosen program, and not the last one that its process executes.
    pub stays_before_exec: bool,
}

impl<'a> Server<'a> {
    /// Whether gdb should use the server, and not ptrace, with which it can also follow forks and stay across `execve`.
    ///
    /// A parallel recording of several processes does not repeat exactly, and the server debugs only the last program
    /// of a process. An earlier program with debug information is probably more than a wrapper.
    pub fn is_preferred(&self) -> bool {
        let recording = self.replayer.recording();
        let mut earlier = process_tree::images_from(recording, self.replayer.selection().chosen().unwrap_or(0));
        let is_alone = self.replayer.selection().only().is_some() || earlier.len() == recording.processes().count();
        earlier.pop();
        let is_wrapped = || {
            let members = process_tree::members(recording, self.replayer.folder()).into_iter();
            !members.filter(|it| earlier.contains(&it.index)).filter_map(|it| it.program).any(|it| has_debug_info(&it))
        };
        // In such a trace, a process without a schedule has one thread.
        let is_of_hunt = recording.manifest.chaos.is_some() && !recording.has_dropped_schedules();
        recording.manifest.environment_recorded
            && (recording.is_serial() || is_of_hunt || is_alone && (self.stays_before_exec || is_wrapped()))
    }

    /// Serves one client of `listener`. `ready` is called with the program's file once the process waits at its start.
    ///
    /// # Errors
    /// [`DebugError`] if the replay could not be started, or the client has broken the protocol.
    pub fn serve(
        &self,
        listener: &Listener,
        users: Users,
        ready: impl FnOnce(&Path),
        mut notify: impl FnMut(Note),
    ) -> Result<(), DebugError> {
        let (blocked, folder) = (BlockedSignals::new()?, private_folder::temporary("relive-gdb-")?);
        let stand_in = folder.path().join(STAND_IN);
        let mut debuggee = self.debuggee(&blocked, &stand_in, &mut notify)?;
        ready(&debuggee.executable().unwrap_or_default());
        serve_one(listener, users, &mut debuggee, &Ending { blocked: &blocked, gdb: None })
    }

    /// Starts gdb as a client of the server, and stops it at the accesses of `race`. Returns gdb's exit status.
    ///
    /// # Errors
    /// As for [`Self::serve`], and if gdb could not be started.
    pub fn serve_gdb(
        &self,
        debugger: &Debugger<'_>,
        race: Option<&RaceStops>,
        mut notify: impl FnMut(Note),
    ) -> Result<Outcome, DebugError> {
        let (blocked, folder) = (BlockedSignals::new()?, private_folder::temporary("relive-gdb-")?);
        let stand_in = folder.path().join(STAND_IN);
        let (mut command, listener) = gdb_command(folder.path(), include_str!("server/forks.gdb"))?;
        let mut debuggee = self.debuggee(&blocked, &stand_in, &mut notify)?;
        if let Some(race) = race {
            debuggee.timeline.halt_at(race, &mut || Ending { blocked: &blocked, gdb: None }.is_signalled())?;
            debuggee.refresh()?;
        }
        command.args(debuggee.executable());
        // With `--process` the user may type `continue`, as after attaching, or `run`.
        let is_first = self.replayer.selection().chosen().is_none();
        if is_first {
            debuggee.await_run();
        }
        command.args(race.iter().flat_map(|_| ["-ex", if is_first { "run" } else { "continue" }]));
        add_commands(&mut command, None, debugger);
        let gdb = SupervisedChild::new(blocked.with_original_state(|| command.spawn()).map_err(DebugError::Gdb)?)?;
        serve_child(&listener, debuggee, &blocked, &gdb)
    }

    /// Starts lldb with `options` as a client of the server. Returns lldb's exit status.
    ///
    /// # Errors
    /// As for [`Self::serve`], and if lldb could not be started.
    pub fn serve_lldb(&self, options: &[OsString], mut notify: impl FnMut(Note)) -> Result<Outcome, DebugError> {
        let blocked = BlockedSignals::new()?;
        let folder = private_folder::temporary("relive-gdb-")?;
        let stand_in = folder.path().join(STAND_IN);
        let listener = Listener::tcp("0")?;
        let debuggee = self.debuggee(&blocked, &stand_in, &mut notify)?;
        let mut command = Command::new("lldb");
        if self.replayer.packed_root().is_some() {
            command.args(["-O", "settings set target.load-script-from-symbol-file false"]);
        }
        command.args(debuggee.executable()).arg("-o").arg(format!("gdb-remote {}", listener.address())).args(options);
        let lldb = SupervisedChild::new(blocked.with_original_state(|| command.spawn()).map_err(DebugError::Lldb)?)?;
        serve_child(&listener, debuggee, &blocked, &lldb)
    }

    /// Replays up to the start of the selected process. If that process executes other programs, the last one is
    /// debugged: the earlier ones are wrappers.
    fn debuggee(
        self,
        blocked: &'a BlockedSignals,
        stand_in: &'a Path,
        notify: &'a mut dyn FnMut(Note),
    ) -> Result<Debuggee<'a>, DebugError> {
        if !self.replayer.recording().manifest.environment_recorded {
            return Err(DebugError::NeedsInputs(self.replayer.folder().to_owned()));
        }
        let library = &self.replayer.runtime().library;
        if !stand_in.exists() {
            private_folder::write(stand_in, image::stand_in(&fs::read(library)?)?)?;
        }
        let unwinder = FileUnwinder::open(library).ok_or_else(|| io::Error::other("the runtime is no ELF file"))?;
        let selected = self.replayer.selection().chosen().unwrap_or(0);
        let last = process_tree::images_from(self.replayer.recording(), selected).pop().unwrap_or(selected);
        let image = if self.stays_before_exec { selected } else { last };
        let budget = self.checkpoint_bytes.unwrap_or(CHECKPOINT_BYTES);
        let settings = Settings { budget, interval: INTERVAL, shows_output: true };
        Debuggee::new(Timeline::new(self.replayer, blocked, image, settings, notify)?, unwinder, stand_in)
    }
}

/// A gdb that connects to the returned socket, and then runs `script`. Its files are written to `folder`.
fn gdb_command(folder: &Path, script: &str) -> io::Result<(Command, Listener)> {
    let [socket, filter, commands, last] =
        ["socket", "hide_runtime.py", "commands.gdb", "last.gdb"].map(|name| folder.join(name));
    private_folder::write(&commands, include_str!("server/commands.gdb"))?;
    private_folder::write(&filter, include_str!("server/hide_runtime.py"))?;
    private_folder::write(&last, script)?;
    // The temporary folder's path may be too long for a socket, or have a colon.
    let listener = Listener::unix(&socket).or_else(|_| Listener::tcp("0"))?;
    let mut command = Command::new("gdb");
    command.args(["-q", "-iex", "set sysroot", "-ix"]).arg(commands).arg("-x").arg(filter);
    command.arg("-ex").arg(format!("target extended-remote {}", listener.address())).arg("-x").arg(last);
    Ok((command, listener))
}

fn has_debug_info(program: &Path) -> bool {
    let bytes = fs::read(program).unwrap_or_default();
    ElfBytes::parse(&*bytes).is_ok_and(|file| file.has_debug_symbols())
}

fn serve_one<'a>(
    listener: &Listener,
    users: Users,
    debuggee: &mut impl Served<'a>,
    ending: &Ending<'_>,
) -> Result<(), DebugError> {
    listener.accept(users, ending)?.map_or(Ok(()), |socket| connection::serve(&socket, debuggee, ending))
}

/// Serves a debugger that relive has started, and returns its exit status.
fn serve_child<'a>(
    listener: &Listener,
    mut debuggee: impl Served<'a>,
    blocked: &BlockedSignals,
    gdb: &SupervisedChild,
) -> Result<Outcome, DebugError> {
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
