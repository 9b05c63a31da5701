//! The report of `relive hunt --why` for a failure that needs a buffered store.

use crate::cause::json::link;
use crate::message;
use anyhow::Result;
use relive_debuginfo::frames;
use relive_hunt::Pair;
use relive_json::hunt::why;
use relive_timeline::printable;
use relive_why::{Link, Reordering, reordering};
use std::path::Path;

/// The most stores that are described. Each takes a replay.
const STORES_MAX: usize = 3;

fn variable(link: &Link) -> String {
    link.variable.as_ref().map_or_else(|| format!("{:#x}", link.address.unwrap_or(0)), |name| format!("`{name}`"))
}

fn say(found: &Reordering) {
    let Reordering { store, loads } = found;
    let loaded: Vec<String> =
        loads.iter().map(|it| format!("{} loaded {}", frames::short_location(&it.site.place), variable(it))).collect();
    let mut lines = vec![format!(
        "{}: the store to {} at {} was still buffered when {}",
        store.site.logical_thread,
        variable(store),
        frames::describe(&store.site.place),
        loaded.join(", and ")
    )];
    for site in [store].into_iter().chain(loads).map(|link| &link.site) {
        lines.extend(site.place.line.zip(site.source.as_ref()).map(|(line, text)| format!("  {line:>4} | {text}")));
    }
    lines.dedup();
    lines.into_iter().map(printable).for_each(message::say);
}

/// Prints the reorderings in the failing run, whose trace is `folder`, and returns them as JSON.
pub(super) fn show(pair: &Pair, folder: &Path, limit: super::limit::Limit) -> Vec<why::Reordering> {
    let mut all = Vec::new();
    for (process, ticket) in pair.buffering_runs().into_iter().rev().take(STORES_MAX) {
        let find = || -> Result<Reordering> { Ok(reordering(super::report::open(folder)?, process, ticket)?) };
        match limit.within(find) {
            Ok(found) => {
                say(&found);
                all.push(why::Reordering { store: link(&found.store), loads: found.loads.iter().map(link).collect() });
            }
            Err(error) => message::say(format_args!("can't name the buffered store: {error:#}")),
        }
    }
    if !pair.buffering_runs().is_empty() {
        message::say(
            "the same schedule passes without that: a fence or a sequentially consistent store belongs between them",
        );
    }
    all
}
