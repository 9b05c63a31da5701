//! A value as an instruction takes it, and what seems to be wrong with it.

use relive_debuginfo::names::{Scalar, ScalarKind};

/// A number outweighs another if it is this many times as large.
pub(crate) const DOMINANCE: f64 = 10.0;
/// A floating-point number of this size counts as far too large, if no test has shown what is normal.
const HUGE: f64 = 1e6;

/// One to eight bytes. Instructions seldom say whether an integer has a sign, so it is taken to have one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Number {
    pub(crate) bits: u64,
    pub(crate) size: u64,
    pub(crate) is_float: bool,
}

impl Number {
    pub(crate) fn new(bits: u64, size: u64, is_float: bool) -> Self {
        Self { bits: bits & u64::MAX >> (64 - 8 * size), size, is_float: is_float && matches!(size, 4 | 8) }
    }

    pub(crate) fn signed(self) -> i64 {
        let unused = 64 - 8 * self.size;
        (self.bits << unused).cast_signed() >> unused
    }

    #[expect(clippy::cast_precision_loss, reason = "only magnitudes are compared")]
    pub(crate) fn value(self) -> f64 {
        match (self.is_float, self.size) {
            (true, 4) => f32::from_bits(self.bits as u32).into(),
            (true, _) => f64::from_bits(self.bits),
            (false, _) => self.signed() as f64,
        }
    }

    /// Whether it is an integer that no ordinary size or count is. -1 is mostly a mark.
    pub(crate) fn is_odd_integer(self) -> bool {
        !self.is_float && !(-1.0..HUGE).contains(&self.value())
    }

    /// Whether it is so far out of scale that any large part of it is wrong too.
    pub(crate) fn is_outlier(self, symptom: Symptom) -> bool {
        symptom == Symptom::Huge || self.is_float && (self.value().is_nan() || self.value().abs() >= HUGE)
    }
}

/// The type of a floating-point number with `size` bytes.
pub(crate) fn float_type(size: u64) -> Option<Scalar> {
    matches!(size, 4 | 8).then_some(Scalar { kind: ScalarKind::Float, size, offset: 0 })
}

/// What seems to be wrong with a value, by the use that the program has made of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Symptom {
    #[default]
    Unknown,
    Negative,
    Small,
    Large,
    /// It outweighs the limit of a test.
    Huge,
}

impl Symptom {
    /// The symptom of a `number` that has failed a comparison with `limit`.
    pub(crate) fn of_test(number: Number, limit: f64) -> Self {
        let value = number.value();
        if value < 0.0 && limit >= 0.0 {
            Self::Negative
        } else if limit == 0.0 {
            Self::Unknown
        } else if value.abs() >= DOMINANCE * limit.abs() {
            Self::Huge
        } else if value.abs() >= limit.abs() {
            Self::Large
        } else {
            Self::Small
        }
    }
}

/// What is known about a followed value, besides its place.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Hint {
    /// It is an address, and not yet an index or another number from which that was computed.
    pub(crate) is_pointer: bool,
    pub(crate) is_float: bool,
    /// It is a [status](super::order::way).
    pub(crate) is_status: bool,
    pub(crate) symptom: Symptom,
}

impl Hint {
    pub(crate) const NONE: Self =
        Self { is_pointer: false, is_float: false, is_status: false, symptom: Symptom::Unknown };
    pub(crate) const POINTER: Self = Self { is_pointer: true, ..Self::NONE };
    pub(crate) const STATUS: Self = Self { is_status: true, ..Self::NONE };

    /// The hint for an index or an offset that has given a bad address. It may have been computed in 32 bits.
    pub(crate) fn of_index(bits: u64) -> Self {
        let size = if bits > u32::MAX.into() { 8 } else { 4 };
        let is_negative = Number::new(bits, size, false).signed() < 0;
        Self { symptom: if is_negative { Symptom::Negative } else { Symptom::Unknown }, ..Self::NONE }
    }
}
