//! Goes from the system call that has written a text back to the user's call that put it into the buffer.

use super::matcher::Match;
use super::running;
use crate::program::{Program, STACK_WORDS, is_source, snapshot, users_index};
use crate::row::Stage;
use iced_x86::{Decoder, DecoderOptions, Instruction};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Inspector, Sought, Step};
use relive_checkpoints::machine::{R14, RDI, RSI, RSP};
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use relive_trace::control::debugger::Moment;

/// The most buffers through which a byte is followed.
const COPIES_MAX: usize = 8;
/// The lengths of a call instruction.
const CALL_BYTES: std::ops::RangeInclusive<u64> = 2..=8;

fn present_stack(program: &mut Program<'_>, inspector: &mut Inspector<'_>) -> Result<Vec<Frame>, EngineError> {
    program.refresh(inspector)?;
    let thread = running(inspector)?;
    program.stack(inspector, &thread)
}

/// Goes to the moment of the row for `found`. A store before `since` belongs to an earlier print of the same bytes.
pub(super) fn go_to_print(
    program: &mut Program<'_>,
    inspector: &mut Inspector<'_>,
    found: &Match,
    since: Moment,
) -> Result<Stage, EngineError> {
    inspector.go_to(found.at)?;
    if found.is_copied {
        return Ok(Stage::Flush);
    }
    let has_source = present_stack(program, inspector)?.iter().any(is_source);
    if program.is_python() {
        // Python buffers references to its strings, so only the making of a string leaves a store to find.
        for address in if has_source && found.is_alone { vec![] } else { vec![found.last_address, found.address] } {
            if go_to_store(program, inspector, address, found.previous_write)? {
                return Ok(Stage::Format);
            }
            inspector.go_to(found.at)?;
        }
        return Ok(Stage::Flush);
    }
    let is_constant = inspector.mappings()?.iter().any(|it| it.range.contains(&found.address) && !it.is_writable());
    let is_print = is_constant || go_to_store(program, inspector, found.address, since)?;
    if !is_print {
        inspector.go_to(found.at)?;
    }
    go_to_users_call(program, inspector)?;
    Ok(if is_print { Stage::Print } else { Stage::Flush })
}

/// Goes back to where the program has stored the byte at `address`. That passes over the copies that a library has made by
/// itself, such as those of a test harness. Returns whether there is such a store after `since`.
fn go_to_store(
    program: &mut Program<'_>,
    inspector: &mut Inspector<'_>,
    mut address: u64,
    since: Moment,
) -> Result<bool, EngineError> {
    let byte = inspector.read(address, 1)?;
    for _ in 0..COPIES_MAX {
        let sought = Sought { writes: Some(address..address + 1), since: since.clock, ..Sought::default() };
        let hit = inspector.last_hit(&sought, inspector.present_stop()?.at)?;
        let Some(store) = hit.and_then(|hit| hit.stop.access) else { return Ok(false) };
        let step = inspector.go_to(store)?;
        let stack = present_stack(program, inspector)?;
        let is_in_libc = stack.first().is_some_and(frames::is_system_module);
        if program.is_python() && !is_in_libc {
            // A string that an import has made is a constant of the program.
            let is_import =
                |frame: &Frame| frame.file.as_deref().is_some_and(|file| file.starts_with("<frozen importlib"));
            return Ok(stack.iter().find(|frame| is_source(frame) || is_import(frame)).is_some_and(is_source));
        }
        let has_lines = stack.iter().any(|frame| frame.line.is_some() && !frames::is_system_module(frame));
        if !program.is_python() && (stack.iter().any(is_source) || !has_lines) {
            return Ok(true);
        }
        let Some(source) = copied_from(inspector, &step, address, &byte)? else { break };
        address = source;
    }
    Ok(false)
}

/// The source of `byte`, if `store` is about to copy it to `address`. `memcpy` advances its two pointers together, but may
/// have overwritten one of them in its last steps.
fn copied_from(
    inspector: &mut Inspector<'_>,
    store: &Step,
    address: u64,
    byte: &[u8],
) -> Result<Option<u64>, EngineError> {
    let earlier = inspector.steps_before(store.thread, store.at, 1)?;
    inspector.go_to(store.at)?;
    for step in earlier.iter().filter(|step| step.general[RSP] == store.general[RSP]).chain([store]) {
        let source = address.wrapping_sub(step.general[RDI]).wrapping_add(step.general[RSI]);
        if inspector.read(source, 1)? == byte {
            return Ok(Some(source));
        }
    }
    Ok(None)
}

/// The last jump before `now` out of the function that `call` enters, if that is the user's. Such a tail call leaves no frame.
fn tail_call(
    program: &Program<'_>,
    inspector: &mut Inspector<'_>,
    call: &Step,
    now: Moment,
) -> Result<Option<Moment>, EngineError> {
    let entry = call.instruction.near_branch_target();
    let code = program.unwinder.functions(entry).into_iter().find(|code| code.start == entry);
    let (Some(code), true) = (code, program.symbols.frames(entry, false).iter().any(is_source)) else {
        return Ok(None);
    };
    let bytes = inspector.read(entry, (code.end - entry) as usize)?;
    let is_exit = |it: &Instruction| {
        it.is_jmp_near_indirect() || it.is_jmp_short_or_near() && !code.contains(&it.near_branch_target())
    };
    let exits = Decoder::with_ip(64, &bytes, entry, DecoderOptions::NONE).into_iter().filter(is_exit);
    let instructions = exits.map(|jump| jump.ip()).collect();
    let sought = Sought { instructions, thread: Some(call.thread), since: call.at.clock, ..Sought::default() };
    Ok(inspector.last_hit(&sought, now)?.map(|hit| hit.stop.at).filter(|&jump| jump > call.at))
}

/// Goes back to the call with which the running thread has left the user's code. The user's variables are there.
fn go_to_users_call(program: &Program<'_>, inspector: &mut Inspector<'_>) -> Result<(), EngineError> {
    let now = inspector.present_stop()?.at;
    let thread = running(inspector)?;
    let snapshot = snapshot(inspector.memory()?, &thread, STACK_WORDS);
    let stack = program.unwinder.stack(&snapshot);
    let nearest = |(index, &address): (usize, &u64)| {
        let mut frames = program.symbols.frames(address, !stack.exact.contains(&index));
        frames.swap_remove(users_index(&frames))
    };
    let index = users_index(&stack.addresses.iter().enumerate().map(nearest).collect::<Vec<_>>());
    let caller =
        program.unwinder.callers(&snapshot).into_iter().find(|it| Some(&it.address) == stack.addresses.get(index));
    let Some(caller) = caller else { return Ok(()) };
    // Of these addresses only the starts of instructions are hit, and the call is the last of them.
    let mut sought =
        Sought { instructions: CALL_BYTES.map(|bytes| caller.address - bytes).collect(), ..Sought::default() };
    // A goroutine may have had another thread, and another stack.
    if !program.is_go() {
        sought.thread = Some(thread.index);
        sought.stack = Some(caller.stack);
    }
    let mut limit = now;
    while let Some(hit) = inspector.last_hit(&sought, limit)? {
        let mut call = inspector.go_to(hit.stop.at)?;
        if !program.is_go() || call.general[R14] == thread.context[R14] {
            while let Some(jump) = tail_call(program, inspector, &call, now)? {
                call = inspector.go_to(jump)?;
            }
            return inspector.go_to(call.at).map(drop);
        }
        limit = call.at;
    }
    inspector.go_to(now).map(drop)
}
