//! Takes a snapshot of a thread that an asynchronous signal interrupted in user code. The snapshot is recorded with the
//! signal, so that replay can find the same dynamic execution of the same instruction.
//!
//! Registers alone are not enough, since a loop counter may live in memory. Which values matter follows only from the
//! machine code, which the launcher analyses during replay. So the snapshot holds all memory that is a few pointers
//! away from the registers and the stack. It is at most 64 KiB, and is taken at most once every 10 ms.

use crate::scheduler;
use crate::state::checked_memory;
use crate::state::thread::Thread;
use crate::stream::writer;
use relive_patch::syscalls::program_call::is_program_syscall;
use relive_sys::abi::tls::thread_pointer;
use relive_sys::image::address_map::{OWN, SCRATCH, STACK_END, VDSO};
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::signal::Context;
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{RT_SIGPROCMASK, RT_SIGRETURN};
use relive_trace::snapshot::{MAGIC, RBP, REGISTERS, RIP, RSP, VECTORS, VECTORS_AT, WINDOWS_AT, WORDS_MAX};

const WORD: u64 = 8;
/// The number of words saved below the stack pointer, and from the stack pointer up.
const RED_ZONE: u64 = 16;
const NEAR_STACK: u64 = 128;
/// The number of words saved below and above the frame pointer.
const FRAME: [u64; 2] = [64, 8];
/// The number of words saved at the target of a register or a stack word.
const FIRST_LEVEL_WORDS: u64 = 10;
/// The number of words saved at the second level of indirection.
const SECOND_LEVEL_WORDS: u64 = 4;
/// The number of stack words that are followed as pointers.
const FOLLOWED_STACK_WORDS: usize = 384;
/// An upper bound on the size of libc's thread descriptor, which starts at the thread pointer.
const THREAD_BYTES: u64 = 0xC00;
/// The assumed extent of a stack around the stack pointer, if its bounds are unknown.
const UNKNOWN_STACK_BYTES: u64 = 16 * 1024;
/// The address ranges of the runtime's mappings. The second one also covers the kernel's mappings and the stack.
const OURS: [core::ops::RangeInclusive<u64>; 2] = [SCRATCH as u64..=0x2FFF_FFFF_FFFF, OWN.start as u64..=u64::MAX];
/// The size of the hash table of the first words of each window: three times their maximum number.
const KNOWN: usize = 1 << 14;
const BUFFER_BYTES: usize = (WORDS_MAX + KNOWN) * size_of::<u64>();

struct Buffer {
    words: &'static mut [u64],
    /// A hash table of saved addresses; 0 marks a free slot.
    known: &'static mut [u64],
    used: usize,
    stack: core::ops::Range<u64>,
}

/// Whether a replay might never deliver a signal that is recorded at this point of an exiting thread. A replay that
/// misses a point waits for the next operation, and libc's code for the exit has none. A replay cannot stop in the
/// routine that makes the program's system calls at all. `rt_sigprocmask` is no operation, and is the call with which an
/// exiting thread blocks all signals for good.
pub(crate) fn is_unreachable(context: &Context) -> bool {
    if !is_program_syscall(context.pc()) {
        // Code that the runtime has called has another stack in a replay.
        return scheduler::is_in_libc(context.pc()) || runtime_stack::is_own(context.stack_pointer() as usize);
    }
    // SAFETY: the kernel made the context.
    let call = unsafe { context.system_call() };
    // The number is known only at the `syscall` instruction. A call that failed with `EINTR` is another one.
    call.is_none_or(|call| call.finished || call.number == Some(RT_SIGPROCMASK as u64))
}

/// Records a snapshot of the registers in `context` and of the memory reachable from them.
pub(crate) fn record_snapshot(thread: &Thread, context: &Context) {
    record_snapshot_as(thread, context, RT_SIGRETURN, 1 + thread.calls_so_far() as isize);
}

/// Records such a snapshot as the data of the call `number` with this `result`.
#[inline(never)]
pub(crate) fn record_snapshot_as(thread: &Thread, context: &Context, number: usize, result: isize) {
    let mapped = syscall::mmap(BUFFER_BYTES, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
    if mapped <= 0 {
        return;
    }
    // The buffer is mapped because a handler's stack may be small.
    // SAFETY: the mapping was just made, and is zeroed and aligned.
    let both = unsafe { core::slice::from_raw_parts_mut(mapped as *mut u64, WORDS_MAX + KNOWN) };
    let (words, known) = both.split_at_mut(WORDS_MAX);
    let mut buffer = Buffer { words, known, used: WINDOWS_AT, stack: stack_of(thread, context.register(RSP)) };
    buffer.words[0] = MAGIC;
    for index in 0..REGISTERS {
        buffer.words[1 + index] = context.register(index);
    }
    // SAFETY: the kernel passed this context to the handler.
    let vectors = unsafe { context.vectors() };
    buffer.words[VECTORS_AT..VECTORS_AT + VECTORS].copy_from_slice(&vectors);
    buffer.save_memory();
    let bytes = buffer.used * size_of::<u64>();
    // SAFETY: the record covers the filled part of the buffer, which is not used afterwards.
    unsafe {
        writer::append_syscall(thread, number, result, &|visit| visit(mapped as usize, bytes));
        syscall::munmap(mapped as usize, BUFFER_BYTES);
    }
}

/// The address range of the stack that `pointer` lies in, estimated if necessary.
fn stack_of(thread: &Thread, pointer: u64) -> core::ops::Range<u64> {
    if let Some(stack) = &thread.stack.get() {
        let bottom = stack.bottom() as u64;
        let whole = bottom..bottom + stack.size() as u64;
        if whole.contains(&pointer) {
            return whole;
        }
    }
    if pointer > VDSO as u64 {
        return pointer - UNKNOWN_STACK_BYTES..STACK_END as u64;
    }
    pointer.saturating_sub(UNKNOWN_STACK_BYTES)..pointer.saturating_add(UNKNOWN_STACK_BYTES)
}

/// The words from the stack pointer up, padded with zeros where they are unreadable.
fn far_stack(pointer: u64) -> [u64; FOLLOWED_STACK_WORDS] {
    const CHUNK_WORDS: usize = 32;
    let mut words = [0; FOLLOWED_STACK_WORDS];
    for (index, chunk) in words.chunks_mut(CHUNK_WORDS).enumerate() {
        let mut bytes = [0; CHUNK_WORDS * WORD as usize];
        if !checked_memory::read(pointer as usize + index * bytes.len(), &mut bytes) {
            break;
        }
        let found = bytes.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes));
        chunk.iter_mut().zip(found).for_each(|(word, found)| *word = found);
    }
    words
}

