//! The signal that the runtime sends a thread in order to run its handler.

use super::machine::FIRST_QUEUED;
use core::cell::Cell;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::signal::Info;

/// A signal on its way through the kernel.
#[derive(Debug)]
pub(crate) struct Sent {
    /// 0 if there is none. The handler of any other signal may look at it at any instruction.
    number: AtomicU32,
    info: Cell<Info>,
}

impl Sent {
    pub(super) const NONE: Self = Self { number: AtomicU32::new(0), info: Cell::new(Info::from_us(0, 0)) };

    /// No instance of the signal may reach its handler from here until this one has been queued.
    pub(crate) fn set(&self, info: &Info) {
        self.info.set(*info);
        self.number.store(info.number as u32, Ordering::Release);
    }

    pub(super) fn clear(&self) {
        self.number.store(0, Ordering::Release);
    }

    pub(super) fn number(&self) -> Option<u32> {
        let number = self.number.load(Ordering::Acquire);
        (number != 0).then_some(number)
    }

    /// Returns whether the signal that has arrived is this one, and if so forgets it.
    ///
    /// Another thread may have sent the same signal just before. The kernel has then merged the two, and `arrived` gets
    /// the right `siginfo_t` back. Or, for a real-time signal, it delivers the other instance first.
    pub(crate) fn take(&self, arrived: &mut Info) -> bool {
        let number = arrived.number as u32;
        if self.number() != Some(number) {
            return false;
        }
        let sent = self.info.get();
        let is_same = sent.code == arrived.code && sent.address() == arrived.address() && sent.value == arrived.value;
        if number >= FIRST_QUEUED && !is_same {
            return false;
        }
        self.clear();
        *arrived = sent;
        true
    }
}
