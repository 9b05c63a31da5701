//! The changes of cost that a user asks about, and the objects that they name.

use crate::model::{Class, Timeline};
use crate::schedule::Scales;
use crate::text::printable;
use std::collections::BTreeSet;
use std::fmt;

/// A change of cost, as a factor.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Of the critical sections of the locks with this name, or of the calls of this system call or MPI function.
    Object(String, f64),
    /// Of the latency of messages and requests.
    Latency(f64),
}

impl fmt::Display for Change {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(name, factor) => write!(out, "{} × {factor}", printable(name.clone())),
            Self::Latency(factor) => write!(out, "latency × {factor}"),
        }
    }
}

/// A change names no object of the run.
#[derive(Debug, thiserror::Error)]
#[error("the run has no lock, entry point or call named `{name}`; {known}")]
pub struct UnknownObject {
    name: String,
    known: String,
}

/// Whether `wanted` is the object's name, or that of the array, struct or expression that it belongs to.
fn is_named(name: &str, wanted: &str) -> bool {
    name.strip_prefix(wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with(['[', '.', '@']))
        || name.rsplit_once(['@', '/']).is_some_and(|(_, last)| last == wanted)
}

pub(super) fn of(timeline: &Timeline, changes: &[Change]) -> Result<Scales, UnknownObject> {
    const LISTED_MAX: usize = 12;
    let is_held = |class| {
        matches!(
            class,
            Class::Mutex | Class::SpinLock | Class::Stream | Class::RwLock | Class::SharedObject | Class::EntryPoint
        )
    };
    let of_classes = |accepts: fn(Class) -> bool| {
        (0..timeline.objects.len() as u32).filter(move |&it| accepts(timeline.object(it).class))
    };
    let candidates =
        || of_classes(is_held).chain(of_classes(|class| matches!(class, Class::Syscall | Class::MpiFunction)));
    let mut scales = Scales::default();
    for change in changes {
        let (wanted, factor) = match change {
            Change::Latency(factor) => {
                scales.latency *= factor;
                continue;
            }
            Change::Object(wanted, factor) => (wanted, factor),
        };
        let named: Vec<u32> = candidates().filter(|&object| is_named(&timeline.object_name(object), wanted)).collect();
        if named.is_empty() {
            let mut seen = BTreeSet::new();
            let stems =
                candidates().filter_map(|object| timeline.object_name(object).split('[').next().map(str::to_owned));
            let listed: Vec<String> = stems.filter(|stem| seen.insert(stem.clone())).take(LISTED_MAX).collect();
            let known = if listed.is_empty() { "it has none".to_owned() } else { format!("try {}", listed.join(", ")) };
            return Err(UnknownObject { name: printable(wanted.clone()), known });
        }
        for object in named {
            *scales.objects.entry(object).or_insert(1.0) *= factor;
        }
    }
    Ok(scales)
}

#[cfg(test)]
mod tests {
    use super::is_named;

    #[test]
    fn a_name_selects_the_parts_of_what_it_names() {
        for wanted in ["accounts", "accounts[2]", "accounts[2].lock"] {
            assert!(is_named("accounts[2].lock", wanted));
        }
        assert!(
            is_named("q->lock@0x10", "q->lock")
                && is_named("q->lock@0x10", "0x10")
                && is_named("bank/Ledger", "Ledger")
        );
        assert!(!is_named("accounts[2].lock", "account") && !is_named("accounts[2].lock", "lock"));
    }
}
