//! The locks that threads hold, and the reports of misused mutexes.

use super::progress::takes_lock;
use super::report_limit::RacingPair;
use super::stacks::{self, Stack};
use super::{IdentifyPass, Record};
use crate::content::SavedValue;
use crate::{Access, Content, access_tool};
use alloc::vec::Vec;
use relive_happens_before::{Clock, LINE_BYTES, Touch};
use relive_order::Kind;
use relive_rt::state::thread;

/// A lock that a thread holds.
#[derive(Clone)]
pub(super) struct HeldLock {
    pub(super) key: u64,
    pub(super) shared: bool,
    /// The stack at which the lock was taken.
    pub(super) taken: Stack,
    /// The number of events that the thread had completed before.
    event: u64,
    /// The timestamp of the lock.
    time: u64,
}

impl HeldLock {
    /// A lock that the calling thread is taking.
    pub(super) fn new(key: u64, shared: bool, taken: Stack) -> Self {
        let replay = &thread::current().replay;
        Self { key, shared, taken, event: replay.events(), time: replay.timestamp() }
    }

    /// The lock operation, as an access of `thread` to the mutex.
    fn into_record(self, thread: u32) -> Record {
        Record {
            thread,
            event: self.event,
            ip: self.taken[0],
            several: false,
            passes: [0; 2],
            touch: Touch::Write,
            address: self.key,
            size: 1,
            content: SavedValue::default(),
            stack: self.taken,
            locks: Vec::new(),
            before: None,
            after: None,
        }
    }
}

impl IdentifyPass {
    /// The calling thread's stack, if an event of this kind takes a lock.
    pub(super) fn stack_of_lock(&mut self, me: u32, kind: Kind) -> Option<Stack> {
        takes_lock(kind).then(|| self.stack_here(me, stacks::LOCK_WORDS))
    }

    /// Reports that thread `me` misuses `mutex`, together with the lock of its holder. A fork child knows of no holder
    /// for the mutexes that it has inherited, and may do with them what it likes.
    pub(crate) fn misuse(&mut self, me: u32, clock: &Clock, kind: relive_happens_before::Kind, mutex: u64) {
        let Some((holder, held)) = self.last_holder(mutex) else { return };
        if kind == relive_happens_before::Kind::ForeignUnlock {
            if holder == me {
                return;
            }
            self.progress.of(holder).update_locks(Kind::Unlock, mutex, None);
        }
        let (general, ip) = access_tool::registers();
        self.has_stack(me, general[stacks::RSP]);
        let access = Access { touch: Touch::Write, range: mutex..mutex + 1, general, ip, content: Content::Unknown };
        let second = self.record(me, clock, &access);
        let first = self.next;
        self.next = self.next.wrapping_add(1);
        self.records.insert(first, held.into_record(holder));
        let (line, bytes) = (mutex / LINE_BYTES, 1 << (mutex % LINE_BYTES));
        let (records, clocks) = ([first, second], [clock.clone(), clock.clone()]);
        self.write_race(&RacingPair { line, bytes, kind, perhaps_atomic: false, records, clocks });
        for record in records {
            self.records.remove(&record);
        }
    }

    /// The thread that has locked `key` last and not unlocked it. Others may have held a former object at that address.
    fn last_holder(&self, key: u64) -> Option<(u32, HeldLock)> {
        let held_by = |thread| self.progress.of(thread).locks.iter().rfind(|held| held.key == key).cloned();
        self.threads.keys().filter_map(|&thread| Some((thread, held_by(thread)?))).max_by_key(|(_, held)| held.time)
    }

    /// Notes that thread `me` has taken or released a lock whose operations are not events.
    pub(crate) fn set_held(&mut self, me: u32, key: u64, is_held: bool) {
        let kind = if is_held { Kind::Lock } else { Kind::Unlock };
        let taken = self.stack_of_lock(me, kind);
        self.progress.of(me).update_locks(kind, key, taken);
    }
}
