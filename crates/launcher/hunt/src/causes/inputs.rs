//! Finds the random bytes or the time of day that decide a failure, and the one reading that does.
//!
//! With the inputs of the failed run, every schedule must fail.

use super::{Cause, Explanation, Limits};
use crate::experiments::minimise::least;
use crate::experiments::sequential::Evidence;
use crate::experiments::{Experiment, RUNS_MAX, Stop, Trial, Trials, Verdict};
use crate::recipes::Run;
use crate::runs::script::{Given, Reading};
use fastrand::Rng;
use relive_session::record::Steering;
use relive_trace::script::source;
use relive_trace::stalls::{Kind, Visit};
use std::collections::HashMap;
use std::rc::Rc;

/// The schedules that the trials have in turn: the plain one, a random walk, and two of PCT.
const SCHEDULES: [Steering; 4] =
    [Steering::Plain, Steering::OtherSeed(0), Steering::OtherSeed(1), Steering::OtherSeed(4)];
/// The most processes whose random bytes are tried besides the failed one's.
const OTHERS_MAX: usize = 4;
/// By how many nanoseconds each variant moves the clocks on. The small steps come first, because they break no limit.
const SHIFTS: [u64; 8] = [
    500_300_700,
    251_234_567,
    777_777_777,
    1_123_456_789,
    2_618_033_988,
    61_314_159_265,
    3_727_182_818_284,
    90_001_414_213_562,
];

/// A kind of input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// `getrandom`, `/dev/urandom` and the processor's instructions.
    Random,
    /// The time of day.
    WallClock,
    /// The random bytes in the auxiliary vector.
    AtRandom,
    /// The time stamp counter.
    TimeStamp,
    /// All clocks, by the times between their readings.
    Durations,
}

impl Source {
    const ALL: [Self; 4] = [Self::Random, Self::WallClock, Self::AtRandom, Self::TimeStamp];

    fn ids(self) -> &'static [usize] {
        match self {
            Self::Random => &[source::RANDOM],
            Self::WallClock => &source::WALL_CLOCKS,
            Self::AtRandom | Self::Durations => &[],
            Self::TimeStamp => &[source::TIME_STAMP],
        }
    }

    fn readings(self, inputs: &Experiment) -> Vec<Reading> {
        let all = inputs.given.iter().flat_map(|given| &given.readings);
        all.filter(|reading| self.ids().contains(&reading.source)).copied().collect()
    }

    /// Gives this source other values, except for its first `kept` readings.
    fn varied(self, mut inputs: Experiment, shift: u64, kept: usize) -> Experiment {
        if self == Self::AtRandom {
            inputs.plan.random = Some(format!("{:032x}", Rng::with_seed(shift).u128(..)));
        }
        let all = inputs.given.iter_mut().flat_map(|given| &mut given.readings);
        for reading in all.filter(|reading| self.ids().contains(&reading.source)).skip(kept) {
            let later = reading.value.wrapping_add(shift);
            reading.value = if self == Self::Random { Rng::with_seed(later).u64(..) } else { later };
        }
        inputs
    }
}

/// The input that decides a failure.
#[derive(Debug)]
pub struct ByInput {
    /// Its kind.
    pub source: Source,
    /// The one reading in which the two runs differ, with its value in the failing and in the passing run.
    pub reading: Option<(Visit, [u64; 2])>,
    /// The next reading of the wall clock in the hunt's run, if a new second had begun by then, and soon.
    pub next: Option<Visit>,
    /// Where a stall can delay the later of those readings of the wall clock.
    pub stall_at: Option<Visit>,
}

fn by_source(source: Source, evidence: Evidence) -> Explanation {
    Explanation::of(evidence, Cause::Input(Box::new(ByInput { source, reading: None, next: None, stall_at: None })))
}

fn all_varied(inputs: &Experiment, sources: &[Source], shift: u64) -> Experiment {
    sources.iter().fold(inputs.clone(), |inputs, source| source.varied(inputs, shift, 0))
}

pub(super) fn of_failed_process(trials: &mut Trials<'_>, _: Limits) -> Result<Explanation, Stop> {
    explain_by(trials, &trials.found.with_inputs(&Source::ALL.map(Source::ids).concat()))
}

