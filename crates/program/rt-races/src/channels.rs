//! Follows the program's system calls to learn which channel each I/O event releases or acquires.
//!
//! A release event precedes its system call, so its interceptor names the descriptor. An acquire event follows its
//! system call, which has been seen here by then.

use super::hooks::word_at;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use relive_dbi::read_own_memory;
use relive_happens_before::descriptors::{Channel, Descriptors};
use relive_rt::state::object_clock::IoTarget;
use relive_sys::linux::constants::{F_DUPFD_CLOEXEC, PAGE};
pub(super) use relive_syscall_table::DescriptorUse as Effect;

const F_DUPFD: usize = 0;

/// A system call that has returned.
#[derive(Debug)]
pub(super) struct Syscall<'a> {
    pub(super) effect: Effect,
    pub(super) arguments: &'a [usize; 6],
    pub(super) result: isize,
}

impl Syscall<'_> {
    /// The descriptors that the call has created.
    pub(super) fn created(&self) -> [Option<u32>; 2] {
        let result = u32::try_from(self.result).ok();
        match self.effect {
            Effect::CreatesPair(array) => {
                let ends = result.map(|_| word_at(self.arguments[usize::from(array)] as u64));
                [0, 32].map(|shift| ends.map(|ends| (ends >> shift) as u32))
            }
            Effect::Controls if matches!(self.arguments[1] as u32 as usize, F_DUPFD | F_DUPFD_CLOEXEC) => {
                [result, None]
            }
            Effect::Opens(_)
            | Effect::CreatesPrivate
            | Effect::CreatesOther
            | Effect::CreatesPoller
            | Effect::CreatesSocket
            | Effect::Accepts
            | Effect::Duplicates
            | Effect::Replaces => [result, None],
            _ => [None; 2],
        }
    }
}

/// The process's descriptors, and the channels that each thread's last system call has observed.
#[derive(Default)]
pub(super) struct Channels {
    descriptors: Descriptors,
    observed: BTreeMap<u32, Vec<Channel>>,
}

impl Channels {
    /// The channel of a release event.
    pub(super) fn released(&self, target: IoTarget) -> Channel {
        match target {
            IoTarget::Unknown => Channel::Unknown,
            IoTarget::Names => Channel::Files,
            IoTarget::Path(path) => self.of_path(path),
            IoTarget::Descriptor(descriptor) | IoTarget::Stream(descriptor) => self.descriptors.channel(descriptor),
        }
    }

    fn of_path(&self, path: usize) -> Channel {
        self.descriptors.of_path(&string_at(path))
    }

    /// The channels of an acquire event of thread `me`.
    pub(super) fn take_acquired(&mut self, me: u32) -> Vec<Channel> {
        self.observed.remove(&me).unwrap_or_else(|| [Channel::Unknown].into())
    }

    /// See [`Descriptors::is_sole`].
    pub(super) fn is_sole(&self, descriptor: u32) -> bool {
        self.descriptors.is_sole(descriptor)
    }

    /// Notes that another process has the same descriptors from now on.
    pub(super) fn share(&mut self) {
        self.descriptors.share();
    }

    /// Follows a system call of thread `me`.
    pub(super) fn follow(&mut self, me: u32, call: &Syscall<'_>) {
        if let Some(mut channels) = self.observed_by(call) {
            channels.sort_unstable();
            channels.dedup();
            self.observed.insert(me, channels);
        }
        if let Ok(result) = u32::try_from(call.result) {
            self.update(call, result);
        }
    }

