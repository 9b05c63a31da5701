//! Records and replays one random program, and shrinks it if it fails. The regression tests use the same check.

use super::program::{self, Op};
use super::text::text;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use relive_testing::harness::build::Program;
use relive_testing::harness::registry::Guest;
use relive_testing::harness::{Recording, Settings, compare_runs};
use std::time::{Duration, Instant};

/// The time limit of a command. A program runs for milliseconds, so only a hang takes this long.
const LIMIT: Duration = Duration::from_secs(30);
/// The number of recordings in which a shrunk program gets to fail again, since its failure may need a particular
/// schedule.
const TRIES: usize = 8;
/// The time spent on shrinking a failing program.
const SHRINK_TIME: Duration = Duration::from_secs(90);
/// The interpreter's normal exit statuses. Which one it returns depends on what it logged.
const STATUSES: std::ops::Range<i32> = 0..3;

/// The interpreter's guest entry. It is not in the registry, because it does nothing without a program.
const GUEST: &str = r#"
name = "random"
source = "random/interpreter.c"
flags = ["-lstdc++"]
args = []
"#;

/// Builds the interpreter.
pub(crate) fn interpreter() -> Program {
    let guest: Guest = toml::from_str(GUEST).expect("an entry as in the registry");
    guest.program().unwrap_or_else(|cause| panic!("{cause}"))
}

/// How a program is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Level {
    /// Only the order of its pthread calls. The program has no data races.
    Sync,
    /// With `--level serial`. The program has data races and atomics.
    Serial,
    /// The same with `--chaos`.
    Chaos,
    /// With `--level sync` and its inputs. The program has a few data races.
    Parallel,
}

/// The harness settings for these tests.
fn settings(level: Level) -> Settings {
    let flags: &[&str] = match level {
        Level::Sync => &[],
        Level::Serial => &["--level=serial", "--quiet"],
        Level::Parallel => &["--level=sync", "--quiet"],
        Level::Chaos => &["--chaos", "--quiet"],
    };
    Settings { timeout: LIMIT, environment: level != Level::Sync, flags, ..Settings::default() }
}

/// Generates the program for `seed`.
pub(crate) fn generated(seed: u64) -> impl ValueTree<Value = Vec<Op>> {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    program::program().new_tree(&mut runner).expect("nothing is rejected")
}

/// Runs a program natively and checks that it ends with a normal status.
pub(crate) fn native(program: &Program, text: &str) -> Result<(), String> {
    let ended = program.native(&[text], &settings(Level::Sync));
    if ended.status.is_some_and(|status| STATUSES.contains(&status)) {
        return Ok(());
    }
    Err(format!("native run: {}\n{}", ended.status_text(), ended.stderr))
}

/// Records a program. It must end with a normal status, and the recording must be complete.
pub(crate) fn record(program: &Program, text: &str, level: Level) -> Result<Recording, String> {
    let recording = program.record(&[text], &settings(level));
    let ended = &recording.ended;
    if !ended.status.is_some_and(|status| STATUSES.contains(&status)) {
        let alone = native(program, text).err().unwrap_or_else(|| "the native run succeeds".to_owned());
        return Err(format!("recorded run: {}\n{}{alone}", ended.status_text(), ended.stderr));
    }
    let other = ended.stderr.lines().find(|line| !line.starts_with("relive: recorded to "));
    match other {
        Some(line) => Err(format!("recorded run: {line}")),
        None => Ok(recording),
    }
}

/// Records a program and replays it twice. With inputs, the first replay derives an order, and the second follows it.
pub(crate) fn check(program: &Program, text: &str, level: Level) -> Result<(), String> {
    let recording = record(program, text, level)?;
    for number in 1..=2 {
        let replayed = recording.replay(&[]);
        // Any other message from relive means that something went wrong, even if a retry succeeded.
        let said = replayed
            .stderr
            .replace(relive_testing::RUNS_AGAIN, "")
            .contains("relive: ")
            .then(|| replayed.stderr.clone());
        if let Err(cause) = compare_runs(&recording.ended, &replayed).and(said.map_or(Ok(()), Err)) {
            let kept = std::env::var_os("RELIVE_TEST_KEEP").map(|_| recording.keep());
            let kept = kept.map_or(String::new(), |trace| format!("\ntrace kept in {}", trace.display()));
            return Err(format!("replay {number}: {cause}{kept}"));
        }
    }
    Ok(())
}

/// Checks the program for `seed`. The error has the cause and the smallest program found that also fails.
pub(crate) fn check_seed(program: &Program, seed: u64, level: Level) -> Result<(), String> {
    let mut tree = generated(seed);
    let whole = text(&tree.current(), level != Level::Sync);
    let Err(cause) = check(program, &whole, level) else { return Ok(()) };
    let (small, cause) = shrink(program, &mut tree, level).unwrap_or((whole.clone(), cause));
    Err(format!("seed {seed}, program {small}\n{cause}\nshrunk from {whole}"))
}

fn shrink(program: &Program, tree: &mut impl ValueTree<Value = Vec<Op>>, level: Level) -> Option<(String, String)> {
    let started = Instant::now();
    let mut found = None;
    let mut failed = true;
    while started.elapsed() < SHRINK_TIME && if failed { tree.simplify() } else { tree.complicate() } {
        let text = text(&tree.current(), level != Level::Sync);
        let cause = (0..TRIES).find_map(|_| check(program, &text, level).err());
        failed = cause.is_some();
        found = cause.map(|cause| (text, cause)).or(found);
    }
    found
}
