//! Logs and follows the order of OpenMP operations on each object.
//!
//! As in Instant Replay, an operation names the one that preceded it on its object, unless the thread is already known
//! to come after that (Netzer 1993). Timestamps would make a replay wait for all threads. That deadlocks if one of them
//! spins on an atomic load, which relive does not see.

use crate::{Role, holds_order, lifecycle, log, records_order, role, turn_slot};
use alloc::boxed::Box;
use core::cell::{Cell, RefCell};
use core::sync::atomic::Ordering::Relaxed;
use relive_patch::atomics::effects::Comparison;
use relive_patch::atomics::{self, AtomicInsnLock};
use relive_patch::rewrite::saved_regs::SavedRegisters;
use relive_rt::gate::replay::{self, turn};
use relive_rt::state::{checked_memory, control, slow_path, thread};
use relive_sys::abi::tls;
use relive_sys::linux::syscall;
use relive_trace::control::{TurnSlot, flag};
use relive_trace::mpi::entry::{Decoder, Entry};
use relive_trace::mpi::position::{self, Known};

/// The last operation on an object, in a recording.
#[derive(Clone, Copy, Debug)]
pub(super) struct Last {
    thread: u32,
    position: u64,
}

impl Last {
    pub(super) const NONE: Self = Self { thread: 0, position: 0 };
}

const TABLE_BITS: u32 = 12;
/// The objects that have an address, by its hash. A collision only adds order.
static TABLE: [AtomicInsnLock<Last>; 1 << TABLE_BITS] = [const { AtomicInsnLock::new(Last::NONE) }; _];

fn object_at(address: usize) -> &'static AtomicInsnLock<Last> {
    const LINE_BYTES: usize = 64;
    &TABLE[(address / LINE_BYTES).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (usize::BITS - TABLE_BITS)]
}

/// # Safety
/// Only in a fork child while it has one thread.
pub(super) unsafe fn reset_after_fork() {
    // The last operations stay: they came before the fork, so a replay does not have to wait for them.
    for object in TABLE.iter().filter(|object| object.is_taken()) {
        // SAFETY: guaranteed by the caller.
        unsafe { object.free() };
    }
}

/// Makes the calling thread's next event follow the events that other threads have taken so far. A replay could
/// otherwise hold back the thread that this one has waited for.
#[inline]
pub(super) fn may_have_waited() {
    match role() {
        Role::RecordOrder => slow_path::raise(slow_path::MAY_HAVE_WAITED),
        Role::ReplayOrder => replay::joined(),
        // At the other levels the waits of the runtime have timestamps.
        _ if !holds_order() || control::has_flag(flag::GUIDED | flag::ATOMICS) => {}
        Role::RecordContained => slow_path::raise(slow_path::MAY_HAVE_WAITED),
        Role::ReplayContained => replay::joined(),
        _ => {}
    }
}

/// The operations of one thread.
#[derive(Debug)]
pub(super) struct Order {
    thread: u32,
    /// The position of the present operation.
    position: Cell<u64>,
    /// The position of the last entry that was written or decoded.
    entry_position: Cell<u64>,
    known: RefCell<Known>,
    /// In a recording, the value of the log's [`Entry::LastPosition`].
    stored_position: Cell<Option<*mut u64>>,
    /// In a recording, the flags that stay in that value, and how often the thread has polled since its last wait.
    flags: Cell<u64>,
    polls: Cell<u32>,
    /// In a replay: where the thread publishes its position, its next entry, and the rest.
    slot: Option<&'static TurnSlot>,
    next: Cell<Option<Entry<'static>>>,
    entries: RefCell<Decoder<'static>>,
    /// In a replay, the position after which the thread must stop, because its process ended there.
    last_position: Cell<u64>,
}

impl Order {
    #[cold]
    pub(super) fn open() -> Box<Self> {
        let order = Box::new(Self {
            thread: thread::current().index.get(),
            position: Cell::new(0),
            entry_position: Cell::new(0),
            known: RefCell::new(Known::default()),
            stored_position: Cell::new(None),
            flags: Cell::new(0),
            polls: Cell::new(0),
            slot: turn_slot(),
            next: Cell::new(None),
            entries: RefCell::new(Decoder::new(&[])),
            last_position: Cell::new(u64::MAX),
        });
        if records_order() {
            order.stored_position.set(log::append_last_position());
        } else if order.slot.is_some() {
            order.entries.replace(log::entries());
            let last = order
                .entries
                .borrow_mut()
                .find_map(|it| if let Entry::LastPosition(last) = it { Some(last) } else { None });
            let plan = control::plan();
            let process = plan.process(plan.thread(order.thread).process);
            // The thread that ended the process may have done so inside an operation.
            if ![process.exit_thread, process.crash_thread].contains(&order.thread) {
                order.last_position.set(last.map_or(0, position::of_last));
            }
            order.decode_next();
        }
        order
    }

    fn decode_next(&self) {
        self.next.set(self.entries.borrow_mut().find(|entry| matches!(entry, Entry::After { .. } | Entry::Marked(_))));
        if let Some(Entry::After { step, .. } | Entry::Marked(step)) = self.next.get() {
            self.entry_position.set(position::advance(self.entry_position.get(), step));
        }
    }

    /// The step for a new entry about the present operation.
    fn step(&self) -> u64 {
        position::step(self.entry_position.replace(self.position.get()), self.position.get())
    }

