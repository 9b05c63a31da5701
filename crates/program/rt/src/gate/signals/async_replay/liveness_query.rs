//! Asks the launcher which parts of a snapshot are live, and for relocated copies of instructions.
//!
//! A query uses one slot in the control block. The thread acquires and fills the slot, the launcher answers, and the
//! thread frees it.

use super::Table;
use crate::scheduler;
use crate::state::{control, log};
use core::sync::atomic::{AtomicU32, Ordering};
use relive_patch::breakpoint::{self, JUMP_BYTES, site};
use relive_sys::linux::syscall;
use relive_trace::control::timeout::Timeout;
use relive_trace::snapshot::{COPIED_BYTES, COPIES, LivenessQuery, query_kind, state};

impl Table {
    /// Asks the launcher which registers and memory are live at a breakpoint, and for its patch window.
    pub(super) fn query_liveness(&mut self, index: usize, stub: usize, is_multithreaded: bool) -> Option<()> {
        let query = &control::control_block().liveness;
        acquire_slot(query)?;
        self.list_patches(query);
        let word = |value: usize| value as u64;
        query.pid.store(control::pid(), Ordering::Relaxed);
        query.snapshot[0].store(word(self.breakpoints[index].saved.addr()), Ordering::Relaxed);
        query.snapshot[1].store(word(self.breakpoints[index].words), Ordering::Relaxed);
        // With several threads, pass instead whether an instruction may begin at the jump's last byte.
        let first = if is_multithreaded { usize::from(site::reaches_all(self.breakpoints[index].pc)) } else { stub };
        query.stub_addresses[0].store(word(first), Ordering::Relaxed);
        query.stub_addresses[1].store(word(breakpoint::entry_of(stub)), Ordering::Relaxed);
        query.query_kind.store(
            if is_multithreaded { query_kind::CONCURRENT } else { query_kind::SINGLE_THREADED },
            Ordering::Relaxed,
        );
        let done = await_answer(query);
        if done {
            self.breakpoints[index].take_answer(query);
        }
        query.state.store(state::FREE, Ordering::Release);
        done.then_some(())
    }

    /// Asks the launcher to relocate the instructions at `pcs` to the addresses in `targets`.
    pub(super) fn ask_copies(&self, pcs: &[usize], targets: &[usize]) -> Option<Copies> {
        let query = &control::control_block().liveness;
        acquire_slot(query)?;
        self.list_patches(query);
        query.pid.store(control::pid(), Ordering::Relaxed);
        query.query_kind.store(query_kind::COPIES, Ordering::Relaxed);
        for (index, known) in query.copies.iter().enumerate() {
            let both = pcs.get(index).zip(targets.get(index)).map_or([0, 0], |(&pc, &target)| [pc, target]);
            known.iter().zip(both).for_each(|(to, from)| to.store(from as u64, Ordering::Relaxed));
        }
        let done = await_answer(query);
        let mut copies = Copies { bytes: [[0; COPIED_BYTES]; COPIES], lengths: [0; COPIES] };
        for (index, words) in query.copied.iter().enumerate().take(pcs.len()) {
            let length = query.copied_bytes[index].load(Ordering::Relaxed) as usize;
            copies.lengths[index] = length.min(COPIED_BYTES);
            let bytes = copies.bytes[index].as_chunks_mut::<8>().0;
            bytes.iter_mut().zip(words).for_each(|(to, from)| *to = from.load(Ordering::Relaxed).to_le_bytes());
        }
        query.state.store(state::FREE, Ordering::Release);
        (done && copies.lengths[..pcs.len()].iter().all(|&length| length > 0)).then_some(copies)
    }

    /// Passes the original bytes of all current patches to the launcher.
    fn list_patches(&self, query: &LivenessQuery) {
        let single = self.breakpoints.iter().filter(|s| s.owner != 0 && s.site.is_none()).map(|s| {
            let (pc, bytes) = if s.trapped { (s.pc, 1) } else { (s.entry(), JUMP_BYTES) };
            [pc as u64, bytes as u64, u64::from_le_bytes(s.original_bytes)]
        });
        let mut all = single.chain(self.concurrent.patches()).chain(core::iter::repeat([0; 3]));
        for (patch, known) in query.patches.iter().zip(&mut all) {
            patch.iter().zip(known).for_each(|(to, from)| to.store(from, Ordering::Relaxed));
        }
    }
}

/// Asks the launcher which parts of `snapshot` are live, in a process that has one thread and no breakpoints.
pub(crate) fn ask_what_is_live(snapshot: &[u64], take_answer: impl FnOnce(&LivenessQuery)) -> Option<()> {
    let query = &control::control_block().liveness;
    acquire_slot(query)?;
    query.patches.iter().flatten().chain(&query.stub_addresses).for_each(|word| word.store(0, Ordering::Relaxed));
    query.pid.store(control::pid(), Ordering::Relaxed);
    query.snapshot[0].store(snapshot.as_ptr().addr() as u64, Ordering::Relaxed);
    query.snapshot[1].store(snapshot.len() as u64, Ordering::Relaxed);
    query.query_kind.store(query_kind::SINGLE_THREADED, Ordering::Relaxed);
    let answered = await_answer(query).then(|| take_answer(query));
    query.state.store(state::FREE, Ordering::Release);
    answered
}

/// Relocated instructions and their lengths.
#[derive(Debug)]
pub(super) struct Copies {
    pub(super) bytes: [[u8; COPIED_BYTES]; COPIES],
    pub(super) lengths: [usize; COPIES],
}

/// How long a thread waits for the query slot, and for the answer. If this expires, no breakpoint is set and the signal
/// is delivered late, at the next operation. So it must be long enough for a launcher that gets little CPU time. The
/// expiry is counted.
const TIMEOUT_MS: u32 = 30_000;

/// Acquires the query slot. Returns `None` on timeout.
fn acquire_slot(query: &LivenessQuery) -> Option<()> {
    for _ in 0..TIMEOUT_MS {
        if query.state.compare_exchange(state::FREE, state::TAKEN, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
            return Some(());
        }
        scheduler::holding(|| _ = syscall::futex_wait(&AtomicU32::new(0), 0, Some(1)));
    }
    control::expired(Timeout::SignalPoint);
    None
}

/// Submits the query and waits for the answer. Returns `false` on timeout.
fn await_answer(query: &LivenessQuery) -> bool {
    /// How often the waiting thread checks that the launcher is alive.
    const ROUND_MS: u32 = 100;
    query.state.store(state::ASKED, Ordering::Release);
    control::notify_launcher();
    for _ in 0..TIMEOUT_MS / ROUND_MS {
        if query.state.load(Ordering::Acquire) == state::ANSWERED {
            return true;
        }
        scheduler::holding(|| _ = syscall::futex_wait(&query.state, state::ASKED, Some(ROUND_MS)));
        log::exit_if_orphaned();
    }
    control::expired(Timeout::SignalPoint);
    query.state.load(Ordering::Acquire) == state::ANSWERED
}
