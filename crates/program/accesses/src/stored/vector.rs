//! Computes the values of stores that copy all or part of a vector register unchanged. They do not depend on the old
//! contents of memory.

use super::{Stored, instruction};
use iced_x86::{Instruction, Mnemonic as M, OpKind, Register};
use relive_dbi::{CleanCall, Context, Gpr};

/// For an extract instruction, the size in bytes of the part that its immediate selects.
fn part(mnemonic: M) -> Option<usize> {
    Some(match mnemonic {
        M::Pextrb | M::Vpextrb => 1,
        M::Pextrw | M::Vpextrw => 2,
        M::Pextrd | M::Vpextrd | M::Extractps | M::Vextractps => 4,
        M::Pextrq | M::Vpextrq => 8,
        M::Vextractf128
        | M::Vextracti128
        | M::Vextractf32x4
        | M::Vextractf64x2
        | M::Vextracti32x4
        | M::Vextracti64x2 => 16,
        M::Vextractf32x8 | M::Vextractf64x4 | M::Vextracti32x8 | M::Vextracti64x4 => 32,
        _ => return None,
    })
}

/// For a store that copies a register unchanged, the index of that register's operand.
fn data(mnemonic: M) -> Option<u32> {
    match mnemonic {
        M::Movaps
        | M::Movapd
        | M::Movups
        | M::Movupd
        | M::Movdqa
        | M::Movdqu
        | M::Movntps
        | M::Movntpd
        | M::Movntdq
        | M::Vmovaps
        | M::Vmovapd
        | M::Vmovups
        | M::Vmovupd
        | M::Vmovdqa
        | M::Vmovdqu
        | M::Vmovdqa32
        | M::Vmovdqa64
        | M::Vmovdqu8
        | M::Vmovdqu16
        | M::Vmovdqu32
        | M::Vmovdqu64
        | M::Vmovntps
        | M::Vmovntpd
        | M::Vmovntdq
        | M::Maskmovdqu
        | M::Vmaskmovdqu => Some(1),
        M::Vmaskmovps | M::Vmaskmovpd | M::Vpmaskmovd | M::Vpmaskmovq => Some(2),
        _ => None,
    }
}

/// The contents of the operand, if it is a vector register.
fn vector(clean_call: &CleanCall<'_>, instruction: &Instruction, operand: u32) -> Option<[u8; 64]> {
    let register = (operand < instruction.op_count()).then(|| instruction.op_register(operand))?;
    register.is_vector_register().then(|| clean_call.vector(register.number()))
}

/// The value of a contiguous store from `address` on. That need not be its first byte, because wide stores are checked
/// in parts.
pub(super) fn whole(clean_call: &CleanCall<'_>, context: &Context, instruction: &Instruction, address: u64) -> Stored {
    let mnemonic = instruction.mnemonic();
    let register = |operand| vector(clean_call, instruction, operand);
    let bytes = if let Some(bytes) = part(mnemonic) {
        let number = instruction.try_immediate(2).map_or(0, |number| number as usize);
        register(1).map(|mut vector| {
            vector.rotate_left(number * bytes % 64);
            vector
        })
    } else {
        data(mnemonic).and_then(register)
    };
    let first = begin(context, instruction).unwrap_or(address);
    match (bytes, address.wrapping_sub(first)) {
        (Some(bytes), offset @ 0..64) => Stored::Bytes(bytes).skip(offset),
        _ => Stored::Unknown,
    }
}

/// The address of the memory operand, if the saved registers determine it.
fn begin(context: &Context, instruction: &Instruction) -> Option<u64> {
    if instruction.op0_kind() != OpKind::Memory {
        return None;
    }
    instruction.virtual_address(0, 0, |register, _, _| {
        if matches!(register, Register::DS | Register::ES | Register::SS | Register::CS) {
            return Some(0);
        }
        Gpr::containing(register).map(|register| context.general[usize::from(register.number())])
    })
}

/// The value of a masked store, in which every byte keeps its position.
pub(crate) fn spanned(clean_call: &CleanCall<'_>, context: &Context) -> Stored {
    let instruction = instruction(context);
    data(instruction.mnemonic())
        .and_then(|operand| vector(clean_call, &instruction, operand))
        .map_or(Stored::Unknown, Stored::Bytes)
}

/// The elements `lanes` of the instruction's second operand, each `bytes` long, packed contiguously.
pub(crate) fn packed(
    clean_call: &CleanCall<'_>,
    context: &Context,
    lanes: impl Iterator<Item = usize>,
    bytes: usize,
) -> Stored {
    let instruction = instruction(context);
    let Some(data) = vector(clean_call, &instruction, 1) else { return Stored::Unknown };
    let mut there = [0; 64];
    let chosen = lanes.filter_map(|lane| data.chunks_exact(bytes).nth(lane));
    there.chunks_exact_mut(bytes).zip(chosen).for_each(|(slot, element)| slot.copy_from_slice(element));
    Stored::Bytes(there)
}
