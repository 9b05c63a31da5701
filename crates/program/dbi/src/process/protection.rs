//! Hides from the program that hot pages of its generated code are write-protected (see `cache/protection.rs`).
//!
//! - A write to such a page faults. The handler opens the page, and the instruction runs again.
//! - That fault comes at other moments in a replay than in the recording, so its frame must not land on the program's
//!   stack (see [`signal_stack`]).
//! - The kernel would fail instead of faulting. So memory that a system call may write to is never protected.
//! - Under a [`Kernel`](crate::Kernel) all frames go to a stack of the host anyway, and the host keeps the signal masks.
//! - A program that does something with which this cannot be hidden gets no protection from then on.

pub(super) mod signal_stack;

use super::signals::{cancel_deferral, read_ucontext, write_ucontext};
use crate::cache::page_of;
use crate::context_switch;
use crate::engine::{Arrival, Engine};
use crate::host::Host;
use crate::spill_area::Area;
use crate::tool::Tool;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use relive_sys::linux::constants::{SA_NODEFER, SA_ONSTACK, SIGSEGV};
use relive_sys::linux::signal::{self, Info, bit};
use relive_sys::linux::syscall::number::MADVISE;

/// The exit number of a thread that repeats a write to a page that was protected.
pub(crate) const REOPENED: u32 = u32::MAX - 7;
/// A thread reports every this many self-checks. The number is prime, so that the reports do not follow a loop's period.
const CHECKS_PER_REPORT: i32 = 2039;
/// The `si_code` of an access that the page's protection forbids.
const SEGV_ACCERR: i32 = 2;
/// The first of libc's own two signals.
const SIGCANCEL: usize = 32;

/// What a host must provide so that the translator may write-protect generated code.
pub trait Protector: Sync {
    /// Whether the host keeps `SIGSEGV` unblocked while the program's code runs, from each thread's next system call on.
    fn keeps_faults_unblocked(&self) -> bool;

    /// Under a [`Kernel`](crate::Kernel): called in each thread before it first runs with protected pages.
    fn unblock_faults(&self);

    /// An address in the main thread's stack.
    fn main_stack(&self) -> u64;

    /// Calls `visit` with each range to which the system call may write.
    fn outputs(&self, number: usize, arguments: &[usize; 6], visit: &mut dyn FnMut(Range<u64>));
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// No page has been hot.
    Unused,
    /// Threads get a signal stack, and pages may be protected.
    Active,
    Ended,
}

/// A process's state. The phase changes only under the cache lock.
#[derive(Debug, Default)]
pub(super) struct Protection {
    phase: AtomicU8,
    /// Whether the process has ever had private memory that is writable and executable.
    has_writable_code: AtomicBool,
    /// The signals whose handlers run with `SIGSEGV` blocked.
    blocking_handlers: AtomicU64,
    /// Whether the kernel's action for `SIGSEGV` has `SA_ONSTACK` and the program's does not.
    has_added_flag: AtomicBool,
}

impl Protection {
    fn phase(&self) -> Phase {
        [Phase::Unused, Phase::Active, Phase::Ended][usize::from(self.phase.load(Relaxed))]
    }

    pub(super) fn note_writable_code(&self) {
        self.has_writable_code.store(true, Relaxed);
    }
}

fn pages(range: &Range<u64>) -> Range<u64> {
    page_of(range.start).start..page_of(range.end.max(1) - 1).end
}

impl<H: Host, T: Tool> Engine<H, T> {
    fn protection(&self) -> &Protection {
        &self.process.protection
    }

    /// Handles the report of a thread that is about to check the block at `ip`.
    pub(crate) fn count_checks(&self, area: &mut Area, ip: u64) {
        let (Some(protector), Phase::Unused | Phase::Active) = (self.host.protector(), self.protection().phase())
        else {
            area.checks_left = i32::MAX;
            return;
        };
        area.checks_left = CHECKS_PER_REPORT;
        let mut cache = self.cache.lock();
        if !cache.is_hot(&self.host, ip) || !protector.keeps_faults_unblocked() {
            return;
        }
        // libc then makes all stacks executable, and the kernel cannot put a signal's frame on a protected page.
        if cache.layout.code_kind(protector.main_stack()).is_some() {
            drop(cache);
            return self.end_protection();
        }
        match self.protection().phase() {
            // The other threads get their signal stacks while the page becomes hot again.
            Phase::Unused => {
                self.protection().phase.store(Phase::Active as u8, Relaxed);
                self.update_fault_action();
            }
            Phase::Active => cache.protect(ip),
            Phase::Ended => {}
        }
    }

    pub(super) fn is_protecting(&self) -> bool {
        self.protection().phase() == Phase::Active
    }

