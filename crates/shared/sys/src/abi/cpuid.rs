//! Captures the results of `cpuid` and `xgetbv` in a table, and answers the program's queries from it.
//!
//! One processor stands for all: the table holds the APIC ids of the processor that was queried first.

use core::arch::x86_64::__cpuid_count;

/// The leaf, the subleaf, and the resulting eax, ebx, ecx and edx.
pub type Leaf = [u32; 6];

/// The pseudo-leaf under which the table stores the result of `xgetbv` (XCR0), in eax and edx. If that hides state
/// components, ebx has those that the recording's kernel had enabled.
pub const STATE: u32 = 0xFFFF_FFFF;
const EXTENDED: u32 = 0x8000_0000;
const HYPERVISOR: u32 = 0x4000_0000;
/// Leaf 1 has the APIC id in the top byte of ebx.
const APIC_ID_MASK: u32 = 0xFF00_0000;
/// The subleaf value of a leaf that has no subleaves.
pub const NO_SUBLEAF: u32 = u32::MAX;

fn cpuid(leaf: u32, subleaf: u32) -> [u32; 4] {
    let values = __cpuid_count(leaf, subleaf);
    [values.eax, values.ebx, values.ecx, values.edx]
}

/// Queries all leaves and subleaves of this processor, and calls `visit` with each.
pub fn each_leaf(mut visit: impl FnMut(Leaf)) {
    const UNDER_HYPERVISOR: u32 = 1 << 31;
    let mut keep = |leaf: u32, subleaf: u32, values: [u32; 4]| {
        let [a, b, c, d] = values;
        visit([leaf, subleaf, a, b, c, d]);
    };
    let [.., features, _] = cpuid(1, 0);
    each_basic(&mut keep);
    if features & UNDER_HYPERVISOR != 0 {
        each_in(HYPERVISOR, &mut keep);
    }
    each_in(EXTENDED, &mut keep);
    if let Some(state) = live_state() {
        keep(STATE, NO_SUBLEAF, [state as u32, 0, 0, (state >> 32) as u32]);
    }
}

/// The state components that the kernel has enabled on this processor (XCR0), if it has `xsave`.
pub fn live_state() -> Option<u64> {
    const HAS_STATE: u32 = 1 << 27;
    if cpuid(1, 0)[2] & HAS_STATE == 0 {
        return None;
    }
    let (low, high): (u32, u32);
    // SAFETY: `cpuid` has just reported that `xgetbv` is available, and user code may read XCR0.
    unsafe { core::arch::asm!("xgetbv", in("ecx") 0, out("eax") low, out("edx") high, options(nomem, nostack)) };
    Some(u64::from(high) << 32 | u64::from(low))
}

fn each_basic(keep: &mut impl FnMut(u32, u32, [u32; 4])) {
    const MAX_LEAVES: u32 = 0x40;
    let [last, ..] = cpuid(0, 0);
    let ([_, second, ..], [.., number]) = (cpuid(1, 0), cpuid(0xB, 0));
    for leaf in 0..=last.min(MAX_LEAVES) {
        if has_subleaves(leaf) {
            each_subleaf(leaf, number, keep);
            continue;
        }
        let mut values = cpuid(leaf, 0);
        if leaf == 1 {
            values[1] = values[1] & !APIC_ID_MASK | second & APIC_ID_MASK;
        }
        keep(leaf, NO_SUBLEAF, values);
    }
}

/// Queries the subleaves of `leaf`. `number` is the x2APIC id to report.
fn each_subleaf(leaf: u32, number: u32, keep: &mut impl FnMut(u32, u32, [u32; 4])) {
    // The state components that leaf 0xD reports. Subleaves of other components are skipped.
    let mut components = 0;
    for subleaf in 0..32 {
        if leaf == 0xD && subleaf > 1 && components >> subleaf & 1 == 0 {
            continue;
        }
        let mut values = cpuid(leaf, subleaf);
        match (leaf, subleaf) {
            (0xB | 0x1F, _) => values[3] = number,
            (0xD, 0) => components |= values[0],
            (0xD, 1) => components |= values[2],
            _ => {}
        }
        let empty = is_last(leaf, subleaf, values);
        if !empty || subleaf == 0 {
            keep(leaf, subleaf, values);
        }
        if empty {
            return;
        }
    }
}

fn each_in(range: u32, keep: &mut impl FnMut(u32, u32, [u32; 4])) {
    const MAX_LEAVES: u32 = 0x40;
    /// AMD's cache topology leaf.
    const CACHES: u32 = 0x8000_001D;
    let [last, ..] = cpuid(range, 0);
    for leaf in range..=last.clamp(range, range + MAX_LEAVES) {
        if leaf == CACHES {
            (0..8).for_each(|subleaf| keep(leaf, subleaf, cpuid(leaf, subleaf)));
        } else {
            keep(leaf, NO_SUBLEAF, cpuid(leaf, 0));
        }
    }
}

fn has_subleaves(leaf: u32) -> bool {
    matches!(
        leaf,
        4 | 7 | 0xB | 0xD | 0xF | 0x10 | 0x12 | 0x14 | 0x17 | 0x18 | 0x1A | 0x1B | 0x1D | 0x1F | 0x20 | 0x23 | 0x24
    )
}

