//! Sends `SIGKILL` at random times to the program, to the launcher, or to both, during a recording.

use super::{LIMIT, is_prefix};
use relive_testing::rng::Rng;
use relive_testing::timed::{self, Ended, Running, TOOL_FAILED};
use std::path::Path;
use std::time::Duration;

/// The numbers of kills without and with `RELIVE_LONG=1`: of the program, of both, and of the launcher.
const PROGRAM_KILLS: [usize; 2] = [8, 200];
const JOINT_KILLS: [usize; 2] = [4, 50];
const LAUNCHER_KILLS: [usize; 2] = [2, 25];
/// The time limit for the program's first line of output.
const START: Duration = Duration::from_secs(30);

fn kills([default, long]: [usize; 2]) -> usize {
    if relive_testing::long() { long } else { default }
}

/// The options of recording `number`. Recordings alternate between the default and `--order-only`.
fn options(number: usize) -> &'static [&'static str] {
    if number.is_multiple_of(2) { &[] } else { &["--order-only"] }
}

/// The part of `written` that a replay must reproduce. A kill may come between a write and its record, so the last line
/// may be missing if writes are recorded.
fn guaranteed_output(written: &[u8], number: usize) -> &[u8] {
    let last = written.split_inclusive(|&byte| byte == b'\n').next_back().filter(|_| options(number).is_empty());
    &written[..written.len() - last.map_or(0, <[u8]>::len)]
}

/// Starts recording a program that would run for minutes, and lets it run for a random time. Returns the launcher and
/// the program's process id.
fn recording(program: &Path, trace: &Path, number: usize, rng: &mut Rng) -> (Running, u32) {
    let mut running = timed::start(timed::record_with(options(number), trace, program).args(["4", "100000000"]));
    let launcher = running.pid();
    assert!(running.wait_until(START, |_| !timed::children(launcher).is_empty()), "nothing was started");
    let program = timed::children(launcher)[0];
    // One kill in four comes immediately, during the program's first instructions.
    if rng.below(4) != 0 {
        assert!(running.wait_until(START, |r| !r.stdout_so_far().is_empty()), "the program wrote nothing");
        let micros_max = if relive_testing::long() { 150_000 } else { 30_000 };
        std::thread::sleep(Duration::from_micros(rng.below(micros_max) as u64));
    } else {
        std::thread::sleep(Duration::from_micros(rng.below(10_000) as u64));
    }
    (running, program)
}

/// Replays a killed recording. Everything that the program wrote must be written again in the same order. The thread
/// that held the lock may get one line further.
fn expect_replayed_prefix(trace: &Path, written: &[u8], code: i32) {
    for _ in 0..2 {
        let replayed = timed::run(&mut timed::replay(trace), LIMIT);
        replayed.expect_clean_report();
        let nothing_recorded = replayed.code == TOOL_FAILED && written.is_empty();
        assert!(replayed.code == code || nothing_recorded, "exit status {}\n{}", replayed.code, replayed.stderr);
        assert!(
            is_prefix(written, &replayed.stdout) || nothing_recorded,
            "{}",
            describe_difference(written, &replayed)
        );
        let further = String::from_utf8_lossy(replayed.stdout.get(written.len()..).unwrap_or_default()).into_owned();
        assert!(further.lines().count() <= 1, "more than one line further: {further}");
    }
}

fn describe_difference(written: &[u8], replayed: &Ended) -> String {
    let tail = |b: &[u8]| String::from_utf8_lossy(&b[b.len().saturating_sub(300)..]).into_owned();
    let at = written.iter().zip(&replayed.stdout).position(|(a, b)| a != b);
    format!(
        "wrong replay: {} bytes recorded, {} replayed, first difference {at:?}\nrecorded …{}\nreplayed …{}\n{}",
        written.len(),
        replayed.stdout.len(),
        tail(written),
        tail(&replayed.stdout),
        replayed.stderr
    )
}

