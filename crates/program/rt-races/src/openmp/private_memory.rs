//! The memory that a thread lends to one task after another: the unused part of its stack, and its static thread-local
//! storage.
//!
//! Tasks that one thread runs are concurrent, but their use of this memory is not. Its history is therefore cleared at
//! each switch between tasks. Only the part that was touched since the last switch needs that.

use crate::identify::stack_of_caller;
use crate::tls;
use core::ops::Range;
use relive_happens_before::{LINE_BYTES, Line};
use relive_rt::state::thread;
use relive_sys::linux::syscall;

/// The initial thread's stack grows. The kernel maps nothing else this close to its top.
const INITIAL_STACK_BYTES: u64 = 64 << 20;

#[derive(Debug)]
pub(super) struct PrivateMemory {
    stack: Area,
    storage: Area,
}

#[derive(Debug)]
struct Area {
    all: Range<u64>,
    /// The area has no history below this address.
    lowest: u64,
}

impl Area {
    fn new(all: Range<u64>) -> Self {
        Self { lowest: all.start, all }
    }

    fn touch(&mut self, bytes: &Range<u64>) {
        if bytes.start < self.all.end && self.all.start < bytes.end {
            self.lowest = self.lowest.min(bytes.start.max(self.all.start));
        }
    }

    fn take_below(&mut self, end: u64) -> Range<u64> {
        // Other threads may access what is in use, such as the shared variables of a task's children.
        core::mem::replace(&mut self.lowest, end).min(end)..end
    }
}

impl PrivateMemory {
    /// The memory of the calling thread, whose stack pointer is `pointer`.
    pub(super) fn new(pointer: u64) -> Self {
        let handle = relive_rt::state::level::program_thread_pointer();
        let mut stack = stack_of_caller(pointer);
        if thread::current().stack.get().is_none() && syscall::gettid() == syscall::getpid() {
            stack.start = stack.start.min(stack.end.saturating_sub(INITIAL_STACK_BYTES));
        }
        Self { stack: Area::new(stack), storage: Area::new(handle - tls::static_bytes()..handle) }
    }

    /// Notes accesses to lines.
    pub(super) fn touch_lines(&mut self, lines: &[Line]) {
        for line in lines {
            let bytes = line.number * LINE_BYTES..(line.number + 1) * LINE_BYTES;
            self.stack.touch(&bytes);
            self.storage.touch(&bytes);
        }
    }

    /// Returns the ranges to clear at a switch of tasks, at which the stack is in use from `pointer` up.
    pub(super) fn take(&mut self, pointer: u64) -> [Range<u64>; 2] {
        // A coroutine has a stack of unknown bounds.
        let stack = if self.stack.all.contains(&pointer) { self.stack.take_below(pointer) } else { 0..0 };
        [stack, self.storage.take_below(self.storage.all.end)]
    }
}
