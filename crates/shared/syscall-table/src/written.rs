//! Computes the memory ranges that a system call wrote, from its arguments, its result and the program's memory.
//!
//! # Ordering rule
//!
//! The recording calls [`written`] after the system call, and copies each range out. Replay calls it with memory as it
//! was *before* the system call, and copies each range in as soon as it is visited. Both must visit the same ranges. So
//! a range may depend only on:
//!
//! - the arguments and the result, which are the same in both runs;
//! - memory that the kernel only reads (an `iovec` array, the pointers in a header);
//! - memory that the call wrote, provided that its range was visited earlier, so that replay has already copied it in;
//! - the old value of memory that the call overwrote. That is [`Before`], which [`before`] captures in both runs while
//!   their memory is still the same.
//!
//! A header that changes is therefore always visited before the data that it describes, and an output that holds a
//! length precedes, in its list, the output that it measures.
//!
//! # Precision
//!
//! The ranges cover what the kernel wrote, and sometimes a little more (padding, or an untouched field), but never
//! less. The kernel reports no error if it cannot write the remaining time of a [`Bytes::Timeout`], for example into a
//! constant, so [`before`] tests whether that memory is writable.

use crate::requests::ethtool::{self, Tail};
use crate::{Bytes, Output};

/// Reads the program's memory.
///
/// `u32` and `u64` are called only with non-null addresses that the kernel has just read or written successfully, or in
/// replay with those where it did so in the recording. The `try_` methods are called before the kernel has checked the
/// address, and fail where the kernel would.
pub trait Memory {
    /// The 32 bits at `address`.
    fn u32(&self, address: usize) -> u32;
    /// The 64 bits at `address`.
    fn u64(&self, address: usize) -> u64;
    /// The 32 bits at `address`, or `None` if they are not readable.
    fn try_u32(&self, address: usize) -> Option<u32>;
    /// The 64 bits at `address`, or `None` if they are not readable.
    fn try_u64(&self, address: usize) -> Option<u64>;
    /// Tests whether `address` is writable by writing back `words`, which are its current contents.
    fn try_write_back(&self, address: usize, words: [u64; 2]) -> bool;
}

/// Values that the kernel overwrites and that [`written`] needs from before the call.
///
/// There is one word for each output in the list. [`Bytes::Messages`] uses all the words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Before(pub [u64; Before::WORDS]);

impl Before {
    /// The maximum length of a list of outputs.
    pub const WORDS: usize = 8;
}

/// The size of the largest socket address. The kernel clamps a larger buffer size to this.
const NAME_MAX: u32 = 128;
/// The number of messages of one `recvmmsg` whose address buffer sizes are saved, at one byte each. For later messages
/// the address is assumed to fit its buffer, which holds unless it was truncated.
const NAMES_KEPT: usize = Before::WORDS * 8;
/// The maximum length of an `iovec` or `mmsghdr` array (`UIO_MAXIOV`).
const VECTOR_MAX: usize = 1024;

/// The field offsets of `msghdr` and `mmsghdr`, and the size of `mmsghdr`.
mod message {
    pub(super) const NAME: usize = 0;
    pub(super) const NAME_LENGTH: usize = 8;
    pub(super) const BUFFERS: usize = 16;
    pub(super) const BUFFERS_COUNT: usize = 24;
    pub(super) const CONTROL: usize = 32;
    /// `msg_controllen`, which `msg_flags` follows.
    pub(super) const CONTROL_LENGTH: usize = 40;
    pub(super) const CONTROL_LENGTH_AND_FLAGS: usize = 12;
    /// `msg_len` of `mmsghdr`: the number of bytes received.
    pub(super) const RECEIVED: usize = 56;
    pub(super) const EACH: usize = 64;
}

