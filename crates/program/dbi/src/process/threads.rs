//! Thread creation, fork and thread exit in whole-process translation.
//!
//! A new thread starts with a spill area that its parent has prepared, holding the registers that the program's `clone`
//! would give it. It inherits its parent's gs base, so all signals stay blocked until it has switched to its own area.

use super::signals::block_all_signals;
use crate::context_switch::kernel_boundary;
use crate::engine::Engine;
use crate::host::{Host, read_own_memory};
use crate::register::Gpr;
use crate::spill_area::{Area, Context};
use crate::tool::Tool;
use crate::translate::BlockExit;
use core::ptr::NonNull;
use core::sync::atomic::Ordering;
use relive_sys::linux::constants::{self, CLONE_VM, neg_errno};
use relive_sys::linux::syscall::number::{CLONE, CLONE3, FORK, VFORK};
use relive_sys::linux::syscall::{self, syscall6};

const CLONE_VFORK: u64 = constants::CLONE_VFORK as u64;
const CLONE_THREAD: u64 = constants::CLONE_THREAD as u64;
const EAGAIN: isize = neg_errno::EAGAIN;
const SIGCHLD: u64 = constants::SIGCHLD as u64;
const ENOMEM: i64 = neg_errno::ENOMEM as i64;
const EFAULT: i64 = neg_errno::EFAULT as i64;
const EINVAL: i64 = neg_errno::EINVAL as i64;
/// Words in `struct clone_args`. Word 0 holds the flags, and words 5 and 6 the stack and its size.
const CLONE_WORDS: usize = 11;
/// Size of the first version of `struct clone_args`.
const CLONE_BYTES_MIN: usize = 64;
const STACK: usize = 5;

/// The program's request for a new thread or process.
struct CloneRequest {
    flags: u64,
    /// The child's initial stack pointer, or 0 to keep the parent's.
    stack: u64,
    /// The system call to pass to the kernel.
    number: usize,
    arguments: [usize; 5],
    /// A copy of the `struct clone_args` of [`CLONE3`].
    clone_args: [u64; CLONE_WORDS],
}

impl CloneRequest {
    fn of(number: usize, area: &Area) -> Result<Self, i64> {
        let arguments = [0, 1, 2, 3, 4].map(|index| area.argument(index) as usize);
        let mut request = Self { flags: SIGCHLD, stack: 0, number, arguments, clone_args: [0; CLONE_WORDS] };
        match number {
            FORK => {}
            // Use the equivalent `clone`. The child shares memory, so it is started like a thread.
            VFORK => {
                request.number = CLONE;
                request.flags = CLONE_VM | CLONE_VFORK | SIGCHLD;
                request.arguments = [request.flags as usize, 0, 0, 0, 0];
            }
            CLONE => (request.flags, request.stack) = (arguments[0] as u64, arguments[1] as u64),
            _ => request.read_clone_args()?,
        }
        Ok(request)
    }

    fn read_clone_args(&mut self) -> Result<(), i64> {
        let [address, bytes, ..] = self.arguments;
        let mut read = [0u8; CLONE_WORDS * 8];
        if bytes < CLONE_BYTES_MIN {
            return Err(EINVAL);
        }
        let count = bytes.min(read.len());
        if read_own_memory(address as u64, &mut read[..count]) < count {
            return Err(EFAULT);
        }
        for (word, bytes) in self.clone_args.iter_mut().zip(read.as_chunks::<8>().0) {
            *word = u64::from_le_bytes(*bytes);
        }
        self.flags = self.clone_args[0];
        if self.clone_args[STACK] != 0 {
            self.stack = self.clone_args[STACK] + self.clone_args[STACK + 1];
        }
        Ok(())
    }

    /// Removes the stack argument, so that a fork child returns on the translator stack. The caller sets the program's
    /// stack pointer afterwards.
    fn drop_stack_argument(&mut self) {
        match self.number {
            CLONE => self.arguments[1] = 0,
            CLONE3 => {
                (self.clone_args[STACK], self.clone_args[STACK + 1]) = (0, 0);
                self.arguments[0] = self.clone_args.as_ptr().addr();
                self.arguments[1] = self.arguments[1].min(size_of_val(&self.clone_args));
            }
            _ => {}
        }
    }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Creates the thread or process that the program's system call asks for, and returns the call's result.
    pub(super) fn make_child(&self, area: &mut Area, out: &BlockExit, number: usize) -> i64 {
        let request = match CloneRequest::of(number, area) {
            Ok(request) => request,
            Err(why) => return why,
        };
        if request.flags & CLONE_VM == 0 { self.fork(area, request) } else { self.clone(area, out, &request) }
    }

