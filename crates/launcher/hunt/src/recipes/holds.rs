//! Plans the runs that hold threads at the lines of a recipe, and at their neighbours, to which a wrong fix moves a window.

use super::code::{Code, Line};
use super::file::{HOLDS_MAX, Hold, Holds, Place, TIMES_MAX, When};
use super::stalls::Sleeps;
use super::{Aimer, Reach, Run, moved};
use crate::experiments::Experiment;
use crate::generators::log::rank;
use fastrand::Rng;
use relive_session::record::{Plan, Steering};
use relive_trace::control::scheduler::CHAOS_ACCESSES;
use relive_trace::stalls::{Action, Change, Kind, Visit};
use std::collections::{BTreeMap, BTreeSet};

/// The weight of a required line, and of another line of the recipe. A neighbour has 1 over its distance.
const REQUIRED_WEIGHT: f64 = 6.0;
const OTHER_WEIGHT: f64 = 1.5;
/// Each run lists this many of the weightiest instructions, and the others in turns.
const ALWAYS_LISTED: usize = 36;
/// One hold in this many is short. One more outlasts the sleeps of the other threads.
const HOLDS_PER_TIMED_HOLD: u32 = 10;
/// The length of a short hold, which outlasts the system calls of the other threads.
const SHORT_MS: u32 = 5;
/// A preemption stands for the next call or access within this many bytes.
const PREEMPTION_BYTES: u64 = 64;
const HOLD_COUNTS: [usize; 5] = [1, 2, 2, 3, 3];
const TIMES: [u32; 9] = [1, 1, 1, 1, 1, 1, 2, 3, TIMES_MAX];
/// After this many aimed runs the recipe's own holds have shown what they can.
const RUNS_WITH_OWN_HOLDS: u64 = 20;
/// Each of those holds then moves to this many instructions nearby.
const SHIFTS_MAX: usize = 12;
const FIRST_ARRIVAL: When = When { passing: 0, times: 1, milliseconds: 0 };

/// An instruction in one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Site {
    address: u64,
    process_key: u64,
}

/// The schedule of one run.
#[derive(Clone, Debug, Default)]
pub(super) struct Schedule {
    order: u32,
    pub(super) holds: Vec<(Site, When)>,
}

#[derive(Debug)]
pub(super) struct Holder {
    recipe: Holds,
    code: Code,
    /// The instructions of each place of the recipe.
    addresses: Vec<Vec<u64>>,
    /// Those of all lines, the weightiest first.
    candidates: Vec<u64>,
    next_candidate: usize,
    /// The most arrivals that a run has had.
    arrivals: BTreeMap<Site, u32>,
    /// How long a hold must be to outlast the sleeps at the first arrival.
    outlasting_ms: BTreeMap<Site, u32>,
    /// The instructions that a passing run has reached before its first hold.
    usual: BTreeSet<u64>,
    /// For each place, the runs that have reached it.
    reached: Vec<u64>,
    /// The runs that have entered its function.
    entered: Vec<u64>,
    runs: u64,
    random: Rng,
}

impl Holder {
    pub(super) fn new(recipe: Holds, code: Code, seed: u64) -> Self {
        let mut holder = Self {
            addresses: recipe.places.iter().map(|place| code.addresses(place)).collect(),
            reached: vec![0; recipe.places.len()],
            entered: vec![0; recipe.places.len()],
            recipe,
            code,
            candidates: Vec::new(),
            next_candidate: 0,
            arrivals: BTreeMap::new(),
            outlasting_ms: BTreeMap::new(),
            usual: BTreeSet::new(),
            runs: 0,
            random: Rng::with_seed(seed),
        };
        let mut lines: Vec<&Line> = holder.code.lines.iter().collect();
        lines.sort_by_cached_key(|line| std::cmp::Reverse(holder.weight(line).to_bits()));
        let mut seen = BTreeSet::new();
        let callers = holder.recipe.callers.iter().flat_map(|&index| holder.addresses[index].iter().take(2));
        let addresses = callers.chain(lines.iter().flat_map(|line| &line.addresses)).copied();
        holder.candidates = addresses.filter(|&address| seen.insert(address)).collect();
        holder
    }

