//! Decides which processor features a recorded program sees, and whether this processor can replay its run.
//!
//! libc, and programs with code for several processors, choose their code by `cpuid`. A replay gives them the recorded
//! answers, so this processor needs each feature that those offer and that the run can have used. Further features do no
//! harm.

mod code;
mod hiding;
mod table;

pub(crate) use hiding::hide_untranslatable;
pub use hiding::{BelowLevel, CpuLevel, restrict};

use crate::program_names::Kind;
use crate::{binary_id, cpuid};
use relive_sys::abi::cpuid::{Leaf, emulate_cpuid};
use relive_trace::manifest::Manifest;
use std::fs;
use std::path::PathBuf;
use table::{FEATURES, Feature, GENERATED, Need};

/// The features that a recorded run can have used, and that this processor lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this processor ({here}) lacks {}, which the recording processor ({recorded}) had", missing.join(", ")
)]
pub struct MissingFeatures {
    /// Model of this processor.
    pub here: String,
    /// Model of the recording processor.
    pub recorded: String,
    /// The missing features, as `/proc/cpuinfo` names them.
    pub missing: Vec<String>,
}

/// Checks that this processor has the features that the recorded run can have used. `binaries` lists the files with the
/// run's code, and is called only if that decides.
///
/// # Errors
/// The features that it lacks.
pub fn check(manifest: &Manifest, binaries: impl FnOnce() -> Vec<PathBuf>) -> Result<(), MissingFeatures> {
    let lacking = lacking(&cpuid::from_text(&manifest.cpuid), &cpuid::live_leaves());
    let missing: Vec<String> = usable(&lacking, binaries).iter().map(|feature| feature.name.to_owned()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let model = |name: &str| if name.is_empty() { "unknown" } else { name }.to_owned();
    Err(MissingFeatures {
        here: model(&binary_id::host().processor),
        recorded: model(&manifest.host.processor),
        missing,
    })
}

fn lacking(recorded: &[Leaf], here: &[Leaf]) -> Vec<&'static Feature> {
    FEATURES.iter().filter(|feature| feature.is_in(recorded) && !feature.is_in(here)).collect()
}

