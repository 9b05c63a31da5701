//! Replays asynchronous signal delivery: at the same hit of the same instruction as in the recording.
//!
//! The record of a signal that interrupted user code follows a *snapshot* of the thread's registers and memory. After
//! the thread's preceding operation, the replay sets a conditional breakpoint on the instruction
//! (`breakpoint`) and compares each hit with the snapshot. On a match the thread sends itself the signal,
//! which stays blocked until the runtime's handler returns. So the kernel delivers it exactly there.
//!
//! Only live state is compared. After an interceptor, caller-saved registers and unused parts of the stack hold
//! leftovers of the runtime, which differ between recording and replay. The launcher finds the live registers and
//! memory by analysing the code from that instruction on (`crates/launcher/binaries/src/liveness.rs`).
//!
//! A full comparison calls a handler and takes microseconds. So the breakpoint's stub first compares registers, in
//! nanoseconds, and any other value that has once rejected a hit is added to the stub's checks.
//!
//! If the thread reaches its next operation without a match, the handler runs there.
//!
//! Frozen: kept for parallel traces, which have no ticks to give a signal its position. It gets fixes only.

mod concurrent;
mod liveness_query;
mod relocated;
mod rep_string;
mod retired;
mod snapshot;
mod trap;

use super::deferred;
use crate::gate::replay::{Replay, replaying_thread, syscalls};
use crate::state::checked_memory::read as read_memory;
use crate::state::object_clock::{accessor_in, thread_tag, unpack_event};
use crate::state::thread::Thread;
use crate::state::{control, signal_masks};
use crate::upcalls;
use concurrent::ConcurrentSites;
use core::sync::atomic::{AtomicBool, Ordering};
pub(crate) use liveness_query::ask_what_is_live;
use relive_patch::breakpoint::{self, Check, Checked, JUMP_BYTES, MAX_CHECKS, MAX_STUBS, OriginalBytes};
use relive_sys::abi::tls::thread_pointer;
use relive_sys::linux::signal::{Context, is_blocked, is_own_code};
use relive_sys::linux::syscall::number::RT_SIGRETURN;
use relive_sys::linux::{constants, syscall};
use relive_sys::sync::lock::Lock;
use relive_trace::control::flag;
use relive_trace::record::Record;
use relive_trace::snapshot::{
    CODE_BYTES, FLAGS, LEAD_BYTES, LivenessQuery, RANGES, RIP, RSP, Snapshot, VECTORS, WORDS_MAX, mask,
};
pub(crate) use relocated::{copy_of, original};
use rep_string::RepString;
pub(crate) use snapshot::record_snapshot_as;
pub(super) use snapshot::{is_unreachable, record_snapshot};
pub(crate) use trap::on_trap;

/// A breakpoint's copy of the snapshot, and the live memory ranges.
#[repr(C)]
struct SavedSnapshot {
    words: [u64; WORDS_MAX],
    /// For each range: the address, then the offset in the snapshot plus `length << 32`.
    ranges: [[u64; 2]; RANGES],
}

/// A conditional breakpoint on one instruction.
struct Breakpoint {
    /// The address of the owning thread's state, or 0 if this entry is free.
    owner: usize,
    pc: usize,
    stub: usize,
    window: usize,
    rep_string: Option<RepString>,
    original_bytes: OriginalBytes,
    /// The patch is a trap at `pc`, not a jump at the entry.
    trapped: bool,
    /// In a multi-threaded process: the breakpoint's site, its owner's thread pointer, and where the stub returns.
    site: Option<usize>,
    thread: usize,
    back: usize,
    saved: *mut SavedSnapshot,
    words: usize,
    range_count: usize,
    live: u64,
    flags: u64,
    code: [u8; CODE_BYTES],
    code_bytes: usize,
    /// How many bytes before `pc` the jump starts, and the relocated code of those bytes, which runs before the checks.
    lead: usize,
    lead_code: [u8; LEAD_BYTES],
    lead_bytes: usize,
    checks: [Check; MAX_CHECKS],
    check_count: usize,
}

struct Table {
    breakpoints: [Breakpoint; MAX_STUBS],
    homes: [bool; 3],
    concurrent: ConcurrentSites,
}

// SAFETY: the pointers lead to the table's own mappings, which are used only under its lock.
unsafe impl Send for Table {}