/// Captures the values that [`written`] needs and the kernel will overwrite. Uses only the `try_` methods of `memory`.
pub fn before(outputs: &[Output], arguments: &[usize; 6], memory: &impl Memory) -> Before {
    let mut words = [0; Before::WORDS];
    for (output, index) in outputs.iter().zip(0..Before::WORDS) {
        let pointer = argument(arguments, output.argument);
        let stated = |address: usize| (address != 0).then(|| memory.try_u32(address)).flatten().unwrap_or(0);
        match output.bytes {
            Bytes::Value { length } | Bytes::Address { length } | Bytes::Elements { length, .. } => {
                words[index] = u64::from(stated(argument(arguments, length)));
            }
            Bytes::Message if pointer != 0 => {
                words[index] = u64::from(stated(pointer.wrapping_add(message::NAME_LENGTH)).min(NAME_MAX));
            }
            Bytes::Messages { count } if pointer != 0 => {
                names(&mut words, pointer, argument(arguments, count) as u32 as usize, memory);
            }
            Bytes::Ethtool => words[index] = ethtool::head(pointer, memory).unwrap_or(0),
            Bytes::Timeout if pointer != 0 => {
                let seconds = memory.try_u64(pointer);
                let fraction = memory.try_u64(pointer.wrapping_add(8));
                let is_written = seconds.zip(fraction).is_some_and(|(seconds, fraction)| {
                    seconds | fraction != 0 && memory.try_write_back(pointer, [seconds, fraction])
                });
                words[index] = u64::from(is_written);
            }
            _ => {}
        }
    }
    Before(words)
}

/// Saves the address buffer sizes of the first messages of an `mmsghdr` array.
fn names(words: &mut [u64; Before::WORDS], vector: usize, count: usize, memory: &impl Memory) {
    for index in 0..count.min(NAMES_KEPT) {
        let header = vector.wrapping_add(index * message::EACH);
        let Some(capacity) = memory.try_u32(header.wrapping_add(message::NAME_LENGTH)) else { return };
        words[index / 8] |= u64::from(capacity.min(NAME_MAX)) << (index % 8 * 8);
    }
}

/// Calls `visit(address, length)` for each non-empty range that a call wrote. The order is the same whenever the
/// arguments, the result and [`Before`] are. `result` is the kernel's return value: a negative errno if the call
/// failed.
///
/// Replay must copy a range in before it returns from `visit`; see the module documentation.
pub fn written(
    outputs: &[Output],
    arguments: &[usize; 6],
    before: &Before,
    result: isize,
    memory: &impl Memory,
    visit: &mut dyn FnMut(usize, usize),
) {
    let mut call = Returned { arguments, before, result, memory, visit };
    for (index, output) in outputs.iter().enumerate() {
        let pointer = argument(arguments, output.argument);
        if pointer != 0 && output.when.holds(result) {
            call.output(output.bytes, pointer, index);
        }
    }
}

/// Whether a call writes at most one range, whose length follows from its arguments and result. If so, [`single`]
/// describes all its output.
pub const fn is_single(outputs: &[Output]) -> bool {
    match outputs {
        [] => true,
        [output] => output.bytes.is_contiguous(),
        _ => false,
    }
}

/// The address and length of the only output of a call for which [`is_single`] holds. The length is zero if the call
/// wrote nothing.
pub fn single(outputs: &[Output], arguments: &[usize; 6], result: isize) -> [usize; 2] {
    let Some(output) = outputs.first().filter(|output| output.when.holds(result)) else { return [0; 2] };
    match argument(arguments, output.argument) {
        0 => [0; 2],
        pointer => [pointer, length(output.bytes, arguments, result)],
    }
}

/// The length of a contiguous output, from the arguments and the result.
fn length(bytes: Bytes, arguments: &[usize; 6], result: isize) -> usize {
    let argument = |index: u8| argument(arguments, index);
    let count = count(result);
    match bytes {
        Bytes::Fixed(bytes) => bytes as usize,
        Bytes::Flagged { bytes, argument: flags, mask, set } => {
            let has = argument(flags) as u32 & mask != 0;
            if has == set { bytes as usize } else { 0 }
        }
        Bytes::Result => count,
        Bytes::ResultAnd(head) => count.saturating_add(head as usize),
        Bytes::Capped { length } => count.min(argument(length)),
        Bytes::Fitting { length } if count <= argument(length) => count,
        Bytes::Whole { length } => argument(length),
        Bytes::Array { count, each } => (argument(count) as u32 as usize).saturating_mul(each as usize),
        Bytes::Counted { each, most } => count.min(argument(most) as u32 as usize).saturating_mul(each as usize),
        Bytes::Descriptors { count } => (argument(count) as u32 as usize).div_ceil(64) * 8,
        Bytes::Pages { length } => argument(length).div_ceil(4096),
        Bytes::Nodes { most } => argument(most).saturating_sub(1).div_ceil(64) * 8,
        _ => 0,
    }
}

