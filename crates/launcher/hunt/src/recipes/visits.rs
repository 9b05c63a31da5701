//! Names a visit in terms that outlast an edit of the program, and finds it again in a plain run of another build.

use super::file::{NamedVisit, Place};
use super::{Run, moved, program_of};
use crate::report::call_name;
use relive_debuginfo::frames::{VirtualMachine, is_system};
use relive_processes::launch::Runtime;
use relive_processes::launch::signals::is_asked_to_end;
use relive_processes::program::{Program, is_go_program};
use relive_trace::recording::Recording;
use relive_trace::stalls::{Kind, Location, Visit};
use relive_why::{scene_at, survey};
use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::time::{Duration, Instant};

/// Each visit whose line is looked up costs a replay. The first few are looked up in any case.
const LOOKUPS_MIN: usize = 4;
const LOOKUPS_MAX: usize = 64;
/// After this time the place is reported as not found. A replay of pytest takes seconds, and aiming needs the line.
const LOOKUP_TIME: Duration = Duration::from_mins(1);
const SURVEYED_MAX: usize = 8192;
/// If the likeliest visit has another line, replays estimate those of others for this long. The rest keep their rank.
const SURVEY_TIME: Duration = Duration::from_mins(1);
/// This many visits near one without a line are searched for one.
const NEARBY_LOOKUPS: usize = 10;
/// Another program, thread or activity counts as much as this distance among the visits.
const DIFFERENCE_WEIGHT: usize = 6;

/// What the thread does at `visit`. Recipes hold these words.
fn activity(visit: &Visit) -> String {
    let call = call_name(visit).unwrap_or("a call");
    match visit.kind {
        Kind::Start => "at its start".to_owned(),
        Kind::Point | Kind::Listed => "at a synchronisation".to_owned(),
        Kind::AfterWake => "after waking a thread".to_owned(),
        Kind::Woken => "after a wait".to_owned(),
        Kind::Release | Kind::Acquire => format!("before {call}()"),
        Kind::WallClock => "before reading the time of day".to_owned(),
        Kind::OtherClock => "before reading a clock".to_owned(),
        Kind::Wait | Kind::Input => "in a wait".to_owned(),
        Kind::StreamRead => "reading from a socket".to_owned(),
        Kind::FolderRead => "reading a folder".to_owned(),
    }
}

fn hint(visit: &Visit) -> u32 {
    (visit.place >> 32) as u32 ^ visit.number as u32
}

/// Whether what was done at `model` can be done at `visit`.
pub(super) fn is_alike(model: &Visit, visit: &Visit) -> bool {
    let can_stall = |kind| !matches!(kind, Kind::Wait | Kind::Input | Kind::StreamRead | Kind::FolderRead);
    visit.kind == model.kind || can_stall(model.kind) && can_stall(visit.kind)
}

/// The user's line at a visit of `run`.
pub(super) fn place_of(run: Run<'_>, runtime: &Runtime, visit: &Visit) -> Option<Place> {
    let frame = scene_at(run.replayer(runtime)?, &visit.location).ok()?.site.place;
    if frame.line.is_none() || is_system(&frame) || VirtualMachine::has(&frame) { None } else { Place::of(&frame) }
}

struct Named {
    visit: Visit,
    program: String,
    /// It lacks the line.
    name: NamedVisit,
}

fn name_visits(run: Run<'_>) -> Vec<Named> {
    let Ok(recording) = Recording::open(run.trace) else { return Vec::new() };
    let members = run.members();
    let programs: HashMap<u32, String> = members.iter().map(|it| (it.index, program_of(it))).collect();
    // Go gives the same work to another thread in each run. Stored recipes count so in all programs without glibc.
    let lacks_glibc = |path: &Path| Program::find_any(&[path.into()]).is_ok_and(|it| it.lacks_glibc().is_some());
    let as_one_thread =
        members.iter().filter(|it| it.program.as_deref().is_some_and(|path| is_go_program(path) || lacks_glibc(path)));
    let as_one_thread: Vec<u32> = as_one_thread.map(|it| it.index).collect();
    let mut counts = HashMap::new();
    let mut named = Vec::new();
    for &visit in run.visits.iter().filter(|visit| visit.kind != Kind::Input) {
        let Some(process) = recording.process(visit.location.process) else { continue };
        let thread = if as_one_thread.contains(&process.index) { process.main_thread } else { visit.location.thread };
        let activity = activity(&visit);
        let count = counts.entry((process.index, thread, activity.clone())).or_insert(0);
        let program = programs.get(&process.index).cloned().unwrap_or_default();
        let name =
            NamedVisit { place: None, thread: recording.name(thread), activity, passing: *count, hint: hint(&visit) };
        named.push(Named { visit, program, name });
        *count += 1;
    }
    named
}

