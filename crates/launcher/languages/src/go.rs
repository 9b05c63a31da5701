//! Goroutines: their stacks, their origins, and the channels and mutexes on which they wait.
//!
//! Stacks come from the program's `.gopclntab`, and layouts from its type descriptors, so a stripped program works too.

mod layout;
mod timers;
mod types;
mod waits;

use crate::process::{NativeThread, Process};
use crate::{LogicalThread, Role, Unreadable, Wait};
use layout::Layout;
use relive_debuginfo::names::{Frame, base_name};
use relive_debuginfo::stacks::RawModule;
use std::ops::Range;

/// The most goroutines that are read, and the most timers of one processor.
const GOROUTINES_MAX: u64 = 1 << 16;
/// States of a goroutine. The garbage collector adds a bit while it scans the stack.
const RUNNABLE: u64 = 1;
const RUNNING: u64 = 2;
const IN_SYSCALL: u64 = 3;
const WAITING: u64 = 4;
const COPIES_STACK: u64 = 8;
const PREEMPTED: u64 = 9;
/// It is parked, and the profile of leaked goroutines has found it.
const LEAKED: u64 = 10;
const UNUSED: [u64; 3] = [0, 6, 11];
const STATE_MASK: u64 = 0xfff;
/// The position of r14 among the registers of a thread. Go's code has the goroutine there.
const R14: usize = 6;
/// The functions in which a goroutine ends its process.
const EXITS: [&str; 4] = ["runtime.exit", "syscall.Exit", "runtime.fatalpanic", "runtime.fatalthrow"];

#[derive(Debug)]
pub(crate) struct Runtime {
    layout: Layout,
    module: RawModule,
}

fn name(frame: &Frame) -> &str {
    frame.function.as_deref().unwrap_or_default()
}

/// Whether this function, as the start of a goroutine or of a timer, never ends a wait of the program. The alarm of
/// `go test` only reports that the tests take too long.
fn is_housekeeping(function: &str) -> bool {
    function.starts_with("runtime.") && function != "runtime.main" || function.starts_with("testing.(*M).startAlarm")
}

impl Runtime {
    pub(crate) fn find(process: &Process<'_>, module: &RawModule) -> Result<Self, Unreadable> {
        let tables = process.image.unwinder.go_tables(module.start);
        let layout = tables.and_then(|tables| Layout::find(process, module, tables));
        let unknown = || Unreadable::Version(format!("the Go program {}", base_name(module.path())));
        Ok(Self { layout: layout.ok_or_else(unknown)?, module: module.clone() })
    }

    pub(crate) fn id_offset(&self) -> u64 {
        self.layout.goroutine.id
    }

