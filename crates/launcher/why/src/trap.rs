//! Finds the operation at which a floating-point trap has happened. The processor names only the instruction, so each
//! lane is computed again.

use super::callees::call_of_libm;
use super::number::Number;
use super::past::Past;
use super::report::Trap;
use iced_x86::Register;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_checkpoints::operands::operation::{Effect, Kind, Operation, effect};

/// An operation that has trapped.
pub(crate) struct Trapped {
    pub(crate) trap: Trap,
    /// The instruction, or the call of libm in which it lies.
    pub(crate) step: Step,
    pub(crate) operation: Operation,
    /// What it would have given.
    pub(crate) result: Number,
}

impl Trap {
    /// Whether `mxcsr` lets this exception trap.
    fn is_enabled(self, mxcsr: u32) -> bool {
        let mask = match self {
            Self::Invalid => 7,
            Self::Denormal => 8,
            Self::Division => 9,
            Self::Overflow => 10,
            Self::Underflow => 11,
        };
        mxcsr >> mask & 1 == 0
    }
}

fn narrowed(value: f64, size: u64) -> Number {
    #[expect(clippy::cast_possible_truncation, reason = "the processor rounds in the same way")]
    let bits = if size == 4 { (value as f32).to_bits().into() } else { value.to_bits() };
    Number::new(bits, size, true)
}

fn is_signalling(number: Number) -> bool {
    number.value().is_nan() && number.bits >> if number.size == 4 { 22 } else { 51 } & 1 == 0
}

fn is_subnormal(number: Number) -> bool {
    let least = if number.size == 4 { f32::MIN_POSITIVE.into() } else { f64::MIN_POSITIVE };
    number.value() != 0.0 && number.value().abs() < least
}

fn evaluate(kind: Kind, values: &[f64]) -> f64 {
    match (kind, values) {
        (Kind::Sum, [left, right]) => left + right,
        (Kind::Difference, [left, right]) => left - right,
        (Kind::Product, [left, right]) => left * right,
        (Kind::Quotient, [left, right]) => left / right,
        (Kind::Fused { negates, subtracts }, &[left, right, addend]) => {
            (if negates { -left } else { left }).mul_add(right, if subtracts { -addend } else { addend })
        }
        (Kind::Function("sqrt"), [value]) => value.sqrt(),
        _ => values[0],
    }
}

/// The exception that an instruction raises for one lane, and its result of `size` bytes.
fn exception(kind: Kind, operands: &[Number], size: u64, gives_float: bool) -> Option<(Trap, Number)> {
    if let Some(&nan) = operands.iter().find(|it| it.value().is_nan()) {
        // Arithmetic passes a quiet NaN on.
        let needs_number = !gives_float || matches!(kind, Kind::Minimum | Kind::Maximum);
        return (needs_number || operands.iter().any(|&it| is_signalling(it))).then_some((Trap::Invalid, nan));
    }
    let values: Vec<f64> = operands.iter().map(|it| it.value()).collect();
    let result = narrowed(evaluate(kind, &values), size);
    let are_finite = values.iter().all(|it| it.is_finite());
    let is_scaled = matches!(kind, Kind::Product | Kind::Quotient | Kind::Conversion) && !values.contains(&0.0);
    let trap = match result.value() {
        _ if kind == Kind::Conversion && !gives_float => {
            let limit = if size == 4 { 31f64.exp2() } else { 63f64.exp2() };
            return (!(-limit..limit).contains(&values[0].trunc())).then_some((Trap::Invalid, operands[0]));
        }
        value if value.is_nan() => Trap::Invalid,
        value if value.is_infinite() && are_finite && kind == Kind::Quotient && values[1] == 0.0 => Trap::Division,
        value if value.is_infinite() && are_finite => Trap::Overflow,
        value if gives_float && are_finite && (is_subnormal(result) || value == 0.0 && is_scaled) => Trap::Underflow,
        _ if operands.iter().any(|&it| is_subnormal(it)) => Trap::Denormal,
        _ => return None,
    };
    Some((trap, result))
}

