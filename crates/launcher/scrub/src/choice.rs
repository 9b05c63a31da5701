//! Chooses the items that a replay needs, in few replays. It knows nothing of traces.
//!
//! Most replays need only paths, switches and perhaps a private file, and two trials find that out. Otherwise the items are
//! halved until each one that is kept has proved necessary (Junker's `QuickXplain`).

use crate::items::{Class, Item};
use std::collections::BTreeSet;

/// The numbers of items.
pub(crate) type Set = BTreeSet<usize>;

/// What a trial may accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    /// A write may differ only in blanked bytes, or if a lenient trial has shown that it depends on a secret.
    Strict,
    /// A write other than to the session's output may differ in any way. The variables that are kept are known to be enough,
    /// so only a file or a credential can be the cause, as for a signature in a request.
    Lenient,
}

/// Replays with only these items kept, and says whether the failure has repeated.
pub(crate) type Trial<'a, E> = &'a mut dyn FnMut(&Set, Check) -> Result<bool, E>;

/// The items to keep. If they include a credential, the search has stopped there.
pub(crate) fn choose<E>(items: &[Item], trial: Trial<'_, E>) -> Result<Set, E> {
    let of =
        |test: &dyn Fn(&Item) -> bool| -> Set { (0..items.len()).filter(|&number| test(&items[number])).collect() };
    let likely = of(&|item| item.is_harmless && item.is_mentioned);
    let files = &of(&|item| item.class == Class::File) - &likely;
    if trial(&(&likely | &files), Check::Strict)? {
        let needed = Search { items, trial, check: Check::Lenient }.needed(&likely, &files)?;
        let needs_nothing = needed.is_empty() && trial(&Set::new(), Check::Strict)?;
        return Ok(if needs_nothing { Set::new() } else { &likely | &needed });
    }
    let variables = &of(&|item| item.class == Class::Variable) - &likely;
    let secrets = &of(&|item| item.class != Class::Variable) - &likely;
    let needed = Search { items, trial, check: Check::Lenient }.needed(&(&likely | &variables), &secrets)?;
    let kept = &likely | &needed;
    if needed.iter().any(|&number| items[number].class == Class::Credential) {
        return Ok(kept);
    }
    // This shows which writes depend on the other secrets.
    trial(&(&kept | &variables), Check::Lenient)?;
    Ok(&kept | &Search { items, trial, check: Check::Strict }.needed(&kept, &variables)?)
}

struct Search<'a, 'b, E> {
    items: &'a [Item],
    trial: &'a mut (dyn FnMut(&Set, Check) -> Result<bool, E> + 'b),
    check: Check,
}

impl<E> Search<'_, '_, E> {
    /// Those `candidates` that the replay needs besides `kept`. It is known to pass with all of them.
    fn needed(&mut self, kept: &Set, candidates: &Set) -> Result<Set, E> {
        let mut ordered: Vec<usize> = candidates.iter().copied().collect();
        ordered.sort_by_key(|&number| self.rank(number));
        if ordered.is_empty() { Ok(Set::new()) } else { self.halve(kept, true, &ordered) }
    }

    /// Items of a lower rank are tried first.
    fn rank(&self, number: usize) -> (Class, bool) {
        (self.items[number].class, !self.items[number].is_mentioned)
    }

    /// Unless `may_pass`, the replay is known to fail with only `kept`.
    fn halve(&mut self, kept: &Set, may_pass: bool, candidates: &[usize]) -> Result<Set, E> {
        if may_pass && (self.trial)(kept, self.check)? {
            return Ok(Set::new());
        }
        if let [only] = candidates {
            return Ok(Set::from([*only]));
        }
        let alike = candidates.partition_point(|&number| self.rank(number) == self.rank(candidates[0]));
        let (first, second) = candidates.split_at(if alike < candidates.len() { alike } else { alike / 2 });
        let of_second = self.halve(&kept.iter().chain(first).copied().collect(), true, second)?;
        let of_first = self.halve(&(kept | &of_second), !of_second.is_empty(), first)?;
        Ok(&of_first | &of_second)
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, Class, Item, Set, choose};

    /// Items 0 to 3 are paths that the program mentions, 4 to 7 other such variables, 8 to 59 further variables, 60 and 61
    /// files, and the rest credentials.
    fn chosen(passes: impl Fn(&Set) -> bool) -> (Vec<usize>, usize) {
        chosen_of(70, passes)
    }

    /// The same for the first items. A trial that is asked for again costs no replay.
    fn chosen_of(count: usize, passes: impl Fn(&Set) -> bool) -> (Vec<usize>, usize) {
        let item = |number| Item {
            class: [Class::Variable, Class::File, Class::Credential]
                [usize::from(number >= 60) + usize::from(number >= 62)],
            names: Vec::new(),
            text: Vec::new(),
            places: Vec::new(),
            is_harmless: number < 4,
            is_mentioned: number < 8,
        };
        let mut trials = BTreeSet::new();
        let kept = choose::<()>(&(0..count).map(item).collect::<Vec<_>>(), &mut |kept, _| {
            trials.insert(kept.clone());
            Ok(passes(kept))
        });
        (kept.unwrap().into_iter().collect(), trials.len())
    }

    #[test]
    fn the_usual_cases_take_two_trials_at_most() {
        assert_eq!(chosen_of(60, |_| true), (vec![], 2));
        assert_eq!(chosen_of(60, |kept| kept.contains(&2)), (vec![0, 1, 2, 3], 2));
        assert_eq!(chosen_of(61, |kept| kept.contains(&60)), (vec![0, 1, 2, 3, 60], 2));
    }

    #[test]
    fn any_other_item_is_kept_only_if_it_is_needed() {
        for one in 4..62 {
            for other in [5, 33, 61] {
                let (kept, trials) = chosen(|kept| kept.contains(&one) && kept.contains(&other));
                assert_eq!(kept, Set::from([0, 1, 2, 3, one, other]).into_iter().collect::<Vec<_>>());
                assert!(trials < 35, "{trials} trials for {one} and {other}");
            }
        }
    }

    #[test]
    fn a_credential_is_chosen_only_if_nothing_else_will_do() {
        assert_eq!(chosen(|kept| kept.contains(&65)).0, [0, 1, 2, 3, 65]);
        assert_eq!(chosen(|kept| kept.contains(&65) || kept.contains(&60)).0, [0, 1, 2, 3, 60]);
    }
}
