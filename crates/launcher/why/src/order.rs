//! The order in which a chain chooses between data and control, and between the parts of an address. It reads nothing
//! from the process. `choice` has the order among the operands of arithmetic, and `docs/internals/why.md` the reasons.

use super::report::{End, Rule};

/// What an instruction has done to the followed value. If it has made the value from other values, the chain goes to those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Write {
    /// It has added a constant or a carry. `is_first` says that the value was zero before.
    Count { is_first: bool },
    /// It has set a constant other than zero.
    Mark,
    /// It has set zero. `is_answer` says that this is a function's result, or has replaced another value of a variable.
    Zero { is_answer: bool },
}

/// Where a chain goes from an instruction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// To an input.
    Data,
    /// To the test that has led there. Without such a test it goes to the input, or else ends.
    Test,
    End,
}

/// A status is an integer that only says how an earlier test has come out: a flag, an error code or an error counter.
pub(crate) fn way(is_status: bool, write: Write) -> Way {
    match write {
        Write::Count { is_first: true } | Write::Mark | Write::Zero { is_answer: true } if is_status => Way::Test,
        Write::Count { .. } => Way::Data,
        Write::Mark | Write::Zero { .. } => Way::End,
    }
}

/// Whether a choice by `rule` says nothing about its operand. `None` if the operand is as suspect as the result was.
pub(crate) fn is_guess(rule: Rule, is_float: bool) -> Option<bool> {
    match rule {
        Rule::Only | Rule::Variable if is_float => None,
        Rule::Selected | Rule::Latest => None,
        Rule::Larger | Rule::Updated | Rule::Guess => Some(true),
        Rule::NotFinite | Rule::NotZero | Rule::Zero | Rule::Negative | Rule::Origin => Some(false),
        // Sizes and counts differ widely in a correct program.
        Rule::Only | Rule::Variable | Rule::Dominant | Rule::Extreme | Rule::Added => Some(!is_float),
    }
}

/// What is known about the constant or initial value at the end of a chain.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Source {
    /// It is 0, 1 or -1, and a loop has counted on from it.
    pub(crate) starts_count: bool,
    /// It has never been in a variable outside the stack, and is a status without a test, or a literal of a formula.
    pub(crate) is_bare: bool,
    /// The last choice of an operand [was a guess](is_guess), or one was made although none stood out.
    pub(crate) is_guess: bool,
    /// It is a NaN, far out of scale, or a negative integer.
    pub(crate) is_outlier: bool,
}

impl Source {
    /// Whether it is the bad value, and not only something from which that was made.
    pub(crate) fn explains(self) -> bool {
        self.is_outlier || !(self.starts_count || self.is_bare || self.is_guess)
    }
}

/// How much a chain has found, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Worth {
    Nothing,
    /// It has stopped where the user can go on.
    Lead,
    /// It has reached the event that made the value.
    Origin,
    /// Another thread has stored the value, and the reader has not synchronised since.
    Interference,
}

/// What a chain has met, besides its end.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Met {
    /// A store outside the thread's stack, or a call that has given the value.
    pub(crate) event: bool,
    /// Its last link has operands.
    pub(crate) operands: bool,
    pub(crate) interference: bool,
}

pub(crate) fn worth(end: End, met: Met) -> Worth {
    match end {
        _ if met.interference => Worth::Interference,
        End::Unknown => Worth::Nothing,
        End::Computed if !met.operands => Worth::Nothing,
        End::Outside if !met.event => Worth::Nothing,
        End::Constant | End::Outside if met.event => Worth::Origin,
        End::Freed | End::Unwritten | End::Closed | End::Overrun => Worth::Origin,
        _ => Worth::Lead,
    }
}

/// A place at which a chain has had two ways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fork {
    /// Both factors of a product were far too large.
    Factors,
    /// An address was the sum of a pointer and an index.
    Address,
}

