//! Reads the results of system calls from the trace in a replay.
//!
//! A system call is not an event and needs no turn. Its record lies between two events in its thread's stream.

use super::end::past_the_end_of_calls;
use super::{Replay, replaying_thread, timed_waits};
use crate::gate::divergence::{self, DivergenceInfo};
use crate::gate::operation::Action;
use crate::gate::signals::replay;
use crate::stream::inputs_file::InputsReader;
use crate::upcalls;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_order::Kind;
use relive_sys::interpose::trampoline;
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{
    BRK, CLOCK_GETTIME, EXECVE, FSTAT, FUTEX, GETRANDOM, GETTIMEOFDAY, IOCTL, MMAP, MPROTECT, MUNMAP, NEWFSTATAT, TIME,
};
use relive_trace::control::cause;
use relive_trace::record::{Record, Storage, instruction};

/// The record of one system call.
#[derive(Clone, Copy, Debug)]
pub struct RecordedSyscall {
    /// The call's return value.
    pub result: isize,
    /// The number of bytes that the kernel wrote into the program's memory.
    pub bytes: u32,
    /// The number of bytes of the thread's stream that follow the record.
    pub rest: usize,
    place: Storage,
    payload: &'static [u8],
}

/// Consumes the record of the calling thread's next system call, which must be `number`.
///
/// Does not return if the recording ends before this call, or if the replay has diverged.
pub fn take(number: usize) -> RecordedSyscall {
    upcalls::skip_unmade_prints();
    take_next(number)
}

