//! Passes each of gdb's packets to the rank that it is about, and answers those about the whole job.

use super::Job;
use crate::DebugError;
use crate::server::connection::Served;
use crate::server::packets::{ERROR, number, transferred};
use crate::server::target::{Debuggee, tid_of};
use gdbstub::stub::MultiThreadStopReason as StopReason;
use gdbstub::target::ext::extended_mode::ExtendedMode;
use relive_checkpoints::timeline::Interrupt;

/// The ranks that gdb means. Each of them has been started.
#[derive(Clone, Copy, Debug)]
pub(super) struct Routes {
    /// That of the present packet.
    pub(super) present: u32,
    /// That of packets which name none.
    general: u32,
    /// That of the user's inferior.
    pub(super) selected: u32,
    /// The only one that gdb resumes, if it does not resume all.
    pub(super) resumed: Option<u32>,
    /// The same for all runs backwards, until gdb names another.
    of_reverse: Option<u32>,
}

impl Routes {
    pub(super) fn to(rank: u32) -> Self {
        Self { present: rank, general: rank, selected: rank, resumed: None, of_reverse: None }
    }
}

fn rank_of_process(pid: &str) -> Option<u32> {
    u32::try_from(number(pid)?).ok()?.checked_sub(1)
}

/// The rank in an id such as `p2.989681`.
fn rank_of_thread(id: &str) -> Option<u32> {
    rank_of_process(id.strip_prefix('p')?.split('.').next()?)
}

fn decoded(digits: &str) -> Option<String> {
    (0..digits.len()).step_by(2).map(|at| Some(char::from(number(digits.get(at..at + 2)?)? as u8))).collect()
}

impl Job<'_> {
    /// Makes `rank` the one that the present packet is about.
    fn route(&mut self, rank: u32) {
        let client = self.process().client;
        self.routes.present = rank;
        self.process().client = client;
    }

    /// The rank that the packet names or implies.
    fn addressee(&mut self, body: &str) -> Option<u32> {
        if let Some(id) = body.strip_prefix("Hg") {
            self.routes.general = rank_of_thread(id).filter(|&rank| self.is_live(rank))?;
        } else if let Some(id) = body.strip_prefix("Hc") {
            self.routes.of_reverse = rank_of_thread(id);
        } else if let Some(actions) = body.strip_prefix("vCont;") {
            // A step comes first, and an action for all other threads last.
            let rank_of = |action: &str| rank_of_thread(action.split_once(':')?.1);
            let first = rank_of(actions.split(';').next()?);
            self.routes.resumed = if actions.split(';').all(|action| rank_of(action) == first) { first } else { None };
            return first;
        } else if body == "bs" || body == "bc" {
            self.routes.resumed = self.routes.of_reverse;
            return self.routes.resumed.or(Some(self.routes.selected));
        } else if body.starts_with("qRcmd,") || body.starts_with("vRun") {
            return Some(self.routes.selected);
        }
        let id = ["T", "qGetTLSAddr:", "qThreadExtraInfo,"].iter().find_map(|start| body.strip_prefix(start));
        id.and_then(rank_of_thread)
            .or_else(|| rank_of_process(body.strip_prefix("qXfer:exec-file:read:")?.split(':').next()?))
    }

    fn attach(&mut self, rank: u32, interrupt: Interrupt<'_>) -> Result<(), DebugError> {
        self.start(rank)?;
        self.rank(rank).debuggee.restart()?;
        self.rank(rank).waits_at = Some(0);
        self.align(rank, interrupt)?;
        self.rank(rank).debuggee.refresh()?;
        self.route(rank);
        self.routes = Routes::to(rank);
        Ok(())
    }

    /// Lists the threads for a gdb without XML.
    fn thread_ids(&self) -> Vec<u8> {
        let debuggees = self.ranks.values().map(|rank| &rank.debuggee);
        let ids: Vec<String> = debuggees
            .flat_map(|it| it.threads().map(|thread| format!("p{:x}.{:x}", it.pid(), tid_of(thread))))
            .collect();
        if ids.is_empty() { b"l".to_vec() } else { format!("m{}", ids.join(",")).into_bytes() }
    }
}

impl<'a> Served<'a> for Job<'a> {
    fn process(&mut self) -> &mut Debuggee<'a> {
        &mut self.rank(self.routes.present).debuggee
    }

    fn reply_to(&mut self, body: &str, interrupt: Interrupt<'_>) -> Result<Option<Vec<u8>>, DebugError> {
        let named = self.addressee(body).filter(|rank| self.ranks.contains_key(rank));
        self.route(named.unwrap_or(self.routes.general));
        if let Some(part) = body.strip_prefix("qXfer:threads:read::") {
            let list: String = self.ranks.values().map(|rank| rank.debuggee.thread_list()).collect();
            return Ok(transferred(format!("<threads>{list}</threads>").as_bytes(), part));
        } else if body == "qfThreadInfo" {
            return Ok(Some(self.thread_ids()));
        } else if let Some(pid) = body.strip_prefix("vAttach;") {
            let Some(rank) = rank_of_process(pid).filter(|&rank| !self.is_live(rank)) else {
                return Ok(Some(ERROR.to_vec()));
            };
            match self.attach(rank, interrupt) {
                Err(DebugError::Rank(why)) => {
                    return Ok(Some(format!("E.{}", why.replace(['#', '$', '*', '}'], "?")).into_bytes()));
                }
                attached => attached?,
            }
        } else if let Some(pid) = body.strip_prefix("D;").or(body.strip_prefix("vKill;")) {
            if let Some(rank) = rank_of_process(pid).and_then(|rank| self.ranks.get_mut(&rank)) {
                rank.debuggee.await_run();
            }
            return Ok(Some(b"OK".to_vec()));
        } else if body.starts_with("vRun") {
            self.now = 0;
            self.routes = Routes::to(self.routes.present);
            for rank in self.live().into_iter().chain([self.routes.present]) {
                self.rank(rank).debuggee.restart()?;
                self.rank(rank).waits_at = Some(0);
            }
        } else if let Some(command) = body.strip_prefix("qRcmd,").and_then(decoded)
            && let Some(lines) = self.answer(&command)?
        {
            self.process().messages.extend(lines.into_iter().map(|line| line + "\n"));
            return Ok(Some(b"OK".to_vec()));
        }
        Ok(self.process().answer_extension(body))
    }

    fn go(&mut self, interrupt: Interrupt<'_>) -> Result<StopReason<u64>, DebugError> {
        let client = self.process().client;
        self.ranks.values_mut().for_each(|rank| rank.debuggee.client = client);
        let (stopped, reply) = self.move_job(interrupt)?;
        let mut messages = Vec::new();
        for rank in self.ranks.values_mut() {
            rank.debuggee.refresh()?;
            messages.append(&mut rank.debuggee.messages);
        }
        self.routes.present = stopped;
        self.routes.general = stopped;
        self.process().messages = messages;
        Ok(reply)
    }
}