const NOTHING: Check = Check { what: Checked::Register(RSP), expected: 0 };
const FREE: Breakpoint = Breakpoint {
    owner: 0,
    pc: 0,
    stub: 0,
    window: 0,
    rep_string: None,
    original_bytes: [0; 8],
    trapped: false,
    site: None,
    thread: 0,
    back: 0,
    saved: core::ptr::null_mut(),
    words: 0,
    range_count: 0,
    live: 0,
    flags: 0,
    code: [0; CODE_BYTES],
    code_bytes: 0,
    lead: 0,
    lead_code: [0; LEAD_BYTES],
    lead_bytes: 0,
    checks: [NOTHING; MAX_CHECKS],
    check_count: 0,
};

static TABLE: Lock<Table> =
    Lock::new(Table { breakpoints: [const { FREE }; MAX_STUBS], homes: [false; 3], concurrent: ConcurrentSites::NONE });

/// Whether this process, or one that it was forked from, has ever used the table. A recording never does, and a fork
/// child would copy eighty pages just by resetting it.
static EVER_ARMED: AtomicBool = AtomicBool::new(false);

/// If the next record is a snapshot, the number of calls that the thread had made when it was taken.
pub(super) fn next_snapshot(r: &Replay) -> Option<u32> {
    match r.values.at(r.events.get()) {
        Some(Record::Call { number, result, .. }) if usize::from(number) == RT_SIGRETURN && result > 0 => {
            Some((result - 1) as u32)
        }
        _ => None,
    }
}

/// After an operation, sets a breakpoint if a signal interrupted the user code before the next one.
#[inline(never)]
pub(super) fn arm(thread: &Thread) {
    // Some operations only increment the call count and never get here, so the snapshot may be a few calls ahead.
    let calls = thread.calls_so_far();
    thread.replay.skip_hashes();
    if next_snapshot(&thread.replay).is_none_or(|recorded| recorded < calls)
        || thread.signals.breakpoint.get().is_some()
    {
        return;
    }
    let mut table = TABLE.lock();
    EVER_ARMED.store(true, Ordering::Relaxed);
    let free = table.breakpoints.iter().position(|s| s.owner == 0);
    thread.signals.breakpoint.set(free.filter(|&index| table.arm(index, thread).is_some()));
    let is_armed = u32::from(thread.signals.breakpoint.get().is_some());
    thread.replay.slot().seeks_signal_point.store(is_armed, Ordering::Release);
}

/// Removes the breakpoint and skips the snapshot, so that the signal's record is next. Called on a match, and at the
/// next operation if there was none.
#[inline(never)]
pub(super) fn give_up(thread: &Thread) {
    disarm(thread);
    if next_snapshot(&thread.replay).is_some() {
        thread.replay.values.advance();
    }
}

fn disarm(thread: &Thread) {
    if let Some(index) = thread.signals.breakpoint.take() {
        TABLE.lock().disarm(index);
        thread.replay.slot().seeks_signal_point.store(0, Ordering::Release);
    }
}

/// Removes the breakpoints that a fork child has inherited from the parent's threads.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub(crate) unsafe fn reset_after_fork() {
    // SAFETY: guaranteed by the caller.
    unsafe { TABLE.reset_after_fork() };
    if !EVER_ARMED.load(Ordering::Relaxed) {
        return;
    }
    let mut table = TABLE.lock();
    table.clear();
    for index in 0..MAX_STUBS {
        if table.breakpoints[index].owner != 0 {
            table.disarm(index);
        }
    }
}

/// Called by a breakpoint's stub when a hit has passed the stub's checks.
///
/// # Safety
/// `context` must be the context of that call.
pub(crate) unsafe fn on_stub(context: &mut Context) {
    // SAFETY: guaranteed by the caller.
    unsafe { breakpoint::leave_stub(context) };
    on_hit(context);
}

