//! Non-deterministic values, which go onto the thread's history tape.

use relive_interface::{Mode, Value, runtime};
use std::hash::{BuildHasher, RandomState};

/// Returns what `source` returns, and in a replay what it returned in the recording.
///
/// Use it for clocks, random numbers, timeouts and input that may change. A replay at the library level does not call
/// `source`, so `source` must not use this crate.
///
/// ```
/// let start = std::time::Instant::now();
/// let is_late = relive_sync::observe(|| start.elapsed().as_secs() >= 3600);
/// assert!(!is_late);
/// ```
///
/// # Panics
/// In a replay, if the recorded bytes are no value of this type.
pub fn observe<T: Value>(source: impl FnOnce() -> T) -> T {
    let Some(runtime) = runtime() else { return source() };
    // SAFETY: the pointer and the length are those of a slice.
    let exchange = |bytes: &mut [u8]| unsafe { (runtime.value)(bytes.as_mut_ptr(), bytes.len()) };
    let mut bytes = if runtime.mode == Mode::Replay { Vec::new() } else { source().to_bytes() };
    let length = T::SIZE.unwrap_or_else(|| {
        let mut length = bytes.len().to_le_bytes();
        exchange(&mut length);
        usize::from_le_bytes(length)
    });
    bytes.resize(length, 0);
    exchange(&mut bytes);
    T::from_bytes(&bytes).expect("the recorded value has another type")
}

/// Picks one of `count` alternatives at random, and in a replay the recorded one.
///
/// ```
/// let greeting = ["hello", "hi"][relive_sync::choose(2)];
/// assert!(greeting.starts_with('h'));
/// ```
///
/// # Panics
/// If `count` is zero.
pub fn choose(count: usize) -> usize {
    assert!(count > 0, "there is no alternative to choose");
    // Each `RandomState` has another key.
    observe(|| RandomState::new().hash_one(()) as usize % count)
}
