//! Chooses the operand that explains a result. These are rules of thumb, so the report names the rule, and where none
//! applies there is no choice.

use super::number::{DOMINANCE, Number, Symptom};
use super::report::Rule;
use relive_checkpoints::operands::operation::Kind;

/// Counts and indices differ widely in a correct program, so an integer must outweigh another by more.
const INTEGER_DOMINANCE: f64 = 100.0;
/// A factor stands out if it changes the product at least this many times.
const FACTOR_MIN: f64 = 100.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    pub(crate) index: usize,
    pub(crate) rule: Rule,
}

/// One execution of an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evidence<'a> {
    pub(crate) kind: Kind,
    pub(crate) operands: &'a [Number],
    pub(crate) result: Number,
    pub(crate) symptom: Symptom,
    /// The result is a [status](super::order::way).
    pub(crate) is_status: bool,
    /// What a running total was before the round whose contribution is wanted.
    pub(crate) baseline: Option<f64>,
}

fn first(values: &[f64], rule: Rule, test: impl Fn(f64) -> bool) -> Option<Choice> {
    values.iter().position(|&value| test(value)).map(|index| Choice { index, rule })
}

fn only(values: &[f64], rule: Rule, test: impl Fn(f64) -> bool) -> Option<Choice> {
    let passing = values.iter().filter(|&&value| test(value)).count();
    if passing == 1 { first(values, rule, &test) } else { None }
}

