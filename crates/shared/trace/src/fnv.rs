//! The 64-bit FNV-1a hash. Traces store its values.

/// The hash of `bytes`.
#[inline]
pub fn hash(bytes: &[u8]) -> u64 {
    const OFFSET: u64 = 0xCBF2_9CE4_8422_2325;
    extend(OFFSET, bytes)
}

/// The hash of the bytes that have `hash`, followed by `rest`.
#[inline]
pub fn extend(hash: u64, rest: &[u8]) -> u64 {
    const PRIME: u64 = 0x100_0000_01B3;
    rest.iter().fold(hash, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME))
}
