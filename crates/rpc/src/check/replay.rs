//! Compares the bodies of a replay with the checksums on the processor's tape.

use super::messages::Messages;
use super::{Checker, Checkers, Mode, add_to_total};
use crate::journal::Journal;
use crate::lock;
use relive_tape::rpc::{Check, Prefix, Record, RequestId, Total};
use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Mutex;

/// The checksums of a tape. They are empty for a format before 17, and under `--allow-other-data`.
#[derive(Default)]
pub(crate) struct Expectations {
    is_checked: bool,
    /// The short checksum of each body.
    shorts: Vec<u8>,
    prefixes: HashMap<u64, Prefix>,
    methods: HashMap<String, [Sums; 2]>,
    /// The number of the request's body: for each admission by entry point, and for each call to a server without the
    /// layer.
    admitted: HashMap<String, Vec<usize>>,
    answered: HashMap<RequestId, usize>,
    last_method: String,
}

/// The requests or the replies of one method.
#[derive(Default)]
struct Sums {
    recorded: Total,
    /// How many of them have a short checksum.
    bodies: u64,
    /// How many of those have ended in the replay, and their total.
    replayed: Mutex<(u64, Total)>,
}

/// What one body had in the recording.
pub(super) struct Expected {
    body: u64,
    short: u8,
    /// Present if the body did not reach its end.
    prefix: Option<Prefix>,
    method: &'static str,
    request: &'static RequestId,
    sums: &'static Sums,
}

impl Expectations {
    /// Takes the next record of the processor's own tape.
    pub(crate) fn add(&mut self, record: &Record) {
        match record {
            Record::Check(Check::Begin) => self.is_checked = true,
            _ if !self.is_checked => {}
            Record::Admitted { entry, method, .. } => {
                self.admitted.entry(entry.clone()).or_default().push(self.shorts.len());
                self.last_method.clone_from(method);
            }
            Record::Answered { method, request } => {
                self.answered.insert(request.clone(), self.shorts.len());
                self.last_method.clone_from(method);
            }
            Record::Check(Check::Bodies(shorts)) => {
                self.shorts.extend(shorts);
                for (sums, &short) in self.last_sums().zip(shorts) {
                    sums.bodies += u64::from(short != 0);
                }
            }
            Record::Check(Check::Totals(totals)) => {
                for (sums, &total) in self.last_sums().zip(totals) {
                    sums.recorded = total;
                }
            }
            Record::Check(Check::Open(body, prefix)) => _ = self.prefixes.insert(*body, *prefix),
            _ => {}
        }
    }

    fn last_sums(&mut self) -> impl Iterator<Item = &mut Sums> {
        self.methods.entry(self.last_method.clone()).or_default().iter_mut()
    }

    /// The checkers for the admission at this position of an entry point.
    pub(crate) fn of_admission(journal: &'static Journal, entry: &str, position: usize) -> Option<Checkers> {
        let plan = journal.plan.as_ref()?;
        let body = plan.checksums.admitted.get(entry)?.get(position)?;
        let (request, method) = plan.admissions.get(entry)?.get(position)?;
        Some([0, 1].map(|side| plan.checksums.checker(journal, body + side, method, request)))
    }

    /// The checker for the reply of a server without the layer.
    pub(crate) fn of_answer(journal: &'static Journal, method: &str, request: &RequestId) -> Option<Checker> {
        let checksums = &journal.plan.as_ref()?.checksums;
        let (request, body) = checksums.answered.get_key_value(request)?;
        checksums.checker(journal, body + 1, method, request)
    }

    fn checker(
        &'static self,
        journal: &'static Journal,
        body: usize,
        method: &str,
        request: &'static RequestId,
    ) -> Option<Checker> {
        let short = *self.shorts.get(body)?;
        let prefix = if short == 0 { self.prefixes.get(&(body as u64)).copied() } else { None };
        let Some((method, sums)) = self.methods.get_key_value(method) else {
            journal.diverge(format_args!("request {request} is for {method}, but was not in the recording"))
        };
        let expected = Expected { body: body as u64, short, prefix, method, request, sums: &sums[body % 2] };
        Some(Checker::new(journal, Mode::Replay(expected)))
    }
}

fn diverge(journal: &Journal, messages: &Messages, difference: impl Display) -> ! {
    let doubt = if messages.is_compressed {
        "; the data is compressed, so relive cannot tell whether only the order of a map differs"
    } else {
        ""
    };
    journal.diverge(format_args!("{difference}{doubt}; --allow-other-data accepts this"))
}

impl Expected {
    fn is_reply(&self) -> bool {
        self.body % 2 == 1
    }

    fn difference(&self) -> String {
        let side = if self.is_reply() { "the reply to request" } else { "request" };
        format!("{side} {} for {} has other data than recorded", self.request, self.method)
    }

    pub(super) fn compare_prefix(&self, journal: &Journal, messages: &Messages) {
        if self.prefix.is_some_and(|prefix| u64::from(prefix.messages) == messages.count)
            && self.prefix != messages.prefix()
        {
            diverge(journal, messages, format_args!("{}, in or before message {}", self.difference(), messages.count));
        }
    }

    pub(super) fn compare_end(&self, journal: &Journal, messages: &Messages) {
        if let Some(prefix) = self.prefix
            && messages.count < prefix.messages.into()
        {
            diverge(
                journal,
                messages,
                format_args!("{}: it ends before message {}", self.difference(), messages.count + 1),
            );
        }
        if self.short == 0 {
            return;
        }
        if self.short != messages.digest.short() {
            diverge(journal, messages, self.difference());
        }
        self.compare_total(journal, messages);
    }

    fn compare_total(&self, journal: &Journal, messages: &Messages) {
        let Sums { recorded, bodies, replayed } = self.sums;
        let (count, total) = &mut *lock(replayed);
        *count += 1;
        add_to_total(total, self.body, messages.digest);
        if count != bodies || total.bodies != recorded.bodies {
            return;
        }
        let some = format!("a {} for {}", if self.is_reply() { "reply" } else { "request" }, self.method);
        if total.content != recorded.content {
            let last = self.request;
            diverge(
                journal,
                messages,
                format_args!("{some} has other data than recorded, in call {last} or an earlier one"),
            );
        }
        if total.order != recorded.order {
            journal.warn(format_args!(
                "{some} has its entries in another order than recorded; that is harmless in a map, but relive cannot \
                 tell a map from a repeated message of one or two fields; --allow-other-data hides this line"
            ));
        }
    }
}
