//! Where Go's runtime keeps its goroutines, processors and timers.

use super::types::Fields;
use crate::process::Process;
use iced_x86::{Decoder, DecoderOptions};
use relive_debuginfo::go::GoTables;
use relive_debuginfo::stacks::RawModule;

/// Offsets in a goroutine, the struct `g`. It begins with the two ends of its stack.
#[derive(Debug)]
pub(super) struct Goroutine {
    pub(super) machine: u64,
    pub(super) saved_sp: u64,
    pub(super) saved_pc: u64,
    pub(super) syscall_sp: u64,
    pub(super) syscall_pc: u64,
    pub(super) status: u64,
    pub(super) id: u64,
    /// The return address of its `go` statement, and the function that this has started.
    pub(super) go_pc: u64,
    pub(super) start_pc: u64,
    /// The first of its waits on channels.
    pub(super) waiting: u64,
}

/// Offsets in a wait on a channel or a semaphore, the struct `sudog`.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) goroutine: u64,
    pub(super) semaphore: u64,
    pub(super) channel: u64,
    pub(super) next: u64,
}

/// Offsets in a processor, the struct `p`, and in one of its timers.
#[derive(Debug)]
pub(super) struct Processor {
    pub(super) status: u64,
    pub(super) machine: u64,
    /// A slice whose elements have `timer_stride` bytes, and begin with a pointer to a timer.
    pub(super) timers: u64,
    pub(super) timer_stride: u64,
    pub(super) timer_when: u64,
    pub(super) timer_function: u64,
    pub(super) timer_argument: u64,
    /// Since Go 1.23 a stopped timer has no time instead.
    pub(super) timer_status: Option<u64>,
}

/// Offsets in a native thread, the struct `m`. It begins with the goroutine on whose stack the scheduler runs.
#[derive(Debug)]
pub(super) struct Machine {
    /// The user's goroutine.
    pub(super) current: u64,
    /// Where it has called the vDSO, while it is in there.
    pub(super) vdso_sp: u64,
    pub(super) vdso_pc: u64,
}

#[derive(Debug)]
pub(super) struct Layout {
    pub(super) goroutine: Goroutine,
    pub(super) waiter: Waiter,
    pub(super) processor: Processor,
    pub(super) machine: Machine,
    /// The addresses of the slices `allgs` and `allp`.
    pub(super) goroutines: u64,
    pub(super) processors: u64,
}

impl Layout {
    pub(super) fn find(process: &Process<'_>, module: &RawModule, tables: &GoTables) -> Option<Self> {
        let constants = process.constants_of(module);
        let of_goroutine = Fields::having(process, &constants, "atomicstatus")?;
        let of_processor = Fields::having(process, &constants, "runnext")?;
        let of_waiter = of_goroutine.behind(process, "waiting")?;
        let of_machine = of_goroutine.behind(process, "m")?;
        // Go 1.18 and older keep a flag in the lowest bit of an offset.
        if of_goroutine.offset("stackguard0")? != 16 {
            return None;
        }
        let goroutine = Goroutine::of(process, &of_goroutine)?;
        let is_main_goroutine = |first: u64| process.word(first, goroutine.id) == Some(1);
        let is_first_processor = |first: u64| process.number(first, 0, 4) == Some(0);
        Some(Self {
            goroutines: slice_used_by(process, module, tables, "runtime.allgadd", is_main_goroutine)?,
            processors: slice_used_by(process, module, tables, "runtime.timeSleepUntil", is_first_processor)?,
            waiter: Waiter {
                goroutine: of_waiter.offset("g")?,
                semaphore: of_waiter.offset("elem")?,
                channel: of_waiter.offset("c")?,
                next: of_waiter.offset("waitlink")?,
            },
            processor: Processor::of(process, &of_processor, &of_goroutine.behind(process, "timer")?)?,
            machine: Machine {
                current: of_machine.offset("curg")?,
                vdso_sp: of_machine.offset("vdsoSP")?,
                vdso_pc: of_machine.offset("vdsoPC")?,
            },
            goroutine,
        })
    }
}

impl Goroutine {
    fn of(process: &Process<'_>, fields: &Fields) -> Option<Self> {
        let saved = fields.type_of("sched")?.fields(process)?;
        Some(Self {
            machine: fields.offset("m")?,
            saved_sp: fields.offset("sched")?.checked_add(saved.offset("sp")?)?,
            saved_pc: fields.offset("sched")?.checked_add(saved.offset("pc")?)?,
            syscall_sp: fields.offset("syscallsp")?,
            syscall_pc: fields.offset("syscallpc")?,
            status: fields.offset("atomicstatus")?,
            id: fields.offset("goid")?,
            go_pc: fields.offset("gopc")?,
            start_pc: fields.offset("startpc")?,
            waiting: fields.offset("waiting")?,
        })
    }
}

impl Processor {
    fn of(process: &Process<'_>, fields: &Fields, timer: &Fields) -> Option<Self> {
        let mut timers = fields.offset("timers")?;
        let mut slice = fields.type_of("timers")?;
        // Go 1.23 has put the slice into a struct.
        if let Some(wrapper) = slice.fields(process) {
            timers = timers.checked_add(wrapper.offset("heap")?)?;
            slice = wrapper.type_of("heap")?;
        }
        Some(Self {
            status: fields.offset("status")?,
            machine: fields.offset("m")?,
            timers,
            timer_stride: slice.element(process)?.size(process).filter(|size| (8..=64).contains(size))?,
            timer_when: timer.offset("when")?,
            timer_function: timer.offset("f")?,
            // An interface has its type first.
            timer_argument: timer.offset("arg")?.checked_add(8)?,
            timer_status: timer.offset("status"),
        })
    }
}

/// The global slice of pointers that `function` uses, and whose first pointer passes `is_first`. A stripped program has no
/// symbol for it.
fn slice_used_by(
    process: &Process<'_>,
    module: &RawModule,
    tables: &GoTables,
    function: &str,
    is_first: impl Fn(u64) -> bool,
) -> Option<u64> {
    let is_wanted = |&address: &u64| match process.words(address, 3)[..] {
        [elements, length, capacity] if (1..=capacity).contains(&length) && capacity < elements => {
            process.pointer(elements, 0).is_some_and(&is_first)
        }
        _ => false,
    };
    tables.functions_named(function).into_iter().find_map(|code| {
        let start = code.start.wrapping_add(module.bias);
        let bytes = process.bytes(start, code.end.saturating_sub(code.start).min(1 << 16));
        let instructions = Decoder::with_ip(64, &bytes, start, DecoderOptions::NONE).into_iter();
        let globals = instructions.filter(iced_x86::Instruction::is_ip_rel_memory_operand);
        globals.map(|instruction| instruction.ip_rel_memory_address()).find(is_wanted)
    })
}
