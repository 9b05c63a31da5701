//! The `SplitMix64` generator (Steele, Lea and Flood 2014), for the choices of the scheduler and of `--chaos`.

/// What each draw adds to the generator's state.
pub(crate) const STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// The number that the generator gives in `state`.
pub(crate) fn output(state: u64) -> u64 {
    let mixed = (state ^ state >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ mixed >> 31
}
