//! The failures of a Go program: a panic, a fatal error of its runtime, and a test that fails.

use super::layout::Layout;
use super::naming::Namer;
use super::past::Past;
use super::report::Failure;
use super::start::{self, Start};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_sys::linux::constants::{SIGFPE, SIGSEGV};

/// The functions whose last call marks the failure of a program that exits with `status`, and which failure that is. A
/// panic that the program recovers from never gets to them.
pub(super) fn breakpoints(layout: &Layout, entry: u64, status: i32) -> Option<(Vec<u64>, Failure)> {
    let tables = layout.unwinder.go_tables(entry)?;
    let bias = layout.unwinder.module(entry)?.bias;
    let (names, failure): (&[&str], _) = match status {
        1 => (&["testing.(*common).Fail"], Failure::FailedTest),
        2 => (&["runtime.fatalpanic", "runtime.fatalthrow"], Failure::Panic),
        _ => return None,
    };
    let functions = names.iter().flat_map(|name| tables.functions_named(name));
    Some((functions.map(|code| code.start.wrapping_add(bias)).collect(), failure))
}

/// Examines the panic at `step` if a fault has caused it.
pub(super) fn of_fault(past: &mut Past<'_>, namer: &Namer<'_>, step: &Step) -> Result<Option<Start>, EngineError> {
    let site = namer.site(past, step.at)?;
    let has = |name: &str| site.stack.iter().any(|frame| frame.function.as_deref() == Some(name));
    if !has("runtime.sigpanic") {
        return Ok(None);
    }
    let Some(fault) = past.interrupted(step)? else { return Ok(None) };
    start::of_fault(past, &fault, if has("runtime.panicdivide") { SIGFPE } else { SIGSEGV })
}
