//! [`Shared`]: an object with the CREW protocol (concurrent reads, exclusive writes).

use crate::entry::{Entry, guard};
use crate::poll::poll;
use relive_interface::Object;
use std::borrow::Borrow;
use std::fmt;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Data that several threads read at once, or one thread writes.
///
/// A recording holds the version that each access saw, and for a write also the number of reads of that version.
/// Readers of one version run concurrently in a replay too. As with [`RwLock`], a thread that asks for a second guard
/// while it holds one may deadlock.
///
/// ```
/// let limit = relive_sync::Shared::new(10);
/// *limit.write() += 1;
/// assert_eq!(*limit.read(), 11);
/// ```
#[derive(Default)]
pub struct Shared<T: ?Sized> {
    object: Object,
    data: RwLock<T>,
}

guard!(
    /// A read access to a [`Shared`].
    ReadGuard,
    RwLockReadGuard,
    false
);
guard!(
    /// A write access to a [`Shared`].
    WriteGuard,
    RwLockWriteGuard,
    true,
    DerefMut
);

impl<T> Shared<T> {
    /// Makes an object whose first version is `value`.
    pub const fn new(value: T) -> Self {
        Self { object: Object::new(), data: RwLock::new(value) }
    }

    /// Returns the data.
    pub fn into_inner(self) -> T {
        self.data.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: ?Sized> Shared<T> {
    /// Waits until no thread writes, and gives read access.
    #[inline]
    pub fn read(&self) -> ReadGuard<'_, T> {
        let entry = Entry::enter(&self.object);
        ReadGuard { data: self.read_data(), _entry: entry }
    }

    /// Waits until no thread reads or writes, and gives write access.
    #[inline]
    pub fn write(&self) -> WriteGuard<'_, T> {
        let entry = Entry::enter(&self.object);
        WriteGuard { data: self.write_data(), _entry: entry }
    }

    /// Gives access through a unique reference, which needs no recording.
    pub fn get_mut(&mut self) -> &mut T {
        self.data.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn read_data(&self) -> RwLockReadGuard<'_, T> {
        self.data.read().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn write_data(&self) -> RwLockWriteGuard<'_, T> {
        self.data.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Does not show the data, because a print that is added for debugging must not be an access.
impl<T: ?Sized> fmt::Debug for Shared<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Shared").finish_non_exhaustive()
    }
}

/// Polls `objects` until `is_ready` accepts one, and returns its index with read access to the accepted version.
///
/// Only the successful test is recorded, and a replay makes only that one. `is_ready` must therefore have no side
/// effects. It gets the object's index and data.
///
/// ```
/// use relive_sync::{Shared, poll_read};
///
/// let mailboxes = [Shared::new(None), Shared::new(None)];
/// std::thread::scope(|scope| {
///     scope.spawn(|| *mailboxes[1].write() = Some("hello"));
///     let (index, mail) = poll_read(&mailboxes, |_, mail: &Option<&str>| mail.is_some());
///     assert_eq!((index, *mail), (1, Some("hello")));
/// });
/// ```
///
/// # Panics
/// If `objects` is empty.
pub fn poll_read<T: ?Sized, S: Borrow<Shared<T>>>(
    objects: &[S],
    is_ready: impl FnMut(usize, &T) -> bool,
) -> (usize, ReadGuard<'_, T>) {
    let at = |index: usize| objects[index].borrow();
    let (index, data, entry) = poll(objects.len(), |index| &at(index).object, |index| at(index).read_data(), is_ready);
    (index, ReadGuard { data, _entry: entry })
}

/// Like [`poll_read`], but returns write access. A test that fails makes no new version.
///
/// # Panics
/// If `objects` is empty.
pub fn poll_write<T: ?Sized, S: Borrow<Shared<T>>>(
    objects: &[S],
    is_ready: impl FnMut(usize, &T) -> bool,
) -> (usize, WriteGuard<'_, T>) {
    let at = |index: usize| objects[index].borrow();
    let (index, data, entry) = poll(objects.len(), |index| &at(index).object, |index| at(index).write_data(), is_ready);
    (index, WriteGuard { data, _entry: entry })
}
