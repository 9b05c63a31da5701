//! What is special in a Go program: how it fails, and the registers, allocator and boxes that its compiler uses.

use super::follow::{RawChain, follow};
use super::layout::Layout;
use super::naming::Namer;
use super::number::Hint;
use super::past::{Past, Writer, word};
use super::report::Failure;
use super::start::{self, Start};
use iced_x86::{Instruction, Mnemonic, Register};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::{Slot, Source};
use relive_sys::linux::constants::{SIGFPE, SIGSEGV};

/// The functions whose last call marks the failure of a program that exits with `status`, and which failure that is. A
/// panic that the program recovers from never gets to them.
pub(crate) fn breakpoints(layout: &Layout, entry: u64, status: i32) -> Option<(Vec<u64>, Failure)> {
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
pub(crate) fn of_fault(past: &mut Past<'_>, namer: &Namer<'_>, step: &Step) -> Result<Option<Start>, EngineError> {
    let site = namer.site(past, step.at)?;
    let has = |name: &str| site.stack.iter().any(|frame| frame.function.as_deref() == Some(name));
    if !has("runtime.sigpanic") {
        return Ok(None);
    }
    let Some(fault) = past.interrupted(step)? else { return Ok(None) };
    start::of_fault(past, &fault, if has("runtime.panicdivide") { SIGFPE } else { SIGSEGV })
}

/// Whether `slot` is a register that Go's code never changes: its zero, or its goroutine.
pub(crate) fn is_fixed_register(past: &mut Past<'_>, step: &Step, slot: Slot) -> Result<bool, EngineError> {
    if !matches!(slot.register, Register::ZMM15 | Register::R14) {
        return Ok(false);
    }
    // Code in assembly may borrow them.
    let is_compiled = past.layout.go_function(step.at.ip).is_some_and(|name| name != "runtime.memmove");
    Ok(is_compiled
        && (slot.register == Register::R14 || past.value(step, Slot { size: slot.size.min(8), ..slot })? == Some(0)))
}

/// Whether `step` computes the address of a new object, or clears it.
pub(crate) fn is_in_allocator(past: &mut Past<'_>, step: &Step) -> Result<bool, EngineError> {
    let is_in =
        |past: &Past<'_>, address, prefix| past.layout.go_function(address).is_some_and(|it| it.starts_with(prefix));
    let addresses =
        if is_in(past, step.at.ip, "runtime.memclr") { past.stack_at(step.at)?.1.addresses } else { vec![step.at.ip] };
    Ok(addresses.into_iter().any(|address| is_in(past, address, "runtime.mallocgc")))
}

/// If `WaitGroup.Add` makes the fatal `call`, follows the counter that it has found.
pub(crate) fn of_wait_group(past: &mut Past<'_>, call: &Step) -> Result<Option<RawChain>, EngineError> {
    if past.layout.go_function(call.at.ip) != Some("sync.(*WaitGroup).Add") {
        return Ok(None);
    }
    let code = past.instructions(past.layout.function(call.at.ip).unwrap_or_default())?;
    let updates = code.iter().filter(|it| it.mnemonic() == Mnemonic::Xadd).map(Instruction::ip).collect();
    let Some(update) = past.last_execution(call, updates)? else { return Ok(None) };
    // The counter is the upper half of the state.
    let counter = update.operand(0).and_then(|state| state.part(4, 4));
    counter.map(|counter| follow(past, &update, counter, Hint::NONE)).transpose()
}

/// Follows the numbers and strings that `call` passes as interfaces, as a test does to a library of assertions.
/// It leaves out literals.
pub(crate) fn of_arguments(past: &mut Past<'_>, call: &Step) -> Result<Vec<RawChain>, EngineError> {
    use Register::{R8, R9, R10, R11, RAX, RBX, RCX, RDI, RSI};
    /// A type's descriptor begins with its size, and has its `reflect.Kind` in this byte.
    const KIND: usize = 23;
    const BOOL: u8 = 1;
    const FLOAT32: u8 = 13;
    const FLOAT64: u8 = 14;
    const STRING: u8 = 24;
    let mut chains = Vec::new();
    for pair in [RAX, RBX, RCX, RDI, RSI, R8, R9, R10, R11].windows(2) {
        let (descriptor, data) = (call.get(pair[0]), call.get(pair[1]));
        let bytes = past.inspector.read(descriptor, KIND + 1)?;
        let (Some(size @ 1..=16), Some(kind @ (BOOL..=FLOAT64 | STRING))) =
            (bytes.get(..8).and_then(word), bytes.get(KIND).map(|it| it & 31))
        else {
            continue;
        };
        if !past.layout.is_constant(descriptor) || !past.layout.is_readable(data) {
            continue;
        }
        let chain = if past.layout.unwinder.module(data).is_none() {
            let mut chain = follow(
                past,
                call,
                Slot::memory(data, size.min(8)),
                Hint { is_pointer: kind == STRING, is_float: matches!(kind, FLOAT32 | FLOAT64), ..Hint::NONE },
            )?;
            // The box is the compiler's.
            chain.links.iter_mut().take(2).for_each(|link| link.is_local = true);
            chain
        } else if let Some((step, index)) = table_index(past, call, Slot::of(pair[1]))? {
            follow(past, &step, index, Hint::NONE)?
        } else {
            continue;
        };
        chains.push(chain);
    }
    Ok(chains)
}

/// Go boxes a small number by pointing into a table of them. Finds the index from which it has made the pointer in `slot`.
fn table_index(past: &mut Past<'_>, call: &Step, mut slot: Slot) -> Result<Option<(Step, Slot)>, EngineError> {
    const COPIES_MAX: usize = 8;
    let mut step = *call;
    for _ in 0..COPIES_MAX {
        let writer =
            if slot.is_memory() { past.memory_writer(&step, slot)? } else { past.register_writer(&step, slot)?.0 };
        let Writer::Instruction(writer, part) = writer else { break };
        step = writer;
        match step.source(part) {
            Source::One(input) => slot = input,
            Source::Several(inputs) => return Ok(inputs.last().map(|&index| (step, index))),
            Source::Constant => break,
        }
    }
    Ok(None)
}
