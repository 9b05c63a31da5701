//! Guesses from the visits of a run what has happened during its stall. No trial tests these hints.

use crate::Made;
use crate::generators::log::periodic_threads;
use relive_trace::stalls::{Kind, Visit};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The shortest sleep that a report names.
const SLEEP_MIN_NS: u64 = 1_000_000;
/// A runtime has waits up to this length for its own locks and its scheduler.
const RUNTIME_WAIT_NS: u64 = 6_000_000;
/// A thread with this many short waits during a stall only polls.
const POLLS_MIN: usize = 3;
/// A shorter stall may only have let another thread run.
const PREEMPTION_TIME: Duration = Duration::from_millis(50);

/// The index of the visit in `visits` that `other` is in another run.
pub(super) fn index_of(visits: &[Visit], other: &Visit) -> Option<usize> {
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

/// When the thread is seen to go on after `stall`, if ever. The kernel may run it long after the planned end.
fn resumed_ns(visits: &[Visit], stall: &Visit) -> Option<u64> {
    let is_next = |visit: &&Visit| visit.location.thread == stall.location.thread && visit.start_ns > stall.start_ns;
    let next = visits.iter().find(is_next)?;
    Some(if next.kind == Kind::Woken { stall.end_ns } else { next.start_ns })
}

/// How long `stall` has held up its thread. If the thread went on late, or not before the failure, that counts too, up to
/// the stall's length.
fn held_up(visits: &[Visit], stall: &Visit) -> RangeInclusive<u64> {
    let latest_ns = stall.end_ns + stall.length_ns();
    stall.start_ns..=resumed_ns(visits, stall).unwrap_or(latest_ns).clamp(stall.end_ns, latest_ns)
}

/// A wait of another thread that has expired during `stall`, if it accounts for most of the `needed_ns`.
pub(super) fn expired_wait(visits: &[Visit], stall: &Visit, needed_ns: u64) -> Option<Visit> {
    let periodic = periodic_threads(visits);
    let held_up = held_up(visits, stall);
    let has_expired_meanwhile = |wait: &&Visit| {
        wait.has_expired()
            && !periodic.contains(&wait.location.thread)
            && wait.location.thread != stall.location.thread
            && held_up.contains(&wait.start_ns.saturating_add(wait.limit_ns))
    };
    let expired: Vec<&Visit> = visits.iter().filter(has_expired_meanwhile).collect();
    let is_beaten = |wait: &&Visit| {
        let is_sleep = wait.location.call.is_some_and(|number| relive_syscall_table::row(number as usize).is_sleep());
        let least_ns = if is_sleep && wait.number == 0 { SLEEP_MIN_NS } else { RUNTIME_WAIT_NS };
        let polls =
            || expired.iter().filter(|other| other.location.thread == wait.location.thread).count() >= POLLS_MIN;
        wait.limit_ns >= least_ns.max(needed_ns / 2) && (wait.limit_ns > 2 * RUNTIME_WAIT_NS || !polls())
    };
    likeliest_wait(visits, expired.iter().copied().filter(is_beaten))
}

/// A call of another process on the same object, which comes before the stalled call, and after it in the `usual` run.
pub(super) fn overtaking_call(visits: &[Visit], usual: &[Visit], stall: &Visit) -> Option<Visit> {
    let usually_later = &usual[index_of(usual, stall)?..];
    let resumed_ns = resumed_ns(visits, stall).unwrap_or(stall.end_ns);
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
    visits.iter().find(overtakes).copied()
}

/// The first call by which another thread of the same process has changed something during `stall`.
pub(super) fn other_work(visits: &[Visit], stall: &Visit) -> Option<Visit> {
    let is_other =
        |it: &Visit| it.location.process == stall.location.process && it.location.thread != stall.location.thread;
    let is_during = |it: &Visit| it.kind == Kind::Release && (stall.start_ns..stall.end_ns).contains(&it.start_ns);
    visits.iter().copied().find(|it| is_other(it) && is_during(it))
}

/// Whether the stalls seem to matter only as context switches.
pub(super) fn only_switch(visits: &[Visit], made: &[Made], wait: Option<Visit>, needs_luck: bool) -> bool {
    let is_timed = made.first().is_some_and(|first| notices_time_after(visits, &first.visit));
    let is_switch = |made: &Made| {
        let is_at_clock = matches!(made.visit.kind, Kind::WallClock | Kind::OtherClock);
        let only_yields = |length| (length < PREEMPTION_TIME || !is_timed) && !is_at_clock;
        made.visit.location.ticket.is_some() && made.stall().is_some_and(|length| needs_luck || only_yields(length))
    };
    wait.is_none_or(|wait| wait.limit_ns < RUNTIME_WAIT_NS) && made.iter().all(is_switch)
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
        assert_eq!(with_next(0, 215), 10..=390, "the run has failed before the thread went on");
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
