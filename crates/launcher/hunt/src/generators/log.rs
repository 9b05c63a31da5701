//! The visits of one run, without those of runners and compilers.

use crate::Variation;
use fastrand::Rng;
use relive_processes::program_names;
use relive_store::process_tree::{self, Member, Origin};
use relive_trace::recording::Recording;
use relive_trace::stalls::{Change, Kind, Location, Visit};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// The weight of a visit at the start of the run, where programs set themselves up. That at the end is one more.
const FIRST_WEIGHT: f64 = 0.15;
/// The factor for the visits of a thread that wakes up at regular times, as those of a runtime do.
const PERIODIC_WEIGHT: f64 = 0.05;
/// With fewer waits than this, a thread is periodic only if its last one was cut short, as by the end of its process.
const MANY_PERIODS: usize = 8;
/// The limit with which a thread waits for Python's interpreter lock.
const SWITCH_INTERVAL_NS: Range<u64> = 4_500_000..5_000_000;

#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) visits: Vec<Visit>,
    /// The runners, compilers and linkers, unless the run has nothing else: then such a tool is under test.
    pub(crate) tools: Vec<String>,
    /// The time of the first visit of any process, and how much later the last one came.
    pub(crate) start_ns: u64,
    pub(crate) length_ns: u64,
    /// What one process changes and another one uses.
    pub(crate) shared_objects: HashSet<u64>,
    /// The processes in which only one thread at a time runs the program's code.
    pub(crate) with_interpreter_lock: HashSet<u32>,
    /// The number of visits to each place.
    counts: HashMap<u64, u32>,
    periodic_threads: HashSet<u32>,
    /// The time of each thread's first visit.
    starts_ns: HashMap<u32, u64>,
    /// For each visit, the number of runs that have made it.
    repeats: Vec<u32>,
}

fn tools_among(members: &[Member]) -> Vec<String> {
    use program_names::Kind::{GoTool, Tool};
    let names: BTreeSet<String> = members.iter().map(Member::name).collect();
    let is_tool = |name: &&String| Tool.includes(name) || names.contains("go") && GoTool.includes(name);
    let tools: Vec<String> = names.iter().filter(is_tool).cloned().collect();
    if tools.len() < names.len() { tools } else { Vec::new() }
}

fn shared_objects(visits: &[Visit]) -> HashSet<u64> {
    let calls = || visits.iter().filter(|it| matches!(it.kind, Kind::Release | Kind::Acquire) && it.object != 0);
    let changers: HashMap<u64, u32> =
        calls().filter(|it| it.kind == Kind::Release).map(|it| (it.object, it.location.process)).collect();
    let is_shared = |it: &&Visit| changers.get(&it.object).is_some_and(|&process| process != it.location.process);
    calls().filter(is_shared).map(|it| it.object).collect()
}

/// The thread of `process` that visits the most places. It tends to be the one that makes the test's assertions.
pub(crate) fn busiest_thread(visits: &[Visit], process: u32) -> Option<u32> {
    let mut places: BTreeMap<u32, HashSet<u64>> = BTreeMap::new();
    for visit in visits.iter().filter(|visit| visit.location.process == process) {
        places.entry(visit.location.thread).or_default().insert(visit.place);
    }
    places.into_iter().max_by_key(|(_, places)| places.len()).map(|(thread, _)| thread)
}

/// The threads, other than the first and the busiest of a process, that spend most of its life in repeated waits at one place.
pub(crate) fn periodic_threads(visits: &[Visit]) -> HashSet<u32> {
    let firsts: HashMap<u32, &Visit> = visits.iter().rev().map(|visit| (visit.location.process, visit)).collect();
    let ends_ns: HashMap<u32, u64> = visits.iter().map(|visit| (visit.location.process, visit.start_ns)).collect();
    let mut waits: HashMap<(u32, u64), Vec<&Visit>> = HashMap::new();
    for wait in visits.iter().filter(|visit| visit.kind == Kind::Wait) {
        waits.entry((wait.location.thread, wait.place)).or_default().push(wait);
    }
    let is_periodic = |waits: &&Vec<&Visit>| {
        let Some((last, earlier @ [_, ..])) = waits.split_last() else { return false };
        let Location { process, thread, .. } = last.location;
        let life_ns = ends_ns[&process].saturating_sub(firsts[&process].start_ns);
        let expired_ns: u64 = earlier.iter().filter(|wait| wait.has_expired()).map(|wait| wait.length_ns()).sum();
        let is_endless = expired_ns > 0 && (!last.has_expired() || earlier.len() >= MANY_PERIODS);
        thread != firsts[&process].location.thread
            && is_endless
            && expired_ns.saturating_add(last.limit_ns) > life_ns / 2
            && Some(thread) != busiest_thread(visits, process)
    };
    waits.values().filter(is_periodic).map(|waits| waits[0].location.thread).collect()
}

/// Draws a key by which things with these weights can be sorted into a random order.
pub(crate) fn rank(random: &mut Rng, weight: f64) -> u64 {
    // The least of several exponential variables is each one with a probability that follows its rate.
    ((1.0 - random.f64()).ln().abs() / weight).to_bits()
}