    fn update(&mut self, call: &Syscall<'_>, result: u32) {
        const CLOSE_RANGE_CLOEXEC: u32 = 4;
        let descriptors = &mut self.descriptors;
        let path_in = |index: u8| string_at(call.arguments[usize::from(index)]);
        let [first, second, third, ..] = call.arguments.map(|argument| argument as u32);
        match call.effect {
            Effect::Opens(path) => descriptors.open(result, descriptors.of_path(&path_in(path))),
            Effect::Aliases(old, new) => descriptors.alias(&path_in(old), &path_in(new)),
            Effect::CreatesPair(array) => {
                let ends = word_at(call.arguments[usize::from(array)] as u64);
                let channel = descriptors.new_channel();
                descriptors.open(ends as u32, channel);
                descriptors.open((ends >> 32) as u32, channel);
            }
            Effect::CreatesPrivate => {
                let channel = descriptors.new_channel();
                descriptors.open(result, channel);
            }
            Effect::CreatesOther => descriptors.open(result, Channel::Unknown),
            Effect::CreatesPoller => descriptors.open_poller(result),
            Effect::CreatesSocket | Effect::Accepts => descriptors.open(result, Channel::Sockets),
            Effect::Duplicates => descriptors.duplicate(first, result),
            Effect::Controls if matches!(second as usize, F_DUPFD | F_DUPFD_CLOEXEC) => {
                descriptors.duplicate(first, result);
            }
            Effect::Replaces if first != result => {
                descriptors.close(result);
                descriptors.duplicate(first, result);
            }
            Effect::Closes => descriptors.close(first),
            Effect::ClosesRange if third & CLOSE_RANGE_CLOEXEC == 0 => descriptors.close_range(first, second),
            Effect::AddsToPoller => descriptors.watch(first, third),
            _ => {}
        }
    }

    /// The channels that a call has observed, if it is one that an acquire event follows.
    fn observed_by(&self, call: &Syscall<'_>) -> Option<Vec<Channel>> {
        const FD_SETSIZE: u32 = 1024;
        let sources = |descriptor| self.descriptors.sources(descriptor);
        let [first, second, ..] = *call.arguments;
        Some(match call.effect {
            Effect::Reads | Effect::Accepts | Effect::Controls => sources(first as u32).collect(),
            // An empty path stands for the descriptor.
            Effect::Stats if word_at(second as u64) as u8 == 0 => sources(first as u32).collect(),
            Effect::Stats => [self.of_path(second)].into(),
            Effect::Opens(path) | Effect::LooksUp(path) => [self.of_path(call.arguments[usize::from(path)])].into(),
            Effect::Aliases(old, new) => [old, new].map(|path| self.of_path(call.arguments[usize::from(path)])).into(),
            Effect::Lists => [Channel::Files].into(),
            Effect::Polls if call.result > 0 => {
                // SAFETY: the call has succeeded, so this is its array of eight-byte entries.
                let entry = |index| unsafe { (first as *const u64).add(index).read_unaligned() };
                let ready = (0..second as u32 as usize).map(entry).filter(|entry| entry >> 48 != 0);
                ready.flat_map(|entry| sources(entry as u32)).collect()
            }
            Effect::Selects if first as u32 <= FD_SETSIZE => {
                call.arguments[1..4].iter().flat_map(|&set| members(set, first as u32)).flat_map(sources).collect()
            }
            Effect::Selects | Effect::ObservesAll => [Channel::Unknown].into(),
            _ => return None,
        })
    }
}

/// The descriptors below `count` in the `fd_set` at `set`, which may be null.
fn members(set: usize, count: u32) -> impl Iterator<Item = u32> {
    (0..if set == 0 { 0 } else { count }).step_by(64).flat_map(move |first| {
        let word = word_at(set as u64 + u64::from(first / 8));
        (first..count.min(first + 64)).filter(move |descriptor| word >> (descriptor % 64) & 1 != 0)
    })
}

/// The path at `address`, as far as it is readable.
fn string_at(address: usize) -> Vec<u8> {
    let mut path = Vec::new();
    let mut part = [0; 256];
    while path.len() < PAGE {
        let start = address.wrapping_add(path.len());
        // The kernel reads all of a request or nothing.
        let wanted = part.len().min(PAGE - start % PAGE);
        let read = read_own_memory(start as u64, &mut part[..wanted]);
        let length = part[..read].iter().position(|&byte| byte == 0).unwrap_or(read);
        path.extend_from_slice(&part[..length]);
        if length < wanted {
            break;
        }
    }
    path
}
