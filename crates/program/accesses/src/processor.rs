//! The processor's features. They are queried only once, because `cpuid` takes microseconds in a virtual machine.

use core::arch::x86_64::{__cpuid, __cpuid_count};

/// Which bit-manipulation instructions the emitted code uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BmiLevel {
    /// BMI2, with a `pext` that takes a cycle or two.
    Extract,
    /// BMI2 shifts only, because `pext` is microcoded, as on AMD before Zen 3.
    Shift,
    /// No BMI2.
    Plain,
}

/// The number of `xsave` state components that are tracked.
pub(crate) const PARTS: usize = 32;

/// The results of `cpuid`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Processor {
    pub(crate) bits: BmiLevel,
    /// For each state component: its offset in the standard format, its size, and whether the compacted format aligns
    /// it.
    pub(crate) parts: [(u32, u32, bool); PARTS],
}

impl Processor {
    pub(crate) fn detect() -> Self {
        const BMI2: u32 = 1 << 8;
        let leaves = __cpuid(0).eax;
        let has_bmi2 = leaves >= 7 && __cpuid_count(7, 0).ebx & BMI2 != 0;
        let bits = match has_bmi2 {
            false => BmiLevel::Plain,
            true if is_amd_before_zen3() => BmiLevel::Shift,
            true => BmiLevel::Extract,
        };
        let mut parts = [(0, 0, false); PARTS];
        if leaves >= 0xD {
            for (part, entry) in parts.iter_mut().enumerate().skip(2) {
                let found = __cpuid_count(0xD, part as u32);
                *entry = (found.ebx, found.eax, found.ecx & 2 != 0);
            }
        }
        Self { bits, parts }
    }
}

fn is_amd_before_zen3() -> bool {
    let maker = __cpuid(0);
    let name = [maker.ebx, maker.edx, maker.ecx].map(u32::to_le_bytes);
    let is_amd = name.as_flattened() == b"AuthenticAMD";
    let family = __cpuid(1).eax;
    let family = (family >> 8 & 15) + (family >> 20 & 255);
    is_amd && family < 0x19
}
