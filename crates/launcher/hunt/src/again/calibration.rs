//! Makes the recipe for an explained failure, and measures it while the failing build exists. That control gives a later
//! pass its meaning.

use super::holds::{Holder, Schedule};
use super::{Again, Aimed, Aimer, Run, code, ending, program_of, stalls};
use crate::recipe::{Aim, Effect, HOLDS_MAX, Holds, PLACES_MAX, Place, Rate, Recipe, VERSION};
use crate::recorder::{Logged, Recorder};
use crate::trials::{Stop, Verdict};
use crate::{Decider, Failure, Found, HuntError, HuntOptions, Made, Pair, Shrunk, Summary, visit};
use relive_debuginfo::frames::{VirtualMachine, is_dependency, is_system};
use relive_debuginfo::names::Frame;
use relive_processes::launch::Runtime;
use relive_session::record::{Plan, Steering};
use relive_timeline::interleaving::{Comparison, Row};
use relive_trace::stalls::Action;
use relive_why::scene_at;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};

/// The search for holds, and the measurement, make the first number of runs, and more while their time lasts.
const SEARCH_RUNS: RangeInclusive<u32> = 24..=350;
const SEARCH_TIME: Duration = Duration::from_secs(20);
const MEASURED_RUNS: RangeInclusive<u32> = 4..=20;
const MEASURING_TIME: Duration = Duration::from_secs(1);
/// A recipe that has not worked by then gets up to this many runs, for [`SEARCH_TIME`].
const MEASURED_RUNS_OF_RARE: u32 = 100;
const PLAIN_RUNS_MAX: u32 = 4;
const CALLERS_MAX: usize = 2;

/// Why a failure has no recipe.
#[derive(Debug, thiserror::Error)]
pub enum NoRecipe {
    /// It has neither a stall nor a line of native code.
    #[error("it needs a stall, or a preemption at a line of native code, and this failure has neither")]
    NoPlace,
    /// The trials have passed.
    #[error("holding up threads at these places did not bring the failure back")]
    NeverWorked,
    /// The trials were cut short.
    #[error("the hunt ended first; give it more --time")]
    Unfinished,
    /// A trial could not be made.
    #[error(transparent)]
    Hunt(#[from] HuntError),
}

impl From<Stop> for NoRecipe {
    fn from(stop: Stop) -> Self {
        if let Stop::Error(error) = stop { error.into() } else { Self::Unfinished }
    }
}

/// What `--why` has found out.
#[derive(Clone, Copy, Debug)]
pub struct Explained<'a> {
    /// The options of the hunt.
    pub options: &'a HuntOptions<'a>,
    /// Its passing runs.
    pub summary: &'a Summary,
    /// Its failed run.
    pub found: &'a Found,
    /// The explanation, which must have [two runs](Shrunk::runs).
    pub shrunk: &'a Shrunk,
    /// The steps in which those differ.
    pub comparison: Option<&'a Comparison>,
    /// The trace of the failing one.
    pub trace: &'a Path,
}

struct Calibration<'a> {
    explained: Explained<'a>,
    runtime: &'a Runtime,
    recorder: Recorder<'a>,
}

