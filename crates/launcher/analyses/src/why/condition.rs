//! Follows the operands of a branch, where data flow alone says nothing: before an `abort`, and before a thread has
//! chosen a bad constant by itself. It takes the last test before that point to be the one that decided.

use super::follow::{RawChain, RawLink, follow};
use super::past::Past;
use super::report::{Action, End};
use iced_x86::{FlowControl, Register};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::Slot;
use relive_trace::control::debugger::Moment;

/// A test is looked for in this many steps.
const STEPS_MAX: usize = 32;
/// At most this many tests in a row are followed. Unoptimised code passes a condition on as a series of constants.
const TESTS_MAX: usize = 6;
/// This many calls may lie between a test and its effect. They typically print a message.
const CALLS_MAX: usize = 2;

/// Follows what has decided that the thread makes the fatal `call`: its target, or the last test before it.
pub(super) fn of_call(past: &mut Past<'_>, call: &Step) -> Result<Vec<RawChain>, EngineError> {
    if let Some(target) = call.branch_target()
        && !call.instruction.is_ip_rel_memory_operand()
    {
        let chain = follow(past, call, target, true)?;
        if chain.links.iter().any(|link| !link.is_local && is_variable(past, link.slot)) {
            return Ok(vec![chain]);
        }
    }
    of_path(past, call)
}

/// Follows the last test before `step`.
pub(super) fn of_path(past: &mut Past<'_>, step: &Step) -> Result<Vec<RawChain>, EngineError> {
    let Some(test) = last_test(past, step, 0)? else { return Ok(Vec::new()) };
    let mut chains = operands(past, &test)?;
    if chains.len() > 1 {
        // One side of a comparison is often a literal.
        chains.retain(|it| it.end != End::Constant || it.links.iter().any(|link| is_variable(past, link.slot)));
    }
    Ok(chains)
}

/// The moment at which the thread has made the value of `chain`, if that has never left its registers and stack.
pub(super) fn choice(chain: &RawChain) -> Option<Moment> {
    let is_private = chain.links.iter().all(|link| link.is_local || !link.slot.is_memory());
    let last = chain.links.last()?;
    (is_private && matches!(chain.end, End::Constant | End::Computed)).then_some(last.at)
}

/// Follows the tests before the moment `at`. Returns their chain only if it leads to a store by another thread.
pub(super) fn behind_choice(past: &mut Past<'_>, mut at: Moment) -> Result<Option<RawChain>, EngineError> {
    let mut links = Vec::new();
    for _ in 0..TESTS_MAX {
        let step = past.inspector.go_to(at)?;
        let Some(test) = last_test(past, &step, CALLS_MAX)? else { break };
        let Some(mut chain) = operands(past, &test)?.into_iter().next() else { break };
        links.push(RawLink::new(Action::Tested, test.at, Slot { size: 0, ..Slot::of(Register::RIP) }));
        if chain.crosses_threads {
            links.append(&mut chain.links);
            return Ok(Some(RawChain { links, ..chain }));
        }
        let Some(earlier) = choice(&chain) else { break };
        at = earlier;
    }
    Ok(None)
}

fn is_variable(past: &Past<'_>, slot: Slot) -> bool {
    slot.is_memory() && !past.layout.is_constant(slot.start)
}

/// The chains of the operands of `test`. One that comes from another thread is first.
fn operands(past: &mut Past<'_>, test: &Step) -> Result<Vec<RawChain>, EngineError> {
    let mut chains = Vec::new();
    for input in test.inputs() {
        chains.push(follow(past, test, input, false)?);
    }
    chains.sort_by_key(|chain| !chain.crosses_threads);
    Ok(chains)
}

/// The instruction that has set the flags for `user`, or for the last conditional branch before it. The search passes
/// over at most `calls` calls.
fn last_test(past: &mut Past<'_>, user: &Step, mut calls: usize) -> Result<Option<Step>, EngineError> {
    let mut next = *user;
    let mut flags = user.instruction.rflags_read();
    for _ in 0..STEPS_MAX {
        let Some(mut step) = past.previous(&next)? else { break };
        if step.calls_outside(&next) || step.instruction.flow_control() == FlowControl::Return {
            let call = if calls == 0 { None } else { past.last_call(&next, next.at.ip)? };
            let Some(call) = call else { break };
            calls -= 1;
            step = call;
        } else if step.instruction.rflags_modified() & flags != 0 {
            return Ok(Some(step));
        } else if step.instruction.flow_control() == FlowControl::ConditionalBranch {
            flags |= step.instruction.rflags_read();
        }
        next = step;
    }
    Ok(None)
}
