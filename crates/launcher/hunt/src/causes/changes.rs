//! Proves that a failure needs its stalls or its variation, and finds the latest and the shortest stall that will do.

use super::confirm::{Confirmed, confirm, trial};
use super::{Decided, Decider, unless_stopped};
use crate::recorder::{Inputs, Logged, Recorder};
use crate::stalls::{self, Made};
use crate::trials::{Stop, Verdict};
use relive_trace::script::source;
use relive_trace::stalls::{Action, Change, Kind, NEXT_INTERACTION, Visit};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The shortest stall is known to a tenth of its length, or to this.
const PRECISION_NS: u64 = 1_000_000;
/// A runtime has waits up to this length for its own locks and its scheduler.
const RUNTIME_WAIT_NS: u64 = 6_000_000;
/// A thread with this many short waits during a stall only polls.
const POLLS_MIN: usize = 3;
/// A shorter stall may only have let another thread run.
const PREEMPTION_TIME: Duration = Duration::from_millis(50);

/// The stalls or the variation that a failure needs. All visits are those of the failing run.
#[derive(Debug)]
pub struct ByChanges {
    /// Those changes. There is at least one.
    pub made: Vec<Made>,
    /// The changes have brought the failure about only in some trials, so the stall has not been shortened.
    pub needs_luck: bool,
    /// How many times more slowly the clocks of both runs went.
    pub clock_divisor: Option<u32>,
    /// The length of the last stall in the passing run.
    pub passes_with: Duration,
    /// A wait of another thread that has expired while that stall held its thread up, if it accounts for most of it.
    pub wait: Option<Visit>,
    /// A call of another process on the same object, which comes before the stalled call only in the failing run.
    pub overtaking: Option<Visit>,
    /// The failing run has read a clock, or has had a wait expire, since its first stall began.
    is_timed: bool,
}

impl ByChanges {
    /// Whether the stall seems to matter only as a context switch, which a comparison of two schedules shows better.
    pub(super) fn may_be_preemption(&self) -> bool {
        let is_switch = |made: &Made| {
            let is_at_clock = matches!(made.visit.kind, Kind::WallClock | Kind::OtherClock);
            let only_yields = |length| (length < PREEMPTION_TIME || !self.is_timed) && !is_at_clock;
            made.visit.location.ticket.is_some()
                && made.stall().is_some_and(|length| self.needs_luck || only_yields(length))
        };
        self.wait.is_none_or(|wait| wait.limit_ns < RUNTIME_WAIT_NS)
            && self.overtaking.is_none()
            && self.made.iter().all(is_switch)
    }
}

struct Search<'a, 'b> {
    recorder: &'a mut Recorder<'b>,
    inputs: Inputs,
    changes: Vec<Change>,
    failing: Logged,
    /// A passing run without any change.
    unchanged: Logged,
    /// A passing run with a shorter stall, after the length of that.
    shorter: Option<(u64, Logged)>,
    /// As in [`Confirmed::repeats`].
    repeats: u32,
}

/// Explains the failure by what a run has had, if that is the cause.
pub(super) fn explain(recorder: &mut Recorder<'_>, made: &[Made]) -> Result<Option<Box<Decided>>, Stop> {
    if made.is_empty() {
        return Ok(None);
    }
    let as_it_was = |made: &Made| match made.change.action {
        Action::EndSecond(_) => Change { action: Action::Stall(made.visit.length_ns()), ..made.change },
        _ => made.change,
    };
    let changes: Vec<Change> = made.iter().map(as_it_was).collect();
    let inputs = recorder.inputs_from(&[source::RANDOM]);
    let Some(Confirmed { failing, unchanged, needs_luck, repeats }) = confirm(recorder, &inputs, &changes)? else {
        return Ok(None);
    };
    let mut search = Search { recorder, inputs, changes, failing, unchanged, shorter: None, repeats };
    if !needs_luck {
        unless_stopped(search.refine())?;
    }
    Ok(Some(Box::new(search.finish(needs_luck))))
}

/// Moves the one stall of `failing` to the last visit at which it still does harm.
pub(super) fn latest(
    recorder: &mut Recorder<'_>,
    inputs: &Inputs,
    change: Change,
    failing: Logged,
    unchanged: Logged,
) -> Result<Change, Stop> {
    let changes = vec![change];
    let mut search =
        Search { recorder, inputs: inputs.clone(), changes, failing, unchanged, shorter: None, repeats: 0 };
    search.postpone(&search.made()[0])?;
    Ok(search.changes[0])
}