    fn weight(&self, line: &Line) -> f64 {
        let places = self.recipe.places.iter().enumerate().filter(|(_, place)| place.function == line.place.function);
        let weights = places.map(|(index, place)| {
            let own = if self.recipe.required.contains(&index) { REQUIRED_WEIGHT } else { OTHER_WEIGHT };
            match self.code.line(place) {
                Some(now) if now.place == line.place => own,
                Some(now) => 1.0 / f64::from(now.place.distance(&line.place).max(1)),
                None => own / (1.0 + f64::from(place.offset.abs_diff(line.place.offset))).sqrt(),
            }
        });
        weights.fold(0.0, f64::max)
    }

    /// The sites at `addresses` that a run has reached.
    fn sites(&self, addresses: &[u64]) -> Vec<Site> {
        self.arrivals.keys().filter(|site| addresses.contains(&site.address)).copied().collect()
    }

    /// Draws a hold, within a line of the place with the index `near` if there is one.
    fn draw_hold(&mut self, near: Option<usize>) -> Option<(Site, When)> {
        let mut random = self.random.fork();
        let centre = near.and_then(|index| self.code.line(&self.recipe.places[index]));
        let lines = self.code.lines.iter().filter(|line| centre.is_none_or(|it| it.place.distance(&line.place) <= 1));
        let lines = lines.filter(|line| !self.sites(&line.addresses).is_empty());
        let line = lines
            .min_by_key(|line| rank(&mut random, self.weight(line).powf(if centre.is_some() { 0.5 } else { 1.0 })))?;
        let mut sites = self.sites(&line.addresses);
        // Most windows lie between two lines, whose inner instructions are under a lock.
        if random.bool() {
            let first = sites[0].address;
            sites.retain(|site| site.address == first);
        }
        self.hold_among(sites)
    }

    fn hold_among(&mut self, sites: Vec<Site>) -> Option<(Site, When)> {
        let random = &mut self.random;
        let site = random.choice(sites)?;
        let count = self.arrivals[&site];
        // Start-up and shutdown go wrong more often than any one round in between.
        let likely = [0, random.u32(..count.min(4)), count - 1, random.u32(..count), random.u32(..count)];
        let passing = random.choice(likely)?;
        let (times, milliseconds) = match random.u32(..HOLDS_PER_TIMED_HOLD) {
            _ if let Some(length) = self.recipe.stall_ms
                && random.bool() =>
            {
                (1, length.max(self.outlasting_ms[&site]))
            }
            0 => (1, self.outlasting_ms[&site]),
            1 => (random.choice(TIMES)?, SHORT_MS),
            _ => (random.choice(TIMES)?, 0),
        };
        Some((site, When { passing, times, milliseconds }))
    }

    /// A new schedule with a hold at each of these instructions of the present build, or else near a required line.
    pub(super) fn draw_at(&mut self, preemptions: &[u64]) -> Schedule {
        let mut holds = Vec::new();
        for (index, &ip) in preemptions.iter().enumerate() {
            let next = self.arrivals.keys().find(|site| site.address.wrapping_sub(ip) < PREEMPTION_BYTES);
            holds.extend(match next {
                Some(site) => self.hold_among(self.sites(&[site.address])),
                None => self.draw_hold(self.recipe.required.get(index).copied()),
            });
        }
        Schedule { order: self.random.u32(..), holds }
    }

    /// A new schedule at the recipe's lines.
    pub(super) fn draw(&mut self) -> Schedule {
        let count = if self.recipe.delays_stores { 0 } else { HOLD_COUNTS[self.random.usize(..HOLD_COUNTS.len())] };
        let mut places = vec![None; count];
        if self.random.bool() {
            places.iter_mut().zip(&self.recipe.required).for_each(|(place, &index)| *place = Some(index));
        }
        let holds = places.into_iter().filter_map(|near| self.draw_hold(near)).collect();
        Schedule { order: self.random.u32(..), holds }
    }

    /// The recipe's own schedule. Unless it `is_exact`, each hold may come at another instruction of its line.
    fn own(&mut self, is_exact: bool) -> Schedule {
        let mut holds = Vec::new();
        for hold in &self.recipe.holds {
            let addresses = &self.addresses[hold.place];
            let reached = self.random.choice(self.sites(addresses));
            let is_unchanged = self.code.line(&self.recipe.places[hold.place]).is_some();
            let site = match addresses.get(hold.instruction) {
                // Only the earlier holds may bring a thread there.
                Some(&address) if is_exact && is_unchanged => {
                    let known = holds.first().map(|&(site, _)| site).or(reached);
                    known.or(self.arrivals.keys().next().copied()).map(|site| Site { address, ..site })
                }
                _ => reached,
            };
            let Some(site) = site else { continue };
            let mut when = hold.when;
            if when.milliseconds > SHORT_MS {
                when.milliseconds = when.milliseconds.max(self.outlasting_ms.get(&site).copied().unwrap_or(0));
            }
            holds.push((site, when));
        }
        Schedule { order: self.recipe.order, holds }
    }