impl Evidence<'_> {
    pub(crate) fn choose(&self) -> Option<Choice> {
        let values: Vec<f64> = self.operands.iter().map(|it| it.value()).collect();
        let &[left, right, ..] = &values[..] else { return Some(Choice { index: 0, rule: Rule::Only }) };
        if let Some(choice) = self.of_status(&values) {
            return Some(choice);
        }
        if self.kind.is_bitwise() {
            return self.of_bits();
        }
        if (!self.result.value().is_finite() || self.kind == Kind::Comparison)
            && !matches!(self.kind, Kind::Minimum | Kind::Maximum)
            && let Some(choice) =
                first(&values, Rule::NotFinite, f64::is_nan).or(first(&values, Rule::NotFinite, f64::is_infinite))
        {
            return Some(choice);
        }
        match self.kind {
            Kind::Minimum | Kind::Maximum => {
                let index = self.operands.iter().position(|it| it.bits == self.result.bits)?;
                Some(Choice { index, rule: Rule::Selected })
            }
            Kind::Sum | Kind::Function("hypot") => self.of_terms([left, right], [1.0, 1.0]),
            // A check of a result against its reference fails as well if the result is far too small.
            Kind::Difference
                if self.result.is_float
                    && self.symptom == Symptom::Huge
                    && !self.result.is_outlier(Symptom::Unknown) =>
            {
                None
            }
            Kind::Difference => self.of_terms([left, right], [1.0, -1.0]),
            Kind::Quotient | Kind::Function("fmod" | "remainder") if right == 0.0 => {
                Some(Choice { index: 1, rule: Rule::Zero })
            }
            Kind::Product | Kind::Quotient => self.of_factors([left, right], self.symptom),
            Kind::Fused { negates, subtracts } => {
                let term = self
                    .of_terms([left * right, values[2]], [negates, subtracts].map(|it| if it { -1.0 } else { 1.0 }))?;
                if term.index == 1 {
                    return Some(Choice { index: 2, ..term });
                }
                self.of_factors([left, right], self.symptom_of_term(left * right))
            }
            Kind::Shift(_) if left == 0.0 => Some(Choice { index: 0, rule: Rule::Zero }),
            Kind::Shift("<<") => self.of_factors([left, right.exp2()], self.symptom),
            Kind::Remainder | Kind::Shift(_) if left < 0.0 => Some(Choice { index: 0, rule: Rule::Negative }),
            Kind::Function("pow") if self.result.value().is_nan() => Some(Choice { index: 0, rule: Rule::Negative }),
            Kind::Function("pow") => self.of_factors([left, right], Symptom::Large),
            Kind::Function("copysign") => {
                Some(Choice { index: usize::from(self.symptom == Symptom::Negative), rule: Rule::Selected })
            }
            _ => None,
        }
    }

    /// The operand that has contributed most, if something is known to be wrong with a floating-point result. A wrong
    /// formula gives values of which none stands out, so this only keeps the chain on its way.
    pub(crate) fn guess(&self) -> Option<Choice> {
        let values: Vec<f64> = self.operands.iter().map(|it| it.value()).collect();
        let is_negative = self.symptom == Symptom::Negative;
        let largest = |parts: &[f64]| {
            let weight = |part: f64| if is_negative { -part } else { part.abs() };
            usize::from(weight(parts[1]) > weight(parts[0]))
        };
        let of_factors = |[left, right]: [f64; 2], divides: bool| match (left < 0.0, right < 0.0) {
            (one, other) if one != other && self.symptom != Symptom::Small => usize::from(other),
            _ => {
                let right = if divides { right.recip() } else { right };
                usize::from((right.abs() > left.abs()) != (self.symptom == Symptom::Small))
            }
        };
        let index = match (self.kind, &values[..]) {
            _ if !self.result.is_float || self.symptom == Symptom::Unknown => return None,
            (Kind::Sum, _) => largest(&values),
            (Kind::Difference, &[left, right]) => largest(&[left, -right]),
            (Kind::Product | Kind::Quotient, &[left, right]) => of_factors([left, right], self.kind == Kind::Quotient),
            (Kind::Fused { negates, subtracts }, &[left, right, addend]) => {
                let [product, addend] =
                    [(left * right, negates), (addend, subtracts)].map(|it| if it.1 { -it.0 } else { it.0 });
                if largest(&[product, addend]) == 1 { 2 } else { of_factors([left, right], false) }
            }
            _ => return None,
        };
        Some(Choice { index, rule: Rule::Guess })
    }

    /// Programs gather errors in sums, unions and maxima. Each part that is not zero is then an error by itself.
    pub(crate) fn of_status(&self, values: &[f64]) -> Option<Choice> {
        let gathers = match (self.kind, values) {
            // A mask is the result of a test, and what it lets through only marks that result.
            (Kind::And, _) if self.is_status => {
                return only(values, Rule::Selected, |it| it.to_bits() == (-1f64).to_bits());
            }
            (Kind::AndNot, [0.0, _]) if self.is_status => return Some(Choice { index: 0, rule: Rule::Selected }),
            (Kind::Or, _) => true,
            (Kind::Sum, [left, right]) => left * right >= 0.0,
            // Vector code counts by subtracting masks.
            (Kind::Difference, [left, right]) => *left >= 0.0 && (-1.0..=0.0).contains(right),
            _ => false,
        };
        if self.is_status && gathers { first(values, Rule::NotZero, |it| it != 0.0) } else { None }
    }

    /// Whether the operand of `choice` is a status too.
    pub(crate) fn passes_status(&self, choice: Choice) -> bool {
        self.is_status && (self.kind.is_bitwise() || matches!(choice.rule, Rule::NotZero | Rule::Selected))
    }

    /// The index of the term that is the running total.
    fn total(&self, terms: [f64; 2]) -> Option<usize> {
        self.baseline.map(|baseline| usize::from((terms[1] - baseline).abs() < (terms[0] - baseline).abs()))
    }

    fn of_terms(&self, mut terms: [f64; 2], signs: [f64; 2]) -> Option<Choice> {
        if let Some((total, baseline)) = self.total(terms).zip(self.baseline) {
            terms[total] -= baseline;
            let index = usize::from(terms[1].abs() > terms[0].abs());
            return Some(Choice { index, rule: if index == total { Rule::Updated } else { Rule::Added } });
        }
        let index = usize::from(terms[1].abs() > terms[0].abs());
        let (large, small) = (terms[index], terms[1 - index]);
        let dominance = if self.result.is_float { DOMINANCE } else { INTEGER_DOMINANCE };
        // Of two terms that cancel, the larger need not be the wrong one. But a compiler divides an integer by such a sum.
        let cancels =
            terms[0] * signs[0] * terms[1] * signs[1] < 0.0 && (self.result.is_float || self.kind != Kind::Sum);
        // Formulas have negative terms by design. If both are negative, neither explains the sign.
        let share_sign = self.result.is_float && small * signs[1 - index] < 0.0;
        let rule = if large.abs() > dominance * small.abs() {
            Rule::Dominant
        } else if self.symptom == Symptom::Negative && large < 0.0 && signs[index] > 0.0 && !share_sign {
            Rule::Negative
        } else if self.result.is_outlier(if cancels { Symptom::Unknown } else { self.symptom }) {
            Rule::Larger
        } else {
            return None;
        };
        Some(Choice { index, rule })
    }

    fn of_factors(&self, factors: [f64; 2], symptom: Symptom) -> Option<Choice> {
        if self.kind != Kind::Quotient && factors[0].to_bits() == factors[1].to_bits() && factors[0].abs() > 1.0 {
            return Some(Choice { index: 0, rule: Rule::Extreme });
        }
        if factors.contains(&0.0) {
            return only(&factors, Rule::Zero, |it| it == 0.0);
        }
        let mut weights = factors.map(|it| it.abs().ln());
        if self.kind == Kind::Quotient {
            weights[1] = -weights[1];
        }
        let is_small = match symptom {
            // Factors that offset each other, as in `rand() / RAND_MAX`, give a result that needs neither as its cause.
            Symptom::Unknown if self.result.is_float && (weights[0] + weights[1]).abs() < DOMINANCE.ln() => {
                return None;
            }
            Symptom::Small => true,
            Symptom::Large | Symptom::Huge | Symptom::Negative => false,
            Symptom::Unknown => weights[0] + weights[1] < 0.0,
        };
        let weights = weights.map(|it| if is_small { -it } else { it });
        let index = usize::from(weights[1] > weights[0]);
        let is_outlier = self.result.is_outlier(Symptom::Unknown) && !is_small;
        let stands_out =
            weights[index] >= FACTOR_MIN.ln() && (weights[index] - weights[1 - index] >= DOMINANCE.ln() || is_outlier);
        let extreme = stands_out.then_some(Choice { index, rule: Rule::Extreme });
        // The sign of a number that has exploded is an accident.
        let has_outlier = self.operands[index].is_outlier(Symptom::Unknown) && extreme.is_some();
        if symptom == Symptom::Negative && !is_outlier && !has_outlier {
            return only(&factors, Rule::Negative, |it| it < 0.0).or(extreme);
        }
        extreme
    }

    /// Compilers select, negate and take absolute values with masks.
    fn of_bits(&self) -> Option<Choice> {
        let ones = Number::new(u64::MAX, self.operands[0].size, false).bits;
        let mut bits = [self.operands[0].bits, self.operands[1].bits];
        if self.kind == Kind::AndNot {
            bits[0] ^= ones;
        }
        let is_and = matches!(self.kind, Kind::And | Kind::AndNot);
        let sign = if self.operands[0].is_float { ones ^ ones >> 1 } else { 0 };
        let neutral = if is_and { [ones, ones ^ sign] } else { [0, sign] };
        match bits.map(|it| neutral.contains(&it)) {
            [left, right] if left != right => Some(Choice { index: usize::from(left), rule: Rule::Selected }),
            _ if is_and && (bits[0] == 0) != (bits[1] == 0) => {
                Some(Choice { index: usize::from(bits[1] == 0), rule: Rule::Zero })
            }
            _ => None,
        }
    }

    fn symptom_of_term(&self, term: f64) -> Symptom {
        match self.symptom {
            Symptom::Negative if term < 0.0 => Symptom::Negative,
            Symptom::Huge | Symptom::Small => self.symptom,
            _ => Symptom::Large,
        }
    }

    /// What is wrong with the operand of `choice`.
    pub(crate) fn symptom_of(&self, choice: Choice) -> Symptom {
        let operand = self.operands[choice.index];
        let value = operand.value();
        match (self.kind, choice.rule) {
            (Kind::Function(_), _) if value < 0.0 && self.result.value().is_nan() => Symptom::Negative,
            (Kind::Function(_), _) if value.abs() > 1.0 && self.result.value().is_infinite() => Symptom::Huge,
            (Kind::Function("sqrt"), _) => self.symptom,
            (_, Rule::Negative) => Symptom::Negative,
            (_, Rule::Guess) if value < 0.0 && self.symptom == Symptom::Negative => Symptom::Negative,
            (Kind::Quotient, Rule::Guess) if choice.index == 1 && self.symptom != Symptom::Small => Symptom::Small,
            (_, Rule::Guess) if self.symptom == Symptom::Small && self.kind != Kind::Quotient => Symptom::Small,
            (_, Rule::Guess) => Symptom::Large,
            (_, Rule::Extreme) if value.abs() < 1.0 => Symptom::Small,
            (_, Rule::Extreme) if self.symptom != Symptom::Huge => Symptom::Large,
            (_, Rule::Dominant | Rule::Larger | Rule::Added) => self.symptom_of_term(value),
            (Kind::Quotient, _) if choice.index == 1 => Symptom::Unknown,
            // What is far from a constant need not be large.
            (Kind::Sum | Kind::Difference, Rule::Variable)
            | (Kind::Function(_), _)
            | (_, Rule::Zero | Rule::NotFinite | Rule::NotZero) => Symptom::Unknown,
            _ if self.symptom == Symptom::Negative && value >= 0.0 => Symptom::Unknown,
            _ => self.symptom,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Evidence, Kind, Number, Symptom};

    #[test]
    fn an_operand_is_chosen_only_if_it_stands_out() {
        let fused = Kind::Fused { negates: false, subtracts: false };
        let cases = [
            (Kind::Sum, &[f64::INFINITY, f64::NAN][..], f64::NAN, Symptom::Unknown, Some(1)),
            (Kind::Sum, &[2.0, -9e30], -9e30, Symptom::Unknown, Some(1)),
            (Kind::Sum, &[2.0, 3.0], 5.0, Symptom::Large, None),
            (Kind::Sum, &[2.0, 3.0], 5.0, Symptom::Huge, Some(1)),
            (Kind::Difference, &[1.0, 408.0], -407.0, Symptom::Huge, None),
            (Kind::Difference, &[1.0, 1.5], -0.5, Symptom::Negative, None),
            (Kind::Quotient, &[0.0, 0.0], f64::NAN, Symptom::Unknown, Some(1)),
            (Kind::Quotient, &[3.0, 1e-20], 3e20, Symptom::Large, Some(1)),
            (Kind::Quotient, &[1.6e9, 2e9], 0.8, Symptom::Unknown, None),
            (Kind::Product, &[1e-5, -3.0], -3e-5, Symptom::Negative, Some(1)),
            (Kind::Product, &[-1e-5, 1e9], -1e4, Symptom::Negative, Some(1)),
            (Kind::Sum, &[0.3, -1.2], -0.9, Symptom::Negative, Some(1)),
            (Kind::Sum, &[-0.3, -0.8], -1.1, Symptom::Negative, None),
            (Kind::Product, &[1e-5, 3.0], 3e-5, Symptom::Large, None),
            (Kind::Minimum, &[f64::NAN, 4.0], 4.0, Symptom::Small, Some(1)),
            (fused, &[1e9, 0.0, 7.0], 7.0, Symptom::Large, Some(2)),
            (fused, &[0.5, 1e9, 7.0], 5e8, Symptom::Large, Some(1)),
        ];
        let number = |value: &f64| Number::new(value.to_bits(), 8, true);
        for (kind, values, result, symptom, expected) in cases {
            let operands: &Vec<Number> = &values.iter().map(number).collect();
            let evidence =
                Evidence { kind, operands, result: number(&result), symptom, is_status: false, baseline: None };
            assert_eq!(evidence.choose().map(|it| it.index), expected, "{kind:?} {values:?}");
        }
    }

    #[test]
    fn a_guess_needs_a_symptom_and_takes_what_adds_most_to_it() {
        let cases = [
            (Kind::Sum, [-2.0, -0.8], Symptom::Negative, Some(0)),
            (Kind::Sum, [60.0, 70.0], Symptom::Large, Some(1)),
            (Kind::Sum, [60.0, 70.0], Symptom::Unknown, None),
            (Kind::Difference, [1.0, 1.5], Symptom::Negative, Some(1)),
            (Kind::Product, [124.0, -9.0], Symptom::Large, Some(1)),
            (Kind::Product, [0.2, 0.5], Symptom::Small, Some(0)),
            (Kind::Quotient, [2.0, 0.1], Symptom::Large, Some(1)),
        ];
        let number = |value: f64| Number::new(value.to_bits(), 8, true);
        for (kind, values, symptom, expected) in cases {
            let operands = &values.map(number);
            let evidence = Evidence { kind, operands, result: number(1.0), symptom, is_status: false, baseline: None };
            assert_eq!(evidence.guess().map(|it| it.index), expected, "{kind:?} {values:?}");
        }
    }

    #[test]
    fn a_status_leads_to_its_first_part_that_is_not_zero() {
        let cases = [
            (Kind::Sum, [0, 2], 2, Some(1)),
            (Kind::Sum, [1, 500], 501, Some(0)),
            (Kind::Sum, [3, -2], 1, None),
            (Kind::Or, [0, 4], 4, Some(1)),
            (Kind::And, [1, -1], 1, Some(1)),
            (Kind::Difference, [0, -1], 1, Some(1)),
            (Kind::Difference, [7, 5], 2, None),
        ];
        let number = |value: i32| Number::new(value.cast_unsigned().into(), 4, false);
        for (kind, values, result, expected) in cases {
            let (operands, result) = (&values.map(number), number(result));
            let evidence =
                Evidence { kind, operands, result, symptom: Symptom::Unknown, is_status: true, baseline: None };
            assert_eq!(evidence.choose().map(|it| it.index), expected, "{kind:?} {values:?}");
        }
    }
}
