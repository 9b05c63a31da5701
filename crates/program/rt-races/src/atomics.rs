//! What a pass that follows atomics knows: which bytes are synchronisation variables, and what instructions mean.
//!
//! Bytes become a variable when a locked instruction or an atomic store touches them, and stop being one when their
//! memory is reused. `detect/atomics.rs` applies the edges.

mod instructions;
mod launcher;
mod unknown_loads;

use crate::result_file::read_input;
use crate::{access_tool, single_threaded};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::cell::Cell;
use core::ops::Range;
use core::ptr::NonNull;
use core::sync::atomic::{AtomicPtr, Ordering};
pub(crate) use instructions::Instructions;
pub(crate) use launcher::unanswered;
use relive_accesses::Kind;
use relive_accesses::atomics::{Atomicity, BITMAP_BYTES};
use relive_happens_before::{Clocks, LINE_BYTES, Table, VariableMap, Variables, ranges};
use relive_rt::state::thread::{self, Local};
use relive_rt::tools::dbi;
use relive_sys::sync::lock::Lock;
use relive_trace::races::queries::{Answer, Meaning, Traits};
use relive_trace::races::{WATCH, word};
use unknown_loads::UnknownLoads;

static STATE: AtomicPtr<Atomics> = AtomicPtr::new(core::ptr::null_mut());

/// A thread's last load of a variable.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastLoad {
    pub(crate) ip: u64,
    pub(crate) start: u64,
    /// The number of bytes that the thread has yet to acquire: see [`acquire_pending`].
    pub(crate) pending_bytes: u64,
    /// Whether they hold a reference count, which only its last owner acquires.
    pub(crate) is_count: bool,
    /// In the detection pass: whether it has raised the thread's clock.
    pub(crate) has_acquired: bool,
}

pub(crate) static LAST_LOAD: Local<Cell<LastLoad>> = Local::new(|_| Cell::default());

pub(crate) struct Atomics {
    pub(crate) variables: VariableMap<'static>,
    /// The address of their bitmap.
    pub(crate) bitmap: u64,
    pub(crate) instructions: Instructions,
    pub(crate) unknown_loads: UnknownLoads,
    /// The addresses of the variables that a plain read-modify-write has changed.
    pub(crate) updated: Lock<Table<(), u64>>,
    /// For each thread, the meaning of its last call of libatomic.
    libatomic_calls: Lock<Table<Meaning, u64>>,
    /// The variables that an earlier pass has found. They last for the whole run.
    lasting: Variables,
    /// Those on which threads wait in the kernel. Even relaxed accesses to them create edges.
    futex_words: Variables,
    /// The instructions that a report has found to be atomic.
    declared: BTreeSet<u64>,
    /// What an instruction is taken for whose source is unusable.
    unsourced: Meaning,
}

/// The state, if this pass follows atomics.
#[inline(always)]
pub(crate) fn get() -> Option<&'static Atomics> {
    // SAFETY: the pointer is null or a leaked box.
    unsafe { STATE.load(Ordering::Acquire).as_ref() }
}

/// Starts to follow atomics, if the launcher asks for it. Returns false if there is not enough memory.
pub(crate) fn begin() -> bool {
    let input = read_input(WATCH);
    let records = |tag| input.as_chunks::<{ word::COUNT }>().0.iter().filter(move |record| record[0] == tag);
    let Some(request) = records(word::FOLLOW_ATOMICS).next() else { return true };
    let size = VariableMap::size(BITMAP_BYTES);
    let Some(start) = dbi::map(size) else { return false };
    // SAFETY: the mapping is new, zeroed and never unmapped.
    let memory = unsafe { NonNull::slice_from_raw_parts(start.cast(), size).as_ref() };
    let [lasting, futex_words] = [word::VARIABLE, word::WAITED].map(|tag| {
        let mut set = Variables::new();
        records(tag).flat_map(|record| ranges(record[1], record[2])).for_each(|range| set.insert(range));
        set
    });
    let atomics = Atomics {
        variables: VariableMap::new(memory, BITMAP_BYTES),
        bitmap: start.as_ptr().addr() as u64,
        instructions: Instructions::new(),
        unknown_loads: UnknownLoads::new(),
        updated: Lock::default(),
        libatomic_calls: Lock::default(),
        lasting,
        futex_words,
        declared: records(word::DECLARED_ATOMIC).map(|record| record[1]).collect(),
        unsourced: if request[1] == 0 { Meaning::Relaxed } else { Meaning::Ordering },
    };
    atomics.lasting.iter().for_each(|range| _ = atomics.variables.define(&range));
    STATE.store(Box::leak(Box::new(atomics)), Ordering::Release);
    true
}

