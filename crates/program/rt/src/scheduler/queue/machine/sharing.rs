//! The transitions with which a process enters and leaves the domain of all processes that share memory.

use super::{Holder, Host, Machine, State};
use core::sync::atomic::Ordering::{Relaxed, Release};

impl<H: Host> Machine<'_, H> {
    /// Moves the holder of this process's own domain, member `index`, into the queue of the shared domain. It stays the holder of
    /// the former. The process's other threads follow once it runs in the latter: a replay must know that it has stopped.
    pub(in crate::scheduler) fn begin_sharing(&mut self, index: u32) {
        self.store(&self.member(index).is_shared, 1);
        self.set_state(self.member(index), State::Runnable);
    }

    /// One step of that member, which must not sleep without a timeout. Returns whether its run has begun.
    pub(in crate::scheduler) fn poll_shared(&mut self, index: u32, has_slept_long: bool) -> bool {
        if has_slept_long {
            self.replace_shared_holder();
        }
        // It may have been passed over while it was stopped.
        self.store(&self.member(index).state, State::Runnable as u32);
        if !self.try_hold_in(self.table.shared, index) {
            return false;
        }
        self.table.shared.clock.fetch_max(self.process.own.clock.load(Relaxed), Relaxed);
        self.set_shared(true);
        true
    }

    /// Takes this process out of the shared domain, which member `index` holds. That thread goes on running.
    pub(in crate::scheduler) fn stop_sharing(&mut self, index: u32) {
        self.store(&self.process.own.holder, Holder::Running(index).word());
        self.set_shared(false);
        self.pass_on_shared();
    }

    pub(super) fn set_shared(&mut self, is_shared: bool) {
        for (_, member) in self.of_process() {
            self.store(&member.is_shared, is_shared.into());
            if is_shared {
                // From now on a sleeping thread must also watch for the death of a holder.
                self.host.ring(member);
            }
        }
        self.host.before_store();
        self.process.is_shared.store(is_shared, Release);
    }

    /// Like [`Self::pass_on`] for the shared domain, to which this process need not belong.
    pub(super) fn pass_on_shared(&mut self) {
        let members = self.all().filter(|(_, member)| member.is_shared.load(Relaxed) != 0);
        let next = self.host.choose(members.filter(|(_, member)| State::of(member) == State::Runnable));
        self.hand_over(self.table.shared, next);
    }
}
