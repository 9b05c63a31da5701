//! The contents of a [`RETURNS`] record, which ties a signal to the return of a system call.

use relive_trace::record::{RETURNS, Record};

const BATCH_BITS: u32 = 24;

/// A signal that is delivered when a system call returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AtReturn {
    /// The signal.
    pub number: u8,
    /// The number of handlers that the thread had run when the call returned, modulo 2^24. It distinguishes the call's
    /// second signal from a signal of a call inside the first handler.
    batch: u32,
    /// 0 if the call has a record. Otherwise n: the call is the thread's nth `rt_sigprocmask` that unblocked signals.
    unblockings: u32,
}

impl AtReturn {
    /// The count of unblocking calls starts again at 1 after this value.
    pub const UNBLOCKINGS_MAX: u32 = i32::MAX as u32;

    pub(super) fn new(number: u8, delivered: u32, unblockings: u32) -> Self {
        Self { number, batch: delivered % (1 << BATCH_BITS), unblockings }
    }

    /// Encodes this value as the record's `result` field.
    pub(super) fn encode(self) -> isize {
        (self.unblockings as isize) << 32 | (self.batch as isize) << 8 | isize::from(self.number)
    }

    /// The contents of `record`, if it is a [`RETURNS`] record.
    pub fn of(record: Record) -> Option<Self> {
        let Record::Call { number: RETURNS, result, .. } = record else { return None };
        Some(Self::new(result as u8, result as u32 >> 8, (result >> 32) as u32))
    }

    /// Whether the signal belongs to the system call that returned with these counts.
    pub fn is_for(self, delivered: u32, unblockings: u32) -> bool {
        self == Self::new(self.number, delivered, unblockings)
    }
}

#[cfg(test)]
mod tests {
    use super::{AtReturn, RETURNS, Record};
    use relive_trace::record::Storage;

    #[test]
    fn a_record_names_one_call() {
        let (delivered, unblockings) = (u32::MAX, AtReturn::UNBLOCKINGS_MAX);
        let result = AtReturn::new(64, delivered, unblockings).encode() as i64;
        let found = AtReturn::of(Record::Call { number: RETURNS, result, bytes: 0, storage: Storage::Stream }).unwrap();
        assert_eq!(found.number, 64);
        assert!(found.is_for(delivered, unblockings));
        assert!(!found.is_for(delivered - 1, unblockings) && !found.is_for(delivered, 0));
    }
}
