//! Says what a failure was, and from which values its chains start.

use super::follow::{
    RawChain, add_release, follow, follow_address, follow_trap, freed, reference_count, stale_pointer,
};
use super::naming::Namer;
use super::number::Hint;
use super::past::{HeapCall, Past, Writer};
use super::report::{Action, End, Failure};
use super::trap::{self, Trapped};
use super::{condition, corruption, fatal_call, order, position, sanitizer};
use iced_x86::{Mnemonic, Register};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Step;
use relive_checkpoints::operands::{Access, Slot, Source};
use relive_processes::maps::Mapping;
use relive_sys::linux::constants::{SIGBUS, SIGFPE, SIGILL, SIGSEGV};
use relive_trace::control::debugger::Moment;
use relive_trace::control::debugger::history::HeapFunction;
use rustix::process::Signal;

const SIGABRT: u32 = Signal::ABORT.as_raw().cast_unsigned();
/// A fault this close to the stack pointer is a stack overflow, and one this close to an argument is that argument's.
const NEAR_BYTES: u64 = 1 << 16;

/// A failure, and the step at which the program's state is examined.
pub(crate) struct Start {
    pub(crate) failure: Failure,
    pub(crate) step: Step,
    pub(crate) suspect: Suspect,
}

/// What is followed unless the user names a value.
pub(crate) enum Suspect {
    Nothing,
    Pointer(Slot),
    Number(Slot),
    /// The register has the result of `main`.
    Status(Register),
    /// The part of a bad address that is out of place, and the other one.
    Address((Slot, Hint), Option<(Slot, Hint)>),
    /// The offset that this earlier step has added to a good pointer, and that pointer.
    Offset(Box<Step>, (Slot, Hint), Slot),
    Trap(Box<Trapped>),
    /// The decision behind the step, which is a call that has led to this later one.
    Condition(Box<Step>),
    /// The operands of the test that has led to the step, or to the user's call around it.
    Path,
    /// What the step stores in this memory.
    Stored(Slot),
    /// The earlier release of a block.
    Freed(HeapCall),
    /// The headers around a block.
    Headers(Slot),
    /// Any damage to the heap.
    Heap,
}

/// Examines a fatal signal. `step` is the last of its thread, and `crash` has the registers at the signal.
pub(crate) fn of_signal(
    past: &mut Past<'_>,
    namer: &Namer<'_>,
    mut step: Step,
    crash: &Step,
    signal: u32,
) -> Result<Start, EngineError> {
    if !past.layout.mapping(crash.at.ip).is_some_and(Mapping::is_executable) {
        while step.at.ip == crash.at.ip {
            step = past.previous(&step)?.ok_or(EngineError::Unrepeatable)?;
        }
        return Ok(bad_jump(&step, crash.at.ip));
    }
    if step.at.ip == crash.at.ip
        && past.allocator_call(&step)?.is_none()
        && let Some(start) = of_fault(past, &step, signal)?
    {
        return Ok(start);
    }
    if faulting_access(past, crash).is_some() {
        step = before_returning_handler(past, &step, crash)?.unwrap_or(step);
    }
    if let Some(entry) = past.allocator_call(&step)?
        && let Some(function) = past.layout.heap_function(entry.at.ip)
    {
        return in_allocator(past, &entry, function);
    }
    if let Some((access, address)) = faulting_access(past, crash)
        && signal == SIGSEGV
    {
        // The fault is in a function that relive intercepts.
        let is_near = |&register: &Register| address.wrapping_sub(step.get(register)) < NEAR_BYTES;
        let argument = [Register::RDI, Register::RSI, Register::RDX].into_iter().find(is_near);
        let suspect = argument.map_or(Suspect::Nothing, |register| Suspect::Pointer(Slot::of(register)));
        return Ok(Start { failure: Failure::BadAccess { address, writes: access.writes }, step, suspect });
    }
    // A crash handler raises the signal again, or aborts. The fault is then the instruction that it has interrupted.
    // The second signal may come only when the handler has returned.
    let in_handler = if step.at.ip == crash.at.ip { past.previous(&step)?.unwrap_or(step) } else { step };
    if let Some(fault) = past.interrupted(&in_handler)?
        && let Some(start) = of_fault(past, &fault, signal)?
    {
        return Ok(start);
    }
    let call = users_call(past, namer, &step)?.unwrap_or(step);
    if let Some(start) = sanitizer::of_report(past, &call)? {
        return Ok(start);
    }
    Ok(match signal {
        SIGABRT => Start { failure: Failure::Abort, step: call, suspect: Suspect::Condition(Box::new(step)) },
        SIGILL => Start { failure: Failure::Signal, step: call, suspect: Suspect::Condition(Box::new(step)) },
        _ => Start { failure: Failure::Signal, step: call, suspect: Suspect::Nothing },
    })
}

