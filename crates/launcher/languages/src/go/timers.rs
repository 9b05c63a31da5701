//! The timers that may still wake a goroutine, or start one.
//!
//! A scheduler takes an expired timer from its list before it calls the timer's function. So while one is at work, the
//! lists may lack a timer.

use super::{Runtime, is_housekeeping, name};
use crate::process::Process;
use crate::{LogicalThread, Wait};
use relive_debuginfo::names::Frame;
use std::collections::BTreeSet;

const PROCESSOR_RUNS: u64 = 1;
const TIMER_IS_STOPPED: u64 = 3;
/// The functions of the timers that send to a channel, and of those that start a goroutine.
const SENDS: &str = "time.sendTime";
const STARTS: &str = "time.goFunc";
/// Offsets in a channel.
const CAPACITY: u64 = 8;
const ELEMENT_BYTES: u64 = 24;
/// The size of a `time.Time`.
const TIME_BYTES: u64 = 24;

/// The timers that have not expired.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The channels to which some of them will send.
    pub(super) channels: BTreeSet<u64>,
    /// The goroutines that the others will start.
    pub(super) functions: Vec<LogicalThread>,
    is_scheduler_busy: bool,
}

impl Timers {
    /// Whether `channel` may belong to a timer that the lists lack.
    pub(super) fn may_be_sending_to(&self, process: &Process<'_>, channel: u64) -> bool {
        self.is_scheduler_busy
            && process.word(channel, CAPACITY) == Some(1)
            && process.number(channel, ELEMENT_BYTES, 2) == Some(TIME_BYTES)
    }
}

/// Whether a scheduler with this stack may have taken a timer that starts a goroutine.
fn may_start_goroutine(stack: &[Frame]) -> bool {
    /// These only look at the lists. The functions that they call change them.
    const LOOKS: [&str; 2] = ["runtime.checkTimers", "runtime.(*timers).check"];
    let is_in = |wanted: &str| stack.iter().any(|frame| name(frame) == wanted);
    let changes_timers = |name: &str| name.to_ascii_lowercase().contains("timer") && !LOOKS.contains(&name);
    !is_in(SENDS) && (!is_in("runtime.schedule") || stack.iter().map(name).any(changes_timers))
}

impl Runtime {
    pub(super) fn timers(&self, process: &Process<'_>) -> Timers {
        let offsets = &self.layout.processor;
        let tables = process.image.unwinder.go_tables(self.module.start);
        let has_starting_timers = tables.is_none_or(|tables| !tables.functions_named(STARTS).is_empty());
        let mut timers = Timers::default();
        let mut is_whole = true;
        for processor in Self::pointers(process, self.layout.processors, 8) {
            let list = processor.wrapping_add(offsets.timers);
            let listed = Self::pointers(process, list, offsets.timer_stride);
            is_whole &= Self::is_whole(process, list, &listed);
            // A scheduler clears the last entry before it shortens the list.
            for timer in listed.into_iter().filter(|&timer| timer != 0) {
                is_whole &= self.add_timer(process, timer, &mut timers).is_some();
            }
            let Some(machine) = self.busy_scheduler(process, processor) else { continue };
            timers.is_scheduler_busy = true;
            if has_starting_timers && may_start_goroutine(&self.scheduler_stack(process, machine).unwrap_or_default()) {
                timers.functions.push(LogicalThread::driver());
            }
        }
        if !is_whole {
            timers.functions.push(LogicalThread::unread("relive could not read all of Go's timers"));
        }
        timers
    }

    /// The native thread that has `processor`, if it runs the scheduler and no goroutine.
    fn busy_scheduler(&self, process: &Process<'_>, processor: u64) -> Option<u64> {
        let runs = process.number(processor, self.layout.processor.status, 4)? == PROCESSOR_RUNS;
        let machine = process.pointer(processor, self.layout.processor.machine)?;
        (runs && process.pointer(machine, self.layout.machine.current).is_none()).then_some(machine)
    }

    fn scheduler_stack(&self, process: &Process<'_>, machine: u64) -> Option<Vec<Frame>> {
        let offsets = &self.layout.machine;
        let bounds = Self::stack_of(process, process.pointer(machine, 0)?)?;
        let registers = match process.pointer(machine, offsets.vdso_sp) {
            Some(stack_pointer) => [process.word(machine, offsets.vdso_pc)?, stack_pointer, 0, 0, 0, 0, 0, 0],
            None => process.threads.iter().find(|thread| bounds.contains(&thread.stack_pointer()))?.registers,
        };
        Some(process.stack(registers, bounds.end))
    }

    /// Returns `None` if the timer cannot be read.
    fn add_timer(&self, process: &Process<'_>, timer: u64, timers: &mut Timers) -> Option<()> {
        let offsets = &self.layout.processor;
        let status = offsets.timer_status.and_then(|status| process.number(timer, status, 4));
        if process.word(timer, offsets.timer_when)? == 0 || status == Some(TIMER_IS_STOPPED) {
            return Some(());
        }
        // A function value points to the address of its code.
        let function_of = |value: u64| Some(self.function(process, process.word(value, 0)?));
        let argument = process.word(timer, offsets.timer_argument)?;
        let function = match function_of(process.word(timer, offsets.timer_function)?)? {
            SENDS => {
                timers.channels.insert(argument);
                return Some(());
            }
            STARTS => function_of(argument)?,
            other => other,
        };
        if !is_housekeeping(function) {
            let wait = Wait::Timed(format!("will call {function}()"));
            timers.functions.push(LogicalThread { name: "a timer".to_owned(), wait, ..LogicalThread::default() });
        }
        Some(())
    }
}
