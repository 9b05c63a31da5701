//! Decides which I/O operations can order each other, from the descriptors that they use.
//!
//! Each descriptor belongs to a [`Channel`]. A write releases its channel and a read acquires it. The two ends of a pipe
//! share a channel of their own. All files share one and all sockets another, because only the kernel knows which of
//! them are the same or connected. A descriptor of unknown origin may be any of these.

use alloc::collections::{BTreeMap, BTreeSet};

/// An epoll instance that watches more channels than this counts as watching all.
const WATCHED_MAX: usize = 64;

/// A set of descriptors through which data can pass from one thread to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Channel {
    /// Connected to every other channel.
    #[default]
    Unknown,
    /// Everything that is opened by name, and the names themselves.
    Files,
    /// All sockets except socket pairs.
    Sockets,
    /// What stdio writes to a file. Looking up a name does not show that, so two threads that log are not ordered by a `stat`.
    Streams,
    /// A pipe, socket pair, eventfd, timerfd or epoll instance, by its serial number.
    Private(u64),
}

/// The keys of channels have this bit, which no address has.
const FIRST_KEY: u64 = 1 << 62;
/// The key that every channel releases.
const ALL_KEY: u64 = FIRST_KEY;

impl Channel {
    /// The keys in the vector clocks that a write to the channel releases.
    pub fn released(self) -> [u64; 2] {
        [self.key(), ALL_KEY]
    }

    /// The keys in the vector clocks that a read from the channel acquires.
    pub fn acquired(self) -> [u64; 2] {
        [if self == Self::Unknown { ALL_KEY } else { self.key() }, Self::Unknown.key()]
    }

    fn key(self) -> u64 {
        FIRST_KEY
            + match self {
                Self::Unknown => 1,
                Self::Files => 2,
                Self::Sockets => 3,
                Self::Streams => 4,
                Self::Private(number) => 5 + number,
            }
    }
}

#[derive(Debug, Default)]
struct Slot {
    /// Opens minus closes. A replay does not order the opening of a descriptor after another thread's close of the same
    /// number, so there may be several. The channel is then unknown.
    opens: u32,
    /// There has been only one at a time since `opens` was last 0.
    is_sole: bool,
    channel: Channel,
    /// For an epoll instance, the channels of the descriptors that have been added to it.
    watched: Option<BTreeSet<Channel>>,
}

/// The channels of one process's descriptors.
#[derive(Debug, Default)]
pub struct Descriptors {
    slots: BTreeMap<u32, Slot>,
    created: u64,
}

impl Descriptors {
    /// Returns a channel that no descriptor has yet.
    pub fn new_channel(&mut self) -> Channel {
        self.created += 1;
        Channel::Private(self.created)
    }

    /// Notes a new descriptor.
    pub fn open(&mut self, descriptor: u32, channel: Channel) {
        let slot = self.slots.entry(descriptor).or_default();
        let channel = if slot.opens == 0 { channel } else { Channel::Unknown };
        *slot = Slot { opens: slot.opens + 1, is_sole: slot.opens == 0, channel, watched: None };
    }

    /// Whether all current uses of the number refer to one descriptor, whose opening was seen.
    pub fn is_sole(&self, descriptor: u32) -> bool {
        self.slots.get(&descriptor).is_some_and(|slot| slot.is_sole)
    }

    /// Notes a new epoll instance.
    pub fn open_poller(&mut self, descriptor: u32) {
        let channel = self.new_channel();
        self.open(descriptor, channel);
        self.slots.entry(descriptor).or_default().watched = Some(BTreeSet::new());
    }

    /// Notes that `copy` is a new descriptor for the same thing as `original`.
    pub fn duplicate(&mut self, original: u32, copy: u32) {
        let channel = self.channel_of_alias(original);
        self.open(copy, channel);
        // What is added through the copy would be missing from the original's list.
        if channel == Channel::Unknown {
            self.slots.entry(original).or_default().channel = channel;
        }
    }

    /// Notes that a descriptor was closed.
    pub fn close(&mut self, descriptor: u32) {
        if let Some(slot) = self.slots.get_mut(&descriptor) {
            *slot = Slot { opens: slot.opens.saturating_sub(1), ..Slot::default() };
        }
    }

