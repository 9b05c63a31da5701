//! Tracks calls into a library whose own code is not instrumented. When a tracked function returns, the sink reports
//! what it did to its caller's memory.
//!
//! Code at the function's entry saves its arguments and the stack pointer. Code before each `ret` in the library
//! compares the stack pointer with the saved one. Entry and return are thus matched by the stack alone, through any
//! chain of tail calls. Calls from inside the library are ignored. Each thread tracks one call at a time. A call that
//! is left by a jump, or is interrupted by a signal handler that makes a tracked call, is reported as abandoned.

use crate::descriptor::Kind;
use crate::layout::{tool, word};
use crate::routines::Routine;
use crate::segment::Segment;
use crate::stored::Stored;
use crate::{Accesses, Sink};
use core::ops::Range;
use relive_dbi::{CleanCall, Condition, Flow, Gpr, Inserter, Operand, Site, ToolMemory};

/// Maximum number of saved arguments: those that are passed in registers.
pub(crate) const ARGUMENTS: usize = 6;
const REGISTERS: [Gpr; ARGUMENTS] = [Gpr::RDI, Gpr::RSI, Gpr::RDX, Gpr::RCX, Gpr::R8, Gpr::R9];
const RAX: usize = 0;
const RSP: usize = 4;

/// A library function whose calls are tracked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrackedFunction {
    /// The sink's identifier for the function.
    pub number: u32,
    /// How many leading arguments to save, at most 6.
    pub arguments: u8,
    /// The index of the `va_list` argument, if there is one.
    pub list: Option<u8>,
    /// Whether the result is returned in a vector register.
    pub floating: bool,
}

/// Set in the saved function number if the result is in a vector register.
pub(crate) const FLOATING: u32 = 1 << 31;

/// A tracked call that is about to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrackedCall {
    /// The function's [`TrackedFunction::number`].
    pub number: u32,
    /// The arguments at entry. Only as many are valid as were requested.
    pub arguments: [u64; ARGUMENTS],
    /// The first two words of the `va_list` at entry.
    pub list: [u64; 2],
    /// The value of rax.
    pub result: u64,
    /// The stack pointer, which points to the return address.
    pub stack: u64,
}

/// Emits the tracking code if the instruction is the entry of a tracked function, or a `ret` through which one may
/// return.
pub(crate) fn insert<S: Sink>(sink: &S, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
    if let Some(tracked) = sink.tracked_function(site.ip()) {
        begin(insert, tracked);
    }
    if matches!(site.flow(), Flow::Return(_)) && sink.may_return(site.ip()) {
        end(insert);
    }
}

fn begin(insert: &mut Inserter<'_, '_>, tracked: TrackedFunction) {
    let wanted = &REGISTERS[..usize::from(tracked.arguments)];
    let register = scratch_excluding(insert, wanted);
    insert.assume_flags_dead();
    let code = insert.code();
    code.load(register, Operand::at(Gpr::RSP, 0));
    code.compare(register, tool(word::LIBRARY));
    let outside = code.jump_if(Condition::Below);
    code.compare(register, tool(word::LIBRARY_END));
    let within = code.jump_if(Condition::Below);
    code.bind(outside);
    code.compare_with_zero(tool(word::RETURNS));
    insert.cold_path(Condition::NotEqual, |path| path.routine(Routine::Abandoned.number(), register));
    let code = insert.code();
    for (number, &argument) in wanted.iter().enumerate() {
        code.store(tool(word::ARGUMENTS + number), argument);
    }
    if let Some(list) = tracked.list.and_then(|list| wanted.get(usize::from(list))) {
        for part in 0..2 {
            code.load(register, Operand::at(*list, part * 8));
            code.store(tool(word::LIST + part as usize), register);
        }
    }
    let floating = if tracked.floating { FLOATING } else { 0 };
    code.store_immediate(tool(word::FUNCTION), tracked.number | floating);
    code.store(tool(word::RETURNS), Gpr::RSP);
    code.bind(within);
    insert.give_back(register);
}

fn end(insert: &mut Inserter<'_, '_>) {
    insert.read(Gpr::RAX);
    let link = insert.scratch().expect("a scratch register is free");
    insert.assume_flags_dead();
    insert.code().compare(Gpr::RSP, tool(word::RETURNS));
    insert.cold_path(Condition::Equal, |path| path.routine(Routine::Returned.number(), link));
    insert.give_back(link);
}

/// Borrows a register that is not in `others`, even if those are dead because the function never reads them.
fn scratch_excluding(insert: &mut Inserter<'_, '_>, others: &[Gpr]) -> Gpr {
    let mut held = [None; ARGUMENTS];
    for slot in &mut held {
        let register = insert.scratch().expect("a scratch register is free");
        if !others.contains(&register) {
            held.into_iter().flatten().for_each(|register| insert.give_back(register));
            return register;
        }
        *slot = Some(register);
    }
    unreachable!("no scratch register besides the argument registers")
}

/// Stores the library's address range in a new thread's slots. Calls from that range are not tracked.
pub(crate) fn attach(memory: &mut ToolMemory<'_>, library: &Range<u64>) {
    memory.set_word(word::LIBRARY, library.start);
    memory.set_word(word::LIBRARY_END, library.end);
}

/// Handles the clean call for the return of a tracked function. Only in exact mode do all registers hold the program's
/// values.
pub(crate) fn returned<S: Sink>(accesses: &Accesses<'_, S>, clean_call: &mut CleanCall<'_>) {
    let context = *clean_call.context();
    let memory = clean_call.memory();
    let call = TrackedCall {
        number: number(memory),
        arguments: core::array::from_fn(|number| memory.word(word::ARGUMENTS + number)),
        list: [memory.word(word::LIST), memory.word(word::LIST + 1)],
        result: context.general[RAX],
        stack: context.general[RSP],
    };
    memory.set_word(word::RETURNS, 0);
    let mut segment = Segment { accesses, memory, stored: Stored::Unknown };
    accesses.sink.returned(&call, &mut |range, kind| {
        // The function has already written the bytes, so they can be read from the destination.
        segment.stored = if kind == Kind::Write { Stored::Copied(range.start) } else { Stored::Unknown };
        segment.touch(&context, range.start, range.end.wrapping_sub(range.start), kind);
    });
}

fn number(memory: &ToolMemory<'_>) -> u32 {
    memory.word(word::FUNCTION) as u32 & !FLOATING
}

/// Handles the clean call for a tracked call that starts before the previous one has returned.
pub(crate) fn abandoned<S: Sink>(accesses: &Accesses<'_, S>, clean_call: &mut CleanCall<'_>) {
    accesses.sink.abandoned(number(clean_call.memory()));
}
