//! Offline stack unwinding: turns stack snapshots into frame addresses, and code mappings into whole modules.
//!
//! The replayed process has neither the time nor the memory to unwind, so it copies its registers and part of its
//! stack. This module finds the callers with the files' call frame information (DWARF 5, section 6.4; for `.eh_frame`,
//! System V ABI, AMD64 supplement, section 4.2.4). It needs no symbols.
//!
//! A stack ends where its next frame can't be determined.

mod epilogue;
mod frames;
mod machine;
mod modules;
mod one_file;
mod signal;
mod stubs;
mod tables;
mod unwind;

use crate::go::GoTables;
use crate::stacks::{RawModule, RawStack, StackSnapshot};
pub(crate) use frames::Frames;
use machine::{Origin, Registers};
use modules::{Module, Modules};
pub use one_file::FileUnwinder;
use std::ops::Range;
use std::path::PathBuf;
use tables::Tables;
pub use tables::listed_functions;

/// The whole modules to which these mappings belong, each once. `relocated` lists the files that have moved, as
/// (recorded path, current path).
pub fn whole_modules(mappings: &[RawModule], relocated: &[(PathBuf, PathBuf)]) -> Vec<RawModule> {
    Modules::new(mappings, relocated).into_raw()
}

/// Unwinds snapshots of one process. Returns its whole modules, and each stack without the frames of relive's library.
pub fn unwound<'a>(
    mappings: &[RawModule],
    snapshots: impl Iterator<Item = &'a StackSnapshot>,
) -> (Vec<RawModule>, Vec<RawStack>) {
    let modules = Modules::new(mappings, &[]);
    let stacks = snapshots.map(|it| without_runtime_frames(&unwind::unwind(&modules, it), &modules)).collect();
    (modules.into_raw(), stacks)
}

/// The frame of a caller, which resumes when its callee returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerFrame {
    /// The return address.
    pub address: u64,
    /// The stack pointer after the return.
    pub stack: u64,
    /// rbx, rbp and r12 to r15, if their location is known: the value, and the stack slot if the register was saved.
    pub registers: [Option<(u64, Option<u64>)>; 6],
}

/// Unwinds the stacks of processes that have the same modules. It reads each module's file once.
pub struct Unwinder {
    raw: Vec<RawModule>,
    modules: Modules,
}

impl Unwinder {
    /// Creates an unwinder for the modules that a process reported.
    pub fn new(raw: Vec<RawModule>) -> Self {
        Self::with_relocated(raw, &[])
    }

    /// The same for files that have moved, as in [`whole_modules`].
    pub fn with_relocated(raw: Vec<RawModule>, relocated: &[(PathBuf, PathBuf)]) -> Self {
        let modules = Modules::new(&raw, relocated);
        Self { raw, modules }
    }

    /// The whole modules, each once.
    pub fn into_modules(self) -> Vec<RawModule> {
        self.modules.into_raw()
    }

    /// Whether `address` is in relive's preloaded library.
    pub fn is_in_runtime(&self, address: u64) -> bool {
        self.modules.find(address).is_some_and(Module::is_runtime)
    }

    /// Whether the unwinder was created for exactly these modules.
    pub fn is_for(&self, raw: &[RawModule]) -> bool {
        self.raw == raw
    }

    /// The address ranges of the functions in the module whose code contains `pc`, according to its call frame
    /// information. A range may be only part of a function.
    pub fn functions(&self, pc: u64) -> Vec<Range<u64>> {
        let Some(module) = self.modules.with_code(pc) else { return Vec::new() };
        let placed = |address: u64| address.wrapping_add(module.raw.bias);
        let of_go = module.go().and_then(|go| go.function_around(pc.wrapping_sub(module.raw.bias)));
        let all = module.tables().into_iter().flat_map(Tables::functions).chain(of_go.map(|(_, code)| code));
        all.map(|range| placed(range.start)..placed(range.end)).collect()
    }

    /// The canonical frame address before the instruction at `pc`, as the DWARF number of a register and an offset from it.
    pub fn frame_rule(&self, pc: u64) -> Option<(u16, i64)> {
        let module = self.modules.with_code(pc)?;
        let address = pc.wrapping_sub(module.raw.bias);
        if let Some(bytes) = module.go().and_then(|go| go.frame_bytes(address)) {
            return Some((Registers::RSP, bytes.cast_signed() + 8));
        }
        let (_, register, offset) =
            module.tables()?.cfa_rows(address).into_iter().find(|row| row.0.contains(&address))?;
        Some((register, offset))
    }

    /// Unwinds a snapshot, and leaves out the frames of relive's library.
    pub fn stack(&self, snapshot: &StackSnapshot) -> RawStack {
        without_runtime_frames(&unwind::unwind(&self.modules, snapshot), &self.modules)
    }

    /// The whole module that contains `address`.
    pub fn module(&self, address: u64) -> Option<&RawModule> {
        self.modules.find(address).map(|module| &module.raw)
    }

    /// The tables of the Go program whose module contains `address`.
    pub fn go_tables(&self, address: u64) -> Option<&GoTables> {
        self.modules.find(address)?.go()
    }

    /// The callers of a snapshot's innermost frame, from the inside out, as far as they can be unwound.
    pub fn callers(&self, snapshot: &StackSnapshot) -> Vec<CallerFrame> {
        const CALLEE_SAVED: [u16; 6] = [Registers::RBX, Registers::RBP, 12, 13, 14, 15];
        let mut all = Vec::new();
        unwind::unwind_to(&self.modules, snapshot, &mut |registers| {
            let known = |number| match (registers.get(number)?, registers.origin(number)?) {
                (value, Origin::Register) => Some((value, None)),
                (value, Origin::Slot(slot)) => Some((value, Some(slot))),
            };
            if let (Some(address), Some(stack)) = (registers.get(Registers::RIP), registers.get(Registers::RSP)) {
                all.push(CallerFrame { address, stack, registers: CALLEE_SAVED.map(known) });
            }
        });
        all
    }
}

/// Removes the frames of relive's preloaded library. What the library does for the program belongs to the program's
/// call site, and its frame at the start of a thread carries no information.
fn without_runtime_frames(stack: &RawStack, modules: &Modules) -> RawStack {
    let mut own = RawStack::default();
    for (index, &address) in stack.addresses.iter().enumerate() {
        if modules.find(address).is_some_and(Module::is_runtime) {
            continue;
        }
        if stack.exact.contains(&index) {
            own.exact.push(own.addresses.len());
        }
        own.addresses.push(address);
        own.slots.extend(stack.slots.get(index));
    }
    own
}
