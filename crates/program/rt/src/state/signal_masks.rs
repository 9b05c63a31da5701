//! Which of the reserved signals a thread has blocked, and which are pending.
//!
//! The kernel must not know that, because the runtime needs these signals. Everything here is atomic, since handlers and
//! other threads use it. `environment::signals::masks` applies the kernel's rules.

use super::{control, thread};
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use relive_sys::linux::constants::{SIGILL, SIGSEGV, SIGSYS, SIGTRAP};
use relive_sys::linux::signal::{self, Info, bit};
use relive_sys::linux::syscall;

pub(crate) const RESERVED: [u32; 4] = [SIGILL, SIGTRAP, SIGSEGV, SIGSYS];

/// [`Slot::owner`] while the slot is being filled.
const FILLING: u32 = u32::MAX;

/// A thread's state of the reserved signals. Other threads read it to find a receiver for a signal to the process.
#[derive(Debug)]
pub struct Masks {
    /// The reserved signals that the program has blocked.
    pub(crate) blocked: AtomicU64,
    /// The reserved signals that the thread's `rt_sigtimedwait` accepts.
    pub(crate) awaited: AtomicU64,
    pub(crate) pending: Pending,
    /// The number of handlers that have returned.
    pub(crate) returns: AtomicU64,
    /// The thread is inside `rt_sigprocmask`.
    pub(crate) is_changing: AtomicBool,
}

impl Masks {
    /// Nothing is blocked or pending.
    pub const fn new() -> Self {
        Self {
            blocked: AtomicU64::new(0),
            awaited: AtomicU64::new(0),
            pending: Pending::new(),
            returns: AtomicU64::new(0),
            is_changing: AtomicBool::new(false),
        }
    }

    /// Whether the thread is inside `rt_sigprocmask`, which runs the handlers of the signals that it unblocks by
    /// itself.
    pub(crate) fn is_changing(&self) -> bool {
        self.is_changing.load(Ordering::SeqCst)
    }

    /// Takes the values of `other`.
    pub(crate) fn copy_from(&self, other: &Self) {
        let copy = |to: &AtomicU64, from: &AtomicU64| to.store(from.load(Ordering::SeqCst), Ordering::SeqCst);
        copy(&self.blocked, &other.blocked);
        copy(&self.awaited, &other.awaited);
        copy(&self.returns, &other.returns);
        self.is_changing.store(other.is_changing(), Ordering::SeqCst);
        for (slot, source) in self.pending.0.iter().zip(&other.pending.0) {
            for (word, value) in slot.words.iter().zip(&source.words) {
                copy(word, value);
            }
            slot.owner.store(source.owner.load(Ordering::SeqCst), Ordering::SeqCst);
        }
    }
}

impl Default for Masks {
    fn default() -> Self {
        Self::new()
    }
}

pub(crate) fn own() -> Option<&'static Masks> {
    thread::current_if_known().map(|thread| &thread.masks)
}

/// The reserved signals that the calling thread has blocked.
pub fn blocked() -> u64 {
    own().map_or(0, |masks| masks.blocked.load(Ordering::SeqCst))
}

/// Whether the program's mask blocks a signal in the calling thread.
pub fn is_blocked(number: u32) -> bool {
    blocked() & bit(number) != 0 || signal::is_blocked(number)
}

/// One pending signal.
#[derive(Debug)]
pub(crate) struct Slot {
    /// The id of the process that received the signal, or 0. So children inherit none, even if they share memory. For
    /// a thread that is starting it is the thread's id.
    owner: AtomicU32,
    /// `si_code`, `si_pid` with `si_uid`, and `si_value`.
    words: [AtomicU64; 3],
}

/// The pending reserved signals of a thread or a process.
#[derive(Debug)]
pub(crate) struct Pending([Slot; RESERVED.len()]);

impl Pending {
    pub(crate) const fn new() -> Self {
        Self([const { Slot { owner: AtomicU32::new(0), words: [const { AtomicU64::new(0) }; 3] } }; RESERVED.len()])
    }

    /// The slots of the signals in `mask` that are pending for `id`.
    pub(crate) fn filled(&self, mask: u64, id: impl Fn() -> u32 + Copy) -> impl Iterator<Item = (u32, &Slot)> {
        RESERVED.into_iter().zip(&self.0).filter(move |(number, slot)| {
            let owner = slot.owner.load(Ordering::SeqCst);
            mask & bit(*number) != 0 && owner != 0 && owner == id()
        })
    }

    pub(crate) fn put(&self, info: &Info) {
        self.put_for(process_tag(), info);
    }

    pub(crate) fn put_for(&self, id: u32, info: &Info) {
        let Some(index) = RESERVED.iter().position(|&number| number == info.number as u32) else { return };
        let slot = &self.0[index];
        let claim = |owner| (owner != id && owner != FILLING).then_some(FILLING);
        if slot.owner.try_update(Ordering::SeqCst, Ordering::SeqCst, claim).is_ok() {
            for (word, value) in slot.words.iter().zip([info.code as u64, info.address() as u64, info.value]) {
                word.store(value, Ordering::Relaxed);
            }
            slot.owner.store(id, Ordering::SeqCst);
        }
    }

    pub(crate) fn take(&self, mask: u64, receive: impl FnMut(&Info)) {
        self.take_for(process_tag, mask, receive);
    }

    pub(crate) fn take_for(&self, id: impl Fn() -> u32 + Copy, mask: u64, mut receive: impl FnMut(&Info)) {
        for (number, slot) in self.filled(mask, id) {
            let [code, sender, value] = slot.words.each_ref().map(|word| word.load(Ordering::Relaxed));
            if slot.owner.compare_exchange(id(), 0, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
                let mut info = Info::new(number as i32, code as i32);
                info.set_address(sender as usize);
                info.value = value;
                receive(&info);
            }
        }
    }
}

pub(crate) fn process_tag() -> u32 {
    control::tag(syscall::getpid())
}
