//! Draws the stalls and the variations of a run, from the visits that a passing run has logged.

use super::Generator;
use super::log::{Log, busiest_thread};
use crate::experiments::Experiment;
use crate::experiments::changes::{phase_of, total};
use fastrand::Rng;
use relive_session::record::Steering;
use relive_syscall_table::Order;
use relive_trace::stalls::{Action, CHANGES_MAX, Change, Kind, NEXT_INTERACTION, NEXT_WAKE_UP, Visit};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::{Duration, SystemTime};

/// Of this many random plans, the one whose place was tried least is taken.
const DRAWS: usize = 4;
const MILLISECOND: u64 = 1_000_000;
/// The other strategies outlast shorter waits.
const LIMIT_MIN_NS: u64 = MILLISECOND * 9 / 10;
/// The time that another thread gets to act on what a stall has done.
const MARGIN_NS: u64 = 20 * MILLISECOND;
/// Python takes its interpreter lock from a thread after 5 ms.
const HANDOVER_NS: u64 = 12 * MILLISECOND;
/// The chance that a draw takes the likelier of two ways.
const MOSTLY: f64 = 0.75;
/// How often late work may concern a thread that only wakes up at regular times.
const PERIODIC_CHANCE: f64 = 0.05;
/// Into how many stalls the time of a slow thread is divided.
const SERIES_LENGTHS: [u64; 5] = [2, 8, 16, 16, 32];
/// A folder with less than this has at most one entry besides `.` and `..`.
const FOLDER_BYTES_MIN: u64 = 96;

/// Where a thread is stalled while another one waits, with the weights. It holds no lock at most of these.
const OF_WORKER: [(Kind, f64); 5] =
    [(Kind::Start, 3.0), (Kind::Woken, 3.0), (Kind::Release, 3.0), (Kind::AfterWake, 3.0), (Kind::Point, 2.0)];
const OF_PROCESS: [(Kind, f64); 5] =
    [(Kind::Release, 4.0), (Kind::Acquire, 2.0), (Kind::Start, 1.0), (Kind::AfterWake, 1.0), (Kind::Woken, 1.0)];
const OF_TIMED_WORK: [(Kind, f64); 5] =
    [(Kind::Woken, 3.0), (Kind::OtherClock, 3.0), (Kind::WallClock, 2.0), (Kind::Start, 1.0), (Kind::Release, 1.0)];

/// What `--vary` changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Variation {
    /// A read on a TCP socket returns fewer bytes.
    Reads,
    /// A folder's entries come in another order.
    Folders,
    /// A day ends between two readings of the wall clock.
    Clock,
}

/// Half of the stalls take `most_ns`. Among the others, each order of magnitude is as likely as another.
fn any_length(random: &mut Rng, most_ns: u64) -> Action {
    let halvings = if random.bool() { 0 } else { random.u32(..=(most_ns / MARGIN_NS).max(1).ilog2()) };
    Action::Stall(most_ns >> halvings)
}

fn order_of(visit: &Visit) -> Option<Order> {
    relive_syscall_table::row(visit.location.call? as usize).order
}

fn draw_wait<'a>(log: &'a Log, random: &mut Rng, max_ns: u64) -> Option<&'a Visit> {
    log.draw(random, |visit| {
        if visit.kind != Kind::Wait || !(LIMIT_MIN_NS..max_ns).contains(&visit.limit_ns) {
            return 0.0;
        }
        // The waits of a runtime's own threads are short, or come again and again.
        (Duration::from_nanos(visit.limit_ns).as_secs_f64() / log.count(visit)).sqrt()
    })
}

/// A point at which a thread goes on with the interpreter lock, after it has woken the one that makes `wait` next.
fn point_before<'a>(
    log: &'a Log,
    random: &mut Rng,
    wait: &Visit,
    is_wanted: impl Fn(&Visit) -> bool,
) -> Option<&'a Visit> {
    let is_earlier = |visit: &Visit| visit.start_ns < wait.start_ns && is_wanted(visit);
    let wake = log.visits.iter().find(|visit| visit.kind == Kind::AfterWake && is_earlier(visit))?;
    let follows = |visit: &Visit| visit.start_ns > wake.start_ns;
    log.draw(random, |visit| (visit.kind == Kind::Point && follows(visit) && is_earlier(visit)).into())
}

