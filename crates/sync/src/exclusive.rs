//! [`Exclusive`]: an object with the mutual-exclusion protocol.

use crate::entry::{Entry, guard};
use crate::poll::poll;
use relive_interface::Object;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Data that one thread accesses at a time.
///
/// Every access makes a new version, so a recording needs no counts of readers. As with [`Mutex`], a thread that locks
/// it twice deadlocks.
///
/// ```
/// static TICKETS: relive_sync::Exclusive<u32> = relive_sync::Exclusive::new(0);
///
/// let clerk = std::thread::spawn(|| *TICKETS.lock() += 1);
/// assert_eq!(*TICKETS.lock_when(|&sold| sold > 0), 1);
/// clerk.join().unwrap();
/// ```
#[derive(Default)]
pub struct Exclusive<T: ?Sized> {
    object: Object,
    data: Mutex<T>,
}

guard!(
    /// An access to an [`Exclusive`].
    ExclusiveGuard,
    MutexGuard,
    true,
    DerefMut
);

impl<T> Exclusive<T> {
    /// Makes an object whose first version is `value`.
    pub const fn new(value: T) -> Self {
        Self { object: Object::new(), data: Mutex::new(value) }
    }

    /// Returns the data.
    pub fn into_inner(self) -> T {
        self.data.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: ?Sized> Exclusive<T> {
    /// Waits until no other thread has access, and gives access.
    #[inline]
    pub fn lock(&self) -> ExclusiveGuard<'_, T> {
        let entry = Entry::enter(&self.object);
        ExclusiveGuard { data: self.lock_data(), _entry: entry }
    }

    /// Polls until `is_ready` accepts the data, and gives access to that version. See [`crate::poll_read`].
    pub fn lock_when(&self, mut is_ready: impl FnMut(&T) -> bool) -> ExclusiveGuard<'_, T> {
        let (_, data, entry) = poll(1, |_| &self.object, |_| self.lock_data(), |_, data| is_ready(data));
        ExclusiveGuard { data, _entry: entry }
    }

    /// Gives access through a unique reference, which needs no recording.
    pub fn get_mut(&mut self) -> &mut T {
        self.data.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    pub(crate) fn lock_data(&self) -> MutexGuard<'_, T> {
        self.data.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Does not show the data, because a print that is added for debugging must not be an access.
impl<T: ?Sized> fmt::Debug for Exclusive<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Exclusive").finish_non_exhaustive()
    }
}
