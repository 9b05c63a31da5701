//! Assembles the two calls of a stub, which step over the red zone.

use super::access::{NO_REGISTER, Operand, RSP};
use super::routines::{Hooks, Routine};
use crate::rewrite::saved_regs::RED_ZONE;
use crate::rewrite::window::relocate::Code;
use crate::syscalls::reaches;

const _: () = assert!(RED_ZONE == 128);
/// `lea rsp, [rsp - 128]`, which precedes each call.
const CALL_PROLOGUE: [u8; 5] = [0x48, 0x8D, 0x64, 0x24, 0x80];
/// `lea rsp, [rsp + 128]`, which follows it.
pub(super) const CALL_EPILOGUE: [u8; 8] = [0x48, 0x8D, 0xA4, 0x24, 0x80, 0, 0, 0];
/// `mov [rsp - 72], rcx`, into the [frame](super::fast_path) of a fast path.
const SAVE_RCX: [u8; 5] = [0x48, 0x89, 0x4C, 0x24, 0xB8];
/// Two `nop`s, as long as that and the `lea`.
const PADDING: [u8; 13] = [0x0F, 0x1F, 0x44, 0, 0, 0x0F, 0x1F, 0x84, 0, 0, 0, 0, 0];

/// What a stub passes to its first routine.
#[derive(Clone, Copy)]
enum Argument {
    None,
    /// Nothing, in as many bytes as an address takes. The return addresses must not depend on whether a run has fast paths.
    Padding,
    Address(Operand),
}

#[derive(Clone, Copy)]
pub(super) struct Calls {
    pub(super) routines: [Routine; 2],
    argument: Argument,
}

impl Calls {
    pub(super) fn shortest(hooks: Hooks) -> Self {
        Self { routines: hooks.routines(), argument: Argument::None }
    }

    /// A RIP-relative displacement of `operand` must have been made absolute.
    pub(super) fn fastest(hooks: Hooks, operand: Operand, spins: bool) -> Self {
        let Hooks::Lean(_, paths) = hooks else { return Self::shortest(hooks) };
        match paths.and_then(|paths| paths.of(&operand, spins)) {
            Some(routines) => Self { routines, argument: Argument::Address(operand) },
            None => Self { routines: hooks.routines(), argument: Argument::Padding },
        }
    }

    /// `word` will hold the routine's address, for a far call.
    pub(super) fn put_first(&self, code: &mut Code, word: usize) -> Option<()> {
        code.put(&CALL_PROLOGUE)?;
        match &self.argument {
            Argument::None => {}
            Argument::Padding => code.put(&PADDING)?,
            Argument::Address(operand) => {
                code.put(&SAVE_RCX)?;
                put_address(code, operand)?;
            }
        }
        put_call(code, self.routines[0] as usize, word)
    }

    pub(super) fn put_second(&self, code: &mut Code, word: usize) -> Option<()> {
        code.put(&CALL_PROLOGUE)?;
        put_call(code, self.routines[1] as usize, word)
    }
}

/// `lea rcx, [operand]`, always in eight bytes.
fn put_address(code: &mut Code, operand: &Operand) -> Option<()> {
    const REX_W: u8 = 0x48;
    const LEA: u8 = 0x8D;
    /// The prefix of the code segment has no effect.
    const FILLER: u8 = 0x2E;
    /// ModR/M bytes for rcx and a displacement of four bytes.
    const RIP_RELATIVE: u8 = 0x0D;
    const WITHOUT_BASE: u8 = 0x0C;
    const WITH_BASE: u8 = 0x8C;
    const NO_BASE: u8 = 5;
    if operand.relative {
        code.put(&[FILLER, REX_W, LEA, RIP_RELATIVE])?;
        return code.displacement_to(operand.displacement as usize);
    }
    let (modrm, base) = if operand.base == NO_REGISTER { (WITHOUT_BASE, NO_BASE) } else { (WITH_BASE, operand.base) };
    let index = if operand.index == NO_REGISTER { RSP } else { operand.index };
    let sib = (operand.scale.ilog2() as u8) << 6 | (index & 7) << 3 | base & 7;
    code.put(&[REX_W | (index >> 3) << 1 | base >> 3, LEA, modrm, sib])?;
    let skipped = if base == RSP { RED_ZONE as i64 } else { 0 };
    code.put(&i32::try_from(operand.displacement + skipped).ok()?.to_le_bytes())
}

fn put_call(code: &mut Code, routine: usize, word: usize) -> Option<()> {
    // Prefer a direct call: the race detector would count a load in a stub as an access by the program.
    if reaches(code.address(), routine) {
        code.put(&[0xE8])?;
        code.displacement_to(routine)?;
    } else {
        code.put(&[0xFF, 0x15])?;
        code.displacement_to(word)?;
    }
    code.put(&CALL_EPILOGUE)
}

#[cfg(test)]
mod tests {
    use super::{Code, PADDING, RED_ZONE, SAVE_RCX, put_address};
    use crate::atomics::Access;
    use iced_x86::{Decoder, DecoderOptions, Register};

    /// The address of the second operand, if the stack pointer has moved down by `skipped` bytes.
    fn address(code: &[u8], skipped: u64) -> Option<u64> {
        let instruction = Decoder::with_ip(64, code, code.as_ptr() as u64, DecoderOptions::NONE).decode();
        instruction.virtual_address(1, 0, |register, _, _| match register {
            Register::RSP => Some((1 << 60) - skipped),
            _ if register.is_gpr64() => Some(7u64.pow(register.number() as u32 + 1)),
            _ => Some(0),
        })
    }

    #[test]
    fn a_stub_computes_the_address_of_every_form_of_operand() {
        for rex in 0x48..0x4C {
            for modrm in (0..0xC0).filter(|modrm| modrm & 0x38 == 0) {
                for sib in 0..=u8::MAX {
                    let load = [rex, 0x8B, modrm, sib, 0x90, 1, 2, 0xF3];
                    let Access { length, mut operand } = Access::at(&load).unwrap();
                    if operand.relative {
                        operand.displacement += (load.as_ptr().addr() + length) as i64;
                    }
                    let mut lea = [0u8; PADDING.len() - SAVE_RCX.len()];
                    let mut code = Code::at(lea.as_mut_ptr().expose_provenance(), lea.len());
                    put_address(&mut code, &operand).unwrap();
                    // SAFETY: the code fits into the array.
                    unsafe { code.write() };
                    assert_eq!(code.address(), lea.as_ptr_range().end.addr());
                    assert_eq!(address(&lea, RED_ZONE as u64).unwrap(), address(&load, 0).unwrap(), "{load:x?}");
                }
            }
        }
    }
}
