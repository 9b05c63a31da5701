//! The findings of `relive locks` as SARIF 2.1.0. A deadlock is an error, a lock-order inversion a warning, and a
//! possible one a note.

use super::{Report, Stack, text};
use relive_race_reports::sarif::{self, Locations};
use serde_json::{Value, json};
use std::path::Path;

/// The id, level, title and explanation of each rule.
const RULES: [[&str; 4]; 3] = [
    [
        "deadlock",
        "error",
        "Deadlock",
        "When the recording ended, threads were waiting for something that no running thread could give them.",
    ],
    [
        "lock-order-inversion",
        "warning",
        "Lock-order inversion",
        "Threads take the same locks in opposite orders, so another schedule can deadlock. Take them in one order.",
    ],
    [
        "possible-lock-order-inversion",
        "note",
        "Possible lock-order inversion",
        "One thread takes the same locks in opposite orders. That can deadlock if different threads run this code.",
    ],
];

fn rule([id, level, title, explanation]: [&str; 4]) -> Value {
    json!({
        "id": id,
        "shortDescription": { "text": title },
        "fullDescription": { "text": explanation },
        "help": { "text": explanation },
        "defaultConfiguration": { "level": level },
    })
}

/// A result of the rule with this index. It is located at the first of `stacks`, and the others are related to it.
fn result(rule: usize, message: &str, stacks: &[(&Stack, String)], places: &Locations) -> Value {
    let location = |(stack, text): &(&Stack, String)| Some(places.location(stack.0.first()?, Some(text.clone())));
    let mut locations: Vec<Value> = stacks.iter().filter_map(location).collect();
    let related = locations.split_off(locations.len().min(1));
    json!({
        "ruleId": RULES[rule][0],
        "ruleIndex": rule,
        "level": RULES[rule][1],
        "message": { "text": message },
        "locations": locations,
        "relatedLocations": related,
    })
}

impl Report {
    /// The source files of the findings.
    pub fn source_files(&self) -> impl Iterator<Item = &str> {
        let steps = self.nestings();
        let stacks = self.blocked.iter().map(|blocked| &blocked.stack).chain(steps.map(|step| &step.stack));
        stacks.filter_map(|stack| stack.0.first()?.file.as_deref())
    }

    /// The findings as a SARIF log. Files under `source_root` get relative paths.
    pub fn sarif(&self, source_root: Option<&Path>) -> String {
        let places = Locations::new(source_root);
        let mut results = Vec::new();
        if self.has_deadlock() {
            let mut stacks = Vec::new();
            for blocked in self.blocked.iter().filter(|blocked| blocked.deadlocked) {
                let (thread, object) = (&blocked.thread, &blocked.object.name);
                stacks.push((&blocked.stack, format!("{thread} {}", blocked.description)));
                let taken = |holder: &String| format!("{holder} takes {object}, for which {thread} waits");
                stacks.extend(blocked.holders.iter().map(|holder| (&holder.stack, taken(&holder.thread))));
            }
            let summary =
                self.cycles.first().map(|steps| text::cycle(steps)).or_else(|| Some(stacks.first()?.1.clone()));
            let summary = summary.unwrap_or_else(|| text::SEEN_BY_RECORDER.to_owned());
            results.push(result(0, &format!("Deadlock: {summary}"), &stacks, &places));
        }
        let certain = self.inversions.iter().map(|inversion| (1, inversion));
        let possible = self.possible_inversions.iter().map(|inversion| (2, inversion));
        for (rule, inversion) in certain.chain(possible) {
            let steps = inversion.steps.iter().flat_map(|step| {
                let (thread, takes, holds) = (&step.thread, &step.takes.name, &step.holds.name);
                [
                    (&step.stack, format!("{thread} takes {takes} while it holds {holds}")),
                    (&step.held_since, format!("{thread} takes {holds}")),
                ]
            });
            results.push(result(
                rule,
                &format!("{}: {}", RULES[rule][2], inversion.order()),
                &steps.collect::<Vec<_>>(),
                &places,
            ));
        }
        let notify = |level: &'static str| move |text: &String| json!({ "level": level, "message": { "text": text } });
        let undecided = self.is_undecided().then(|| "relive can't tell whether there is a deadlock".to_owned());
        let notifications: Vec<Value> = self
            .partial
            .iter()
            .chain(&undecided)
            .map(notify("warning"))
            .chain(self.notes.iter().map(notify("note")))
            .collect();
        let invocation =
            json!({ "executionSuccessful": !self.is_cut_short, "toolExecutionNotifications": notifications });
        sarif::log(&RULES.map(rule), &invocation, &results, &places)
    }
}
