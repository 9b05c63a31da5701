//! Applies the edges of I/O events, which all have the same object, to the channels that they concern.

use super::Detector;
use relive_happens_before::descriptors::Channel;
use relive_rt::state::object_clock::{IoTarget, ObjectClock, SyncDirection, is_clock_of_files};
use relive_rt::state::thread;

impl Detector {
    /// Applies the current event's edge on `cell`. Returns false if that is not the object of I/O events.
    pub(super) fn io_edge(&self, me: u32, cell: &ObjectClock) -> bool {
        let Some(direction) = thread::current().sync_direction.get().filter(|_| is_clock_of_files(cell)) else {
            return false;
        };
        match direction {
            SyncDirection::Release => self.release_channel(me, IoTarget::Unknown),
            SyncDirection::ReleaseTo(target) => self.release_channel(me, target),
            SyncDirection::Acquire => self.acquire_channels(me, &[Channel::Unknown]),
            SyncDirection::AcquireObserved => {
                let observed = self.channels.lock().take_acquired(me);
                self.acquire_channels(me, &observed);
            }
            SyncDirection::Outward => {}
        }
        true
    }

    fn release_channel(&self, me: u32, target: IoTarget) {
        if let IoTarget::Descriptor(descriptor) = target {
            self.writes_to(me, descriptor);
        }
        let channel = self.channels.lock().released(target);
        for key in channel.released() {
            self.clocks.release(me, key);
        }
    }

    fn acquire_channels(&self, me: u32, channels: &[Channel]) {
        for key in channels.iter().flat_map(|channel| channel.acquired()) {
            self.ended(self.clocks.acquire(me, key));
        }
    }
}
