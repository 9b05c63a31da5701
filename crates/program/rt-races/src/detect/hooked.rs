//! Handles a thread at a hooked instruction: an annotation, a mutex's destruction, or a step into or out of OpenMP's runtime.

use super::Detector;
use crate::annotations::{self, Edges};
use crate::hooks::{self, Call, Entry, Requests};
use crate::openmp::{Analysis, Direction};
use crate::{DetectorEvent, Pass, atomics, misuse, redundant_unlocks, single_threaded};
use core::ops::Range;
use relive_happens_before::{Clock, Clocks, Kind, Line, ranges};
use relive_trace::races::word;

impl Detector {
    /// Handles a hook of thread `me`.
    pub(crate) fn hook(&self, me: u32, call: &Call) {
        let mut requests = Requests::default();
        let Edges { acquires, releases } = self.follow(me, call, &mut requests).unwrap_or_default();
        if requests.ends_single_threaded {
            single_threaded::ends();
        }
        requests.carry_out(|| self.entry_lock.enter(me));
        let events = acquires.map(DetectorEvent::Acquire).into_iter().chain(releases.map(DetectorEvent::Release));
        events.for_each(|event| self.handle(me, &event));
    }

    /// Reports the bytes on which these accesses conflict with the thread's earlier chunks of an OpenMP loop.
    #[inline]
    pub(super) fn compare_chunks(&self, me: u32, clock: &Clock, lines: &[Line]) {
        if let Some(mut chunks) = self.openmp.chunks(me).filter(|_| self.pass == Pass::Detect) {
            self.gather(|found| {
                chunks.touch(clock.epoch(), lines, |line, bytes| {
                    ranges(line, bytes).for_each(|range| self.variable(word::CHUNKS_CONFLICT, &range, found));
                });
            });
        }
    }

    /// Runs `operation`, which applies the edges of the object `key`, and tells the thread's chunks.
    #[inline(always)]
    pub(super) fn synchronise_chunk(&self, me: u32, key: u64, direction: Direction, operation: impl FnOnce()) {
        if self.openmp.is_used() {
            self.openmp.synchronise((me, &ForThread(self, me)), key, direction, operation);
        } else {
            operation();
        }
    }

    /// The same for an event, which matters only inside a chunk. Without a direction it is like any unknown operation.
    #[inline(always)]
    pub(super) fn synchronise_in_chunk(&self, me: u32, key: u64, direction: Option<Direction>, edge: impl FnOnce()) {
        match direction.filter(|_| self.openmp.chunks(me).is_some_and(|chunks| chunks.is_comparing())) {
            Some(direction) if !self.openmp.is_inside(me) => self.synchronise_chunk(me, key, direction, edge),
            _ => edge(),
        }
    }

    /// Notes that the thread may have chosen data by its identity.
    #[inline]
    pub(super) fn depend_on_thread(&self, me: u32) {
        if let Some(mut chunks) = self.openmp.chunks(me) {
            chunks.depend_on_thread();
        }
    }

    /// Applies OpenMP's edges, and returns those of an annotation.
    fn follow(&self, me: u32, call: &Call, requests: &mut Requests) -> Option<Edges> {
        let _entry = self.entry_lock.enter(me);
        redundant_unlocks::clear_segment();
        if self.openmp.is_in_allocator(me) {
            self.leave_allocator(me, call);
        }
        let function = match hooks::entry_at(call.ip) {
            Some(Entry::Allocator(function)) => {
                self.enter_allocator(me, function, call, requests);
                return None;
            }
            Some(Entry::Annotation(annotation)) => return Some(annotation.edges(call)),
            Some(Entry::Libatomic) => {
                atomics::get()?.enter_libatomic(me, call.return_address());
                return None;
            }
            Some(Entry::DestroyMutex) => {
                self.misuse(me, Kind::DestroyedLocked, misuse::destroyed_while_locked(call)?);
                return None;
            }
            // relive itself asks for the size of a team, and the return to its code cannot be hooked.
            Some(Entry::OpenMp(_)) if !hooks::may_be_hooked(call.return_address()) => return None,
            Some(Entry::OpenMp(function)) => Some(function),
            None => None,
        };
        // The runtime was loaded after the pass had chosen shortcuts that take each thread for one task.
        if function.is_some() && !self.expects_openmp && !self.openmp.is_used() {
            self.report_misspeculation();
        }
        if !self.openmp.hook((me, &ForThread(self, me)), call, function, requests) {
            return annotations::of_client_request(call);
        }
        None
    }
}

/// The detector, as the thread with this index uses it.
struct ForThread<'a>(&'a Detector, u32);

impl Analysis for ForThread<'_> {
    fn clocks(&self) -> &Clocks {
        &self.0.clocks
    }

    fn flush(&self) {
        self.0.flush(self.1);
    }

    fn forget(&self, range: &Range<u64>) {
        self.0.forget_history(self.1, range);
    }

    fn set_held(&self, key: u64, is_held: bool) {
        if self.0.pass == Pass::Identify {
            self.0.identify.lock().set_held(self.1, key, is_held);
        }
    }
}
