//! Helpers that classify instruction operands for the liveness walk. Registers are identified by their hardware
//! numbers, and flags by their bits in `RFLAGS`.

use iced_x86::{Mnemonic, OpAccess, Register};

/// Returns the hardware number of the general register that contains `register`.
pub(super) fn number(register: Register) -> Option<usize> {
    register.is_gpr().then(|| register.full_register().number())
}

pub(super) fn vector(register: Register) -> Option<usize> {
    register.is_vector_register().then(|| register.number()).filter(|&number| number < 16)
}

/// Whether a vector instruction writes the low half of its destination, which is the compared part, and reads the
/// destination only to preserve the rest.
pub(super) fn keeps_half(mnemonic: Mnemonic) -> bool {
    use Mnemonic::{
        Cvtsd2ss, Cvtsi2sd, Cvtsi2ss, Cvtss2sd, Movhlps, Movlpd, Movlps, Movsd, Movss, Rcpss, Roundsd, Roundss,
        Rsqrtss, Sqrtsd, Sqrtss,
    };
    matches!(
        mnemonic,
        Cvtsd2ss
            | Cvtsi2sd
            | Cvtsi2ss
            | Cvtss2sd
            | Movhlps
            | Movlpd
            | Movlps
            | Movsd
            | Movss
            | Rcpss
            | Roundsd
            | Roundss
            | Rsqrtss
            | Sqrtsd
            | Sqrtss
    )
}

pub(super) fn reads(access: OpAccess) -> bool {
    matches!(access, OpAccess::Read | OpAccess::CondRead | OpAccess::ReadWrite | OpAccess::ReadCondWrite)
}

pub(super) fn writes(access: OpAccess) -> bool {
    matches!(access, OpAccess::Write | OpAccess::CondWrite | OpAccess::ReadWrite | OpAccess::ReadCondWrite)
}

/// Converts iced's flag bits to their positions in `RFLAGS`.
pub(super) fn kernel_flags(bits: u64) -> u64 {
    const PAIRS: [(u32, u64); 6] = [
        (iced_x86::RflagsBits::CF, 0x1),
        (iced_x86::RflagsBits::PF, 0x4),
        (iced_x86::RflagsBits::AF, 0x10),
        (iced_x86::RflagsBits::ZF, 0x40),
        (iced_x86::RflagsBits::SF, 0x80),
        (iced_x86::RflagsBits::OF, 0x800),
    ];
    PAIRS.iter().filter(|(theirs, _)| bits & u64::from(*theirs) != 0).fold(0, |flags, (_, ours)| flags | ours)
}
