//! The report of `relive critical-path` as text.

use super::{Report, Share};
use crate::text::{counted, duration, remarks, share, table};

fn percent(fraction: f64) -> String {
    format!("{:.1} %", fraction * 100.0)
}

fn shares<'a>(heading: &str, column: &str, all: impl ExactSizeIterator<Item = &'a Share>) -> String {
    if all.len() == 0 {
        return String::new();
    }
    let rows = all.map(|it| [percent(it.fraction), duration(it.time_ns), it.name.clone()]);
    format!("{heading}:\n{}", table(["share", "time", column], 2, rows))
}

impl Report {
    /// The whole report.
    pub fn text(&self) -> String {
        let (length, work) = (duration(self.length_ns), duration(self.work_ns));
        let parallelism = share(self.work_ns, self.length_ns);
        let activities: Vec<String> =
            self.activities.iter().map(|it| format!("{} {}", it.name, percent(it.fraction))).collect();
        let steps = self
            .steps
            .iter()
            .map(|it| [duration(it.start_ns), duration(it.time_ns), it.thread.clone(), it.from.clone(), it.to.clone()]);
        let which = match self.steps.len() {
            shown if shown < self.step_count => format!("The {shown} longest of the path's {} steps", self.step_count),
            shown => format!("The path's {}", counted(shown, "step")),
        };
        let mut sections = vec![
            format!(
                "The critical path takes {length}: {}.\nAll threads together run for {work}, so the parallelism is {parallelism:.2}.\n",
                activities.join(", ")
            ),
            shares("Locks held on the path", "lock", self.locks.iter()),
            shares("Code on the path, from one event to the next", "lines", self.lines.iter().map(|it| &it.share)),
            shares("Calls on the path", "call", self.calls.iter()),
        ];
        if !self.steps.is_empty() {
            sections.push(format!("{which}:\n{}", table(["start", "time", "thread", "from", "to"], 2, steps)));
        }
        sections.extend(self.prediction.iter().map(|it| {
            let (changes, predicted) = (it.changes.join(" and "), duration(it.length_ns));
            format!(
                "With {changes}, the same execution would take {predicted} instead of {length} (speed-up {:.2}).\n",
                it.speedup
            )
        }));
        sections.push(format!("{}\n{}", self.method, remarks(&self.partial, &self.notes)));
        sections.retain(|section| !section.is_empty());
        sections.join("\n")
    }
}