/// Those of `offered` that a run of `binaries` can have used.
fn usable(offered: &[&'static Feature], binaries: impl FnOnce() -> Vec<PathBuf>) -> Vec<&'static Feature> {
    let set_of = |feature: &&Feature| if let Need::IfInCode(set) = feature.need { Some(set) } else { None };
    let mut unseen: Vec<_> = offered.iter().filter_map(set_of).collect();
    if !unseen.is_empty() {
        let binaries = binaries();
        let mut names = binaries.iter().filter_map(|path| path.file_name()?.to_str());
        if names.any(|name| Kind::CodeGenerator.includes(name)) {
            unseen.retain(|set| !GENERATED.contains(set));
        }
        // A file that cannot be read stops the replay with a message of its own.
        for bytes in binaries.iter().filter_map(|path| fs::read(path).ok()) {
            let found = code::sets_in(&bytes, &unseen);
            unseen.retain(|set| !found.contains(set));
        }
    }
    offered.iter().copied().filter(|feature| set_of(feature).is_none_or(|set| !unseen.contains(&set))).collect()
}

/// How this processor differs from the recording's in ways that can make a replay diverge, as a sentence without a full
/// stop. `None` if it has the same vendor and every recorded feature.
pub fn possible_cause(manifest: &Manifest) -> Option<String> {
    difference(&cpuid::from_text(&manifest.cpuid), &cpuid::live_leaves())
}

fn difference(recorded: &[Leaf], here: &[Leaf]) -> Option<String> {
    let mut causes = Vec::new();
    if !recorded.is_empty() && vendor(recorded) != vendor(here) {
        causes.push(format!(
            "the recording processor is {} and this one is {}, so approximate instructions (rcpss, rsqrtss and their \
             packed forms, which -ffast-math emits) may give other results",
            vendor(recorded),
            vendor(here)
        ));
    }
    let lacking: Vec<_> = lacking(recorded, here).iter().map(|feature| feature.name).collect();
    if !lacking.is_empty() {
        causes.push(format!(
            "this processor lacks {}, which matters if the program ends with SIGILL",
            lacking.join(", ")
        ));
    }
    (!causes.is_empty()).then(|| format!("{}; replay on a processor like the recording's", causes.join("; ")))
}

/// The vendor's name, such as `GenuineIntel`. A trace may hold any bytes there.
fn vendor(leaves: &[Leaf]) -> String {
    let [_, first, third, second] = emulate_cpuid(leaves, 0, 0);
    [first, second, third].map(u32::to_le_bytes).as_flattened().trim_ascii().escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use super::table::{FEATURES, NO_LEVEL, SEVEN_B, SEVEN_C, XCR0};
    use super::{CpuLevel, difference, hide_untranslatable, lacking, restrict, usable};
    use relive_sys::abi::cpuid::{Leaf, NO_SUBLEAF, STATE, emulate_cpuid, emulate_xgetbv, enabled_state};

    const AMD: Leaf = [0, NO_SUBLEAF, 0x24, 0x6874_7541, 0x444D_4163, 0x6974_6E65];
    const INTEL: Leaf = [0, NO_SUBLEAF, 0x24, 0x756E_6547, 0x6C65_746E, 0x4965_6E69];

    /// A processor with every bit set, except for the features `without`.
    fn processor(vendor: Leaf, without: &[&str]) -> Vec<Leaf> {
        let plain = [1, 0x8000_0001, 0x8000_0008, STATE].map(|leaf| (leaf, NO_SUBLEAF));
        let full = plain.into_iter().chain([(7, 0), (7, 1), (0xD, 1), (0x24, 0)]);
        let mut leaves = vec![vendor, [0xD, 0, 7, 832, 832, 0]];
        leaves.extend(full.map(|(leaf, subleaf)| [leaf, subleaf, !0, if leaf == STATE { 0 } else { !0 }, !0, !0]));
        for feature in FEATURES.iter().filter(|feature| without.contains(&feature.name)) {
            feature.word.update(&mut leaves, |bits| bits & !(1 << feature.bit));
        }
        leaves
    }

    fn lost(recorded: &[Leaf], here: &[Leaf]) -> Vec<&'static str> {
        lacking(recorded, here).iter().map(|feature| feature.name).collect()
    }

    #[test]
    fn without_such_code_only_the_features_of_a_level_are_needed() {
        let here = processor(INTEL, &["sse4a", "clzero", "avx_ifma", "avx2"]);
        let needed = usable(&lacking(&processor(AMD, &[]), &here), Vec::new);
        assert_eq!(needed.iter().map(|feature| feature.name).collect::<Vec<_>>(), ["avx2"]);
    }

    #[test]
    fn a_virtual_machine_needs_what_it_generates() {
        let lacking = lacking(&processor(AMD, &[]), &processor(INTEL, &["sse4a", "aes", "sha_ni"]));
        let needed = usable(&lacking, || vec!["trace/libjvm.so.kept-1-2-3-4".into()]);
        assert_eq!(needed.iter().map(|feature| feature.name).collect::<Vec<_>>(), ["aes", "sha_ni"]);
    }

    #[test]
    fn a_feature_whose_registers_the_kernel_has_not_enabled_is_lacking() {
        let mut here = processor(INTEL, &[]);
        XCR0.update(&mut here, |bits| bits & !(3 << 17));
        assert_eq!(
            lost(&processor(INTEL, &[]), &here),
            ["amx_bf16", "amx_tile", "amx_int8", "amx_fp16", "amx_complex"]
        );
    }

    #[test]
    fn what_the_translator_refuses_is_hidden() {
        let mut leaves = processor(INTEL, &[]);
        hide_untranslatable(&mut leaves);
        assert_eq!(lost(&processor(INTEL, &[]), &leaves), ["apx_f", "rtm", "tsxldtrk"]);
        assert_eq!(emulate_cpuid(&leaves, 0x24, 0)[1] & 0xFF, 1, "the version of AVX10");
    }

    #[test]
    fn a_level_leaves_exactly_its_features() {
        for (level, state, seven) in [(CpuLevel::V2, 3, 0), (CpuLevel::V3, 7, 0x128)] {
            let mut leaves = processor(AMD, &[]);
            restrict(&mut leaves, level).unwrap();
            for feature in FEATURES {
                assert_eq!(feature.is_in(&leaves), feature.level <= level as u8, "{}", feature.name);
            }
            assert_eq!((emulate_xgetbv(&leaves), enabled_state(&leaves)), (state, u32::MAX.into()));
            assert_eq!((SEVEN_B.get(&leaves), SEVEN_C.get(&leaves)), (seven, 0));
            assert_eq!(emulate_cpuid(&leaves, 0xD, 0)[1], 2696, "room for xsave on a processor with AVX-512");
        }
        assert!(FEATURES.iter().any(|feature| feature.level == NO_LEVEL));
        let said = restrict(&mut processor(AMD, &["avx2", "fma"]), CpuLevel::V3).unwrap_err().to_string();
        assert_eq!(
            said,
            "record for x86-64-v3: this processor lacks fma, avx2; choose a lower level or leave out --cpu"
        );
    }

    #[test]
    fn another_vendor_is_a_possible_cause() {
        assert_eq!(difference(&processor(AMD, &["gfni"]), &processor(AMD, &[])), None);
        assert_eq!(difference(&[], &processor(AMD, &[])), None);
        assert_eq!(
            difference(&processor(AMD, &[]), &processor(INTEL, &["sse4a"])).unwrap(),
            "the recording processor is AuthenticAMD and this one is GenuineIntel, so approximate instructions (rcpss, \
             rsqrtss and their packed forms, which -ffast-math emits) may give other results; this processor lacks \
             sse4a, which matters if the program ends with SIGILL; replay on a processor like the recording's"
        );
    }
}
