//! Replaces or adds some rows of the stored report, because a run of all workloads takes more than an hour.

use super::parallel::{self, Parallel};
use super::report;

const FAILURES: &str = "## Failures\n\n";

/// The rows and the lines about their failures, as [`report`] writes them.
pub(super) struct Measured<'a> {
    pub(super) revision: &'a str,
    pub(super) rows: Vec<String>,
    pub(super) failures: Vec<String>,
}

fn cell(row: &str, index: usize) -> &str {
    row.split('|').nth(index + 1).unwrap_or_default().trim()
}

fn is_about(failure: &str, row: &str) -> bool {
    failure.starts_with(&format!("- {}, ", cell(row, 0)))
}

/// A cell does not show that a timed run has failed. Only the list of failures does.
fn parallel_of(row: &str, failures: &[&str]) -> Option<Parallel> {
    let start = format!("- {}, in parallel: ", cell(row, 0));
    let failure = failures.iter().copied().find(|failure| failure.starts_with(&start));
    Parallel::of_cell(cell(row, 11), failure)
}

/// The report `stored` with the new rows, and with its totals counted again. `None` if it is no such report.
pub(super) fn page(stored: &str, new: &Measured<'_>) -> Option<String> {
    let (body, failures) = stored.split_once(FAILURES)?;
    let is_kept = |line: &&str| line.starts_with("- ") && !new.rows.iter().any(|row| is_about(line, row));
    let mut failures: Vec<&str> = failures.lines().filter(is_kept).collect();
    failures.extend(new.failures.iter().map(String::as_str));

    let mut paragraphs: Vec<String> = body.split("\n\n").map(str::to_owned).collect();
    let [_, origin, totals, in_parallel, table, ..] = &mut paragraphs[..] else { return None };
    let mut lines: Vec<&str> = table.lines().collect();
    for row in &new.rows {
        match lines.iter_mut().find(|line| cell(line, 0) == cell(row, 0)) {
            Some(line) => *line = row,
            None => lines.push(row),
        }
    }
    let rows = lines.get(2..)?;
    let replayed = rows.iter().filter(|row| !cell(row, 3).starts_with("**")).count();
    let flawless = rows.iter().filter(|row| !failures.iter().any(|failure| is_about(failure, row))).count();
    let cells: Vec<Parallel> = rows.iter().filter_map(|row| parallel_of(row, &failures)).collect();
    let names: Vec<&str> = new.rows.iter().map(|row| cell(row, 0)).collect();
    *origin =
        format!("{origin}\nA later run, at revision {}, has replaced the rows {}.", new.revision, names.join(", "));
    *totals = report::totals(replayed, rows.len(), flawless);
    *in_parallel = parallel::summary(cells.iter());
    *table = lines.join("\n");
    let failures = if failures.is_empty() { "None.".to_owned() } else { failures.join("\n") };
    Some(format!("{}{FAILURES}{failures}\n", paragraphs.join("\n\n")))
}

#[cfg(test)]
mod tests {
    use super::{Measured, page};

    fn row(name: &str, result: &str, parallel: &str) -> String {
        format!("| {name} | about | 1 s | {result} | serial | 2 | 1 kB | none | none | 1 s | 1 | {parallel} |")
    }

    #[test]
    fn a_failed_timed_run_stays_a_failure_and_the_means_say_that_they_lack_it() {
        let slow = row("slow", "replays", "complete; 20 of 20, under load 20");
        let stored = format!(
            "# T\n\norigin\n\ntotals\n\nparallel\n\n| workload |\n|---|\n{slow}\n\n\
             ## Failures\n\n- slow, in parallel: x\n"
        );
        let fresh = row("a", "replays", "complete; 20 of 20, under load 20; recording 4.00, replay 8.00");
        let updated = page(&stored, &Measured { revision: "r", rows: vec![fresh], failures: Vec::new() }).unwrap();
        for part in ["1 of the 2", "takes 4.00", "The means leave out 1 of them"] {
            assert!(updated.contains(part), "{part}: {updated}");
        }
    }

    #[test]
    fn rows_are_replaced_and_totals_are_counted_again() {
        let kept = row("a", "replays", "complete; 19 of 20, under load 20; recording 1.00, replay 2.00");
        let old = row("ab", "**diverges**", "not complete; 20 of 20; recording 9.00");
        let stored = format!(
            "# T\n\norigin\n\ntotals\n\nparallel\n\n| workload |\n|---|\n{kept}\n{old}\n\n## Method\n\nM\n\n\
             ## Failures\n\n- a, in parallel: x\n- ab, replay: y\n"
        );
        let fresh = row("ab", "replays", "complete; 20 of 20, under load 20; recording 4.00, replay 8.00");
        let measured = |row| Measured { revision: "r", rows: vec![row], failures: Vec::new() };
        let updated = page(&stored, &measured(fresh.clone())).unwrap();
        let parts = ["revision r, has replaced the rows ab.", "2 of 2", "succeeds for 1.", "1 of the 2", "takes 2.00"];
        for part in
            parts.into_iter().chain(["replay 4.00.", &kept, &fresh, "M\n\n## Failures\n\n- a, in parallel: x\n"])
        {
            assert!(updated.contains(part), "{part}: {updated}");
        }
        assert!(!updated.contains("diverges") && !updated.contains("- ab"), "{updated}");
        let new = row("new", "replays", "");
        let longer = page(&stored, &measured(new.clone())).unwrap();
        assert!(longer.contains(&format!("{old}\n{new}\n")) && longer.contains("2 of 3"), "{longer}");
    }
}
