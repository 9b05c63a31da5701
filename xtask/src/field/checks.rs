//! What the field test does with one workload, and how it judges each step.

use super::parallel::Parallel;
use super::step::{Ended, Steps, Times};
use super::workload::Workload;
use crate::run::{Failure, Outcome};
use serde_json::Value;
use std::time::Duration;

/// The limit of an analysis is this time, plus [`BUDGET_FACTOR`] times the CPU time of the native run.
pub(super) const BUDGET_BASE: Duration = Duration::from_secs(10);
pub(super) const BUDGET_FACTOR: f64 = 30.0;
pub(super) const HUNT: &str = "hunt --time 2s";
/// The exit status of an analysis that found something.
const FOUND: i32 = 66;
const TIMEOUT: &str = "timeout";
const TRACE: &str = "\"$RUN\"/trace";
/// Goes to the end of the process, and then back by one instruction.
const GDB_COMMANDS: [&str; 5] = ["starti", "goto end", "print $pc", "reverse-stepi", "print $pc"];

/// Words of the lines in which relive says why a result is not complete.
const CAUSES: [&str; 6] =
    [" diverged", "recording ends", "recording stopped", "broke off", "Partial: ", "not complete"];

/// A step that failed.
#[derive(Debug)]
pub(super) struct Fault {
    /// A word or two for the table.
    pub(super) kind: &'static str,
    pub(super) detail: String,
}

/// The text of a cell of the table, or why the step failed.
pub(super) type Verdict = Result<String, Fault>;

/// The results of one workload.
pub(super) struct Row<'w> {
    pub(super) workload: &'w Workload,
    pub(super) native_cpu_seconds: f64,
    /// Whether the recorded run behaved as the native one, and replayed.
    pub(super) result: Verdict,
    /// `None` if relive left no trace of a run that succeeded.
    pub(super) recording: Option<Recording>,
    pub(super) parallel: Option<Parallel>,
}

pub(super) struct Recording {
    pub(super) level: String,
    pub(super) cpu_seconds: f64,
    pub(super) bytes: u64,
    /// The name of each analysis, and its verdict.
    pub(super) analyses: [(&'static str, Verdict); 4],
}

/// A recording that behaved as the native run, and replayed.
pub(super) struct Replayed {
    pub(super) level: String,
    pub(super) record: Times,
    pub(super) replay: Times,
}

impl Fault {
    pub(super) fn is_timeout(&self) -> bool {
        self.kind == TIMEOUT
    }

    fn differs_when_recorded() -> Self {
        Self { kind: "differs when recorded", detail: "the result is not that of the native run".to_owned() }
    }
}

/// Runs all steps of `workload`.
pub(super) fn try_workload<'w>(workload: &'w Workload, steps: &Steps) -> Outcome<Row<'w>> {
    let (native, expected) = run_natively(workload, steps)?;
    let row =
        |result, recording| Row { workload, native_cpu_seconds: native.times.cpu, result, recording, parallel: None };
    let recorded = record(workload, steps, "")?;
    if recorded.status != Some(0) {
        let kind = if steps.path("trace").exists() { "fails when recorded" } else { "refused" };
        return Ok(row(Err(fault(kind, &recorded)), None));
    }
    let is_unchanged = result_of(workload, steps, "record")? == expected;
    // Replays and analyses add files to the trace.
    let size = steps.run("size", &format!("du -s -B1 {TRACE} | cut -f1"), workload.size.limit())?;
    let bytes = json(&size).as_u64().ok_or_else(|| Failure::Other(format!("field: {}", size.stderr)))?;
    let rank = workload.rank.map_or_default(|rank| format!("--rank {rank}"));
    let level = level(workload, steps);
    let result = if is_unchanged {
        replay(workload, steps, &recorded, &expected)?.map(|_| "replays".to_owned())
    } else {
        Err(Fault::differs_when_recorded())
    };
    let budget = BUDGET_BASE + Duration::from_secs_f64(BUDGET_FACTOR * native.times.cpu);
    let gdb = GDB_COMMANDS.map(|command| format!("--gdb-command '{command}'")).join(" ");
    let process = workload.process.as_ref().map_or_default(|process| format!("--process {process}"));
    let debug = format!("replay {rank} {process} {TRACE} --gdb --gdb-batch {gdb}");
    let analyses = [
        ("races", judge_analysis(&relive(steps, "races", &format!("races {rank} {TRACE}"), budget)?)),
        ("locks", judge_analysis(&relive(steps, "locks", &format!("locks {TRACE}"), budget)?)),
        ("gdb", judge_gdb(&relive(steps, "gdb", &debug, budget)?)),
        // The hunt comes last, because its runs may change files that the trace refers to.
        ("hunt", hunt(steps, &workload.command, budget)?),
    ];
    Ok(row(result, Some(Recording { level, cpu_seconds: recorded.times.cpu, bytes, analyses })))
}