/// Whether this is the last subleaf worth querying.
fn is_last(leaf: u32, subleaf: u32, values: [u32; 4]) -> bool {
    const KIND_OF_CACHE: u32 = 0x1F;
    match leaf {
        4 => values[0].is_multiple_of(KIND_OF_CACHE + 1),
        0xB | 0x1F => values[1] == 0,
        0xD => false,
        _ => values == [0; 4] || subleaf > 4,
    }
}

/// Emulates `cpuid` from the table; returns eax, ebx, ecx and edx.
pub fn emulate_cpuid(leaves: &[Leaf], leaf: u32, subleaf: u32) -> [u32; 4] {
    const INTEL: [u32; 3] = [0x756E_6547, 0x6C65_746E, 0x4965_6E69];
    let values = |leaf: u32, subleaf: u32| {
        let found = leaves.iter().find(|found| found[0] == leaf && (found[1] == subleaf || found[1] == NO_SUBLEAF))?;
        Some([found[2], found[3], found[4], found[5]])
    };
    if leaf == STATE {
        return [0; 4];
    }
    if let Some(found) = values(leaf, subleaf) {
        return found;
    }
    let last = |range: u32| values(range, 0).map_or(0, |[last, ..]| last);
    if matches!(leaf, 0xB | 0x1F) && leaf <= last(0) {
        let number = values(leaf, 0).map_or(0, |[.., number]| number);
        return [0, 0, subleaf & 0xFF, number];
    }
    let [_, b, c, d] = values(0, 0).unwrap_or_default();
    let beyond = leaf > last(0)
        && !(EXTENDED..=last(EXTENDED)).contains(&leaf)
        && !(HYPERVISOR..=last(HYPERVISOR)).contains(&leaf);
    // Intel processors answer a leaf beyond the last one as if it were the last basic leaf.
    if beyond && [b, c, d] == INTEL { values(last(0), subleaf).unwrap_or_default() } else { [0; 4] }
}

/// Emulates `xgetbv` from the table.
pub fn emulate_xgetbv(leaves: &[Leaf]) -> u64 {
    let found = leaves.iter().find(|leaf| leaf[0] == STATE);
    found.map_or(0, |&[_, _, low, _, _, high]| u64::from(high) << 32 | u64::from(low))
}

/// The state components that the recorded program can have used, whether or not `xgetbv` has told it of them.
pub fn enabled_state(leaves: &[Leaf]) -> u64 {
    let hidden = leaves.iter().find(|leaf| leaf[0] == STATE).map_or(0, |&[_, _, _, enabled, ..]| enabled);
    emulate_xgetbv(leaves) | u64::from(hidden)
}

/// Takes the features that the table lacks out of the value of `AT_HWCAP2`.
pub fn restrict_hwcap2(leaves: &[Leaf], value: usize) -> usize {
    let has_mwait = emulate_cpuid(leaves, 1, 0)[2] >> 3 & 1 != 0;
    let has_fsgsbase = emulate_cpuid(leaves, 7, 0)[1] & 1 != 0;
    value & !(usize::from(!has_mwait) | usize::from(!has_fsgsbase) << 1)
}

#[cfg(test)]
mod tests {
    use super::{Leaf, NO_SUBLEAF, cpuid, each_leaf, emulate_cpuid, emulate_xgetbv};

    #[test]
    fn the_table_says_what_the_processor_says() {
        let mut leaves: Vec<Leaf> = Vec::new();
        each_leaf(|leaf| leaves.push(leaf));
        assert!(leaves.len() < 250, "{}", leaves.len());
        for &[leaf, subleaf, ..] in &leaves {
            // Skip leaves with ids of the processor that happens to run this, and those that the kernel may have
            // changed since.
            if !matches!(leaf, 1 | 0xB | 0xD | 0x1F | 0x8000_001E | 0x8000_0026 | u32::MAX) {
                let subleaf = if subleaf == NO_SUBLEAF { 0 } else { subleaf };
                assert_eq!(emulate_cpuid(&leaves, leaf, subleaf), cpuid(leaf, subleaf), "{leaf:x} {subleaf}");
            }
        }
        assert_eq!(emulate_cpuid(&leaves, 4, 63)[0] & 0x1F, 0);
        assert_eq!(emulate_cpuid(&leaves, 0, 77), emulate_cpuid(&leaves, 0, 0));
        assert_eq!(emulate_xgetbv(&leaves) & 3, 3);
    }

    #[test]
    fn what_is_not_in_the_table_is_answered_alike_everywhere() {
        let amd = [[0, NO_SUBLEAF, 7, 1, 2, 3], [7, 0, 1, 5, 5, 5]];
        assert_eq!(emulate_cpuid(&amd, 0x77, 0), [0; 4]);
        assert_eq!(emulate_cpuid(&amd, 7, 1), [0; 4]);
        let intel = [[0, NO_SUBLEAF, 7, 0x756E_6547, 0x6C65_746E, 0x4965_6E69], [7, 0, 1, 5, 5, 5]];
        assert_eq!(emulate_cpuid(&intel, 0x77, 0), [1, 5, 5, 5], "the last leaf");
        assert_eq!(emulate_cpuid(&intel, 6, 0), [0; 4]);
    }
}
