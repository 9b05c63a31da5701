//! Reads the recorded results of a thread's next operation: failures, values and markers.
//!
//! Interceptors call these functions directly, before or inside an event.

use super::{Replay, replaying_thread};
use crate::gate::signals::replay;
use crate::state::control;
use crate::upcalls;
use relive_order::Kind;
use relive_trace::control::flag;
use relive_trace::record::Record;

/// If the next attempt of `kind` failed in the recording, consumes that failure and returns its result.
#[inline(always)]
pub fn failure(kind: Kind) -> Option<i32> {
    if replaying_thread().replay.is_record_free() { None } else { recorded_failure(kind) }
}

#[inline(never)]
fn recorded_failure(kind: Kind) -> Option<i32> {
    upcalls::skip_unmade_prints();
    replay::deliver_before_operation();
    failure_of_last(kind)
}

/// Like [`failure`], for the effect of the event just completed. The program is not yet at its next operation, so no
/// signal handler runs here.
pub fn failure_of_last(kind: Kind) -> Option<i32> {
    let r = &replaying_thread().replay;
    r.skip_hashes();
    match r.values.at(r.events.get()) {
        Some(Record::Run { kind: recorded, result, count }) if recorded == kind => {
            r.values.consume_one_of(count);
            Some(result as i32)
        }
        _ => None,
    }
}

/// Whether the effect of the event that was just entered failed in the recording.
pub fn fails(kind: Kind) -> bool {
    let r = &replaying_thread().replay;
    r.values.fails_at(r.events.get() + 1, kind)
}

/// The recorded value of the next event, if one was stored.
#[inline(always)]
pub fn value() -> Option<i64> {
    let r = &replaying_thread().replay;
    if r.is_record_free() { None } else { r.recorded_value() }
}

/// Consumes and returns the record before the next event, if `wanted` accepts it.
pub fn take(wanted: impl Fn(Record) -> bool) -> Option<Record> {
    let r = &replaying_thread().replay;
    r.skip_hashes();
    let found = r.values.at(r.events.get()).filter(|&f| wanted(f))?;
    r.values.advance();
    Some(found)
}

/// Whether the current stdio operation is missing from the recording, like a print added to a rebuilt program.
pub fn is_added_operation() -> bool {
    if !control::has_flag(flag::REBUILT) {
        return false;
    }
    let r = &replaying_thread().replay;
    !r.values.all_at(r.events.get() + 1).any(|record| record == Record::Stream)
}

impl Replay {
    /// The records that follow `ahead` further events, without check hashes. Does not consume them.
    pub(crate) fn records_after(&self, ahead: u64) -> impl Iterator<Item = Record> + use<> {
        self.skip_hashes();
        self.values.all_at(self.events.get() + ahead).filter(|record| !matches!(record, Record::Hash(_)))
    }

    #[inline(never)]
    fn recorded_value(&self) -> Option<i64> {
        self.skip_hashes();
        match self.values.at(self.events.get()) {
            Some(Record::Value(v)) => {
                self.values.advance();
                Some(v)
            }
            _ => None,
        }
    }
}