/// Tries the random bytes of the latest readers. A test may only check what its child has printed.
pub(super) fn of_other_processes(trials: &mut Trials<'_>, _: Limits) -> Result<Explanation, Stop> {
    let found = trials.found;
    let others = (0..).zip(&found.process_keys).filter(|&(number, _)| number != found.process);
    let mut keys: HashMap<u64, u64> = others.map(|(_, &key)| (source::tag(key, source::RANDOM), key)).collect();
    let readers = found.inputs.iter().rev().filter_map(|[tag, _]| keys.remove(tag));
    let given = readers.map(|key| Given::of(&found.inputs, key, vec![source::RANDOM]));
    // glibc's `malloc` reads one word in every program.
    for given in given.filter(|given| given.readings.len() > 1).take(OTHERS_MAX) {
        if let pair @ Explanation::Pair(_) =
            explain_by(trials, &Experiment { given: Some(given), ..found.with_inputs(&[]) })?
        {
            return Ok(pair);
        }
    }
    Ok(Explanation::NONE)
}

/// Tests whether the times between the failed run's readings of the wall clock decide. Its schedule can't be blamed then:
/// with those times given, a schedule would only choose who gets which.
pub(super) fn of_wall_clock(trials: &mut Trials<'_>, _: Limits) -> Result<Explanation, Stop> {
    let real = trials.found.with_inputs(Source::Random.ids());
    let given = trials.found.with_inputs(&[Source::Random.ids(), Source::WallClock.ids()].concat());
    if Source::WallClock.readings(&given).len() < 2 || !trials.has(&given, Verdict::Fails)? {
        return Ok(Explanation::NONE);
    }
    let evidence =
        trials.has(&real, Verdict::Passes)?.then(|| under_all_schedules(trials, &given, &real)).transpose()?;
    Ok(evidence.flatten().map_or(Explanation::NONE, |evidence| by_source(Source::Durations, evidence)))
}

fn under_all_schedules(
    trials: &mut Trials<'_>,
    with: &Experiment,
    without: &Experiment,
) -> Result<Option<Evidence>, Stop> {
    let in_turn =
        |is_with, round| if is_with { with } else { without }.steered(SCHEDULES[round as usize % SCHEDULES.len()]);
    let evidence = trials.compare_by(None, in_turn, |trials, next| trials.run(next).map(Rc::new))?;
    Ok(evidence.filter(|it| !it.tally.needs_luck()))
}

fn explain_by(trials: &mut Trials<'_>, given: &Experiment) -> Result<Explanation, Stop> {
    if !trials.has(given, Verdict::Fails)? || !trials.has(&given.steered(SCHEDULES[2]), Verdict::Fails)? {
        return Ok(Explanation::NONE);
    }
    let mut sources = Source::ALL.to_vec();
    sources.retain(|&source| source == Source::AtRandom || !source.readings(given).is_empty());
    let passing_shift = trials.within(0.5, RUNS_MAX, |trials| {
        for (index, shift) in SHIFTS.into_iter().enumerate() {
            trials.expect(SHIFTS[index + 1..].iter().take(index).map(|&shift| all_varied(given, &sources, shift)));
            if trials.has(&all_varied(given, &sources, shift), Verdict::Passes)? {
                return Ok(Some(shift));
            }
        }
        Ok(None)
    })?;
    for (shift, source) in
        passing_shift.flatten().into_iter().flat_map(|shift| sources.iter().map(move |&it| (shift, it)))
    {
        let varied = source.varied(given.clone(), shift, 0);
        if trials.first(2, &varied, Verdict::Passes)?.is_some()
            && let Some(evidence) = under_all_schedules(trials, given, &varied)?
        {
            trials.repeats = evidence.tally.repeats();
            let narrowed = trials.within(1.0, RUNS_MAX, |trials| narrow(trials, given, source, shift))?.flatten();
            return Ok(narrowed.unwrap_or_else(|| by_source(source, evidence)));
        }
    }
    Ok(Explanation::NONE)
}

/// The last visit at which the thread of `reading` was about to read the wall clock.
fn wall_clock_before(visits: &[Visit], reading: &Visit) -> Option<Visit> {
    let earlier = visits.iter().take_while(|&visit| visit != reading);
    earlier.filter(|it| it.kind == Kind::WallClock && it.location.thread == reading.location.thread).last().copied()
}