    fn fork(&self, area: &mut Area, mut request: CloneRequest) -> i64 {
        request.drop_stack_argument();
        let result = self.fork_with(area, request.number, request.arguments);
        if result == 0 && request.stack != 0 {
            area.set_general(Gpr::RSP, request.stack);
        }
        result as i64
    }

    pub(super) fn fork_with(
        &self,
        area: &mut Area,
        number: usize,
        [first, second, third, fourth, fifth]: [usize; 5],
    ) -> isize {
        let mut result = 0;
        // Hold the lock across the fork, so that the child gets a consistent list and a free lock.
        let mut areas = self.process.areas.lock();
        self.around_fork(|| {
            self.host.around_fork(&mut || {
                // SAFETY: this is the call that the program asked for. The child returns here, on its copy of this
                // stack.
                result = unsafe { syscall6(number, first, second, third, fourth, fifth, 0) };
            });
            result == 0
        });
        if result == 0 {
            area.tid = syscall::gettid();
            area.dispatched = false;
            areas.retain_only(area);
            self.released.store(area.has_released.into(), Ordering::Release);
            self.host.scheduler().inspect(|scheduler| scheduler.forked(&area.progress));
        }
        result
    }

    fn clone(&self, area: &mut Area, out: &BlockExit, request: &CloneRequest) -> i64 {
        let kernel_mask = block_all_signals();
        // A deferred signal has blocked all others already, and the spill area has the program's mask.
        // SAFETY: the thread is attached, and runs the translator.
        let has_deferred = unsafe { crate::deferred_signal() }.is_some();
        let mask = if has_deferred { area.mask } else { kernel_mask };
        let result = match self.new_area() {
            // SAFETY: no other thread uses a new area.
            Some(child) => self.clone_into(area, out, request, unsafe { &mut *child }, mask),
            None => ENOMEM,
        };
        syscall::set_signal_mask(kernel_mask);
        result
    }

    fn clone_into(&self, area: &Area, out: &BlockExit, request: &CloneRequest, child: &mut Area, mask: u64) -> i64 {
        child.context = Context { ip: out.target, ..area.context };
        child.set_general(Gpr::RAX, 0);
        child.set_general(Gpr::RCX, out.target);
        child.set_general(Gpr::R11, area.context.flags);
        if request.stack != 0 {
            child.set_general(Gpr::RSP, request.stack);
        }
        child.vectors.0.copy_from_slice(&area.vectors.0);
        (child.blocked, child.mask) = (1, mask);
        child.requeued.number = 0;
        self.threads.fetch_add(1, Ordering::AcqRel);
        let child = core::ptr::from_mut(child);
        // SAFETY: spill areas are never freed.
        let progress = unsafe { &(*child).progress };
        let scheduler = self.host.scheduler().filter(|_| request.flags & CLONE_THREAD != 0);
        let is_allowed = scheduler.is_none_or(|scheduler| scheduler.thread_prepared(&area.progress, progress));
        // SAFETY: this is the call that the program asked for, and the child's spill area is fully initialised.
        let clone = || unsafe { kernel_boundary::clone(request.number, &request.arguments, child) };
        let result = if is_allowed { clone() } else { EAGAIN };
        if let Some(scheduler) = scheduler.filter(|_| result < 0) {
            scheduler.thread_refused(progress);
        }
        // Once `vfork` returns, the child has called `execve` or exited.
        if result < 0 || request.flags & CLONE_VFORK != 0 {
            self.threads.fetch_sub(1, Ordering::AcqRel);
            // SAFETY: no thread is in this area any more.
            unsafe { ((*child).tid, (*child).ending) = (0, 1) };
        }
        result as i64
    }

    /// Emulates the program's `exit` system call.
    pub(super) fn end_thread(&self, area: &mut Area) -> ! {
        self.retire(area);
        // SAFETY: the thread is finished, and its area is reused only when the kernel no longer knows the thread.
        unsafe { kernel_boundary::exit(area.argument(0) as usize) }
    }

    /// Tells the host and the scheduler that the thread has executed its last instruction.
    pub(super) fn retire(&self, area: &mut Area) {
        block_all_signals();
        self.host.thread_ends(NonNull::from(&mut *area).cast());
        self.host.scheduler().inspect(|scheduler| scheduler.thread_ends(&area.progress));
        drop(self.lock_claimed(area));
        self.threads.fetch_sub(1, Ordering::AcqRel);
    }
}