impl Log {
    pub(crate) fn new(mut visits: Vec<Visit>, trace: &Path) -> Self {
        let members = Recording::open(trace).map_or_default(|it| process_tree::members(&it, trace));
        let tools = tools_among(&members);
        // A subshell does the work of a test.
        let is_spared = |member: &&Member| tools.contains(&member.name()) && !matches!(member.origin, Origin::Fork(_));
        let spared: HashSet<u32> = members.iter().filter(is_spared).map(|member| member.index).collect();
        let start_ns = visits.first().map_or(0, |first| first.start_ns);
        let length_ns = visits.last().map_or(0, |last| last.start_ns.saturating_sub(start_ns));
        visits.retain(|visit| !spared.contains(&visit.location.process));
        let mut counts = HashMap::new();
        for visit in &visits {
            *counts.entry(visit.place).or_default() += 1;
        }
        let pythons = members.iter().filter(|member| program_names::Kind::Python.includes(&member.name()));
        let asks_for_lock = |visit: &&Visit| visit.kind == Kind::Wait && SWITCH_INTERVAL_NS.contains(&visit.limit_ns);
        let askers = visits.iter().filter(asks_for_lock).map(|visit| visit.location.process);
        Self {
            with_interpreter_lock: pythons.map(|member| member.index).chain(askers).collect(),
            starts_ns: visits.iter().rev().map(|visit| (visit.location.thread, visit.start_ns)).collect(),
            repeats: vec![1; visits.len()],
            shared_objects: shared_objects(&visits),
            periodic_threads: periodic_threads(&visits),
            visits,
            tools,
            start_ns,
            length_ns,
            counts,
        }
    }

    /// Notes which visits another run has made too. A plan for one that seldom comes would waste its run.
    pub(crate) fn compare_with(&mut self, others: &[Visit]) {
        let others: HashSet<(u64, u64)> = others.iter().map(|visit| (visit.place, visit.number)).collect();
        for (visit, repeats) in self.visits.iter().zip(&mut self.repeats) {
            *repeats += u32::from(others.contains(&(visit.place, visit.number)));
        }
    }

    /// The interactions of `thread`, each with the number of runs that have made it.
    pub(crate) fn interactions(&self, thread: u32) -> impl Iterator<Item = (&Visit, u32)> {
        let all = self.visits.iter().zip(self.repeats.iter().copied());
        all.filter(move |(visit, _)| visit.location.thread == thread && visit.kind.is_interaction())
    }

    /// Whether a process has a second thread, and so more than one schedule.
    pub(crate) fn has_threads(&self) -> bool {
        self.visits.iter().map(|visit| visit.location.process).collect::<HashSet<_>>().len() < self.starts_ns.len()
    }

    #[expect(clippy::cast_precision_loss, reason = "a weight need not be exact")]
    fn weight_at(&self, time_ns: u64) -> f64 {
        FIRST_WEIGHT + (time_ns.saturating_sub(self.start_ns) as f64 / (self.length_ns + 1) as f64).powi(2)
    }

    /// A runtime starts its threads before the test does.
    pub(crate) fn weight_of_thread(&self, visit: &Visit) -> f64 {
        self.weight_at(self.starts_ns[&visit.location.thread])
    }

    pub(crate) fn count(&self, visit: &Visit) -> f64 {
        self.counts[&visit.place].into()
    }

    pub(crate) fn is_periodic(&self, visit: &Visit) -> bool {
        self.periodic_threads.contains(&visit.location.thread)
    }

    /// When a second thread or process has made its first visit.
    pub(crate) fn second_thread_ns(&self) -> Option<u64> {
        let first = self.visits.first()?.location.thread;
        Some(self.visits.iter().find(|visit| visit.location.thread != first)?.start_ns)
    }

    /// Draws a visit by its `weight`. All visits to a place together count as one, and late ones count more.
    pub(crate) fn draw(&self, random: &mut Rng, weight: impl Fn(&Visit) -> f64) -> Option<&Visit> {
        let all = self.visits.iter().zip(&self.repeats);
        let weighted = all.map(|(visit, &repeats)| (visit, weight(visit) * f64::from(repeats).powi(2)));
        let key = |&(visit, weight): &(&Visit, f64)| {
            let of_thread = if self.is_periodic(visit) { PERIODIC_WEIGHT } else { 1.0 };
            rank(random, weight * of_thread * self.weight_at(visit.start_ns) / self.count(visit))
        };
        weighted.filter(|&(_, weight)| weight > 0.0).min_by_key(key).map(|(visit, _)| visit)
    }

    /// Draws one of `kinds` by its weight, and then a visit of that kind. A runtime has far more points than starts.
    pub(crate) fn draw_by_kind(
        &self,
        random: &mut Rng,
        kinds: &[(Kind, f64)],
        is_wanted: impl Fn(&Visit) -> bool,
    ) -> Option<&Visit> {
        let mut kinds = kinds.to_vec();
        kinds.sort_by_cached_key(|&(_, weight)| rank(random, weight));
        kinds
            .into_iter()
            .find_map(|(kind, _)| self.draw(random, |visit| (visit.kind == kind && is_wanted(visit)).into()))
    }

    /// How long a run takes to get to the visit of `change`.
    pub(crate) fn time_until(&self, change: Change) -> Duration {
        let visit = self.visits.iter().find(|visit| visit.with(change.action) == change);
        Duration::from_nanos(visit.map_or(0, |visit| visit.start_ns.saturating_sub(self.start_ns)))
    }

    /// The longest wait that has lasted until its limit.
    pub(crate) fn longest_sleep(&self) -> Duration {
        let expired = self.visits.iter().filter(|visit| visit.has_expired());
        Duration::from_nanos(expired.map(|visit| visit.limit_ns).max().unwrap_or(0))
    }

    /// The variations for which the run has a call.
    pub(crate) fn variations(&self) -> Vec<Variation> {
        let all = [
            (Variation::Reads, Kind::StreamRead),
            (Variation::Folders, Kind::FolderRead),
            (Variation::Clock, Kind::WallClock),
        ];
        let has = |kind| self.visits.iter().any(|visit| visit.kind == kind);
        all.into_iter().filter(|&(_, kind)| has(kind)).map(|(variation, _)| variation).collect()
    }
}
