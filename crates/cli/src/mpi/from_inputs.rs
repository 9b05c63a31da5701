//! Replays the ranks of a job from their recorded inputs, without an MPI launcher and without the job's files.
//!
//! Each rank gets a relive process of its own. If traces have gaps, all ranks run at once and supply each other. The
//! output is shown rank by rank, because nothing says how the ranks' lines were mixed.

use super::replay::{JobReplayOptions, Product};
use super::{fresh_name, own_command};
use crate::exit::{self, ExitWith, OWN_FAILURE};
use crate::{embedded, message};
use anyhow::{Context, Result};
use relive_mpi::{Board, JobTrace, Output, Spool};
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::{binary_id, private_folder, procfs};
use rustix::process::Signal;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// How often the processes of the ranks are polled.
const POLL: Duration = Duration::from_millis(5);

/// One replay of some ranks of a job.
pub(crate) struct FromInputs<'a> {
    pub(crate) trace: &'a JobTrace,
    /// The ranks that must reach their ends. The others run only if these need their messages.
    pub(crate) wanted: &'a [u32],
    pub(crate) product: Product<'a>,
    pub(crate) how: JobReplayOptions,
    pub(crate) output: Output,
}

/// The process of one rank.
struct Rank {
    number: u32,
    child: Option<Child>,
    status: Option<u8>,
    /// Its output goes to files, and has not been shown yet.
    is_buffered: bool,
}

impl FromInputs<'_> {
    /// Returns an error unless the wanted ranks have replayed as recorded, or have at least left their product.
    pub(crate) fn run(&self) -> Result<()> {
        let blocked = BlockedSignals::new()?;
        let board = Board::at(Board::folder_in(&embedded::cache_folder()?, &fresh_name()), self.trace.size());
        let uses_spool = self.wanted.iter().any(|&rank| self.trace.has_gaps(rank));
        let suppliers = (0..self.trace.size()).filter(|rank| uses_spool && !self.wanted.contains(rank));
        let rank = |number| Rank { number, child: None, status: None, is_buffered: true };
        let mut ranks: Vec<Rank> = self.wanted.iter().copied().chain(suppliers).map(rank).collect();
        let created =
            if uses_spool { Spool::create(self.trace, &board) } else { private_folder::create_all(board.folder()) };
        let at_once = if uses_spool { ranks.len() } else { binary_id::processors() as usize };
        let status = created
            .with_context(|| format!("create {}", board.folder().display()))
            .and_then(|()| self.supervise(&mut ranks, at_once, &board, &blocked));
        for child in ranks.iter().filter(|rank| rank.status.is_none()).filter_map(|rank| rank.child.as_ref()) {
            procfs::signal(child.id(), Signal::TERM);
        }
        for child in ranks.iter_mut().filter_map(|rank| rank.child.as_mut()) {
            let _ = child.wait();
        }
        let shown = status.and_then(|status| show_rest(&mut ranks, &board, status));
        board.remove();
        match shown? {
            0 => Ok(()),
            OWN_FAILURE if self.has_kept_all() => Ok(()),
            code => Err(ExitWith { code, message: String::new() }.into()),
        }
    }

    /// A rank that has diverged, or whose sender has, keeps the payloads so far. They may suffice to debug it.
    fn has_kept_all(&self) -> bool {
        matches!(self.product, Product::SelfContained(_))
            && self.wanted.iter().all(|&rank| self.trace.replays_alone(rank))
    }

    /// Runs the ranks until the wanted ones have ended, and returns 0 or the status of one that has failed.
    fn supervise(&self, ranks: &mut [Rank], at_once: usize, board: &Board, blocked: &BlockedSignals) -> Result<u8> {
        let keeps = matches!(self.product, Product::SelfContained(_));
        let mut shown = 0;
        loop {
            let running = ranks.iter().filter(|rank| rank.child.is_some() && rank.status.is_none()).count();
            for (index, rank) in
                ranks.iter_mut().enumerate().filter(|(_, it)| it.child.is_none()).take(at_once - running)
            {
                rank.is_buffered = index > 0 || self.output == Output::Hidden;
                let mut command = self.command(rank, board)?;
                rank.child = Some(blocked.with_original_state(|| command.spawn()).context("start a replay")?);
            }
            for rank in ranks.iter_mut().filter(|rank| rank.status.is_none()) {
                rank.poll()?;
            }
            let wanted = &ranks[..self.wanted.len()];
            let is_fatal =
                |&status: &u8| status != 0 && (status != OWN_FAILURE || !keeps && has_reported(ranks, board));
            if let Some(status) = ranks.iter().filter_map(|rank| rank.status).find(is_fatal) {
                return Ok(status);
            }
            let is_reporting = board.has_failed() && !has_reported(ranks, board);
            if wanted.iter().all(|rank| rank.status.is_some()) && !is_reporting {
                return Ok(wanted.iter().filter_map(|rank| rank.status).max().unwrap_or(0));
            }
            while ranks[shown].status == Some(0) && shown + 1 < self.wanted.len() {
                ranks[shown].show(board)?;
                shown += 1;
            }
            if let Some(signal) = blocked.poll_termination() {
                return Ok(exit::of_signal(signal));
            }
            std::thread::sleep(POLL);
        }
    }

    fn command(&self, rank: &Rank, board: &Board) -> Result<Command> {
        let mut words = own_command("replay")?;
        words.extend([self.trace.folder().into(), "--board".into(), board.folder().into()]);
        words.push(format!("--as-rank={}", rank.number).into());
        let is_shown = self.output == Output::Shown && self.wanted.contains(&rank.number);
        words.extend(self.how.flags(if is_shown { Output::Shown } else { Output::Hidden }));
        match self.product {
            Product::SelfContained(kept) if kept.contains(&rank.number) => {
                words.push(OsString::from(format!("--rank={}", rank.number)));
            }
            Product::EventLogs(logs) => words.extend(["--event-logs".into(), logs.folder().into()]),
            _ => {}
        }
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).stdin(Stdio::null());
        if rank.is_buffered {
            let [output, errors] = rank.buffers(board).map(|path| private_folder::create_file(&path));
            command.stdout(output?).stderr(errors?);
        }
        Ok(command)
    }
}

