//! Proves that random bytes or the time of day decide a failure, and finds the reading that does.
//!
//! With the inputs of the failed run, every schedule must fail. With one reading changed, every schedule must pass.

use super::{Decided, Decider, unless_stopped};
use crate::recorder::{Inputs, Recorder};
use crate::script::Reading;
use crate::trials::{Stop, Verdict};
use fastrand::Rng;
use relive_session::record::Steering;
use relive_trace::script::source;
use relive_trace::stalls::{Kind, Visit};

/// The schedules under which a verdict must hold besides the plain one: two of PCT, and a random walk.
const SCHEDULES: [Steering; 3] = [Steering::OtherSeed(0), Steering::OtherSeed(4), Steering::OtherSeed(1)];
/// The most processes whose random bytes are tried besides the failed one's.
const OTHERS_MAX: usize = 4;
/// By how many nanoseconds each variant moves the clocks on. The small steps come first, because they break no limit.
pub(super) const SHIFTS: [u64; 8] = [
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
}

impl Source {
    const ALL: [Self; 4] = [Self::Random, Self::WallClock, Self::AtRandom, Self::TimeStamp];

    fn ids(self) -> &'static [usize] {
        match self {
            Self::Random => &[source::RANDOM],
            Self::WallClock => &source::WALL_CLOCKS,
            Self::AtRandom => &[],
            Self::TimeStamp => &[source::TIME_STAMP],
        }
    }

    fn readings(self, inputs: &Inputs) -> Vec<Reading> {
        let all = inputs.given.iter().flat_map(|given| &given.readings);
        all.filter(|reading| self.ids().contains(&reading.source)).copied().collect()
    }

    /// Gives this source other values, except for its first `kept` readings.
    fn varied(self, mut inputs: Inputs, variant: usize, kept: usize) -> Inputs {
        let shift = SHIFTS[variant];
        if self == Self::AtRandom {
            inputs.at_random = Some(format!("{:032x}", Rng::with_seed(shift).u128(..)));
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

/// Whether each schedule passes with `varied` and then fails with `inputs`. A failure comes last, because the program may
/// have changed its files so that all runs pass.
fn decides(recorder: &mut Recorder<'_>, inputs: &Inputs, varied: &Inputs) -> Result<bool, Stop> {
    for (round, steering) in SCHEDULES.into_iter().enumerate() {
        for (inputs, verdict) in [(varied, Verdict::Passes), (inputs, Verdict::Fails)] {
            match recorder.log(steering, inputs, &[]) {
                Ok(logged) if logged.verdict == verdict => {}
                Ok(_) => return Ok(false),
                // Four runs have failed by now, and four have passed.
                Err(Stop::OutOfTime) if round > 1 => return Ok(true),
                Err(stop) => return Err(stop),
            }
        }
    }
    Ok(true)
}

fn verdict(recorder: &mut Recorder<'_>, inputs: &Inputs) -> Result<Verdict, Stop> {
    Ok(recorder.log(Steering::Plain, inputs, &[])?.verdict)
}

pub(super) fn all_varied(inputs: &Inputs, sources: &[Source], variant: usize) -> Inputs {
    sources.iter().fold(inputs.clone(), |inputs, source| source.varied(inputs, variant, 0))
}

/// Explains the failure by an input of the process that has failed.
pub(super) fn explain(recorder: &mut Recorder<'_>) -> Result<Option<Box<Decided>>, Stop> {
    let inputs = recorder.inputs_from(&Source::ALL.map(Source::ids).concat());
    explain_by(recorder, &inputs)
}

/// The same for the random bytes of the other processes. A test may only check what its child has printed.
pub(super) fn explain_by_others(recorder: &mut Recorder<'_>) -> Result<Option<Box<Decided>>, Stop> {
    for inputs in recorder.random_inputs_of_others().iter().take(OTHERS_MAX) {
        if let Some(decided) = explain_by(recorder, inputs)? {
            return Ok(Some(decided));
        }
    }
    Ok(None)
}

fn explain_by(recorder: &mut Recorder<'_>, inputs: &Inputs) -> Result<Option<Box<Decided>>, Stop> {
    let failing = recorder.log(Steering::Plain, inputs, &[])?;
    if failing.verdict != Verdict::Fails || recorder.log(SCHEDULES[2], inputs, &[])?.verdict != Verdict::Fails {
        return Ok(None);
    }
    let mut sources = Source::ALL.to_vec();
    sources.retain(|&source| source == Source::AtRandom || !source.readings(inputs).is_empty());
    let Some(variant) = recorder.with_half_the_time(|recorder| passing_variant(recorder, inputs, &sources))? else {
        return Ok(None);
    };
    for source in sources {
        let varied = source.varied(inputs.clone(), variant, 0);
        let passing = recorder.log(Steering::Plain, &varied, &[])?;
        if passing.verdict == Verdict::Passes && decides(recorder, inputs, &varied)? {
            let narrowed = unless_stopped(narrow(recorder, inputs, source, variant))?;
            let decider = Decider::Input(ByInput { source, reading: None, next: None, stall_at: None });
            let whole = Decided { decider, failing: failing.files, passing: passing.files };
            return Ok(Some(Box::new(narrowed.unwrap_or(whole))));
        }
    }
    Ok(None)
}

/// The last visit at which the thread of `reading` was about to read the wall clock.
fn wall_clock_before(visits: &[Visit], reading: &Visit) -> Option<Visit> {
    let earlier = visits.iter().take_while(|&visit| visit != reading);
    earlier.filter(|it| it.kind == Kind::WallClock && it.location.thread == reading.location.thread).last().copied()
}

fn passing_variant(recorder: &mut Recorder<'_>, inputs: &Inputs, sources: &[Source]) -> Result<Option<usize>, Stop> {
    for variant in 0..SHIFTS.len() {
        if verdict(recorder, &all_varied(inputs, sources, variant))? == Verdict::Passes {
            return Ok(Some(variant));
        }
    }
    Ok(None)
}

/// Bisects for the number of readings that must keep their values. The last of those decides.
fn narrow(
    recorder: &mut Recorder<'_>,
    inputs: &Inputs,
    source: Source,
    variant: usize,
) -> Result<Option<Decided>, Stop> {
    const SECOND: u64 = 1_000_000_000;
    let readings = source.readings(inputs);
    if readings.is_empty() {
        return Ok(None);
    }
    let keeping = |kept| source.varied(inputs.clone(), variant, kept);
    let mut kept = 0..readings.len();
    while kept.len() > 1 {
        let middle = kept.start.midpoint(kept.end);
        match verdict(recorder, &keeping(middle))? {
            Verdict::Fails => kept.end = middle,
            Verdict::Passes | Verdict::FailsDifferently => kept.start = middle,
        }
    }
    let failing = recorder.log(Steering::Plain, &keeping(kept.end), &[])?;
    let passing = recorder.log(Steering::Plain, &keeping(kept.start), &[])?;
    if (failing.verdict, passing.verdict) != (Verdict::Fails, Verdict::Passes) {
        return Ok(None);
    }
    let is_reading = |visit: &&Visit| visit.kind == Kind::Input && source.ids().contains(&(visit.object as usize));
    let mut visits = failing.visits.iter().filter(is_reading).skip(kept.start).copied();
    let value = readings[kept.start].value;
    let reading = visits.next().zip(Some([value, source.readings(&keeping(0))[kept.start].value]));
    let ends_second =
        |&next: &u64| source == Source::WallClock && next / SECOND > value / SECOND && next - value < SECOND;
    let next = readings.get(kept.end).map(|next| next.value).filter(ends_second).and(visits.next());
    let later = next.or(reading.map(|(visit, _)| visit));
    let stall_at = later.and_then(|later| wall_clock_before(&failing.visits, &later));
    let decider = Decider::Input(ByInput { source, reading, next, stall_at });
    Ok(Some(Decided { decider, failing: failing.files, passing: passing.files }))
}
