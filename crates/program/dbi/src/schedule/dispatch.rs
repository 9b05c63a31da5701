//! The dispatcher's part in scheduling: it makes the ticks that translated code has not made, and runs stops and steps.

use super::{Cause, Pace, RESTORER, Scheduler, SyscallAction};
use crate::context_switch::kernel_boundary;
use crate::engine::{Arrival, Engine};
use crate::host::Host;
use crate::spill_area::Area;
use crate::tool::Tool;
use crate::translate::BlockExit;
use core::arch::asm;

/// Whether the calling thread's ticks count at present.
fn is_counting(scheduler: &dyn Scheduler) -> bool {
    let Some(offset) = scheduler.suspend_word() else { return true };
    let word: u64;
    // SAFETY: the scheduler names a word of the thread-local storage, which translated code reads in the same way.
    unsafe {
        asm!("mov {}, fs:[{}]", out(reg) word, in(reg) i64::from(offset),
            options(nostack, readonly, preserves_flags));
    }
    word == 0
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Whether counting is suspended in the calling thread.
    pub(crate) fn is_suspended(&self) -> bool {
        self.host.scheduler().is_some_and(|scheduler| !is_counting(scheduler))
    }

    /// Like [`Self::find`], but first makes a tick if `ticks` is set, and stops the thread if that is due.
    pub(crate) fn arrive(&self, area: &mut Area, ip: u64, from: Arrival, ticks: bool) {
        area.progress.settle();
        if core::mem::take(&mut area.is_trap_due) {
            return self.raise_trap(area, ip, ticks);
        }
        let is_counted = self.find(area, ip, from);
        let (Some(scheduler), true) = (self.host.scheduler(), is_counted) else { return };
        if ticks {
            area.progress.tick();
        }
        if area.is_stepping || area.progress.is_due() {
            self.stop(area, scheduler, Cause::Due);
        }
    }

    /// Whether the calling thread is in counted code if it is at `ip`.
    pub(crate) fn is_counted_now(&self, ip: u64) -> bool {
        self.host.scheduler().is_some_and(|scheduler| is_counting(scheduler) && scheduler.counts(ip))
    }

    /// Makes the tick that was pending when a signal interrupted a branch to `ip`.
    pub(crate) fn complete_tick(&self, area: &Area, ip: u64) {
        let Some(scheduler) = self.host.scheduler() else { return };
        let mut code = [0; RESTORER.len()];
        if scheduler.counts(ip) && is_counting(scheduler) && self.host.read(ip, &mut code) > 0 && code != RESTORER {
            area.progress.tick();
        }
    }

    /// Handles a thread that has reached a point of the scheduler. It would continue at the cache address `back`.
    pub(crate) fn reach_point(&self, area: &mut Area, ip: u64, back: u64) {
        (area.context.ip, area.target) = (ip, back);
        if let Some(scheduler) = self.host.scheduler().filter(|&scheduler| is_counting(scheduler)) {
            self.stop(area, scheduler, Cause::Point);
        }
    }

    /// Calls the scheduler, and then looks the code up afresh, because other threads may have changed it meanwhile.
    fn stop(&self, area: &mut Area, scheduler: &dyn Scheduler, cause: Cause) {
        self.release_cache(area);
        area.is_stepping = scheduler.stop(&area.progress, &mut area.context, cause) == Pace::Step;
        self.after_stop(area);
        let ip = area.context.ip;
        // A single step has no points, so it also takes a thread past the one that it has just reached.
        if !(area.is_stepping || cause == Cause::Point) || !self.find_step(area, ip) {
            self.find(area, ip, Arrival::Dispatcher);
        }
    }

    /// Offers the system call at exit `out` to the scheduler. Returns `false` if the call is still to be made.
    pub(crate) fn schedule_syscall(&self, area: &mut Area, out: &BlockExit) -> bool {
        let Some(scheduler) = self.host.scheduler() else { return false };
        self.release_cache(area);
        match scheduler.before_syscall(&area.progress, &mut area.context) {
            SyscallAction::Execute => {
                if self.claim_cache(area, out.target) {
                    area.after = area.target;
                    area.context.ip = out.ip;
                }
                return false;
            }
            SyscallAction::Report => {
                area.is_reported = true;
                self.call_outside_cache(area);
            }
            SyscallAction::Return(result) => self.complete_syscall(area, out, result),
            SyscallAction::Resume => _ = self.find(area, area.context.ip, Arrival::Dispatcher),
        }
        true
    }

    /// Makes the thread's system call return through the dispatcher, and releases the cache until then.
    pub(crate) fn call_outside_cache(&self, area: &mut Area) {
        self.release_cache(area);
        area.reported_until = core::mem::replace(&mut area.after, kernel_boundary::report());
        area.target = kernel_boundary::kernel();
    }

    /// Tells the scheduler that the thread is back from a system call, if it asked for that. Returns the cache address
    /// that follows the call.
    pub(crate) fn report_syscall(&self, area: &mut Area, has_signal: bool) -> u64 {
        let after = core::mem::take(&mut area.reported_until);
        if core::mem::take(&mut area.is_reported)
            && let Some(scheduler) = self.host.scheduler()
        {
            scheduler.after_syscall(&area.progress, has_signal);
        }
        after
    }

    /// The first function that a new thread runs, on its translator stack.
    pub(crate) unsafe extern "C" fn start_thread(area: *mut Area) {
        // SAFETY: as in `serve_area`.
        let (area, engine) = unsafe { (&mut *area, &*(*area).engine.cast::<Self>()) };
        // SAFETY: a block belongs to the area's thread.
        unsafe {
            if let Some(block) = area.block.as_ref() {
                block.enter();
                engine.emulate(area, true, |kernel, _| kernel.starts());
                area.hide_trap_flag();
                engine.watch_untranslated(area);
                return block.leave();
            }
        }
        if let Some(scheduler) = engine.host.scheduler() {
            engine.release_cache(area);
            scheduler.thread_starts(&area.progress);
        }
        // The parent cannot do this, because the code depends on the new thread's suspend word.
        engine.find(area, area.context.ip, Arrival::Dispatcher);
    }
}
