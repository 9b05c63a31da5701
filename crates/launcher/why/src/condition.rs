//! Follows the operands of a branch, where data flow alone says nothing: before an `abort`, and before a thread has
//! chosen a bad constant by itself.

use super::callees::callee;
use super::decision::{Reach, deciding_test, flags_writer, is_counted, reads_canary, test_before};
use super::follow::{RawChain, RawLink, follow};
use super::naming::Namer;
use super::number::{Hint, Number, Symptom};
use super::past::Past;
use super::report::{Action, End};
use iced_x86::Mnemonic;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_checkpoints::operands::operation::{Kind, Operation};
use relive_trace::control::debugger::Moment;

/// At most this many tests in a row are followed. Unoptimised code passes a condition on as a series of constants.
const TESTS_MAX: usize = 6;
/// This many calls and loops may lie between a test and a failure. Fortran and C++ need several calls to print a line.
pub(crate) const LEAPS_MAX: usize = 32;

/// Follows the target of the fatal `call`, if that came from a variable.
pub(crate) fn of_target(past: &mut Past<'_>, call: &Step) -> Result<Option<RawChain>, EngineError> {
    if call.instruction.is_ip_rel_memory_operand() {
        return Ok(None);
    }
    let Some(target) = call.branch_target() else { return Ok(None) };
    let chain = follow(past, call, target, Hint::POINTER)?;
    Ok(Some(chain).filter(|it| it.links.iter().any(|link| !link.is_local && is_variable(past, link.slot))))
}

/// Follows the test that has led to `step`, in its function or in a caller.
pub(crate) fn of_path(past: &mut Past<'_>, namer: &Namer<'_>, step: &Step) -> Result<Vec<RawChain>, EngineError> {
    // Why a library has called the user's code back is no cause.
    let ascends = &|callee, caller| namer.is_users(caller) || !namer.is_users(callee);
    let goals = &mut vec![step.at.ip];
    let mut test = *step;
    for _ in 0..TESTS_MAX {
        let Some(earlier) = test_before(past, &test, goals, Reach { leaps: LEAPS_MAX, ascends })? else { break };
        test = earlier;
        let Some(mut chains) = of_test(past, namer, step, &test)? else { continue };
        // Both parts of `a && b` have decided.
        if let Some(line) = namer.line(test.at.ip)
            && !past.inspector.is_late()
            && let Some(other) = test_before(past, &test, goals, Reach::NEAR)?
            && namer.line(other.at.ip) == Some(line)
            && !is_counted(past, &other)?
        {
            let reads = |chain: &RawChain| chain.links.iter().find(|it| it.action == Action::Read).map(|it| it.slot);
            let further = of_test(past, namer, step, &other)?
                .into_iter()
                .flatten()
                .find(|it| reads(it).is_some() && chains.iter().all(|known| reads(known) != reads(it)));
            chains.extend(further);
        }
        return Ok(chains);
    }
    Ok(Vec::new())
}