    /// The name of the function at `address`; empty outside Go's code.
    fn function<'a>(&self, process: &Process<'a>, address: u64) -> &'a str {
        let tables = process.image.unwinder.go_tables(self.module.start);
        let found = tables.and_then(|tables| tables.function_around(address.wrapping_sub(self.module.bias)));
        found.map_or("", |(name, _)| name)
    }

    /// The first words of the elements of the slice at `address`.
    fn pointers(process: &Process<'_>, address: u64, stride: u64) -> Vec<u64> {
        let [elements, length] = process.words(address, 2)[..] else { return Vec::new() };
        process
            .words(elements, length.min(GOROUTINES_MAX) * stride / 8)
            .into_iter()
            .step_by(stride as usize / 8)
            .collect()
    }

    /// Whether [`Self::pointers`] has returned all elements of the slice at `address`.
    fn is_whole(process: &Process<'_>, address: u64, pointers: &[u64]) -> bool {
        process.word(address, 8) == Some(pointers.len() as u64)
    }

    fn state(&self, process: &Process<'_>, goroutine: u64) -> Option<u64> {
        Some(process.number(goroutine, self.layout.goroutine.status, 4)? & STATE_MASK)
    }

    fn stack_of(process: &Process<'_>, goroutine: u64) -> Option<Range<u64>> {
        Some(process.word(goroutine, 0)?..process.word(goroutine, 8)?)
    }

    /// The goroutine at `address`, which has not ended. Its wait is [`Wait::Native`] if it is parked.
    fn goroutine(&self, process: &Process<'_>, address: u64, threads: &[NativeThread]) -> Option<LogicalThread> {
        let offsets = &self.layout.goroutine;
        let state = self.state(process, address)?;
        let bounds = Self::stack_of(process, address)?;
        let saved = |pc, sp| Some([process.word(address, pc)?, process.word(address, sp)?, 0, 0, 0, 0, 0, 0]);
        let registers = match threads.iter().find(|thread| bounds.contains(&thread.stack_pointer())) {
            Some(thread) if state == RUNNING => thread.registers,
            _ if state == IN_SYSCALL => saved(offsets.syscall_pc, offsets.syscall_sp)?,
            _ => saved(offsets.saved_pc, offsets.saved_sp)?,
        };
        let stack = process.stack(registers, bounds.end);
        let start = self.function(process, process.word(address, offsets.start_pc)?);
        // A finalizer of the user runs in one of the runtime's goroutines.
        let is_internal = is_housekeeping(start) && stack.iter().all(|frame| frame.is_standard);
        let wait = match state {
            WAITING | LEAKED => Wait::Native,
            RUNNING if stack.iter().any(|frame| EXITS.contains(&name(frame))) => Wait::Exits,
            RUNNABLE | RUNNING | COPIES_STACK | PREEMPTED => Wait::Running,
            IN_SYSCALL => Wait::Unknown("is in a system call, or in C code".to_owned()),
            _ => Wait::Unknown(format!("is in the unknown state {state}")),
        };
        let role = match wait {
            _ if !is_internal => Role::Program,
            // The runtime lets the user's goroutines wait on channels for its own.
            Wait::Running => Role::Driver,
            _ => Role::Housekeeping,
        };
        Some(LogicalThread {
            name: format!("goroutine {}", process.word(address, offsets.id)?),
            native: None,
            origin: process.image.symbols.positions(process.word(address, offsets.go_pc)?.wrapping_sub(1)),
            role,
            wait,
            stack,
        })
    }

    pub(crate) fn running_on(&self, process: &Process<'_>, thread: &NativeThread) -> Option<LogicalThread> {
        // C code and assembly use the register for other things.
        let candidates = [Some(thread.registers[R14]), process.word(thread.fs_base.wrapping_sub(8), 0)];
        let is_running = |&it: &u64| Self::stack_of(process, it).is_some_and(|it| it.contains(&thread.stack_pointer()));
        let running = candidates.into_iter().flatten().find(is_running)?;
        let users =
            process.pointer(process.pointer(running, self.layout.goroutine.machine)?, self.layout.machine.current)?;
        self.goroutine(process, users, std::slice::from_ref(thread))
    }

    /// Whether Go's runtime has called the vDSO on `thread`, from where its stack cannot be unwound.
    fn is_in_vdso(&self, process: &Process<'_>, thread: &NativeThread) -> bool {
        let goroutine = process.pointer(thread.fs_base.wrapping_sub(8), 0);
        let Some(machine) = goroutine.and_then(|it| process.pointer(it, self.layout.goroutine.machine)) else {
            return false;
        };
        let stack = process.pointer(machine, 0).and_then(|scheduler| Self::stack_of(process, scheduler));
        stack.is_some_and(|stack| stack.contains(&thread.stack_pointer()))
            && process.pointer(machine, self.layout.machine.vdso_sp).is_some()
    }

    pub(crate) fn threads(&self, process: &Process<'_>) -> Vec<LogicalThread> {
        let timers = self.timers(process);
        let mut all = Vec::new();
        let addresses = Self::pointers(process, self.layout.goroutines, 8);
        let mut is_whole = Self::is_whole(process, self.layout.goroutines, &addresses);
        for address in addresses {
            if self.state(process, address).is_some_and(|state| UNUSED.contains(&state)) {
                continue;
            }
            let Some(mut goroutine) = self.goroutine(process, address, process.threads) else {
                is_whole = false;
                continue;
            };
            if goroutine.wait == Wait::Native {
                goroutine.wait = self.wait(process, address, &goroutine.stack, &timers);
            }
            all.push(goroutine);
        }
        all.extend(timers.functions);
        // A thread of a C library may call back into Go.
        let natives = process.threads.iter().filter(|it| !self.is_in_vdso(process, it)).map(|it| process.native(it));
        all.extend(natives.filter(|thread| !thread.stack.iter().any(|frame| name(frame).starts_with("runtime."))));
        if !is_whole {
            all.push(LogicalThread::unread(&format!(
                "some goroutines are missing; relive reads {GOROUTINES_MAX} at most"
            )));
        }
        all
    }
}
