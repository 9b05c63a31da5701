//! Finds the test that has decided that a thread gets to an instruction.
//!
//! It goes back over the thread's branches, and reads the code on the side that each has not taken. If that side leads to
//! the same instruction, or only to the report of a failed check, the branch has decided nothing. This passes over
//! canaries, bounds checks, write barriers, and the program's own `if (verbose)`.

use super::callees::{callee, never_returns, reports_check};
use super::past::Past;
use iced_x86::{FlowControl, Instruction, Mnemonic, Register};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::{Slot, Source};
use relive_trace::control::debugger::BREAKPOINTS_MAX;
use std::collections::HashSet;

/// How many steps are searched for a branch, and how many before it for its comparison.
const STEPS_MAX: usize = 1000;
const FLAG_STEPS_MAX: usize = 64;
/// A side with more instructions than this is taken to lead elsewhere.
const INSTRUCTIONS_MAX: usize = 4000;

/// How far a test may lie from its effect.
#[derive(Clone, Copy)]
pub(crate) struct Reach<'a> {
    /// The number of calls and loops between them. Those typically print a message.
    pub(crate) leaps: usize,
    /// Whether the search goes on from the function at the first address to its call at the second.
    pub(crate) ascends: &'a dyn Fn(u64, u64) -> bool,
}

impl Reach<'_> {
    /// Shortly before it, in the same function.
    pub(crate) const NEAR: Reach<'static> = Reach { leaps: 3, ascends: &|_, _| false };
}

/// The instruction that has set the flags which `user` reads.
pub(crate) fn flags_writer(past: &mut Past<'_>, user: &Step) -> Result<Option<Step>, EngineError> {
    let mut next = *user;
    for _ in 0..FLAG_STEPS_MAX {
        let Some(step) = past.previous(&next)?.filter(|it| !has_returned(it, &next)) else { break };
        if step.instruction.rflags_modified() & user.instruction.rflags_read() != 0 {
            return Ok(Some(step));
        }
        next = step;
    }
    Ok(None)
}

/// Whether another function has run up to `next`, the step after `step`.
fn has_returned(step: &Step, next: &Step) -> bool {
    step.calls_outside(next) || step.returns_outside(next) || step.instruction.flow_control() == FlowControl::Return
}

/// The comparison of the last branch that could have kept the thread from `effect`.
pub(crate) fn deciding_test(past: &mut Past<'_>, effect: &Step, reach: Reach<'_>) -> Result<Option<Step>, EngineError> {
    test_before(past, effect, &mut vec![effect.at.ip], reach)
}

/// The test because of which `user` has got the status that `write` has put into `slot`. The end of a loop is none.
pub(crate) fn choosing_test(
    past: &mut Past<'_>,
    write: &Step,
    slot: Slot,
    user: &Step,
) -> Result<Option<Step>, EngineError> {
    let test = if write.instruction.rflags_read() != 0 {
        flags_writer(past, write)?
    } else if user.is_conditional_move() && !slot.is_memory() {
        flags_writer(past, user)?
    } else if let Some(test) = keeping_test(past, write, slot, user)? {
        Some(test)
    } else {
        deciding_test(past, write, Reach::NEAR)?
    };
    Ok(match test {
        Some(test) if !is_counted(past, &test)? => Some(test),
        _ => None,
    })
}

/// The last test between `write` and `user` without which another value would have got there. Programs and compilers
/// often set an error code first, and then test whether it stays.
fn keeping_test(past: &mut Past<'_>, write: &Step, slot: Slot, user: &Step) -> Result<Option<Step>, EngineError> {
    let Some(code) = past.layout.function(write.at.ip).filter(|_| write.thread == user.thread) else { return Ok(None) };
    let mut step = *user;
    for _ in 0..STEPS_MAX {
        let Some(previous) = past.previous(&step)?.filter(|it| it.at > write.at) else { break };
        step = previous;
        let keeps = if step.is_conditional_move() {
            step.operand(0).is_some_and(|it| it.overlap(slot).is_some())
        } else {
            step.instruction.is_jcc_short_or_near()
                && code.contains(&step.at.ip)
                && other_side_differs(past, &step, write, slot, user)?
        };
        if keeps
            && let Some(test) = flags_writer(past, &step)?
            && !is_compilers(past, &test, &step)
            && !is_counted(past, &test)?
        {
            return Ok(Some(test));
        }
    }
    Ok(None)
}