pub(super) fn relive(steps: &Steps, name: &str, arguments: &str, limit: Duration) -> Outcome<Ended> {
    steps.run(name, &format!("exec \"$RELIVE\" {arguments}"), limit)
}

pub(super) fn json(ended: &Ended) -> Value {
    serde_json::from_slice(&ended.stdout).unwrap_or_default()
}

fn names_syscall_level(ended: &Ended) -> bool {
    String::from_utf8_lossy(&ended.stdout).contains("syscall level") || ended.stderr.contains("syscall level")
}

/// The level that relive has chosen, from the manifest of the trace or of its rank.
fn level(workload: &Workload, steps: &Steps) -> String {
    let rank = workload.rank.map_or_default(|rank| format!("rank-{rank}"));
    let bytes = std::fs::read(steps.path("trace").join(rank).join("manifest.json")).unwrap_or_default();
    let Ok(manifest) = serde_json::from_slice::<Value>(&bytes) else { return "unknown".to_owned() };
    if relive(steps, "ps", &format!("ps {TRACE}"), workload.size.limit())
        .is_ok_and(|listed| names_syscall_level(&listed))
    {
        return "syscall".to_owned();
    }
    // A manifest names only the other levels.
    let level = manifest["level"].as_str().unwrap_or("sync");
    if manifest["environment_recorded"] == true { level.to_owned() } else { format!("{level}, order only") }
}

/// Returns a native run and its result. A run before it fills the page cache, and shows that the result does not vary.
pub(super) fn run_natively(workload: &Workload, steps: &Steps) -> Outcome<(Ended, Vec<u8>)> {
    let line = format!("exec {}", workload.command);
    steps.run("warm-up", &line, workload.size.limit())?;
    let first = result_of(workload, steps, "warm-up")?;
    let native = steps.run("native", &line, workload.size.limit())?;
    let problem = if native.status != Some(0) {
        "fails"
    } else if first.is_empty() {
        "has no result"
    } else if first != result_of(workload, steps, "native")? {
        "has a result that varies"
    } else {
        return Ok((native, first));
    };
    let output = steps.path("native.err");
    Err(Failure::Other(format!("field: {} {problem} without relive; see {}", workload.name, output.display())))
}

/// Returns the times and the result of a single native run.
pub(super) fn run_natively_once(workload: &Workload, steps: &Steps) -> Outcome<Result<(Times, Vec<u8>), Fault>> {
    let native = steps.run("native", &format!("exec {}", workload.command), workload.size.limit())?;
    if native.status != Some(0) {
        return Ok(Err(Fault { kind: "fails natively", detail: fault("fails", &native).detail }));
    }
    let result = result_of(workload, steps, "native")?;
    if result.is_empty() {
        return Ok(Err(Fault { kind: "fails natively", detail: "the run has no result".to_owned() }));
    }
    Ok(Ok((native.times, result)))
}

/// The part of a step's output that is the same in every run.
fn result_of(workload: &Workload, steps: &Steps, name: &str) -> Outcome<Vec<u8>> {
    let line = format!("({}) < \"$RUN\"/{name}.out", workload.result.as_deref().unwrap_or("cat"));
    Ok(steps.run("result", &line, workload.size.limit())?.stdout)
}