/// Compares a hit of the calling thread with its snapshot, and delivers the signal if they match.
fn on_hit(context: &mut Context) {
    let thread = replaying_thread();
    let Some(index) = thread.signals.breakpoint.get() else { return };
    let mut table = TABLE.lock();
    let breakpoint = &mut table.breakpoints[index];
    context.set_pc(breakpoint.pc);
    let recorded = next_snapshot(&thread.replay);
    if recorded != Some(thread.calls_so_far()) || !breakpoint.matches_snapshot(context) {
        if let Some(calls @ 1..) = recorded.filter(|&calls| calls > thread.calls_so_far()) {
            // Let the stub check this thread's count of calls since the last event. At the event it may hold an older
            // value.
            breakpoint.differs(Checked::Memory(thread.calls.as_ptr().addr(), size_of::<u32>()), u64::from(calls));
        }
        return context.set_pc(breakpoint.stub);
    }
    drop(table);
    let r = &thread.replay;
    let ahead = r.values.clone();
    ahead.advance();
    let Some(Record::Signal { number, .. }) = ahead.at(r.events.get()) else { return give_up(thread) };
    let number = u32::from(number);
    give_up(thread);
    if !upcalls::has_signal_handler(number) || signal_masks::is_blocked(number) {
        return;
    }
    thread.replay.slot().unplaced_signals.fetch_sub(1, Ordering::Relaxed);
    thread.signals.interrupted_at.set([context.pc(), context.stack_pointer() as usize]);
    thread.replay.values.advance();
    deferred::replay_here(thread, number);
}

/// Whether two words both name this thread as the last accessor of a mutex, which a replay stores in another way.
/// Before format 18 the word of the first thread was 0.
fn is_clock(found: u64, expected: u64) -> bool {
    let thread = replaying_thread();
    let own = |(index, events)| index == thread.index.get() && events <= thread.replay.events.get();
    let was_own = expected == thread_tag(thread.index.get()) || expected == 0 && control::quirks().has_unmarked_words;
    was_own && found != 0 && (accessor_in(found) == 0 || unpack_event(accessor_in(found)).is_some_and(own))
}