/// The result as a count; 0 if the call failed.
fn count(result: isize) -> usize {
    usize::try_from(result).unwrap_or(0)
}

/// The argument with this index. No table has an index out of range, but one would yield a harmless null pointer.
fn argument(arguments: &[usize; 6], index: u8) -> usize {
    arguments.get(usize::from(index)).copied().unwrap_or(0)
}

/// A system call that has returned, with the visitor of its outputs.
struct Returned<'a, M> {
    arguments: &'a [usize; 6],
    before: &'a Before,
    result: isize,
    memory: &'a M,
    visit: &'a mut dyn FnMut(usize, usize),
}

impl<M: Memory> Returned<'_, M> {
    /// Visits one output. The caller has checked that `pointer` is not null and that the output is written for this
    /// result.
    fn output(&mut self, bytes: Bytes, pointer: usize, index: usize) {
        match bytes {
            bytes if bytes.is_contiguous() => self.range(pointer, length(bytes, self.arguments, self.result)),
            Bytes::Value { length } => self.value(pointer, length, index, 1),
            Bytes::Address { length } => {
                self.range(self.argument(length), 4);
                self.value(pointer, length, index, 1);
            }
            Bytes::Elements { length, each } => self.value(pointer, length, index, each as usize),
            Bytes::Buffers { count } => self.spread(pointer, self.argument(count), self.count()),
            Bytes::Message => self.message(pointer, self.count(), self.word(index) as u32),
            Bytes::Messages { .. } => self.messages(pointer),
            Bytes::Timeout if self.word(index) != 0 => self.range(pointer, 16),
            Bytes::Capabilities { header } => self.capabilities(pointer, self.argument(header)),
            Bytes::Sized { most } => {
                self.range(pointer, 4);
                let length = (self.memory.u32(pointer) as usize).min(self.argument(most));
                self.range(pointer.wrapping_add(4), length.saturating_sub(4));
            }
            Bytes::Handle => self.handle(pointer),
            Bytes::Attribute => {
                let capacity = self.memory.u32(pointer.wrapping_add(8)) as usize;
                let value = self.memory.u64(pointer) as usize;
                self.range(value, if self.count() <= capacity { self.count() } else { 0 });
            }
            Bytes::Interfaces => {
                self.range(pointer, 4);
                let length = self.memory.u32(pointer) as usize;
                self.range(self.memory.u64(pointer.wrapping_add(8)) as usize, length);
            }
            Bytes::Extents => self.extents(pointer),
            Bytes::Ethtool => self.ethtool(pointer, self.word(index)),
            _ => {}
        }
    }

    fn range(&mut self, address: usize, length: usize) {
        if address != 0 && length != 0 {
            (self.visit)(address, length);
        }
    }

    fn argument(&self, index: u8) -> usize {
        argument(self.arguments, index)
    }

    fn count(&self) -> usize {
        count(self.result)
    }

    fn word(&self, index: usize) -> u64 {
        self.before.0.get(index).copied().unwrap_or(0)
    }

    /// Visits a buffer with a value-result length. For bytes, the kernel writes no more than fits. For larger elements
    /// it fails if they don't fit, and a capacity of zero only queries their number.
    fn value(&mut self, pointer: usize, length: u8, index: usize, each: usize) {
        let word = self.argument(length);
        if word == 0 {
            return;
        }
        let capacity = self.word(index) as usize;
        let stated = self.memory.u32(word) as usize;
        self.range(pointer, stated.min(capacity).saturating_mul(each));
    }

    /// Visits `total` bytes scattered over an `iovec` array.
    fn spread(&mut self, vector: usize, buffers: usize, total: usize) {
        let mut rest = total;
        for index in 0..buffers.min(VECTOR_MAX) {
            if rest == 0 || vector == 0 {
                return;
            }
            let buffer = vector.wrapping_add(index * 16);
            let address = self.memory.u64(buffer) as usize;
            let length = rest.min(self.memory.u64(buffer.wrapping_add(8)) as usize);
            self.range(address, length);
            rest -= length;
        }
    }

    /// Visits the outputs of a `msghdr`. `capacity` is the size of its address buffer before the call.
    fn message(&mut self, header: usize, received: usize, capacity: u32) {
        self.range(header.wrapping_add(message::NAME_LENGTH), 4);
        self.range(header.wrapping_add(message::CONTROL_LENGTH), message::CONTROL_LENGTH_AND_FLAGS);
        let memory = self.memory;
        let field = |offset: usize| memory.u64(header.wrapping_add(offset)) as usize;
        let name_length = memory.u32(header.wrapping_add(message::NAME_LENGTH)).min(capacity);
        self.range(field(message::NAME), name_length as usize);
        self.spread(field(message::BUFFERS), field(message::BUFFERS_COUNT), received);
        // The kernel stores how much of the control buffer it used, so the old length is not needed.
        self.range(field(message::CONTROL), field(message::CONTROL_LENGTH));
    }

    fn messages(&mut self, vector: usize) {
        for index in 0..self.count().min(VECTOR_MAX) {
            let header = vector.wrapping_add(index * message::EACH);
            let received = header.wrapping_add(message::RECEIVED);
            self.range(received, 4);
            let capacity = match self.before.0.get(index / 8) {
                Some(word) => (word >> (index % 8 * 8)) as u32 & 0xff,
                None => NAME_MAX,
            };
            self.message(header, self.memory.u32(received) as usize, capacity);
        }
    }

    /// Version 1 has one set of three words, the others two.
    fn capabilities(&mut self, pointer: usize, header: usize) {
        const VERSION_1: u32 = 0x1998_0330;
        if header != 0 {
            let sets = if self.memory.u32(header) == VERSION_1 { 1 } else { 2 };
            self.range(pointer, sets * 12);
        }
    }

    /// The header is written even if the handle did not fit, to report the size needed.
    fn handle(&mut self, pointer: usize) {
        const LONGEST: u32 = 128;
        self.range(pointer, 8);
        if self.result >= 0 {
            let length = self.memory.u32(pointer).min(LONGEST);
            self.range(pointer.wrapping_add(8), length as usize);
        }
    }

    /// `head` is [`ethtool::head`] from before the call.
    fn ethtool(&mut self, request: usize, head: u64) {
        const IFREQ: usize = 40;
        let Some((fixed, tail)) = ethtool::answer(head as u32) else { return };
        self.range(request, IFREQ);
        let data = self.memory.u64(request.wrapping_add(ethtool::DATA)) as usize;
        self.range(data, fixed);
        let word = |at: usize| self.memory.u32(data.wrapping_add(at));
        let rest = match tail {
            Tail::None => 0,
            Tail::Counted { at, each } => word(at) as usize * each,
            Tail::SetSizes => (word(8).count_ones() + word(12).count_ones()) as usize * 4,
            Tail::Features => word(4).min((head >> 32) as u32) as usize * 16,
            Tail::LinkModes => usize::try_from((word(12) >> 24) as i8).unwrap_or(0) * 3 * 4,
        };
        self.range(data.wrapping_add(fixed), rest);
    }

    /// The header is written even if flags were not understood, to report which ones.
    fn extents(&mut self, pointer: usize) {
        const HEAD: usize = 32;
        const MAPPED: usize = 20;
        const EXTENT_COUNT: usize = 24;
        const EACH: usize = 56;
        self.range(pointer, HEAD);
        if self.result >= 0 {
            let mapped = self.memory.u32(pointer.wrapping_add(MAPPED));
            let capacity = self.memory.u32(pointer.wrapping_add(EXTENT_COUNT));
            self.range(pointer.wrapping_add(HEAD), (mapped.min(capacity) as usize).saturating_mul(EACH));
        }
    }
}
