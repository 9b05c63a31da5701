//! The trait of a scheduling strategy, and a module for each implementation. Only the policy calls them.

pub(crate) mod delayed_access;
pub(crate) mod delayed_stores;
pub(crate) mod driven;
pub(crate) mod few_objects;
pub(crate) mod fixed_order;
pub(crate) mod hold_back;
pub(crate) mod pct;
pub(crate) mod race_order;
pub(crate) mod racing_accesses;
pub(crate) mod round_robin;
pub(crate) mod scripted;
pub(crate) mod slow_threads;
pub(crate) mod starvation;
pub(crate) mod uniform;
pub(crate) mod woken_first;

use crate::decision::Decision;
use crate::random::Random;
use crate::runnable::{Candidate, Runnable};

/// Decides which thread runs, and until when.
pub(crate) trait Strategy {
    /// Chooses the thread that runs next. It must choose one if there is any.
    fn choose(&mut self, random: &mut Random, runnable: &dyn Runnable) -> Option<Candidate>;

    /// Names the thread that reaches the next points.
    fn set_running(&mut self, _index: u32) {}

    /// The number of ticks in a thread's next slice.
    fn slice_length(&mut self, random: &mut Random) -> u64;

    /// Called when a thread has used up its slice while another one could run.
    fn slice_ended(&mut self) {}

    /// Decides at a point. It gets the count of the [numbered](crate::budget) ones. The default lets a new or woken thread take
    /// over if [`Self::choose`] prefers it.
    fn at_point(&mut self, _random: &mut Random, _point: u64) -> Decision {
        Decision::Offer
    }

    /// Decides when the thread has woken another one at `place`. `None` makes it a point like any other.
    fn after_wake(&mut self, _random: &mut Random, _place: u64) -> Option<Decision> {
        None
    }

    /// Decides when a thread reaches a named access for the `hits`-th time. `None` makes it a point like any other.
    fn at_access(&mut self, _random: &mut Random, _hits: u64) -> Option<Decision> {
        None
    }

    /// Like [`Self::at_access`], and before it. `named` has a bit for each place of the access in the launcher's list.
    fn at_pair(&mut self, _named: u64) -> Option<crate::Planned> {
        None
    }

    /// Whether the thread looks for stores to delay, from the code that `place` identifies on.
    fn probe(&mut self, _random: &mut Random, _place: u64) -> Option<crate::Probe> {
        None
    }

    /// If the thread yields after the synchronisation that `place` identifies: how many instructions later.
    fn yields_at(&self, _random: &mut Random, _place: u64) -> Option<u64> {
        None
    }

    /// Whether its yields are so few that they need no budget.
    fn yields_rarely(&self) -> bool {
        false
    }

    /// Whether another thread is likely to run after [`Decision::Offer`]. Only then is it worth stepping first.
    fn switches_at_offers(&self) -> bool {
        false
    }
}
