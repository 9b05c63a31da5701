//! Decides which I/O operations can order each other, from the descriptors that they use.
//!
//! Each descriptor belongs to a [`Channel`]. A write releases its channel and a read acquires it. The two ends of a pipe
//! share a channel of their own. So do the files that have the same name, whatever their directories are. All
//! sockets share one, because only the kernel knows which of them are connected. A descriptor of unknown origin may be any of these.

use alloc::collections::{BTreeMap, BTreeSet};

/// An epoll instance that watches more channels than this counts as watching all.
const WATCHED_MAX: usize = 64;

/// A set of descriptors through which data can pass from one thread to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Channel {
    /// Connected to every other channel.
    #[default]
    Unknown,
    /// Connected to every file.
    Files,
    /// The files whose name has this hash.
    File(u16),
    /// All sockets except socket pairs.
    Sockets,
    /// A pipe, socket pair, eventfd, timerfd or epoll instance, by its serial number.
    Private(u64),
}

/// The keys of channels have this bit, which no address has.
const FIRST_KEY: u64 = 1 << 62;
/// The key that every channel releases.
const ALL_KEY: u64 = FIRST_KEY;
/// The key that every file releases.
const ANY_FILE_KEY: u64 = FIRST_KEY + 1;

impl Channel {
    /// The keys in the vector clocks that a write to the channel releases.
    pub fn released(self) -> impl Iterator<Item = u64> {
        let of_files = matches!(self, Self::Files | Self::File(_)).then_some(ANY_FILE_KEY);
        [self.key(), ALL_KEY].into_iter().chain(of_files)
    }

    /// The keys in the vector clocks that a read from the channel acquires.
    pub fn acquired(self) -> impl Iterator<Item = u64> {
        let own = match self {
            Self::Unknown => ALL_KEY,
            Self::Files => ANY_FILE_KEY,
            _ => self.key(),
        };
        let of_files = matches!(self, Self::File(_)).then(|| Self::Files.key());
        [own, Self::Unknown.key()].into_iter().chain(of_files)
    }

    fn key(self) -> u64 {
        FIRST_KEY
            + match self {
                Self::Unknown => 2,
                Self::Files => 3,
                Self::Sockets => 4,
                Self::File(hash) => 5 + u64::from(hash),
                Self::Private(number) => 6 + u64::from(u16::MAX) + number,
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
    /// The hashes of the names that a file has had besides another one.
    aliases: BTreeSet<u16>,
    /// A child process may copy any file to any other.
    is_shared: bool,
}

impl Descriptors {
    /// Returns a channel that no descriptor has yet.
    pub fn new_channel(&mut self) -> Channel {
        self.created += 1;
        Channel::Private(self.created)
    }

    /// The channel of what is at `path`.
    pub fn of_path(&self, path: &[u8]) -> Channel {
        let has = |part: &[u8]| path.windows(part.len()).any(|window| window == part);
        let name = path.rsplit(|&byte| byte == b'/').find(|name| !name.is_empty()).unwrap_or_default();
        if path.starts_with(b"/dev/std") || has(b"/fd/") && (path.starts_with(b"/dev/") || path.starts_with(b"/proc/"))
        {
            // It names another descriptor.
            Channel::Unknown
        } else if path.starts_with(b"/dev/pt") || path.starts_with(b"/dev/tty") {
            // The two sides of a terminal have different names.
            Channel::Files
        } else {
            self.widened(Channel::File(
                name.iter().fold(0u16, |hash, &byte| hash.wrapping_mul(251).wrapping_add(byte.into())),
            ))
        }
    }

    /// Notes that the file at `old` is now also, or only, at `new`.
    pub fn alias(&mut self, old: &[u8], new: &[u8]) {
        for path in [old, new] {
            if let Channel::File(hash) = self.of_path(path) {
                self.aliases.insert(hash);
            }
        }
    }

    /// Replaces the channel of a file that is no longer known by its name.
    fn widened(&self, channel: Channel) -> Channel {
        match channel {
            Channel::File(hash) if self.is_shared || self.aliases.contains(&hash) => Channel::Files,
            _ => channel,
        }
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
        self.is_shared = true;
        for slot in self.slots.values_mut().filter(|slot| matches!(slot.channel, Channel::Private(_))) {
            slot.channel = Channel::Unknown;
        }
    }

    /// The channel that a write to `descriptor` releases.
    pub fn channel(&self, descriptor: u32) -> Channel {
        self.slots.get(&descriptor).map_or(Channel::Unknown, |slot| self.widened(slot.channel))
    }

    /// The channels that a thread observes when it reads `descriptor` or finds it ready.
    pub fn sources(&self, descriptor: u32) -> impl Iterator<Item = Channel> {
        let watched = self.slots.get(&descriptor).and_then(|slot| slot.watched.as_ref());
        watched.into_iter().flatten().map(|&channel| self.widened(channel)).chain([self.channel(descriptor)])
    }

    /// The one channel that stands for a descriptor. An epoll instance has several.
    fn channel_of_alias(&self, descriptor: u32) -> Channel {
        self.slots.get(&descriptor).filter(|slot| slot.watched.is_none()).map_or(Channel::Unknown, |slot| slot.channel)
    }
}

#[cfg(test)]
mod tests {
    use super::{Channel, Descriptors};
    use alloc::vec::Vec;

    fn orders(descriptors: &Descriptors, written: u32, read: u32) -> bool {
        let released: Vec<_> = descriptors.channel(written).released().collect();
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
    fn files_are_told_apart_by_name_until_one_gets_another() {
        let mut descriptors = example();
        for (descriptor, path) in (10..).zip(["log", "/var/log/", "other", "third", "/proc/self/fd/4"]) {
            descriptors.open(descriptor, descriptors.of_path(path.as_bytes()));
        }
        assert_eq!([7, 11, 12, 14].map(|read| orders(&descriptors, 10, read)), [true, true, false, true]);
        descriptors.alias(b"log", b"other");
        assert!(orders(&descriptors, 10, 12) && !orders(&descriptors, 13, 3));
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
