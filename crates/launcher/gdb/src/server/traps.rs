//! Takes gdb's breakpoints and watchpoints. The translator implements them, so hardware has no part in either.

use super::entries::{Exports, Placement};
use super::target::Debuggee;
use gdbstub::target::TargetResult;
use gdbstub::target::ext::breakpoints::{
    Breakpoints, HwBreakpoint, HwBreakpointOps, HwWatchpoint, HwWatchpointOps, SwBreakpoint, SwBreakpointOps, WatchKind,
};
use gdbstub::target::ext::catch_syscalls::{CatchSyscalls, SyscallNumbers};
use iced_x86::{Code, Instruction};
use relive_checkpoints::pass::Traps;
use relive_trace::control::debugger::conditions::CONDITIONS_MAX;
use relive_trace::control::debugger::{BREAKPOINTS_MAX, WATCHES_MAX, Watch};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// The longest watched range. The process compares all of it after each system call.
const WATCH_BYTES_MAX: u64 = 1 << 24;

pub(super) fn kind_of(watch: Watch) -> WatchKind {
    match (watch.on_read, watch.on_write) {
        (true, true) => WatchKind::ReadWrite,
        (true, false) => WatchKind::Read,
        (false, _) => WatchKind::Write,
    }
}

fn watch_of(address: u64, bytes: u64, kind: WatchKind) -> Option<Watch> {
    let is_valid = (1..=WATCH_BYTES_MAX).contains(&bytes) && address.checked_add(bytes).is_some();
    let (on_read, on_write) = (kind != WatchKind::Write, kind != WatchKind::Read);
    is_valid.then_some(Watch { address, bytes: bytes as u32, on_read, on_write, on_equal_write: false })
}

/// The client's breakpoints.
#[derive(Debug, Default)]
pub(super) struct Inserted {
    /// The conditions of each one that is set.
    pub(super) set: BTreeMap<u64, Vec<Vec<u8>>>,
    placements: BTreeMap<u64, Placement>,
    /// By the address at which the process halts: the moved breakpoint and its prologue. gdb removes its breakpoints at
    /// each stop, so these stay.
    pub(super) shown: BTreeMap<u64, (u64, Vec<Instruction>)>,
    exports: Exports,
}

/// After a prologue that sets up a frame, the process has neither the registers of a condition, nor a return address on top.
fn has_no_effect(prologue: &[Instruction]) -> bool {
    prologue.iter().all(|instruction| instruction.code() == Code::Endbr64)
}

impl Inserted {
    /// Adds the breakpoint at `address` to `traps`, if there has been one. gdb evaluates its condition itself.
    pub(super) fn arm_removed(&self, address: u64, traps: &mut Traps) {
        match self.placements.get(&address) {
            Some(Placement::Plain) => _ = traps.breakpoints.insert(address),
            Some(Placement::Moved { entries, prologue }) => {
                traps.entries.extend(entries);
                traps.breakpoints.extend(entries);
                if has_no_effect(prologue) {
                    traps.intercepted.insert(address);
                    traps.breakpoints.insert(address);
                }
            }
            Some(Placement::Refused) | None => {}
        }
    }

    /// Replaces the breakpoints in `traps`.
    pub(super) fn arm(&self, traps: &mut Traps) {
        *traps = Traps { watches: std::mem::take(&mut traps.watches), syscalls: traps.syscalls, ..Traps::NONE };
        for (&address, conditions) in &self.set {
            assert!(self.placements.contains_key(&address), "a breakpoint is placed before it is set");
            let mut addresses = vec![address];
            if let Some(Placement::Moved { entries, prologue }) = self.placements.get(&address) {
                traps.entries.extend(entries);
                traps.breakpoints.extend(entries);
                if has_no_effect(prologue) {
                    traps.intercepted.insert(address);
                    addresses.extend(entries);
                }
            }
            traps.breakpoints.insert(address);
            if traps.conditions.len() + addresses.len() * conditions.len() <= CONDITIONS_MAX {
                for address in addresses {
                    traps.conditions.extend(conditions.iter().map(|code| (address, code.clone())));
                }
            }
        }
        assert!(traps.conditions.len() <= CONDITIONS_MAX, "the conditions fit into the control block");
    }
}

