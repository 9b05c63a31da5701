//! Shrinks the windows of buffered stores in a failing schedule: to nothing if plain preemptions fail too, and otherwise
//! to the last store and the first load that the failure needs.

use super::schedule::Shrinker;
use crate::experiments::minimise::minimise;
use crate::experiments::{Stop, Trial, Trials, Verdict};
use relive_trace::script::{ThreadRun, Window};
use std::rc::Rc;

/// The limits on trials that remove windows, on shrunk windows, and on places in one that get a plain preemption.
const REMOVALS_MAX: u64 = 40;
const WINDOWS_MAX: usize = 4;
const PLACES_MAX: u64 = 8;

/// The indices of the thread runs that end with buffered stores.
fn windows(run: &Trial) -> Vec<usize> {
    (0..run.thread_runs.len()).filter(|&index| run.thread_runs[index].window.is_some()).collect()
}

/// The script of `run`, with `window` at these indices. A thread is still preempted there.
fn with(run: &Trial, indices: &[usize], window: Option<Window>) -> Vec<ThreadRun> {
    let mut script = run.thread_runs.clone();
    for &index in indices {
        script[index].window = window;
    }
    script
}

/// Returns a passing run with the same preemptions and no buffered stores, if there is one.
pub(super) fn shrink(
    shrinker: &mut Shrinker,
    trials: &mut Trials<'_>,
    best: &mut Rc<Trial>,
) -> Result<Option<Rc<Trial>>, Stop> {
    trials.within(1.0, REMOVALS_MAX, |trials| {
        minimise(windows(best).len(), |group| {
            let (all, mut next) = (windows(best), Rc::clone(best));
            if shrinker.replace(trials, &mut next, &with(best, &all[group], None))? && windows(&next).len() < all.len()
            {
                *best = next;
            }
            Ok(windows(best).len())
        })
    })?;
    for index in windows(best).into_iter().rev().take(WINDOWS_MAX) {
        let window_of = |run: &Trial| run.thread_runs.get(index).and_then(|it| it.window);
        let Some(window) = window_of(best) else { continue };
        let places = window.steps.clamp(1, PLACES_MAX);
        for steps in (0..=places).rev().map(|place| window.steps * place / places) {
            if shrinker.replace(
                trials,
                best,
                &with(best, &[index], Some(Window { steps, unbuffered: steps, ..window })),
            )? {
                break;
            }
        }
        let cuts: [fn(Window, u64) -> Window; 2] =
            [|it, kept| Window { steps: kept, ..it }, |it, kept| Window { unbuffered: it.steps - kept, ..it }];
        for cut in cuts {
            let (Some(window), whole) = (window_of(best), Rc::clone(best)) else { break };
            let script = |kept| with(&whole, &[index], Some(cut(window, kept as u64)));
            shrinker.bisect(trials, best, window.steps as usize, script)?;
        }
    }
    if windows(best).is_empty() {
        return Ok(None);
    }
    let fenced = shrinker.follow(trials, &with(best, &windows(best), None), Verdict::Fails)?;
    if fenced.verdict == Verdict::Fails {
        *best = Rc::clone(&fenced);
    }
    Ok(Some(fenced).filter(|fenced| fenced.verdict == Verdict::Passes))
}
