//! Walks a stack snapshot from the innermost frame outwards, across modules.
//!
//! The walk stops at a frame that is marked outermost, at an address outside all modules' code, at the end of the
//! snapshot, or where the next frame could only be guessed.

use super::machine::{Memory, Registers};
use super::modules::{Module, Modules, Undescribed};
use super::signal;
use super::stubs::stepped_over;
use super::tables::Caller;
use crate::stacks::{RawStack, StackSnapshot};
use relive_sys::image::address_map::EMULATED_VDSO;
use relive_sys::linux::constants::PAGE;

/// Maximum number of frames in a stack.
pub(super) const FRAMES_MAX: usize = 128;

/// Unwinds a snapshot as far as possible. The result always has the innermost frame.
pub(super) fn unwind(modules: &Modules, snapshot: &StackSnapshot) -> RawStack {
    unwind_to(modules, snapshot, &mut |_| {})
}

/// Like [`unwind`], and also calls `each` with the registers of each caller.
pub(super) fn unwind_to(modules: &Modules, snapshot: &StackSnapshot, each: &mut dyn FnMut(&Registers)) -> RawStack {
    let memory = Memory::new(snapshot);
    let mut registers = Registers::new(snapshot);
    let mut stack = RawStack::of_access(vec![snapshot.registers[0]]);
    let mut exact = true;
    while let Some(caller) = caller(modules, &registers, exact, memory) {
        let caller = stepped_over(caller, memory);
        let index = stack.addresses.len() - 1;
        if caller.interrupted && !exact {
            // The handler returns to the start of the signal trampoline, so no call precedes this address.
            stack.exact.push(index);
        }
        if stack.slots.len() == index {
            // Stop adding slots after a missing one; later slots would be matched with the wrong frames.
            stack.slots.extend(caller.slot);
        }
        let Some(next) = caller.registers.filter(|_| index + 1 < FRAMES_MAX) else { break };
        let outwards = caller.interrupted || next.get(Registers::RSP) > registers.get(Registers::RSP);
        let address = next.get(Registers::RIP).unwrap_or(0);
        if !outwards || modules.with_code(lookup_pc(address, caller.interrupted)).is_none() {
            break;
        }
        stack.addresses.push(address);
        each(&next);
        exact = caller.interrupted;
        if exact {
            stack.exact.push(index + 1);
        }
        registers = next;
    }
    stack
}

/// The address to look up for a frame. For a return address it is the byte before, because the call may be the last
/// instruction of its function.
fn lookup_pc(address: u64, exact: bool) -> u64 {
    address.wrapping_sub(u64::from(!exact))
}

fn caller(modules: &Modules, registers: &Registers, exact: bool, memory: Memory<'_>) -> Option<Caller> {
    let own = registers.get(Registers::RIP)?;
    let lookup_pc = lookup_pc(own, exact);
    if (EMULATED_VDSO..EMULATED_VDSO + PAGE).contains(&(own as usize)) {
        return leaf(registers, memory);
    }
    let module = modules.with_code(lookup_pc)?;
    let address = lookup_pc.wrapping_sub(module.raw.bias);
    if let Some(go) = module.go()
        && let Some((name, _)) = go.function_around(address)
    {
        return of_go_function(name, go.frame_bytes(address)?, registers, memory);
    }
    // Use the exact address: no call precedes this code, and the byte before may belong to another function.
    match module.undescribed(own.wrapping_sub(module.raw.bias)) {
        Some(Undescribed::SignalReturn) => return signal::interrupted_frame(registers, memory),
        Some(Undescribed::Clone) if exact => return leaf(registers, memory),
        _ => {}
    }
    let tables = module.tables().and_then(|tables| Some((tables, tables.find(address)?)));
    match tables {
        Some((tables, entry)) => tables.caller(entry, address, registers, memory),
        None => by_epilogue(modules, module, registers, memory).or_else(|| by_frame_pointer(registers, memory)),
    }
}

/// Unwinds code without call frame information as it will itself. Fails unless that leads to the end of a call.
fn by_epilogue(modules: &Modules, module: &Module, registers: &Registers, memory: Memory<'_>) -> Option<Caller> {
    let (epilogue, stack) = (module.epilogue(registers.get(Registers::RIP)?)?, registers.get(Registers::RSP)?);
    let mut at_return = registers.callee_saved();
    at_return.set(Registers::RSP, stack.checked_add_signed(epilogue.depth));
    for (number, offset) in epilogue.restored {
        at_return.set(number, memory.word(stack.wrapping_add_signed(offset)));
    }
    let returns_to = memory.word(at_return.get(Registers::RSP)?)?;
    modules.with_code(returns_to)?.has_call_before(returns_to).then(|| leaf(&at_return, memory))?
}

/// Unwinds a Go function, which preserves no registers.
fn of_go_function(name: &str, frame_bytes: u64, registers: &Registers, memory: Memory<'_>) -> Option<Caller> {
    let slot = registers.get(Registers::RSP)?.checked_add(frame_bytes)?;
    let mut next = Registers::default();
    next.set(Registers::RIP, Some(memory.word(slot)?));
    next.set(Registers::RSP, Some(slot.checked_add(8)?));
    // Go's signal handler makes it look as if the interrupted instruction had called these.
    let interrupted = matches!(name, "runtime.sigpanic" | "runtime.asyncPreempt");
    Some(Caller { registers: Some(next), slot: Some(slot), interrupted })
}

/// Unwinds a function that has pushed nothing since it was called.
fn leaf(registers: &Registers, memory: Memory<'_>) -> Option<Caller> {
    let slot = registers.get(Registers::RSP)?;
    let mut next = registers.callee_saved();
    next.set(Registers::RIP, Some(memory.word(slot)?));
    next.set(Registers::RSP, Some(slot.checked_add(8)?));
    Some(Caller { registers: Some(next), slot: Some(slot), interrupted: false })
}

/// Unwinds code without call frame information by its frame pointer. Fails if `rbp` does not point into the snapshot.
fn by_frame_pointer(registers: &Registers, memory: Memory<'_>) -> Option<Caller> {
    let frame = registers.get(Registers::RBP)?;
    let slot = frame.checked_add(8)?;
    let mut next = Registers::default();
    next.set(Registers::RBP, Some(memory.word(frame)?));
    next.set(Registers::RIP, Some(memory.word(slot)?));
    next.set(Registers::RSP, Some(slot.checked_add(8)?));
    Some(Caller { registers: Some(next), slot: Some(slot), interrupted: false })
}
