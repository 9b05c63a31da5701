//! Finds the holders of locks that keep none, by going back over the writes to them.

use super::{HOLDERS_MARGIN, LogicalError, Reader};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Inspector, Sought};
use relive_languages::{Claim, Holder, Lock, LockState, LockWord, LogicalThread, Wait};
use relive_processes::launch::signals::BlockedSignals;
use relive_session::replay::Replayer;
use relive_store::process_tree::{Origin, members};
use relive_trace::control::debugger::Moment;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

/// Goes to the moment before the last write to `bytes` that precedes `limit`, and returns it.
fn go_before_write(
    inspector: &mut Inspector<'_>,
    bytes: Range<u64>,
    limit: Moment,
) -> Result<Option<Moment>, EngineError> {
    let sought = Sought { writes: Some(bytes), ..Sought::default() };
    let Some(hit) = inspector.last_hit(&sought, limit)? else { return Ok(None) };
    let before = match hit.stop.access {
        Some(at) => Some(at),
        None => inspector.steps_before(hit.stop.thread, hit.stop.at, 1)?.last().map(|step| step.at),
    };
    let Some(before) = before.filter(|&before| before < limit) else { return Ok(None) };
    inspector.go_to(before)?;
    Ok(Some(before))
}

fn is_held(inspector: &mut Inspector<'_>, word: LockWord) -> Result<bool, EngineError> {
    Ok(word.is_held(&inspector.read(word.address, word.size as usize)?))
}

fn read_counter(inspector: &mut Inspector<'_>, address: u64) -> Result<i32, EngineError> {
    Ok(inspector.read(address, 4)?.try_into().map_or(0, i32::from_le_bytes))
}

impl Reader<'_> {
    fn present_holder(&self, inspector: &mut Inspector<'_>) -> Result<Holder, EngineError> {
        let LogicalThread { name, stack, .. } = self.running(inspector)?;
        Ok(Holder { thread: name, stack, claim: Claim::Took })
    }

    /// The logical thread that has made the last write before `limit` that found the lock free.
    fn last_locker(
        &self,
        inspector: &mut Inspector<'_>,
        word: LockWord,
        mut limit: Moment,
    ) -> Result<Vec<Holder>, EngineError> {
        while let Some(before) = go_before_write(inspector, word.address..word.address + word.size, limit)? {
            if !is_held(inspector, word)? {
                return Ok(vec![self.present_holder(inspector)?]);
            }
            limit = before;
        }
        Ok(Vec::new())
    }

    /// The last `count` readers that have come before the writer, and have not left. `value` is the counter's at `limit`.
    fn readers(
        &self,
        inspector: &mut Inspector<'_>,
        counter: u64,
        mut value: i32,
        count: u32,
        mut limit: Moment,
    ) -> Result<Vec<Holder>, EngineError> {
        let mut readers = Vec::new();
        let mut have_left: Vec<String> = Vec::new();
        let mut is_before_writer = false;
        while readers.len() < count as usize {
            // A part of the readers would make the writer seem to wait only for those.
            let Some(before) = go_before_write(inspector, counter..counter + 4, limit)? else { return Ok(Vec::new()) };
            let earlier = read_counter(inspector, counter)?;
            match value.wrapping_sub(earlier) {
                -1 => have_left.push(self.running(inspector)?.name),
                1 if is_before_writer => {
                    let reader = self.present_holder(inspector)?;
                    match have_left.iter().position(|name| *name == reader.thread) {
                        Some(index) => _ = have_left.swap_remove(index),
                        None => readers.push(reader),
                    }
                }
                _ => is_before_writer |= earlier >= 0,
            }
            value = earlier;
            limit = before;
        }
        Ok(readers)
    }

    /// Fills in the holders that the runtime does not keep. Those that are not found in time stay unknown.
    pub(super) fn add_holders(
        &self,
        inspector: &mut Inspector<'_>,
        threads: &mut [LogicalThread],
        end: Moment,
    ) -> Result<(), EngineError> {
        let mut holders = BTreeMap::new();
        let mut counters = BTreeMap::new();
        for thread in threads.iter_mut() {
            let Wait::Lock(Lock { state: Some(state), .. }) = thread.wait else { continue };
            let is_taken = match state {
                LockState::Owned(word) | LockState::Unowned(word) => is_held(inspector, word)?,
                LockState::Readers { counter, count, .. } => {
                    counters.insert(counter, read_counter(inspector, counter)?);
                    count > 0
                }
            };
            if is_taken {
                holders.insert(state, Vec::new());
            } else {
                thread.wait = Wait::Running;
            }
        }
        for (&state, holders) in &mut holders {
            let found = match state {
                LockState::Owned(word) | LockState::Unowned(word) => self.last_locker(inspector, word, end),
                LockState::Readers { counter, count, .. } => {
                    self.readers(inspector, counter, counters[&counter], count, end)
                }
            };
            *holders = match found {
                Err(EngineError::Interrupted) => break,
                found => found?,
            };
        }
        for thread in threads.iter_mut() {
            if let Wait::Lock(lock) = &mut thread.wait
                && let Some(state) = lock.state
            {
                lock.holders.clone_from(&holders[&state]);
            }
        }
        relive_languages::settle_claims(threads);
        Ok(())
    }
}

/// The word of the lock for which `thread` waits, if no thread of its process has taken that.
fn unheld_word(thread: &LogicalThread) -> Option<LockWord> {
    match &thread.wait {
        Wait::Lock(Lock { state: Some(LockState::Owned(word) | LockState::Unowned(word)), holders, .. }) => {
            holders.is_empty().then_some(*word)
        }
        _ => None,
    }
}

/// Looks in the parent of the process `child` for the holders of the locks that were held at the fork.
pub(super) fn add_inherited(replayer: Replayer, child: u32, threads: &mut [LogicalThread]) -> Result<(), LogicalError> {
    if threads.iter().all(|thread| unheld_word(thread).is_none()) {
        return Ok(());
    }
    let origin =
        members(replayer.recording(), replayer.folder()).iter().find(|it| it.index == child).map(|it| it.origin);
    let Some(Origin::Fork(parent)) = origin else { return Ok(()) };
    let replayer = replayer.debugging(parent).map_err(EngineError::from)?;
    let blocked = BlockedSignals::new().map_err(EngineError::from)?;
    let started = Instant::now();
    let mut ignore = |_| {};
    let inspector = &mut Inspector::start(&replayer, &blocked, parent, &mut ignore)?;
    let Some(fork) = inspector.go_to_fork(child)? else { return Ok(()) };
    inspector.go_to(fork.at)?;
    let Some(reader) = Reader::find(&replayer, inspector)? else { return Ok(()) };
    let forking = reader.running(inspector)?.stack;
    inspector.deadline = Some(Instant::now() + started.elapsed() + HOLDERS_MARGIN);
    for thread in threads {
        let Some(word) = unheld_word(thread) else { continue };
        let mut search = || {
            inspector.go_to(fork.at)?;
            if is_held(inspector, word)? { reader.last_locker(inspector, word, fork.at) } else { Ok(Vec::new()) }
        };
        let holders = match search() {
            Err(EngineError::Interrupted) => break,
            holders => holders?,
        };
        if let (Wait::Lock(lock), false) = (&mut thread.wait, holders.is_empty()) {
            lock.holders = holders.into_iter().map(|it| Holder { claim: Claim::HeldAtFork, ..it }).collect();
            thread.origin.clone_from(&forking);
        }
    }
    Ok(())
}
