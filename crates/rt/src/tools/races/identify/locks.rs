//! Tracks the locks that each thread holds, and where it took them, and reports misused mutexes.

use super::report_limit::RacingPair;
use super::stacks::{self, Stack};
use super::{IdentifyPass, Record};
use crate::state::thread;
use crate::tools::dbi;
use crate::tools::races::content::SavedValue;
use crate::tools::races::{Access, Content};
use alloc::vec::Vec;
use relive_order::Kind;
use relive_race::{Clock, LINE_BYTES, Touch};

/// A lock that a thread holds.
#[derive(Clone)]
pub(super) struct HeldLock {
    pub(super) key: u64,
    pub(super) shared: bool,
    /// The stack at which the lock was taken.
    pub(super) taken: Stack,
    /// The number of events that the thread had completed before.
    event: u64,
    /// Its position among the locks of all threads.
    position: u64,
}

impl HeldLock {
    /// The lock operation, as an access of `thread` to the mutex.
    fn into_record(self, thread: u32) -> Record {
        Record {
            thread,
            event: self.event,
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
    /// Applies an event of thread `me` on the object `key`.
    pub(super) fn update_locks(&mut self, me: u32, kind: Kind, key: u64) {
        match kind {
            Kind::Lock | Kind::SpinLock | Kind::WriteLock | Kind::ReadLock | Kind::Wake => {
                let taken = self.stack_here(me, stacks::LOCK_WORDS);
                self.locks_taken += 1;
                let (event, position) = (thread::current().replay.events(), self.locks_taken);
                let held = HeldLock { key, shared: kind == Kind::ReadLock, taken, event, position };
                self.threads.entry(me).or_default().locks.push(held);
            }
            Kind::Unlock | Kind::SpinUnlock | Kind::RwUnlock | Kind::WaitRelease => {
                let locks = &mut self.threads.entry(me).or_default().locks;
                if let Some(at) = locks.iter().rposition(|held| held.key == key) {
                    locks.remove(at);
                }
            }
            _ => {}
        }
    }

    /// Reports that thread `me` misuses `mutex`, together with the lock of its holder. A fork child knows of no holder
    /// for the mutexes that it has inherited, and may do with them what it likes.
    pub(in crate::tools::races) fn misuse(&mut self, me: u32, clock: &Clock, kind: relive_race::Kind, mutex: u64) {
        let Some((holder, held)) = self.last_holder(mutex) else { return };
        if kind == relive_race::Kind::ForeignUnlock {
            if holder == me {
                return;
            }
            self.threads.entry(holder).or_default().locks.retain(|other| other.position != held.position);
        }
        let (general, ip) = dbi::registers();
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
        let all = self.threads.iter().flat_map(|(&thread, info)| info.locks.iter().map(move |held| (thread, held)));
        let (thread, held) = all.filter(|(_, held)| held.key == key).max_by_key(|(_, held)| held.position)?;
        Some((thread, held.clone()))
    }

    /// Notes that thread `me` has taken or released a lock whose operations are not events.
    pub(in crate::tools::races) fn set_held(&mut self, me: u32, key: u64, is_held: bool) {
        self.update_locks(me, if is_held { Kind::Lock } else { Kind::Unlock }, key);
    }
}