/// The index of the visit in `visits` that `other` is in another run.
fn index_of(visits: &[Visit], other: &Visit) -> Option<usize> {
    visits.iter().position(|visit| (visit.place, visit.number) == (other.place, other.number))
}

/// The longest of the `expired` waits after which a thread has acted, or else of all. A runtime's thread only looks
/// around and waits again, and a short run has too few of its waits to show that they are periodic.
fn likeliest_wait<'a>(visits: &[Visit], expired: impl Iterator<Item = &'a Visit>) -> Option<Visit> {
    let only_waits_again = |wait: &Visit| {
        let mut later =
            visits.iter().filter(|it| it.location.thread == wait.location.thread && it.start_ns > wait.start_ns);
        let next = later.find(|it| matches!(it.kind, Kind::Wait | Kind::Release | Kind::AfterWake));
        next.is_some_and(|it| it.kind == Kind::Wait)
    };
    expired.max_by_key(|wait| (!only_waits_again(wait), wait.limit_ns)).copied()
}

/// Whether a thread has read a clock or has had a wait expire since `stall` began. Otherwise the stall's length only decides
/// how far the other threads get.
fn notices_time_after(visits: &[Visit], stall: &Visit) -> bool {
    visits.iter().any(|visit| match visit.kind {
        Kind::WallClock | Kind::OtherClock => visit.start_ns >= stall.start_ns,
        _ => visit.has_expired() && visit.end_ns >= stall.start_ns,
    })
}

/// When the thread is seen to go on after `stall`. The kernel may run it long after the planned end.
fn resumed_ns(visits: &[Visit], stall: &Visit) -> u64 {
    let is_next = |visit: &&Visit| visit.location.thread == stall.location.thread && visit.start_ns > stall.start_ns;
    let next = visits.iter().find(is_next).filter(|next| next.kind != Kind::Woken);
    next.map_or(stall.end_ns, |next| next.start_ns)
}

/// The time for which `stall` has held up its thread. If the thread went on late, that delay counts too, up to the length
/// of the stall.
fn held_up(visits: &[Visit], stall: &Visit) -> RangeInclusive<u64> {
    stall.start_ns..=resumed_ns(visits, stall).clamp(stall.end_ns, stall.end_ns + stall.length_ns())
}

impl Search<'_, '_> {
    fn made(&self) -> Vec<Made> {
        Made::among(&self.failing.visits, &self.changes)
    }

    /// Whether the passing run makes that visit too. Every trial that reaches a visit after the failure would fail.
    fn is_usual(&self, made: &Made) -> bool {
        index_of(&self.unchanged.visits, &made.visit).is_some()
    }

    /// Takes `changes` in place of the present ones if they fail too. Otherwise returns their run. The verdict
    /// `doubted` may be luck, so further trials have the last word.
    fn replace(&mut self, changes: Vec<Change>, doubted: Option<Verdict>) -> Result<Option<Logged>, Stop> {
        let mut logged = trial(self.recorder, &self.inputs, &changes)?;
        for _ in 0..self.repeats.max(1) {
            if Some(logged.verdict) != doubted {
                break;
            }
            logged = trial(self.recorder, &self.inputs, &changes)?;
        }
        if logged.verdict != Verdict::Fails {
            return Ok(Some(logged));
        }
        self.changes = changes;
        self.failing = logged;
        Ok(None)
    }

    fn refine(&mut self) -> Result<(), Stop> {
        let fails_anyway = self.repeats > 0;
        let doubted = fails_anyway.then_some(Verdict::Fails);
        self.cut_series(doubted)?;
        self.merge()?;
        if let [only] = self.made()[..]
            && only.stall().is_some()
        {
            self.postpone(&only)?;
        }
        self.shorten(if fails_anyway { Verdict::Fails } else { Verdict::Passes })
    }

