//! The vector clock of one segment.
//!
//! A thread's own time changes with every segment, but its components for other threads change only when an acquire
//! raises them. The two are therefore stored separately, so that a thread's segments and the objects it released can
//! share one vector. Short vectors are copied instead.

use crate::epoch::Epoch;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Deref;
use relive_order::vector;

/// Vectors up to this width are stored inline and copied. That is cheaper than a reference count, whose cache line
/// would bounce between threads at every lock handoff. One more component would push an object into a second cache
/// line.
const INLINE_WIDTH_MAX: usize = 5;
/// Vectors up to this width are also copied, into an allocation that the object keeps, if the object moves between
/// threads.
const COPIED_WIDTH_MAX: usize = 32;

/// The components of a vector clock for the other threads, indexed by thread number.
#[derive(Clone, Debug)]
pub(crate) enum PeerTimes {
    /// The width and the components. Components from the width on are 0.
    Inline(u32, [u64; INLINE_WIDTH_MAX]),
    Shared(Arc<[u64]>),
}

impl PeerTimes {
    /// All components are 0.
    pub(crate) const EMPTY: Self = PeerTimes::Inline(0, [0; INLINE_WIDTH_MAX]);

    fn new(width: usize, of: impl Fn(usize) -> u64) -> Self {
        if width > INLINE_WIDTH_MAX {
            return PeerTimes::Shared((0..width).map(of).collect());
        }
        PeerTimes::Inline(width as u32, core::array::from_fn(|index| if index < width { of(index) } else { 0 }))
    }

    /// Returns the components for an in-place update, if they are not shared and have (or can be resized to) `width`.
    #[inline]
    fn in_place(&mut self, width: usize) -> Option<&mut [u64]> {
        match self {
            PeerTimes::Inline(used, components) if width <= INLINE_WIDTH_MAX => {
                *used = width as u32;
                Some(&mut components[..width])
            }
            PeerTimes::Shared(vector) if vector.len() == width => Arc::get_mut(vector),
            _ => None,
        }
    }

    /// This holder's share of the vector's heap bytes.
    fn share_bytes(&self) -> usize {
        match self {
            PeerTimes::Inline(..) => 0,
            PeerTimes::Shared(vector) => (size_of_val(&**vector) + 16) / Arc::strong_count(vector).max(1),
        }
    }
}

impl Deref for PeerTimes {
    type Target = [u64];

    #[inline]
    fn deref(&self) -> &[u64] {
        match self {
            PeerTimes::Inline(width, components) => &components[..*width as usize],
            PeerTimes::Shared(vector) => vector,
        }
    }
}

/// A segment's vector clock, which determines the segments that happened before it.
#[derive(Clone, Debug)]
pub struct Clock {
    /// The segment, or [`Epoch::NONE`] for the merged clock of several unordered releases of an object.
    pub(crate) epoch: Epoch,
    /// The components for the other threads. The component of the segment's own thread is meaningless.
    pub(crate) others: PeerTimes,
}

impl Clock {
    pub(crate) fn new(epoch: Epoch, others: PeerTimes) -> Self {
        Self { epoch, others }
    }

    /// The segment that this clock belongs to.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The clock of the thread's earlier segment at `time`, since which it has acquired nothing.
    #[must_use]
    pub fn backdated(&self, time: u64) -> Self {
        Self::new(Epoch::new(self.epoch.thread(), time), self.others.clone())
    }

    /// The component for `thread`: its segments up to this number happened before this segment, or are this segment.
    #[inline]
    pub fn time_of(&self, thread: u32) -> u64 {
        let others = match &self.others {
            PeerTimes::Inline(_, components) => &components[..],
            PeerTimes::Shared(vector) => vector,
        };
        // The branch predictor cannot guess which thread made a line's entry or an object's last release.
        let of_other = vector::component(others, thread as usize);
        core::hint::select_unpredictable(thread == self.epoch.thread(), self.epoch.time(), of_other)
    }