/// Shows the output that is left. That of the ranks that have failed comes last, and only if it explains `status`.
fn show_rest(ranks: &mut [Rank], board: &Board, status: u8) -> Result<u8> {
    let has_failed = |rank: &Rank| rank.status.is_some_and(|status| status != 0);
    ranks.sort_by_key(has_failed);
    for rank in ranks.iter_mut().filter(|rank| rank.child.is_some() && (status != 0 || !has_failed(rank))) {
        rank.show(board)?;
    }
    Ok(status)
}

/// Whether the rank that has failed first has ended, and so has written its report.
fn has_reported(ranks: &[Rank], board: &Board) -> bool {
    board.failed_rank().is_some_and(|failed| ranks.iter().any(|rank| rank.number == failed && rank.status.is_some()))
}

impl Rank {
    fn buffers(&self, board: &Board) -> [PathBuf; 2] {
        ["stdout", "stderr"].map(|stream| board.folder().join(format!("{}.{stream}", self.number)))
    }

    fn show(&mut self, board: &Board) -> Result<()> {
        if !std::mem::take(&mut self.is_buffered) {
            return Ok(());
        }
        let [output, errors] = self.buffers(board);
        let copied = io::copy(&mut File::open(&output)?, &mut io::stdout());
        if copied.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe) {
            return Err(ExitWith { code: exit::of_signal(Signal::PIPE.as_raw()), message: String::new() }.into());
        }
        copied.and_then(|_| io::Write::flush(&mut io::stdout())).context("write the job's output")?;
        let _ = io::copy(&mut File::open(&errors)?, &mut io::stderr());
        let _ = fs::remove_file(output);
        Ok(())
    }

    fn poll(&mut self) -> Result<()> {
        let Some(ended) = self.child.as_mut().map(Child::try_wait).transpose()?.flatten() else { return Ok(()) };
        if let Some(signal) = ended.signal() {
            message::say(format_args!("the replay of rank {} was killed by signal {signal}", self.number));
        }
        self.status =
            Some(ended.code().map_or_else(|| exit::of_signal(ended.signal().unwrap_or(0)), |code| code as u8));
        Ok(())
    }
}
