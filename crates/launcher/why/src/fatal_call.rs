//! Finds the frame in which a program has decided to abort, to panic or to fail a test, and follows that decision.

use super::callees::{callee, fails_on_purpose};
use super::decision::{Reach, deciding_test};
use super::follow::RawChain;
use super::naming::Namer;
use super::past::Past;
use super::report::{Action, Failure};
use super::start::Start;
use super::{condition, go};
use iced_x86::Mnemonic;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Sought, Step};

/// The chains for `start`, whose step is the user's call that has led to `last`.
pub(crate) fn chains(
    past: &mut Past<'_>,
    namer: &Namer<'_>,
    start: &Start,
    last: &Step,
) -> Result<Vec<RawChain>, EngineError> {
    let call = &start.step;
    let last = &if start.failure == Failure::FailedTest { first_mark(past, call, last)? } else { *last };
    let (_, stack) = past.stack_at(last.at)?;
    // The addresses in the frames below the call, from the outside in.
    let depth = stack.addresses.iter().position(|&it| it == call.instruction.next_ip()).unwrap_or(0);
    let inner: &Vec<u64> = &stack.addresses[..depth].iter().rev().copied().collect();
    if start.failure == Failure::FailedTest {
        return of_test(past, namer, call, last, inner);
    }
    if !past.layout.is_go()
        && let Some(chain) = condition::of_target(past, call)?
    {
        return Ok(vec![chain]);
    }
    let is_meant = callee(past, &call.instruction)?.is_none_or(|name| fails_on_purpose(&name));
    if start.failure == Failure::Exit {
        return condition::of_path(past, namer, call);
    }
    // A function that could have returned has decided for itself, as a send on a closed channel does.
    let module = |past: &Past<'_>, address| past.layout.unwinder.module(address).map(|it| it.start);
    let mut deciding = None;
    for &address in inner {
        if is_meant || module(past, address) != module(past, call.at.ip) || !may_return(past, address)? {
            break;
        }
        deciding = Some(address);
    }
    if let Some(address) = deciding {
        let Some(call) = past.last_call(last, address)? else { return Ok(Vec::new()) };
        return match go::of_wait_group(past, &call)? {
            Some(chain) => Ok(vec![chain]),
            None => condition::of_path(past, namer, &call),
        };
    }
    let is_imported = past
        .layout
        .function(call.instruction.near_branch_target())
        .is_none_or(|it| it.start != call.instruction.near_branch_target());
    if !is_meant && is_imported && inner.first().is_some_and(|&it| module(past, it) != module(past, call.at.ip)) {
        return Ok(Vec::new());
    }
    condition::of_path(past, namer, call)
}

/// Whether the function with this return address has a way back to its caller.
fn may_return(past: &mut Past<'_>, address: u64) -> Result<bool, EngineError> {
    if past.layout.go_function(address - 1).is_some_and(fails_on_purpose) {
        return Ok(false);
    }
    let code = past.layout.function(address - 1).unwrap_or_default();
    Ok(past.instructions(code)?.iter().any(|it| it.mnemonic() == Mnemonic::Ret))
}

/// One `call` may mark a Go test as failed several times, up to `last`. The first time is nearest to the reason.
fn first_mark(past: &mut Past<'_>, call: &Step, last: &Step) -> Result<Step, EngineError> {
    const MARKS_MAX: usize = 8;
    let mut first = *last;
    for _ in 0..MARKS_MAX {
        let sought = Sought { instructions: vec![last.at.ip], since: call.at.clock, ..Sought::default() };
        let Some(earlier) = past.last_execution_with(&first, sought)?.filter(|it| it.at > call.at) else { break };
        first = earlier;
    }
    Ok(first)
}

/// A Go test fails by its own test before `t.Error`, or by what it passes to a library of assertions.
fn of_test(
    past: &mut Past<'_>,
    namer: &Namer<'_>,
    call: &Step,
    last: &Step,
    inner: &[u64],
) -> Result<Vec<RawChain>, EngineError> {
    let is_of_library = |address: &u64| past.layout.go_function(*address).is_some_and(|it| !it.starts_with("testing."));
    let library: Vec<u64> = inner.iter().copied().take_while(is_of_library).collect();
    if library.is_empty() {
        return condition::of_path(past, namer, call);
    }
    let arguments = go::of_arguments(past, call)?;
    if !arguments.is_empty() {
        return Ok(arguments);
    }
    for address in library {
        if let Some(within) = past.last_call(last, address)?
            && deciding_test(past, &within, Reach { leaps: condition::LEAPS_MAX, ..Reach::NEAR })?.is_some()
        {
            // Only what the test has passed in is of interest, not how the library has compared it.
            let mut chains = condition::of_path(past, namer, &within)?;
            chains
                .retain(|it| it.links.iter().any(|link| link.at < call.at && condition::is_variable(past, link.slot)));
            for link in chains.iter_mut().flat_map(|it| &mut it.links) {
                link.is_local |= link.at > call.at && link.action != Action::Read;
            }
            return Ok(chains);
        }
    }
    condition::of_path(past, namer, call)
}