fn replay(workload: &Workload, steps: &Steps, recorded: &Ended, expected: &[u8]) -> Outcome<Result<Times, Fault>> {
    // Only `--verbose` shows an attempt that has diverged.
    let replayed = relive(steps, "replay", &format!("replay --verbose {TRACE}"), workload.size.limit())?;
    let verdict = if replayed.status == Some(0) && replayed.stderr.contains(" diverged") {
        Err(fault("needs a retry", &replayed))
    } else if replayed.stderr.contains("the recording ends here") {
        Err(fault("ends early", &replayed))
    } else if replayed.status != Some(0) {
        Err(fault("does not replay", &replayed))
    } else if !has_same_output(workload, &replayed, recorded) || result_of(workload, steps, "replay")? != expected {
        Err(Fault { kind: "differs silently", detail: "the replay exits with 0, but has other output".to_owned() })
    } else {
        Ok(replayed.times)
    };
    Ok(verdict)
}

/// The lines of an MPI job may come in any order, because the launcher, which is not recorded, decides how the lines of
/// different ranks interleave.
fn has_same_output(workload: &Workload, one: &Ended, other: &Ended) -> bool {
    one.stdout == other.stdout || workload.rank.is_some() && sorted_lines(one) == sorted_lines(other)
}

fn sorted_lines(ended: &Ended) -> Vec<&[u8]> {
    let mut lines: Vec<_> = ended.stdout.split(|&byte| byte == b'\n').collect();
    lines.sort_unstable();
    lines
}

fn judge_analysis(ended: &Ended) -> Verdict {
    let says = |words| String::from_utf8_lossy(&ended.stdout).contains(words);
    if ended.status == Some(125) && ["written in Go", "no symbols of libc"].into_iter().any(says) {
        return Err(Fault {
            kind: "refused",
            detail: "the detector cannot analyse Go and stripped static programs".to_owned(),
        });
    }
    match ended.status {
        Some(0) => Ok(format!("none, {:.1} s", ended.times.wall)),
        Some(FOUND) => Ok(format!("found, {:.1} s", ended.times.wall)),
        Some(125) if ended.stdout.starts_with(b"undecided; ") => Ok(format!("undecided, {:.1} s", ended.times.wall)),
        Some(125) if says("in what was observed") && says("Not observed") => {
            Ok(format!("incomplete, {:.1} s", ended.times.wall))
        }
        _ => Err(fault("fails", ended)),
    }
}

/// The first run of a hunt is plain, so a slow workload gets a second hunt, with an adversarial run.
fn hunt(steps: &Steps, command: &str, budget: Duration) -> Outcome<Verdict> {
    let mut ended = relive(steps, "hunt", &format!("{HUNT} --json -- {command}"), budget)?;
    if ended.status == Some(0) && json(&ended)["passed"] == 1 {
        ended = relive(steps, "hunt", &format!("hunt -n 2 --json -- {command}"), budget)?;
    }
    Ok(judge_hunt(&ended))
}

fn judge_hunt(ended: &Ended) -> Verdict {
    let result = json(ended);
    match (ended.status, result["passed"].as_u64()) {
        (Some(0), Some(runs @ 1..)) => Ok(format!("{runs} in {:.1} s", ended.times.wall)),
        (Some(0), _) => Err(Fault { kind: "no run", detail: "the hunt ends before its first run".to_owned() }),
        // These programs are not known to be flaky, so the cause is more likely in relive.
        (Some(FOUND), _) => {
            let detail = result["failure"]["description"].as_str().unwrap_or_default().to_owned();
            Err(Fault { kind: "a run fails", detail })
        }
        _ => Err(fault("fails", ended)),
    }
}

/// gdb goes on after a command that fails, so its exit status alone proves nothing.
fn judge_gdb(ended: &Ended) -> Verdict {
    let text = &ended.report;
    let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
    let has_moved = value("$2 = ").is_some() && value("$2 = ") != value("$1 = ");
    if ended.status == Some(0) && has_moved && !ended.stderr.contains(" diverged") && !text.contains(" diverged") {
        return Ok(format!("{:.1} s", ended.times.wall));
    }
    Err(fault("fails", ended))
}