    /// Bisects for the last stall of a series that the failure needs, and then for the first.
    fn cut_series(&mut self, doubted: Option<Verdict>) -> Result<(), Stop> {
        if self.changes.iter().all(|change| change.place != NEXT_INTERACTION) {
            return Ok(());
        }
        let mut too_few = 0;
        while self.changes.len() - too_few > 1 {
            let middle = too_few.midpoint(self.changes.len());
            if self.replace(self.changes[..middle].to_vec(), doubted)?.is_some() {
                too_few = middle;
            }
        }
        let made = self.made();
        let mut open = 1..made.len();
        // Mostly the last one alone will do.
        let mut first = made.len() - 1;
        while !open.is_empty() {
            let mut rest: Vec<Change> = made[first..].iter().map(|made| made.change).collect();
            rest[0] = made[first].visit.with(rest[0].action);
            if self.is_usual(&made[first]) && self.replace(rest, doubted)?.is_none() {
                open.start = first + 1;
            } else {
                open.end = first;
            }
            first = open.start.midpoint(open.end);
        }
        Ok(())
    }

    /// Tries one stall in place of several that only add up.
    fn merge(&mut self) -> Result<(), Stop> {
        if let [first, .., last] = self.made()[..] {
            let action = Action::Stall(stalls::total(&self.changes).as_nanos() as u64);
            for made in [first, last] {
                if self.is_usual(&made) && self.replace(vec![made.visit.with(action)], Some(Verdict::Fails))?.is_none()
                {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Bisects for the thread's last visit at which the stall still does harm. That lies just before the late work.
    fn postpone(&mut self, made: &Made) -> Result<(), Stop> {
        let Some(index) = index_of(&self.unchanged.visits, &made.visit) else { return Ok(()) };
        let thread = self.unchanged.visits[index].location.thread;
        let is_clock = |kind| matches!(kind, Kind::WallClock | Kind::OtherClock);
        let may_stall = |&Visit { kind, number, .. }: &Visit| match kind {
            // The later visits to a runtime's own locks differ from run to run.
            Kind::Point => number == 0,
            Kind::Wait | Kind::Input | Kind::StreamRead | Kind::FolderRead => false,
            // A stall at a clock holds up the whole process.
            _ => !is_clock(kind) || is_clock(made.visit.kind) || made.visit.location.ticket.is_none(),
        };
        let later =
            self.unchanged.visits[index + 1..].iter().filter(|it| it.location.thread == thread && may_stall(it));
        let later: Vec<Change> = later.map(|visit| visit.with(made.change.action)).collect();
        let mut open = 0..later.len();
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            match self.replace(vec![later[middle]], Some(Verdict::Fails))? {
                None => open.start = middle + 1,
                Some(_) => open.end = middle,
            }
        }
        Ok(())
    }

    /// Bisects for the shortest length of the last stall.
    fn shorten(&mut self, doubted: Verdict) -> Result<(), Stop> {
        let mut too_short_ns = 0;
        while let Some((&last @ Change { action: Action::Stall(length_ns), .. }, others)) = self.changes.split_last()
            && length_ns - too_short_ns > PRECISION_NS.max(length_ns / 10)
        {
            let middle_ns = too_short_ns.midpoint(length_ns);
            let changes = [others, &[Change { action: Action::Stall(middle_ns), ..last }]].concat();
            let Some(logged) = self.replace(changes, Some(doubted))? else { continue };
            too_short_ns = middle_ns;
            if logged.verdict == Verdict::Passes {
                self.shorter = Some((middle_ns, logged));
            }
        }
        Ok(())
    }

    fn expired_wait(&self, stall: &Visit) -> Option<Visit> {
        let needed_ns = self.shorter.as_ref().map_or(0, |(length_ns, _)| *length_ns);
        let periodic = stalls::periodic_threads(&self.failing.visits);
        let held_up = held_up(&self.failing.visits, stall);
        let has_expired_meanwhile = |wait: &&Visit| {
            wait.has_expired()
                && !periodic.contains(&wait.location.thread)
                && wait.location.thread != stall.location.thread
                && held_up.contains(&wait.start_ns.saturating_add(wait.limit_ns))
        };
        let expired: Vec<&Visit> = self.failing.visits.iter().filter(has_expired_meanwhile).collect();
        let is_beaten = |wait: &&Visit| {
            let is_sleep =
                wait.location.call.is_some_and(|number| relive_syscall_table::row(number as usize).is_sleep());
            let least_ns = if is_sleep && wait.number == 0 { PRECISION_NS } else { RUNTIME_WAIT_NS };
            let polls =
                || expired.iter().filter(|other| other.location.thread == wait.location.thread).count() >= POLLS_MIN;
            wait.limit_ns >= least_ns.max(needed_ns / 2) && (wait.limit_ns > 2 * RUNTIME_WAIT_NS || !polls())
        };
        likeliest_wait(&self.failing.visits, expired.iter().copied().filter(is_beaten))
    }

    fn overtaking_call(&self, stall: &Visit) -> Option<Visit> {
        let usual = &self.unchanged.visits;
        let usually_later = &usual[index_of(usual, stall)?..];
        let resumed_ns = resumed_ns(&self.failing.visits, stall);
        let overtakes = |call: &&Visit| {
            matches!(
                (call.kind, stall.kind),
                (Kind::Release, Kind::Release | Kind::Acquire) | (Kind::Acquire, Kind::Release)
            ) && call.object == stall.object
                && call.object != 0
                && call.location.process != stall.location.process
                && call.start_ns <= resumed_ns
                && index_of(usually_later, call).is_some()
        };
        self.failing.visits.iter().find(overtakes).copied()
    }

    fn finish(self, needs_luck: bool) -> Decided {
        let made = self.made();
        let stall = made.last().filter(|last| last.stall().is_some()).map(|last| last.visit);
        let wait = stall.and_then(|stall| self.expired_wait(&stall));
        let overtaking = stall.and_then(|stall| self.overtaking_call(&stall));
        let is_timed = made.first().is_some_and(|first| notices_time_after(&self.failing.visits, &first.visit));
        let (length_ns, passing) = self.shorter.unwrap_or((0, self.unchanged));
        let decider = Decider::Changes(ByChanges {
            made,
            needs_luck,
            clock_divisor: self.recorder.plan.clock_divisor,
            passes_with: Duration::from_nanos(length_ns),
            wait,
            overtaking,
            is_timed,
        });
        Decided { decider, failing: self.failing.files, passing: passing.files }
    }
}

#[cfg(test)]
mod tests {
    use super::{held_up, likeliest_wait, notices_time_after};
    use relive_trace::stalls::{Kind, Location, Visit};

    fn of_thread(thread: u32, kind: Kind, start_ns: u64, end_ns: u64) -> Visit {
        Visit { kind, location: Location { thread, ..Location::default() }, start_ns, end_ns, ..Visit::default() }
    }

    #[test]
    fn a_stall_lasts_until_the_kernel_runs_its_thread() {
        let stall = of_thread(1, Kind::Release, 10, 200);
        let with_next = |thread, at_ns| held_up(&[stall, of_thread(thread, Kind::Point, at_ns, at_ns)], &stall);
        assert_eq!(with_next(1, 215), 10..=215);
        assert_eq!(with_next(1, 5000), 10..=390, "the stall must account for half of the time");
        assert_eq!(with_next(0, 215), 10..=200);
    }

    #[test]
    fn only_a_clock_or_an_expired_wait_shows_the_length_of_a_stall() {
        let stall = of_thread(1, Kind::AfterWake, 100, 170);
        let notices = |other| notices_time_after(&[stall, other], &stall);
        let wait = |limit_ns, end_ns| Visit { limit_ns, ..of_thread(0, Kind::Wait, 10, end_ns) };
        assert!(notices(of_thread(0, Kind::OtherClock, 180, 180)));
        assert!(notices(wait(120, 130)));
        assert!(!notices(of_thread(0, Kind::OtherClock, 50, 50)));
        assert!(!notices(wait(20, 30)));
        assert!(!notices(wait(60_000, 180)));
    }

    #[test]
    fn a_longer_wait_of_a_thread_that_only_waits_again_is_not_blamed() {
        let visit = |thread, kind, start_ns, limit_ns| {
            let location = Location { thread, ..Location::default() };
            Visit { kind, location, start_ns, limit_ns, ..Visit::default() }
        };
        let of_collector = visit(1, Kind::Wait, 0, 229);
        let of_test = visit(0, Kind::Wait, 50, 200);
        let visits = [
            of_collector,
            of_test,
            visit(1, Kind::Woken, 229, 0),
            visit(1, Kind::Wait, 230, 300),
            visit(0, Kind::Release, 251, 0),
            visit(0, Kind::Wait, 252, 10),
        ];
        assert_eq!(likeliest_wait(&visits, visits[..2].iter()), Some(of_test));
        assert_eq!(likeliest_wait(&visits[..4], visits[..2].iter()), Some(of_test));
        assert_eq!(likeliest_wait(&visits, visits[..1].iter()), Some(of_collector));
    }
}