/// Whether the other side of `branch` can overwrite `slot`, or go round a loop without `write` and `user`.
fn other_side_differs(
    past: &mut Past<'_>,
    branch: &Step,
    write: &Step,
    slot: Slot,
    user: &Step,
) -> Result<bool, EngineError> {
    let jump = &branch.instruction;
    let mut open = vec![if branch.condition_holds() { jump.next_ip() } else { jump.near_branch_target() }];
    let mut seen = HashSet::from([write.at.ip, user.at.ip]);
    while let Some(address) = open.pop() {
        if !seen.insert(address) || seen.len() > INSTRUCTIONS_MAX {
            continue;
        }
        let instruction = past.inspector.instruction_at(address)?;
        // The compiler has moved the constant out of a loop that stores it.
        let is_hoisted = address == branch.at.ip && user.accesses().iter().any(|it| it.writes);
        if is_hoisted || (Step { instruction, ..*write }).written(slot).is_some() {
            return Ok(true);
        }
        match instruction.flow_control() {
            FlowControl::Next => open.push(instruction.next_ip()),
            FlowControl::UnconditionalBranch => open.push(instruction.near_branch_target()),
            FlowControl::ConditionalBranch => open.extend([instruction.near_branch_target(), instruction.next_ip()]),
            FlowControl::Call | FlowControl::IndirectCall => match callee(past, &instruction)? {
                Some(name) if reports_check(&name) || never_returns(&name) => {}
                _ if slot.register == Register::RAX => return Ok(true),
                _ => open.push(instruction.next_ip()),
            },
            _ => {}
        }
    }
    Ok(false)
}

/// The same as [`deciding_test`] from `start` on. `goals` has the address of the effect, and gets those of the branches on the way.
pub(crate) fn test_before(
    past: &mut Past<'_>,
    start: &Step,
    goals: &mut Vec<u64>,
    mut reach: Reach<'_>,
) -> Result<Option<Step>, EngineError> {
    let mut next = *start;
    for _ in 0..STEPS_MAX {
        let Some(mut step) = past.previous(&next)? else { break };
        // Go resumes a goroutine with a jump.
        let is_return =
            has_returned(&step, &next) || past.layout.go_function(step.at.ip).is_some_and(|it| it.ends_with("gogo"));
        if is_return || goals[1..].contains(&step.at.ip) {
            if reach.leaps == 0 {
                break;
            }
            reach.leaps -= 1;
            let earlier = if is_return { past.call_before(&next)? } else { before_loop(past, &step, goals)? };
            let Some(earlier) = earlier else { break };
            step = earlier;
        } else if step.instruction.mnemonic() == Mnemonic::Call {
            if !(reach.ascends)(next.at.ip, step.at.ip) {
                break;
            }
            *goals = vec![step.at.ip];
        }
        if step.instruction.is_jcc_short_or_near() {
            let Some(test) = flags_writer(past, &step)? else { break };
            let has_decided = !is_compilers(past, &test, &step) && decides(past, &test, &step, goals)?;
            goals.push(step.at.ip);
            if has_decided {
                return Ok(Some(test));
            }
        }
        next = step;
    }
    Ok(None)
}

/// The last branch before `step` that is not one of `known`, or the start of the function.
fn before_loop(past: &mut Past<'_>, step: &Step, known: &[u64]) -> Result<Option<Step>, EngineError> {
    let Some(code) = past.layout.function(step.at.ip) else { return Ok(None) };
    let branches =
        past.instructions(code.clone())?.into_iter().filter(Instruction::is_jcc_short_or_near).map(|it| it.ip());
    let stops: Vec<u64> = branches.filter(|it| !known.contains(it)).chain([code.start]).collect();
    if stops.len() > BREAKPOINTS_MAX { Ok(None) } else { past.last_execution(step, stops) }
}

