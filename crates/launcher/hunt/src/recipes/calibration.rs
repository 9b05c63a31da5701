//! Makes the recipe for an explained failure, and measures it on the failing build, as the control for a later pass.

use super::file::{Aim, Effect, HOLDS_MAX, Holds, PLACES_MAX, Place, Rate, Recipe, VERSION};
use super::holds::{Holder, Schedule};
use super::{Again, Aimer, Run, code, program_of, stalls};
use crate::experiments::minimise::minimise;
use crate::experiments::{Experiment, Stop, Trial, Trials, Verdict};
use crate::report::visit;
use crate::{Catch, Cause, Failure, HuntError, HuntOptions, Made, Pair, Source};
use relive_debuginfo::frames::{VirtualMachine, is_dependency, is_system};
use relive_debuginfo::names::Frame;
use relive_processes::launch::Runtime;
use relive_processes::launch::signals::BlockedSignals;
use relive_timeline::interleaving::{Comparison, Row};
use relive_trace::stalls::Action;
use relive_why::scene_at;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

const SEARCH_RUNS: RangeInclusive<u32> = 24..=350;
/// The search for holds makes the fewest [`SEARCH_RUNS`], and more in this time. If it finds none, that is reported.
const SEARCH_TIME: Duration = Duration::from_secs(20);
const MEASURED_RUNS: RangeInclusive<u32> = 4..=20;
/// The measurement makes the fewest [`MEASURED_RUNS`], and more in this time. The reported rate rests on those.
const MEASURING_TIME: Duration = Duration::from_millis(250);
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

struct Calibration<'a> {
    options: &'a HuntOptions<'a>,
    /// The failing run of the explanation.
    failing: Run<'a>,
    runtime: &'a Runtime,
    trials: Trials<'a>,
    /// A plain run, with none of the failed run's inputs.
    plain: Experiment,
}

