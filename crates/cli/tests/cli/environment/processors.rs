//! What a recorded program learns about the processor, and which other processors replay its trace. Another processor is
//! simulated by changing the trace's `cpuid` table.

use super::machine::{LEVELS, check_levels, check_recorded};
use crate::RELIVE;
use relive_testing::guest::{guest, guest_with};
use relive_testing::replay_check::LIMIT;
use relive_testing::runner::skip;
use relive_testing::timed::{Ended, run};
use relive_trace::manifest::Manifest;
use std::arch::is_x86_feature_detected;
use std::arch::x86_64::__cpuid_count;
use std::path::Path;
use std::process::Command;

const V2: &str = "sse4.2 1, avx 0, aes 0, leaf 7 0 0 0, state 0, hwcap2 0, glibc's avx2 0\n";
const V3: &str = "sse4.2 1, avx 1, aes 0, leaf 7 128 0 0, state 7, hwcap2 0, glibc's avx2 1\n";

/// Changes the four registers of the leaf whose line in the manifest begins with `leaf`.
fn change_leaf(trace: &Path, leaf: &str, change: impl Fn(&mut [u32])) {
    let mut manifest = Manifest::read(trace).expect("a manifest");
    let line = manifest.cpuid.iter_mut().find(|line| line.starts_with(leaf)).expect("the leaf");
    let mut words: Vec<u32> = line.split(' ').map(|word| u32::from_str_radix(word, 16).expect("a number")).collect();
    change(&mut words[2..]);
    *line = words.iter().map(|word| format!("{word:x}")).collect::<Vec<_>>().join(" ");
    manifest.host.processor = String::from("Other");
    manifest.write(trace).expect("a writable trace");
}

fn relive(arguments: &[&str], path: &Path) -> Ended {
    run(Command::new(RELIVE).args(arguments).arg(path), LIMIT)
}

#[test(full)]
fn a_level_hides_other_features() {
    if !is_x86_feature_detected!("avx2") {
        skip("the processor is below x86-64-v3");
    }
    let scratch = tempfile::tempdir().expect("a folder");
    let program = guest(scratch.path(), "processor");
    for level in LEVELS {
        for (cpu, expected) in [("x86-64-v2", V2), ("x86-64-v3", V3)] {
            let command = ["env", program.to_str().expect("UTF-8")];
            check_recorded(scratch.path(), &["--level", level, "--cpu", cpu], &command, expected);
        }
    }
    let check = format!("grep -qxF \"{}\"", V2.trim_end());
    let mut hunt = Command::new(RELIVE);
    hunt.args(["hunt", "-n", "1", "--cpu", "x86-64-v2", "--check", &check, "-o"]).arg(scratch.path().join("found"));
    run(hunt.arg(&program), LIMIT).expect_code(0);
    assert!(relive(&["record", "--order-only", "--cpu", "x86-64-v2"], &program).stderr.contains("cannot be used with"));
}

#[test]
fn a_replay_gets_the_recorded_cpuid() {
    let scratch = tempfile::tempdir().expect("a folder");
    let program = guest(scratch.path(), "processor");
    let trace = check_recorded(scratch.path(), &["--cpu", "x86-64-v2"], &[program.to_str().expect("UTF-8")], V2);
    // The program does not print the stepping.
    change_leaf(&trace, "1 ", |words| words[0] ^= 1);
    assert_eq!(relive(&["replay"], &trace).expect_code(0).text(), V2);
    // It prints this bit, which names no feature.
    change_leaf(&trace, "7 0 ", |words| words[3] = 1);
    let said = relive(&["replay"], &trace).expect_code(125).stderr;
    assert!(said.contains("its output differs"), "{said}");
}

/// Only AMD's processors before Zen had TBM and XOP.
#[test(full)]
fn a_lacking_feature_matters_only_if_the_trace_has_code_for_it() {
    const TBM_XOP_SSE4A: u32 = 1 << 21 | 1 << 11 | 1 << 6;
    if is_x86_feature_detected!("tbm") {
        skip("the processor has TBM");
    }
    let scratch = tempfile::tempdir().expect("a folder");
    let record = |flags: &[&str]| {
        let program = guest_with(scratch.path(), "processor", flags);
        let command = ["env", program.to_str().expect("UTF-8")];
        let trace = check_recorded(scratch.path(), &["--cpu", "x86-64-v2"], &command, V2);
        std::fs::remove_file(program).expect("a program");
        change_leaf(&trace, "80000001 ", |words| words[2] |= TBM_XOP_SSE4A);
        trace
    };
    assert_eq!(relive(&["replay"], &record(&[])).expect_code(0).text(), V2);
    let trace = record(&["-DTBM"]);
    let (here, pack) = (relive_processes::binary_id::host().processor, trace.with_extension("relive"));
    let refusal = format!(
        ": this processor ({here}) lacks tbm, which the recording processor (Other) had; replay on a processor with \
         those features, or try --allow-processor\n"
    );
    let to = pack.to_str().expect("UTF-8");
    assert!(relive(&["pack", "-o", to], &trace).expect_code(125).stderr.contains("--keep-all packs it as it is"));
    relive(&["pack", "--keep-all", "-o", to], &trace).expect_code(0);
    for form in [&trace, &pack] {
        let said = relive(&["replay"], form).expect_code(125).stderr;
        assert!(said.ends_with(&refusal), "{said}");
    }
    assert_eq!(relive(&["replay", "--allow-processor"], &trace).expect_code(0).text(), V2);
}

#[test]
fn the_state_in_use_and_segment_limits_are_recorded() {
    const XGETBV_IN_USE: u32 = 1 << 2;
    if !is_x86_feature_detected!("avx") || __cpuid_count(0xD, 1).eax & XGETBV_IN_USE == 0 {
        skip("the processor lacks xgetbv with ecx = 1");
    }
    let expected = "AVX state 0 then 4, null selector -1\n0 wrong processor numbers\n";
    check_levels(tempfile::tempdir().expect("a folder").path(), "processor", &["moment"], expected);
}
