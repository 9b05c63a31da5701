//! Logs the memory accesses of a replay that inspects context switches.
//!
//! A stack for each access would be too much. So a first replay logs only addresses, the launcher picks a few, and a second
//! replay logs the accesses to those with their stacks and values.

use crate::{LOG, append, logging_thread, sites};
use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::Relaxed;
use iced_x86::{Decoder, DecoderOptions, InstructionInfoFactory, OpAccess, Register};
use relive_dbi::{Context, read_own_memory};
use relive_eventlog::{Op, Record};
use relive_rt::state::control;
use relive_rt::state::thread::Thread;

/// The thread of the last instruction since the last inspected switch.
static LAST_THREAD: AtomicU32 = AtomicU32::new(u32::MAX);

/// The record of an instruction says where and when that was executed, and has r14, in which Go keeps its goroutine.
fn log(record: Record<'_>, context: Option<&Context>, site: impl FnOnce(&Thread) -> u64) {
    let Some(thread) = logging_thread().filter(|thread| !LOG.of(thread).is_in_use()) else { return };
    let stamp = LOG.of(thread).stopwatch.pause();
    let words = context.map(|context| {
        let [ticket, ticks] = relive_rt::scheduler::position_in_run(thread);
        [ticket, ticks, context.ip, context.general[14]].map(u64::to_le_bytes)
    });
    let payload = words.as_ref().map_or(&[][..], |words| words.as_flattened());
    append(thread, Record { stamp, site: site(thread), payload, ..record });
}

fn log_access(op: Op, start: u64, bytes: u64, context: Option<&Context>, site: impl FnOnce(&Thread) -> u64) {
    let request = &control::control_block().scheduler.inspection;
    let count = request.range_count.load(Relaxed) as usize;
    let record = Record { object: start, key: bytes, ..Record::new(op) };
    if count == 0 {
        return log(record, context, |_| 0);
    }
    let mut ranges = request.ranges.iter().take(count);
    if ranges.any(|[low, high]| start < high.load(Relaxed) && low.load(Relaxed) < start.saturating_add(bytes)) {
        let mut value = [0; 8];
        read_own_memory(start, &mut value[..bytes.min(8) as usize]);
        log(Record { detail: u64::from_le_bytes(value), ..record }, context, site);
    }
}

/// Logs the accesses of the instruction that the calling thread is about to execute.
pub(crate) fn executes(context: &Context) {
    // The launcher must see which thread runs, even if that touches nothing of interest.
    if let Some(thread) = logging_thread()
        && LAST_THREAD.swap(thread.index.get(), Relaxed) != thread.index.get()
    {
        log(Record::new(Op::Read), None, |_| 0);
    }
    let mut code = [0; 15];
    let length = read_own_memory(context.ip, &mut code);
    let instruction = Decoder::with_ip(64, &code[..length], context.ip, DecoderOptions::NONE).decode();
    if instruction.is_stack_instruction() {
        return;
    }
    let value_of = |register: Register, _, _| match register {
        Register::ES | Register::CS | Register::SS | Register::DS => Some(0),
        _ if register.is_gpr64() => Some(context.general[register.number()]),
        // Thread-local variables are not shared.
        _ => None,
    };
    for memory in InstructionInfoFactory::new().info(&instruction).used_memory() {
        let op = match memory.access() {
            OpAccess::Read | OpAccess::CondRead => Op::Read,
            OpAccess::None | OpAccess::NoMemAccess => continue,
            _ => Op::Write,
        };
        if let Some(address) = memory.virtual_address(0, value_of) {
            log_access(op, address, memory.memory_size().size().max(1) as u64, Some(context), |thread| {
                sites::of_instruction(thread, context)
            });
        }
    }
}

pub(crate) fn frees(start: u64, bytes: u64) {
    log_access(Op::Free, start, bytes, None, |thread| sites::of_call(thread, 0, Op::Syscall));
}

pub(crate) fn passes_switch(context: Option<&Context>) {
    LAST_THREAD.store(u32::MAX, Relaxed);
    let record = Record { detail: context.is_some().into(), ..Record::new(Op::Switch) };
    log(record, context, |thread| context.map_or(0, |context| sites::of_instruction(thread, context)));
}