impl Table {
    fn arm(&mut self, index: usize, thread: &Thread) -> Option<()> {
        let taken = syscalls::peek_syscall(&thread.replay)?;
        let bytes = taken.bytes as usize;
        if !bytes.is_multiple_of(8) || bytes > WORDS_MAX * 8 {
            return None;
        }
        let breakpoint = &mut self.breakpoints[index];
        if breakpoint.saved.is_null() {
            let mapped = syscall::mmap(size_of::<SavedSnapshot>(), syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
            breakpoint.saved = (mapped > 0).then_some(mapped as *mut SavedSnapshot)?;
        }
        breakpoint.words = bytes / 8;
        // SAFETY: `saved` is the table's own mapping, with room for `bytes`.
        let whole = unsafe {
            let mut filler = taken.filler();
            filler.fill(breakpoint.saved.addr(), bytes);
            filler.is_complete()
        };
        // A replay does not execute the same runtime code, so a signal that interrupted it is delivered at that
        // operation.
        let pc = breakpoint.snapshot().filter(|_| whole).map(|snapshot| snapshot.register(RIP) as usize);
        let pc = pc.filter(|&pc| !is_own_code(pc))?;
        thread.replay.slot().unplaced_signals.fetch_add(1, Ordering::Relaxed);
        let is_multithreaded = !thread.was_always_single_threaded();
        if is_multithreaded && control::has_flag(flag::DEBUGGER) {
            // The debugger's breakpoints are traps too, and other threads would hit the runtime's traps.
            return None;
        }
        let stub = breakpoint::stub_near(pc, index, &mut self.homes)?;
        let mut code = [0; 4];
        let readable = read_memory(pc, &mut code);
        self.breakpoints[index].rep_string = RepString::of(&code).filter(|_| readable);
        self.breakpoints[index].pc = pc;
        self.query_liveness(index, stub, is_multithreaded)?;
        if is_multithreaded {
            self.install_concurrent(index, stub)?;
        } else {
            self.install(index, pc, stub, thread.signals.interrupted_at.get()[0])?;
        }
        self.breakpoints[index].owner = core::ptr::from_ref(thread).addr();
        Some(())
    }

    fn install_concurrent(&mut self, index: usize, stub: usize) -> Option<()> {
        let breakpoint = &mut self.breakpoints[index];
        (breakpoint.lead_bytes, breakpoint.code_bytes) = (0, 0);
        (breakpoint.stub, breakpoint.thread, breakpoint.trapped) = (stub, thread_pointer(), false);
        // Overwrite the return address of the site that last used this entry.
        breakpoint.back = stub;
        breakpoint.first_checks();
        breakpoint.write_stub();
        self.add_to_site(index)
    }

    /// Patches the code in a single-threaded process. A jump must not cover `resume_pc`, where the last handler
    /// returns.
    fn install(&mut self, index: usize, pc: usize, stub: usize, resume_pc: usize) -> Option<()> {
        let (entry, window) = (self.breakpoints[index].entry(), self.breakpoints[index].window);
        let overlaps = |s: &Breakpoint| s.owner != 0 && entry < s.entry() + s.window && s.entry() < entry + JUMP_BYTES;
        if window == 0 || self.breakpoints.iter().any(overlaps) {
            return None;
        }
        let trap = !breakpoint::can_jump(entry, window) || (entry + 1..entry + window).contains(&resume_pc);
        if trap && (control::has_flag(flag::DEBUGGER) || is_blocked(constants::SIGTRAP)) {
            return None;
        }
        let breakpoint = &mut self.breakpoints[index];
        (breakpoint.stub, breakpoint.thread) = (stub, 0);
        breakpoint.first_checks();
        breakpoint.write_stub();
        breakpoint.trapped = trap;
        relocated::HAS_SINGLE_THREADED_PATCHES.store(true, Ordering::Relaxed);
        // SAFETY: the launcher has verified that the patch window may be overwritten.
        let before =
            unsafe { if trap { breakpoint::watch(pc, stub, 1) } else { breakpoint::watch(entry, stub, window) } };
        self.breakpoints[index].original_bytes = before?;
        Some(())
    }

    fn disarm(&mut self, index: usize) {
        let breakpoint = &mut self.breakpoints[index];
        breakpoint.owner = 0;
        if breakpoint.site.is_some() || breakpoint.thread != 0 {
            breakpoint.thread = 0;
            return self.remove_from_site(index);
        }
        if !breakpoint.trapped {
            // SAFETY: these are the bytes that `breakpoint::watch` returned for this patch.
            return unsafe { breakpoint::unwatch(breakpoint.entry(), breakpoint.window, &breakpoint.original_bytes) };
        }
        // SAFETY: these are the bytes that `breakpoint::watch` returned for this trap.
        unsafe { breakpoint::unwatch(breakpoint.pc, 1, &breakpoint.original_bytes) };
    }

    /// Replaces the trap with a faster jump, once the thread has hit it other than by returning from its last handler.
    fn replace_trap_with_jump(&mut self, index: usize) {
        let breakpoint = &mut self.breakpoints[index];
        if !breakpoint.trapped || !breakpoint::can_jump(breakpoint.entry(), breakpoint.window) {
            return;
        }
        // SAFETY: the bytes come from `breakpoint::watch`, the launcher verified the window, and the thread resumes in
        // the stub.
        unsafe {
            breakpoint::unwatch(breakpoint.pc, 1, &breakpoint.original_bytes);
            breakpoint.trapped = false;
            // This code was patched before, so patching it again does not fail.
            breakpoint.original_bytes = breakpoint::watch(breakpoint.entry(), breakpoint.stub, breakpoint.window)
                .unwrap_or(breakpoint.original_bytes);
        }
    }
}

impl Breakpoint {
    fn snapshot(&self) -> Option<Snapshot<'static>> {
        // SAFETY: `saved` is the table's own mapping, is never unmapped, and has at least `words` words.
        Snapshot::new(unsafe { core::slice::from_raw_parts(self.saved.cast::<u64>(), self.words) })
    }

    /// The address at which the patch window starts.
    fn entry(&self) -> usize {
        self.pc - self.lead
    }

    fn take_answer(&mut self, survey: &LivenessQuery) {
        let load = |word: &core::sync::atomic::AtomicU64| word.load(Ordering::Relaxed);
        (self.live, self.flags, self.window) =
            (load(&survey.live), load(&survey.flags), load(&survey.window_bytes) as usize);
        self.code_bytes = (load(&survey.code_bytes) as usize).min(CODE_BYTES);
        self.lead = (load(&survey.lead) as usize).min(LEAD_BYTES);
        self.lead_bytes = (load(&survey.lead_bytes) as usize).min(LEAD_BYTES);
        let code = self.code.as_chunks_mut::<8>().0.iter_mut().zip(&survey.code);
        let lead = self.lead_code.as_chunks_mut::<8>().0.iter_mut().zip(&survey.lead_code);
        code.chain(lead).for_each(|(bytes, word)| *bytes = load(word).to_le_bytes());
        self.range_count = (load(&survey.range_count) as usize).min(RANGES);
        for (index, range) in survey.ranges[..self.range_count].iter().enumerate() {
            // SAFETY: `saved` is the table's own mapping, used under the table's lock.
            unsafe { (*self.saved).ranges[index] = range.each_ref().map(load) };
        }
    }