fn late_work(log: &Log, random: &mut Rng, max_ns: u64) -> Option<Vec<Change>> {
    let wait = draw_wait(log, random, max_ns)?;
    let takes_periodic = random.f64() < PERIODIC_CHANCE;
    if log.is_periodic(wait) && !takes_periodic {
        return None;
    }
    let deadline_ns = wait.start_ns.saturating_add(wait.limit_ns);
    // The work may be done before the wait begins.
    let before_ns = MARGIN_NS << random.u32(..4);
    let mut window = wait.start_ns.saturating_sub(before_ns)..deadline_ns.min(wait.end_ns.saturating_add(MARGIN_NS));
    let has_lock = log.with_interpreter_lock.contains(&wait.location.process);
    // Most stalls before the waiting thread's last wake-up would hold up that thread too.
    if !has_lock && random.f64() < MOSTLY {
        let earlier = log.interactions(wait.location.thread).take_while(|(visit, _)| visit.start_ns < wait.start_ns);
        let woken = earlier.filter(|(visit, _)| visit.kind == Kind::Woken).last();
        window.start = woken.map_or(window.start, |(visit, _)| visit.start_ns.max(window.start));
    }
    let is_own = |visit: &Visit| visit.location.thread == wait.location.thread;
    // An event loop does the work itself.
    let is_event_loop = order_of(wait) == Some(Order::Awaits);
    let is_meanwhile = |visit: &Visit| {
        window.contains(&visit.start_ns)
            && (is_event_loop || !is_own(visit))
            && (takes_periodic || !log.is_periodic(visit))
    };
    let with_lock =
        if has_lock && random.f64() < MOSTLY { point_before(log, random, wait, is_meanwhile) } else { None };
    let visit = with_lock.or_else(|| log.draw_by_kind(random, &OF_WORKER, is_meanwhile))?;
    let needed_ns = (deadline_ns - visit.start_ns).max(wait.limit_ns);
    let length_ns = needed_ns.saturating_add(MARGIN_NS << random.u32(..3)).min(max_ns);
    let may_hold_lock = has_lock && visit.location.ip != 0 && visit.kind != Kind::Start && !is_own(visit);
    // The other thread may need that lock to begin its wait.
    let chance = if visit.start_ns < wait.start_ns { MOSTLY } else { 1.0 - MOSTLY };
    if may_hold_lock && max_ns > 2 * HANDOVER_NS && (with_lock.is_some() || random.f64() < chance) {
        let rest = Action::Stall(length_ns.min(max_ns - HANDOVER_NS));
        return Some(vec![
            visit.with(Action::Stall(HANDOVER_NS)),
            Change { place: NEXT_WAKE_UP, number: 0, action: rest },
        ]);
    }
    Some(vec![visit.with(Action::Stall(length_ns))])
}

fn slow_thread(log: &Log, random: &mut Rng, max_ns: u64) -> Option<Vec<Change>> {
    let since_ns = log.second_thread_ns()?.saturating_sub(MARGIN_NS);
    let may_matter = |visit: &Visit| visit.kind.is_interaction() && visit.start_ns >= since_ns;
    let target = log.draw(random, |visit| if may_matter(visit) { log.weight_of_thread(visit) } else { 0.0 })?;
    let thread =
        if random.bool() { busiest_thread(&log.visits, target.location.process)? } else { target.location.thread };
    let own: Vec<(&Visit, u32)> = log.interactions(thread).filter(|(visit, _)| may_matter(visit)).collect();
    let index = (0..own.len()).min_by_key(|&index| own[index].0.start_ns.abs_diff(target.start_ns))?;
    // A stall can lead to interactions that the log does not have.
    let count = random.choice(SERIES_LENGTHS)?.min(2 * own.len() as u64).min(max_ns.div_ceil(MILLISECOND));
    let earlier = &own[index.saturating_sub(random.usize(..=count as usize / 2))..=index];
    let (first, _) = earlier.iter().min_by_key(|&&(visit, repeats)| (Reverse(repeats), visit.number))?;
    let action = Action::Stall((max_ns / count).min(log.length_ns + MILLISECOND));
    let further = (1..count).map(|_| Change { place: NEXT_INTERACTION, number: 0, action });
    Some([first.with(action)].into_iter().chain(further).collect())
}

