//! Writes the results of the field test as Markdown.

use super::checks::{BUDGET_BASE, BUDGET_FACTOR, Fault, HUNT, Row, Verdict};
use super::parallel::{self, RECORDINGS, TIMED_RUNS};
use super::workload::Size;
use crate::bench::machine::Machine;

/// A longer message is cut off. The whole of it is in the step's output.
const DETAIL_CHARS_MAX: usize = 200;

/// The whole report.
pub(super) fn page(machine: &Machine, rows: &[Row]) -> String {
    let Machine { processors, processor, kernel, tools, revision, .. } = machine;
    let limit = Size::Short.limit();
    let total = rows.len();
    let replayed = rows.iter().filter(|row| row.result.is_ok()).count();
    let flawless = rows.iter().filter(|row| faults(row).is_empty()).count();
    let table = rows.iter().map(line).collect::<Vec<_>>().join("\n");
    let totals = totals(replayed, total, flawless);
    let failures = failures(rows);
    let failures = if failures.is_empty() { "None.".to_owned() } else { failures.join("\n") };
    let parallel = parallel::summary(rows.iter().filter_map(|row| row.parallel.as_ref()));
    format!(
        "# relive on real software

{processors} × {processor}, Linux {kernel}, revision {revision}; one run of `cargo xtask field`.
{tools}.

{totals}

{parallel}

| workload | what it runs | native CPU time | result | level | recorded, over native | trace | `races` | `locks` | gdb | `hunt` | in parallel |
|---|---|---|---|---|---|---|---|---|---|---|---|
{table}

## Method

Each workload is recorded once, with default flags and an empty cache, as an ordinary user whose network has only
loopback. The runs are short, so the ratios of CPU time include relive's start-up and vary from run to run.

| column | what is required |
|---|---|
| result | The recorded run has the exit status and the result of the native one. Its first replay reaches the end, with the same standard output; the lines of an MPI job may come in another order. Each gets {limit:?}. |
| `races`, `locks` | The command says that it found something, or none, that possible races are undecided, or that its analysis is incomplete. Whether a finding is real is not checked. |
| gdb | gdb goes to the end of the first process, or of the process or rank that the workload names, and steps back by one instruction. |
| `hunt` | `relive {HUNT}` makes at least one run, and none fails. After only one, `relive hunt -n 2` must pass too. The cell has the number of runs. |
| in parallel | Rust, C++ and OpenMP programs are recorded {RECORDINGS} times with `--level atomics`, and the cell says how many of those replay. If `relive doctor` says that all atomic accesses are known, the program is called complete, and is recorded {RECORDINGS} more times while a thread for each processor spins. Then come the wall time of a recording and of its first replay, over the native one: in the workload's long size, with a filled cache, as medians of {TIMED_RUNS} runs. A program that is not complete is timed once, and without a replay. |

Each of `races`, `locks`, gdb and `hunt` gets {BUDGET_BASE:?} plus {BUDGET_FACTOR} times the native CPU time. The size of a trace is its space on disk.

## Failures

{failures}
"
    )
}

/// The sentence that counts the workloads.
pub(super) fn totals(replayed: usize, total: usize, flawless: usize) -> String {
    format!(
        "The first recording replays for {replayed} of {total} [workloads](../workloads/field/workloads.toml), and every \
         step succeeds for {flawless}."
    )
}

/// A line for each step that has failed.
pub(super) fn failures(rows: &[Row]) -> Vec<String> {
    let mut failures = Vec::new();
    for row in rows {
        for (step, fault) in faults(row) {
            failures.push(format!("- {}, {step}: {}", row.workload.name, as_code(&fault.detail)));
        }
    }
    failures
}

/// One row of the table.
pub(super) fn line(row: &Row) -> String {
    let native = format!("{:.2} s", row.native_cpu_seconds);
    let mut cells = vec![row.workload.name.clone(), row.workload.about.clone(), native, cell(&row.result)];
    if let Some(recording) = &row.recording {
        cells.push(recording.level.clone());
        cells.push(format!("{:.1}", recording.cpu_seconds / row.native_cpu_seconds));
        cells.push(size(recording.bytes));
        cells.extend(recording.analyses.iter().map(|(_, verdict)| cell(verdict)));
        cells.push(row.parallel.as_ref().map_or_default(ToString::to_string));
    }
    format!("| {} |", cells.join(" | "))
}

fn size(bytes: u64) -> String {
    if bytes < 10_000_000 { format!("{} kB", bytes / 1000) } else { format!("{} MB", bytes / 1_000_000) }
}

fn cell(verdict: &Verdict) -> String {
    match verdict {
        Ok(text) => text.clone(),
        Err(fault) => format!("**{}**", fault.kind),
    }
}

/// The steps that failed, by name.
fn faults<'r>(row: &'r Row) -> Vec<(&'static str, &'r Fault)> {
    let mut verdicts = Vec::new();
    match &row.recording {
        None => verdicts.push(("record", &row.result)),
        Some(recording) => {
            verdicts.push(("replay", &row.result));
            verdicts.extend(recording.analyses.iter().map(|(name, verdict)| (*name, verdict)));
        }
    }
    let faults = verdicts.into_iter().filter_map(|(name, verdict)| Some((name, verdict.as_ref().err()?)));
    faults.chain(row.parallel.iter().filter_map(|it| Some(("in parallel", it.broken_promise()?)))).collect()
}

/// A message as a code span, in which nothing that a program printed can become markup.
pub(super) fn as_code(message: &str) -> String {
    let mut text = message.replace('`', "'").replace(char::is_control, " ");
    if let Some((end, _)) = text.char_indices().nth(DETAIL_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    format!("`{text}`")
}

#[cfg(test)]
mod tests {
    use super::as_code;

    #[test]
    fn a_programs_text_stays_text() {
        assert_eq!(as_code("a`<b>\n# c"), "`a'<b> # c`");
        assert_eq!(as_code(&"ü".repeat(300)), format!("`{}…`", "ü".repeat(200)));
    }
}
