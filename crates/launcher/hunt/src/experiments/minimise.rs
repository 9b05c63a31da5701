//! Makes an experiment smaller. A trial that fails by chance can mislead this, so the result is only a proposal, and the
//! [sequential test](super::sequential) decides.

use super::{Experiment, Stop, Trials};
use std::collections::VecDeque;
use std::ops::Range;

/// Bisects for the least number up to `most` whose `experiment` `holds`, which that of `most` does.
pub(crate) fn least(
    trials: &mut Trials<'_>,
    most: usize,
    experiment: impl Fn(usize) -> Experiment,
    mut holds: impl FnMut(&mut Trials<'_>, usize, &Experiment) -> Result<bool, Stop>,
) -> Result<usize, Stop> {
    let mut open = 0..most;
    while !open.is_empty() {
        let middle = open.start.midpoint(open.end);
        trials.expect(middles(open.clone()).skip(1).map(&experiment));
        if holds(trials, middle, &experiment(middle))? {
            open.end = middle;
        } else {
            open.start = middle + 1;
        }
    }
    Ok(open.end)
}

/// The numbers that a bisection of `open` may try, level by level.
fn middles(open: Range<usize>) -> impl Iterator<Item = usize> {
    let mut ranges = VecDeque::from([open]);
    std::iter::from_fn(move || {
        let range = ranges.pop_front()?;
        let middle = range.start.midpoint(range.end);
        ranges.extend([range.start..middle, middle + 1..range.end].into_iter().filter(|half| !half.is_empty()));
        Some(middle)
    })
}

/// Removes ever smaller groups from a list of `count` perturbations, until no single one can go (delta debugging).
/// `remove` tries that for a group, and returns how many are left then.
pub(crate) fn minimise(
    mut count: usize,
    mut remove: impl FnMut(Range<usize>) -> Result<usize, Stop>,
) -> Result<(), Stop> {
    let mut size = count;
    loop {
        size = size.min(count).div_ceil(2);
        let (before, mut start) = (count, 0);
        while start < count {
            let left = remove(start..count.min(start + size))?;
            assert!(left <= count, "a removal adds nothing");
            if left == count {
                start += size;
            }
            count = left;
        }
        if size <= 1 && count == before {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_needed_perturbations_are_left() {
        for needed in [&[][..], &[0], &[69], &[3, 40], &[20, 21, 22, 23]] {
            let (mut list, mut trials): (Vec<usize>, _) = ((0..70).collect(), 0);
            let remove = |group: std::ops::Range<usize>| {
                trials += 1;
                if !list[group.clone()].iter().any(|it| needed.contains(it)) {
                    list.drain(group);
                }
                Ok(list.len())
            };
            super::minimise(70, remove).unwrap();
            assert!(list == needed && trials <= 2 + 14 * needed.len(), "{list:?} after {trials} trials");
        }
    }
}
