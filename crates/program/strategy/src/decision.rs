//! What a strategy tells the running thread to do. The runtime carries it out.

/// What a thread does at a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It keeps running.
    Continue,
    /// It stays runnable, and the policy chooses again.
    Offer,
    /// Like [`Self::Offer`], after its priority has been [lowered](crate::priority::lowered).
    Yield,
    /// It sleeps for this many microseconds.
    Delay(u64),
}

/// A decision, and when the thread acts on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planned {
    /// What the thread does.
    pub decision: Decision,
    /// The number of instructions that it executes first.
    pub steps: u64,
}

impl Planned {
    /// Each step is a stop in the translator, so a plan must be short.
    const STEPS_MAX: u64 = 32;

    pub(crate) fn new(decision: Decision, steps: u64) -> Self {
        assert!(steps <= Self::STEPS_MAX, "a thread steps only a short way");
        assert!(steps == 0 || decision != Decision::Continue, "a thread steps only towards a switch");
        Self { decision, steps }
    }
}

/// A search by single steps for stores that later loads pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// This many stores reach memory first.
    pub passed_stores: u64,
    /// The thread is preempted after this many loads, or before the next fence.
    pub loads: u64,
}
