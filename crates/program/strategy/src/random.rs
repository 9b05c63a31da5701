//! The `SplitMix64` generator (Steele, Lea and Flood 2014), for the choices of the scheduler and of `--chaos`.

/// What each draw adds to the generator's state.
pub const STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// The number that the generator gives in `state`.
pub fn output(state: u64) -> u64 {
    let mixed = (state ^ state >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ mixed >> 31
}

#[derive(Debug)]
pub(crate) struct Random {
    state: u64,
}

impl Random {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// Draws a number below `bound`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "a draw has at least one outcome");
        self.state = self.state.wrapping_add(STEP);
        output(self.state) % bound
    }

    /// Returns `true` with the probability `1 / times`.
    pub(crate) fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }
}
