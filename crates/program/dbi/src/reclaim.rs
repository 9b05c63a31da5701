//! Empties a full cache, also in a process with threads.
//!
//! A thread *releases* the cache before it may wait for long: in the scheduler, or in a system call that sleeps. It *claims* the
//! cache again under the cache's lock, and looks its code up afresh if the cache has been emptied meanwhile. The thread that
//! finds the cache full empties it once all others have released it. Those that run reach the dispatcher because every block is
//! flushed. They find the cache full too, and release it while they wait.

use crate::cache::Cache;
use crate::context_switch::{self, kernel_boundary};
use crate::engine::{Arrival, Engine};
use crate::error::Error;
use crate::host::Host;
use crate::process::SYSCALL_BYTES;
use crate::spill_area::Area;
use crate::tool::Tool;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::clock::Deadline;
use relive_sys::linux::syscall;
use relive_sys::sync::lock::Guard;

/// If some thread keeps the cache for this long, the cache stays full, and the host hears of untranslated code. That
/// ends a recording, and is reported. The limit also applies in a replay.
const RELEASE_TIMEOUT_NS: u64 = 10_000_000_000;
/// How often a waiting thread checks whether the others have left the cache.
const RELEASE_POLL_MS: u32 = 1;

pub(crate) type AroundWait = unsafe fn(*mut Area, &mut dyn FnMut());

/// Runs `wait`, during which another thread may empty the cache.
///
/// # Safety
/// The caller is the function of a [`native`](crate::native) call.
pub unsafe fn outside_cache(wait: &mut dyn FnMut()) {
    // SAFETY: a thread in a native call has a spill area, which its engine has prepared.
    unsafe {
        let area = context_switch::area();
        match (*area).around_wait {
            Some(around) => around(area, wait),
            None => wait(),
        }
    }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Declares that the calling thread uses no address in the cache before [`Self::claim_cache`] or [`Self::find`].
    pub(crate) fn release_cache(&self, area: &mut Area) {
        if !core::mem::replace(&mut area.has_released, true) {
            self.released.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Locks the cache, and ends the calling thread's release of it.
    pub(crate) fn lock_claimed(&self, area: &mut Area) -> Guard<'_, Cache> {
        let cache = self.cache.lock();
        if core::mem::take(&mut area.has_released) {
            self.released.fetch_sub(1, Ordering::AcqRel);
        }
        cache
    }

    /// Claims the cache. If it has been emptied, aims the thread at the program address `ip` again, and returns `true`.
    pub(crate) fn claim_cache(&self, area: &mut Area, ip: u64) -> bool {
        let was_emptied = self.lock_claimed(area).emptied != area.emptied;
        if was_emptied {
            self.find(area, ip, Arrival::Dispatcher);
        }
        was_emptied
    }

    /// # Safety
    /// `area` is the calling thread's, which is in a native call.
    pub(crate) unsafe fn around_wait(area: *mut Area, wait: &mut dyn FnMut()) {
        // SAFETY: the area points to its engine, and `wait` keeps no reference to the area.
        unsafe {
            let engine = &*(*area).engine.cast::<Self>();
            engine.release_cache(&mut *area);
            wait();
            engine.claim_cache(&mut *area, kernel_boundary::native_call() + SYSCALL_BYTES);
        }
    }

    /// Runs `add`, which finds the calling thread's next block. If the cache is full and can be emptied, does so and runs
    /// `add` again with `true`.
    pub(crate) fn with_room<R>(
        &self,
        area: &mut Area,
        add: impl Fn(&mut Cache, bool) -> Result<R, Error>,
    ) -> Result<R, Error> {
        let mut cache = self.lock_claimed(area);
        cache.prepare(&self.host);
        area.emptied = cache.emptied;
        let mut found = add(&mut cache, false);
        if matches!(found, Err(Error::CodeFull | Error::DataFull)) {
            cache = self.make_room(area, cache);
            if core::mem::replace(&mut area.emptied, cache.emptied) != cache.emptied {
                found = add(&mut cache, true);
            }
        }
        found
    }

    /// Waits until this thread or another one has emptied the cache, if that is possible.
    #[cold]
    fn make_room<'a>(&'a self, area: &mut Area, mut cache: Guard<'a, Cache>) -> Guard<'a, Cache> {
        let deadline = Deadline::after(RELEASE_TIMEOUT_NS);
        while cache.emptied == area.emptied {
            if self.released.load(Ordering::Acquire) + 1 == self.threads.load(Ordering::Acquire) {
                // SAFETY: the caller is in the dispatcher, and each other thread needs the lock to claim the cache.
                unsafe { cache.empty() };
            } else if self.is_whole_process && deadline.nanoseconds_left() > 0 {
                cache.flush_for_good(&(0..u64::MAX));
                self.release_cache(area);
                drop(cache);
                syscall::futex_wait(&AtomicU32::new(0), 0, Some(RELEASE_POLL_MS));
                cache = self.lock_claimed(area);
            } else {
                break;
            }
        }
        cache
    }
}