    /// True if the segment `epoch` happened before this segment, or is this segment.
    #[inline]
    pub fn happens_after(&self, epoch: Epoch) -> bool {
        epoch.time() <= self.time_of(epoch.thread())
    }

    /// True if this clock is at least `other` in every component.
    #[inline(always)]
    pub(crate) fn covers(&self, other: &Clock) -> bool {
        if other.epoch != Epoch::NONE {
            // One comparison is enough: a clock only gets a thread's time together with that thread's whole clock.
            return self.happens_after(other.epoch);
        }
        (0..).zip(&*other.others).all(|(thread, &time)| time <= self.time_of(thread))
    }

    /// The number of components. The times of threads from this number on are 0.
    pub(crate) fn width(&self) -> u32 {
        let own = if self.epoch == Epoch::NONE { 0 } else { self.epoch.thread() + 1 };
        own.max(self.others.len() as u32)
    }

    /// Raises `times`, which is at least as wide as this clock, to its components. The compiler vectorises this loop.
    #[inline]
    fn raise(&self, times: &mut [u64]) {
        for (time, &known) in times.iter_mut().zip(&*self.others) {
            *time = known.max(*time);
        }
        self.raise_own(times);
    }

    #[inline]
    fn raise_own(&self, times: &mut [u64]) {
        if self.epoch != Epoch::NONE {
            let own = &mut times[self.epoch.thread() as usize];
            *own = self.epoch.time().max(*own);
        }
    }

    /// The component-wise maximum of both clocks, without an epoch.
    pub(crate) fn merged(&self, other: &Clock) -> PeerTimes {
        let width = self.width().max(other.width()) as usize;
        let mut merged = PeerTimes::new(width, |thread| vector::component(&self.others, thread));
        let times = merged.in_place(width).expect("a new vector is not shared");
        self.raise_own(times);
        other.raise(times);
        merged
    }

    /// Advances to the thread's next segment, which happens after `other`.
    pub(crate) fn advance_and_merge(&mut self, other: &Clock) {
        match self.others.in_place(self.width().max(other.width()) as usize) {
            Some(known) => other.raise(known),
            None => self.others = self.merged(other),
        }
        self.epoch = self.epoch.next();
    }

    /// Overwrites an object's clock with `clock`, reusing its allocation where possible.
    #[inline(always)]
    pub(crate) fn assign(&mut self, clock: &Clock) {
        match (&mut self.others, &clock.others) {
            (PeerTimes::Inline(width, to), PeerTimes::Inline(other, from)) => (*width, *to) = (*other, *from),
            (PeerTimes::Shared(to), PeerTimes::Shared(from)) if Arc::ptr_eq(to, from) => {}
            (to, PeerTimes::Shared(from)) if from.len() <= COPIED_WIDTH_MAX => match to.in_place(from.len()) {
                Some(to) => to.copy_from_slice(from),
                None if self.epoch.thread() == clock.epoch.thread() => *to = clock.others.clone(),
                None => *to = PeerTimes::Shared(Arc::from(&**from)),
            },
            (to, from) => *to = from.clone(),
        }
        self.epoch = clock.epoch;
    }

    /// This holder's share of the vector's heap bytes.
    pub(crate) fn share_bytes(&self) -> usize {
        self.others.share_bytes()
    }
}

/// The low-water mark: the minimum of the clocks of all running threads. Segments up to it can no longer race.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LowWater(pub(crate) Vec<u64>);

impl LowWater {
    /// True if the segment `epoch` happened before the current segment of every running thread.
    #[inline]
    pub fn has_passed(&self, epoch: Epoch) -> bool {
        epoch.time() <= vector::component(&self.0, epoch.thread() as usize)
    }

    pub(crate) fn covers(&self, clock: &Clock) -> bool {
        if clock.epoch == Epoch::NONE { vector::covers(&self.0, &clock.others) } else { self.has_passed(clock.epoch) }
    }
}