impl Debuggee<'_> {
    /// Returns `false` if the breakpoint cannot work.
    pub(super) fn set_breakpoint(&mut self, address: u64, conditions: Vec<Vec<u8>>) -> bool {
        let inserted = &mut self.breakpoints;
        let library = &self.timeline.replayer.runtime().library;
        let placement = match (&self.memory, self.timeline.link()) {
            (Some(memory), Some(link))
                if !self.timeline.replayer.recording().is_at_syscall_level(self.timeline.image) =>
            {
                inserted.exports.place(memory, library, link.runtime[0].load(Relaxed), address)
            }
            _ => Placement::Plain,
        };
        if let Placement::Moved { entries, prologue } = &placement {
            inserted.shown.extend(entries.iter().map(|&entry| (entry, (address, prologue.clone()))));
        }
        let fits = inserted.set.len() + inserted.shown.len() < BREAKPOINTS_MAX && address < u64::MAX;
        if matches!(placement, Placement::Refused) {
            // gdb silently disables a library's breakpoint that it cannot insert.
            self.say(&format!(
                "the replay cannot stop at {address:#x}, inside the dynamic loader or the unwinder; use --ptrace"
            ));
            return false;
        }
        if !fits {
            return false;
        }
        inserted.placements.insert(address, placement);
        inserted.set.insert(address, conditions);
        true
    }
}

impl CatchSyscalls for Debuggee<'_> {
    fn enable_catch_syscalls(&mut self, numbers: Option<SyscallNumbers<'_, u64>>) -> TargetResult<(), Self> {
        let caught = &mut self.timeline.traps.syscalls;
        caught.fill(if numbers.is_none() { u64::MAX } else { 0 });
        for number in numbers.into_iter().flatten() {
            if let Some(bits) = caught.get_mut(number as usize / 64) {
                *bits |= 1 << (number % 64);
            }
        }
        Ok(())
    }

    fn disable_catch_syscalls(&mut self) -> TargetResult<(), Self> {
        self.timeline.traps.syscalls.fill(0);
        Ok(())
    }
}

impl Breakpoints for Debuggee<'_> {
    fn support_sw_breakpoint(&mut self) -> Option<SwBreakpointOps<'_, Self>> {
        Some(self)
    }

    fn support_hw_breakpoint(&mut self) -> Option<HwBreakpointOps<'_, Self>> {
        Some(self)
    }

    fn support_hw_watchpoint(&mut self) -> Option<HwWatchpointOps<'_, Self>> {
        Some(self)
    }
}

impl SwBreakpoint for Debuggee<'_> {
    fn add_sw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        Ok(self.set_breakpoint(address, Vec::new()))
    }

    fn remove_sw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        self.breakpoints.set.remove(&address);
        Ok(true)
    }
}

impl HwBreakpoint for Debuggee<'_> {
    fn add_hw_breakpoint(&mut self, address: u64, kind: usize) -> TargetResult<bool, Self> {
        self.add_sw_breakpoint(address, kind)
    }

    fn remove_hw_breakpoint(&mut self, address: u64, kind: usize) -> TargetResult<bool, Self> {
        self.remove_sw_breakpoint(address, kind)
    }
}

impl HwWatchpoint for Debuggee<'_> {
    fn add_hw_watchpoint(&mut self, address: u64, bytes: u64, kind: WatchKind) -> TargetResult<bool, Self> {
        let watches = &mut self.timeline.traps.watches;
        let watch = if watches.len() < WATCHES_MAX { watch_of(address, bytes, kind) } else { None };
        watches.extend(watch);
        Ok(watch.is_some())
    }

    fn remove_hw_watchpoint(&mut self, address: u64, bytes: u64, kind: WatchKind) -> TargetResult<bool, Self> {
        let watches = &mut self.timeline.traps.watches;
        if let Some(index) = watches.iter().position(|&watch| Some(watch) == watch_of(address, bytes, kind)) {
            watches.remove(index);
        }
        Ok(true)
    }
}