/// In the identification pass, acquires the variable that the calling thread has loaded last.
///
/// That happens at its next step. A load in a parallel replay may see a store that follows its report, and the store of
/// a plain update must be checked with the clock from before its load.
#[inline]
pub(crate) fn acquire_pending(me: u32, clocks: &Clocks) {
    let (Some(atomics), Some(last)) = (get(), LAST_LOAD.existing(thread::current())) else { return };
    let load = last.get();
    if load.pending_bytes != 0 {
        last.set(LastLoad { pending_bytes: 0, ..load });
        if load.is_count && reference_count(load.start) > 0 {
            return;
        }
        let range = load.start..load.start + load.pending_bytes;
        atomics.variables.each(&range, |variable| clocks.acquire_in_place(me, variable.start));
    }
}

/// The value of the C++ runtime's reference count at `address`.
pub(crate) fn reference_count(address: u64) -> i32 {
    let mut count = [0; 4];
    relive_dbi::read_own_memory(address, &mut count);
    i32::from_le_bytes(count)
}

impl Atomics {
    /// How the instruction at `ip` is instrumented. Called at translation time.
    pub(crate) fn atomicity(&self, ip: u64, kind: Kind) -> Atomicity {
        if !access_tool::is_of_program(ip) {
            return match (kind, access_tool::is_of_cxx_runtime(ip)) {
                (Kind::Locked, true) => Atomicity::Ordering,
                (Kind::Read, true) => Atomicity::Unobserved,
                _ => Atomicity::Never,
            };
        }
        if single_threaded::is_uninstrumented() || self.declared.contains(&ip) {
            return Atomicity::Ordering;
        }
        if kind != Kind::Locked && !self.instructions.is_atomic_move(ip) {
            return Atomicity::Unknown;
        }
        let Answer { meaning, traits } = self.instructions.about(ip);
        match kind {
            // A plain load before it must not hide it.
            _ if traits.has(Traits::ON_PLAIN_TYPE) => Atomicity::Ordering,
            Kind::Read => Atomicity::Load,
            _ if self.futex_words.is_empty() && meaning == Meaning::Relaxed => Atomicity::Relaxed,
            _ => Atomicity::Ordering,
        }
    }

    /// Notes that thread `me` enters a function of libatomic, whose instructions serve all memory orders.
    pub(crate) fn enter_libatomic(&self, me: u32, return_address: u64) {
        if !access_tool::is_of_libatomic(return_address) {
            let meaning = self.instructions.meaning_of_call(return_address);
            self.libatomic_calls.lock().insert(me.into(), meaning);
        }
    }

    /// Like [`Self::meaning`], for the access that thread `me` is making. In libatomic the call decides.
    #[inline]
    pub(crate) fn meaning_for(&self, me: u32, ip: u64, range: &Range<u64>) -> Meaning {
        if !access_tool::is_of_libatomic(ip) {
            return self.meaning(ip, range);
        }
        let of_call = self.libatomic_calls.lock().get(&u64::from(me)).copied();
        self.taken_for(of_call.unwrap_or(Meaning::Ordering), ip, range)
    }

    /// What the access of the instruction at `ip` to `range` is taken for. Never [`Meaning::Unsourced`].
    #[inline]
    pub(crate) fn meaning(&self, ip: u64, range: &Range<u64>) -> Meaning {
        self.taken_for(self.instructions.about(ip).meaning, ip, range)
    }

    /// Whether the instruction at `ip` loads `range` plainly, and is not taken to synchronise all the same.
    #[inline]
    pub(crate) fn is_plain_load(&self, ip: u64, range: &Range<u64>) -> bool {
        self.instructions.about(ip).traits.has(Traits::PLAIN_LOAD)
            && self.taken_for(Meaning::Plain, ip, range) == Meaning::Plain
    }

    #[inline]
    fn taken_for(&self, by_source: Meaning, ip: u64, range: &Range<u64>) -> Meaning {
        match by_source {
            Meaning::Ordering => Meaning::Ordering,
            _ if self.is_futex_word(range) => Meaning::Ordering,
            Meaning::Plain if self.declared.contains(&ip) => Meaning::Ordering,
            Meaning::Unsourced => self.unsourced,
            known => known,
        }
    }

    #[inline]
    pub(crate) fn is_futex_word(&self, range: &Range<u64>) -> bool {
        !self.futex_words.is_empty() && self.futex_words.overlapping(range.clone()).next().is_some()
    }

    /// Forgets the variables in memory that now holds a new object.
    pub(crate) fn reset_range(&self, range: &Range<u64>) {
        // A larger range is a reservation, and would wrap around.
        if range.end - range.start <= 8 * BITMAP_BYTES as u64 {
            self.variables.forget(range, |address| !access_tool::may_stick(address / LINE_BYTES));
            self.lasting.overlapping(range.clone()).for_each(|range| _ = self.variables.define(&range));
        }
    }
}
