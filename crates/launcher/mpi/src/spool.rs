//! The launcher's part of the [spool](relive_trace::mpi::spool), through which replaying ranks pass the payloads that
//! their traces lack.
//!
//! A sender waits while it is far ahead of a receiver, which bounds the spool. That receiver may in turn wait for a later
//! message of the sender. So the launchers tell each other whose rank waits, and release the senders if all do.

use super::files::{share, store_path};
use super::{Activity, Board, JobTrace, Stage, Status};
use relive_control_block::control_block::ControlBlock;
use relive_processes::{private_folder, procfs};
use relive_trace::control::rank;
use relive_trace::job;
use relive_trace::mpi::marks::{REGENERATED, REGENERATING};
use relive_trace::mpi::spool::{BELLS, ENDED, INBOX};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// How often a launcher looks whether its rank waits.
const POLL: Duration = Duration::from_millis(10);
/// For how long all ranks must wait for payloads before that counts as a deadlock. It is reported, and ends the replay.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The spool as one rank uses it. The others learn that this rank has ended when it is dropped.
#[derive(Debug)]
pub struct Spool {
    board: Board,
    rank: u32,
    folder: File,
    /// The file in which the rank keeps its payloads, and the temporary folder in the rank's that holds it.
    kept: Option<(File, PathBuf)>,
}

impl Spool {
    /// Prepares the spool on `board` for the ranks of `trace`. Each of them may do so.
    ///
    /// # Errors
    /// If its files cannot be created.
    pub fn create(trace: &JobTrace, board: &Board) -> io::Result<()> {
        private_folder::create_all(board.folder())?;
        for rank in (0..trace.size()).filter(|&rank| trace.has_gaps(rank)) {
            private_folder::create_all(&board.folder().join(format!("{INBOX}{rank}")))?;
        }
        let bells = File::options().write(true).create(true).truncate(false).open(board.folder().join(BELLS))?;
        bells.set_len(u64::from(trace.size()) * size_of::<u32>() as u64)
    }

    /// Opens the spool for `rank`, if `board` has one. With `keeps`, the rank stores what it receives in its trace.
    ///
    /// # Errors
    /// If a file cannot be opened.
    pub fn open(trace: &JobTrace, board: &Board, rank: u32, keeps: bool) -> io::Result<Option<Self>> {
        if !board.folder().join(BELLS).exists() {
            return Ok(None);
        }
        let mut spool = Self { board: board.clone(), rank, folder: File::open(board.folder())?, kept: None };
        if keeps && !trace.replays_alone(rank) {
            let own = job::rank_folder(trace.folder(), rank);
            procfs::remove_stale_folders(&own, REGENERATING);
            let temporary = own.join(format!("{REGENERATING}{}", std::process::id()));
            private_folder::create(&temporary)?;
            spool.kept = Some((private_folder::create_file(&temporary.join(REGENERATED))?, temporary));
        }
        Ok(Some(spool))
    }

    /// The files that the rank writes.
    pub fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        [self.folder.as_fd()].into_iter().chain(self.kept.as_ref().map(|(file, _)| file.as_fd()))
    }

    /// Tells the runtime where the files are. A rank that `is_confined` inherits the [`Self::descriptors`].
    pub fn install(&self, shared: &rank::Spool, is_confined: bool) {
        let share =
            |file, to| if is_confined { store_path(&procfs::inherited_path(file), to) } else { share(file, to) };
        share(&self.folder, &shared.folder);
        if let Some((file, _)) = &self.kept {
            share(file, &shared.kept);
        }
    }

    /// Makes what the rank has received a part of its trace.
    ///
    /// # Errors
    /// If the file cannot be moved there.
    pub fn keep(&self) -> io::Result<()> {
        let Some((_, temporary)) = &self.kept else { return Ok(()) };
        fs::rename(temporary.join(REGENERATED), temporary.with_file_name(REGENERATED))
    }

    /// Publishes whether the rank waits, and ends waits that no rank can end, until the sender of `stop` is dropped.
    pub fn supervise(&self, shared: &ControlBlock, stop: &Receiver<()>) {
        let shared = &shared.control().rank.spool;
        let (mut own, mut finished) = (Status::default(), 0);
        let (mut seen, mut since) = (Vec::new(), Instant::now());
        while stop.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
            let before = std::mem::replace(&mut finished, shared.finished_waits.load(Acquire));
            let status = if before == finished { status_of(shared, finished) } else { Status::default() };
            if status != own {
                self.board.publish(self.rank, &status);
                (own, since) = (status, Instant::now());
                continue;
            }
            if own.activity == Activity::Busy {
                continue;
            }
            let Some(waiting) = self.all_waiting() else {
                since = Instant::now();
                continue;
            };
            if own.activity == Activity::Waits {
                shared.releases.fetch_add(1, AcqRel);
            } else if waiting != seen {
                (seen, since) = (waiting, Instant::now());
            } else if since.elapsed() > DEADLOCK_TIMEOUT {
                shared.is_stuck.store(1, Release);
            }
        }
    }

    /// The statuses of all ranks, if each waits or has ended.
    fn all_waiting(&self) -> Option<Vec<Status>> {
        let waits = |status: &Status| status.stage == Stage::Done || status.activity != Activity::Busy;
        self.board.statuses().map(|status| status.filter(waits)).collect()
    }
}

/// The status of a rank that has ended no wait for a while.
fn status_of(shared: &rank::Spool, progress: u64) -> Status {
    let activity = match [&shared.senders_waiting, &shared.receivers_waiting].map(|count| count.load(Acquire)) {
        [0, 0] => return Status::default(),
        [0, _] => Activity::WaitsForMessage,
        _ => Activity::Waits,
    };
    Status { activity, progress, ..Status::default() }
}

impl Drop for Spool {
    fn drop(&mut self) {
        if let Some((_, temporary)) = &self.kept {
            let _ = fs::remove_dir_all(temporary);
        }
        // If this fails, the ranks that wait for this one find that all wait.
        let _ = File::create(Path::new(self.board.folder()).join(format!("{ENDED}{}", self.rank)));
    }
}