/// Returns a recipe that has made the present build fail.
///
/// # Errors
/// [`NoRecipe`] if there is none by the `deadline`.
pub fn make_recipe(explained: Explained<'_>, runtime: &Runtime, deadline: Option<Instant>) -> Result<Recipe, NoRecipe> {
    let Explained { options, summary, found, shrunk, .. } = explained;
    // The trials of the explanation still have their files.
    let scratch = &options.scratch.join("recipe");
    std::fs::create_dir(scratch).map_err(HuntError::from)?;
    let options = &HuntOptions { scratch, logs_thread_runs: false, ..options.clone() };
    let on_run = &mut || {};
    let recorder = Recorder::new(options, found, summary, deadline, on_run).map_err(HuntError::from)?;
    let mut calibration = Calibration { explained, runtime, recorder };
    let first = match shrunk {
        Shrunk::Pair(pair) => calibration.by_preemptions(pair),
        Shrunk::Decided(decided) => match &decided.decider {
            Decider::Changes(changes) => {
                calibration.recorder.plan.clock_divisor = changes.clock_divisor;
                match calibration.by_goroutines(&changes.made) {
                    Err(NoRecipe::NoPlace | NoRecipe::NeverWorked) => calibration.by_stall(&changes.made, false),
                    other => other,
                }
            }
            Decider::EndOfSecond(made) => calibration.by_stall(&[*made], true),
            Decider::Input(input) if input.source == crate::Source::WallClock => {
                // The run may have met the bad time by chance, and any stall that it had then says nothing.
                let at_reading = input.stall_at.map(|visit| Made { change: visit.with(Action::EndSecond(0)), visit });
                return match calibration.by_stall(at_reading.as_slice(), true) {
                    Err(NoRecipe::NoPlace | NoRecipe::NeverWorked) => calibration.by_stall(&found.made, true),
                    other => other,
                };
            }
            Decider::Input(_) => return Err(NoRecipe::NoPlace),
        },
        _ => return Err(NoRecipe::NoPlace),
    };
    match first {
        Err(NoRecipe::NoPlace | NoRecipe::NeverWorked) if !found.made.is_empty() => {
            calibration.by_stall(&found.made, false)
        }
        other => other,
    }
}

fn has_runs_left(made: u32, runs: RangeInclusive<u32>, deadline: Instant) -> bool {
    made < *if Instant::now() < deadline { runs.end() } else { runs.start() }
}

fn is_native(frame: &Frame) -> bool {
    frame.module.is_some() && !is_system(frame) && !VirtualMachine::has(frame)
}

/// A recipe without holds. Each frame comes with whether it is required.
fn lines_of(frames: impl Iterator<Item = (Frame, bool)>) -> Holds {
    let mut holds = Holds::default();
    for (frame, is_required) in frames {
        if let Some(place) = Place::of(&frame)
            && is_native(&frame)
            && holds.places.iter().all(|known| known.distance(&place) > 0)
            && holds.places.len() < PLACES_MAX - HOLDS_MAX - CALLERS_MAX
        {
            holds.required.extend(is_required.then_some(holds.places.len()));
            holds.places.push(place);
        }
    }
    holds
}

/// Adds the outermost function of the user's own code in each of `stacks`. That is mostly a part of the test.
fn add_callers<'a>(holds: &mut Holds, stacks: impl Iterator<Item = &'a [Frame]>) {
    let is_own = |frame: &&Frame| frame.line.is_some() && is_native(frame) && !is_dependency(frame);
    for caller in stacks.filter_map(|stack| Place::of(stack.iter().rfind(is_own)?)) {
        let index =
            holds.places.iter().position(|place| place.function == caller.function).unwrap_or(holds.places.len());
        if holds.callers.len() < CALLERS_MAX && !holds.callers.contains(&index) {
            holds.callers.push(index);
            holds.places.extend((index == holds.places.len()).then_some(caller));
        }
    }
}