/// Describes a failed step with the line of its output that is most likely to name the cause.
fn fault(kind: &'static str, ended: &Ended) -> Fault {
    let Some(status) = ended.status else {
        return Fault { kind: TIMEOUT, detail: format!("no answer in {:.0} s", ended.times.wall) };
    };
    let is_cause = |line: &&str| CAUSES.iter().any(|words| line.contains(words));
    let is_message = |line: &&str| !line.trim().is_empty() && !line.starts_with("relive: recorded to ");
    let cause = ended.stderr.lines().chain(ended.report.lines()).find(is_cause);
    let line = cause.or_else(|| ended.stderr.lines().rfind(is_message));
    Fault { kind, detail: format!("status {status}: {}", line.unwrap_or("no message").trim_start_matches("relive: ")) }
}

/// Only records and replays. `expected` is the result of a native run.
pub(super) fn try_recording(workload: &Workload, steps: &Steps, expected: &[u8]) -> Outcome<Result<Replayed, Fault>> {
    try_recording_with("", workload, steps, expected)
}

/// The same with `options` for `relive record`.
pub(super) fn try_recording_with(
    options: &str,
    workload: &Workload,
    steps: &Steps,
    expected: &[u8],
) -> Outcome<Result<Replayed, Fault>> {
    let recorded = record(workload, steps, options)?;
    if recorded.status != Some(0) {
        return Ok(Err(fault("fails when recorded", &recorded)));
    }
    if result_of(workload, steps, "record")? != expected {
        return Ok(Err(Fault::differs_when_recorded()));
    }
    let replayed = replay(workload, steps, &recorded, expected)?;
    Ok(replayed.map(|replay| Replayed { level: level(workload, steps), record: recorded.times, replay }))
}

pub(super) fn record(workload: &Workload, steps: &Steps, options: &str) -> Outcome<Ended> {
    relive(steps, "record", &format!("record {options} -o {TRACE} -- {}", workload.command), workload.size.limit())
}

#[cfg(test)]
mod tests {
    use super::{Steps, Workload, try_workload};
    use std::os::unix::fs::PermissionsExt;

    /// The kinds of the faults of `echo right`, where a script with these `case` arms takes the place of relive.
    fn faults(arms: &str) -> Vec<&'static str> {
        let folder = tempfile::tempdir().unwrap();
        let relive = folder.path().join("relive");
        let correct = r#"record*) mkdir "$3"; echo right;; *--gdb*) printf '$1 = 8\n$2 = 7\n';; replay*) echo right;;
            hunt*) echo '{"passed": 3}';; races*) exit 66;;"#;
        std::fs::write(&relive, format!("#!/bin/sh\ncase \"$*\" in {arms} {correct} esac")).unwrap();
        std::fs::set_permissions(&relive, PermissionsExt::from_mode(0o755)).unwrap();
        let workload = Workload { command: "echo right".to_owned(), ..Workload::default() };
        let built = folder.path().join("built");
        workload.build(&built).unwrap();
        let row = try_workload(&workload, &Steps::new(&built, &relive).unwrap()).unwrap();
        let analyses = row.recording.into_iter().flat_map(|recording| recording.analyses).map(|(_, verdict)| verdict);
        std::iter::once(row.result).chain(analyses).filter_map(Result::err).map(|fault| fault.kind).collect()
    }

    #[test]
    fn each_wrong_answer_is_a_fault() {
        assert_eq!(faults(""), [""; 0]);
        assert_eq!(faults("races*) echo 'undecided; 1 possible'; exit 125;;"), [""; 0]);
        for (arm, kind) in [
            ("record*) exit 125;;", "refused"),
            ("record*) mkdir \"$3\"; exit 1;;", "fails when recorded"),
            ("record*) mkdir \"$3\"; echo wrong;;", "differs when recorded"),
            ("replay*trace) echo wrong;;", "differs silently"),
            ("replay*trace) echo right; exit 125;;", "does not replay"),
            ("replay*trace) echo right; echo the recording ends here >&2;;", "ends early"),
            ("replay*trace) echo right; echo the first attempt diverged >&2;;", "needs a retry"),
            ("locks*) exit 125;;", "fails"),
            (r"*--gdb*) printf '$1 = 8\n$2 = 8\n';;", "fails"),
            (r#"hunt*) echo '{"passed": 0}';;"#, "no run"),
            ("hunt*) exit 66;;", "a run fails"),
        ] {
            assert_eq!(faults(arm), [kind], "{arm}");
        }
    }
}