/// What the instruction of `step` computes from floating-point numbers in each lane, and the size of a result.
fn lanes(step: &Step) -> Vec<(Operation, u64)> {
    let stem = step.stem();
    if stem.contains("comis") {
        return vec![(Operation::of_test(step), 8)];
    }
    let Some(target) = step.operand(0).filter(|it| !it.is_memory()) else { return Vec::new() };
    let mut lanes = Vec::new();
    for offset in (0..target.size).step_by(4) {
        if let Some(Effect::Computes(operation)) = target.part(offset, 4).and_then(|part| effect(step, part))
            && operation.takes_floats
        {
            let size = match stem.split_once('2').filter(|_| operation.kind == Kind::Conversion) {
                Some((_, "ss" | "ps" | "dq")) => 4,
                Some(_) => target.size.min(8),
                None => operation.inputs[0].size,
            };
            lanes.push((operation, size));
        }
    }
    lanes.dedup();
    lanes
}

/// The first lane of the instruction of `step` that traps.
fn in_instruction(past: &mut Past<'_>, step: &Step) -> Result<Option<Trapped>, EngineError> {
    let lanes = lanes(step);
    if lanes.is_empty() {
        return Ok(None);
    }
    past.inspector.go_to(step.at)?;
    let Some(mxcsr) = past.inspector.mxcsr()? else { return Ok(None) };
    let mask = step.instruction.op_mask();
    let mask = if mask == Register::None { u64::MAX } else { past.value(step, Slot::of(mask))?.unwrap_or(0) };
    for (index, (operation, size)) in lanes.into_iter().enumerate() {
        let operands = operation.inputs.iter().map(|&input| past.number(step, input, true));
        if mask >> index & 1 != 0
            && let Some(operands) = operands.collect::<Result<Option<Vec<_>>, _>>()?
            && let Some((trap, result)) = exception(operation.kind, &operands, size, operation.gives_float)
            && trap.is_enabled(mxcsr)
        {
            return Ok(Some(Trapped { trap, step: *step, operation, result }));
        }
    }
    Ok(None)
}

/// The operation that traps at `step`, if one does. libm raises an exception with operands of its own, so its call counts.
pub(crate) fn find(past: &mut Past<'_>, step: &Step) -> Result<Option<Trapped>, EngineError> {
    let Some(trapped) = in_instruction(past, step)? else { return Ok(None) };
    if past.layout.is_in_libm(step.at.ip)
        && let Some((call, operation)) = call_of_libm(past, step)?
    {
        let result = narrowed(trapped.result.value(), operation.inputs[0].size);
        return Ok(Some(Trapped { step: call, operation, result, ..trapped }));
    }
    Ok(Some(trapped))
}

#[cfg(test)]
mod tests {
    use super::{Kind, Trap, exception, narrowed};

    #[test]
    fn a_lane_raises_what_the_processor_would() {
        let (nan, infinity) = (f64::NAN, f64::INFINITY);
        let cases = [
            (Kind::Quotient, &[2.0, 0.0][..], 8, true, Some(Trap::Division)),
            (Kind::Quotient, &[0.0, 0.0], 8, true, Some(Trap::Invalid)),
            (Kind::Quotient, &[infinity, 0.0], 8, true, None),
            (Kind::Quotient, &[1e300, 1e-300], 8, true, Some(Trap::Overflow)),
            (Kind::Product, &[1e-300, 1e-300], 8, true, Some(Trap::Underflow)),
            (Kind::Product, &[0.0, 3.0], 8, true, None),
            (Kind::Difference, &[infinity, infinity], 8, true, Some(Trap::Invalid)),
            (Kind::Sum, &[nan, 1.0], 8, true, None),
            (Kind::Sum, &[f64::from_bits(0x7FF4 << 48), 1.0], 8, true, Some(Trap::Invalid)),
            (Kind::Maximum, &[1.0, nan], 8, true, Some(Trap::Invalid)),
            (Kind::Comparison, &[nan, 1.0], 8, false, Some(Trap::Invalid)),
            (Kind::Function("sqrt"), &[-1.0], 8, true, Some(Trap::Invalid)),
            (Kind::Conversion, &[3e9], 4, false, Some(Trap::Invalid)),
            (Kind::Conversion, &[3e9], 8, false, None),
            (Kind::Conversion, &[1e300], 4, true, Some(Trap::Overflow)),
        ];
        for (kind, values, size, gives_float, expected) in cases {
            let operands: Vec<_> = values.iter().map(|&it| narrowed(it, 8)).collect();
            assert_eq!(exception(kind, &operands, size, gives_float).map(|it| it.0), expected, "{kind:?} {values:?}");
        }
    }
}
