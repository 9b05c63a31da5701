//! Translation of a program whose host stands in for the kernel.
//!
//! Only the program is translated, from its first instruction. The host runs natively on the translator stack, with a
//! thread pointer of its own, and gets each system call, fault and nondeterministic instruction. The kernel's signal
//! frames lie on an alternate stack of the host. So nothing but the program touches the program's stack.

pub(crate) mod interrupts;
pub(crate) mod trap_flag;
pub(crate) mod untranslated;

use crate::cache::{Cache, Memory};
use crate::context_switch::{self, kernel_boundary};
use crate::engine::{Arrival, Engine};
use crate::error::Error;
use crate::host::Host;
use crate::spill_area::{Area, Context};
use crate::tool::Tool;
use core::arch::asm;
use core::cell::Cell;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};
use interrupts::Fault;
use relive_sys::linux::constants::neg_errno::{EAGAIN, ENOMEM};
use relive_sys::linux::signal::Info;
use relive_sys::linux::syscall::number::CLONE;
use relive_sys::linux::syscall_dispatch::Handler;

/// What the host does in place of the kernel. The program continues with the changed `context`.
pub trait Kernel: Sync {
    /// Called for the `syscall` instruction at `context.ip`. A tick follows.
    fn system_call(&self, context: &mut Context);

    /// Called for the nondeterministic instruction at `context.ip`.
    fn instruction(&self, context: &mut Context);

    /// Called when the instruction at `context.ip` has raised a signal. A tick follows.
    fn fault(&self, context: &mut Context, fault: &Fault);

    /// Whether the translator emulates the trap flag. Otherwise the processor gets it.
    fn emulates_trap_flag(&self) -> bool;

    /// Called first in each thread and `vfork` child. A tick follows.
    fn starts(&self);

    /// Whether the program continues untranslated, without ticks. The host must have made each system call and each
    /// nondeterministic instruction fault, and then gets them through [`Self::fault`].
    fn runs_untranslated(&self) -> bool;

    /// Called when a signal has arrived in untranslated code. A tick follows.
    fn interrupted(&self);
}

/// A thread's state under a [`Kernel`]. The host's thread pointer points into it.
#[derive(Debug)]
#[repr(C, align(64))]
pub struct ThreadBlock {
    /// The host's static thread-local storage, which lies just below the thread pointer.
    storage: [Cell<usize>; 8],
    pointer: Cell<usize>,
    /// The program's `fs` base, while the host runs.
    pub program_fs: Cell<u64>,
    /// The signal that has arrived. All others are blocked while there is one.
    signal: Cell<Info>,
    has_signal: AtomicBool,
    fault: Cell<Fault>,
}

impl Default for ThreadBlock {
    fn default() -> Self {
        Self {
            storage: Default::default(),
            pointer: Cell::new(0),
            program_fs: Cell::new(0),
            signal: Cell::new(Info::new(0, 0)),
            has_signal: AtomicBool::new(false),
            fault: Cell::new(Fault { info: Info::new(0, 0), details: [0; 4] }),
        }
    }
}

/// # Safety
/// The kernel must allow `wrfsbase`, and the code that follows must expect this base.
unsafe fn swap_fs(new: u64) -> u64 {
    let old;
    // SAFETY: guaranteed by the caller.
    unsafe { asm!("rdfsbase {0}", "wrfsbase {1}", out(reg) old, in(reg) new, options(nostack, preserves_flags)) };
    old
}

impl ThreadBlock {
    /// The offset of the thread pointer in a block.
    pub const POINTER: usize = core::mem::offset_of!(Self, pointer);

    /// Gives the calling thread the host's thread pointer, and returns the previous one.
    ///
    /// # Safety
    /// The kernel must allow `wrfsbase`. The block must belong to the calling thread, and stay where it is.
    pub unsafe fn enter(&self) -> u64 {
        self.pointer.set(self.pointer.as_ptr().expose_provenance());
        // SAFETY: guaranteed by the caller.
        unsafe { swap_fs(self.pointer.get() as u64) }
    }

    /// Undoes [`Self::enter`] on the way to the program.
    ///
    /// # Safety
    /// The host must not use its thread pointer until it has entered again.
    pub unsafe fn leave(&self) {
        // SAFETY: no code of the host follows.
        unsafe { swap_fs(self.program_fs.get()) };
    }

    /// The signal that has arrived, if any.
    pub fn signal(&self) -> Option<Info> {
        self.has_signal.load(Ordering::Acquire).then(|| self.signal.get())
    }

