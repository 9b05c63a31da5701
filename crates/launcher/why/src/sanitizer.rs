//! Starts from the access that `AddressSanitizer` has refused, and not from the exit that ends its report.

use super::callees::callee;
use super::number::Hint;
use super::past::{Past, Writer};
use super::report::Failure;
use super::start::{Start, Suspect};
use iced_x86::Register;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::operation::{Effect, Kind, effect};
use relive_checkpoints::operands::{Slot, Source};

/// An address gets from its sum to the report through at most this many copies.
const COPIES_MAX: usize = 4;

/// Returns `None` unless `call` reports an access. Its first argument is the address.
pub(crate) fn of_report(past: &mut Past<'_>, call: &Step) -> Result<Option<Start>, EngineError> {
    let name = callee(past, &call.instruction)?.unwrap_or_default();
    let writes = name.starts_with("__asan_report_store");
    if !writes && !name.starts_with("__asan_report_load") {
        return Ok(None);
    }
    let failure = Failure::BadAccess { address: call.get(Register::RDI), writes };
    let suspect = bad_offset(past, call)?.unwrap_or(Suspect::Pointer(Slot::of(Register::RDI)));
    Ok(Some(Start { failure, step: *call, suspect }))
}

/// The offset, if the address is the sum of that and a pointer which the sanitizer would have allowed.
fn bad_offset(past: &mut Past<'_>, call: &Step) -> Result<Option<Suspect>, EngineError> {
    let (mut user, mut slot) = (*call, Slot::of(Register::RDI));
    for _ in 0..COPIES_MAX {
        let (Writer::Instruction(step, part), _) = past.register_writer(&user, slot)? else { break };
        if let Some(Effect::Computes(operation)) = effect(&step, part) {
            let (Kind::Sum, &[one, other]) = (operation.kind, &operation.inputs[..]) else { break };
            for (pointer, offset) in [(one, other), (other, one)] {
                if let (Some(address), Some(bytes)) = (past.value(&step, pointer)?, past.value(&step, offset)?)
                    && is_allowed(past, address)?
                {
                    return Ok(Some(Suspect::Offset(Box::new(step), (offset, Hint::of_index(bytes)), pointer)));
                }
            }
            break;
        }
        match step.source(part) {
            Source::One(input) if !input.is_memory() => (user, slot) = (step, input),
            _ => break,
        }
    }
    Ok(None)
}

/// Asks the sanitizer's shadow memory, which has a byte for each eight. A negative one marks a red zone or a freed block.
fn is_allowed(past: &mut Past<'_>, address: u64) -> Result<bool, EngineError> {
    const SHADOW: u64 = 0x7fff_8000;
    Ok(past.layout.is_readable(address)
        && past.inspector.read((address >> 3) + SHADOW, 1)?.first().is_some_and(|&it| it < 8))
}