/// The last step before a signal handler, if `step` returns from it to `crash`. Rust's handler returns so that the fault comes again,
/// and inside the allocator that makes no further step.
fn before_returning_handler(past: &mut Past<'_>, step: &Step, crash: &Step) -> Result<Option<Step>, EngineError> {
    /// The runtime calls the handler, so its own frames lie before the kernel's.
    const FRAMES_BYTES: usize = 8192;
    if step.instruction.mnemonic() != Mnemonic::Ret {
        return Ok(None);
    }
    let frame = past.inspector.go_to(step.at)?.get(Register::RSP);
    let saved = [crash.get(Register::RSP), crash.at.ip].map(u64::to_le_bytes);
    if !past.inspector.read(frame, FRAMES_BYTES)?.as_chunks::<8>().0.windows(2).any(|words| words == saved) {
        return Ok(None);
    }
    let mut earlier = *step;
    while frame.wrapping_sub(earlier.get(Register::RSP)) < NEAR_BYTES {
        let Some(previous) = past.previous(&earlier)? else { return Ok(None) };
        earlier = previous;
    }
    Ok(Some(earlier))
}

/// Examines a panic, an exit or the end of the recording at `last`. `entry` is an address in the program.
pub(crate) fn without_signal(
    past: &mut Past<'_>,
    namer: &Namer<'_>,
    last: &Step,
    failure: Failure,
    entry: u64,
) -> Result<Start, EngineError> {
    if failure != Failure::Unfinished {
        let (_, stack) = past.stack_at(last.at)?;
        let call = match namer.test_frame(&stack) {
            Some(index) if failure == Failure::FailedTest => past.last_call(last, stack.addresses[index])?,
            _ => users_call(past, namer, last)?,
        };
        if let Some(step) = call {
            let decided = Start { failure, step, suspect: Suspect::Condition(Box::new(*last)) };
            return Ok(sanitizer::of_report(past, &step)?.unwrap_or(decided));
        }
        if let Some(step) = return_of_main(past, last, entry)? {
            return Ok(Start { failure, step, suspect: Suspect::Status(Register::EAX) });
        }
        // `main` may have ended with a jump to another function.
        let exits = past.layout.functions(last.at.ip, |name| name == "exit").into_iter().map(|it| it.1).collect();
        if failure == Failure::Exit
            && let Some(step) = past.last_execution(last, exits)?
        {
            return Ok(Start { failure, step, suspect: Suspect::Status(Register::EDI) });
        }
    }
    Ok(Start { failure, step: *last, suspect: Suspect::Nothing })
}

/// The step at which `main` has returned. Its variables are still intact there.
fn return_of_main(past: &mut Past<'_>, last: &Step, entry: u64) -> Result<Option<Step>, EngineError> {
    let main = past.layout.functions(entry, |name| name == "main");
    let Some(code) = main.first().and_then(|&(_, address)| past.layout.function(address)) else { return Ok(None) };
    let returns = past.instructions(code)?.into_iter().filter(|instruction| instruction.mnemonic() == Mnemonic::Ret);
    past.last_execution(last, returns.map(|instruction| instruction.ip()).collect())
}

/// The call in the user's innermost frame that has led to `step`.
fn users_call(past: &mut Past<'_>, namer: &Namer<'_>, step: &Step) -> Result<Option<Step>, EngineError> {
    let (_, stack) = past.stack_at(step.at)?;
    match namer.users_frame(&stack) {
        Some(0) => Ok(Some(*step)),
        Some(index) => past.last_call(step, stack.addresses[index]),
        None => Ok(None),
    }
}

fn bad_jump(step: &Step, address: u64) -> Start {
    let suspect = step.branch_target().map_or(Suspect::Nothing, Suspect::Pointer);
    Start { failure: Failure::BadJump { address }, step: *step, suspect }
}

fn faulting_access(past: &Past<'_>, step: &Step) -> Option<(Access, u64)> {
    step.accesses().into_iter().find_map(|it| Some((it, past.layout.first_fault(it.slot, it.writes)?)))
}

