//! Goes from a Rust panic that only passes on the panic of a joined thread to that first one.

use super::naming::Namer;
use super::past::Past;
use super::report::Site;
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Sought, Step};
use relive_debuginfo::frames::{short_location, source_line};
use relive_debuginfo::names::Frame;

/// Whether `site` is the panic of `join().unwrap()` or of the end of a scope.
fn passes_on(site: &Site) -> bool {
    let names = site.stack.iter().take_while(|frame| **frame != site.place).filter_map(|it| it.function.as_deref());
    let has_frame = |name: &str| names.clone().any(|function| function.starts_with(name));
    // rustfmt may give `unwrap` a line of its own.
    let above = source_line(&Frame { line: site.place.line.map(|line| line.saturating_sub(1)), ..site.place.clone() });
    let joins = site.source.as_ref().is_some_and(|it| it.contains(".join()."))
        || above.is_some_and(|it| it.ends_with(".join()"));
    has_frame("std::thread::scoped::scope") || joins && has_frame("core::result::unwrap_failed")
}

/// The panic to explain, given the `last` one. Each that is passed over gets one of `notes`.
pub(crate) fn first_panic(
    past: &mut Past<'_>,
    namer: &Namer<'_>,
    mut last: Step,
    notes: &mut Vec<String>,
) -> Result<Step, EngineError> {
    let sought = Sought { instructions: vec![last.at.ip], ..Sought::default() };
    let mut site = namer.site(past, last.at)?;
    let mut limit = last.at;
    while passes_on(&site)
        && let Some(hit) = past.inspector.last_hit(&sought, limit)?
    {
        limit = hit.stop.at;
        let earlier = namer.site(past, limit)?;
        // The other tests of the process may panic too.
        if earlier.thread.rsplit_once('.').is_some_and(|(creator, _)| creator == site.thread) {
            let place = short_location(&site.place);
            notes.push(format!("thread {} panicked later, at the join in {place}", site.thread));
            last = past.inspector.go_to(limit)?;
            site = earlier;
        }
    }
    Ok(last)
}
