//! Offline stack unwinding: turns stack snapshots into frame addresses, and code mappings into whole modules.
//!
//! The replayed process has neither the time nor the memory to unwind, so it copies its registers and part of its
//! stack. This module finds the callers with the files' call frame information (DWARF 5, section 6.4; for `.eh_frame`,
//! System V ABI, AMD64 supplement, section 4.2.4). It needs no symbols.
//!
//! A stack ends where its next frame can't be determined.

mod frames;
mod machine;
mod modules;
mod one_file;
mod signal;
mod stubs;
mod tables;
mod unwind;

use crate::go::GoTables;
use crate::raw::{RawModule, RawReport, RawStack, StackSnapshot};
pub(crate) use frames::Frames;
use machine::{Origin, Registers};
use modules::{Module, Modules};
pub use one_file::FileUnwinder;
use std::ops::Range;
use std::path::PathBuf;
use tables::Tables;

/// Returns `raw` with whole, deduplicated modules, and with each snapshot unwound to addresses. `relocated` is as in
/// [`crate::Options`].
///
/// Frames in relive's preloaded library are dropped, and synchronisation objects in it get address 0. Modules that are
/// already whole and stacks that already have addresses are unchanged.
pub fn located(raw: &RawReport, relocated: &[(PathBuf, PathBuf)]) -> RawReport {
    let mut found = raw.clone();
    let modules = Modules::new(&raw.modules, relocated);
    for stack in stacks(&mut found) {
        if let Some(snapshot) = stack.snapshot.take() {
            *stack = without_runtime_frames(&unwind::unwind(&modules, &snapshot), &modules);
        }
    }
    for access in found.races.iter_mut().flat_map(|race| &mut race.accesses) {
        for sync in [&mut access.before, &mut access.after].into_iter().flatten() {
            // An object in relive's library represents something that has no address in the program.
            if modules.find(sync.object).is_some_and(Module::is_runtime) {
                sync.object = 0;
            }
        }
    }
    found.modules = modules.into_raw();
    found.images = raw.images.iter().map(|image| located(image, relocated)).collect();
    found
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
        let modules = Modules::new(&raw, &[]);
        Self { raw, modules }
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

/// All stacks in a report.
fn stacks(raw: &mut RawReport) -> impl Iterator<Item = &mut RawStack> {
    let created = raw.threads.iter_mut().map(|thread| &mut thread.created);
    let of_races = raw.races.iter_mut().flat_map(|race| {
        let block = race.block.iter_mut();
        let origins = block.flat_map(|block| [Some(&mut block.allocated), block.freed.as_mut()]).flatten();
        let accesses = race.accesses.iter_mut().flat_map(|access| {
            let locks = access.locks.iter_mut().map(|lock| &mut lock.stack);
            std::iter::once(&mut access.stack).chain(locks)
        });
        accesses.chain(origins.map(|origin| &mut origin.stack))
    });
    created.chain(of_races)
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
