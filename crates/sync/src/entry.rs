//! The paper's entry and exit procedures as a guard.
//!
//! Every object of this crate is a std lock behind such an entry. Under relive the entry already excludes conflicting
//! accesses, so the std lock is never contended, and it is released before the exit.

use relive_interface::{Access, Interface, Object, runtime};

/// Calls the exit procedure when it is dropped.
pub(crate) struct Entry<'a, const WRITES: bool>(&'a Object);

impl<'a, const WRITES: bool> Entry<'a, WRITES> {
    pub(crate) const ACCESS: Access = if WRITES { Access::Write } else { Access::Read };

    /// Enters `object`. Returns `None` without relive.
    #[inline]
    pub(crate) fn enter(object: &'a Object) -> Option<Self> {
        runtime().map(|runtime| Self::enter_under(runtime, object))
    }

    #[cold]
    fn enter_under(runtime: &Interface, object: &'a Object) -> Self {
        // SAFETY: `drop` leaves the object with the same access, in this thread: the guards are not `Send`.
        unsafe { (runtime.enter)(object, Self::ACCESS) };
        Self(object)
    }

    /// The entry for an object that a successful poll has entered.
    pub(crate) fn polled(object: &'a Object) -> Self {
        Self(object)
    }
}

impl<const WRITES: bool> Drop for Entry<'_, WRITES> {
    #[cold]
    fn drop(&mut self) {
        if let Some(runtime) = runtime() {
            // SAFETY: this thread has entered the object with this access.
            unsafe { (runtime.exit)(self.0, Self::ACCESS) };
        }
    }
}

/// Defines a guard that holds a std guard and an [`Entry`]. The fields are dropped in that order.
macro_rules! guard {
    ($(#[$doc:meta])* $name:ident, $inner:ident, $writes:literal $(, $deref_mut:ident)?) => {
        $(#[$doc])*
        #[must_use = "the access ends when the guard is dropped"]
        pub struct $name<'a, T: ?Sized> {
            pub(crate) data: std::sync::$inner<'a, T>,
            pub(crate) _entry: Option<$crate::entry::Entry<'a, $writes>>,
        }

        impl<T: ?Sized> std::ops::Deref for $name<'_, T> {
            type Target = T;

            #[inline]
            fn deref(&self) -> &T {
                &self.data
            }
        }

        $(impl<T: ?Sized> std::ops::$deref_mut for $name<'_, T> {
            #[inline]
            fn deref_mut(&mut self) -> &mut T {
                &mut self.data
            }
        })?

        impl<T: ?Sized + std::fmt::Debug> std::fmt::Debug for $name<'_, T> {
            fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.data.fmt(out)
            }
        }
    };
}
pub(crate) use guard;
