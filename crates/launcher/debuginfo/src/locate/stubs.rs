//! Unwinds through the stubs to which patched system calls jump.
//!
//! The stubs are in no file, so this module relies on the layout that `relive_patch::syscalls` generates. Most stubs
//! make the system call routine return directly to the instruction after the patch, and never appear as frames. If that
//! instruction was a `ret`, the stub contains it, and the routine returns into the stub.

use super::machine::{Memory, Registers};
use super::tables::Caller;
use std::ops::Range;

/// The address range of the stubs. A stack ends at any stub outside it.
const STUBS: Range<u64> =
    relive_sys::image::address_map::STUB_AREA.start as u64..relive_sys::image::address_map::STUB_AREA.end as u64;
/// Size of one stub.
const STUB_BYTES: u64 = 32;
/// Offset of the `ret` in a stub.
const STUB_RET_OFFSET: u64 = 24;
/// Bytes that the routine's return address and the red zone take below the program's stack pointer. Other code in the
/// stub range is called like a function, so its return address lies directly below the stack pointer.
const BELOW_STACK_BYTES: u64 = 8 + 128;

/// If `caller` is the `ret` of a stub, replaces it with the frame to which that `ret` returns.
pub(super) fn stepped_over(caller: Caller, memory: Memory<'_>) -> Caller {
    returned(&caller, memory).unwrap_or(caller)
}

fn returned(caller: &Caller, memory: Memory<'_>) -> Option<Caller> {
    let mut next = caller.registers.clone().filter(|_| !caller.interrupted)?;
    let address = next.get(Registers::RIP)?;
    if !STUBS.contains(&address) || address % STUB_BYTES != STUB_RET_OFFSET {
        return None;
    }
    let slot = next.get(Registers::RSP)?;
    if caller.slot != slot.checked_sub(BELOW_STACK_BYTES) {
        return None;
    }
    next.set(Registers::RIP, Some(memory.word(slot)?));
    next.set(Registers::RSP, Some(slot.checked_add(8)?));
    Some(Caller { registers: Some(next), slot: Some(slot), interrupted: false })
}