/// Whether the value of `chain` is the number of an MPI rank.
fn is_rank(past: &mut Past<'_>, chain: &RawChain) -> Result<bool, EngineError> {
    /// A direct call, and one through the table of imports.
    const CALL_BYTES: [u64; 2] = [5, 6];
    let is_plain = past.inspector.is_of_rank()
        && !past.inspector.is_late()
        && chain.links.iter().all(|it| it.operation.is_none() && it.action != Action::Tested);
    let Some(last) = chain.links.last().filter(|it| is_plain && it.action == Action::Received) else {
        return Ok(false);
    };
    let (step, stack) = past.stack_at(last.at)?;
    let calls = stack.addresses.iter().skip(1).flat_map(|it| CALL_BYTES.map(|bytes| it.saturating_sub(bytes)));
    for address in calls.chain([step.at.ip]) {
        let call = past.inspector.instruction_at(address)?;
        if callee(past, &call)?.is_some_and(|name| name.to_lowercase().contains("mpi_comm_rank")) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The chains of a `test` that has led to `step`, unless it has only chosen the rank that reports a failure.
fn of_test(
    past: &mut Past<'_>,
    namer: &Namer<'_>,
    step: &Step,
    test: &Step,
) -> Result<Option<Vec<RawChain>>, EngineError> {
    let mut chains = operands(past, test)?;
    let is_literal = |it: &RawChain| {
        matches!(it.end, End::Constant | End::Unknown)
            && !it.links.iter().any(|link| is_variable(past, link.slot) || link.operation.is_some())
    };
    if chains.len() > 1 {
        // One side of a comparison is often a literal.
        chains.retain(|it| !is_literal(it));
    }
    if let [only] = &chains[..]
        && is_rank(past, only)?
    {
        return Ok(None);
    }
    if let Some(first) = chains.first_mut()
        && namer.is_users(test.at.ip)
        && [step.at]
            .iter()
            .chain(first.links.iter().find(|it| !it.is_local).map(|it| &it.at))
            .all(|at| namer.line(at.ip) != namer.line(test.at.ip))
    {
        first.links.insert(0, RawLink::of_test(test));
    }
    Ok(Some(chains))
}

/// The moment at which the thread has made the value of `chain`, if that has never left its registers and stack.
pub(crate) fn choice(chain: &RawChain) -> Option<Moment> {
    let is_private = chain.links.iter().all(|link| link.is_local || !link.slot.is_memory());
    let last = chain.links.last()?;
    (is_private && matches!(chain.end, End::Constant | End::Unknown | End::Computed)).then_some(last.at)
}

/// Follows the tests before the moment `at`. Returns their chain only if it leads to a store by another thread.
pub(crate) fn behind_choice(
    past: &mut Past<'_>,
    namer: &Namer<'_>,
    mut at: Moment,
) -> Result<Option<RawChain>, EngineError> {
    let mut links = Vec::new();
    for _ in 0..TESTS_MAX {
        let step = past.inspector.go_to(at)?;
        let test = match step.instruction.mnemonic() {
            Mnemonic::Cmp | Mnemonic::Test => Some(step),
            _ if step.instruction.rflags_read() != 0 => flags_writer(past, &step)?,
            _ => deciding_test(
                past,
                &step,
                Reach { ascends: &|callee, caller| namer.is_users(caller) || !namer.is_users(callee), ..Reach::NEAR },
            )?,
        };
        let Some(test) = test.filter(|it| !past.layout.is_in_library(it.at.ip)) else { break };
        let Some(mut chain) = operands(past, &test)?.into_iter().next() else { break };
        links.push(RawLink::of_test(&test));
        if chain.crosses_threads {
            links.append(&mut chain.links);
            return Ok(Some(RawChain { links, ..chain }));
        }
        let Some(earlier) = choice(&chain) else { break };
        at = earlier;
    }
    Ok(None)
}

pub(crate) fn is_variable(past: &Past<'_>, slot: Slot) -> bool {
    slot.is_memory() && !past.layout.is_constant(slot.start)
}

/// What `test` shows about its operand `input`.
pub(crate) fn hint(past: &mut Past<'_>, test: &Step, input: Slot) -> Result<Hint, EngineError> {
    let Operation { inputs, takes_floats: is_float, .. } = Operation::of_test(test);
    let limit = match inputs.into_iter().find(|&other| other != input) {
        Some(other) => past.number(test, other, is_float)?,
        None => test.instruction.try_immediate(1).ok().map(|bits| Number::new(bits, input.size, false)),
    };
    let Some(number) = past.number(test, input, is_float)? else { return Ok(Hint { is_float, ..Hint::NONE }) };
    let limit = limit.map_or(0.0, Number::value);
    // A status is compared with 0, 1 or -1, or with its own name, or has single bits tested.
    let is_named = test.instruction.try_immediate(1).is_ok()
        && (number.value().to_bits() == limit.to_bits() || test.instruction.mnemonic() == Mnemonic::Test);
    let is_status = !is_float && (limit.abs() <= 1.0 || is_named) && !past.layout.is_readable(number.bits);
    Ok(Hint { is_pointer: false, is_float, is_status, symptom: Symptom::of_test(number, limit) })
}

/// The chains of the operands of `test`. One that comes from another thread is first.
fn operands(past: &mut Past<'_>, test: &Step) -> Result<Vec<RawChain>, EngineError> {
    let mut chains = Vec::new();
    for input in Operation::of_test(test).inputs {
        if !(input.is_memory() && reads_canary(test)) {
            let hint = hint(past, test, input)?;
            chains.push(follow(past, test, input, hint)?);
        }
    }
    if reads_canary(test) {
        // A store to the canary is the cause, although it is on the thread's own stack.
        chains.iter_mut().flat_map(|it| it.links.iter_mut().take(2)).for_each(|link| link.is_local = false);
    }
    // Unoptimised code branches on the stored result of a comparison.
    if let [only] = &chains[..]
        && let Some(at) = choice(only)
        && only.links.last().and_then(|it| it.operation.as_ref()).is_some_and(|it| it.kind == Kind::Comparison)
        && let comparison = past.inspector.go_to(at)?
        && comparison.instruction.rflags_modified() != 0
    {
        return operands(past, &comparison);
    }
    chains.sort_by_key(|chain| !chain.crosses_threads);
    Ok(chains)
}
