//! The rows of lines, calls and returns.

use super::Walk;
use crate::LogError;
use crate::points::{Action, Expressions, Function};
use crate::program::is_source;
use crate::row::{Event, Values};
use relive_checkpoints::inspector::Inspector;
use relive_checkpoints::machine::{Halted, RSP};
use relive_checkpoints::threads::{Context, RIP, Thread};
use relive_debuginfo::names::Frame;
use relive_debuginfo::names::values::Machine;
use relive_trace::control::debugger::{BREAKPOINTS_MAX, Moment};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A chain of tail calls shows only so many of its returns.
const TAIL_CALLS_MAX: usize = 64;

/// The calls of one frame that have not returned. There are several after tail calls.
struct Calls {
    functions: Vec<Rc<Function>>,
    return_address: u64,
}

/// What has begun at earlier breakpoints. A stack address stands for one frame of one thread or goroutine.
#[derive(Default)]
pub(super) struct Open {
    /// By their canonical frame address.
    calls: BTreeMap<u64, Calls>,
    /// The registers of each thread at its last breakpoint.
    last_hits: BTreeMap<u32, Context>,
    /// By stack pointer: the breakpoint to which a signal handler will return.
    interrupted: BTreeMap<u64, u64>,
    repeats: BTreeSet<Repeat>,
}

/// A breakpoint that a line is about to pass, although it has had its row.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Repeat {
    frame: Option<u64>,
    address: u64,
    line: Option<u32>,
}

impl Open {
    /// A signal handler is about to run. If the thread has not left its breakpoint, it will halt there a second time.
    pub(super) fn interrupt(&mut self, thread: &Thread) {
        let now = &thread.context;
        if self.last_hits.get(&thread.index).is_some_and(|hit| hit[RIP] == now[RIP] && hit[RSP] == now[RSP]) {
            self.interrupted.insert(now[RSP], now[RIP]);
        }
    }
}

fn shown(expressions: &Expressions, machine: &Halted<'_>) -> Values {
    expressions.iter().map(|(name, expression)| (name.clone(), expression.show(machine))).collect()
}

fn returned(function: &Function, machine: &Halted<'_>) -> Event {
    Event::Return { function: function.name.clone(), results: shown(&function.results, machine) }
}

impl Walk<'_, '_, '_> {
    /// The line of the instruction before that of `thread`, such as a call that has returned.
    pub(super) fn place_before(&mut self, inspector: &mut Inspector<'_>, thread: &Thread) -> Result<Frame, LogError> {
        match self.program.symbols.frames(thread.context[RIP], true).into_iter().find(is_source) {
            Some(own) => Ok(own),
            None => Ok(self.program.place(inspector, thread)?),
        }
    }

    pub(super) fn at_instruction(
        &mut self,
        inspector: &mut Inspector<'_>,
        thread: &Thread,
        at: Moment,
    ) -> Result<(), LogError> {
        let address = thread.context[RIP];
        if !self.traps.breakpoints.contains(&address) {
            return Ok(());
        }
        self.open.last_hits.insert(thread.index, thread.context);
        if self.open.interrupted.remove(&thread.context[RSP]) == Some(address) {
            return Ok(());
        }
        self.after_tail_calls(inspector, thread, at)?;
        let Some(point) = self.points.by_address.get(&address).cloned() else { return Ok(()) };
        for (_, action) in &point.actions {
            let machine = Halted {
                modules: &self.program.thread_locals,
                memory: inspector.memory()?,
                thread,
                frame_rule: point.frame_rule,
            };
            let (place, event) = match action {
                Action::Line { place, values, repeats_at } => {
                    let repeat = |address| Repeat { frame: machine.frame_address(), address, line: place.line };
                    self.open.repeats.extend(repeats_at.map(repeat));
                    if self.open.repeats.remove(&repeat(address)) {
                        continue;
                    }
                    (place.clone(), Event::Line(shown(values, &machine)))
                }
                Action::Call(function) => {
                    let Function { name, place, arguments, .. } = &**function;
                    let event = Event::Call {
                        function: name.clone(),
                        is_inlined: place.inlined,
                        arguments: shown(arguments, &machine),
                    };
                    let frame = machine.frame_address();
                    if !self.begin_call(inspector, function, frame)? {
                        continue;
                    }
                    (if place.line.is_some() { place.clone() } else { self.program.place(inspector, thread)? }, event)
                }
                Action::Return(function) => {
                    let event = returned(function, &machine);
                    self.end_call(function, thread.context[RSP].wrapping_add(8));
                    let own = self.program.symbols.frames(address, false).pop().filter(|frame| frame.line.is_some());
                    (own.map_or_else(|| self.program.place(inspector, thread), Ok)?, event)
                }
            };
            self.list.push(self.program.row(inspector, thread, at, place, event)?)?;
        }
        Ok(())
    }

    /// Notes a call whose end may not be seen at a `ret` of its own. Returns `false` if a loop has led here.
    fn begin_call(
        &mut self,
        inspector: &mut Inspector<'_>,
        function: &Rc<Function>,
        frame: Option<u64>,
    ) -> Result<bool, LogError> {
        let (Some(frame), true) = (frame, function.may_jump_out || function.loops_to_entry) else { return Ok(true) };
        let Some([return_address]) = inspector.memory()?.words(frame.wrapping_sub(8)) else { return Ok(true) };
        let calls = self.open.calls.entry(frame).or_insert(Calls { functions: Vec::new(), return_address });
        let is_repeated = calls.functions.last().is_some_and(|last| Rc::ptr_eq(last, function));
        if calls.return_address == return_address && is_repeated && function.loops_to_entry {
            return Ok(false);
        }
        // An exception or a `longjmp` has left the earlier calls.
        if calls.return_address != return_address || is_repeated || calls.functions.len() == TAIL_CALLS_MAX {
            *calls = Calls { functions: Vec::new(), return_address };
        }
        calls.functions.push(Rc::clone(function));
        if function.may_jump_out
            && self.traps.breakpoints.insert(return_address)
            && self.traps.breakpoints.len() > BREAKPOINTS_MAX
        {
            let awaited = self.open.calls.values().map(|calls| calls.return_address);
            self.traps.breakpoints = self.points.by_address.keys().copied().chain(awaited).collect::<BTreeSet<u64>>();
        }
        if self.traps.breakpoints.len() > BREAKPOINTS_MAX { Err(LogError::TooMany) } else { Ok(true) }
    }

    fn end_call(&mut self, function: &Rc<Function>, frame: u64) {
        let Some(calls) = self.open.calls.get_mut(&frame) else { return };
        calls.functions.pop_if(|last| Rc::ptr_eq(last, function));
        if calls.functions.is_empty() {
            self.open.calls.remove(&frame);
        }
    }

    /// Logs the returns of the calls that have ended with a jump, if the thread is at their return address.
    fn after_tail_calls(&mut self, inspector: &mut Inspector<'_>, thread: &Thread, at: Moment) -> Result<(), LogError> {
        let ended = self.open.calls.remove(&thread.context[RSP]).filter(|it| it.return_address == thread.context[RIP]);
        for function in ended.iter().flat_map(|calls| calls.functions.iter().rev()) {
            let event = returned(
                function,
                &Halted { modules: &self.program.thread_locals, memory: inspector.memory()?, thread, frame_rule: None },
            );
            let place = self.place_before(inspector, thread)?;
            self.list.push(self.program.row(inspector, thread, at, place, event)?)?;
        }
        Ok(())
    }
}