fn order_of_processes(log: &Log, random: &mut Rng, max_ns: u64) -> Option<Change> {
    let first = log.visits.first()?.location.process;
    let since_ns = log.visits.iter().find(|visit| visit.location.process != first)?.start_ns.saturating_sub(MARGIN_NS);
    let may_race = |visit: &Visit| match visit.kind {
        Kind::Release | Kind::Acquire => log.shared_objects.contains(&visit.object),
        Kind::Start => visit.location.process != first,
        _ => true,
    };
    let visit = log.draw_by_kind(random, &OF_PROCESS, |visit| visit.start_ns >= since_ns && may_race(visit))?;
    Some(visit.with(any_length(random, log.length_ns.saturating_mul(2).saturating_add(MARGIN_NS).min(max_ns))))
}

pub(super) fn is_timed(visit: &Visit) -> bool {
    matches!(visit.kind, Kind::WallClock | Kind::OtherClock | Kind::Wait)
}

fn hidden_limit(log: &Log, random: &mut Rng, max_ns: u64) -> Option<Change> {
    let mut timed = log.visits.iter().filter(|it| is_timed(it));
    let mut window = timed.next()?.start_ns..=timed.next_back().map(|last| last.start_ns.max(last.end_ns))?;
    // Most such limits are on the length of a sleep.
    if let Some(wait) = draw_wait(log, random, u64::MAX)
        && random.bool()
    {
        window = wait.start_ns.saturating_sub(MILLISECOND)..=wait.start_ns.max(wait.end_ns).saturating_add(MILLISECOND);
    }
    let visit = log.draw_by_kind(random, &OF_TIMED_WORK, |visit| window.contains(&visit.start_ns))?;
    Some(visit.with(any_length(random, max_ns)))
}

/// A reading of the wall clock that follows another one. The kernel makes one when it creates, truncates or removes a file.
fn later_reading<'a>(log: &'a Log, random: &mut Rng) -> Option<&'a Visit> {
    let changes_name = |visit: &Visit| matches!(order_of(visit), Some(Order::ChangesNames | Order::ByOpenFlags(_)));
    let is_reading =
        |visit: &Visit| visit.kind == Kind::WallClock || visit.kind == Kind::Release && changes_name(visit);
    let first = log.visits.iter().find(|visit| is_reading(visit))?;
    log.draw(random, |visit| (is_reading(visit) && visit != first).into())
}

fn end_of_second(log: &Log, random: &mut Rng, max_ns: u64) -> Option<Change> {
    let visit = later_reading(log, random)?;
    let arrival = SystemTime::now() + Duration::from_nanos(visit.start_ns.saturating_sub(log.start_ns));
    let left = Duration::from_secs(1).saturating_sub(phase_of(arrival));
    (left < Duration::from_nanos(max_ns).mul_f64(0.95)).then(|| visit.with(Action::EndSecond(max_ns)))
}

fn end_of_day(log: &Log, random: &mut Rng, max_ns: u64) -> Option<Experiment> {
    let change = log.draw(random, |visit| (visit.kind == Kind::WallClock).into())?.with(Action::EndSecond(max_ns));
    let mut experiment = Experiment { changes: vec![change], ..Experiment::of(Steering::Variation) };
    // The reading should come before midnight, but so shortly that its stall ends there.
    experiment.plan.day_ends_after =
        Some(log.time_until(change) + Duration::from_nanos(max_ns.min(1000 * MILLISECOND) / 2));
    Some(experiment)
}