impl Calibration<'_> {
    /// A plain run that passes, if one of a few does.
    fn plain(&mut self) -> Result<Logged, Stop> {
        let aimed = || Aimed { plan: Plan { steering: Steering::Plain, ..Plan::default() }, changes: Vec::new() };
        for _ in 1..PLAIN_RUNS_MAX {
            let logged = self.recorder.aim(aimed())?;
            if logged.verdict == Verdict::Passes {
                return Ok(logged);
            }
        }
        self.recorder.aim(aimed())
    }

    /// Whether the run fails as the hunt's did.
    fn fails(&mut self, aimed: Aimed, aimer: &mut dyn Aimer) -> Result<bool, Stop> {
        let logged = self.recorder.aim(aimed)?;
        if logged.verdict == Verdict::Passes {
            aimer.learn(Run { trace: &logged.files.paths().trace(), visits: &logged.visits });
        }
        Ok(logged.verdict == Verdict::Fails)
    }

    /// Makes the first aimed runs that `--again` would make.
    fn measure(&mut self, program: String, aim: Aim, plain: Run<'_>) -> Result<Recipe, NoRecipe> {
        let Explained { options, found, .. } = self.explained;
        let mut recipe = Recipe {
            version: VERSION,
            program,
            failure: ending(found.failure),
            old_build: Rate::default(),
            needs_check: matches!(found.failure, Failure::Check(_)),
            spurious_wakeups: options.record_options.iter().any(|option| option == "--spurious-wakeups"),
            seed: found.chaos.seed,
            clock_divisor: self.recorder.plan.clock_divisor,
            aim,
        };
        let mut aimer = Again { recipe: &recipe, runtime: self.runtime }.aimer(plain, options);
        let start = Instant::now();
        let rate = &mut recipe.old_build;
        while has_runs_left(rate.runs, MEASURED_RUNS, start + MEASURING_TIME)
            || rate.failed == 0 && has_runs_left(rate.runs, 0..=MEASURED_RUNS_OF_RARE, start + SEARCH_TIME)
        {
            match self.fails(aimer.next().ok_or(NoRecipe::NeverWorked)?, &mut *aimer) {
                Err(Stop::OutOfTime) if rate.failed > 0 => break,
                fails => rate.failed += u32::from(fails?),
            }
            rate.runs += 1;
        }
        if rate.failed == 0 { Err(NoRecipe::NeverWorked) } else { Ok(recipe) }
    }

    fn by_stall(&mut self, made: &[Made], ends_second: bool) -> Result<Recipe, NoRecipe> {
        let effect = match made.first().ok_or(NoRecipe::NoPlace)?.change.action {
            _ if self.explained.found.plan.day_ends_after.is_some() => Effect::EndOfDay,
            Action::Stall(length_ns) if !ends_second => Effect::Milliseconds(stalls::with_margin(length_ns)),
            Action::Stall(_) | Action::EndSecond(_) => Effect::EndOfSecond,
            Action::ShortRead(bytes) => Effect::ShortRead(bytes as u32),
            Action::Reorder(count) => Effect::OrderOfEntries(count as u32),
        };
        // Not every run makes the same visits.
        for _ in 0..PLAIN_RUNS_MAX {
            let plain = self.plain()?;
            let plain = Run { trace: &plain.files.paths().trace(), visits: &plain.visits };
            if let Some((program, stall)) = stalls::describe(made, effect, plain, self.runtime) {
                return self.measure(program, Aim::Stall(stall), plain);
            }
        }
        Err(NoRecipe::NeverWorked)
    }

    /// Looks for holds at the lines of the report. Those of the preemptions are required, for a start.
    fn by_preemptions(&mut self, pair: &Pair) -> Result<Recipe, NoRecipe> {
        let failing = Run { trace: self.explained.trace, visits: &[] };
        let preempted = pair.failing.thread_runs.iter().filter(|thread_run| thread_run.preemption.is_some());
        let scenes =
            preempted.rev().take(HOLDS_MAX).filter_map(|it| visit::preemption(failing.replayer(self.runtime)?, it));
        let sites: Vec<_> = scenes.map(|scene| scene.site).collect();
        let rows = self.explained.comparison.into_iter().flat_map(|it| it.failing.iter().chain(&it.passing));
        let of_rows = rows.clone().flat_map(Row::shown_frames).map(|frame| (frame.clone(), false));
        let frames = sites.iter().map(|site| (site.place.clone(), true)).chain(of_rows);
        let mut lines = Holds { delays_stores: pair.needs_buffering, ..lines_of(frames) };
        add_callers(&mut lines, sites.iter().map(|site| &site.stack[..]).chain(rows.map(Row::stack)));
        let preemptions = pair.failing.thread_runs.iter().rev().filter_map(|it| Some(it.preemption?.ip));
        let preemptions: Vec<u64> = preemptions.take(if pair.needs_buffering { 0 } else { HOLDS_MAX }).collect();
        self.by_holds(lines, pair.failing.thread_runs[pair.last_common].process, &preemptions)
    }

    /// Go's scheduler makes other visits in each run, so a stall there becomes a hold at the line of a goroutine.
    fn by_goroutines(&mut self, made: &[Made]) -> Result<Recipe, NoRecipe> {
        let failing = Run { trace: self.explained.trace, visits: &[] };
        let location = made[0].visit.location;
        let replayer = failing.replayer(self.runtime).filter(|it| it.recording().is_at_syscall_level(location.process));
        let scene = replayer.and_then(|it| scene_at(it, &location).ok()).ok_or(NoRecipe::NoPlace)?;
        let length = made.iter().map(Made::stall).sum::<Option<Duration>>().ok_or(NoRecipe::NoPlace)?;
        let lines = lines_of(scene.goroutines.into_iter().rev().map(|(_, frame)| (frame, false)));
        self.by_holds(
            Holds { stall_ms: Some(stalls::with_margin(length.as_nanos() as u64)), ..lines },
            location.process,
            &[],
        )
    }

    fn by_holds(&mut self, mut lines: Holds, process: u32, preemptions: &[u64]) -> Result<Recipe, NoRecipe> {
        if lines.places.is_empty() {
            return Err(NoRecipe::NoPlace);
        }
        let members = Run { trace: self.explained.trace, visits: &[] }.members();
        let program = members.iter().find(|member| member.index == process).map(program_of).unwrap_or_default();
        let plain = self.plain()?;
        let plain = Run { trace: &plain.files.paths().trace(), visits: &plain.visits };
        let code = code::find(plain, self.runtime, &program, &lines.places);
        if code.lines.is_empty() {
            return Err(NoRecipe::NoPlace);
        }
        // Not every frame of a report knows where its function begins.
        for place in &mut lines.places {
            if let Some(line) = code.lines.iter().find(|line| line.place.distance(place) == 0) {
                place.offset = line.place.offset;
            }
        }
        let holds = self.search(&mut Holder::new(lines, code, self.explained.options.seed), preemptions)?;
        self.measure(program, Aim::Holds(holds), plain)
    }

    /// Draws schedules until one fails twice. Failing that, one that has failed once will do.
    fn search(&mut self, holder: &mut Holder, preemptions: &[u64]) -> Result<Holds, NoRecipe> {
        let deadline = Instant::now() + SEARCH_TIME;
        let mut unreliable = None;
        while has_runs_left(self.recorder.trials as u32, SEARCH_RUNS, deadline) {
            let schedule = if preemptions.is_empty() || self.recorder.trials.is_multiple_of(2) {
                holder.draw()
            } else {
                holder.draw_at(preemptions)
            };
            let fails = self.fails(holder.plan(&schedule), holder)?;
            let Some(holds) = holder.recipe_with(&schedule) else { continue };
            // What a seed does with stores depends on their addresses, so no seed is worth keeping.
            if holds.delays_stores {
                return Ok(holds);
            }
            if fails && self.fails(holder.plan(&schedule), holder)? {
                let schedule = self.with_fewest_holds(holder, schedule)?;
                return Ok(holder.recipe_with(&schedule).unwrap_or(holds));
            }
            unreliable = fails.then_some(holds).or(unreliable);
        }
        unreliable.ok_or(NoRecipe::NeverWorked)
    }

    fn with_fewest_holds(&mut self, holder: &mut Holder, mut schedule: Schedule) -> Result<Schedule, Stop> {
        for index in (0..schedule.holds.len()).rev() {
            let mut fewer = schedule.clone();
            fewer.holds.remove(index);
            if self.fails(holder.plan(&fewer), holder)? && self.fails(holder.plan(&fewer), holder)? {
                schedule = fewer;
            }
        }
        Ok(schedule)
    }
}