/// Returns a recipe that has made the present build fail. `trace` is that of the failing run of `pair`, and `comparison`
/// has the steps in which its runs differ.
///
/// # Errors
/// [`NoRecipe`] if there is none by the `deadline`.
pub fn make_recipe(
    catch: Catch<'_>,
    (pair, trace): (&Pair, &Path),
    comparison: Option<&Comparison>,
    runtime: &Runtime,
    deadline: Option<Instant>,
) -> Result<Recipe, NoRecipe> {
    let (options, found) = (&HuntOptions { logs_thread_runs: false, ..catch.options.clone() }, catch.found);
    let blocked = BlockedSignals::new().map_err(HuntError::from)?;
    let trials = Catch { options, ..catch }.trials(deadline, &blocked);
    let mut calibration =
        Calibration { options, failing: Run { trace, visits: &[] }, runtime, trials, plain: found.plain() };
    let mut is_by_clock = false;
    let first = match &pair.cause {
        Cause::Schedule(schedule) => calibration.by_preemptions(pair, schedule.needs_buffering, comparison),
        Cause::Changes(changes) => {
            calibration.plain.plan.clock_divisor = changes.clock_divisor;
            match calibration.by_goroutines(&changes.made) {
                Err(NoRecipe::NoPlace | NoRecipe::NeverWorked) => calibration.by_stall(&changes.made, false),
                other => other,
            }
        }
        Cause::EndOfSecond(made) => calibration.by_stall(&[*made], true),
        Cause::Input(input) if matches!(input.source, Source::WallClock | Source::Durations) => {
            is_by_clock = input.source == Source::WallClock;
            // The run may have met the bad time by chance, and any stall that it had then says nothing.
            let at_reading = input.stall_at.map(|visit| Made { change: visit.with(Action::EndSecond(0)), visit });
            calibration.by_stall(at_reading.as_slice(), true)
        }
        Cause::Input(_) => return Err(NoRecipe::NoPlace),
    };
    match first {
        Err(NoRecipe::NoPlace | NoRecipe::NeverWorked) if !found.made.is_empty() => {
            calibration.by_stall(&found.made, is_by_clock)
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
    fn plain(&mut self) -> Result<Rc<Trial>, Stop> {
        let passing = self.trials.first(PLAIN_RUNS_MAX - 1, &self.plain, Verdict::Passes)?;
        passing.map_or_else(|| self.trials.run(&self.plain).map(Rc::new), Ok)
    }

    fn completed(&self, mut aimed: Experiment) -> Experiment {
        (aimed.seed, aimed.plan.clock_divisor) = (self.plain.seed, self.plain.plan.clock_divisor);
        aimed
    }

    /// Whether the run fails as the hunt's did.
    fn fails(&mut self, aimed: Experiment, aimer: &mut dyn Aimer) -> Result<bool, Stop> {
        let trial = self.trials.run(&self.completed(aimed))?;
        if trial.verdict == Verdict::Passes {
            aimer.learn(Run { trace: &trial.files.paths().trace(), visits: &trial.visits });
        }
        Ok(trial.verdict == Verdict::Fails)
    }

    /// Makes the first aimed runs that `--again` would make.
    fn measure(&mut self, program: String, aim: Aim, plain: Run<'_>) -> Result<Recipe, NoRecipe> {
        let (options, found) = (self.options, self.trials.found);
        let mut recipe = Recipe {
            version: VERSION,
            program,
            failure: found.failure.describe(),
            old_build: Rate::default(),
            needs_check: matches!(found.failure, Failure::Check(_)),
            spurious_wakeups: options.record_options.iter().any(|option| option == "--spurious-wakeups"),
            seed: found.chaos.seed,
            clock_divisor: self.plain.plan.clock_divisor,
            aim,
        };
        let mut aimer = Again { recipe: &recipe, runtime: self.runtime }.aimer(plain, options);
        let (start, mut planned) = (Instant::now(), VecDeque::new());
        let rate = &mut recipe.old_build;
        while !planned.is_empty()
            || has_runs_left(rate.runs, MEASURED_RUNS, start + MEASURING_TIME)
            || rate.failed == 0 && has_runs_left(rate.runs, 0..=MEASURED_RUNS_OF_RARE, start + SEARCH_TIME)
        {
            // The first run shows where threads arrive at the holds. No trial is left over at the end.
            let is_first_hold = rate.runs == 0 && matches!(recipe.aim, Aim::Holds(_));
            let count = if is_first_hold || !planned.is_empty() { 1 } else { self.trials.width() };
            let more: Vec<Experiment> =
                (planned.len()..count).filter_map(|_| Some(self.completed(aimer.next()?))).collect();
            planned.extend(more);
            let aimed = planned.pop_front().ok_or(NoRecipe::NeverWorked)?;
            self.trials.expect(planned.iter().cloned());
            match self.fails(aimed, &mut *aimer) {
                Err(Stop::OutOfTime) if rate.failed > 0 => break,
                fails => rate.failed += u32::from(fails?),
            }
            rate.runs += 1;
        }
        if rate.failed == 0 { Err(NoRecipe::NeverWorked) } else { Ok(recipe) }
    }

    fn by_stall(&mut self, made: &[Made], ends_second: bool) -> Result<Recipe, NoRecipe> {
        let effect = match made.first().ok_or(NoRecipe::NoPlace)?.change.action {
            _ if self.trials.found.experiment.plan.day_ends_after.is_some() => Effect::EndOfDay,
            Action::Stall(length_ns) if !ends_second => Effect::Milliseconds(stalls::with_margin(length_ns)),
            Action::Stall(_) | Action::EndSecond(_) | Action::SkipSecond => Effect::EndOfSecond,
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
    fn by_preemptions(
        &mut self,
        pair: &Pair,
        delays_stores: bool,
        comparison: Option<&Comparison>,
    ) -> Result<Recipe, NoRecipe> {
        let preempted = pair.failing.thread_runs.iter().filter(|thread_run| thread_run.preemption.is_some());
        let scenes = preempted
            .rev()
            .take(HOLDS_MAX)
            .filter_map(|it| visit::preemption(self.failing.replayer(self.runtime)?, it));
        let sites: Vec<_> = scenes.map(|scene| scene.site).collect();
        let rows = comparison.into_iter().flat_map(|it| it.failing.iter().chain(&it.passing));
        let of_rows = rows.clone().flat_map(Row::shown_frames).map(|frame| (frame.clone(), false));
        let frames = sites.iter().map(|site| (site.place.clone(), true)).chain(of_rows);
        let mut lines = Holds { delays_stores, ..lines_of(frames) };
        add_callers(&mut lines, sites.iter().map(|site| &site.stack[..]).chain(rows.map(Row::stack)));
        let preemptions = pair.failing.thread_runs.iter().rev().filter_map(|it| Some(it.preemption?.ip));
        let preemptions: Vec<u64> = preemptions.take(if delays_stores { 0 } else { HOLDS_MAX }).collect();
        self.by_holds(lines, pair.failing.thread_runs[pair.last_common()[0]].process, &preemptions)
    }

    /// Go's scheduler makes other visits in each run, so a stall there becomes a hold at the line of a goroutine.
    fn by_goroutines(&mut self, made: &[Made]) -> Result<Recipe, NoRecipe> {
        let location = made[0].visit.location;
        let replayer = self.failing.is_go(location.process).then(|| self.failing.replayer(self.runtime)).flatten();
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
        let members = self.failing.members();
        let program = members.iter().find(|member| member.index == process).map_or_default(program_of);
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
        let holds = self.search(&mut Holder::new(lines, code, self.options.seed), preemptions)?;
        self.measure(program, Aim::Holds(holds), plain)
    }

    /// Draws schedules until one fails twice. Failing that, one that has failed once will do.
    fn search(&mut self, holder: &mut Holder, preemptions: &[u64]) -> Result<Holds, NoRecipe> {
        let deadline = Instant::now() + SEARCH_TIME;
        let mut unreliable = None;
        while has_runs_left(self.trials.count as u32, SEARCH_RUNS, deadline) {
            let schedule = if preemptions.is_empty() || self.trials.count.is_multiple_of(2) {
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
        minimise(schedule.holds.len(), |group| {
            let mut fewer = schedule.clone();
            fewer.holds.drain(group);
            let plan = self.completed(holder.plan(&fewer));
            self.trials.expect([plan.clone()]);
            if self.fails(plan.clone(), holder)? && self.fails(plan, holder)? {
                schedule = fewer;
            }
            Ok(schedule.holds.len())
        })?;
        Ok(schedule)
    }
}
