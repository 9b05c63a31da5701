//! Tells the race detector and the steering which of the caller's memory a stream operation reads or writes.

use super::Operating;
use super::stream::{File, descriptor};
use relive_rt::gate::operation::are_accesses_wanted;
use relive_rt::gate::steering::steering;
use relive_rt::gate::stream_memory::Memory;

fn of(call: &Operating) -> Option<Memory> {
    Memory::of(call.subject.real.name().to_bytes())
}

/// Reports the reads of an operation that is about to run.
pub(super) fn begins(call: &Operating) {
    if are_accesses_wanted()
        && let Some(memory) = of(call)
    {
        let [start, size, count, ..] = call.frame.args;
        memory.begins([start, size, count]);
    }
}

/// Reports the writes of an operation that has returned.
pub(super) fn ends(call: &Operating) {
    let [start, size, count, stream, ..] = call.frame.args;
    if steering().decides_reads() && of(call) == Some(Memory::WritesElements) {
        // SAFETY: `fread` has read this many elements from this live stream.
        unsafe { steering().has_read(descriptor(stream as File), start, size * call.frame.result, call.frame.pc) };
    }
    if are_accesses_wanted()
        && let Some(memory) = of(call)
    {
        memory.ends([start, size, count], call.frame.result);
    }
}
