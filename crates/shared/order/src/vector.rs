//! Operations on vector clocks (Fidge 1988, Mattern 1989).
//!
//! A clock is a plain slice, so no allocator is needed. Slices may differ in length: a missing component counts as
//! zero, because it belongs to a thread that did not exist yet.

/// The component of `vector` for `thread`, or 0 if it is missing.
#[inline]
pub fn component(vector: &[u64], thread: usize) -> u64 {
    vector.get(thread).copied().unwrap_or(0)
}

/// Whether every component of `vector` is at least that of `other`.
pub fn covers(vector: &[u64], other: &[u64]) -> bool {
    let (common, more) = other.split_at(other.len().min(vector.len()));
    common.iter().zip(vector).all(|(theirs, ours)| theirs <= ours) && more.iter().all(|&theirs| theirs == 0)
}

/// Sets `vector` to the component-wise maximum of both clocks. Components of `other` beyond the length of `vector` are
/// dropped.
pub fn raise(vector: &mut [u64], other: &[u64]) {
    for (ours, &theirs) in vector.iter_mut().zip(other) {
        *ours = (*ours).max(theirs);
    }
}

#[cfg(test)]
mod tests {
    use super::{component, covers, raise};
    use proptest::prelude::*;

    #[test]
    fn a_missing_component_is_zero() {
        assert_eq!(component(&[3], 1), 0);
        assert!(covers(&[3], &[2, 0]));
        assert!(!covers(&[3], &[2, 1]));
        assert!(covers(&[], &[]));
    }

    proptest! {
        #[test]
        fn what_was_raised_covers_both_and_nothing_less_does(
            (a, b) in (1..6usize).prop_flat_map(|n| (prop::collection::vec(0..4u64, n), prop::collection::vec(0..4u64, n))),
        ) {
            let mut both = a.clone();
            raise(&mut both, &b);
            prop_assert!(covers(&both, &a) && covers(&both, &b));
            for i in 0..both.len() {
                prop_assert!(both[i] == a[i] || both[i] == b[i]);
            }
            prop_assert_eq!(covers(&a, &b), a == both);
        }
    }
}
