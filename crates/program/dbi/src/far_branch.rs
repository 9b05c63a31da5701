//! Emulates `iret` and far jumps, calls and returns that stay in the 64-bit code segment.
//!
//! `iretq` loads the stack pointer, the flags and the instruction pointer at once, so runtimes such as .NET restore a
//! context with it. These instructions are rare, and the dispatcher does all their work. Each makes a tick, as other
//! indirect branches do.

use crate::decode::INSTRUCTION_BYTES_MAX;
use crate::engine::{Arrival, Engine};
use crate::error::{Error, Refusal};
use crate::host::{Host, read_own_memory, write_own_memory};
use crate::process::emulation::Kernel;
use crate::process::emulation::trap_flag::WRITABLE;
use crate::register::Gpr;
use crate::spill_area::{Area, Context};
use crate::tool::Tool;
use iced_x86::{Code, Decoder, DecoderOptions, Instruction, Mnemonic, Register};

/// The selectors that Linux gives to a 64-bit program.
const CODE_SEGMENT: u16 = 0x33;
const STACK_SEGMENT: u16 = 0x2B;
/// With this flag `iret` faults.
const NESTED_TASK: u64 = 1 << 14;
const RSP: usize = Gpr::RSP.number() as usize;

/// The size of each word that a far branch reads or pushes, or `None` for another instruction.
fn word_bytes(instruction: &Instruction) -> Option<usize> {
    match instruction.code() {
        Code::Iretd | Code::Retfd | Code::Retfd_imm16 | Code::Jmp_m1632 | Code::Call_m1632 => Some(4),
        Code::Iretq | Code::Retfq | Code::Retfq_imm16 | Code::Jmp_m1664 | Code::Call_m1664 => Some(8),
        _ => None,
    }
}

/// Whether the instruction is a far branch that [`Engine::far_branch`] handles.
pub(crate) fn is_emulated(instruction: &Instruction) -> bool {
    word_bytes(instruction).is_some() && instruction.segment_prefix() != Register::FS
}

/// Only Intel's processors heed REX.W in a far jump or call.
fn has_wide_far_pointers() -> bool {
    core::arch::x86_64::__cpuid(0).ebx.to_le_bytes() == *b"Genu"
}

/// Reads `total` bytes as words of `size` bytes, of which the last may be shorter.
fn read_words(address: u64, size: usize, total: usize) -> Option<[u64; 5]> {
    let mut bytes = [0; 40];
    if read_own_memory(address, &mut bytes[..total]) < total {
        return None;
    }
    let word = |index: usize| bytes[index * size..][..size].iter().rfold(0, |word, &byte| word << 8 | u64::from(byte));
    Some(core::array::from_fn(word))
}

fn after_iret(mut context: Context, size: usize) -> Option<Context> {
    const LOADED: u64 = WRITABLE | Context::TRAP_FLAG;
    let [ip, code, flags, pointer, stack] = read_words(context.general[RSP], size, 5 * size)?;
    if code as u16 != CODE_SEGMENT || stack as u16 != STACK_SEGMENT || context.flags & NESTED_TASK != 0 {
        return None;
    }
    context.general[RSP] = pointer;
    Some(Context { ip, flags: context.flags & !LOADED | flags & LOADED, ..context })
}

/// The target of the far pointer at `address`.
fn target_at(address: u64, size: usize) -> Option<u64> {
    let [ip, code, ..] = read_words(address, size, size + size_of::<u16>())?;
    (code as u16 == CODE_SEGMENT).then_some(ip)
}

fn after_return(instruction: &Instruction, mut context: Context, size: usize) -> Option<Context> {
    let dropped = if instruction.op_count() == 1 { instruction.immediate16() } else { 0 };
    context.ip = target_at(context.general[RSP], size)?;
    context.general[RSP] += 2 * size as u64 + u64::from(dropped);
    Some(context)
}

fn after_jump_or_call(instruction: &Instruction, mut context: Context, size: usize) -> Option<Context> {
    let value = |register| Gpr::containing(register).map_or(0, |it| context.general[usize::from(it.number())]);
    let operand = instruction.virtual_address(0, 0, |register, _, _| Some(value(register)))?;
    context.ip = target_at(operand, size)?;
    if instruction.mnemonic() == Mnemonic::Call {
        for word in [CODE_SEGMENT.into(), instruction.next_ip()] {
            context.general[RSP] = context.general[RSP].wrapping_sub(size as u64);
            if write_own_memory(context.general[RSP], &word.to_le_bytes()[..size]) < size {
                return None;
            }
        }
    }
    Some(context)
}

/// The registers after a far branch, or `None` if it faults or changes a segment.
fn after(instruction: &Instruction, context: Context) -> Option<Context> {
    let size = word_bytes(instruction)?;
    match instruction.mnemonic() {
        Mnemonic::Iretd | Mnemonic::Iretq => after_iret(context, size),
        Mnemonic::Retf => after_return(instruction, context, size),
        _ => after_jump_or_call(instruction, context, if size == 8 && has_wide_far_pointers() { 8 } else { 4 }),
    }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Takes the thread past the far branch at `ip`. If that cannot be emulated, the thread runs it natively.
    pub(crate) fn far_branch(&self, area: &mut Area, ip: u64) {
        let mut code = [0; INSTRUCTION_BYTES_MAX];
        let length = self.host.read(ip, &mut code);
        let instruction = Decoder::with_ip(64, &code[..length], ip, DecoderOptions::NONE).decode();
        // The processor's own trap flag would trap in the translator.
        let may_trap = self.host.kernel().is_some_and(Kernel::emulates_trap_flag);
        match after(&instruction, area.context) {
            Some(next) if may_trap || next.flags & Context::TRAP_FLAG == 0 => {
                area.context = next;
                self.arrive(area, next.ip, Arrival::Dispatcher, true);
            }
            _ => {
                area.context.ip = ip;
                self.host.lost(ip, Error::Refused { ip, why: Refusal::Far });
                area.target = ip;
            }
        }
    }
}
