//! Which ranks of the job a communicator has.

use crate::library::{Helper, Library};
use crate::{lifecycle, logged, per_thread};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_rt::state::control;
use relive_sys::sync::lock::Lock;

/// The members of an intracommunicator. A pending request keeps them, because the program may free the communicator.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    /// The rank of this process among them.
    pub(super) own: i32,
    pub(super) size: i32,
    /// Their ranks in the job; `None` if those are their own.
    listed: Option<Arc<[i32]>>,
}

/// The communicators that one thread has used since the program last freed one.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    generation: u64,
    known: BTreeMap<usize, Option<Members>>,
}

static GENERATION: AtomicU64 = AtomicU64::new(0);
/// The members for each message that a probe has matched, and that is not yet received.
static MESSAGES: Lock<BTreeMap<usize, Members>> = Lock::new(BTreeMap::new());

/// Called before the program frees a communicator, whose handle the library may then reuse.
pub(crate) fn communicator_freed() {
    GENERATION.fetch_add(1, Ordering::AcqRel);
}

impl Members {
    /// `None` for an intercommunicator, and unless `MPI_COMM_WORLD` is the job. All members get the same answer.
    ///
    /// # Safety
    /// `communicator` must be valid or null.
    pub(crate) unsafe fn of(library: &Library, communicator: usize) -> Option<Self> {
        if communicator == 0 || !lifecycle::has_world() {
            return None;
        }
        let generation = GENERATION.load(Ordering::Acquire);
        let mut cache = per_thread().members.take();
        if cache.generation != generation {
            cache = Cache { generation, known: BTreeMap::new() };
        }
        // SAFETY: guaranteed by the caller.
        let found =
            cache.known.entry(communicator).or_insert_with(|| unsafe { Self::ask(library, communicator) }).clone();
        per_thread().members.set(cache);
        found
    }

    #[cold]
    unsafe fn ask(library: &Library, communicator: usize) -> Option<Self> {
        let rank = &control::control_block().rank;
        let launched = [&rank.number, &rank.size].map(|word| word.load(Ordering::Relaxed) as i32);
        // SAFETY: MPI is initialised, and the caller passes a valid or null communicator.
        unsafe {
            let ask = |communicator| [Helper::CommRank, Helper::CommSize].map(|what| library.ask(what, communicator));
            let ranks = logged::world_ranks(library, communicator)?;
            if ask(library.comm_world) != launched || ranks.iter().any(|&rank| rank < 0) {
                return None;
            }
            let [own, size] = ask(communicator);
            let is_as_in_world = ranks.iter().copied().eq(0..size);
            Some(Self { own, size, listed: (!is_as_in_world).then(|| ranks.into()) })
        }
    }

    /// The rank in the job of the member `peer`, if there is such a member.
    pub(super) fn in_world(&self, peer: i32) -> Option<u32> {
        if !(0..self.size).contains(&peer) {
            return None;
        }
        Some(self.listed.as_ref().map_or(peer, |listed| listed[peer as usize]) as u32)
    }
}

/// Notes that a probe has matched `message` among `members`.
pub(crate) fn note_message(message: usize, members: Members) {
    MESSAGES.lock().insert(message, members);
}

/// The members for a message that is about to be received.
pub(crate) fn take_message(message: usize) -> Option<Members> {
    MESSAGES.lock().remove(&message)
}
