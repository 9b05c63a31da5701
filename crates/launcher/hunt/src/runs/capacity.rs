//! Decides how many runs go at a time: one until a run has not needed to be alone, and then as many as fill the
//! cores, until they share something. A run that sleeps needs only a share of one.

use super::footprint::Shared;
use super::job::Job;
use relive_processes::resources::Resources;
use relive_trace::footprint::reader::Footprint;
use std::time::Duration;

/// More would gain little, because each run also costs the hunt's own process some time.
const JOBS_PER_CORE_MAX: usize = 16;
/// No search knows more of its next trials.
const TRIALS_MAX: usize = 8;
/// Trials that start together also compute together, and that delay must stay small beside their stalls and sleeps. So
/// only this part of their waiting is used.
const USED_WAITING_OF_TRIALS: f64 = 0.125;
/// What a run is taken to need if it is too short for a sample.
const LEAST_NEEDS: Resources = Resources { bytes: 32 << 20, threads: 8 };
/// The runs get one part in this many of what is free, because the samples miss some peaks.
const FREE_PARTS: u64 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Sharing {
    #[default]
    Unknown,
    /// With the most runs for which there is memory.
    Nothing(usize),
    Something(Shared),
    /// The runs are MPI jobs, which have no footprint.
    Unseen,
}

/// What the finished runs have shown about their needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Capacity {
    /// The user's `--jobs`.
    asked: Option<usize>,
    /// No more runs than this go at a time, whatever else allows it.
    limit: usize,
    cores: usize,
    /// The part of a run's waiting during which others may have its core.
    used_waiting: f64,
    sharing: Sharing,
    last: Footprint,
    runs: u32,
    cpu_time: Duration,
    /// The least time for which a run has neither computed nor been stalled. Load can only add to that.
    idle_time: Option<Duration>,
    needs: Resources,
}

impl Capacity {
    pub(crate) fn new(asked: Option<usize>) -> Self {
        // That count respects the affinity mask and the quota of a cgroup.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            asked,
            limit: asked.unwrap_or(usize::MAX),
            cores,
            used_waiting: 1.0,
            needs: LEAST_NEEDS,
            ..Self::default()
        }
    }

    /// Load would mislead a search, so `--jobs` is only a limit for trials.
    pub(crate) fn for_trials(&self) -> Self {
        Self { asked: None, limit: self.limit.min(TRIALS_MAX), used_waiting: USED_WAITING_OF_TRIALS, ..self.clone() }
    }

    /// Samples the needs of the run that is going, until they decide.
    pub(crate) fn watch(&mut self) {
        if self.sharing == Sharing::Unknown && self.asked.is_none() && self.runs < 3 {
            let Resources { bytes, threads } = Resources::of_family(std::process::id());
            self.needs = Resources { bytes: bytes.max(self.needs.bytes), threads: threads.max(self.needs.threads) };
        }
    }

    /// Learns from a run that has ended.
    pub(crate) fn learn(&mut self, job: &Job) {
        let cpu_time = Duration::from_micros(job.chaos.cpu_us.unwrap_or(0));
        let idle_time = job.elapsed().saturating_sub(cpu_time);
        self.runs += 1;
        self.cpu_time += cpu_time;
        if job.stall_time().is_zero() {
            self.idle_time = Some(self.idle_time.unwrap_or(idle_time).min(idle_time));
        }
        match (&self.sharing, &job.footprint) {
            (Sharing::Unknown, Some(footprint)) => self.decide(job, footprint),
            (Sharing::Unknown, None) if job.is_mpi_job() => self.sharing = Sharing::Unseen,
            _ => {}
        }
    }

    /// This only spares the hunt a withdrawal. Whatever it decides, runs that have company are guarded.
    fn decide(&mut self, job: &Job, footprint: &Footprint) {
        let last = std::mem::replace(&mut self.last, footprint.clone());
        let need = footprint.needs().as_deref().map(Shared::of);
        let shared = need.or_else(|| Shared::between(footprint, &last)).or_else(|| job.left_for_check.clone());
        self.sharing = match (self.runs, shared) {
            // The first run may fill caches, which the later ones only read.
            (1, _) | (2, Some(_)) => Sharing::Unknown,
            (_, Some(shared)) => Sharing::Something(shared),
            (_, None) => {
                let free = Resources::free();
                let fitting = (free.bytes / self.needs.bytes).min(free.threads / self.needs.threads) / FREE_PARTS;
                Sharing::Nothing((fitting as usize).min(self.cores * JOBS_PER_CORE_MAX))
            }
        };
    }

    /// From now on the runs go one at a time.
    pub(crate) fn note(&mut self, shared: Shared) {
        self.sharing = Sharing::Something(shared);
    }

    /// What keeps the runs from going in parallel.
    pub(crate) fn obstacle(&self) -> Option<&Shared> {
        match &self.sharing {
            Sharing::Something(shared) if self.asked != Some(1) => Some(shared),
            _ => None,
        }
    }

    pub(crate) fn has_seen_sharing(&self) -> bool {
        matches!(self.sharing, Sharing::Something(_)) || self.last.needs().is_some()
    }

    /// Whether a run that starts now may get company.
    pub(crate) fn needs_guard(&self) -> bool {
        matches!(self.sharing, Sharing::Nothing(_)) && self.most() > 1
    }

    /// The most runs at a time.
    pub(crate) fn most(&self) -> usize {
        match (&self.sharing, self.asked) {
            (Sharing::Nothing(_) | Sharing::Unseen, Some(asked)) => asked,
            (&Sharing::Nothing(most), None) => most.clamp(1, self.limit),
            _ => 1,
        }
    }

    /// How long a run without stalls takes if it has a core.
    pub(crate) fn usual_time(&self) -> Duration {
        self.cpu_time / self.runs.max(1) + self.idle_time.unwrap_or_default()
    }

    /// The share of a core that a run with so much stall time uses.
    fn share(&self, stall_time: Duration) -> f64 {
        let cpu_time = self.cpu_time / self.runs.max(1);
        let waiting = self.idle_time.unwrap_or_default() + stall_time;
        cpu_time.div_duration_f64(cpu_time + waiting.mul_f64(self.used_waiting)).min(1.0)
    }

    /// Whether another run can start beside `jobs`.
    pub(crate) fn admits<'a>(&self, jobs: impl Iterator<Item = &'a Job>) -> bool {
        let shares: Vec<f64> =
            jobs.map(|it| if it.is_in_analysis() { 1.0 } else { self.share(it.stall_time()) }).collect();
        let has_core = shares.iter().sum::<f64>() + self.share(Duration::ZERO) / 2.0 <= f64::from(self.cores as u32);
        shares.is_empty() || shares.len() < self.most() && (self.asked.is_some() || has_core)
    }
}