    /// Sets the stub's initial checks: the stack pointer, which distinguishes threads, and the other live registers.
    fn first_checks(&mut self) {
        let Some(snapshot) = self.snapshot() else { return };
        self.check_count = 0;
        self.add(Check { what: Checked::Register(RSP), expected: snapshot.register(RSP) });
        let (live, rep_string) = (self.live, self.rep_string);
        let same =
            |index: &usize| live >> index & 1 != 0 && !rep_string.is_some_and(|rep_string| rep_string.changes(*index));
        for index in (0..RSP).filter(same) {
            self.add(Check { what: Checked::Register(index), expected: snapshot.register(index) });
        }
    }

    fn add(&mut self, check: Check) {
        if self.check_count < MAX_CHECKS {
            self.checks[self.check_count] = check;
            self.check_count += 1;
        }
    }

    fn write_stub(&self) {
        let checks = &self.checks[..self.check_count];
        // SAFETY: the stub belongs to this breakpoint, whose owner is the calling thread.
        unsafe {
            let parts = [&self.lead_code[..self.lead_bytes], &self.code[..self.code_bytes]];
            let back = if self.thread == 0 { self.entry() + self.window } else { self.back };
            breakpoint::write_stub(self.stub, parts, back, checks);
        }
    }

    /// Adds a value that has rejected a hit to the stub's checks. Always returns `false`.
    fn differs(&mut self, what: Checked, expected: u64) -> bool {
        let known = self.checks[..self.check_count].iter().any(|check| check.what == what);
        if !known && self.check_count < MAX_CHECKS {
            // Insert it after the stack pointer check, which no other thread passes.
            self.checks.copy_within(1..self.check_count, 2);
            self.checks[1] = Check { what, expected };
            self.check_count += 1;
            self.write_stub();
        }
        false
    }

    /// Whether the thread's live registers and memory match the snapshot.
    fn matches_snapshot(&mut self, context: &mut Context) -> bool {
        let Some(snapshot) = self.snapshot() else { return false };
        if let Some(rep_string) = self.rep_string {
            // SAFETY: `context` belongs to a thread that is about to run the instruction.
            unsafe { rep_string.catch_up(context, &snapshot) };
        }
        let differs = |index: &usize| context.register(*index) != snapshot.register(*index);
        if (0..RSP).filter(|index| self.live >> index & 1 != 0).any(|index| differs(&index)) || differs(&RSP) {
            return false;
        }
        if (context.register(FLAGS) ^ snapshot.register(FLAGS)) & self.flags != 0 {
            return false;
        }
        // SAFETY: the context has the layout of a kernel signal frame.
        let vectors = unsafe { context.vectors() };
        for index in 0..VECTORS / 2 {
            let expected = snapshot.vectors()[2 * index];
            if self.live >> (16 + index) & 1 != 0 && vectors[2 * index] != expected {
                return self.differs(Checked::Vector(index), expected);
            }
        }
        self.memory_matches(&snapshot)
    }

    fn memory_matches(&mut self, snapshot: &Snapshot<'_>) -> bool {
        const BLOCK_BYTES: usize = 64;
        for index in 0..self.range_count {
            // SAFETY: `saved` is the table's own mapping.
            let [address, rest] = unsafe { (*self.saved).ranges[index] };
            let (mut address, mut offset, mut left) = (address as usize, rest as u32 as usize, (rest >> 32) as usize);
            if address < self.entry() + JUMP_BYTES && self.entry() < address.saturating_add(left) {
                continue;
            }
            while left > 0 {
                let count = left.min(BLOCK_BYTES);
                let mut now = [0; BLOCK_BYTES];
                if !read_memory(address, &mut now[..count]) {
                    return false;
                }
                for at in (0..count).step_by(8) {
                    let length = (count - at).min(8);
                    let found = u64::from_le_bytes(*now[at..].first_chunk().expect("the buffer holds whole words"));
                    let Some(expected) = snapshot.bytes(offset + at, length) else { return false };
                    if found & mask(length) != expected && !is_clock(found, expected) {
                        let length = if length.is_power_of_two() { length } else { 1 };
                        let what = Checked::Memory(address + at, length);
                        return self.differs(what, expected & mask(length));
                    }
                }
                (address, offset, left) = (address + count, offset + count, left - count);
            }
        }
        true
    }
}