#[test(full)]
fn a_killed_program_leaves_a_correct_prefix() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = timed::guest(folder.path(), "ledger");
    let mut rng = Rng::new(7);
    for number in 0..kills(PROGRAM_KILLS) {
        let trace = folder.path().join(format!("killed-{number}"));
        let (running, pid) = recording(&program, &trace, number, &mut rng);
        timed::kill(&pid.to_string());
        let recorded = running.wait(LIMIT).expect_code(128 + 9);
        recorded.expect_clean_report();
        expect_replayed_prefix(&trace, guaranteed_output(&recorded.stdout, number), 128 + 9);
        std::fs::remove_dir_all(&trace).expect("the trace");
    }
}

#[test(full)]
fn program_and_launcher_killed_together_leave_a_correct_prefix() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = timed::guest(folder.path(), "ledger");
    let mut rng = Rng::new(8);
    for number in 0..kills(JOINT_KILLS) {
        let trace = folder.path().join(format!("both-{number}"));
        let (running, pid) = recording(&program, &trace, number, &mut rng);
        running.kill_group();
        timed::kill(&pid.to_string());
        let recorded = running.wait(LIMIT).expect_code(128 + 9);
        if !trace.exists() {
            continue;
        }
        expect_prefix_of_unfinished_trace(&trace, guaranteed_output(&recorded.stdout, number));
    }
}

/// The trace does not say how the recording ended, so the replay may end in any documented way, as long as it writes
/// the right lines.
fn expect_prefix_of_unfinished_trace(trace: &Path, written: &[u8]) {
    let replayed = timed::run(&mut timed::replay(trace), LIMIT);
    replayed.expect_clean_report();
    if replayed.code == TOOL_FAILED && replayed.stdout.is_empty() {
        assert!(written.is_empty(), "{} bytes were written, none replayed\n{}", written.len(), replayed.stderr);
        return;
    }
    let shorter = written.len().min(replayed.stdout.len());
    assert_eq!(written[..shorter], replayed.stdout[..shorter], "{}", describe_difference(written, &replayed));
    assert!(is_prefix(written, &replayed.stdout), "{}", describe_difference(written, &replayed));
}

#[test(full)]
fn a_program_goes_on_when_its_launcher_is_killed() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = timed::guest(folder.path(), "ledger");
    let mut rng = Rng::new(9);
    for number in 0..kills(LAUNCHER_KILLS) {
        let trace = folder.path().join(format!("orphan-{number}"));
        let killed = trace.with_extension("killed");
        let mut record = timed::record_with(options(number), &trace, &program);
        let mut running = timed::start(record.args(["4", "400000"]).arg(&killed));
        let launcher = running.pid();
        assert!(running.wait_until(START, |r| !r.stdout_so_far().is_empty()), "the program wrote nothing");
        let orphan = timed::children(launcher);
        std::thread::sleep(Duration::from_micros(rng.below(50_000) as u64));
        timed::kill(&launcher.to_string());
        std::fs::write(&killed, "").expect("the file that lets the program end");
        let ended = running.wait_until(LIMIT, |_| orphan.iter().all(|p| !Path::new(&format!("/proc/{p}")).exists()));
        let recorded = running.wait(LIMIT).expect_code(128 + 9);
        assert!(ended, "the program did not end after its launcher was killed\n{}", recorded.stderr);
        assert!(recorded.text().contains("\ndone, order "), "the program did not finish\n{}", recorded.stderr);
        let replayed = timed::run(&mut timed::replay(&trace), LIMIT);
        replayed.expect_clean_report();
        assert!(is_prefix(&replayed.stdout, &recorded.stdout), "{}", describe_difference(&recorded.stdout, &replayed));
        // The replay is complete if the reserved space lasted until the program's end.
        let ends = replayed.stdout == recorded.stdout || replayed.stderr.contains("the recording ends here");
        assert!(replayed.code == TOOL_FAILED && ends, "exit status {} at the end\n{}", replayed.code, replayed.stderr);
        std::fs::remove_dir_all(&trace).expect("the trace");
    }
}