impl Fork {
    /// Whether the way that was passed over replaces the one that was taken.
    pub(crate) fn prefers_other(self, taken: Worth, other: Worth) -> bool {
        // The valid part of an address has an origin too, which explains nothing.
        let least = if self == Self::Address { Worth::Interference } else { Worth::Origin };
        taken < least && other >= least
    }
}

/// Of two numbers whose sum is an address, the index of the one that explains it. `is_mapped` tests an address.
pub(crate) fn part_of_address(parts: [u64; 2], is_mapped: impl Fn(u64) -> bool) -> usize {
    match parts.iter().position(|&part| is_mapped(part)) {
        Some(pointer) if is_mapped(parts[0].wrapping_add(parts[1])) => pointer,
        Some(pointer) => 1 - pointer,
        // The pointer is either wild or null.
        None if parts[0].max(parts[1]) > u32::MAX.into() => usize::from(parts[1] > parts[0]),
        None => usize::from(parts[1] < parts[0]),
    }
}

#[cfg(test)]
mod tests {
    use super::{End, Fork, Met, Source, Way, Worth, Write, part_of_address, way, worth};

    #[test]
    fn only_a_status_leads_from_data_to_a_test() {
        let cases = [
            ("the first errors++", Write::Count { is_first: true }, Way::Test, Way::Data),
            ("a later errors++", Write::Count { is_first: false }, Way::Data, Way::Data),
            ("err = -22", Write::Mark, Way::Test, Way::End),
            ("return false", Write::Zero { is_answer: true }, Way::Test, Way::End),
            ("int found = 0", Write::Zero { is_answer: false }, Way::End, Way::End),
        ];
        for (code, write, of_status, of_number) in cases {
            assert_eq!([way(true, write), way(false, write)], [of_status, of_number], "{code}");
        }
    }

    #[test]
    fn a_constant_explains_only_if_it_is_the_bad_value() {
        let plain = Source::default();
        let cases = [
            ("volume[i] = 0", plain, true),
            ("for (i = 0; ; i++)", Source { starts_count: true, ..plain }, false),
            ("return -1", Source { is_bare: true, ..plain }, false),
            ("u[i] = 1.0, which has exploded", Source { is_guess: true, ..plain }, false),
            ("u[i] = 9e30", Source { is_guess: true, is_outlier: true, ..plain }, true),
        ];
        for (code, source, explains) in cases {
            assert_eq!(source.explains(), explains, "{code}");
        }
    }

    #[test]
    fn a_way_that_was_passed_over_wins_only_if_it_finds_more() {
        let stored = worth(End::Constant, Met { event: true, ..Met::default() });
        let literal = worth(End::Constant, Met::default());
        let counter = worth(End::Unknown, Met::default());
        let changed = worth(End::Outside, Met { interference: true, ..Met::default() });
        assert_eq!(
            [counter, literal, stored, changed],
            [Worth::Nothing, Worth::Lead, Worth::Origin, Worth::Interference]
        );
        let cases = [
            (Fork::Factors, literal, stored, true),
            (Fork::Factors, counter, literal, false),
            (Fork::Factors, stored, changed, false),
            (Fork::Address, counter, stored, false),
            (Fork::Address, stored, changed, true),
            (Fork::Address, changed, changed, false),
        ];
        for (fork, taken, other, wins) in cases {
            assert_eq!(fork.prefers_other(taken, other), wins, "{fork:?} {taken:?} {other:?}");
        }
    }

    #[test]
    fn the_part_of_an_address_that_is_out_of_place_is_followed() {
        let is_mapped = |address| (0x5000..0x6000).contains(&address);
        let cases = [([0x5000, 8], 0), ([0x5000, 0x9000], 1), ([0x9000, 0x5000], 0), ([0, 8], 0), ([8, 1 << 60], 1)];
        for (parts, expected) in cases {
            assert_eq!(part_of_address(parts, is_mapped), expected, "{parts:x?}");
        }
    }
}
