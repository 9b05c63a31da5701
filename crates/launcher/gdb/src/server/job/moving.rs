//! Moves the ranks along the job's [`Order`].
//!
//! Forwards they take turns. Backwards each rank searches its own past, the latest of their stops counts, and the
//! others go to where they waited at that time.

use super::Job;
use crate::DebugError;
use crate::server::monitor;
use crate::server::target::{Motion, tid_of};
use gdbstub::common::Signal;
use gdbstub::stub::MultiThreadStopReason as StopReason;
use gdbstub::target::ext::base::reverse_exec::ReplayLogPosition;
use relive_checkpoints::timeline::{Arrival, Interrupt, Place};
use relive_timeline::messages::Order;
use relive_trace::control::debugger::{Reason, Stop};
use relive_trace::layout::fatal::is_crash_signal;

/// The rank that has stopped, and the reply for gdb.
type Stopped = (u32, StopReason<u64>);

fn place_of(steps: u64) -> Place {
    match steps {
        0 => Place::Start,
        Order::END => Place::End,
        _ => Place::MpiStep(steps),
    }
}

impl Job<'_> {
    pub(super) fn move_job(&mut self, interrupt: Interrupt<'_>) -> Result<Stopped, DebugError> {
        let asked = self.routes.present;
        let motion = self.rank(asked).debuggee.take_motion();
        self.undone_write = None;
        self.ranks.values_mut().for_each(|rank| rank.debuggee.end_feigned_step());
        for (&number, rank) in &mut self.ranks {
            let order = rank.debuggee.order;
            let calls_function = rank.debuggee.scratch.diverted().is_some() && !motion.is_reverse;
            if order.is_none() && !calls_function {
                continue;
            }
            if number != asked
                && let (Some(thread), Some(_)) = (motion.stepping, self.routes.resumed)
            {
                // gdb first steps another rank over its breakpoint.
                return Ok((asked, self.rank(asked).debuggee.feign_step(thread)));
            }
            rank.debuggee.set_motion(if number == asked { motion } else { motion.of_others() });
            let reply = rank.debuggee.execute(interrupt)?;
            if let Some(monitor::Order::Visit(_)) = order {
                self.follow(number)?;
            }
            return Ok((number, reply));
        }
        if motion.is_reverse { self.backward(asked, motion, interrupt) } else { self.forward(asked, motion, interrupt) }
    }

    fn is_resumed(&self, rank: u32) -> bool {
        self.routes.resumed.is_none_or(|only| only == rank)
    }

    /// The index of the stretch in which a live rank is, or at whose end it waits.
    fn stretch(&self, rank: u32) -> usize {
        let debuggee = &self.ranks[&rank].debuggee;
        let steps = debuggee.timeline.mpi_steps();
        self.server.order.stretch_of(rank, steps + u64::from(!debuggee.is_at_mpi_step(steps)))
    }

    /// Takes `rank` to where it waits during the present stretch.
    pub(super) fn align(&mut self, rank: u32, interrupt: Interrupt<'_>) -> Result<(), DebugError> {
        assert!(self.now <= self.server.order.stretches().len(), "the job is in a stretch, or at its end");
        let steps = self.server.order.steps_before(rank, self.now);
        let rank = self.rank(rank);
        if rank.waits_at.replace(steps) != Some(steps) {
            rank.debuggee.move_quietly(place_of(steps), interrupt)?;
        }
        Ok(())
    }

    /// Aligns all ranks but `kept`. Ctrl-C does not end that, because it would leave an inconsistent state.
    fn align_all(&mut self, kept: Option<u32>) -> Result<(), DebugError> {
        let blocked = self.blocked;
        let mut is_ended = || blocked.poll_termination().is_some_and(|it| it != rustix::process::Signal::INT.as_raw());
        self.live().into_iter().filter(|&rank| Some(rank) != kept).try_for_each(|rank| self.align(rank, &mut is_ended))
    }

    /// Takes the job to the time at which `rank` is.
    fn follow(&mut self, rank: u32) -> Result<(), DebugError> {
        self.now = self.stretch(rank);
        self.rank(rank).waits_at = None;
        self.align_all(Some(rank))
    }

    fn at_edge(&self, rank: u32, pos: ReplayLogPosition) -> Stopped {
        (rank, StopReason::ReplayLog { tid: self.ranks[&rank].debuggee.threads().next().map(tid_of), pos })
    }

    /// The next live rank, and the index of its last stretch before that of another one.
    fn next_turn(&self) -> Option<(u32, usize)> {
        let mut coming =
            (self.now..).zip(&self.server.order.stretches()[self.now..]).filter(|(_, it)| self.is_live(it.rank));
        let (first, stretch) = coming.next()?;
        Some((
            stretch.rank,
            coming.take_while(|(_, it)| it.rank == stretch.rank).last().map_or(first, |(index, _)| index),
        ))
    }

    fn forward(&mut self, asked: u32, motion: Motion, interrupt: Interrupt<'_>) -> Result<Stopped, DebugError> {
        while let Some((rank, last)) = self.next_turn() {
            assert!(last >= self.now, "each turn moves the job forwards");
            let goal = self.server.order.stretches()[last].until;
            let has_to_move = !self.rank(rank).debuggee.is_at_mpi_step(goal);
            let own = if rank == asked { motion } else { motion.of_others() };
            if has_to_move && let Some(reply) = self.run_until(rank, goal, own, interrupt)? {
                self.now = self.stretch(rank);
                self.rank(rank).waits_at = None;
                return Ok(if self.is_resumed(rank) {
                    (rank, reply)
                } else {
                    self.with_signal(asked, None, Signal::SIGINT)
                });
            }
            self.rank(rank).waits_at = Some(goal);
            self.now = last + 1;
            if own.stepping.is_some() && goal == Order::END {
                return Ok(self.at_edge(asked, ReplayLogPosition::End));
            }
            if own.stepping.is_some() && has_to_move && self.routes.resumed.is_some() {
                // After a step over a breakpoint gdb resumes the other ranks too, and then their stops count.
                return Ok(self.with_signal(asked, own.stepping, Signal::SIGTRAP));
            }
            if interrupt() {
                return Ok(self.with_signal(asked, None, Signal::SIGINT));
            }
        }
        self.now = self.server.order.stretches().len();
        Ok(self.at_edge(self.routes.resumed.unwrap_or(self.routes.selected), ReplayLogPosition::End))
    }

    fn with_signal(&self, rank: u32, thread: Option<u32>, signal: Signal) -> Stopped {
        let thread = thread.or_else(|| self.ranks[&rank].debuggee.threads().next()).unwrap_or(0);
        (rank, StopReason::SignalWithThread { tid: tid_of(thread), signal })
    }

    /// Runs `rank` to the step `goal`. Returns the reply if it stops before that.
    fn run_until(
        &mut self,
        rank: u32,
        goal: u64,
        motion: Motion,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<StopReason<u64>>, DebugError> {
        let is_resumed = self.is_resumed(rank);
        let debuggee = &mut self.rank(rank).debuggee;
        // A rank never dies, because gdb could not take it back then.
        if let Some(Reason::Signal(_)) = debuggee.reason() {
            return Ok(None);
        }
        if !is_resumed {
            debuggee.move_quietly(place_of(goal), interrupt)?;
            return Ok((debuggee.reason() == Some(Reason::Interrupt)).then_some(StopReason::DoneStep));
        }
        debuggee.timeline.mpi_goal = goal;
        debuggee.set_motion(motion);
        let reply = debuggee.execute(interrupt)?;
        Ok(match debuggee.timeline.now {
            Arrival::Gone(_) => {
                debuggee.timeline.go_before_exit(&mut || false)?;
                (goal != Order::END).then(|| self.at_edge(rank, ReplayLogPosition::End).1)
            }
            // The launcher has ended this rank.
            Arrival::End(_) | Arrival::At(Stop { reason: Reason::Limit, .. }) if goal == Order::END => None,
            Arrival::At(Stop { reason: Reason::Signal(number), .. })
                if goal == Order::END && !is_crash_signal(number) =>
            {
                None
            }
            _ if debuggee.is_at_mpi_step(goal) => None,
            _ => Some(reply),
        })
    }

    fn backward(&mut self, asked: u32, motion: Motion, interrupt: Interrupt<'_>) -> Result<Stopped, DebugError> {
        let was_waiting = self.rank(asked).waits_at.is_some();
        let mut ranks = self.live();
        ranks.retain(|&rank| self.is_resumed(rank));
        ranks.sort_by_key(|&rank| std::cmp::Reverse(self.stretch(rank)));
        let mut latest: Option<Stopped> = None;
        for rank in ranks {
            if latest.is_some_and(|(found, _)| self.stretch(found) > self.stretch(rank)) {
                break;
            }
            let own = if rank == asked { motion } else { motion.of_others() };
            self.rank(rank).waits_at = None;
            let debuggee = &mut self.rank(rank).debuggee;
            debuggee.set_motion(own);
            let reply = debuggee.execute(interrupt)?;
            let is_interrupted = debuggee.reason() == Some(Reason::Interrupt);
            let has_stopped = own.stepping.is_some() || !matches!(debuggee.timeline.now, Arrival::Start(_));
            if has_stopped && latest.is_none_or(|(found, _)| self.stretch(found) < self.stretch(rank)) {
                latest = Some((rank, reply));
            }
            if is_interrupted {
                latest = Some((rank, reply));
                break;
            }
        }
        let Some((rank, reply)) = latest else {
            self.now = 0;
            self.align_all(None)?;
            return Ok(self.at_edge(asked, ReplayLogPosition::Begin));
        };
        if motion.stepping.is_some() && self.routes.resumed.is_some() && !was_waiting && self.stretch(rank) < self.now {
            // As forwards, a step over a breakpoint ends in the call in which the rank has waited.
            self.align(rank, interrupt)?;
            return Ok(self.with_signal(rank, motion.stepping, Signal::SIGTRAP));
        }
        if let (StopReason::Watch { addr, .. }, Some(Stop { access: None, .. })) =
            (reply, self.rank(rank).debuggee.timeline.now.stop())
        {
            self.undone_write = Some((rank, addr));
        }
        self.follow(rank)?;
        Ok((rank, reply))
    }
}
