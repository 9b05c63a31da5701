//! Gets the racing instructions from the race detector, and names those whose order a solution changes.

use relive_analyses::races::instructions::racing_instructions;
use relive_debuginfo::frames;
use relive_debuginfo::names::{DEBUG_ROOT, Symbols, base_name};
use relive_debuginfo::stacks::RawStack;
use relive_race_reports::locate;
use relive_race_reports::raw::RawReport;
use relive_session::replay::{ReplayError, Replayer};
use relive_store::solution::{Race, Site, Solution};
use relive_trace::control::search::Until;
use relive_trace::recording::Recording;
use std::collections::BTreeSet;

/// Finds the races of `process`, as far as the replay gets. Returns `None` if the analysis is interrupted.
pub(super) fn detect(replayer: Replayer, process: u32) -> Result<Option<Vec<Race>>, ReplayError> {
    let Some(raw) = racing_instructions(replayer)? else { return Ok(None) };
    let found = locate::located(&raw, &[]);
    Ok(Some(found.images.iter().chain([&found]).flat_map(|image| races_of(image, process)).collect()))
}

fn races_of(image: &RawReport, process: u32) -> Vec<Race> {
    let symbols = Symbols::new(&image.modules, &[DEBUG_ROOT.into()], &[]);
    let site = |stack: &RawStack| {
        // The debug information of libc, which is below every stack, takes long to read.
        let mut frames = symbols.frames(*stack.addresses.first()?, !stack.exact.contains(&0));
        if frames.iter().all(frames::is_system) {
            frames = symbols.stack(stack);
        }
        let place = frames::user_frame(&frames).map_or_default(frames::describe);
        Some(Site { address: *stack.addresses.first()?, is_call: !stack.exact.contains(&0), place })
    };
    let race = |first: &RawStack, second: &RawStack| {
        let mut sites = [site(first)?, site(second)?];
        sites.sort();
        Some(Race { process, sites })
    };
    let mut races: Vec<_> =
        image.races.iter().filter_map(|it| race(&it.accesses[0].stack, &it.accesses[1].stack)).collect();
    let paired: BTreeSet<u64> = races.iter().flat_map(Race::starts).collect();
    // A thread would stop in each `memcpy`, whatever it copies.
    let libc = image.modules.iter().find(|module| base_name(module.path()).starts_with("libc.so"));
    let is_wanted =
        |address: &&u64| !paired.contains(address) && libc.is_none_or(|it| !(it.start..it.end).contains(address));
    // These instructions are atomic, or their partner is unknown. Each stands as a race with itself.
    let singles = image.synchronising.iter().filter(is_wanted).map(|&address| RawStack::of_access(vec![address]));
    races.extend(singles.filter_map(|stack| race(&stack, &stack)));
    races
}

/// The places of the races that the holds order, and those of the other races.
pub(super) fn places(solution: &Solution, recording: &Recording) -> [Vec<[String; 2]>; 2] {
    let describe = |sites: [&Site; 2]| {
        let mut places = sites.map(|site| site.place.clone());
        places.sort();
        places
    };
    let mut reordered = BTreeSet::new();
    for hold in &solution.holds {
        let process = recording.process_of(hold.access.thread).map(|process| process.index);
        let races = || solution.races.iter().filter(|race| Some(race.process) == process);
        let site = |ip| races().flat_map(|race| &race.sites).find(|site| site.starts().any(|start| start == ip));
        let Some(held) = site(hold.access.ip) else { continue };
        match hold.until {
            Until::Made(other) => reordered.extend(site(other.ip).map(|awaited| describe([held, awaited]))),
            _ => reordered
                .extend(races().filter(|race| race.sites.contains(held)).map(|race| describe(race.sites.each_ref()))),
        }
    }
    let all: BTreeSet<_> = solution.races.iter().map(|race| describe(race.sites.each_ref())).collect();
    [&reordered, &(&all - &reordered)].map(|races| {
        let (mut pairs, mut singles): (Vec<_>, Vec<_>) =
            races.iter().cloned().partition(|[first, second]| first != second);
        singles.retain(|[place, _]| !pairs.as_flattened().contains(place));
        pairs.append(&mut singles);
        pairs
    })
}