/// The visits of a plain run.
pub(super) struct Visits<'a> {
    run: Run<'a>,
    runtime: &'a Runtime,
    all: Vec<Named>,
}

impl<'a> Visits<'a> {
    pub(super) fn of(run: Run<'a>, runtime: &'a Runtime) -> Self {
        Self { run, runtime, all: name_visits(run) }
    }

    /// Looks up the lines of `visits`, for as long as that is affordable.
    fn with_lines<'b>(&'b self, visits: Vec<&'b Named>) -> impl Iterator<Item = (&'b Visit, NamedVisit)> {
        let start = Instant::now();
        let has_time = move |index| !is_asked_to_end() && (index < LOOKUPS_MIN || start.elapsed() < LOOKUP_TIME);
        (0..LOOKUPS_MAX).take_while(move |&index| has_time(index)).zip(visits).map(|(_, it)| {
            (&it.visit, NamedVisit { place: place_of(self.run, self.runtime, &it.visit), ..it.name.clone() })
        })
    }

    /// Names `other`, of another run of this build: its program, itself, and without a line, a visit nearby with one.
    pub(super) fn name(&self, other: &Visit) -> Option<(String, NamedVisit, Option<NamedVisit>)> {
        let same = self.all.iter().filter(|it| it.visit.place == other.place);
        let own = same.min_by_key(|it| it.visit.number.abs_diff(other.number))?;
        let (_, name) = self.with_lines(vec![own]).next()?;
        let of_process = self.all.iter().filter(|it| it.visit.location.process == own.visit.location.process);
        // A runtime makes most of its points and readings of clocks for itself.
        let mut nearby: Vec<&Named> =
            of_process.filter(|it| !matches!(it.visit.kind, Kind::Point | Kind::OtherClock)).collect();
        nearby.sort_by_key(|it| it.visit.start_ns.abs_diff(own.visit.start_ns));
        // The steps grow, because visits without a line come in rows.
        let count = if name.place.is_some() { 0 } else { NEARBY_LOOKUPS };
        let nearby = (0..count).filter_map(|step| nearby.get(step + step.pow(3) / 12).copied()).collect();
        let near = self.with_lines(nearby).map(|(_, name)| name).find(|name| name.place.is_some());
        Some((own.program.clone(), name, near))
    }

    /// The likeliest visit to be `wanted` comes first.
    fn ranked(&self, program: &str, wanted: &NamedVisit) -> Vec<&Named> {
        let mut ranked: Vec<&Named> = self.all.iter().collect();
        ranked.sort_by_cached_key(|it| {
            let differs = [it.program != program, it.name.thread != wanted.thread, it.name.activity != wanted.activity];
            let differences = differs.into_iter().filter(|&differs| differs).count();
            let distance = it.name.passing.abs_diff(wanted.passing) as usize + DIFFERENCE_WEIGHT * differences;
            (it.name.hint != wanted.hint, distance, differs)
        });
        ranked
    }

    /// All visits that may be `wanted`, which has no line.
    pub(super) fn like(&self, program: &str, wanted: &NamedVisit) -> Vec<Visit> {
        let mut ranked = self.ranked(program, wanted);
        ranked.retain(|it| it.program == program && it.name.activity == wanted.activity);
        if ranked.iter().any(|it| it.name.thread == wanted.thread) {
            ranked.retain(|it| it.name.thread == wanted.thread);
        }
        ranked.iter().map(|it| it.visit).collect()
    }

    /// Moves those of `ranked` to the front that seem to be on the line of `place`, and then those in its function. An edit
    /// elsewhere can add thousands of visits before them. If several lines have that text, one visit of each comes first.
    fn surveyed<'b>(&self, ranked: Vec<&'b Named>, place: &Place) -> Vec<&'b Named> {
        let deadline = Instant::now() + SURVEY_TIME;
        let replay_of = |it: &Location| (it.process, if it.ticket.is_some() { None } else { Some(it.call) });
        let mut left: Vec<Location> = ranked.iter().take(SURVEYED_MAX).map(|it| it.visit.location).collect();
        let mut on_line = HashMap::new();
        let mut in_function = HashSet::new();
        while let Some(replay) = left.first().map(replay_of)
            && on_line.is_empty()
            && Instant::now() < deadline
            && !is_asked_to_end()
            && let Some(replayer) = self.run.replayer(self.runtime)
        {
            let mut locations: Vec<Location> = left.extract_if(.., |it| replay_of(it) == replay).collect();
            locations.sort_by_key(|it| (it.ticket, it.count));
            let result = survey(replayer, &locations, deadline, &mut |index, frame| match Place::of(&frame) {
                Some(now) if place.is_same_line(&now) => _ = on_line.insert(locations[index], now.line),
                Some(now) if place.is_same_function(&now) => _ = in_function.insert(locations[index]),
                _ => {}
            });
            log::debug!("{} of {} visits seem to be on the line: {result:?}", on_line.len(), locations.len());
        }
        let mut lines = HashSet::new();
        let mut classes = Vec::new();
        for named in ranked {
            let line = on_line.get(&named.visit.location);
            let is_first = line.is_some_and(|line| lines.insert(line));
            classes.push(([!is_first, line.is_none(), !in_function.contains(&named.visit.location)], named));
        }
        classes.sort_by_key(|&(class, _)| class);
        classes.into_iter().map(|(_, named)| named).collect()
    }

    /// A visit on the line of `wanted`, or else those in its function, and a description. `None` if it has no line. Besides
    /// visits with the same activity, those count that `may_stand_in`. If the line has moved within its function, each line
    /// with its text may be the one, and has a visit.
    pub(super) fn on_line(
        &self,
        program: &str,
        wanted: &NamedVisit,
        may_stand_in: impl Fn(&Visit) -> bool,
    ) -> Option<(Vec<Visit>, String)> {
        let place = wanted.place.as_ref()?;
        let mut ranked = self.ranked(program, wanted);
        ranked.retain(|it| it.name.activity == wanted.activity || may_stand_in(&it.visit));
        let mut in_function = Vec::new();
        let others = ranked.split_off(ranked.len().min(1));
        let others = std::iter::once_with(|| self.with_lines(self.surveyed(others, place))).flatten();
        let mut alike: Vec<(Visit, Place)> = Vec::new();
        for (index, (&visit, name)) in self.with_lines(ranked).chain(others).enumerate() {
            match name.place {
                Some(now) if place.is_same_line(&now) && now.offset == place.offset => {
                    return Some((vec![visit], moved(place, Some(&now))));
                }
                Some(now) if place.is_same_line(&now) && alike.iter().all(|(_, it)| it.line != now.line) => {
                    alike.push((visit, now));
                }
                // The survey may put the line of the likeliest visit first again.
                _ if !alike.is_empty() && index > alike.len() => break,
                Some(now) if place.is_same_function(&now) => in_function.push(visit),
                _ => {}
            }
        }
        alike.sort_by_key(|(_, now)| now.offset.abs_diff(place.offset));
        if let Some((_, nearest)) = alike.first() {
            let others = if alike.len() > 1 { " or a line like it" } else { "" };
            return Some((alike.iter().map(|it| it.0).collect(), moved(place, Some(nearest)) + others));
        }
        in_function.truncate(NEARBY_LOOKUPS);
        let text = if in_function.is_empty() { place.to_string() } else { moved(place, None) };
        Some((in_function, text))
    }
}