impl Buffer {
    fn save_memory(&mut self) {
        let (stack, frame) = (self.words[1 + RSP], self.words[1 + RBP]);
        let near = stack & !(WORD - 1);
        self.window(near - RED_ZONE * WORD, RED_ZONE + NEAR_STACK);
        if self.stack.contains(&frame) {
            self.window((frame & !(WORD - 1)) - FRAME[0] * WORD, FRAME[0] + FRAME[1]);
        }
        self.follow_code(self.words[1 + RIP]);
        let globals = self.used;
        for index in (0..REGISTERS - 1).filter(|&index| index != RSP && index != RIP) {
            self.follow(self.words[1 + index], FIRST_LEVEL_WORDS);
        }
        self.follow_all(globals, self.used, SECOND_LEVEL_WORDS);
        let first = self.used;
        for pointer in far_stack(near) {
            self.follow(pointer, FIRST_LEVEL_WORDS);
        }
        self.follow_all(first, self.used, SECOND_LEVEL_WORDS);
    }

    /// Follows each buffer word from index `start` to `end` as a pointer.
    fn follow_all(&mut self, start: usize, end: usize, count: u64) {
        for at in start..end {
            self.follow(self.words[at], count);
        }
    }

    /// Saves the variables that the code around `pc` addresses RIP-relatively. Instruction boundaries are unknown, so
    /// anything that looks like such an operand counts.
    fn follow_code(&mut self, pc: u64) {
        const BEFORE: usize = 128;
        const DISTANCE: usize = 4;
        let start = pc.saturating_sub(BEFORE as u64);
        let mut code = [0; 3 * BEFORE];
        if !checked_memory::read(start as usize, &mut code) {
            return;
        }
        for (at, bytes) in code.windows(1 + DISTANCE).enumerate() {
            // A `ModRM` byte that selects RIP-relative addressing.
            if bytes[0] & 0xC7 == 0x05 {
                let distance = i32::from_le_bytes(*bytes.last_chunk().expect("four bytes"));
                let next_pc = start + (at + 1 + DISTANCE) as u64;
                self.follow(next_pc.wrapping_add_signed(i64::from(distance)), SECOND_LEVEL_WORDS);
            }
        }
    }

    fn follow(&mut self, pointer: u64, count: u64) {
        const LOWEST: u64 = 1 << 16;
        let ours = OURS.iter().any(|ours| ours.contains(&pointer));
        // Skip libc's thread descriptor: the kernel writes the current CPU number there.
        let libc = pointer.wrapping_sub(thread_pointer() as u64) < THREAD_BYTES;
        if pointer >= LOWEST && !ours && !libc && !self.stack.contains(&pointer) && !self.has_all(pointer, count) {
            self.window(pointer & !(WORD - 1), count);
        }
    }

    /// Whether a window already covers the target of `pointer`. A window that starts just before it may end too early.
    fn has_all(&mut self, pointer: u64, count: u64) -> bool {
        self.has(pointer) && (count <= SECOND_LEVEL_WORDS || self.has(pointer + (SECOND_LEVEL_WORDS - 1) * WORD))
    }

    fn has(&mut self, pointer: u64) -> bool {
        let word = pointer & !(WORD - 1);
        *self.known_at(word) == word
    }

    /// The slot of the hash table that holds `address`, or would hold it.
    fn known_at(&mut self, address: u64) -> &mut u64 {
        // Fibonacci hashing.
        let mut at = ((address / WORD).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - KNOWN.ilog2())) as usize;
        while ![0, address].contains(&self.known[at]) {
            at = (at + 1) % KNOWN;
        }
        &mut self.known[at]
    }

    /// Saves a window of `count` words, if the memory is readable and the buffer has room.
    fn window(&mut self, address: u64, count: u64) {
        let (at, count) = (self.used, count as usize);
        let Some(words) = self.words.get_mut(at + 2..at + 2 + count) else { return };
        // SAFETY: the words are viewed as their bytes.
        let bytes = unsafe { core::slice::from_raw_parts_mut(words.as_mut_ptr().cast::<u8>(), count * 8) };
        if checked_memory::read(address as usize, bytes) {
            (self.words[at], self.words[at + 1]) = (address, count as u64);
            self.used = at + 2 + count;
            for word in (address..).step_by(WORD as usize).take(count.min(SECOND_LEVEL_WORDS as usize)) {
                *self.known_at(word) = word;
            }
        }
    }
}