/// Examines an instruction that may have faulted.
pub(crate) fn of_fault(past: &mut Past<'_>, step: &Step, signal: u32) -> Result<Option<Start>, EngineError> {
    let start = |failure, suspect| Ok(Some(Start { failure, step: *step, suspect }));
    let faulting = faulting_access(past, step);
    if faulting.is_none() {
        if signal == SIGFPE && matches!(step.instruction.mnemonic(), Mnemonic::Div | Mnemonic::Idiv) {
            let Some(divisor) = step.operand(0) else { return Ok(None) };
            let is_by_zero = past.value(step, divisor)? == Some(0);
            return start(Failure::Division { is_by_zero }, Suspect::Number(divisor));
        }
        if let Some(trapped) = trap::find(past, step)? {
            let (failure, step) = (Failure::Trap(trapped.trap), trapped.step);
            return Ok(Some(Start { failure, step, suspect: Suspect::Trap(Box::new(trapped)) }));
        }
        if let Some(target) = step.branch_target()
            && let Some(address) = past.value(step, target)?
            && !past.layout.mapping(address).is_some_and(Mapping::is_executable)
        {
            return Ok(Some(bad_jump(step, address)));
        }
    }
    // A mapped address faults if it is misaligned, or beyond the end of its file.
    let is_misaligned = |slot: Slot| slot.size >= 16 && !slot.start.is_multiple_of(slot.size);
    let mapped = step.accesses().first().map(|access| (*access, access.slot.start));
    let mapped = mapped.filter(|(access, _)| signal == SIGBUS || signal == SIGSEGV && is_misaligned(access.slot));
    let Some((access, address)) = faulting.or(mapped) else { return Ok(None) };
    let stack = step.get(Register::RSP);
    if address.abs_diff(stack) < NEAR_BYTES && !past.layout.is_readable(stack.wrapping_sub(256)) {
        return start(Failure::StackOverflow, Suspect::Nothing);
    }
    start(Failure::BadAccess { address, writes: access.writes }, of_address(past, step, access))
}

fn of_address(past: &Past<'_>, step: &Step, Access { base, index, .. }: Access) -> Suspect {
    let is_mapped = |address| past.layout.is_readable(address);
    let pointer = |register| (Slot::of(register), Hint::POINTER);
    let offset = |register| (Slot::of(register), Hint::of_index(step.get(register)));
    let is_scaled = step.instruction.memory_index_scale() > 1;
    let (first, other) = match (base.is_gpr(), index.is_gpr()) {
        (false, false) => return Suspect::Nothing,
        (false, true) => (offset(index), None),
        (true, false) => (pointer(base), None),
        _ if is_mapped(step.get(base)) => (offset(index), Some(pointer(base))),
        _ if is_scaled => (pointer(base), Some(offset(index))),
        _ if is_mapped(step.get(index)) => (offset(base), Some(pointer(index))),
        _ if order::part_of_address([step.get(base), step.get(index)], is_mapped) == 1 => {
            (pointer(index), Some(offset(base)))
        }
        _ => (pointer(base), Some(offset(index))),
    };
    Suspect::Address(first, other)
}

/// Examines the fault whose handler is about to end the process at `last`, if there is one.
pub(crate) fn in_handler(past: &mut Past<'_>, last: &Step) -> Result<Option<Start>, EngineError> {
    // Any signal may interrupt an instruction, but only a fault comes at one that could not have run.
    let Some(interrupted) = past.interrupted(last)? else { return Ok(None) };
    let start = of_fault(past, &interrupted, SIGFPE)?;
    Ok(start.filter(|it| it.failure != Failure::Division { is_by_zero: false }))
}

/// Examines an abort or a fault inside the call of the allocator at `step`.
fn in_allocator(past: &mut Past<'_>, step: &Step, function: HeapFunction) -> Result<Start, EngineError> {
    let address = step.get(Register::RDI);
    if !matches!(function, HeapFunction::Free | HeapFunction::Realloc) || address == 0 {
        return Ok(Start { failure: Failure::CorruptHeap, step: *step, suspect: Suspect::Heap });
    }
    // The call may have begun one instruction earlier.
    let caller = Moment { ip: 0, ..step.at };
    let (failure, suspect) = match past.heap_call(address, caller, 0)?.filter(|call| call.block.start == address) {
        Some(call) if call.frees() => (Failure::DoubleFree { address }, Suspect::Freed(call)),
        Some(call) => (Failure::CorruptHeap, Suspect::Headers(call.block)),
        None => (Failure::BadFree { address }, Suspect::Pointer(Slot::of(Register::RDI))),
    };
    Ok(Start { failure, step: *step, suspect })
}