    /// Opens the pages that `range` touches. Returns whether one was protected.
    pub(super) fn open_pages(&self, range: &Range<u64>) -> bool {
        let mut cache = self.cache.lock();
        let before = cache.openings;
        cache.open(&pages(range));
        cache.openings != before
    }

    /// Opens all pages for good.
    pub(super) fn end_protection(&self) {
        let mut cache = self.cache.lock();
        let was_active = self.protection().phase() == Phase::Active;
        self.protection().phase.store(Phase::Ended as u8, Relaxed);
        if was_active {
            cache.open(&(0..u64::MAX));
            self.update_fault_action();
        }
    }

    /// Called when the program installs a handler.
    pub(super) fn note_handler(&self, number: usize, flags: usize, mask: u64) {
        let own = bit(number as u32);
        if mask & bit(SIGSEGV) != 0 || number == SIGSEGV as usize && flags as u64 & SA_NODEFER == 0 {
            self.protection().blocking_handlers.fetch_or(own, Relaxed);
        } else {
            self.protection().blocking_handlers.fetch_and(!own, Relaxed);
        }
        // Such a signal would have to be sent again from the signal stack. That could change its order among others, or
        // find it blocked after `sigsuspend`.
        let can_be_sent_again = super::signals::is_fault(number as i32) || matches!(number - number % 2, SIGCANCEL);
        if flags & SA_ONSTACK != 0 && !can_be_sent_again {
            self.end_protection();
        }
    }

    /// Called before the program's handler of a signal runs.
    pub(super) fn before_handler(&self, number: i32) {
        let blocks_faults = self.protection().blocking_handlers.load(Relaxed) & bit(number as u32) != 0;
        if blocks_faults && self.protection().phase() == Phase::Active {
            self.end_protection();
        }
    }

    /// Called when a thread continues after a stop. It may not have made a system call since the host has reserved
    /// `SIGSEGV`.
    pub(crate) fn after_stop(&self, area: &Area) {
        let is_new = self.protection().phase() == Phase::Active && !area.has_signal_stack;
        if is_new && self.host.kernel().is_none() && area.blocked == 0 && signal::is_blocked(SIGSEGV) {
            self.end_protection();
        }
    }

    /// Called before each system call that goes to the kernel.
    pub(super) fn open_outputs(&self, number: usize, area: &Area) {
        let protection = self.protection();
        let is_needed = protection.has_writable_code.load(Relaxed) && protection.phase() != Phase::Ended;
        let (Some(protector), true) = (self.host.protector(), is_needed) else { return };
        let arguments = core::array::from_fn(|index| area.argument(index) as usize);
        if number == MADVISE {
            // It may replace the code with zeroes.
            let start = area.argument(0);
            return self.cache.lock().open(&pages(&(start..start.saturating_add(area.argument(1)))));
        }
        // The call may block, and write at any later time.
        protector.outputs(number, &arguments, &mut |range| {
            let range = pages(&range);
            let mut cache = self.cache.lock();
            cache.open(&range);
            cache.layout.share_writable_code(&range);
        });
    }

    /// Whether the signal is the fault of a write to a protected page. If so, the thread repeats the write when the
    /// handler returns.
    pub(super) fn repeats_write(&self, info: &Info, context: &mut signal::Context, area: *mut Area) -> bool {
        if info.number != SIGSEGV as i32 || info.code != SEGV_ACCERR || self.protection().phase() == Phase::Unused {
            return false;
        }
        // No code that holds the lock writes to the program's memory.
        let mut cache = self.cache.lock();
        if !cache.layout.is_writable_code(info.address() as u64) {
            return false;
        }
        cache.open_written(info.address() as u64);
        // Another thread may have opened the page first. Without any opening since the last try, the fault is the program's.
        // SAFETY: the area is this thread's, and the interrupted code does not use this field.
        if unsafe { (&raw mut (*area).openings_seen).replace(cache.openings) } == cache.openings {
            return false;
        }
        drop(cache);
        let mut program = read_ucontext(context);
        // The write may change the rest of its own block, so the thread must leave that.
        // SAFETY: the thread is attached. One that was in the cache does not use the fields that are written.
        unsafe {
            if self.host.kernel().is_none() {
                cancel_deferral(area);
            }
            if self.recover(&mut program) {
                write_ucontext(context, &program);
                context.set_pc(context_switch::leave());
                (*area).context.ip = program.ip;
                (*area).exit = REOPENED;
            }
        }
        true
    }

    /// Continues before the write. The scheduler has had its stop there, if any.
    pub(crate) fn repeat_write(&self, area: &mut Area) {
        let ip = area.context.ip;
        if !self.is_counted_now(ip) || !self.find_step(area, ip) {
            self.find(area, ip, Arrival::Dispatcher);
        }
    }
}
