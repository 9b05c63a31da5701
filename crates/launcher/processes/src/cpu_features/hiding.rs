//! Takes features out of the `cpuid` table that a recorded program gets.

use super::table::{
    AMD_B, APX_STATE, BASIC_C, EAX, EBX, ECX, EDX, EXTENDED_C, EXTENDED_D, FEATURES, SEVEN_1_D, SEVEN_B, SEVEN_C,
    SEVEN_D, Word, XCR0, XSAVE_A, ZMM,
};
use relive_sys::abi::cpuid::{Leaf, NO_SUBLEAF, STATE};

/// A level of the x86-64 psABI. A recorded program sees only its features.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CpuLevel {
    /// Up to SSE4.2.
    V2 = 2,
    /// Up to AVX2, BMI2 and FMA.
    V3 = 3,
}

impl CpuLevel {
    /// The name that compilers and the loader use.
    pub fn name(self) -> &'static str {
        match self {
            Self::V2 => "x86-64-v2",
            Self::V3 => "x86-64-v3",
        }
    }
}

/// This processor is below the level that was asked for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("record for {}: this processor lacks {}; choose a lower level or leave out --cpu", level.name(), missing.join(", "))]
pub struct BelowLevel {
    level: CpuLevel,
    missing: Vec<&'static str>,
}

/// Hides what the translator refuses or cannot decode, so that libraries choose other code. Any trace may be
/// translated: by the race detector, if not while it is recorded.
pub(crate) fn hide_untranslatable(leaves: &mut [Leaf]) {
    const RTM: u32 = 1 << 11;
    const RTM_SUSPENSION: u32 = 1 << 16;
    const MOVRS: u32 = 1 << 31;
    const USER_MSR: u32 = 1 << 15;
    const APX: u32 = 1 << 21;
    /// AVX10.1 is AVX-512 under another name. Later versions have new instructions.
    const AVX10_VERSION: u32 = 0xFF;
    SEVEN_B.update(leaves, |word| word & !RTM);
    SEVEN_D.update(leaves, |word| word & !RTM_SUSPENSION);
    Word::new(7, 1, EAX).update(leaves, |word| word & !MOVRS);
    SEVEN_1_D.update(leaves, |word| word & !(USER_MSR | APX));
    XCR0.update(leaves, |word| word & !APX_STATE);
    Word::new(0x24, 0, EBX).update(leaves, |word| word & !AVX10_VERSION | (word & AVX10_VERSION).min(1));
}

/// Hides every feature beyond `level`, also those that relive does not know.
///
/// # Errors
/// If this processor is below `level`.
pub fn restrict(leaves: &mut Vec<Leaf>, level: CpuLevel) -> Result<(), BelowLevel> {
    /// x2APIC and the hypervisor, which add no instruction.
    const BASIC_FACTS: u32 = 1 << 21 | 1 << 31;
    /// How the processor describes its cores and caches.
    const TOPOLOGY: u32 = 1 << 1 | 1 << 22;
    /// `mmxext`, `rdtscp`, `3dnowext` and `3dnow`.
    const EXTENDED_FEATURES: u32 = 1 << 22 | 1 << 27 | 3 << 30;
    /// Processor trace, Key Locker, AMX, AVX10, and AMD's second list of extended features.
    const FEATURE_LEAVES: [u32; 6] = [0x14, 0x19, 0x1D, 0x1E, 0x24, 0x8000_0021];
    let wanted = || FEATURES.iter().filter(|feature| feature.level <= level as u8);
    let missing: Vec<_> = wanted().filter(|feature| !feature.is_in(leaves)).map(|feature| feature.name).collect();
    if !missing.is_empty() {
        return Err(BelowLevel { level, missing });
    }
    for (word, kept) in [
        (BASIC_C, BASIC_FACTS),
        (SEVEN_B, 0),
        (SEVEN_C, 0),
        (SEVEN_D, 0),
        (XSAVE_A, 0),
        (EXTENDED_C, TOPOLOGY),
        (AMD_B, 0),
    ] {
        let kept = wanted().filter(|feature| feature.word == word).fold(kept, |bits, feature| bits | 1 << feature.bit);
        word.update(leaves, |bits| bits & kept);
    }
    EXTENDED_D.update(leaves, |bits| bits & !EXTENDED_FEATURES);
    for leaf in leaves.iter_mut().filter(|leaf| FEATURE_LEAVES.contains(&leaf[0]) || leaf[0] == 7 && leaf[1] > 0) {
        leaf[EAX..].fill(0);
    }
    let enabled = XCR0.get(leaves);
    Word::new(STATE, NO_SUBLEAF, EBX).update(leaves, |_| enabled);
    Word::new(STATE, NO_SUBLEAF, EDX).update(leaves, |_| 0);
    XCR0.update(leaves, |bits| bits & if level == CpuLevel::V2 { 3 } else { 7 });
    make_room_for_avx_512(leaves);
    Ok(())
}

/// Describes the largest `xsave` area that the loader may need on any processor. It sizes the area by `cpuid`, but asks
/// `xsave` for the AVX-512 state too, which a processor that has it writes whatever the table says.
fn make_room_for_avx_512(leaves: &mut Vec<Leaf>) {
    /// The size and the offset of each component on Intel's processors. AMD's offsets are lower.
    const COMPONENTS: [Leaf; 3] = [[0xD, 5, 64, 1088, 0, 0], [0xD, 6, 512, 1152, 0, 0], [0xD, 7, 1024, 1664, 0, 0]];
    /// With the protection keys, which follow.
    const AREA_BYTES: u32 = 2696;
    leaves.retain(|leaf| COMPONENTS.iter().all(|component| component[..2] != leaf[..2]));
    leaves.extend(COMPONENTS);
    Word::new(0xD, 0, EAX).update(leaves, |supported| supported | ZMM);
    for register in [EBX, ECX] {
        Word::new(0xD, 0, register).update(leaves, |bytes| bytes.max(AREA_BYTES));
    }
}
