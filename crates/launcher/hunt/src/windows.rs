//! Shrinks the windows of buffered stores in a failing schedule: to nothing if plain preemptions fail too, and otherwise
//! to the last store and the first load that the failure needs.

use super::trials::{Stop, Trial, Trials, Verdict};
use relive_trace::script::{ThreadRun, Window};
use std::rc::Rc;

/// The most windows that are shrunk, and the most places in one at which a plain preemption is tried.
const WINDOWS_MAX: usize = 4;
const PLACES_MAX: u64 = 8;

/// The indices of the thread runs that end with buffered stores.
pub(super) fn windows(thread_runs: &[ThreadRun]) -> Vec<usize> {
    (0..thread_runs.len()).filter(|&index| thread_runs[index].window.is_some()).collect()
}

fn with_window(trials: &mut Trials<'_>, run: &Trial, index: usize, window: Window) -> Result<Rc<Trial>, Stop> {
    let mut script = run.thread_runs.clone();
    script[index].window = Some(window);
    trials.follow(&script)
}

/// The run in which the same preemptions leave no store buffered.
pub(super) fn with_fences(trials: &mut Trials<'_>, run: &Trial) -> Result<Rc<Trial>, Stop> {
    trials.follow(&run.thread_runs.iter().map(|&it| ThreadRun { window: None, ..it }).collect::<Vec<_>>())
}

/// Bisects for the most steps by which `cut` can shorten a window while the run fails.
fn shorten(
    trials: &mut Trials<'_>,
    best: &mut Rc<Trial>,
    index: usize,
    cut: fn(Window, u64) -> Window,
) -> Result<(), Stop> {
    let start = Rc::clone(best);
    let Some(window) = start.thread_runs.get(index).and_then(|it| it.window) else { return Ok(()) };
    let (mut fails, mut passes) = (0, window.steps + 1);
    while passes - fails > 1 {
        let middle = fails.midpoint(passes);
        let trial = with_window(trials, &start, index, cut(window, middle))?;
        if trial.verdict == Verdict::Fails {
            fails = middle;
            *best = trial;
        } else {
            passes = middle;
        }
    }
    Ok(())
}

/// Tries plain preemptions inside a window, from its end to its start.
fn replace(trials: &mut Trials<'_>, best: &mut Rc<Trial>, index: usize) -> Result<(), Stop> {
    let Some(window) = best.thread_runs.get(index).and_then(|it| it.window) else { return Ok(()) };
    let places = window.steps.clamp(1, PLACES_MAX);
    for steps in (0..=places).rev().map(|place| window.steps * place / places) {
        let trial = with_window(trials, best, index, Window { steps, unbuffered: steps, ..window })?;
        if trial.verdict == Verdict::Fails {
            *best = trial;
            break;
        }
    }
    Ok(())
}

pub(super) fn shrink(trials: &mut Trials<'_>, mut best: Rc<Trial>) -> Result<Rc<Trial>, Stop> {
    for index in windows(&best.thread_runs).into_iter().rev().take(WINDOWS_MAX) {
        replace(trials, &mut best, index)?;
        shorten(trials, &mut best, index, |window, by| Window { steps: window.steps - by, ..window })?;
        shorten(trials, &mut best, index, |window, by| Window { unbuffered: by, ..window })?;
    }
    Ok(best)
}

/// Removes all windows that the failure does not need, by halves. A thread is still preempted there.
pub(super) fn thin(trials: &mut Trials<'_>, mut best: Rc<Trial>) -> Result<Rc<Trial>, Stop> {
    const TRIALS_MAX: u64 = 40;
    let end = trials.count + TRIALS_MAX;
    let mut size = windows(&best.thread_runs).len();
    while size > 0 {
        let mut number = 0;
        while trials.count < end
            && let Some(group) = windows(&best.thread_runs).chunks(size).nth(number)
        {
            let mut script = best.thread_runs.clone();
            for &index in group {
                script[index].window = None;
            }
            let trial = trials.follow(&script)?;
            if trial.verdict == Verdict::Fails {
                best = trial;
            } else {
                number += 1;
            }
        }
        size /= 2;
    }
    Ok(best)
}
