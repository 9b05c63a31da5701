//! Serves a whole MPI job to gdb, with one inferior for each rank.
//!
//! Each started rank replays alone from its self-contained trace. The server moves the ranks along one [`Order`] of all
//! MPI steps, so each stop is a consistent state, and a rank that has not been started has a position too.
//! `routing` passes packets to the ranks, `moving` moves them, and `commands` has those about messages.

mod commands;
mod moving;
mod routing;

use super::target::Debuggee;
use super::{DebugError, STAND_IN, Server, gdb_command, serve_child};
use relive_checkpoints::CHECKPOINT_BYTES;
use relive_checkpoints::note::Note;
use relive_processes::launch::gdb::{Debugger, add_commands};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::private_folder;
use relive_session::replay::Replayer;
use relive_timeline::messages::{Buffers, Messages, Order};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

/// The traces of a job's ranks. An error is a sentence for the user.
pub trait Traces {
    /// Opens the self-contained trace of `rank`, for the process that calls MPI.
    ///
    /// # Errors
    /// If that trace cannot be derived or read.
    fn open(&self, rank: u32) -> Result<Replayer, String>;

    /// The buffers of its calls.
    ///
    /// # Errors
    /// As for [`Self::open`].
    fn buffers(&self, rank: u32) -> Result<Buffers, String>;

    /// Gets what the user should hear of.
    fn notify(&self, replayer: &Replayer, note: Note);
}

/// A job to be served to gdb.
pub struct JobServer<'a> {
    /// Its ranks.
    pub traces: &'a dyn Traces,
    /// Their calls.
    pub messages: &'a Messages,
    /// The order in which they run.
    pub order: &'a Order,
    /// The ranks that start at once. gdb selects the last of them.
    pub started: &'a [u32],
    /// The most memory that their checkpoints may take together, in place of 1 GB.
    pub checkpoint_bytes: Option<u64>,
}

/// A rank that has been started.
struct Rank<'a> {
    debuggee: Debuggee<'a>,
    /// The result of [`Order::steps_before`] at which it waits; `None` if it is somewhere else.
    waits_at: Option<u64>,
}

struct Job<'a> {
    server: &'a JobServer<'a>,
    blocked: &'a BlockedSignals,
    stand_in: &'a Path,
    /// The file through which `goto-send` tells gdb what to do next.
    script: &'a Path,
    replayers: &'a [OnceCell<Replayer>],
    notifiers: Vec<Option<&'a mut dyn FnMut(Note)>>,
    ranks: BTreeMap<u32, Rank<'a>>,
    /// The index of the present stretch. Only its rank can be between two MPI steps.
    now: usize,
    routes: routing::Routes,
    /// The rank that has just run backwards to before a call, and the watched address that this call has written.
    undone_write: Option<(u32, u64)>,
}

impl JobServer<'_> {
    /// Starts gdb with `commands` as its standard input, and serves it. Returns gdb's exit status.
    ///
    /// # Errors
    /// [`DebugError`] if gdb or one of the first ranks could not be started.
    ///
    /// # Panics
    /// If a rank runs before its trace has been opened, which would be a bug.
    pub fn serve_gdb(&self, debugger: &Debugger<'_>, commands: File) -> Result<Outcome, DebugError> {
        let blocked = BlockedSignals::new()?;
        let folder = private_folder::temporary("relive-gdb-")?;
        let replayers: Vec<OnceCell<Replayer>> = (0..self.messages.ranks).map(|_| OnceCell::new()).collect();
        let mut notifiers: Vec<_> = replayers
            .iter()
            .map(|cell| move |note| self.traces.notify(cell.get().expect("a rank that runs has been opened"), note))
            .collect();
        let mut job = Job {
            server: self,
            blocked: &blocked,
            stand_in: &folder.path().join(STAND_IN),
            script: &folder.path().join("next.gdb"),
            replayers: &replayers,
            notifiers: notifiers.iter_mut().map(|it| Some(it as &mut dyn FnMut(Note))).collect(),
            ranks: BTreeMap::new(),
            now: 0,
            routes: routing::Routes::to(self.started[0]),
            undone_write: None,
        };
        let mut script =
            vec![include_str!("job.gdb").replace("SCRIPT", &job.script.to_string_lossy().replace('\n', "?"))];
        // gdb would print two lines for each rank.
        script.push(format!("pipe add-inferior -copies {} | cat >/dev/null", self.messages.ranks - 1));
        for &rank in self.started {
            job.start(rank)?;
            script.push(format!("pipe rank {rank} | cat >/dev/null"));
        }
        let (mut command, listener) = gdb_command(folder.path(), &(script.join("\n") + "\n"))?;
        add_commands(command.stdin(commands), None, debugger);
        let gdb = SupervisedChild::new(blocked.with_original_state(|| command.spawn()).map_err(DebugError::Gdb)?)?;
        serve_child(&listener, job, &blocked, &gdb)
    }
}

impl<'a> Job<'a> {
    /// Replays `rank` up to its first instruction, unless that has been done. gdb does not see it yet.
    fn start(&mut self, rank: u32) -> Result<(), DebugError> {
        if self.ranks.contains_key(&rank) {
            return Ok(());
        }
        let opened = self.server.traces.open(rank).map_err(DebugError::Rank)?;
        let failed = || DebugError::Rank(format!("start rank {rank}: that has failed before"));
        let notify = self.notifiers[rank as usize].take().ok_or_else(failed)?;
        let shares = self.server.started.len().max(self.ranks.len() + 1) as u64;
        let server = Server {
            replayer: self.replayers[rank as usize].get_or_init(|| opened),
            checkpoint_bytes: Some(self.server.checkpoint_bytes.unwrap_or(CHECKPOINT_BYTES) / shares),
            stays_before_exec: true,
        };
        let mut debuggee = server.debuggee(self.blocked, self.stand_in, notify)?;
        debuggee.rank = Some(rank);
        debuggee.await_run();
        self.ranks.insert(rank, Rank { debuggee, waits_at: Some(0) });
        Ok(())
    }

    fn rank(&mut self, rank: u32) -> &mut Rank<'a> {
        self.ranks.get_mut(&rank).expect("only a rank that has been started is used")
    }

    /// Whether gdb sees `rank`.
    fn is_live(&self, rank: u32) -> bool {
        self.ranks.get(&rank).is_some_and(|it| !it.debuggee.is_killed)
    }

    fn live(&self) -> Vec<u32> {
        self.ranks.keys().copied().filter(|&rank| self.is_live(rank)).collect()
    }

    /// The number of MPI steps that `rank` has made, or [`Order::END`].
    fn steps(&self, rank: u32) -> u64 {
        if self.is_live(rank) && self.ranks[&rank].waits_at != Some(Order::END) {
            self.ranks[&rank].debuggee.timeline.mpi_steps()
        } else {
            self.server.order.steps_before(rank, self.now)
        }
    }
}