/// Like [`take`], but does not skip recorded prints. For the writes that a print itself makes.
pub fn take_next(number: usize) -> RecordedSyscall {
    replay::deliver_before_operation();
    let thread = replaying_thread();
    let r = &thread.replay;
    r.skip_hashes();
    r.leave_out_before(number);
    replay::deliver_overdue();
    if let Some(repeated) = r.repeat_last(number) {
        return repeated;
    }
    // The calls of an event's effect are recorded after the event, but are replayed before the event completes.
    match next(r) {
        Some(Record::Call { number: recorded, result, bytes, storage: place }) if usize::from(recorded) == number => {
            let (payload, rest) = (r.values.payload(), r.values.bytes_after().unwrap_or(0));
            r.values.advance();
            let calls = &r.slot().calls;
            calls.store(calls.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
            let taken = RecordedSyscall { result: result as isize, bytes, rest, place, payload };
            r.note_for_repeat(number, taken);
            taken
        }
        None if r.values.position().is_none() && r.events.get() == r.total.get() => {
            past_the_end_of_calls(thread, number)
        }
        _ => {
            upcalls::end_vfork_child_if_complete();
            diverge(number)
        }
    }
}

/// Whether the calling thread's next recorded system call is `number`.
pub fn is_next(number: usize) -> bool {
    result_if_next(number).is_some()
}

/// The result of that call, if it is `number`.
pub(crate) fn result_if_next(number: usize) -> Option<i64> {
    let r = &replaying_thread().replay;
    r.skip_hashes();
    match next(r)? {
        Record::Call { number: recorded, result, .. } if usize::from(recorded) == number => Some(result),
        _ => None,
    }
}

/// Whether a `wanted` record follows the work that an operation does before it can be cancelled. That work may consist
/// of at most `most` events and of system calls that are not cancellation points. `wanted` also gets the number of
/// events before the record.
pub fn follows_preparation(most: u64, wanted: impl Fn(u64, Record) -> bool) -> bool {
    const PREPARES: [usize; 8] = [GETRANDOM, FSTAT, NEWFSTATAT, IOCTL, MMAP, MUNMAP, MPROTECT, BRK];
    let r = &replaying_thread().replay;
    r.skip_hashes();
    let (events, ahead) = (r.events.get(), r.values.clone());
    while let Some(at) = ahead.position().filter(|&at| at <= events + most) {
        match ahead.at(at) {
            Some(record) if wanted(at - events, record) => return true,
            Some(Record::Call { number, .. }) if !PREPARES.contains(&usize::from(number)) => return false,
            _ => ahead.advance(),
        }
    }
    false
}

/// If the calling thread has replayed all its records, publishes that.
pub fn publish_if_done() {
    let r = &replaying_thread().replay;
    if r.events.get() == r.total.get() {
        // A check hash may follow the last event.
        r.skip_hashes();
    }
    if r.values.position().is_none() && r.events.get() == r.total.get() {
        if r.slot().is_done.swap(1, Ordering::AcqRel) == 0 {
            upcalls::before_unlocated_crash(replaying_thread());
        }
        upcalls::finish_deferred_exit();
    }
}

pub(super) fn next(r: &Replay) -> Option<Record> {
    r.values.at(r.events.get()).or_else(|| r.values.at(r.events.get() + 1))
}

/// The next record, if it is a system call. Does not consume it.
pub(crate) fn peek_syscall(r: &Replay) -> Option<RecordedSyscall> {
    match r.values.at(r.events.get()) {
        Some(Record::Call { result, bytes, storage: place, .. }) => {
            let rest = r.values.bytes_after()?;
            Some(RecordedSyscall { result: result as isize, bytes, rest, place, payload: r.values.payload() })
        }
        _ => None,
    }
}

/// The error of the `execve` whose record was just consumed, if it failed in the recording.
pub fn failure_of_exec() -> Option<isize> {
    let r = &replaying_thread().replay;
    r.skip_hashes();
    match next(r) {
        Some(Record::Call { number, result, .. }) if usize::from(number) == EXECVE && result < 0 => {
            r.values.advance();
            Some(result as isize)
        }
        _ => None,
    }
}

/// The error of an operation that failed in the recording and that this replay does not attempt. Skips the system calls
/// that it made before failing, none of which had a lasting effect.
pub fn failure_after_syscalls(kind: Kind) -> Option<i32> {
    let r = &replaying_thread().replay;
    r.skip_hashes();
    while matches!(next(r), Some(Record::Call { .. })) {
        r.values.advance();
        r.skip_hashes();
    }
    super::failure_of_last(kind)
}

/// Whether `record` is an uninterrupted sleep. How often a program sleeps until another thread has set a variable
/// depends on timing and not on the event order, so a replay does not match such sleeps one by one.
pub fn is_full_sleep(record: &Record) -> bool {
    matches!(record, &Record::Call { number, result: 0, .. } if is_sleep(usize::from(number)))
}

/// Whether `record` is a futex call. A replay without schedules makes those calls for real.
pub(super) fn is_futex(record: &Record) -> bool {
    matches!(record, &Record::Call { number, .. } if usize::from(number) == FUTEX)
}

/// Whether system call `number` may sleep or time out, and returns 0 when it does.
pub const fn may_time_out(number: usize) -> bool {
    relive_syscall_table::row(number).timeout.is_some()
}

/// Whether `record` is a timed wait. The thread joined other threads' clocks there
/// (`crates/program/rt/src/environment/ordering/timed_waits.rs`), so its next timestamp may be greater than the object's clock
/// explains.
pub fn is_timed_wait(record: &Record) -> bool {
    matches!(record, &Record::Call { number, result: 0, .. } if may_time_out(usize::from(number)))
}

/// Whether the system call or instruction `number` reads a clock.
pub const fn reads_clock(number: usize) -> bool {
    const INSTRUCTIONS: [usize; 2] = [instruction::RDTSC as usize, instruction::RDTSCP as usize];
    matches!(number, CLOCK_GETTIME | GETTIMEOFDAY | TIME) || number == INSTRUCTIONS[0] || number == INSTRUCTIONS[1]
}

/// Whether `record` is a clock read.
pub fn is_clock_read(record: &Record) -> bool {
    matches!(record, &Record::Call { number, .. } if reads_clock(usize::from(number)))
}

/// Whether `record` is a timed wait that a replay matches with a call: any but an uninterrupted sleep.
pub fn is_counted_timed_wait(record: &Record) -> bool {
    is_timed_wait(record) && !is_full_sleep(record)
}

/// Whether system call `number` only sleeps.
pub const fn is_sleep(number: usize) -> bool {
    relive_syscall_table::row(number).is_sleep()
}

/// Replays an uninterrupted sleep. Normally this only yields. A thread that keeps sleeping more often than in the
/// recording pauses for 1 ms, so that the threads that it waits for can run. Returns `false`, and does nothing, if the
/// caller must consume a record for this sleep instead.
pub fn sleep(number: usize) -> bool {
    /// The number of consecutive sleeps that never pause.
    const FREE_SLEEPS: u32 = 4;
    /// The length of each further sleep beyond the recorded number.
    const PAUSE_MS: u32 = 1;
    if replaying_thread().replay.is_serial.get() {
        return false;
    }
    replay::deliver_before_operation();
    let r = &replaying_thread().replay;
    r.skip_hashes();
    let next = r.values.at(r.events.get());
    let made = if r.sleeps.get().0 == r.events.get() { r.sleeps.get().1 } else { 0 };
    let is_more = made >= r.values.skipped_waits_at(r.events.get());
    // Uninterrupted sleeps may precede the recorded one, for example those of the handler that interrupts it.
    if is_more && matches!(next, Some(Record::Call { number: recorded, .. }) if usize::from(recorded) == number) {
        return false;
    }
    let at_end = r.values.position().is_none() && r.events.get() == r.total.get() && !r.finished_in_recording.get();
    // Whatever followed the last recorded sleep, such as a crash, is also part of the recording.
    if at_end && is_more {
        return false;
    }
    r.sleeps.set((r.events.get(), made + 1));
    timed_waits::end_sleep();
    if is_more && made >= FREE_SLEEPS {
        let never = AtomicU32::new(0);
        syscall::futex_wait(&never, 0, Some(PAUSE_MS));
    } else {
        syscall::sched_yield();
    }
    true
}

/// Handles a system call that cannot be recorded. Parks the thread if its recording ends here, and otherwise reports a
/// divergence.
#[cold]
pub fn refused(number: usize) -> ! {
    let thread = replaying_thread();
    let r = &thread.replay;
    if r.values.position().is_none() && r.events.get() == r.total.get() {
        past_the_end_of_calls(thread, number);
    }
    diverge(number)
}

/// Reports a divergence: the program made a different system call, or one with a different output size.
#[cold]
pub fn diverge(number: usize) -> ! {
    let thread = replaying_thread();
    let r = &thread.replay;
    let expected = match r.values.at(r.events.get()) {
        Some(Record::Call { number, .. }) => u64::from(number),
        _ => u64::MAX,
    };
    let (thread, event, found) = (thread.index.get(), r.events.get(), number as u64);
    let pc = trampoline::caller();
    divergence::diverge(DivergenceInfo { cause: cause::CALL, thread, did: None, event, expected, found, pc, object: 0 })
}

/// Reports that the current system call writes different bytes than in the recording. `recorded` and `found` are the
/// checksums. The replay continues unless `cause` is [`cause::OUTPUT`].
#[cold]
pub fn output_differs(recorded: u32, found: u32, cause: u32) {
    let thread = replaying_thread();
    let (index, event) = (thread.index.get(), thread.replay.events.get());
    let (expected, found) = (u64::from(recorded), u64::from(found));
    let pc = trampoline::caller();
    let info = DivergenceInfo { cause, thread: index, did: None, event, expected, found, pc, object: 0 };
    if cause == cause::OUTPUT {
        divergence::diverge(info);
    }
    divergence::diverge_nonfatal(info);
}

/// Reports a divergence: memory cannot be mapped at its recorded address.
#[cold]
pub fn address_mismatch(recorded: usize, found: isize) -> ! {
    let thread = replaying_thread();
    let (index, event) = (thread.index.get(), thread.replay.events.get());
    let (expected, found) = (recorded as u64, found as u64);
    divergence::diverge(DivergenceInfo {
        cause: cause::ADDRESS,
        thread: index,
        did: None,
        event,
        expected,
        found,
        pc: 0,
        object: recorded,
    })
}

impl RecordedSyscall {
    /// Returns a reader of the call's recorded output.
    pub fn filler(&self) -> Filler {
        let file = match self.place {
            Storage::Stream => None,
            Storage::Inputs(_) => InputsReader::open(),
        };
        Filler { taken: *self, done: 0, file, whole: true, is_access: true }
    }
}

/// Copies the recorded output of a system call into the program's memory, in order.
#[derive(Debug)]
pub struct Filler {
    taken: RecordedSyscall,
    done: usize,
    file: Option<InputsReader>,
    whole: bool,
    is_access: bool,
}

impl Filler {
    /// Marks the destination as new to the program, such as a fresh mapping, so the race detector sees no write.
    #[must_use]
    pub fn as_new(mut self) -> Self {
        self.is_access = false;
        self
    }

    /// The record that is being read.
    pub fn record(&self) -> &RecordedSyscall {
        &self.taken
    }

    /// The number of bytes not yet consumed.
    pub fn left(&self) -> usize {
        self.taken.bytes as usize - self.done
    }

    /// Copies the next `length` bytes to `address`.
    ///
    /// # Safety
    /// The range must be program memory that may be overwritten.
    pub unsafe fn fill(&mut self, address: usize, length: usize) {
        if length > self.left() {
            self.whole = false;
            return;
        }
        if self.is_access {
            Action::Writes(address, length).report();
        }
        // SAFETY: guaranteed by the caller; the record has `length` bytes left, as checked above.
        unsafe {
            match (self.taken.place, &self.file) {
                (Storage::Stream, _) => {
                    let from = &self.taken.payload[self.done..][..length];
                    core::ptr::copy_nonoverlapping(from.as_ptr(), address as *mut u8, length);
                }
                (Storage::Inputs(offset), Some(file)) => {
                    self.whole &= file.fill(address, length, offset + self.done as u64);
                }
                (Storage::Inputs(_), None) => self.whole = false,
            }
        }
        self.done += length;
    }

    /// Reads the next four bytes as a number that the runtime stored. Returns `None` if the stream has none left.
    pub fn word(&mut self) -> Option<u32> {
        let Storage::Stream = self.taken.place else { return None };
        let word = self.taken.payload[self.done..].first_chunk::<4>()?;
        self.done += word.len();
        Some(u32::from_le_bytes(*word))
    }

    /// The last four bytes of the record as a number, if the stream has them.
    pub fn last_word(&self) -> Option<u32> {
        let Storage::Stream = self.taken.place else { return None };
        self.taken.payload.last_chunk::<4>().copied().map(u32::from_le_bytes)
    }

    /// Skips the next `length` bytes.
    pub fn skip(&mut self, length: usize) {
        self.whole &= length <= self.left();
        self.done += length.min(self.left());
    }

    /// Whether all bytes requested so far were available.
    pub fn is_complete(&self) -> bool {
        self.whole
    }

    /// Reports a divergence unless exactly the recorded bytes were requested, and all were available.
    pub fn finish(self, number: usize) {
        if !self.whole || self.left() != 0 {
            diverge(number);
        }
    }
}
