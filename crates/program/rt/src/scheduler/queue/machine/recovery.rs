//! The transitions that take a domain from a member which cannot pass it on, because it is dead or stopped.

use super::{Holder, Host, Machine, Sharer, State};
use crate::state::invariant::Invariant;
use core::sync::atomic::Ordering::Relaxed;
use relive_trace::control::scheduler::Member;

impl<H: Host> Machine<'_, H> {
    /// Frees the members of processes that are gone.
    pub(super) fn free_dead(&self) {
        let mut last_pid = 0;
        let mut is_gone = false;
        for (_, other) in self.all() {
            let pid = other.pid.load(Relaxed);
            if pid != last_pid {
                last_pid = pid;
                is_gone = !self.host.process_exists(pid);
            }
            if is_gone {
                self.store(&other.state, State::Free as u32);
            }
        }
    }

    /// Replaces the holder of the shared domain if it belongs to another process, and was killed, or stopped before its run.
    pub(super) fn replace_shared_holder(&mut self) {
        let holder = Holder::of(self.table.shared);
        let Some(member) = holder.index().and_then(|index| self.table.members.get(index as usize)) else { return };
        let process = member.process.load(Relaxed);
        if process == self.process.index {
            return;
        }
        let tid = member.tid.load(Relaxed);
        let is_running = matches!(holder, Holder::Running(_));
        if self.host.has_ended(tid) {
            if is_running {
                self.store(&member.state, State::Killed as u32);
            }
            self.pass_over(|other| {
                other.process.load(Relaxed) == process && self.host.has_ended(other.tid.load(Relaxed))
            });
        } else if !is_running && self.host.is_stopped(tid) {
            self.store(&member.state, State::InKernel as u32);
        } else {
            return;
        }
        self.pass_on_shared();
    }

    /// Keeps members that seem dead from being chosen. They cannot be freed: a thread has its creator's id until it starts, so
    /// it may well live. If it does, its first poll makes it runnable again.
    fn pass_over(&self, seems_dead: impl Fn(&Member) -> bool) {
        for (_, member) in self.all() {
            if State::of(member) == State::Runnable && seems_dead(member) {
                self.store(&member.state, State::InKernel as u32);
            }
        }
    }

    /// Frees the sharers that were killed. While there is one, a signal may stop only some members of the process, so this also
    /// replaces a holder that was stopped before its run.
    pub(in crate::scheduler) fn check_sharers(&mut self, has_slept_long: bool) {
        let mut has_sharers = false;
        for sharer in self.host.sharers() {
            has_sharers = true;
            if sharer.has_died {
                self.release(sharer);
                self.host.forget(sharer);
            }
        }
        if has_sharers
            && has_slept_long
            && let holder @ Holder::Chosen(index) = Holder::of(self.domain())
            && self.is_of_process(holder)
            && self.host.is_stopped(self.member(index).tid.load(Relaxed))
        {
            self.store(&self.member(index).state, State::InKernel as u32);
            self.pass_on();
        }
    }

    /// Undoes or completes whatever a dead sharer was doing. The caller may be a sharer that is killed too, so its entry is freed
    /// last, and the next thread can begin again.
    fn release(&mut self, sharer: Sharer) {
        let member = self.member(sharer.member);
        let holder = Holder::of(self.domain());
        if member.thread.load(Relaxed) != sharer.thread {
            // It has freed its entry. If another process has taken that, it may not have got to pass its own domain on.
            if !self.is_shared() && holder == Holder::Running(sharer.member) && !self.is_of_process(holder) {
                self.pass_on();
            }
            return;
        }
        let had_run = holder == Holder::Running(sharer.member) || State::of(member) == State::Killed;
        if State::of(member) == State::Free && !had_run {
            return;
        }
        let other_runs =
            matches!(holder, Holder::Running(index) if index != sharer.member) && self.is_of_process(holder);
        if had_run && !other_runs {
            self.host.free_locks();
        }
        if had_run && !sharer.has_finished {
            self.host.end_recording(sharer);
        }
        self.store(&member.state, if had_run { State::Killed } else { State::InKernel } as u32);
        if had_run {
            // It may have added a thread that it has not created.
            let tid = member.tid.load(Relaxed);
            self.pass_over(|other| other.tid.load(Relaxed) == tid);
        }
        // The first thread that returns from a futex wait releases the futexes of the dead process.
        self.wake(usize::MAX, |other| other.address.load(Relaxed) != 0);
        if had_run && !self.is_shared() {
            // It may have been on its way into the shared domain.
            self.set_shared(false);
            if self.is_of_process(Holder::of(self.table.shared)) {
                self.pass_on_shared();
            }
        }
        if self.is_of_process(holder) && !self.can_hold(holder) || holder == Holder::None {
            self.pass_on();
        }
        self.store(&member.state, State::Free as u32);
    }

    fn is_of_process(&self, holder: Holder) -> bool {
        holder.index().is_some_and(|index| self.member(index).process.load(Relaxed) == self.process.index)
    }

    fn can_hold(&self, holder: Holder) -> bool {
        holder.index().is_some_and(|index| State::of(self.member(index)) == State::Runnable)
    }

    /// Asserts that the holder will end its run, and replaces one that would not. A holder of another process may have been killed
    /// in the middle of a transition, so only that process can tell.
    pub(super) fn check_holder(&mut self) {
        let Some(index) = Holder::of(self.domain()).index() else { return };
        let is_valid = match self.table.members.get(index as usize) {
            None => false,
            Some(holder) if holder.process.load(Relaxed) != self.process.index => self.is_shared(),
            // A sharer may outlive its process for a moment.
            Some(holder) if State::of(holder) == State::Free => !self.host.process_exists(self.process.pid),
            Some(holder) => !State::of(holder).waits(),
        };
        if !is_valid {
            self.host.broken(Invariant::HolderCanRun);
            self.pass_on();
        }
    }
}