/// Whether the failure was decided where it happened. An exit status that is no literal has usually been passed along for a
/// while, which explains nothing unless it leads to a test, a failed call or another thread.
fn is_decided(past: &mut Past<'_>, namer: &Namer<'_>, start: &Start) -> Result<bool, EngineError> {
    if start.failure != Failure::Exit {
        return Ok(true);
    }
    if !matches!(start.suspect, Suspect::Condition(_)) || namer.line(start.step.at.ip).is_none() {
        return Ok(false);
    }
    let status = Slot::of(if past.layout.is_go() { Register::EAX } else { Register::EDI });
    past.steps_seen = 0;
    let (writer, _) = past.register_writer(&start.step, status)?;
    Ok(matches!(writer, Writer::Instruction(step, part) if step.source(part) == Source::Constant))
}

/// Follows the suspect of `start`.
pub(crate) fn chains(past: &mut Past<'_>, namer: &Namer<'_>, start: &Start) -> Result<Vec<RawChain>, EngineError> {
    let step = &start.step;
    let mut chains = match start.suspect {
        Suspect::Nothing => Vec::new(),
        Suspect::Number(slot) => vec![follow(past, step, slot, Hint::NONE)?],
        Suspect::Status(register) => vec![follow(past, step, Slot::of(register), Hint::STATUS)?],
        Suspect::Trap(ref trapped) => vec![follow_trap(past, trapped)?],
        Suspect::Pointer(slot) => vec![address(past, step, (slot, Hint::POINTER), None)?],
        Suspect::Address(first, other) => vec![address(past, step, first, other)?],
        Suspect::Offset(ref sum, offset, pointer) => vec![address(past, sum, offset, Some((pointer, Hint::POINTER)))?],
        Suspect::Condition(ref last) => fatal_call::chains(past, namer, start, last)?,
        Suspect::Path => {
            let own = users_call(past, namer, step)?.unwrap_or(*step);
            condition::of_path(past, namer, &own)?
        }
        Suspect::Stored(slot) => position::stored(past, step, slot)?,
        Suspect::Freed(call) => vec![freed(past, &call)?],
        Suspect::Headers(_) | Suspect::Heap if !past.layout.has_heap_headers => Vec::new(),
        Suspect::Headers(block) => return corruption::around(past, step, block),
        Suspect::Heap => return corruption::anywhere(past, step),
    };
    if past.inspector.is_late() {
        return Ok(chains);
    }
    if start.failure != Failure::Exit {
        add_lives(past, &mut chains)?;
    }
    let choice = match &chains[..] {
        // The compiler has made a path of its own for a null pointer.
        [] if matches!(start.failure, Failure::BadAccess { .. }) => Some(step.at),
        [only] => condition::choice(only),
        _ => None,
    };
    if let Some(at) = choice {
        chains.extend(condition::behind_choice(past, namer, at)?);
    }
    if !is_decided(past, namer, start)? {
        let has_test = |chain: &RawChain| chain.links.iter().any(|it| it.action == Action::Tested || it.call.is_some());
        chains.retain(|chain| chain.crosses_threads || has_test(chain) && chain.worth() > order::Worth::Nothing);
    }
    Ok(chains)
}

/// If the first of `chains` has read a block that was freed, adds what explains that.
fn add_lives(past: &mut Past<'_>, chains: &mut Vec<RawChain>) -> Result<(), EngineError> {
    let Some(first) = chains.first() else { return Ok(()) };
    let allocation = |chain: &RawChain| chain.links.iter().rfind(|it| it.action == Action::Allocated).map(|it| it.at);
    if let Some(stale) = stale_pointer(past, first)?.filter(|stale| allocation(stale) != allocation(first)) {
        // What has happened to the memory since is the work of its later owners.
        let first = &mut chains[0];
        if first.end == End::Freed {
            first.links.truncate(
                first.links.iter().position(|it| it.action == Action::Read && !it.is_local).map_or(0, |it| it + 1),
            );
            first.links.extend(stale.links);
        } else {
            chains.push(stale);
        }
    }
    if let Some(freed) = chains.iter().rfind(|chain| chain.end == End::Freed).filter(|_| !past.inspector.is_late()) {
        let count = reference_count(past, freed)?;
        chains.extend(count);
    }
    Ok(())
}

fn address(
    past: &mut Past<'_>,
    step: &Step,
    first: (Slot, Hint),
    other: Option<(Slot, Hint)>,
) -> Result<RawChain, EngineError> {
    let mut chain = follow_address(past, step, first, other)?;
    if chain.is_pointer {
        add_release(past, &mut chain, step.at)?;
    }
    Ok(chain)
}