    /// The recipe's schedule with another order of the threads, or with one hold changed or added.
    fn varied(&mut self) -> Schedule {
        let is_exact = self.random.bool();
        let mut schedule = self.own(is_exact);
        let index = self.random.usize(..=schedule.holds.len());
        match (self.random.u8(..3), self.draw_hold(None), schedule.holds.get_mut(index)) {
            (0, Some((site, _)), Some(hold)) => hold.0 = site,
            (1, Some(drawn), Some(hold)) => *hold = drawn,
            (1, Some(drawn), None) if index < HOLDS_MAX => schedule.holds.push(drawn),
            (0, ..) if !is_exact => {}
            _ => schedule.order = self.random.u32(..),
        }
        schedule
    }

    /// The recipe's schedule with one hold at another instruction of its function. Successive `turn`s take the nearest ones in order.
    fn shifted(&mut self, turn: usize) -> Option<Schedule> {
        let mut schedule = self.own(true);
        let count = self.recipe.holds.len();
        let index = turn.checked_rem(count)?;
        let old = &self.recipe.places[self.recipe.holds[index].place];
        let offset = self.code.line(old).map_or(old.offset, |line| line.place.offset);
        let mut nearby = Vec::new();
        for line in self.code.lines.iter().filter(|line| line.place.function == old.function) {
            // The start of the next line comes before the middle of this one.
            nearby.extend((line.place.offset.abs_diff(offset)..).step_by(2).zip(self.sites(&line.addresses)));
        }
        nearby.sort_unstable();
        nearby.truncate(SHIFTS_MAX);
        schedule.holds.get_mut(index)?.0 = nearby[(turn / count).checked_rem(nearby.len())?].1;
        if turn / count >= nearby.len() {
            schedule.order = self.random.u32(..);
        }
        Some(schedule)
    }

    /// A hold at a required place at which threads have arrived, but none was held.
    fn overdue(&mut self) -> Option<Schedule> {
        let unheld = self.recipe.required.iter().filter(|&&index| self.reached[index] == 0);
        let sites: Vec<Site> = unheld.flat_map(|&index| self.sites(&self.addresses[index])).collect();
        Some(Schedule { order: self.random.u32(..), holds: vec![(self.random.choice(sites)?, FIRST_ARRIVAL)] })
    }

    pub(super) fn plan(&mut self, schedule: &Schedule) -> Experiment {
        let (always, others) = self.candidates.split_at(ALWAYS_LISTED.min(self.candidates.len()));
        let mut accesses: Vec<u64> = schedule.holds.iter().map(|(site, _)| site.address).collect();
        accesses.extend(always);
        let room = others.len().min(CHAOS_ACCESSES - accesses.len());
        accesses.extend(others.iter().cycle().skip(self.next_candidate).take(room));
        self.next_candidate = (self.next_candidate + room) % others.len().max(1);
        let mut changes = Vec::new();
        for (site, when) in &schedule.holds {
            let action = Action::Stall(u64::from(when.milliseconds) * 1_000_000);
            let numbers = (u64::from(when.passing)..).take(when.times as usize);
            changes.extend(numbers.map(|number| Change { place: site.process_key ^ site.address, number, action }));
        }
        let steering = if self.recipe.delays_stores { Steering::DelayedStores } else { Steering::Holds };
        Experiment {
            plan: Plan { steering: steering(schedule.order.into()), accesses, ..Plan::default() },
            changes,
            ..Experiment::default()
        }
    }

    /// Inlining gives an instruction several lines.
    fn line_at(&self, address: u64) -> Option<&Line> {
        let lines = self.code.lines.iter().filter(|line| line.addresses.contains(&address));
        lines.max_by_key(|line| self.weight(line).to_bits())
    }

