//! Takes gdb's breakpoints and watchpoints. The translator implements them, so hardware has no part in either.

use super::target::Debuggee;
use gdbstub::target::TargetResult;
use gdbstub::target::ext::breakpoints::{
    Breakpoints, HwBreakpoint, HwBreakpointOps, HwWatchpoint, HwWatchpointOps, SwBreakpoint, SwBreakpointOps, WatchKind,
};
use relive_trace::control::debugger::{BREAKPOINTS_MAX, WATCHES_MAX, Watch};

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
    is_valid.then_some(Watch { address, bytes: bytes as u32, on_read, on_write })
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
        let breakpoints = &mut self.timeline.traps.breakpoints;
        let fits = breakpoints.len() < BREAKPOINTS_MAX && address < u64::MAX;
        breakpoints.extend(fits.then_some(address));
        Ok(fits)
    }

    fn remove_sw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        self.timeline.traps.breakpoints.remove(&address);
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
        let watch = watch_of(address, bytes, kind).filter(|_| watches.len() < WATCHES_MAX);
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