/// Whether the instruction reads the reference value of the stack protector.
pub(crate) fn reads_canary(step: &Step) -> bool {
    const CANARY_OFFSET: u64 = 0x28;
    step.instruction.segment_prefix() == Register::FS && step.instruction.memory_displacement64() == CANARY_OFFSET
}

/// Whether `test` has found a canary intact, or checks the size of a goroutine's stack.
fn is_compilers(past: &Past<'_>, test: &Step, branch: &Step) -> bool {
    const ZERO_FLAG: u64 = 1 << 6;
    let reads_goroutine =
        test.instruction.memory_base() == Register::R14 && past.layout.go_function(test.at.ip).is_some();
    reads_goroutine || reads_canary(test) && branch.flags & ZERO_FLAG != 0
}

/// Whether the other side of `branch` can avoid all `goals`.
fn decides(past: &mut Past<'_>, test: &Step, branch: &Step, goals: &[u64]) -> Result<bool, EngineError> {
    let jump = &branch.instruction;
    let mut open = vec![if branch.condition_holds() { jump.next_ip() } else { jump.near_branch_target() }];
    let mut seen = HashSet::new();
    let mut has_branches = false;
    while let Some(address) = open.pop() {
        if !seen.insert(address) || goals.contains(&address) || address == branch.at.ip {
            continue;
        }
        let instruction = past.inspector.instruction_at(address)?;
        match instruction.flow_control() {
            _ if seen.len() > INSTRUCTIONS_MAX => return Ok(true),
            FlowControl::Return | FlowControl::IndirectBranch => return Ok(true),
            FlowControl::Exception | FlowControl::Interrupt => {}
            FlowControl::UnconditionalBranch => open.push(instruction.near_branch_target()),
            FlowControl::ConditionalBranch => {
                has_branches = true;
                open.extend([instruction.near_branch_target(), instruction.next_ip()]);
            }
            _ => match callee(past, &instruction)? {
                Some(name) if reports_check(&name) => {}
                Some(name) if never_returns(&name) => return Ok(true),
                _ => open.push(instruction.next_ip()),
            },
        }
    }
    let joins = goals.iter().any(|goal| seen.contains(goal));
    if seen.contains(&branch.at.ip) {
        // A loop would have ended anyway if it counts, or has another exit, as Go's search for an interface has.
        let is_last = goals.len() == 1 && !past.layout.is_go();
        return Ok((!joins || is_last) && !is_counted(past, test)?);
    }
    Ok(has_branches && !joins)
}

/// Whether the thread has stepped an operand of `test` by a constant in this round of its loop.
pub(crate) fn is_counted(past: &mut Past<'_>, test: &Step) -> Result<bool, EngineError> {
    let mut inputs = test.inputs();
    let mut step = *test;
    for _ in 0..STEPS_MAX {
        let mut earlier = Vec::new();
        for input in inputs {
            match step.written(input).map(|part| step.source(part)) {
                Some(Source::One(_)) if step.adds() => return Ok(true),
                Some(Source::One(source)) => earlier.push(source),
                Some(_) => {}
                None => earlier.push(input),
            }
        }
        inputs = earlier;
        let Some(previous) = past.previous(&step)?.filter(|it| it.at.ip != test.at.ip) else { break };
        let call = if has_returned(&previous, &step) { past.call_before(&step)? } else { None };
        if call.is_some() {
            inputs.retain(|it| it.register != Register::RAX);
        }
        step = call.unwrap_or(previous);
        if inputs.is_empty() || call.is_none() && step.instruction.mnemonic() == Mnemonic::Call {
            break;
        }
    }
    Ok(false)
}