fn short_read(log: &Log, random: &mut Rng) -> Option<Change> {
    let visit = log.draw(random, |visit| (visit.kind == Kind::StreamRead && visit.bytes > 1).into())?;
    let bytes = [1, visit.bytes - 1, random.u64(1..visit.bytes)];
    Some(visit.with(Action::ShortRead(random.choice(bytes)?)))
}

/// Does `action` at all visits that are wanted. If a run has no room for that many, the later ones are likelier.
fn at_all(log: &Log, random: &mut Rng, action: Action, is_wanted: impl Fn(&Visit) -> bool) -> Vec<Change> {
    let all: Vec<Change> = log.visits.iter().filter(|visit| is_wanted(visit)).map(|visit| visit.with(action)).collect();
    let spare = all.len().saturating_sub(CHANGES_MAX);
    all.into_iter().skip(random.usize(..=2 * spare).min(spare)).take(CHANGES_MAX).collect()
}

#[derive(Debug, Default)]
pub(crate) struct Stalls {
    pub(crate) log: Log,
    random: Rng,
    /// How often each generator has tried a place, and one visit to it.
    tries: HashMap<(Generator, u64, Option<u64>), u64>,
}

impl Stalls {
    pub(crate) fn new(seed: u64, log: Log) -> Self {
        Self { log, random: Rng::with_seed(seed), tries: HashMap::new() }
    }

    /// Plans a run, unless the visits that come up have been tried `tries_max` times.
    pub(crate) fn draw(&mut self, generator: Generator, max_stall: Duration, tries_max: u64) -> Option<Experiment> {
        let max_ns = max_stall.as_nanos().try_into().unwrap_or(u64::MAX);
        let drawn: Vec<Experiment> = (0..DRAWS).filter_map(|_| self.draw_once(generator, max_ns)).collect();
        let keys = |Change { place, number, .. }| [(generator, place, Some(number)), (generator, place, None)];
        let tries = |it: &Experiment| keys(it.changes[0]).map(|key| *self.tries.get(&key).unwrap_or(&0));
        let experiment = drawn.into_iter().min_by_key(tries).filter(|it| tries(it)[0] < tries_max)?;
        assert!(total(&experiment.changes) <= max_stall, "a run keeps to --max-stall");
        for key in keys(experiment.changes[0]) {
            *self.tries.entry(key).or_default() += 1;
        }
        Some(experiment)
    }

    /// `None` if the draw has met nothing that suits the generator.
    fn draw_once(&mut self, generator: Generator, max_ns: u64) -> Option<Experiment> {
        let Self { log, random, .. } = self;
        let changes = match generator {
            Generator::Vary(Variation::Reads) => vec![short_read(log, random)?],
            Generator::Vary(Variation::Folders) => {
                let is_listing = |visit: &Visit| visit.kind == Kind::FolderRead && visit.bytes >= FOLDER_BYTES_MIN;
                let mut changes = at_all(log, random, Action::Reorder(0), is_listing);
                // A program may compare two listings of one folder.
                for change in &mut changes {
                    change.action = Action::Reorder(if random.bool() { 0 } else { random.u64(1..16) });
                }
                // The tries are counted for the first.
                random.shuffle(&mut changes);
                changes
            }
            _ if max_ns == 0 => return None,
            Generator::Vary(Variation::Clock) => return end_of_day(log, random, max_ns),
            Generator::LateWork => late_work(log, random, max_ns)?,
            Generator::SlowThread => slow_thread(log, random, max_ns)?,
            Generator::OrderOfProcesses => vec![order_of_processes(log, random, max_ns)?],
            Generator::HiddenLimit => vec![hidden_limit(log, random, max_ns)?],
            Generator::EndOfSecond => vec![end_of_second(log, random, max_ns)?],
            Generator::EveryEndOfSecond => at_all(log, random, Action::SkipSecond, |it| it.kind == Kind::WallClock),
            _ => return None,
        };
        (!changes.is_empty()).then(|| Experiment::default().with_changes(&changes))
    }
}
