//! Finds the holders of locks that keep none, by going back over the writes to them.

use super::Reader;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Inspector, Sought};
use relive_languages::{Claim, Holder, Lock, LockState, LockWord, LogicalThread, Wait};
use relive_trace::control::debugger::Moment;
use std::collections::BTreeMap;
use std::ops::Range;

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
