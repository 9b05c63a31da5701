//! Keeps the last stores of a preempted thread from the other threads, as the store buffer of x86 may.
//!
//! The thread makes single steps through a *window* without a fence, and notes what each store overwrites. At its
//! preemption it puts the old bytes back, and when it runs again the new ones. A recording and its replay do the same
//! here. `docs/internals/store-buffer.md` describes the design. Everything runs natively, in the thread whose run it is.

use super::{code, debugger, natively};
use crate::state::thread::Thread;
use crate::state::{checked_memory, level};
use crate::tools::dbi;
use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::ordering::{Decoded, Effect};
use relive_dbi::{Context, Gpr};
use relive_sys::linux::syscall::number::{
    BRK, MADVISE, MEMBARRIER, MMAP, MPROTECT, MREMAP, MUNMAP, PKEY_MPROTECT, SCHED_SETAFFINITY, SHMDT,
};
use relive_sys::sync::lock::Lock;
use relive_trace::control::debugger::store_buffer::{
    Access, BYTES_MAX, Buffer, Buffers, LOADS_MAX, STORES_MAX, THREADS_MAX,
};

/// Memory this far from the stack pointer is taken to be the thread's own frames. That only guides the search.
const FRAMES: core::ops::Range<i64> = -128..2048;

/// The window of the running thread.
static OPEN: Lock<Buffer> = Lock::new(Buffer::EMPTY);
static HIDDEN: Lock<Buffers> = Lock::new([Buffer::EMPTY; THREADS_MAX]);
/// How many of those are pending.
static PENDING: AtomicU32 = AtomicU32::new(0);

/// The instruction before which a thread has stopped.
pub(super) struct Step {
    decoded: Decoded,
    effect: Effect,
    operand: Access,
    stack: u64,
    /// Where the thread stops next, unless a signal comes.
    pub(super) successors: [u64; 2],
}

impl Step {
    pub(super) fn at(context: &Context) -> Self {
        // SAFETY: the translator has just read this code.
        let decoded = unsafe { Decoded::in_readable_page(context.ip) };
        let thread_pointer = level::program_thread_pointer();
        let (address, bytes) = decoded.operand(context, thread_pointer).unwrap_or_default();
        let operand = Access { clock: debugger::now(), ip: context.ip, address, bytes, ..Access::default() };
        let stack = context.general[usize::from(Gpr::RSP.number())];
        Self {
            decoded,
            effect: decoded.effect(),
            operand,
            stack,
            successors: decoded.successors(context, thread_pointer),
        }
    }

    fn stores(&self) -> bool {
        matches!(self.effect, Effect::Store | Effect::Update)
    }

    fn may_be_shared(&self) -> bool {
        !FRAMES.contains(&self.operand.address.wrapping_sub(self.stack).cast_signed())
    }

    /// Whether a window is worth beginning here.
    pub(super) fn stores_shared_data(&self) -> bool {
        self.stores() && self.may_be_shared()
    }

    /// Whether a window must end before it.
    pub(super) fn ends_window(&self) -> bool {
        let writes = self.stores() || self.decoded.pushes();
        let is_outside = |&address: &u64| !code::is_counted(address as usize) || code::is_in_libc(address as usize);
        self.effect == Effect::Fence
            || self.successors.iter().any(is_outside)
            || writes && (self.operand.bytes > BYTES_MAX as u64 || OPEN.lock().store_count == STORES_MAX as u64)
    }