    /// The recipe with `schedule` as its own. `None` if the passing runs have reached none of its places.
    pub(super) fn recipe_with(&self, schedule: &Schedule) -> Option<Holds> {
        let mut places = self.recipe.places.clone();
        let mut holds = Vec::new();
        for &(site, when) in &schedule.holds {
            let line = self.line_at(site.address)?;
            if !places.contains(&line.place) {
                places.push(line.place.clone());
            }
            let place = places.iter().position(|place| *place == line.place)?;
            let instruction = line.addresses.iter().position(|&address| address == site.address)?;
            holds.push(Hold { place, instruction, when });
        }
        let is_usual = |index: &usize| self.code.addresses(&places[*index]).iter().any(|it| self.usual.contains(it));
        let mut required: BTreeSet<usize> = holds.iter().map(|hold| hold.place).filter(is_usual).collect();
        if required.is_empty() {
            required.insert((0..places.len()).find(is_usual)?);
        }
        let mut callers = self.recipe.callers.clone();
        callers.retain(|&index| {
            self.entered[index] > 0 && required.iter().all(|&it| places[it].function != places[index].function)
        });
        Some(Holds {
            places,
            callers,
            required: required.into_iter().collect(),
            order: schedule.order,
            holds,
            ..self.recipe
        })
    }
}

impl Aimer for Holder {
    fn next(&mut self) -> Option<Experiment> {
        self.candidates.first()?;
        self.runs += 1;
        let schedule = match self.runs % 4 {
            _ if self.recipe.delays_stores => self.draw(),
            0 | 2 if self.runs <= RUNS_WITH_OWN_HOLDS => self.own(true),
            0 | 2 if let Some(schedule) = self.shifted((self.runs - RUNS_WITH_OWN_HOLDS) as usize / 2 - 1) => schedule,
            3 => self.varied(),
            1 if let Some(schedule) = self.overdue() => schedule,
            _ => self.draw(),
        };
        Some(self.plan(&schedule))
    }

    fn learn(&mut self, run: Run<'_>) {
        // Another program has other code at the same addresses.
        let own = run.members().into_iter().filter(|member| member.name() == self.code.program);
        let own: BTreeSet<u32> = own.map(|member| member.index).collect();
        let sleeps = Sleeps::among(run.visits);
        let mut visited = BTreeSet::new();
        let mut held = BTreeSet::new();
        for visit in run.visits.iter().filter(|it| it.kind == Kind::Listed && own.contains(&it.location.process)) {
            let address = visit.location.ip;
            visited.insert(address);
            let site = Site { address, process_key: visit.place ^ address };
            self.outlasting_ms.entry(site).or_insert_with(|| sleeps.outlasting_ms(visit));
            let count = self.arrivals.entry(site).or_default();
            *count = (*count).max((visit.number as u32).saturating_add(1));
            if held.is_empty() || self.recipe.delays_stores {
                self.usual.insert(address);
            }
            if visit.change.is_some() || self.recipe.delays_stores {
                held.insert(address);
            }
        }
        for (runs, place) in self.entered.iter_mut().zip(&self.recipe.places) {
            *runs += u64::from(self.code.of_function(place).iter().any(|address| visited.contains(address)));
        }
        for (runs, addresses) in self.reached.iter_mut().zip(&self.addresses) {
            *runs += u64::from(addresses.iter().any(|address| held.contains(address)));
        }
    }

    fn reach(&self) -> Vec<Reach> {
        let reach = |&index: &usize| {
            let old = &self.recipe.places[index];
            let exists = !self.addresses[index].is_empty();
            let place = if exists { moved(old, self.code.line(old).map(|line| &line.place)) } else { old.to_string() };
            Reach { place, exists, runs: self.reached[index], untried: 0 }
        };
        let entry = |&index: &usize| {
            let place = Place { line: None, ..self.recipe.places[index].clone() }.to_string();
            Reach { place, runs: self.entered[index], ..reach(&index) }
        };
        self.recipe.required.iter().map(reach).chain(self.recipe.callers.iter().map(entry)).collect()
    }

    fn holds_in(&self, visits: &[Visit]) -> Vec<String> {
        let mut phrases = Vec::new();
        for visit in visits.iter().filter(|visit| visit.kind == Kind::Listed && visit.change.is_some()) {
            let Some(line) = self.line_at(visit.location.ip) else { continue };
            let phrase = match visit.length_ns() / 1_000_000 {
                0 => line.place.to_string(),
                milliseconds => format!("{} for {milliseconds} ms", line.place),
            };
            if !phrases.contains(&phrase) {
                phrases.push(phrase);
            }
        }
        phrases
    }
}
