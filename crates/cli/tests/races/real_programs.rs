//! Tests that `relive races` reports nothing at all for race-free programs: Debian's multi-threaded compressors and the
//! kernels in `workloads/`.
//!
//! memcached is not included, because it does race. `docs/races.md` describes what is found there.

use crate::RELIVE;
use relive_testing::needs;
use relive_testing::text;
use relive_testing::timed::run;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_mins(3);
/// Enough input for several blocks of each compressor.
const INPUT_BYTES: usize = 400_000;

/// Records `program` in `folder` and checks that `relive races` finds nothing.
fn expect_no_races(folder: &Path, program: &[&str]) {
    let trace = folder.join("trace");
    let mut record = Command::new(RELIVE);
    record.args(["record", "-q", "-o"]).arg(&trace).arg("--").args(program).current_dir(folder);
    let recorded = run(&mut record, LIMIT).expect_code(0);
    assert!(!recorded.stdout.is_empty(), "{program:?} wrote nothing");
    let found = run(Command::new(RELIVE).args(["races", "-q"]).arg(&trace), LIMIT).expect_code(0);
    assert_eq!(found.text(), "no data races\n", "{program:?}\n{}", found.stderr);
}

fn check_compressor(program: &[&str]) {
    needs::program(program[0]).require();
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("in"), text::text(INPUT_BYTES, 1)).expect("the input");
    expect_no_races(folder.path(), program);
}

/// Checks the workload `kernel` at the problem size of its own tests.
fn check_kernel(kernel: &str, arguments: &[&str]) {
    let folder = tempfile::tempdir().expect("a folder");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../workloads").join(kernel).with_extension("c");
    let mut compile = Command::new("gcc");
    compile.args(["-std=gnu11", "-O2", "-g", "-pthread", "-o"]).arg(folder.path().join(kernel)).arg(&source).arg("-lm");
    run(&mut compile, LIMIT).expect_code(0);
    let program = format!("./{kernel}");
    expect_no_races(folder.path(), &[&[program.as_str(), "-t", "3", "-s"], arguments].concat());
}

#[test]
fn pigz() {
    check_compressor(&["pigz", "-p", "3", "-b", "128", "-c", "in"]);
}

#[test]
fn pbzip2() {
    check_compressor(&["pbzip2", "-p2", "-1", "-b1", "-c", "-k", "in"]);
}

#[test(full)]
fn xz() {
    check_compressor(&["xz", "-T2", "-1", "--block-size=64KiB", "-c", "-k", "in"]);
}

#[test]
fn zstd() {
    check_compressor(&["zstd", "-q", "-T2", "-B131072", "-3", "-c", "in"]);
}

#[test(full)]
fn cholesky() {
    check_kernel("cholesky", &[]);
}

#[test(full)]
fn fft() {
    check_kernel("fft", &[]);
}

#[test(full)]
fn lu() {
    check_kernel("lu", &[]);
}

#[test(full)]
fn radix() {
    check_kernel("radix", &[]);
}

#[test]
fn ocean() {
    check_kernel("ocean", &["-r", "1"]);
}

#[test(full)]
fn raytrace() {
    check_kernel("raytrace", &[]);
}

#[test]
fn water_nsq() {
    check_kernel("water_nsq", &["-r", "20"]);
}

#[test(full)]
fn water_spatial() {
    check_kernel("water_spatial", &["-r", "20"]);
}

#[test]
fn mlem() {
    check_kernel("mlem", &[]);
}

#[test]
fn hash() {
    check_kernel("hash", &[]);
}