    /// Makes `info` the signal that has arrived. All signals must be blocked.
    ///
    /// # Panics
    /// If there is one already.
    pub fn put_signal(&self, info: Info) {
        self.signal.set(info);
        assert!(!self.has_signal.swap(true, Ordering::AcqRel), "a thread stores one signal at a time");
    }

    /// Removes that signal. The caller then has to set the signal mask.
    pub fn take_signal(&self) -> Option<Info> {
        self.signal().inspect(|_| self.has_signal.store(false, Ordering::Release))
    }
}

/// What the translator does for a [`Kernel`].
///
/// # Safety of the methods
/// Except for `start`, each must be called from a method of the kernel. Those that create a thread or a process need all
/// signals blocked, and have the requirements of the system call.
#[expect(clippy::missing_safety_doc, reason = "stated once for all methods")]
pub trait Emulator: Sync {
    /// Runs the program in the only thread of the process, whose state is `block`. Returns only on failure.
    unsafe fn start(&'static self, block: &'static ThreadBlock, context: &Context) -> Error;

    /// Replaces the cache by a [saved](Host::open_saved_cache) one, if there is any. The process must have one thread.
    unsafe fn load_cache(&self);

    /// Makes a `clone` with `CLONE_VM` whose child runs beside the caller, from `context`.
    unsafe fn spawn(&self, arguments: &[usize; 5], block: &'static ThreadBlock, context: &Context) -> isize;

    /// Makes a `clone` with `CLONE_VM` and `CLONE_VFORK`. The child runs as the calling thread, from `context`.
    unsafe fn vfork(&self, arguments: &[usize; 5], context: &Context) -> isize;

    /// Makes a call that copies the process.
    unsafe fn copy_process(&self, number: usize, arguments: &[usize; 5]) -> isize;

    /// Ends the calling thread, with the status in the program's `rdi`.
    unsafe fn exit_thread(&self) -> !;

    /// Like [`Self::exit_thread`], but leaves it to the caller to end the thread. Its spill area is not used again.
    unsafe fn retire_thread(&self);

    /// Frees the cache's lock if a thread has died with it. No other thread may be executing the program.
    unsafe fn recover_from_kill(&self);

    /// Takes note of a call that has changed mappings.
    fn remapped(&self, number: usize, arguments: &[usize; 6], result: isize);

    /// Discards the translations of the instruction at `ip`, because the tool now has other code for it.
    fn retranslate(&self, ip: u64);

    /// Discards the translations of `range`, whose bytes the kernel has changed.
    fn code_changed(&self, range: &Range<u64>);

    /// Replaces the cache by an empty one in the memory that `new` returns, which may unmap the old one's. The process
    /// must have one thread, and the code must keep its address.
    ///
    /// # Errors
    /// If `new` has no memory, or too little.
    unsafe fn move_cache(&self, new: &dyn Fn() -> Option<Memory>) -> Result<(), Error>;

    /// Makes the [protected](crate::Protector) pages in `range` writable again. Returns whether there were any.
    fn open_protected(&self, range: &Range<u64>) -> bool;

    /// Whether pages may be protected. The host must then keep `SIGSEGV` unblocked.
    fn protects(&self) -> bool;

    /// Makes all protected pages writable for good.
    fn stop_protecting(&self);

    /// The handler to install for signals. It needs an alternate stack, and all signals blocked.
    fn handler(&self) -> Handler;
}

impl<H: Host, T: Tool> Emulator for Engine<H, T> {
    unsafe fn start(&'static self, block: &'static ThreadBlock, context: &Context) -> Error {
        const INITIAL_MXCSR: u32 = 0x1F80;
        if let Err(why) = self.attach_caller(false) {
            return why;
        }
        self.load_mappings();
        // SAFETY: the area has just been attached, and its `xsave` image describes the initial state.
        unsafe {
            let area = &mut *context_switch::area();
            area.block = block;
            area.context = *context;
            area.vectors.0[24..28].copy_from_slice(&INITIAL_MXCSR.to_le_bytes());
            kernel_boundary::start_thread()
        }
    }

    unsafe fn load_cache(&self) {
        // SAFETY: the only thread is in a method of the kernel, and looks its code up afresh.
        unsafe { self.load_saved_cache() };
    }

