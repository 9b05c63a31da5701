//! Linux's rules for pending signals and timers, for one thread.

use super::super::{FIRST_QUEUED, Kernel, Origin, Queue, Signal};
use relive_sys::linux::signal::bit;
use std::collections::VecDeque;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Instance {
    pub(super) number: u32,
    pub(super) origin: Origin,
    /// How many real-time signals had been sent before this one.
    pub(super) order: u8,
}

impl Signal for Instance {
    fn number(&self) -> u32 {
        self.number
    }
}

impl Queue for VecDeque<Instance> {
    type Signal = Instance;
    const USUAL_MAX: usize = 2;

    fn len(&self) -> usize {
        self.len()
    }

    fn first(&self) -> Option<Instance> {
        self.front().copied()
    }

    fn push(&mut self, signal: Instance) -> bool {
        self.push_back(signal);
        true
    }

    fn pop(&mut self) -> Option<Instance> {
        self.pop_front()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Timer {
    pub(super) number: u32,
    pub(super) is_set: bool,
    /// Whether the thread has had a processor for the whole timeout.
    pub(super) has_run: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Linux {
    pub(super) mask: u64,
    pub(super) of_thread: Vec<Instance>,
    pub(super) of_process: Vec<Instance>,
    pub(super) timer: Option<Timer>,
    pub(super) is_finished: bool,
}

impl Linux {
    pub(super) fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.of_thread.iter().chain(&self.of_process)
    }

    /// The number of the signal that the kernel delivers before the thread executes another instruction.
    pub(super) fn deliverable(&self) -> Option<u32> {
        let lowest = |queue: &[Instance]| {
            queue.iter().map(|signal| signal.number).filter(|&number| self.mask & bit(number) == 0).min()
        };
        lowest(&self.of_thread).or(lowest(&self.of_process))
    }

    pub(super) fn expire_timer(&mut self) {
        let timer = self.timer.as_mut().expect("a timer");
        timer.is_set = false;
        // A timer has a `sigqueue` of its own, which the kernel never merges into another.
        self.of_thread.push(Instance { number: timer.number, origin: Origin::Timer, order: 0 });
    }
}

fn enqueue(queue: &mut Vec<Instance>, signal: Instance) {
    if signal.number >= FIRST_QUEUED || queue.iter().all(|pending| pending.number != signal.number) {
        queue.push(signal);
    }
}

pub(super) fn dequeue(queue: &mut Vec<Instance>, number: u32) -> Option<Instance> {
    let index = queue.iter().position(|signal| signal.number == number)?;
    Some(queue.remove(index))
}

impl Kernel<Instance> for Linux {
    fn origin(&self, signal: &Instance) -> Origin {
        signal.origin
    }

    fn blocked(&self) -> u64 {
        self.mask
    }

    fn is_finished(&self) -> bool {
        self.is_finished
    }

    fn block(&mut self, mask: u64) {
        self.mask |= mask;
    }

    fn unblock(&mut self, mask: u64) {
        self.mask &= !mask;
    }

    fn queue_to_thread(&mut self, signal: &Instance) {
        enqueue(&mut self.of_thread, *signal);
    }

    fn queue_to_process(&mut self, signal: &Instance) -> bool {
        enqueue(&mut self.of_process, *signal);
        true
    }

    fn queue_marker(&mut self, number: u32) -> bool {
        self.of_thread.push(Instance { number, origin: Origin::Marker, order: 0 });
        true
    }

    fn pending(&self) -> u64 {
        self.instances().fold(0, |mask, signal| mask | bit(signal.number))
    }

    fn take_pending(&mut self, number: u32) -> Option<Instance> {
        dequeue(&mut self.of_thread, number).or_else(|| dequeue(&mut self.of_process, number))
    }

    fn create_timer(&mut self, number: u32) {
        assert!(self.timer.is_none(), "a timer has leaked");
        self.timer = Some(Timer { number, is_set: false, has_run: false });
    }

    fn set_timer(&mut self, _: u32) {
        self.timer.as_mut().expect("a timer").is_set = true;
    }

    fn delete_timer(&mut self) {
        self.timer.take().expect("a timer");
    }

    fn used_ms(&self) -> u64 {
        if self.timer.is_some_and(|timer| timer.has_run) { super::super::DEFER_TIMEOUT_MS.into() } else { 0 }
    }
}
