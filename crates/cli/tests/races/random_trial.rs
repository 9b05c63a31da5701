//! Records one random program, runs `relive races` on it and compares the report with the oracle. A failing program is
//! shrunk.

use crate::oracle::{Expected, Pair, Site, expected};
use crate::random_program::{RandomProgram, programs, text};
use crate::report::{Access, Frame, Report};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use relive_testing::harness::build::Program;
use relive_testing::harness::registry::{self, Guest};
use relive_testing::harness::{Settings, relive, run};
use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The time limit of a command. A program runs for milliseconds, so only a hang takes this long.
const LIMIT: Duration = Duration::from_mins(1);
/// The number of recordings in which a shrunk program gets to fail again, since its failure may need a particular
/// schedule.
const TRIES: usize = 4;
/// The time spent on shrinking a failing program.
const SHRINK_TIME: Duration = Duration::from_mins(1);
/// Exit statuses of `relive races`.
const CLEAN: i32 = 0;
const RACES: i32 = 66;

/// The number of access sites: a read and a write of 1, 2, 4 and 8 bytes at each offset in 16 bytes.
const SITES: usize = 2 * (16 + 15 + 13 + 9);
const SOURCE: &str = "races/random.c";
/// The interpreter's guest entry. It is not in the table, because it does nothing without a program.
const GUEST: &str = r#"
name = "races_random"
source = "races/random.c"
args = []
"#;

/// Builds the interpreter.
pub(crate) fn interpreter() -> Program {
    let mut guest: Guest = toml::from_str(GUEST).expect("an entry as in the registry");
    // Put a hash of the header into the flags, since the build cache would not notice a change to it otherwise.
    let header = std::fs::read(registry::folder().join("races/twins.h")).expect("the header");
    guest
        .flags
        .push(format!("-DTWINS={}", header.iter().fold(0u32, |sum, &byte| sum.rotate_left(5) ^ u32::from(byte))));
    guest.program().unwrap_or_else(|cause| panic!("{cause}"))
}

/// The interpreter's source lines that access memory.
fn sites() -> &'static [Site] {
    static FOUND: OnceLock<Vec<Site>> = OnceLock::new();
    FOUND.get_or_init(|| {
        let source = std::fs::read_to_string(registry::folder().join(SOURCE)).expect("the interpreter");
        let lines = source.lines().enumerate();
        let found: Vec<Site> = lines.filter_map(|(index, line)| site(index as u32 + 1, line.trim())).collect();
        assert_eq!(found.len(), SITES, "accesses of the interpreter");
        found
    })
}

/// Parses a line of the form `READ(size, offset)` or `WRITE(size, offset)`.
fn site(line: u32, text: &str) -> Option<Site> {
    let (name, rest) = text.split_once('(')?;
    let (size, offset) = rest.strip_suffix(')')?.split_once(", ")?;
    let write = match name {
        "READ" => false,
        "WRITE" => true,
        _ => return None,
    };
    Some(Site { line, write, offset: offset.parse().ok()?, size: size.parse().ok()? })
}

fn generated(seed: u64) -> impl ValueTree<Value = RandomProgram> {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    programs().new_tree(&mut runner).expect("nothing is rejected")
}

fn script(generated: &RandomProgram) -> String {
    let lines: Vec<u32> = sites().iter().map(|site| site.line).collect();
    text(generated, &lines)
}

fn settings() -> Settings {
    Settings { timeout: LIMIT, environment: true, ..Settings::default() }
}

/// The races, according to the oracle, in a native run of the program for `seed`.
pub(crate) fn expected_natively(interpreter: &Program, seed: u64) -> Result<Expected, String> {
    let text = script(&generated(seed).current());
    let ended = interpreter.native(&[&text], &settings());
    if ended.status != Some(0) {
        return Err(format!("program {text}: {}\n{}", ended.status_text(), ended.stderr));
    }
    expected(&ended.text(), sites())
}

/// Checks the program for `seed`. The error has the cause and the smallest program found that also fails.
pub(crate) fn check_seed(interpreter: &Program, seed: u64) -> Result<(), String> {
    let mut tree = generated(seed);
    let whole = script(&tree.current());
    let Err(cause) = check(interpreter, &whole) else { return Ok(()) };
    let (small, cause) = shrink(interpreter, &mut tree).unwrap_or((whole.clone(), cause));
    Err(format!("seed {seed}, program {small}\n{cause}\nshrunk from {whole}"))
}

/// Records the program `text`, runs `relive races`, and compares the report with the oracle's result for the same run.
fn check(interpreter: &Program, text: &str) -> Result<(), String> {
    check_with(interpreter, text, &[])?;
    check_with(interpreter, text, &["--level=syscall"]).map_err(|cause| format!("at the syscall level: {cause}"))
}

/// The same with these `flags` of `record`.
fn check_with(interpreter: &Program, text: &str, flags: &'static [&'static str]) -> Result<(), String> {
    let recording = interpreter.record(&[text], &Settings { flags, ..settings() });
    if recording.ended.status != Some(0) {
        return Err(format!("recorded run: {}\n{}", recording.ended.status_text(), recording.ended.stderr));
    }
    let logs = recording.ended.text();
    let expected = expected(&logs, sites())?;
    let mut command = relive();
    command.args(["races", "--format", "json"]).arg(recording.trace());
    let ended = run::run(command, &run::Limits { timeout: LIMIT, stop: None });
    let right = if expected.bytes.is_empty() { CLEAN } else { RACES };
    if ended.status != Some(right) {
        let is = ended.status_text();
        return Err(format!("relive races: {is} in place of {right}\n{}\n{logs}", ended.stderr_tail()));
    }
    let report = Report::parse(&ended.stdout, false)?;
    report.agrees_with_itself()?;
    let faults = expected.faults(&pairs(&report)?);
    if faults.is_empty() { Ok(()) } else { Err(format!("{}\n{logs}", faults.join("\n"))) }
}

/// The pairs of lines in `report`.
fn pairs(report: &Report) -> Result<BTreeSet<Pair>, String> {
    let line = |access: &Access| {
        let own = |frame: &&Frame| frame.file.as_deref().is_some_and(|file| file.ends_with(SOURCE));
        let found = access.stack.iter().find(own).and_then(|frame| frame.line);
        found.ok_or_else(|| format!("a racing access is outside the interpreter: {access:?}"))
    };
    let pair = |[one, other]: [u32; 2]| (one.min(other), one.max(other));
    let sides = report.races.iter().map(|race| Ok(pair([line(&race.accesses[0])?, line(&race.accesses[1])?])));
    sides.collect()
}

fn shrink(interpreter: &Program, tree: &mut impl ValueTree<Value = RandomProgram>) -> Option<(String, String)> {
    let started = Instant::now();
    let mut found = None;
    let mut failed = true;
    while started.elapsed() < SHRINK_TIME && if failed { tree.simplify() } else { tree.complicate() } {
        let text = script(&tree.current());
        let cause = (0..TRIES).find_map(|_| check(interpreter, &text).err());
        failed = cause.is_some();
        found = cause.map(|cause| (text, cause)).or(found);
    }
    found
}