    unsafe fn spawn(&self, arguments: &[usize; 5], block: &'static ThreadBlock, context: &Context) -> isize {
        let Some((child, scheduler)) = self.new_area().zip(self.host.scheduler()) else { return ENOMEM };
        // SAFETY: the caller has an area, and no thread uses the new one before the `clone`.
        unsafe {
            let parent = &*context_switch::area();
            (*child).block = block;
            (*child).context = *context;
            (*child).vectors.0 = parent.vectors.0;
            self.threads.fetch_add(1, Ordering::AcqRel);
            let is_allowed = scheduler.thread_prepared(&parent.progress, &(*child).progress);
            let result = if is_allowed { kernel_boundary::clone(CLONE, arguments, child) } else { EAGAIN };
            if result < 0 {
                scheduler.thread_refused(&(*child).progress);
                self.threads.fetch_sub(1, Ordering::AcqRel);
                (*child).ending = 1;
            }
            result
        }
    }

    unsafe fn vfork(&self, arguments: &[usize; 5], context: &Context) -> isize {
        /// More than the frame of the call below.
        const GAP_BYTES: usize = 1024;
        // SAFETY: the caller is suspended while the child uses its area, and the part of its stack below this frame.
        unsafe {
            let area = context_switch::area();
            let saved = ((*area).context, (*area).vectors.0, (*area).stack, (*area).tid);
            let pointer: usize;
            asm!("mov {}, rsp", out(reg) pointer, options(nomem, nostack, preserves_flags));
            (*area).stack = (pointer - GAP_BYTES) & !63;
            (*area).context = *context;
            let result = kernel_boundary::clone(CLONE, arguments, area);
            ((*area).context, (*area).vectors.0, (*area).stack, (*area).tid) = saved;
            result
        }
    }

    unsafe fn copy_process(&self, number: usize, arguments: &[usize; 5]) -> isize {
        // SAFETY: the caller has an area.
        self.fork_with(unsafe { &mut *context_switch::area() }, number, *arguments)
    }

    unsafe fn exit_thread(&self) -> ! {
        // SAFETY: the caller has an area.
        self.end_thread(unsafe { &mut *context_switch::area() })
    }

    unsafe fn retire_thread(&self) {
        // SAFETY: the caller has an area.
        self.retire(unsafe { &mut *context_switch::area() });
    }

    unsafe fn recover_from_kill(&self) {
        if self.cache.try_lock().is_some() {
            return;
        }
        // SAFETY: the holder is dead. Its last block may be half written, and all blocks can go: each other thread waits
        // in the kernel's methods or in a stop, and looks its code up afresh.
        unsafe {
            self.cache.unlock();
            self.cache.lock().empty();
        }
    }

    fn remapped(&self, number: usize, arguments: &[usize; 6], result: isize) {
        self.note_mapping(number, arguments.map(|argument| argument as u64), result as i64);
    }

    fn retranslate(&self, ip: u64) {
        self.flush(&(ip..ip.saturating_add(1)));
    }

    fn code_changed(&self, range: &Range<u64>) {
        self.flush(range);
    }

    unsafe fn move_cache(&self, new: &dyn Fn() -> Option<Memory>) -> Result<(), Error> {
        self.end_protection();
        let mut cache = self.cache.lock();
        let emptied = cache.emptied + 1;
        // SAFETY: the only thread is in a method of the kernel, and looks its code up afresh. The host vouches for the memory.
        *cache = unsafe { Cache::new(new().ok_or(Error::Memory)?, &self.host, &self.tool)? };
        cache.emptied = emptied;
        assert_eq!(cache.stubs.resume, self.resume(), "the stubs of a cache that moves stay where they are");
        drop(cache);
        self.load_mappings();
        Ok(())
    }

    fn open_protected(&self, range: &Range<u64>) -> bool {
        self.is_protecting() && self.open_pages(range)
    }

    fn protects(&self) -> bool {
        self.is_protecting()
    }

    fn stop_protecting(&self) {
        self.end_protection();
    }

    fn handler(&self) -> Handler {
        Self::on_signal
    }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Calls a method of the host's kernel, and continues where that has left the program.
    pub(crate) fn emulate(&self, area: &mut Area, ticks: bool, method: impl FnOnce(&dyn Kernel, &mut Context)) {
        // The host reaches the area through gs too.
        let area = core::hint::black_box(area);
        self.release_cache(area);
        method(self.host.kernel().expect("the host stands in for the kernel"), &mut area.context);
        self.arrive(area, area.context.ip, Arrival::Dispatcher, ticks);
    }
}