    /// Notes that all descriptors from `first` to `last` were closed.
    pub fn close_range(&mut self, first: u32, last: u32) {
        self.slots.retain(|descriptor, _| !(first..=last).contains(descriptor));
    }

    /// Notes that `descriptor` was added to the epoll instance `poller`.
    pub fn watch(&mut self, poller: u32, descriptor: u32) {
        let channel = self.channel_of_alias(descriptor);
        if let Some(watched) = self.slots.get_mut(&poller).and_then(|slot| slot.watched.as_mut()) {
            watched.insert(if watched.len() < WATCHED_MAX { channel } else { Channel::Unknown });
        }
    }

    /// Notes that a child process has inherited the descriptors. It may pass data from any of them to any other.
    pub fn share(&mut self) {
        for slot in self.slots.values_mut().filter(|slot| matches!(slot.channel, Channel::Private(_))) {
            slot.channel = Channel::Unknown;
        }
    }

    /// The channel that a write to `descriptor` releases.
    pub fn channel(&self, descriptor: u32) -> Channel {
        self.slots.get(&descriptor).map_or(Channel::Unknown, |slot| slot.channel)
    }

    /// The channels that a thread observes when it reads `descriptor` or finds it ready.
    pub fn sources(&self, descriptor: u32) -> impl Iterator<Item = Channel> {
        let watched = self.slots.get(&descriptor).and_then(|slot| slot.watched.as_ref());
        watched.into_iter().flatten().copied().chain([self.channel(descriptor)])
    }

    /// The one channel that stands for a descriptor. An epoll instance has several.
    fn channel_of_alias(&self, descriptor: u32) -> Channel {
        self.slots.get(&descriptor).filter(|slot| slot.watched.is_none()).map_or(Channel::Unknown, |slot| slot.channel)
    }
}

#[cfg(test)]
mod tests {
    use super::{Channel, Descriptors};

    fn orders(descriptors: &Descriptors, written: u32, read: u32) -> bool {
        let released = descriptors.channel(written).released();
        descriptors.sources(read).flat_map(Channel::acquired).any(|key| released.contains(&key))
    }

    /// Pipes at 3 and 4 and at 5 and 6, and a file at 7.
    fn example() -> Descriptors {
        let mut descriptors = Descriptors::default();
        for first in [3, 5] {
            let pipe = descriptors.new_channel();
            descriptors.open(first, pipe);
            descriptors.open(first + 1, pipe);
        }
        descriptors.open(7, Channel::Files);
        descriptors
    }

    #[test]
    fn a_write_orders_only_reads_that_may_see_it() {
        let mut descriptors = example();
        descriptors.duplicate(3, 8);
        let readers = |written| [3, 5, 7, 8, 99].map(|read| orders(&descriptors, written, read));
        assert_eq!(readers(4), [true, false, false, true, true]);
        assert_eq!(readers(7), [false, false, true, false, true]);
        assert_eq!(readers(99), [true; 5]);
    }

    #[test]
    fn a_child_process_connects_the_pipes() {
        let mut descriptors = example();
        descriptors.share();
        assert!(orders(&descriptors, 4, 5) && orders(&descriptors, 7, 5) && orders(&descriptors, 4, 7));
    }

    #[test]
    fn an_epoll_instance_observes_what_was_added_to_it() {
        let mut descriptors = example();
        descriptors.open_poller(9);
        descriptors.watch(9, 3);
        assert_eq!([4, 6, 9].map(|written| orders(&descriptors, written, 9)), [true, false, true]);
        descriptors.duplicate(9, 10);
        assert!(orders(&descriptors, 6, 9) && orders(&descriptors, 6, 10));
    }

    #[test]
    fn a_number_that_is_opened_before_its_close_is_unknown_until_both_are_closed() {
        let mut descriptors = example();
        descriptors.open(7, Channel::Sockets);
        assert_eq!(descriptors.channel(7), Channel::Unknown);
        descriptors.close(7);
        descriptors.open(7, Channel::Sockets);
        assert_eq!(descriptors.channel(7), Channel::Unknown);
        descriptors.close(7);
        descriptors.close(7);
        descriptors.open(7, Channel::Sockets);
        assert_eq!(descriptors.channel(7), Channel::Sockets);
    }
}