    /// Begins the operation of a call at `pc` that takes no lock. A replay waits for its turn.
    #[inline]
    pub(super) fn begin_call(&self, pc: usize) {
        let position = position::next_call(self.position.get());
        // Other threads must not wait for operations that this replay has left out.
        if let Some(slot) = self.slot {
            turn::publish_openmp(slot, position - 1);
        }
        self.position.set(position);
        self.await_turn(pc);
    }

    /// Like [`Self::begin_call`], for a lock or an atomic instruction. Returns whether a replay finds it marked.
    #[inline]
    pub(super) fn begin_access(&self, pc: usize) -> bool {
        self.position.set(self.position.get() + 1);
        self.await_turn(pc)
    }

    /// In a replay, waits for all that the operations up to the present one came after. Returns whether that is marked.
    #[inline]
    fn await_turn(&self, pc: usize) -> bool {
        let Some(slot) = self.slot else { return false };
        if self.position.get() > self.last_position.get() {
            lifecycle::park(pc);
        }
        let mut is_marked = false;
        while let Some(entry) = self.next.get().filter(|_| self.entry_position.get() <= self.position.get()) {
            if let Entry::After { thread, other_step, .. } = entry {
                let awaited = position::advance(self.known.borrow().of(thread), other_step);
                self.known.borrow_mut().set(thread, awaited);
                slot.pc.store(pc as u64, Relaxed);
                turn::wait_for_openmp(slot, thread, awaited);
                may_have_waited();
            } else {
                is_marked = self.entry_position.get() == self.position.get();
            }
            self.decode_next();
        }
        is_marked
    }

    /// Completes the present operation.
    #[inline]
    pub(super) fn publish(&self) {
        self.store_position(0);
        if let Some(slot) = self.slot {
            turn::publish_openmp(slot, self.position.get());
            // The watchdog counts this as progress.
            slot.calls.store(slot.calls.load(Relaxed) + 1, Relaxed);
        }
    }

    /// In a recording, stores the present position with these flags of [`position`].
    #[inline]
    pub(super) fn store_position(&self, flags: u64) {
        if let Some(stored) = self.stored_position.get() {
            // SAFETY: eight bytes of this thread's log, which stay mapped.
            unsafe { stored.write_unaligned(self.position.get() | self.flags.get() | flags) };
        }
    }

    /// In a recording, notes that the thread creates tasks or teams.
    pub(super) fn note_unordered_work(&self) {
        self.flags.set(position::HAS_UNORDERED_WORK);
        self.store_position(0);
    }

    /// Records the present operation as the last one on an object that the thread holds.
    #[inline]
    pub(super) fn record_on(&self, object: &mut Last) {
        let Last { thread, position } =
            core::mem::replace(object, Last { thread: self.thread, position: self.position.get() });
        let known = self.known.borrow().of(thread);
        if thread != self.thread && position > known {
            log::append(&Entry::After { step: self.step(), thread, other_step: position::step(known, position) });
            self.known.borrow_mut().set(thread, position);
            self.polls.set(0);
            may_have_waited();
        }
        self.publish();
    }

    /// Like [`Self::record_on`], for the lock at `address`.
    pub(super) fn record_at(&self, address: usize) {
        let object = object_at(address);
        // SAFETY: the object is used only while its lock is held.
        unsafe {
            self.record_on(&mut *object.take());
            object.free();
        }
    }

    /// Marks the present operation in a recording.
    pub(super) fn mark(&self) {
        log::append(&Entry::Marked(self.step()));
    }

    /// Records the atomic instruction that is about to run. Its stub releases the object.
    #[inline]
    pub(super) fn record_instruction(&self, saved: &SavedRegisters) {
        /// A loop that polls for longer gives way, or the writer could hardly get the object.
        const POLLS_BEFORE_YIELD: u32 = 64;
        if atomics::spins(saved) && self.polls.replace(self.polls.get().saturating_add(1)) >= POLLS_BEFORE_YIELD {
            syscall::sched_yield();
        }
        let comparison = Comparison::of(saved);
        let object = object_at(atomics::operand(saved));
        self.position.set(self.position.get() + 1);
        // SAFETY: the lock is held until the instruction has run, which reads the same operand.
        unsafe {
            self.record_on(&mut *object.take());
            if comparison.is_some_and(|comparison| comparison.fails()) {
                self.mark();
            }
        }
        tls::set::<{ tls::ATOMIC_LOCK }>(core::ptr::from_ref(object).addr());
    }

    /// Waits for the turn of the atomic instruction that is about to run. Returns `false` if it is no operation.
    ///
    /// A compare-and-swap loop starts from a plain load, which may see another value than in the recording. It may then
    /// need one attempt more, or fewer, for the same update.
    #[inline]
    pub(super) fn await_instruction(&self, saved: &SavedRegisters) -> bool {
        // In a derived trace a bad address must fault at the program's instruction, as it will in the replay.
        let may_read =
            |_: &Comparison| role() != Role::Derive || checked_memory::read(atomics::operand(saved), &mut [0]);
        let comparison = Comparison::of(saved).filter(may_read);
        loop {
            let has_failed = self.begin_access(atomics::instruction_pc(saved) + 1);
            // SAFETY: the instruction is about to read the same operand.
            match comparison.map(|comparison| unsafe { comparison.fails() }) {
                Some(false) if has_failed => self.publish(),
                Some(true) if !has_failed => {
                    self.position.set(self.position.get() - 1);
                    return false;
                }
                _ => return true,
            }
        }
    }
}
