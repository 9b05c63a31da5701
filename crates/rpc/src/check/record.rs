//! Keeps the checksums on a tape up to date while it is recorded.
//!
//! The stores come in an order that leaves a valid tape wherever the process is killed.

use super::digest::Digest;
use super::messages::Messages;
use super::{Checker, Checkers, Mode, add_to_total};
use crate::journal::Journal;
use relive_tape::rpc::{Check, Record, RequestId, Total};
use std::collections::BTreeMap;

const WORD_BYTES: usize = 8;

/// The fields of a tape that several bodies use. Offsets count from the tape's first record.
#[derive(Default)]
pub(crate) struct Fields {
    bodies: u64,
    /// For each method: the index in `totals` for its requests. That for its replies follows.
    methods: BTreeMap<String, usize>,
    /// Each total with its offset.
    totals: Vec<(usize, Total)>,
    /// The offsets of the words of each [`Check::Open`] whose body has ended.
    free: Vec<usize>,
}

/// Where the checksums of one body go.
pub(super) struct Place {
    body: u64,
    short_at: usize,
    total: usize,
    open_at: Option<usize>,
}

/// Records an admission to `entry`, or without one the reply of a server that lacks the layer.
pub(crate) fn begin(journal: &'static Journal, entry: Option<&str>, method: &str, request: &RequestId) -> Checkers {
    journal.update(|writer| {
        writer.exchange(entry, method, request);
        let shorts_at = writer.encode(&Record::Check(Check::Bodies([0; 2]))) - 2;
        let totals = writer.fields.methods.get(method).copied().unwrap_or_else(|| {
            let end = writer.encode(&Record::Check(Check::Totals(Default::default())));
            let index = writer.fields.totals.len();
            writer.fields.totals.extend([end - 2 * WORD_BYTES, end - WORD_BYTES].map(|at| (at, Total::default())));
            writer.fields.methods.insert(method.to_owned(), index);
            index
        });
        [0, 1].map(|side| {
            let body = crate::task::next(&mut writer.fields.bodies);
            let place = Place { body, short_at: shorts_at + side, total: totals + side, open_at: None };
            Some(Checker::new(journal, Mode::Record(place)))
        })
    })
}

impl Place {
    pub(super) fn store_prefix(&mut self, journal: &Journal, messages: &Messages) {
        let Some(prefix) = messages.prefix() else { return };
        let mut writer = journal.writer();
        self.open_at = self.open_at.or_else(|| writer.fields.free.pop());
        if let Some(at) = self.open_at {
            // The prefix comes first: readers ignore it while the record still names a body that has ended.
            journal.overwrite(&mut writer, at + WORD_BYTES, &prefix.to_word().to_le_bytes());
            journal.overwrite(&mut writer, at, &self.body.to_le_bytes());
        } else {
            drop(writer);
            let end = journal.update(|writer| writer.encode(&Record::Check(Check::Open(self.body, prefix))));
            self.open_at = Some(end - 2 * WORD_BYTES);
        }
    }

    pub(super) fn store_end(self, journal: &Journal, digest: Digest) {
        let writer = &mut *journal.writer();
        journal.overwrite(writer, self.short_at, &[digest.short()]);
        add_to_total(&mut writer.fields.totals[self.total].1, self.body, digest);
        let (at, total) = writer.fields.totals[self.total];
        journal.overwrite(writer, at, &total.to_word().to_le_bytes());
        writer.fields.free.extend(self.open_at);
    }
}