    /// Adds the instruction to the window. Returns whether it is a load that passes the stores there.
    pub(super) fn note(&self) -> bool {
        let open = &mut *OPEN.lock();
        let is_buffered = |it: &Access| open.stores().iter().any(|store| store.overlaps(it.address, it.bytes));
        let loads = matches!(self.effect, Effect::Load | Effect::Update) && !self.decoded.branches();
        let passes = loads && open.store_count > 0 && self.may_be_shared() && !is_buffered(&self.operand);
        // No other thread reads a return address or a saved register, and a debugger needs them.
        let pushed = Access { address: self.stack.wrapping_sub(8), bytes: 8, ..self.operand };
        let stored = if self.stores() {
            Some(self.operand)
        } else if self.decoded.pushes() && is_buffered(&pushed) {
            Some(pushed)
        } else {
            None
        };
        if passes {
            open.load_count = (open.load_count + 1).min(LOADS_MAX as u64);
            open.loads[open.load_count as usize - 1] = self.operand;
        }
        if let Some((stored, free)) = stored.zip(open.stores.get_mut(open.store_count as usize)) {
            *free = Access { value: contents(&stored), ..stored };
            open.store_count += 1;
        }
        passes
    }
}

fn contents(store: &Access) -> [u8; BYTES_MAX] {
    let mut value = [0; BYTES_MAX];
    checked_memory::read(store.address as usize, &mut value[..store.contents().len()]);
    value
}

/// Begins an empty window.
pub(super) fn open() {
    let open = &mut *OPEN.lock();
    open.store_count = 0;
    open.load_count = 0;
}

/// Whether the stores of the window can be hidden. Those to code cannot, because the translator watches such pages.
pub(super) fn can_hide() -> bool {
    let open = OPEN.lock();
    let is_to_code = |it: &Access| dbi::may_be_code(it.address) || dbi::may_be_code(it.address + it.bytes - 1);
    open.store_count > 0 && !open.stores().iter().any(is_to_code) && (PENDING.load(Relaxed) as usize) < THREADS_MAX
}

/// Takes the stores of the window back, at the end of the thread's run with this `ticket`.
pub(super) fn hide(thread: &Thread, ticket: u64) {
    let mut hidden = HIDDEN.lock();
    let free = hidden.iter_mut().filter(|buffer| buffer.is_pending == 0);
    let Some(buffer) = free.min_by_key(|buffer| (buffer.store_count > 0, buffer.ticket)) else { return };
    *buffer = Buffer { thread: thread.index.get().into(), ticket, is_pending: 1, ..*OPEN.lock() };
    for store in buffer.stores[..buffer.store_count as usize].iter_mut().rev() {
        let new = contents(store);
        checked_memory::write(store.address as usize, store.contents());
        store.value = new;
    }
    PENDING.fetch_add(1, Relaxed);
    debugger::ignore_changes();
}

/// Lets the stores of one thread reach memory, or those of all.
#[inline]
pub(super) fn drain(only: Option<&Thread>) {
    if PENDING.load(Relaxed) == 0 {
        return;
    }
    for buffer in &mut *HIDDEN.lock() {
        if buffer.is_pending != 0 && only.is_none_or(|thread| u64::from(thread.index.get()) == buffer.thread) {
            buffer
                .stores()
                .iter()
                .for_each(|store| _ = checked_memory::write(store.address as usize, store.contents()));
            buffer.is_pending = 0;
            PENDING.fetch_sub(1, Relaxed);
            debugger::ignore_changes();
        }
    }
}

/// Called before each system call of the program. These may interrupt the other processors, and programs use that as a
/// fence for all threads.
#[inline]
pub(super) fn before_syscall(number: usize) {
    let interrupts = matches!(
        number,
        MEMBARRIER | MPROTECT | PKEY_MPROTECT | MMAP | MUNMAP | MREMAP | MADVISE | BRK | SHMDT | SCHED_SETAFFINITY
    );
    if interrupts && PENDING.load(Relaxed) != 0 {
        natively(|| drain(None));
    }
}

/// Called in a fork child, which has none of the threads with buffered stores.
pub(super) fn forked() {
    if PENDING.swap(0, Relaxed) != 0 {
        HIDDEN.lock().iter_mut().for_each(|buffer| buffer.is_pending = 0);
    }
}

/// The address of the [`Buffers`].
pub(super) fn address() -> u64 {
    core::ptr::from_ref(&*HIDDEN.lock()).expose_provenance() as u64
}
