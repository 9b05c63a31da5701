//! The exhaustive table of system calls, by number.
//!
//! The rows are split into files by hundreds. The closed blocks have their length in their type, so an unclassified
//! call does not compile. New calls go to the end of the last block, and all counts follow from its length. This file
//! has the lookups and the helpers for writing rows.

mod from_0;
mod from_100;
mod from_200;
mod from_300;
mod from_424;

use crate::When::Success;
use crate::row::call;
use crate::{Bytes, Call, Output, Treatment, When};
use core::ops::Range;

/// The first block of system call numbers. The next two (`uretprobe`, `uprobe`) are only called by the kernel's own
/// trampolines.
pub const FIRST_NUMBERS: Range<usize> = 0..335;
/// The block of system call numbers that all architectures share.
pub const LATER_NUMBERS: Range<usize> = 424..424 + from_424::CALLS.len();
/// The length of an array that is indexed by system call number.
pub const NUMBERS_END: usize = LATER_NUMBERS.end;

const ROW_COUNT: usize = FIRST_NUMBERS.end + from_424::CALLS.len();
const UNKNOWN: Call = call("", Treatment::Unknown);

/// All rows in one array, so that a lookup does not have to find the file first.
static ROWS: [Call; ROW_COUNT] = {
    let mut rows = [UNKNOWN; ROW_COUNT];
    let mut files: &[&[Call]] =
        &[&from_0::CALLS, &from_100::CALLS, &from_200::CALLS, &from_300::CALLS, from_424::CALLS];
    let mut free = rows.as_mut_slice();
    while let [file, later @ ..] = files {
        let (filled, rest) = free.split_at_mut(file.len());
        filled.copy_from_slice(file);
        free = rest;
        files = later;
    }
    assert!(free.is_empty());
    rows
};

/// The row of a system call number; `None` if no known kernel offers that number to programs.
#[inline]
pub const fn find(number: usize) -> Option<&'static Call> {
    if number < FIRST_NUMBERS.end {
        Some(&ROWS[number])
    } else if number >= LATER_NUMBERS.start && number < LATER_NUMBERS.end {
        Some(&ROWS[number - LATER_NUMBERS.start + FIRST_NUMBERS.end])
    } else {
        None
    }
}

/// Like [`find`], but any other number gets a row with [`Treatment::Unknown`], no name and no properties.
#[inline]
pub const fn row(number: usize) -> &'static Call {
    match find(number) {
        Some(call) => call,
        None => &UNKNOWN,
    }
}

/// The number of the system call with this name. The search is linear, and meant for constants and tests.
pub const fn number_of(name: &str) -> Option<usize> {
    let mut number = 0;
    while number < NUMBERS_END {
        if let Some(call) = find(number)
            && is_same(call.name.as_bytes(), name.as_bytes())
        {
            return Some(number);
        }
        number += 1;
    }
    None
}

/// `==` on slices is not available in constants.
const fn is_same(one: &[u8], other: &[u8]) -> bool {
    let mut at = 0;
    while at < one.len() && at < other.len() && one[at] == other[at] {
        at += 1;
    }
    at == one.len() && at == other.len()
}

/// An output that is written when the call succeeds.
pub(crate) const fn out(argument: u8, bytes: Bytes) -> Output {
    on(argument, bytes, Success)
}

/// An output that is written for the results in `when`.
pub(crate) const fn on(argument: u8, bytes: Bytes, when: When) -> Output {
    Output { argument, bytes, when }
}

/// An emulated call without outputs.
const PLAIN: Treatment = Treatment::Emulate(&[]);

const EINTR: u16 = 4;
const E2BIG: u16 = 7;
const EFAULT: u16 = 14;
const EINVAL: u16 = 22;
const EOVERFLOW: u16 = 75;

/// Fails as it would for an unprivileged program.
const EPERM: Treatment = Treatment::Refuse(1);
/// Fails as on an older kernel, or on one built without the call.
const ENOSYS: Treatment = Treatment::Refuse(38);

#[cfg(test)]
pub(crate) mod tests {
    use super::{FIRST_NUMBERS, LATER_NUMBERS, find};
    use crate::{Before, Bytes, Call, Output, Treatment};
    use std::collections::BTreeSet;

    pub(crate) fn all() -> impl Iterator<Item = (usize, &'static Call)> {
        (0..1024).filter_map(|number| Some((number, find(number)?)))
    }

    /// Checks that every argument index is below six, and that an output which holds a length precedes the output that
    /// it measures.
    pub(crate) fn check_outputs(name: &str, outputs: &[Output]) {
        assert!(outputs.len() <= Before::WORDS, "{name}");
        for (index, output) in outputs.iter().enumerate() {
            let other = match output.bytes {
                Bytes::Flagged { argument, .. } => argument,
                Bytes::Capped { length }
                | Bytes::Fitting { length }
                | Bytes::Whole { length }
                | Bytes::Value { length }
                | Bytes::Address { length }
                | Bytes::Elements { length, .. }
                | Bytes::Pages { length } => length,
                Bytes::Array { count, .. }
                | Bytes::Buffers { count }
                | Bytes::Messages { count }
                | Bytes::Descriptors { count } => count,
                Bytes::Counted { most, .. } | Bytes::Nodes { most } | Bytes::Sized { most } => most,
                Bytes::Capabilities { header } => header,
                _ => 0,
            };
            assert!(output.argument < 6 && other < 6, "{name}: {output:?}");
            let measured = match output.bytes {
                Bytes::Value { length } | Bytes::Elements { length, .. } => Some(length),
                Bytes::Capabilities { header } => Some(header),
                _ => None,
            };
            if let Some(word) = measured {
                let precedes = outputs[..index].iter().any(|o| o.argument == word && o.bytes == Bytes::Fixed(4));
                assert!(precedes, "{name}: the length must precede {output:?}");
            }
            if matches!(output.bytes, Bytes::Messages { .. }) {
                assert!(index == 0 && outputs[1..].iter().all(|o| matches!(o.bytes, Bytes::Fixed(_))), "{name}");
            }
            assert!(!matches!(output.bytes, Bytes::Timeout) || output.when == crate::When::Always, "{name}");
        }
    }

    #[test]
    fn rows_cover_exactly_the_two_blocks_of_numbers() {
        let numbers: BTreeSet<_> = all().map(|(number, _)| number).collect();
        assert_eq!(numbers, FIRST_NUMBERS.chain(LATER_NUMBERS).collect());
        assert!(find(usize::MAX).is_none());
    }

    #[test]
    fn names_are_unique() {
        let mut seen = BTreeSet::new();
        for (_, call) in all() {
            assert!(seen.insert(call.name), "{} is listed twice", call.name);
        }
    }

    #[test]
    fn outputs_are_well_formed() {
        for (_, call) in all() {
            check_outputs(call.name, call.execute_outputs);
            if let Treatment::Emulate(outputs) = call.treatment {
                check_outputs(call.name, outputs);
            }
        }
    }

    #[test]
    fn only_executed_calls_have_outputs_of_executed_calls() {
        for (_, call) in all() {
            if !call.execute_outputs.is_empty() {
                assert!(matches!(call.treatment, Treatment::Execute(_) | Treatment::ByRequest(_)), "{}", call.name);
            }
        }
    }

    #[test]
    fn refusals_are_errnos() {
        for (_, call) in all() {
            if let Treatment::Refuse(errno) = call.treatment {
                assert!((1..=133).contains(&errno), "{}", call.name);
            }
        }
    }
}