/// Bisects for the number of readings that must keep their values. The last of those decides.
fn narrow(
    trials: &mut Trials<'_>,
    given: &Experiment,
    source: Source,
    shift: u64,
) -> Result<Option<Explanation>, Stop> {
    const SECOND: u64 = 1_000_000_000;
    let readings = source.readings(given);
    let Some(last) = readings.len().checked_sub(1) else { return Ok(None) };
    let keeping = |kept| source.varied(given.clone(), shift, kept);
    let index = least(
        trials,
        last,
        |last| keeping(last + 1),
        |trials, _, kept| Ok(trials.insist(kept, Verdict::Fails)?.verdict == Verdict::Fails),
    )?;
    let tested = trials.compare(&keeping(index + 1), &keeping(index))?;
    let Some(evidence) = tested.filter(|it| it.is_confirmed && it.passing.verdict == Verdict::Passes) else {
        return Ok(None);
    };
    let is_reading = |visit: &&Visit| visit.kind == Kind::Input && source.ids().contains(&(visit.object as usize));
    let mut visits = evidence.failing.visits.iter().filter(is_reading).skip(index).copied();
    let value = readings[index].value;
    let reading = visits.next().zip(Some([value, source.readings(&keeping(0))[index].value]));
    let ends_second =
        |&next: &u64| source == Source::WallClock && next / SECOND > value / SECOND && next - value < SECOND;
    let next = readings.get(index + 1).map(|next| next.value).filter(ends_second).and(visits.next());
    let later = next.or(reading.map(|(visit, _)| visit));
    let stall_at = later.and_then(|later| wall_clock_before(&evidence.failing.visits, &later));
    Ok(Some(Explanation::of(evidence, Cause::Input(Box::new(ByInput { source, reading, next, stall_at })))))
}

/// Go's scheduler acts on the time, and each of its threads has its own generator of random numbers.
fn is_go(trials: &Trials<'_>) -> bool {
    Run { trace: &trials.found.trace, visits: &[] }.is_go(trials.found.process)
}

/// Blames `source` if `given`, which has `verdict`, has the other one with the inputs of `other`.
fn turns(
    trials: &mut Trials<'_>,
    [given, other]: [&Experiment; 2],
    verdict: Verdict,
    source: Source,
) -> Result<Option<Explanation>, Stop> {
    let (opposite, with, without) =
        if verdict == Verdict::Fails { (Verdict::Passes, given, other) } else { (Verdict::Fails, other, given) };
    let tested = trials.within(0.5, RUNS_MAX, |trials| {
        if trials.has(other, opposite)? { trials.compare(with, without) } else { Ok(None) }
    })?;
    Ok(tested
        .flatten()
        .filter(|it| it.is_confirmed && !it.tally.needs_luck())
        .map(|evidence| by_source(source, evidence)))
}

/// Tests whether a script that has `verdict` with the times of the failed run has the other one with the real clocks.
pub(super) fn by_durations(
    trials: &mut Trials<'_>,
    given: &Experiment,
    verdict: Verdict,
) -> Result<Option<Explanation>, Stop> {
    let mut real = given.clone();
    let has_times = |it: &&mut Given| it.readings.iter().any(|reading| reading.source != source::RANDOM);
    let Some(values) = real.given.as_mut().filter(has_times).filter(|_| !is_go(trials)) else { return Ok(None) };
    values.sources = vec![source::RANDOM];
    turns(trials, [given, &real], verdict, Source::Durations)
}

/// Tests whether two schedules differ only in which thread gets which time, or which random number.
pub(super) fn overrule(
    trials: &mut Trials<'_>,
    base: &Experiment,
    passing: &Trial,
    preemptions: usize,
) -> Result<Option<Explanation>, Stop> {
    let mut given = match preemptions {
        0 => base.with_script(&passing.thread_runs),
        _ if is_go(trials) => base.with_script(&[]),
        _ => return Ok(None),
    };
    let mut overruled = by_durations(trials, &given, Verdict::Passes)?;
    // With given times, other random bytes would also change who gets which time.
    given.given.iter_mut().for_each(|it| it.sources.retain(|&id| id == source::RANDOM || id == source::TIME_STAMP));
    let varied = |&shift: &u64| all_varied(&given, &[Source::Random, Source::AtRandom, Source::TimeStamp], shift);
    for (index, shift) in SHIFTS.iter().enumerate() {
        if overruled.is_none() {
            trials.expect(SHIFTS[index + 1..].iter().map(varied));
            overruled = turns(trials, [&given, &varied(shift)], Verdict::Passes, Source::Random)?;
        }
    }
    Ok(overruled)
}
